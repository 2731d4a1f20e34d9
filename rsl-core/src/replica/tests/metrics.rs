//! The metrics of a running replica, as text and over HTTP.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use test_support::until;

use super::super::testing::{Event, TestDirectory, wait_for};
use super::lifecycle::{replicate, start};
use super::three::TestCluster;
use crate::metrics::{Server, health, openmetrics_text, text};
use crate::replica::Replica;
use crate::replica::shared::Reading;
use crate::types::ProtocolVersion;

/// The value of a metric of this replica. Other tests of the process have replicas, too.
fn value(text: &str, replica: &Replica, metric: &str, label: &str) -> Option<f64> {
    let address = format!("address=\"{}:", replica.node().ip);
    let is_it = |line: &&str| {
        line.strip_prefix(metric).is_some_and(|rest| rest.starts_with('{'))
            && line.contains(&address)
            && line.contains(label)
    };
    text.lines().find(is_it)?.rsplit(' ').next()?.parse().ok()
}

fn get(server: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(server).unwrap();
    write!(stream, "{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_replica_shows_what_it_does() {
    let place = TestDirectory::new();
    let (replica, recorder) = start(&place);
    for cookie in 1..=3 {
        replicate(&replica, b"x", cookie).unwrap();
    }
    replicate(&replica, b"save", 4).unwrap();
    wait_for(&recorder, |events| events.iter().any(|event| matches!(event, Event::Saved(_))));
    let before = replica.current_sequence_number().0 as f64;
    let text = text();
    let value_of = |metric, label| value(&text, &replica, metric, label);
    assert_eq!(value_of("rsl_running", ""), Some(1.0), "{text}");
    assert_eq!(value_of("rsl_role", "role=\"primary\""), Some(1.0));
    assert_eq!(value_of("rsl_role", "role=\"secondary\""), Some(0.0));
    let executed = value_of("rsl_decree", "state=\"executed\"").unwrap();
    assert!((before..=replica.current_sequence_number().0 as f64).contains(&executed), "{executed}");
    assert_eq!(value_of("rsl_decree_requests_sum", ""), Some(4.0));
    assert_eq!(value_of("rsl_checkpoints_total", "result=\"saved\""), Some(1.0));
    assert!(value_of("rsl_checkpoint_bytes", "") > Some(0.0));
    assert!(value_of("rsl_disk_free_bytes", "") > Some(0.0));
    let has_inodes = crate::storage::OsDisk.free_inodes(place.path()).is_some();
    assert_eq!(value_of("rsl_disk_free_inodes", "") > Some(0.0), has_inodes);
    assert_eq!((value_of("rsl_tls", ""), value_of("rsl_damaged_files", "")), (Some(0.0), Some(0.0)));
    assert!(value_of("rsl_elections_total", "") > Some(0.0));
    assert!(value_of("rsl_stage_seconds_count", "stage=\"log\"") > Some(0.0));
    let all = value_of("rsl_stage_seconds_bucket", "stage=\"vote\",le=\"+Inf\"");
    assert_eq!(all, value_of("rsl_stage_seconds_count", "stage=\"vote\""));
    assert!(openmetrics_text().ends_with("# EOF\n"));
    // What the service reads of its statistics does not disturb the metrics.
    let _ = replica.take_stats();
    assert_eq!(value(&crate::metrics::text(), &replica, "rsl_decree_requests_sum", ""), Some(4.0));

    let name = format!("replica 101 at {}:21000: ", replica.node().ip);
    let is_named = |lines: Vec<String>| lines.iter().any(|line| line.starts_with(&name));
    assert!(!is_named(health().not_ready));
    replica.unload();
    assert!(is_named(health().not_ready) && !is_named(health().faults));
    assert_eq!(value(&crate::metrics::text(), &replica, "rsl_running", ""), Some(0.0));
    drop((replica, recorder));
    // Nothing shows a replica that nobody holds. Its threads may do so for a moment.
    until(|| !is_named(health().not_ready));
}

/// [DEC-16]
#[test]
fn each_write_that_finds_the_queue_full_counts_once() {
    use crate::replica::{ByteSize, Cookie, Grouping, Refused};
    let small_queue = |setup: crate::replica::Setup| setup.queue_limit(ByteSize::bytes(100));
    let cluster = TestCluster::set_up(ProtocolVersion::V6, |config| config, small_queue);
    let (leader, recorder) = &cluster.replicas[cluster.settle(b"x", 1)];
    until(|| leader.shared().request_queue.queued() == 0);
    let count = || value(&text(), leader, "rsl_busy_writes_total", "").unwrap();
    let before = count();
    recorder.block();
    replicate(leader, b"block", 2).unwrap();
    // A request leaves the queue when its execution begins, so only the next one keeps the queue full.
    until(|| leader.shared().request_queue.queued() == 0);
    replicate(leader, b"stays", 4).unwrap();

    // Only a large request is refused before it is copied.
    let (timeout, large) = (std::time::Duration::from_secs(60), vec![0; 100_000]);
    for request in [&b"small"[..], &large] {
        assert_eq!(leader.replicate_copy(request, Cookie(3), Grouping::Batched), Err(Refused::QueueFull));
        assert_eq!(leader.forward_copy(request, Cookie(3), timeout), Err(Refused::QueueFull));
    }
    assert_eq!(replicate(leader, b"", 3), Err(Refused::InvalidParameter));
    assert_eq!(count() - before, 4.0);
    recorder.unblock();
    cluster.unload();
}

/// The figures come while the application hangs, and the primary names a member that is gone.
#[test]
fn a_hanging_application_and_a_silent_member_are_shown() {
    let cluster =
        TestCluster::set_up(ProtocolVersion::V6, |config| config, |setup| setup.watch_execution(true));
    let primary = cluster.settle(b"x", 1);
    let [(leader, _), (hanging, recorder), (gone, _)] =
        [0, 1, 2].map(|next| &cluster.replicas[(primary + next) % 3]);
    let lag = || value(&text(), hanging, "rsl_execution_lag_seconds", "").unwrap_or(f64::NAN);
    let acknowledges = |peer: &Replica| {
        value(&text(), leader, "rsl_peer_acknowledging", &format!("peer=\"{}\"", peer.node().id))
    };
    until(|| acknowledges(gone) == Some(1.0));
    recorder.block();
    replicate(leader, b"block", 2).unwrap();
    gone.unload();
    // The primary's own delay says what is recent.
    leader.change_election_delay(std::time::Duration::from_secs(2));
    until(|| lag() > 1.0 && acknowledges(gone) == Some(0.0) && acknowledges(hanging) == Some(1.0));
    // As `/healthz` reads it, without waiting for the loop.
    let readings = || hanging.shared().runtime.resources.replicas.read_within(std::time::Duration::ZERO);
    let stands =
        |reading: &Reading| *reading.node == *hanging.node() && reading.execution_stalled_for.as_secs() >= 1;
    until(|| readings().iter().any(stands));
    recorder.unblock();
    until(|| lag() == 0.0);
    cluster.unload();
}

/// A supervisor would otherwise restart the member at each checkpoint. The test above is the control.
#[test]
fn a_slow_snapshot_is_no_hanging_application() {
    let cluster =
        TestCluster::set_up(ProtocolVersion::V6, |config| config, |setup| setup.watch_execution(true));
    let primary = cluster.settle(b"x", 1);
    let leader = &cluster.replicas[primary].0;
    let (saver, recorder) = &cluster.replicas[(primary + 1) % 3];
    let gate = recorder.snapshot_gate.lock();
    replicate(leader, b"save", 2).unwrap();
    until(|| saver.shared().progress.is_taking_snapshot());
    replicate(leader, b"x", 3).unwrap();
    until(|| value(&text(), saver, "rsl_execution_lag_seconds", "") > Some(0.1));
    assert!(Reading::at_once(&saver.shared()).execution_stalled_for.is_zero());
    drop(gate);
    until(|| !saver.shared().progress.is_taking_snapshot());
    cluster.unload();
}

/// A replica that ends by itself needs help; one that was unloaded, as in the test above, does not.
#[test]
fn only_an_unwanted_end_is_a_fault() {
    let place = TestDirectory::new();
    let (replica, recorder) = start(&place);
    let who = format!("replica 101 at {}:21000: ", replica.node().ip);
    replicate(&replica, b"panic", 1).unwrap();
    let _ = replica.wait();
    let ended = health();
    let fault = ended.faults.iter().find(|line| line.starts_with(&who)).expect("it has ended");
    assert!(fault.contains("must be started again") && fault.contains("has panicked"), "{fault}");
    assert!(!fault.contains("asked to panic"), "a probe shows no text of the service");
    drop(recorder);
}

#[test]
fn the_server_answers_what_monitoring_asks() {
    let server = Server::start("127.0.0.1:0".parse().unwrap()).unwrap();
    let at = server.address();
    let metrics = get(at, "GET /metrics");
    assert!(metrics.starts_with("HTTP/1.1 200 OK\r\n") && metrics.contains("text/plain; version=0.0.4"));
    assert!(metrics.contains("# TYPE rsl_running gauge"), "{metrics}");
    assert!(get(at, "GET /elsewhere").starts_with("HTTP/1.1 404 "));
    assert!(get(at, "POST /metrics").starts_with("HTTP/1.1 405 "));
    assert!(get(at, "GET /healthz").starts_with("HTTP/1.1 "));
    // A silent connection keeps nobody from ending.
    let _silent = TcpStream::connect(at).unwrap();
    drop(server);
    assert!(TcpStream::connect(at).is_err());
}
