//! The local socket keeps the same promises on every system.

use std::fs;
use std::io::{self, ErrorKind, Read as _, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::local::MAX_CONNECTIONS;
use super::pipe_note::{PREFIX, PipeNote};
use super::{Caller, LocalServer, Way, ask, system};
use crate::learn::{LearnSource, Segment};
use crate::types::Decree;
use crate::wire::Header;
use crate::wire::admin::{Answer, Request};

/// Ends a test that hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A timeout that does not expire during a test.
const NEVER: Duration = Duration::from_secs(1000);
/// More than the buffers of a socket or a pipe hold.
const LENGTH: usize = 3_000_001;
const BACKUP: Request = Request::Copy { at_least: None, pause_ms: 500, is_spare: false };

fn backup() -> Vec<u8> {
    (0..=250).cycle().take(LENGTH).collect()
}

/// Sends a backup after its answer, if that is asked for.
#[derive(Debug)]
struct Source;

impl LearnSource for Source {
    fn status(&self, _: &Header, _: SocketAddr) -> Option<Bytes> {
        None
    }

    fn votes(&self, _: Decree) -> Vec<Segment> {
        Vec::new()
    }

    fn checkpoint(&self, _: Decree) -> Option<Segment> {
        None
    }

    fn administer(&self, request: &Request, caller: Caller, into: &mut dyn Write) -> io::Result<()> {
        assert_eq!(caller, Caller::Local);
        into.write_all(&Answer::Done.encode().unwrap())?;
        if *request == BACKUP { into.write_all(&backup()) } else { Ok(()) }
    }
}

fn place() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("admin.sock");
    (directory, path)
}

fn start(path: &Path) -> io::Result<LocalServer> {
    LocalServer::start(path, Arc::new(Source), None)
}

fn reach(path: &Path) -> io::Result<()> {
    ask(Way::Socket(path), &Request::Check, TEST_TIMEOUT).map(|(answer, _)| assert_eq!(answer, Answer::Done))
}

#[track_caller]
fn until(holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < TEST_TIMEOUT);
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_long_answer_arrives_whole_and_ends() {
    let (_directory, path) = place();
    let _server = start(&path).unwrap();
    let (mut rest, mut bytes) = (ask(Way::Socket(&path), &BACKUP, TEST_TIMEOUT).unwrap().1, Vec::new());
    rest.read_to_end(&mut bytes).unwrap();
    assert!(bytes == backup(), "{} bytes", bytes.len());
}

#[test]
fn silent_tools_block_others_only_at_the_limit() {
    let (_directory, path) = place();
    let _server = LocalServer::with_timeout(&path, Arc::new(Source), NEVER).unwrap();
    let connect = || system::connect(&path, TEST_TIMEOUT).unwrap();
    let _silent: Vec<_> = (2..MAX_CONNECTIONS).map(|_| connect()).collect();
    // These two are answered beside the silent ones, and then take nothing.
    let _stuck = [(); 2].map(|()| ask(Way::Socket(&path), &BACKUP, TEST_TIMEOUT).unwrap());
    let error = reach(&path).unwrap_err();
    assert!(
        !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
        "one too many is kept waiting"
    );
}

#[test]
fn silent_tools_lose_their_connections() {
    let (_directory, path) = place();
    let _server = start(&path).unwrap();
    let mut silent = [(); MAX_CONNECTIONS].map(|()| system::connect(&path, TEST_TIMEOUT).unwrap());
    assert!(silent.iter_mut().all(|stream| stream.read(&mut [0]).unwrap() == 0));
    until(|| reach(&path).is_ok());
}

#[test]
fn the_end_waits_for_no_tool_and_frees_the_path() {
    let (_directory, path) = place();
    let server = LocalServer::with_timeout(&path, Arc::new(Source), NEVER).unwrap();
    let mut silent = system::connect(&path, TEST_TIMEOUT).unwrap();
    let _stuck = ask(Way::Socket(&path), &BACKUP, TEST_TIMEOUT).unwrap();
    let ending = std::thread::spawn(move || drop(server));
    until(|| ending.is_finished());
    ending.join().unwrap();
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);
    assert!(!path.exists());
    let _next = start(&path).unwrap();
    reach(&path).unwrap();
}

#[test]
fn a_running_replica_and_another_file_keep_their_path() {
    let (_directory, path) = place();
    let server = start(&path).unwrap();
    assert_eq!(start(&path).unwrap_err().kind(), ErrorKind::AddrInUse);
    reach(&path).unwrap();
    drop(server);
    for text in ["precious".to_owned(), format!("{PREFIX}0\\..\\other\nS-1-5-18\n"), "\0".repeat(4096)] {
        fs::write(&path, &text).unwrap();
        assert!(start(&path).is_err() && reach(&path).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
}

#[test]
fn what_a_killed_replica_has_left_is_replaced() {
    let (_directory, path) = place();
    let is_replaced = || {
        assert!(reach(&path).is_err());
        let _server = start(&path).unwrap();
        reach(&path).unwrap();
    };
    let note = PipeNote { pipe: format!("{PREFIX}{}", "f".repeat(200)), owner: "S-1-5-18".to_owned() };
    fs::write(&path, note.to_string()).unwrap();
    is_replaced();
    // It never listens, because a child that another test starts could keep it open for a moment.
    #[cfg(unix)]
    socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)
        .and_then(|socket| socket.bind(&socket2::SockAddr::unix(&path)?))
        .unwrap();
    #[cfg(windows)]
    fs::write(&path, [0; 90]).unwrap();
    is_replaced();
}

#[test]
#[cfg(windows)]
fn a_start_waits_for_a_reader_of_the_file_that_a_crash_has_left() {
    use std::os::windows::fs::OpenOptionsExt as _;
    const FILE_SHARE_READ: u32 = 1;
    let (_directory, path) = place();
    fs::write(&path, []).unwrap();
    let reader = fs::File::options().read(true).share_mode(FILE_SHARE_READ).open(&path).unwrap();
    let backup = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_secs(3));
        drop(reader);
    });
    let _server = start(&path).unwrap();
    reach(&path).unwrap();
    backup.join().unwrap();
}

#[test]
#[cfg(windows)]
fn a_pipe_is_believed_only_by_a_file_that_is_held_and_names_its_owner() {
    let (directory, path) = place();
    let (_server, copy) = (start(&path).unwrap(), directory.path().join("copy"));
    fs::write(&copy, fs::read(&path).unwrap()).unwrap();
    assert_eq!(reach(&copy).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    let note = PipeNote::read(&fs::File::open(&path).unwrap()).unwrap().unwrap();
    assert_eq!(start(Path::new(&note.pipe)).unwrap_err().kind(), ErrorKind::InvalidInput);
    // A test has one account, so the file names another one.
    let mut held = fs::File::create(&copy).unwrap();
    write!(held, "{}", PipeNote { owner: "S-1-5-21-1-2-3-4".to_owned(), ..note }).unwrap();
    assert!(reach(&copy).unwrap_err().to_string().contains("not to the replica's account"));
}

#[test]
#[cfg(unix)]
fn a_path_that_is_too_long_is_named_as_that() {
    let (directory, _) = place();
    let path = directory.path().join("a".repeat(108));
    let asked = ask(Way::Socket(&path), &Request::Describe, std::time::Duration::from_secs(1));
    for error in [start(&path).unwrap_err(), asked.err().unwrap()] {
        assert!(error.to_string().starts_with("the path is too long for a socket"), "{error}");
    }
}

/// [DEC-32]
#[cfg(unix)]
#[test]
fn an_event_loop_can_accept_for_many_sockets() {
    let loops = crate::threads::event_loop::EventLoops::new(&Arc::default());
    let beside = loops.place().unwrap();
    let source = Arc::new(Source);
    let places = [place(), place()];
    let start = |path| LocalServer::start(path, Arc::clone(&source) as _, Some(&beside)).unwrap();
    let [first, second] = places.each_ref().map(|(_, path)| start(path));
    let idle = system::connect(&places[0].1, TEST_TIMEOUT).unwrap();
    for (_, path) in places.iter().cycle().take(10) {
        reach(path).unwrap();
    }

    drop(first);
    assert_eq!((&idle).read(&mut [0]).unwrap(), 0);
    assert!(!places[0].1.exists());
    reach(&places[1].1).unwrap();
    drop(second);
    assert_eq!(Arc::strong_count(&source), 1, "a source keeps its member directory locked");
}
