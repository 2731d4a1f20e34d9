//! Tests of the learn port over loopback sockets. Every wait is bounded.

mod connection_limits;
#[cfg(unix)]
mod lanes;
mod records;
mod tls;

use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use proptest::prelude::*;

use super::*;
use crate::types::{Ballot, Decree, MemberId, ProtocolVersion};
use crate::wire::{
    Header, LogRange, Message, MessageId, Prepare, StatusResponse, Vote, VoteContent, encode_packet,
};
use rsl_core_protocol::format::{Record, RecordStream};
use test_support::until;

fn status(
    server: SocketAddr,
    query: &Message,
    timeouts: LearnTimeouts,
) -> Result<StatusResponse, LearnError> {
    status_announced(server, query, timeouts).map(|(response, _)| response)
}

/// The longest wait in these tests.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A timeout that must not expire in a test.
const NEVER: Duration = Duration::from_secs(600);

fn header(decree: u64) -> Header {
    let member = MemberId::from_number(1);
    Header::new(ProtocolVersion::V6, member, Decree(decree), 1, Ballot::new(1, member))
}

/// A temporary file without a name, to be read from its start.
fn file(content: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content).and_then(|()| file.rewind()).unwrap();
    file
}

/// A source with logs (requested decree -> segments) and one checkpoint.
#[derive(Default)]
struct Source {
    logs: Vec<(u64, Vec<u8>)>,
    checkpoint: Option<(u64, Vec<u8>)>,
    silent: AtomicBool,
    members: Vec<(MemberId, IpAddr)>,
    asked: Mutex<Vec<(Header, SocketAddr)>>,
}

impl LearnSource for Source {
    fn status(&self, query: &Header, from: SocketAddr) -> Option<Bytes> {
        self.asked.lock().push((*query, from));
        (!self.silent.load(Ordering::Relaxed))
            .then(|| Message::StatusResponse(response(query)).encode().unwrap())
    }

    fn members(&self) -> Vec<(MemberId, IpAddr)> {
        self.members.clone()
    }

    fn votes(&self, decree: Decree) -> Vec<Segment> {
        let segment = |(_, bytes): &(u64, Vec<u8>)| Segment {
            file: file(&[&[0xEE; 7][..], bytes, b"stale"].concat()),
            offset: 7,
            length: bytes.len() as u64,
        };
        self.logs.iter().filter(|(first, _)| *first >= decree.0).map(segment).collect()
    }

    fn checkpoint(&self, decree: Decree) -> Option<Segment> {
        let (_, bytes) = self.checkpoint.as_ref().filter(|(own, _)| *own == decree.0)?;
        Some(Segment { file: file(bytes), offset: 0, length: bytes.len() as u64 })
    }
}

/// The answer in the version of the server, independent of the version of the query.
fn response(query: &Header) -> StatusResponse {
    StatusResponse {
        header: Header::new(ProtocolVersion::V4, MemberId::from_number(2), Decree(7), 1, Ballot::default()),
        query: query.position(),
        last_received_ago: 1500,
        log: LogRange { min_decree_in_log: Decree(1), checkpointed_decree: Decree(5), checkpoint_size: 9 },
        max_ballot: Ballot::default(),
        state: 2,
    }
}

fn settings(last: u8) -> LearnSettings {
    LearnSettings::new(SocketAddr::new(Ipv4Addr::new(127, 0, 1, last).into(), 0))
}

fn serve(settings: LearnSettings, source: Source) -> (LearnServer, Arc<Source>) {
    let source = Arc::new(source);
    let server = LearnServer::start(settings, source.clone(), &AtomicBool::new(false)).unwrap();
    (server, source)
}

fn timeouts() -> LearnTimeouts {
    LearnTimeouts { connect: TEST_TIMEOUT, send: TEST_TIMEOUT, receive: TEST_TIMEOUT }
}

fn fetch(server: &LearnServer, request: &Message) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut stream = open(server.local_address(), request, timeouts(), &LearnCanceller::default()).unwrap();
    stream.read_to_end(&mut bytes).map(|_| bytes)
}

/// Sends raw bytes and returns the answer and its duration. A reset counts as a close. Fails if the server
/// does not close the connection in time.
fn raw(server: &LearnServer, bytes: &[u8]) -> (Vec<u8>, Duration) {
    let started = Instant::now();
    let mut stream = TcpStream::connect(server.local_address()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(bytes).unwrap();
    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        Ok(_) => {}
        Err(error) => assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "closed or reset, not kept"),
    }
    (answer, started.elapsed())
}

/// The server answers a query of any version and sender with one StatusResponse in its own version, then
/// closes the connection. It does not answer while it relinquishes
/// leadership [WIRE-31] [WIRE-33] [WIRE-34] [WIRE-38] [WIRE-107] [XFER-1] [XFER-2] [XFER-6].
#[test]
fn a_status_query_is_answered_in_the_servers_version() {
    let (server, source) = serve(settings(1), Source::default());
    for version in ProtocolVersion::ALL {
        // The query names an unknown member, an empty ballot, another configuration and decree 0.
        let query = Header::new(version, MemberId::from_number(888), Decree(0), 55, Ballot::default());
        let message = Message::StatusQuery(query);
        let found = status(server.local_address(), &message, timeouts()).unwrap();
        assert_eq!(found, response(&query));
        assert_eq!(fetch(&server, &message).unwrap(), Message::StatusResponse(found).encode().unwrap());
        assert_eq!(source.asked.lock().last().unwrap().0.decree, Decree(0));
    }
    source.silent.store(true, Ordering::Relaxed);
    let query = Message::StatusQuery(header(1));
    assert!(fetch(&server, &query).unwrap().is_empty());
    assert!(matches!(status(server.local_address(), &query, timeouts()), Err(LearnError::NoAnswer(_))));
}

/// The server sends the segments one after the other without a separator, from the offset to the given
/// length, not to the end of the file. Without segments it sends nothing. It ignores a wrong message checksum
/// of the request [WIRE-81] [WIRE-35] [HARD-61] [XFER-3].
#[test]
fn votes_are_sent_as_they_lie_in_the_logs() {
    let (first, second) = (vec![1; 300_000], vec![2; 512]);
    let logs = vec![(10, first.clone()), (20, second.clone())];
    let (server, _) = serve(settings(2), Source { logs, ..Source::default() });
    let ask =
        |decree| fetch(&server, &Message::FetchVotes(Header { checksum: 77, ..header(decree) })).unwrap();
    assert!(ask(10) == [first, second.clone()].concat());
    assert!(ask(11) == second);
    assert!(ask(21).is_empty());
}

/// The server sends the requested checkpoint. A file that is deleted meanwhile is sent completely [HARD-366]
/// [WIRE-37] [XFER-5].
#[test]
fn only_the_current_checkpoint_is_sent() {
    let bytes: Vec<u8> = (0..1_000_000u32).map(|at| at.to_le_bytes()[0]).collect();
    let (server, _) =
        serve(settings(3), Source { checkpoint: Some((5, bytes.clone())), ..Source::default() });
    assert!(fetch(&server, &Message::FetchCheckpoint(header(5))).unwrap() == bytes);
    assert!(fetch(&server, &Message::FetchCheckpoint(header(4))).unwrap().is_empty());
}

/// The server closes the connection without an answer for any other request: other ids, impossible versions
/// and lengths, invalid headers, packets, and lengths below the header
/// size [WIRE-32] [HARD-17] [HARD-359] [XFER-1].
#[test]
fn everything_else_is_closed_without_an_answer() {
    let logs = vec![(u64::MAX, vec![1; 512])];
    // The server must close at once, not after the receive timeout.
    let settings = LearnSettings { receive_timeout: NEVER, ..settings(4) };
    let (server, _) = serve(settings, Source { logs, checkpoint: Some((0, vec![1])), ..Source::default() });
    let good = Message::FetchVotes(header(1)).encode().unwrap();
    assert_eq!(raw(&server, &good).0.len(), 512);
    let with = |at: usize, bytes: &[u8]| {
        let mut message = good.to_vec();
        message[at..at + bytes.len()].copy_from_slice(bytes);
        message
    };
    let mut bad = vec![
        with(0, &[0, 0]),
        with(0, &[7, 0]),
        with(14, &[1, 2, 3, 4]),
        encode_packet(&good).unwrap().to_vec(),
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
    ];
    bad.extend([0u32, 1, 5, 6, 171, 4097, u32::MAX].map(|length| with(2, &length.to_le_bytes())));
    for id in (0..20u16).chain([255, 65535]) {
        let served = [MessageId::StatusQuery, MessageId::FetchVotes, MessageId::FetchCheckpoint];
        if !MessageId::from_number(id).is_some_and(|id| served.contains(&id)) {
            bad.push(with(18, &id.to_le_bytes()));
        }
    }
    // This is an id without a terminator.
    bad.push(with(20, &[b'x'; 64]));
    for bytes in bad {
        assert!(raw(&server, &bytes).0.is_empty(), "{:?}", &bytes[..20.min(bytes.len())]);
    }
}

/// The server closes a connection after the receive timeout if its request stops arriving or arrives too
/// slowly [WIRE-41] [HARD-18] [HARD-102].
#[test]
fn slow_requests_are_given_up() {
    let mut settings = settings(5);
    settings.receive_timeout = Duration::from_millis(100);
    (settings.send_timeout, settings.grace) = (NEVER, NEVER);
    let (server, _) = serve(settings, Source::default());
    let request = Message::FetchVotes(header(1)).encode().unwrap();
    let (answer, took) = raw(&server, &request[..80]);
    assert!(answer.is_empty());
    assert!(took >= Duration::from_millis(100), "{took:?}");
    let mut stream = TcpStream::connect(server.local_address()).unwrap();
    let mut sent = 0;
    while sent < request.len() && stream.write_all(&request[sent..=sent]).is_ok() {
        sent += 1;
        // The pause is long enough for a server thread that is not scheduled for seconds.
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(sent < request.len(), "the receive timeout is over before byte {sent}");
}

/// The server closes a connection after the send timeout if the receiver does not read. If the receiver reads
/// too slowly, it closes the connection when the time limit of the transfer expires [WIRE-41] [HARD-18].
#[test]
fn slow_receivers_are_given_up() {
    let short = Duration::from_millis(200);
    for (send_timeout, grace, reads) in [(short, NEVER, false), (NEVER, short, true)] {
        let big = Source { checkpoint: Some((5, vec![3; 40 << 20])), ..Source::default() };
        let (server, _) =
            serve(LearnSettings { send_timeout, grace, min_rate: u64::MAX, ..settings(6) }, big);
        let request = Message::FetchCheckpoint(header(5));
        let started = Instant::now();
        let mut stream =
            open(server.local_address(), &request, timeouts(), &LearnCanceller::default()).unwrap();
        // On a busy machine the time may be over before the first byte, so any read may find the end.
        let mut read = |most| std::io::copy(&mut stream.by_ref().take(most), &mut std::io::sink());
        drop(read(1000));
        while server.connections() > 0 {
            assert!(started.elapsed() < TEST_TIMEOUT);
            std::thread::sleep(Duration::from_millis(10));
            if reads {
                // This is far below the rate that would complete the transfer in time.
                drop(read(20_000));
            }
        }
        assert!(started.elapsed() >= Duration::from_millis(150));
        let mut rest = Vec::new();
        // The transfer is incomplete, whether the client sees an end or a reset.
        drop(stream.read_to_end(&mut rest));
        assert!(rest.len() < 39 << 20);
    }
}

/// Requests a checkpoint that is larger than the buffers of a connection, and reads its first bytes. A server
/// thread stays busy until the stream is dropped.
fn held(server: &LearnServer, member: u64) -> LearnStream {
    let header = Header { member: MemberId::from_number(member), ..header(5) };
    let request = Message::FetchCheckpoint(header);
    let mut stream = open(server.local_address(), &request, timeouts(), &LearnCanceller::default()).unwrap();
    stream.read_exact(&mut [0; 1000]).unwrap();
    stream
}

/// The server uses no more threads than allowed. The next connection is served when a thread ends [HARD-18]
/// [HARD-365].
#[test]
fn threads_are_bounded() {
    let settings = LearnSettings { max_connections: 2, send_timeout: NEVER, ..settings(7) };
    let big = Source { checkpoint: Some((5, vec![3; 40 << 20])), ..Source::default() };
    let (server, source) = serve(settings, big);
    let streams = [held(&server, 1), held(&server, 1)];
    let query = Message::StatusQuery(header(1));
    let short = LearnTimeouts { receive: Duration::from_millis(100), ..timeouts() };
    assert!(matches!(status(server.local_address(), &query, short), Err(LearnError::Io { .. })));
    assert!(source.asked.lock().is_empty());
    drop(streams);
    assert!(status(server.local_address(), &query, timeouts()).is_ok());
}

/// Stopping the server ends its transfers and closes the port.
#[test]
fn stopping_ends_every_transfer() {
    let big = Source { checkpoint: Some((5, vec![3; 40 << 20])), ..Source::default() };
    let (server, source) = serve(LearnSettings { send_timeout: NEVER, ..settings(8) }, big);
    let address = server.local_address();
    let request = Message::FetchCheckpoint(header(5));
    let mut stream = open(address, &request, timeouts(), &LearnCanceller::default()).unwrap();
    stream.read_exact(&mut [0; 1000]).unwrap();
    drop(server);
    // Each busy thread holds a reference to the source.
    until(|| Arc::strong_count(&source) == 1);
    assert!(TcpStream::connect(address).is_err());
    let mut rest = Vec::new();
    drop(stream.read_to_end(&mut rest));
    assert!(rest.len() < 40 << 20);
}

/// A test server that accepts one connection and passes it to `work`. No other test uses its address, so
/// nothing listens there afterwards.
fn fake(work: impl FnOnce(TcpStream) + Send + 'static) -> (SocketAddr, std::thread::JoinHandle<()>) {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let ip = Ipv4Addr::new(127, 0, 2, NEXT.fetch_add(1, Ordering::Relaxed));
    let listener = TcpListener::bind((ip, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    (address, std::thread::spawn(move || work(listener.accept().unwrap().0)))
}

/// A server that answers nothing and waits until the client closes the connection.
fn silent(mut stream: TcpStream) {
    drop(stream.read_to_end(&mut Vec::new()));
}

/// The client sends exactly the message, and its length field is correct (W-14 of wire.md). Its socket is not
/// bound to the replica's address [WIRE-5] [WIRE-31].
#[test]
fn the_client_sends_one_bare_message() {
    let (sender, receiver) = std::sync::mpsc::channel();
    let (address, thread) = fake(move |mut stream| {
        let mut bytes = [0; 52];
        stream.read_exact(&mut bytes).unwrap();
        stream.set_nonblocking(true).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        sender.send(bytes).unwrap();
    });
    let member = |id| MemberId::from_number(id);
    let header = Header::new(ProtocolVersion::V3, member(2), Decree(101), 1, Ballot::new(7, member(1)));
    let mut stream =
        open(address, &Message::FetchVotes(header), timeouts(), &LearnCanceller::default()).unwrap();
    let expected = "03003400000000000000000000 00cefa0df00800 0200000000000000 6500000000000000 01000000 07000000 \
                    0100000000000000";
    assert_eq!(hex::encode(receiver.recv_timeout(TEST_TIMEOUT).unwrap()), expected.replace(' ', ""));
    thread.join().unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

/// Every wait of the client is limited, both for a silent server and for a refused connection. A cancelled
/// transfer ends at once with an error [WIRE-41] [HARD-20] [HARD-364].
#[test]
fn clients_do_not_wait_for_ever() {
    let request = Message::FetchVotes(header(1));
    let short = LearnTimeouts { receive: Duration::from_millis(80), ..timeouts() };
    let (address, thread) = fake(silent);
    let canceller = LearnCanceller::default();
    let mut stream = open(address, &request, short, &canceller).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::TimedOut);
    canceller.cancel();
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    assert!(open(address, &request, short, &canceller).is_err(), "cancelled before it starts");
    drop(stream);
    thread.join().unwrap();
    assert!(matches!(open(address, &request, short, &LearnCanceller::default()), Err(LearnError::Io { .. })));

    let canceller = LearnCanceller::default();
    let (address, thread) = fake(silent);
    let mut stream = open(address, &request, timeouts(), &canceller).unwrap();
    let started = Instant::now();
    let later = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(50));
        canceller.cancel();
    });
    assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    assert!(started.elapsed() < TEST_TIMEOUT, "not after the receive timeout");
    later.join().unwrap();
    drop(stream);
    thread.join().unwrap();
}

/// The client gives up on a server that sends single bytes slowly, although each read makes progress. It
/// accepts one that is fast enough [HARD-364].
#[test]
fn a_dripping_server_is_given_up() {
    let (address, thread) = fake(|mut stream| {
        while stream.write_all(&[1]).is_ok() {
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    let request = Message::FetchVotes(header(1));
    let mut stream = open(address, &request, timeouts(), &LearnCanceller::default()).unwrap();
    stream.time_limit = transfer_limit::TransferLimit::new(Duration::from_millis(100), 1000);
    let started = Instant::now();
    let error = io::copy(&mut stream, &mut io::sink()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    assert!(started.elapsed() < TEST_TIMEOUT);
    drop(stream);
    thread.join().unwrap();

    let time_limit = transfer_limit::TransferLimit::new(Duration::ZERO, 1000);
    assert!(!time_limit.allows(999) && time_limit.allows(10_000));
}

/// Any answer to a StatusQuery that is not a StatusResponse is an error [HARD-17].
#[test]
fn bad_status_answers_are_errors() {
    let query = Message::StatusQuery(header(1));
    let good = Message::StatusResponse(response(&header(1))).encode().unwrap();
    let mut huge = good.to_vec();
    huge[2..6].copy_from_slice(&u32::MAX.to_le_bytes());
    let mut short = good.to_vec();
    short[2..6].copy_from_slice(&5u32.to_le_bytes());
    let answers =
        [Vec::new(), good[..100].to_vec(), good[..3].to_vec(), huge, short, query.encode().unwrap().to_vec()];
    for answer in answers {
        let (address, thread) = fake(move |mut stream| {
            // The client may have closed the connection earlier.
            drop(stream.write_all(&answer));
            drop(stream.shutdown(Shutdown::Write));
            drop(stream.read_to_end(&mut Vec::new()));
        });
        assert!(status(address, &query, timeouts()).is_err());
        thread.join().unwrap();
    }
}

/// The learn port listens on the configured address, and fails if another socket already listens
/// there [WIRE-2] [WIRE-6] [WIRE-15].
#[test]
fn the_learn_port_is_not_shared() {
    let (server, source) = serve(settings(9), Source::default());
    assert_eq!(server.local_address().ip(), Ipv4Addr::new(127, 0, 1, 9));
    let mut again = settings(9);
    assert_eq!(again.bind_retry, crate::BindRetry::LEARN);
    again.address = server.local_address();
    again.bind_retry = crate::BindRetry { attempts: 2, pause: Duration::from_millis(10) };
    let error = LearnServer::start(again, source, &AtomicBool::new(false)).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
}
