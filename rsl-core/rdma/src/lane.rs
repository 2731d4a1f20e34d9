//! A stream of bytes over a queue pair.
//!
//! The peer must have a buffer ready for each message. So each side counts the other's free receive buffers
//! (*credits*). A message uses one credit, and says how many buffers its sender has freed since its last
//! message. A side without data to send returns the credits in an empty message.

use std::io::{self, IoSlice};
use std::net::Ipv6Addr;
use std::os::fd::RawFd;

use mio::event::Source;
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rsl_core_net::lane::Lane;
use rsl_core_protocol::wire::LaneAddress;
use sideway::ibverbs::device_context::Mtu;

use crate::buffers::SIZE;
use crate::device::Port;
use crate::queue_pair::{Arrived, DEPTH, Peer, QueuePair};

/// The first bytes of the address of such a lane.
const KIND: [u8; 4] = *b"RC 1";
/// Once this many receive buffers are freed, an empty message returns their credits.
const WORTH_SAYING: u32 = DEPTH / 2;

/// One end of a lane.
#[derive(Debug)]
pub(crate) struct RdmaLane {
    pair: QueuePair,
    source: Events,
    own: Peer,
    /// The receive buffers that the peer has ready. The last one is reserved for an empty message.
    credits: u32,
    /// The receive buffers that were freed here since the last message to the peer.
    freed: u32,
    /// The message that is being read, and how much of it was read.
    current: Option<(Arrived, usize)>,
}

impl RdmaLane {
    pub(crate) fn new(port: &Port) -> io::Result<RdmaLane> {
        let pair = QueuePair::new(port)?;
        // Packets of an earlier queue pair with the same number must not be taken for new ones.
        let first_packet = getrandom::u32()? & 0x00FF_FFFF;
        let own = Peer { gid: port.gid, lid: port.lid, number: pair.number(), first_packet, mtu: port.mtu };
        let source = Events(pair.events());
        Ok(RdmaLane { pair, source, own, credits: DEPTH, freed: 0, current: None })
    }

    /// Polls for completions, and adds the credits of the new messages. Returns false if nothing has
    /// completed. The next completion then wakes the event loop.
    fn progress(&mut self) -> io::Result<bool> {
        let before = self.pair.arrived.len();
        if !self.pair.poll()? && self.pair.is_idle()? {
            return Ok(false);
        }
        for at in before..self.pair.arrived.len() {
            self.credits = self.credits.saturating_add(self.pair.arrived[at].number);
        }
        if self.credits > DEPTH {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "RDMA: the peer frees what it does not have",
            ));
        }
        Ok(true)
    }

    /// Gives a buffer back, and tells the peer when there are many.
    fn release(&mut self, buffer: usize) -> io::Result<()> {
        self.pair.receive(buffer)?;
        self.freed += 1;
        self.tell()
    }

    /// Returns the credits in an empty message, if enough have accumulated.
    fn tell(&mut self) -> io::Result<()> {
        if self.freed >= WORTH_SAYING && self.credits > 0 && self.pair.free() > 0 {
            self.send(|_| 0)?;
        }
        Ok(())
    }

    fn send(&mut self, fill: impl FnOnce(&mut [u8]) -> usize) -> io::Result<usize> {
        let length = self.pair.send(self.freed, fill)?;
        self.freed = 0;
        self.credits -= 1;
        Ok(length)
    }
}

impl Lane for RdmaLane {
    fn address(&self) -> LaneAddress {
        let own = &self.own;
        let mut address = [0; 32];
        address[..4].copy_from_slice(&KIND);
        address[4..20].copy_from_slice(&own.gid.octets());
        address[20..24].copy_from_slice(&own.number.to_le_bytes());
        address[24..28].copy_from_slice(&own.first_packet.to_le_bytes());
        address[28..30].copy_from_slice(&own.lid.to_le_bytes());
        address[30] = own.mtu as u8;
        LaneAddress(address)
    }

    fn connect(&mut self, peer: &LaneAddress) -> io::Result<()> {
        let peer = read(peer).ok_or_else(|| io::Error::other("the peer has another kind of lane"))?;
        self.pair.connect(&Peer { mtu: peer.mtu.min(self.own.mtu), ..peer }, self.own.first_packet)
    }

    fn source(&mut self) -> &mut dyn Source {
        &mut self.source
    }

    fn confirmed(&self) -> u64 {
        self.pair.confirmed
    }

    fn notified(&mut self) {
        self.pair.take_events();
    }

    fn write(&mut self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        self.progress()?;
        let mut rest = buffers.iter().flat_map(|buffer| buffer.chunks(SIZE)).peekable();
        let mut left: &[u8] = &[];
        let mut total = 0;
        while !left.is_empty() || rest.peek().is_some() {
            // Keep one credit and one send buffer, so that this side can always return credits.
            if self.credits < 2 || self.pair.free() < 2 {
                if total > 0 {
                    break;
                }
                if !self.progress()? {
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                self.tell()?;
                continue;
            }
            // Fill one message from as many slices as fit. `left` is the unsent part of the current slice.
            total += self.send(|message| {
                let mut length = 0;
                while length < message.len() {
                    if left.is_empty() {
                        let Some(next) = rest.next() else { break };
                        left = next;
                    }
                    let count = left.len().min(message.len() - length);
                    message[length..][..count].copy_from_slice(&left[..count]);
                    (left, length) = (&left[count..], length + count);
                }
                length
            })?;
        }
        Ok(total)
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some((message, from)) = self.current.take() {
                let bytes = &self.pair.receiving.bytes(message.buffer)[from..message.length];
                let count = bytes.len().min(buffer.len());
                buffer[..count].copy_from_slice(&bytes[..count]);
                if from + count < message.length {
                    self.current = Some((message, from + count));
                } else {
                    self.release(message.buffer)?;
                }
                if count > 0 {
                    return Ok(count);
                }
            } else if let Some(next) = self.pair.arrived.pop_front() {
                self.current = Some((next, 0));
            } else if !self.progress()? {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
    }
}

/// Decodes a lane's address. `None` if it belongs to another kind of lane.
fn read(address: &LaneAddress) -> Option<Peer> {
    let bytes = &address.0;
    let number = |from: usize| bytes[from..].first_chunk().copied().map(u32::from_le_bytes);
    let mtu = [Mtu::Mtu256, Mtu::Mtu512, Mtu::Mtu1024, Mtu::Mtu2048, Mtu::Mtu4096];
    Some(Peer {
        gid: Ipv6Addr::from(*bytes.strip_prefix(&KIND)?.first_chunk::<16>()?),
        number: number(20)?,
        first_packet: number(24)? & 0x00FF_FFFF,
        lid: u16::from_le_bytes([bytes[28], bytes[29]]),
        mtu: mtu.into_iter().find(|&mtu| mtu as u8 == bytes[30])?,
    })
}

/// The events of a queue pair.
#[derive(Debug)]
struct Events(RawFd);

impl Source for Events {
    fn register(&mut self, registry: &Registry, token: Token, _: Interest) -> io::Result<()> {
        SourceFd(&self.0).register(registry, token, Interest::READABLE)
    }

    fn reregister(&mut self, registry: &Registry, token: Token, _: Interest) -> io::Result<()> {
        SourceFd(&self.0).reregister(registry, token, Interest::READABLE)
    }

    fn deregister(&mut self, registry: &Registry) -> io::Result<()> {
        SourceFd(&self.0).deregister(registry)
    }
}
