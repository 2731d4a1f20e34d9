//! A proxy in front of one replica. It accepts connections, identifies the peer, and forwards bytes
//! under the link's rules. On packet connections it forwards whole packets, so that it can
//! duplicate them.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use rsl_core_protocol::wire::{PACKET_HEADER_SIZE, PREFIX_SIZE, RawHeader};

use super::network::{CLOSE_POLL_INTERVAL, Direction, Rules};
use super::stream::Stream;

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Packets in both directions.
    Packets,
    /// One unframed request message, answered by a byte stream.
    Learn,
}

/// The maximum number of packets or chunks queued in one direction. The sender blocks beyond that.
const MAX_QUEUED: usize = 256;
/// The chunk size in bytes.
const CHUNK_SIZE: usize = 64 << 10;
/// The proxy waits for at most this many bytes of a learn connection's first message.
const MAX_LEARN_REQUEST: usize = 4 << 10;
/// The delay before closing a connection whose target is down. Without it the peer would retry in a
/// tight loop.
const REFUSAL_DELAY: Duration = Duration::from_millis(20);

/// A packet or a chunk in transit.
struct Sent {
    time: Instant,
    bytes: Bytes,
}

impl Sent {
    fn now(bytes: Bytes) -> Sent {
        Sent { time: Instant::now(), bytes }
    }
}

/// Accepts connections until the network is closed. `to` is the id of the replica that listens at `target`.
pub(super) fn accept(rules: &Arc<Rules>, listener: &TcpListener, kind: Kind, to: &str, target: SocketAddr) {
    while let Ok((client, _)) = listener.accept() {
        if rules.is_closed() {
            break;
        }
        let rules = Arc::clone(rules);
        let to = to.to_owned();
        // An error closes the connection, which both ends notice.
        std::thread::spawn(move || start_forwarding(&rules, client, kind, &to, target));
    }
}

/// Identifies the client by its first message, connects to the replica, and starts the forwarding threads.
fn start_forwarding(
    rules: &Arc<Rules>,
    client: TcpStream,
    kind: Kind,
    to: &str,
    target: SocketAddr,
) -> io::Result<()> {
    let client = Stream::accepted(client, &rules.tls, CLOSE_POLL_INTERVAL)?;
    let mut requests = Source::new(client.try_clone()?, kind);
    let Some(first) = requests.read_first(rules)? else { return Ok(()) };
    let Ok(server) = Stream::connect(target, &rules.tls, CLOSE_POLL_INTERVAL) else {
        std::thread::sleep(REFUSAL_DELAY);
        return Ok(());
    };
    let from = first.sender.unwrap_or_default();
    let request_link = Direction { from: from.clone(), to: to.to_owned() };
    let answer_link = Direction { from: to.to_owned(), to: from };
    let answers = Source::new(server.try_clone()?, kind);
    // Each direction has one thread that reads into a queue, and one that delivers from it.
    for (source, already_read, destination, link) in [
        (requests, first.bytes, server.try_clone()?, request_link),
        (answers, Bytes::new(), client.try_clone()?, answer_link),
    ] {
        let (queue, in_transit) = sync_channel(MAX_QUEUED);
        let for_source = Arc::clone(rules);
        std::thread::spawn(move || source.read_into_queue(&for_source, already_read, &queue));
        let for_destination = Arc::clone(rules);
        let ends = [client.try_clone()?, server.try_clone()?];
        std::thread::spawn(move || deliver(&for_destination, &in_transit, destination, kind, &link, &ends));
    }
    Ok(())
}

/// The first complete message of a connection.
struct FirstMessage {
    /// All bytes up to the end of the message.
    bytes: Bytes,
    /// The sender, or `None` if the message cannot be decoded.
    sender: Option<String>,
}

/// One direction of a connection. It is split into packets for as long as the framing is valid.
struct Source {
    stream: Stream,
    kind: Kind,
    buffer: BytesMut,
    chunk: Vec<u8>,
    /// The stream does not consist of packets, and is forwarded unchanged.
    unframed: bool,
}

impl Source {
    fn new(stream: Stream, kind: Kind) -> Source {
        Source {
            stream,
            kind,
            buffer: BytesMut::new(),
            chunk: vec![0; CHUNK_SIZE],
            unframed: kind == Kind::Learn,
        }
    }

    /// Reads enough of the first message to identify its sender, if it can be decoded. Returns
    /// `None` if the connection closes first.
    fn read_first(&mut self, rules: &Rules) -> io::Result<Option<FirstMessage>> {
        loop {
            match self.kind {
                Kind::Packets => {
                    if let Some(bytes) = self.take_buffered() {
                        let sender = bytes.get(PACKET_HEADER_SIZE..).and_then(sender);
                        return Ok(Some(FirstMessage { bytes, sender }));
                    }
                }
                Kind::Learn => {
                    let length = self.buffer.first_chunk::<PREFIX_SIZE>().map(|prefix| {
                        // A message begins with its version in two bytes, and its length in four.
                        let [_, _, l0, l1, l2, l3] = *prefix;
                        u32::from_le_bytes([l0, l1, l2, l3]) as usize
                    });
                    if length.is_some_and(|length| self.buffer.len() >= length.min(MAX_LEARN_REQUEST)) {
                        let bytes = self.buffer.split().freeze();
                        let sender = sender(&bytes);
                        return Ok(Some(FirstMessage { bytes, sender }));
                    }
                }
            }
            if !self.read(rules)? {
                return Ok(None);
            }
        }
    }

    /// Reads into the buffer. Returns false if the stream has ended or the network is closed.
    fn read(&mut self, rules: &Rules) -> io::Result<bool> {
        loop {
            if rules.is_closed() {
                return Ok(false);
            }
            match self.stream.read(&mut self.chunk) {
                Ok(0) => return Ok(false),
                Ok(count) => {
                    self.buffer.extend_from_slice(&self.chunk[..count]);
                    return Ok(true);
                }
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes the next packet from the buffer, or the whole buffer if the stream is unframed.
    fn take_buffered(&mut self) -> Option<Bytes> {
        if !self.unframed {
            // A packet begins with its size.
            let size = u32::from_le_bytes(*self.buffer.first_chunk()?) as usize;
            if size >= PACKET_HEADER_SIZE {
                let is_complete = self.buffer.len() >= size;
                return is_complete.then(|| self.buffer.split_to(size).freeze());
            }
            // No packet is that short, so the rest of the stream is forwarded as it comes.
            self.unframed = true;
        }
        if self.buffer.is_empty() { None } else { Some(self.buffer.split().freeze()) }
    }

    /// Queues `already_read`, and then all incoming data until the stream ends or the network is closed.
    /// Closing the queue signals the end of the stream.
    fn read_into_queue(mut self, rules: &Rules, already_read: Bytes, queue: &SyncSender<Sent>) {
        if !already_read.is_empty() && queue.send(Sent::now(already_read)).is_err() {
            return;
        }
        loop {
            while let Some(bytes) = self.take_buffered() {
                if queue.send(Sent::now(bytes)).is_err() {
                    return;
                }
            }
            if !matches!(self.read(rules), Ok(true)) {
                // Forward a trailing partial packet too.
                if !self.buffer.is_empty() {
                    let _ = queue.send(Sent::now(self.buffer.split().freeze()));
                }
                return;
            }
        }
    }
}

/// The sender named in a message.
fn sender(message: impl AsRef<[u8]>) -> Option<String> {
    let header = RawHeader::decode(&Bytes::copy_from_slice(message.as_ref())).ok()?;
    Some(header.header.member.to_string())
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock)
}

/// Writes each queued item once the link's rule allows it. `ends` are both sockets of the connection.
fn deliver(
    rules: &Rules,
    in_transit: &Receiver<Sent>,
    mut destination: Stream,
    kind: Kind,
    link: &Direction,
    ends: &[Stream; 2],
) {
    let mut number = 0_u64;
    while let Ok(Sent { time, bytes }) = in_transit.recv() {
        let Some(rule) = rules.wait_until_deliverable(link, time) else { return };
        number += 1;
        // No positive number is a multiple of 0, which disables duplication.
        let twice = kind == Kind::Packets && number.is_multiple_of(rule.duplicate_every);
        let copies = if twice { 2 } else { 1 };
        for _ in 0..copies {
            if write(rules, &mut destination, &bytes).is_err() {
                // Close both directions, like a broken connection.
                for end in ends {
                    end.shutdown(Shutdown::Both);
                }
                return;
            }
        }
        rules.counters.delivered.fetch_add(1, Ordering::Relaxed);
        rules.counters.duplicated.fetch_add(u64::from(twice), Ordering::Relaxed);
    }
    // The receiver sees the end of the stream after the last byte.
    destination.shutdown(Shutdown::Write);
}

fn write(rules: &Rules, to: &mut Stream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        if rules.is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        match to.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => bytes = &bytes[count..],
            Err(error) if is_transient(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
