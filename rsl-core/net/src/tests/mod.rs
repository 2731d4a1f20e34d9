//! Tests of the packet service over loopback sockets. The other side is a plain std socket or a second
//! service. Every wait is limited.

mod bounds;
pub(crate) mod forwarding;
mod hosts;
mod inbound;
#[cfg(unix)]
pub(crate) mod lanes;
#[cfg(unix)]
mod openssl;
mod outbound;
mod pair;
mod peers;
mod streams;
mod tls;
mod trunks;

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;

use super::{NetEvent, NetSettings, PacketService};
use crate::engine::{ConnectionId, Destination, Direction, Origin};
use crate::types::{Ballot, Decree, Instant, MemberId, Node, ProtocolVersion};
use crate::wire::{Header, Message, Vote, VoteContent, encode_packet};

/// The longest wait in these tests.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A pause that is long enough for unexpected loopback traffic to arrive.
const QUIET: Duration = Duration::from_millis(60);
/// More bytes than the buffers of a connection to a test socket can hold.
const BIG: usize = 10 << 20;
/// The longest step of the service's clock. On a stalled machine no packet times out.
const LONGEST_STEP: Duration = Duration::from_millis(5);

/// A loopback address. Every test uses a different one, so that tests can run in parallel.
fn ip(last: u8) -> IpAddr {
    [127, 0, 0, last].into()
}

/// A packet service with a clock that tests can advance.
struct Host {
    net: PacketService,
    /// When the clock was last read, and its value.
    clock: Cell<(std::time::Instant, Duration)>,
    skew: Duration,
    messages: Vec<(Origin, Message)>,
    unreachable: Vec<MemberId>,
    ended: Vec<ConnectionId>,
    /// The events of lanes on trunks.
    notified: Option<std::sync::mpsc::Receiver<mio::Token>>,
}

impl Host {
    fn start(ip: IpAddr) -> Host {
        Host::with(NetSettings::new(SocketAddr::new(ip, 0)))
    }

    fn with(settings: NetSettings) -> Host {
        let net = PacketService::start(settings, &AtomicBool::new(false)).unwrap();
        Host {
            net,
            clock: Cell::new((std::time::Instant::now(), Duration::ZERO)),
            skew: Duration::from_secs(1),
            messages: Vec::new(),
            unreachable: Vec::new(),
            ended: Vec::new(),
            notified: None,
        }
    }

    fn now(&self) -> Instant {
        let (seen, passed) = self.clock.get();
        let now = std::time::Instant::now();
        let passed = passed + now.duration_since(seen).min(LONGEST_STEP);
        self.clock.set((now, passed));
        Instant(0) + passed + self.skew
    }

    fn address(&self) -> SocketAddr {
        self.net.local_address().unwrap()
    }

    /// Runs one turn of the driver's loop.
    fn turn(&mut self) {
        self.net.wait(Some(Duration::from_millis(2))).unwrap();
        self.notified
            .iter()
            .flat_map(|tokens| tokens.try_iter())
            .for_each(|token| self.net.lane_ready(token));
        let mut events = Vec::new();
        self.net.turn(self.now(), &mut events);
        self.take(events);
        self.ended.extend(self.net.take_ended());
    }

    fn flush(&mut self) {
        let mut events = Vec::new();
        self.net.flush(self.now(), &mut events);
        self.take(events);
    }

    fn take(&mut self, events: Vec<NetEvent>) {
        for event in events {
            match event {
                NetEvent::Message { from, message } => {
                    assert!(
                        !self.ended.contains(&from.connection),
                        "nothing follows the end of a connection"
                    );
                    self.messages.push((from, message));
                }
                NetEvent::Unreachable(member) => self.unreachable.push(member),
            }
        }
    }

    /// Runs turns until `done` returns true. Fails after [`TEST_TIMEOUT`].
    fn until(&mut self, what: &str, mut done: impl FnMut(&mut Host) -> bool) {
        let end = std::time::Instant::now() + TEST_TIMEOUT;
        while !done(self) {
            assert!(std::time::Instant::now() < end, "in vain: {what}; {:?}", self.net.stats());
            self.turn();
        }
    }

    /// Runs turns for a while.
    fn run(&mut self, duration: Duration) {
        let end = self.now() + duration;
        while self.now() < end {
            self.turn();
        }
    }

    fn send(&mut self, to: Destination, message: &Message) {
        self.net.send(self.now(), to, message).unwrap();
        self.flush();
    }

    /// Runs turns until `count` messages have arrived in total, and returns their decrees.
    fn decrees(&mut self, count: usize) -> Vec<u64> {
        self.until("messages", |host| host.messages.len() >= count);
        self.messages.iter().map(|(_, message)| message.header().decree.0).collect()
    }
}

/// A socket with a small receive buffer.
fn socket(ip: IpAddr) -> socket2::Socket {
    let address = SocketAddr::new(ip, 0);
    let socket =
        socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket.bind(&address.into()).unwrap();
    socket
}

/// A client of the packet port.
fn client(host: &Host) -> TcpStream {
    client_from(host, ip(1))
}

/// A client of the packet port with its own address.
fn client_from(host: &Host, ip: IpAddr) -> TcpStream {
    let socket = socket(ip);
    socket.connect(&host.address().into()).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Whether the other side has closed the connection. Skips all received bytes.
fn has_ended(stream: &mut TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let mut buffer = [0; 4096];
    let ended = loop {
        match stream.read(&mut buffer) {
            Ok(0) => break true,
            Ok(_) => {}
            Err(error) => break error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    };
    stream.set_nonblocking(false).unwrap();
    ended
}

/// Runs turns until the other side has closed the connection.
fn closes(host: &mut Host, stream: &mut TcpStream) {
    host.until("the close", |_| has_ended(stream));
}

/// Whether the connection stays open for a while.
fn stays_open(host: &mut Host, stream: &mut TcpStream) -> bool {
    host.run(QUIET);
    !has_ended(stream)
}

/// Accepts a connection on a test listener while the host runs turns.
fn accept(host: &mut Host, listener: &TcpListener) -> TcpStream {
    listener.set_nonblocking(true).unwrap();
    let mut accepted = None;
    host.until("a connection", |_| {
        accepted = listener.accept().ok();
        accepted.is_some()
    });
    let stream = accepted.unwrap().0;
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream
}

/// Reads exactly `count` bytes while the host runs turns.
fn receive(host: &mut Host, stream: &mut TcpStream, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    let mut filled = 0;
    stream.set_nonblocking(true).unwrap();
    host.until("bytes", |_| {
        while filled < count {
            match stream.read(&mut bytes[filled..]) {
                Ok(0) => panic!("the stream ended after {filled} of {count} bytes"),
                Ok(read) => filled += read,
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return false,
                Err(error) => panic!("{error}"),
            }
        }
        true
    });
    stream.set_nonblocking(false).unwrap();
    bytes
}

fn member(number: u64) -> MemberId {
    MemberId::from_number(number)
}

fn header(decree: u64) -> Header {
    let ballot = Ballot::new(1, member(1));
    Header::new(ProtocolVersion::V6, member(1), Decree(decree), 1, ballot)
}

fn query(decree: u64) -> Message {
    Message::StatusQuery(header(decree))
}

/// A vote with one request of `size` bytes.
fn vote(decree: u64, size: usize) -> Message {
    let requests = vec![Bytes::from(vec![7; size])];
    Message::Vote(Vote::new(header(decree), &VoteContent { requests, ..VoteContent::default() }).unwrap())
}

fn packet(message: &Message) -> Bytes {
    encode_packet(&message.encode().unwrap()).unwrap()
}

/// The packets of several messages, joined.
fn packets(messages: &[Message]) -> Vec<u8> {
    messages.iter().flat_map(|message| packet(message).to_vec()).collect()
}

fn node(number: u64, address: SocketAddr) -> Node {
    Node {
        id: member(number),
        ip: v4(address.ip()),
        rsl_port: address.port(),
        learn_port: 0,
        app_port: 0,
        host_name: Bytes::new(),
    }
}

fn v4(ip: IpAddr) -> Ipv4Addr {
    let IpAddr::V4(ip) = ip else { panic!("{ip} is no IPv4 address") };
    ip
}

/// An address where nothing listens until the test calls `listen` on the socket.
fn reserved(ip: IpAddr) -> (socket2::Socket, SocketAddr) {
    let socket = socket(ip);
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

/// A test listener and its address.
fn listener(ip: IpAddr) -> (TcpListener, SocketAddr) {
    let (socket, address) = reserved(ip);
    socket.listen(16).unwrap();
    (socket.into(), address)
}
