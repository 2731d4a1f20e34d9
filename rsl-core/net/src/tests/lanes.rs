//! Connections with a lane. The lanes are datagram sockets that fail on demand.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use mio::event::Source;
use mio::net::UnixDatagram;
use parking_lot::Mutex;

use super::pair::Pair;
use super::*;
use crate::lane::{Lane, Lanes};
use crate::tls::fixture::{Authority, pinned};
use crate::wire::LaneAddress;

/// The most bytes in a datagram.
const CHUNK: usize = 4096;

/// How the lanes behave.
const WORK: usize = 0;
/// Bytes get lost, and nobody is told.
const SWALLOW: usize = 1;
const FAIL: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct Sockets {
    trusted: bool,
    behaviour: Arc<AtomicUsize>,
    /// The number of bytes that were sent.
    pub sent: Arc<AtomicUsize>,
}

/// The other ends of lanes that were opened.
static OTHERS: Mutex<BTreeMap<u64, UnixDatagram>> = Mutex::new(BTreeMap::new());
static NEXT: AtomicU64 = AtomicU64::new(1);

#[derive(Debug)]
struct End {
    number: u64,
    socket: UnixDatagram,
    behaviour: Arc<AtomicUsize>,
    sent: Arc<AtomicUsize>,
    confirmed: u64,
    /// What is left of the last datagram.
    received: VecDeque<u8>,
}

impl Lanes for Sockets {
    fn open(&self) -> io::Result<Box<dyn Lane>> {
        let (socket, other) = UnixDatagram::pair()?;
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        OTHERS.lock().insert(number, other);
        let (behaviour, sent) = (self.behaviour.clone(), self.sent.clone());
        Ok(Box::new(End { number, socket, behaviour, sent, confirmed: 0, received: VecDeque::new() }))
    }

    fn is_trusted(&self) -> bool {
        self.trusted
    }
}

impl Lane for End {
    fn address(&self) -> LaneAddress {
        let mut address = [0; 32];
        address[..8].copy_from_slice(&self.number.to_le_bytes());
        LaneAddress(address)
    }

    fn connect(&mut self, peer: &LaneAddress) -> io::Result<()> {
        let number = u64::from_le_bytes(*peer.0.first_chunk().unwrap());
        // The first end that connects takes over what the other one made.
        let mut others = OTHERS.lock();
        if let Some(socket) = others.remove(&number) {
            others.remove(&self.number);
            self.socket = socket;
        }
        Ok(())
    }

    fn source(&mut self) -> &mut dyn Source {
        &mut self.socket
    }

    fn write(&mut self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        let bytes: Vec<u8> = buffers.iter().flat_map(|buffer| buffer.iter().copied()).take(CHUNK).collect();
        match self.behaviour.load(Ordering::Relaxed) {
            WORK if bytes.is_empty() => Ok(0),
            WORK => {
                let count = self.socket.send(&bytes)?;
                self.sent.fetch_add(count, Ordering::Relaxed);
                self.confirmed += count as u64;
                Ok(count)
            }
            SWALLOW => Ok(bytes.len()),
            _ => Err(io::Error::other("cut")),
        }
    }

    fn confirmed(&self) -> u64 {
        self.confirmed
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.received.is_empty() {
            let mut datagram = [0; CHUNK];
            let count = self.socket.recv(&mut datagram)?;
            self.received.extend(&datagram[..count]);
        }
        self.received.read(buffer)
    }
}

/// A pair with these lanes.
fn pair_with(last: u8, lanes: [Option<Sockets>; 2], tls: Option<[crate::tls::Tls; 2]>) -> Pair {
    let mut lanes = lanes.into_iter();
    Pair::new(last, tls, |host| {
        lanes.next().flatten().into_iter().for_each(|lanes| host.net.set_lanes(Arc::new(lanes)));
    })
}

/// After the first packets, a connection uses its lane. Packets of all sizes arrive whole, and answers come
/// back on it.
#[test]
fn packets_take_the_lane() {
    let lanes = Sockets::default();
    let sent = lanes.sent.clone();
    let mut pair = pair_with(120, [Some(lanes), Some(Sockets::default())], None);
    pair.host.send(Destination::Peer(member(2)), &query(1));
    pair.run(20);
    pair.send(1);
    assert_eq!(pair.open_lanes(), (1, 1));
    let before = sent.load(Ordering::Relaxed);
    for size in [1, CHUNK, 100_000, BIG] {
        pair.send(size);
    }
    assert!(sent.load(Ordering::Relaxed) - before > BIG);
}

/// When the lane fails, in the middle of a packet too, the connection continues without it, and sends again
/// what may not have arrived. The peer is not reported as unreachable.
#[test]
fn a_failed_lane_is_left() {
    let lanes = Sockets::default();
    let behaviour = lanes.behaviour.clone();
    let mut pair = pair_with(121, [Some(lanes), Some(Sockets::default())], None);
    pair.host.send(Destination::Peer(member(2)), &query(1));
    pair.run(20);
    assert_eq!(pair.open_lanes().0, 1);
    pair.host.send(Destination::Peer(member(2)), &vote(100, BIG));
    behaviour.store(SWALLOW, Ordering::Relaxed);
    pair.host.send(Destination::Peer(member(2)), &vote(101, 1000));
    pair.run(5);
    assert!(pair.other.messages.is_empty());
    behaviour.store(FAIL, Ordering::Relaxed);
    pair.send(1000);
    let arrived = pair.other.messages.iter().map(|(_, message)| message.header().decree.0);
    assert_eq!(arrived.collect::<Vec<u64>>(), [100, 101, 1]);
    assert_eq!(pair.open_lanes().0, 0);
    assert!(pair.host.unreachable.is_empty() && pair.other.unreachable.is_empty());
    assert_eq!(pair.host.net.stats().connected, 1);
}

/// Packets never take a lane that works in one direction only.
#[test]
fn a_lane_must_work_both_ways() {
    for (last, deaf) in [(122, 0), (127, 1)] {
        let lanes = [Sockets::default(), Sockets::default()];
        lanes[deaf].behaviour.store(SWALLOW, Ordering::Relaxed);
        let mut pair = pair_with(last, lanes.map(Some), None);
        pair.host.send(Destination::Peer(member(2)), &query(1));
        pair.run(20);
        pair.send(1000);
        assert_eq!(pair.open_lanes(), (0, 0), "case {last}");
    }
}

/// Peers without lanes are not offered any. Encrypted connections use trusted lanes only.
#[test]
fn lanes_need_consent() {
    let authority = Authority::new("root");
    let (a, b) = (authority.issue("a"), authority.issue("b"));
    let trusted = || Some(Sockets { trusted: true, ..Sockets::default() });
    let plain = || Some(Sockets::default());
    for (last, lanes, encrypted, open) in [
        (123, [plain(), None], false, 0),
        (124, [plain(), plain()], true, 0),
        (125, [trusted(), plain()], true, 0),
        (126, [trusted(), trusted()], true, 1),
    ] {
        let ((first, _kept), (second, _also)) = (pinned(&a, &b), pinned(&b, &a));
        let mut pair = pair_with(last, lanes, encrypted.then_some([first, second]));
        pair.host.send(Destination::Peer(member(2)), &query(1));
        pair.run(30);
        pair.send(1000);
        assert_eq!(pair.open_lanes().0, open, "case {last}");
    }
}
