//! Three replicas in one process: leadership changes, and every cookie is returned once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use test_support::{until, until_ok};

use super::super::testing::{Event, Recorder, TestDirectory, wait_for};
use crate::engine::{Role, Status, StopReason};
use crate::replica::{Cookie, Grouping, Refused, Replica};
use crate::settings::{ByteSize, ConfigBuilder, Setup};
use crate::types::{Decree, MemberSet, ProtocolVersion};

const TEST_TIMEOUT: Duration = Duration::from_secs(120);
/// Long, so that no member replaces a primary that a busy machine delays. The first election does not wait
/// for it.
const ELECTION_DELAY: Duration = Duration::from_secs(40);

pub(super) struct TestCluster {
    pub(super) replicas: Vec<(Replica, Arc<Recorder>)>,
    // This field is dropped last.
    pub(super) place: TestDirectory,
}

impl TestCluster {
    pub(super) fn start(version: ProtocolVersion) -> TestCluster {
        TestCluster::with(version, |config| config)
    }

    fn with(version: ProtocolVersion, adjust: fn(ConfigBuilder) -> ConfigBuilder) -> TestCluster {
        TestCluster::set_up(version, adjust, |setup| setup)
    }

    pub(super) fn set_up(
        version: ProtocolVersion,
        adjust: fn(ConfigBuilder) -> ConfigBuilder,
        switch: fn(Setup) -> Setup,
    ) -> TestCluster {
        let place = TestDirectory::new();
        let mut cluster = TestCluster { replicas: Vec::new(), place };
        (0..3).for_each(|index| cluster.join(index, version, adjust, switch));
        cluster
    }

    /// Starts another replica.
    fn join(
        &mut self,
        index: u32,
        version: ProtocolVersion,
        adjust: fn(ConfigBuilder) -> ConfigBuilder,
        switch: fn(Setup) -> Setup,
    ) {
        let recorder = Arc::new(Recorder::default());
        let nodes = (0..3).map(|index| self.place.node(index)).collect();
        let members = MemberSet { nodes, ..MemberSet::default() };
        let config = adjust(self.place.config().election_delay(ELECTION_DELAY)).build().unwrap();
        let setup = Setup::new(config, version, self.place.node(index)).members(members);
        let replica = Replica::start(switch(setup), Arc::clone(&recorder) as _).unwrap();
        self.replicas.push((replica, recorder));
    }

    /// Starts an unloaded replica again.
    pub(super) fn rejoin(&mut self, index: usize) {
        self.join(u32::try_from(index).unwrap(), ProtocolVersion::V6, |config| config, |setup| setup);
        self.replicas.swap_remove(index);
    }

    /// The primary, unless it is `not`.
    fn leader(&self, not: Option<usize>) -> Option<usize> {
        (0..self.replicas.len()).find(|index| Some(*index) != not && self.replicas[*index].0.is_primary())
    }

    /// Waits for a primary other than `not`.
    pub(super) fn primary(&self, not: Option<usize>) -> usize {
        until_ok(|| {
            if let Some(index) = self.leader(not) {
                return Ok(index);
            }
            Err(format!("no primary but {not:?}: {}", self.report()))
        })
    }

    /// The status and terms of every replica, for failure messages.
    fn report(&self) -> String {
        let describe = |(replica, recorder): &(Replica, Arc<Recorder>)| {
            format!("\n{:?}\n{}", replica.status(), terms(&recorder.events()))
        };
        self.replicas.iter().map(describe).collect()
    }

    /// Has a primary other than `not` execute a request, and returns its index. On a busy machine an earlier
    /// primary may lose leadership first.
    pub(super) fn serve(&self, request: &[u8], cookie: u64, not: Option<usize>) -> usize {
        loop {
            let index = self.primary(not);
            let (replica, recorder) = &self.replicas[index];
            let aborted = cookies(&recorder.events()).1.len();
            if replica.replicate(request.to_vec(), Cookie(cookie), Grouping::Batched).is_ok() {
                let ended = |events: &[Event]| {
                    let (executed, all_aborted) = cookies(events);
                    executed.contains(&cookie) || all_aborted.len() > aborted
                };
                wait_for(recorder, ended);
                if cookies(&recorder.events()).0.contains(&cookie) {
                    return index;
                }
            }
        }
    }

    /// Has a primary execute a request and waits until all replicas follow a primary that has executed it.
    /// Returns the index of that primary, which may be another one. Candidates of the first election may be
    /// active until then.
    pub(super) fn settle(&self, request: &[u8], cookie: u64) -> usize {
        self.serve(request, cookie, None);
        until_ok(|| {
            let statuses: Vec<_> = self.replicas.iter().filter_map(|(replica, _)| replica.status()).collect();
            let primary = statuses.iter().position(|status| status.is_primary);
            let follows = |index: usize, status: &Status| {
                (status.promised, status.accepted) == (statuses[0].promised, statuses[0].accepted)
                    && (status.role == Role::Secondary || Some(index) == primary)
            };
            if let Some(primary) = primary
                && !self.replicas[primary].0.is_any_request_pending_execution()
                && self.requests(primary).iter().any(|executed| executed == request)
                && statuses.iter().enumerate().all(|(index, status)| follows(index, status))
            {
                return Ok(primary);
            }
            Err(format!("somebody does not follow: {}", self.report()))
        })
    }

    pub(super) fn executed(&self, index: usize) -> Vec<(u64, Vec<u8>)> {
        let executed = |event| match event {
            Event::Executed(decree, request, _) => Some((decree, request)),
            _ => None,
        };
        self.replicas[index].1.events().into_iter().filter_map(executed).collect()
    }

    fn requests(&self, index: usize) -> Vec<Vec<u8>> {
        self.executed(index).into_iter().map(|(_, request)| request).collect()
    }

    pub(super) fn unload(&self) {
        self.replicas.iter().for_each(|(replica, _)| replica.unload());
    }
}

/// The executed and the aborted cookies of a replica, in the order of its callbacks.
fn cookies(events: &[Event]) -> (Vec<u64>, Vec<u64>) {
    let (mut executed, mut aborted) = (Vec::new(), Vec::new());
    for event in events {
        match event {
            Event::Executed(_, _, cookie) if *cookie > 0 => executed.push(*cookie),
            Event::Aborted(_, cookie) => aborted.push(*cookie),
            _ => {}
        }
    }
    (executed, aborted)
}

/// Whether the replica has heard from a primary and is not a candidate.
fn follows(replica: &Replica) -> bool {
    replica.status().is_some_and(|status| status.role == Role::Secondary)
}

/// The terms of a replica and the events in and between them, for failure messages.
fn terms(events: &[Event]) -> String {
    let mut text = String::new();
    for event in events {
        match event {
            Event::Status(primary) => text += if *primary { " [" } else { "] " },
            Event::Executed(_, _, 0) => text += ".",
            Event::Executed(_, _, cookie) => text += &format!("e{cookie} "),
            Event::Aborted(code, cookie) => text += &format!("a{code}:{cookie} "),
            Event::ShutDown => text += "!",
            _ => {}
        }
    }
    text
}

/// Leadership changes four times while requests are submitted. Every accepted cookie is returned exactly
/// once, and none between a demotion and the next promotion. All replicas execute the same requests at the
/// same decrees [API-65] [API-70] [API-80] [API-85] [API-105] [API-67] [PROTO-131] [PROTO-12] [SCN-13].
#[test]
fn every_cookie_comes_back_once_while_leadership_moves() {
    let cluster =
        TestCluster::with(ProtocolVersion::V6, |config| config.election_delay(Duration::from_secs(2)));
    let mut accepted = vec![Vec::new(); 3];
    let mut next = 1;
    let mut primary = cluster.primary(None);
    for _ in 0..5 {
        let target = (primary + 1) % 3;
        let mut promote_at = Instant::now() + Duration::from_millis(60);
        let deadline = Instant::now() + TEST_TIMEOUT;
        // An attempt ends when the candidate has to learn a decree. On a busy machine that can be every one,
        // until the load ends [PROTO-122].
        let load_until = Instant::now() + Duration::from_secs(10);
        // The old primary gets requests until another one leads.
        while cluster.leader(Some(primary)).is_none() {
            assert!(Instant::now() < deadline, "the primary is not deposed");
            let (replica, request) = (&cluster.replicas[primary].0, format!("request {next}").into_bytes());
            if Instant::now() >= load_until {
                std::thread::sleep(Duration::from_millis(5));
            } else if replica.replicate(request, Cookie(next), Grouping::Batched).is_ok() {
                accepted[primary].push(next);
                next += 1;
            }
            if Instant::now() >= promote_at {
                cluster.replicas[target].0.attempt_promotion();
                promote_at += Duration::from_millis(300);
            }
            if next % 8 == 0 {
                std::thread::sleep(Duration::from_micros(200));
            }
        }
        primary = cluster.primary(Some(primary));
    }
    // All replicas learn everything that was chosen: an empty decree of the last primary makes them execute
    // the earlier decrees.
    until(|| (0..3).all(|index| cluster.executed(index).len() == cluster.executed(0).len()));
    cluster.unload();
    for (index, accepted) in accepted.iter().enumerate() {
        let events = cluster.replicas[index].1.events();
        let (executed, aborted) = cookies(&events);
        assert!(executed.is_sorted(), "in order of acceptance");
        let mut all = [executed, aborted].concat();
        all.sort_unstable();
        assert_eq!(all, *accepted, "replica {index}");
        let mut is_primary = false;
        for event in &events {
            match event {
                Event::Status(primary) => {
                    assert_ne!(*primary, is_primary, "only changes are notified [API-79]");
                    is_primary = *primary;
                }
                Event::Executed(_, _, cookie) if *cookie > 0 => assert!(is_primary),
                Event::Aborted(code, cookie) => {
                    assert!(is_primary, "abort {code} of {cookie} outside a term: {}", terms(&events));
                }
                _ => {}
            }
        }
        assert_eq!(events.last(), Some(&Event::ShutDown));
    }
    // The end may stop one replica slightly earlier than another.
    let histories: Vec<_> = (0..3).map(|index| cluster.executed(index)).collect();
    let common = histories.iter().map(Vec::len).min().unwrap_or(0);
    assert!(common > 0);
    for history in &histories {
        assert!(history[..common] == histories[0][..common], "one history");
    }
}

/// A primary that relinquishes leadership ends with this reason and the callbacks of section 22.6. Another
/// member becomes primary at once, and nothing is lost [SCN-29] [API-86] [PROTO-113] [PROTO-114] [PROTO-168].
#[test]
fn a_relinquishing_primary_is_succeeded_at_once() {
    // The wait for a successor fails long before this election delay ends.
    let cluster =
        TestCluster::with(ProtocolVersion::V6, |config| config.election_delay(Duration::from_secs(3600)));
    let primary = cluster.settle(b"before", 1);
    let mut expected = cluster.requests(primary);
    let (replica, recorder) = &cluster.replicas[primary];
    replica.relinquish_primary();
    cluster.primary(Some(primary));
    wait_for(recorder, |events| events.last() == Some(&Event::ShutDown));
    assert_eq!(replica.wait(), Some(StopReason::Relinquished));
    let events = recorder.events();
    assert_eq!(events.last(), Some(&Event::ShutDown));
    let role = events.iter().rfind(|event| matches!(event, Event::Status(_)));
    assert_eq!(role, Some(&Event::Status(true)), "it ends in its role");
    let successor = cluster.serve(b"after", 2, Some(primary));
    expected.push(b"after".to_vec());
    let mut requests = cluster.requests(successor);
    if cluster.replicas.iter().any(|(_, recorder)| !cookies(&recorder.events()).1.is_empty()) {
        // Aborted requests may still be executed [API-73], and the test submitted them again.
        requests.dedup();
        expected.dedup();
    }
    assert_eq!(requests, expected);
    cluster.unload();
}

/// A primary lists the peers in the order of the configuration, then itself, with the payload of their
/// answers to votes. Other replicas list nothing [PROTO-185] [PROTO-186] [API-28] [API-126] [HARD-523]
/// [HARD-356] [API-84].
#[test]
fn a_primary_knows_its_peers() {
    let cluster = TestCluster::start(ProtocolVersion::V6);
    let primary = cluster.settle(b"first", 1);
    for (index, (replica, _)) in cluster.replicas.iter().enumerate() {
        replica.set_vote_payload(1000 + index as u64);
    }
    let (replica, _) = &cluster.replicas[primary];
    let health = until_ok(|| {
        replica.replicate(&b"x"[..], Cookie::NONE, Grouping::Batched).unwrap();
        let health = replica.replicas_information();
        if health.len() == 3 && health.iter().all(|member| member.last_vote_payload >= 1000) {
            return Ok(health);
        }
        Err(format!("{health:?}"))
    });
    let ids: Vec<_> = cluster.replicas.iter().map(|(replica, _)| replica.node().id).collect();
    let mut expected: Vec<_> = ids.iter().copied().filter(|id| *id != ids[primary]).collect();
    expected.push(ids[primary]);
    assert_eq!(health.iter().map(|member| member.member).collect::<Vec<_>>(), expected);
    for member in &health {
        assert_eq!(member.is_primary, member.member == ids[primary]);
        assert!(member.connected && member.consecutive_failures == 0 && !member.needs_resolve);
        assert!(member.last_request_voted_at.is_some() && member.failed_at.is_none());
        assert!(member.last_request_voted_decree.0 > 0);
    }
    for (index, (replica, _)) in cluster.replicas.iter().enumerate() {
        if index != primary {
            assert_eq!(replica.status().map(|status| status.role), Some(Role::Secondary));
            assert!(replica.replicas_information().is_empty());
        }
        assert_eq!(replica.current_primary().map(|node| node.id), Some(ids[primary]));
    }
    cluster.unload();
}

/// With the configuration option the flag decides, and the application is not asked. A request is not chosen
/// until the other members answer [SCN-31] [API-83] [API-125].
#[test]
fn the_global_flag_decides_about_answers() {
    let cluster = TestCluster::with(ProtocolVersion::V6, |config| {
        // The vote is sent again long before any member starts an election.
        config.use_global_accept_flag(true).receive_timeout(Duration::from_secs(1))
    });
    let primary = cluster.settle(b"first", 1);
    let others: Vec<usize> = (0..3).filter(|index| *index != primary).collect();
    let accept = |yes| {
        for (replica, _) in others.iter().map(|index| &cluster.replicas[*index]) {
            replica.set_accept_messages(yes);
            // The flag is set in the turn that answers the first query, so it is in force when the second one
            // is answered.
            assert!(replica.status().is_some() && replica.status().is_some());
        }
    };
    let (replica, recorder) = &cluster.replicas[primary];
    let before = cookies(&recorder.events());
    accept(false);
    replica.replicate(&b"second"[..], Cookie(2), Grouping::Batched).unwrap();
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(cookies(&recorder.events()), before);
    accept(true);
    // Repeated votes are answered.
    wait_for(recorder, |events| cookies(events).0.contains(&2));
    cluster.unload();
}

/// CopyStateFromReplica without any checkpoint, with an equally new one, with older ones only, and with a
/// newer one. A secondary serves fast reads [PROTO-183] [SCN-53] [API-101] [XFER-26].
#[test]
fn a_checkpoint_is_copied_on_request() {
    let cluster = TestCluster::start(ProtocolVersion::V6);
    let primary = cluster.settle(b"first", 1);
    let other = (primary + 1) % 3;
    let copied = |index: usize| {
        let (replica, recorder): &(Replica, Arc<Recorder>) = &cluster.replicas[index];
        let count =
            |events: &[Event]| events.iter().filter(|event| matches!(event, Event::Copied(_))).count();
        let before = count(&recorder.events());
        replica.copy_state_from_replica(Cookie(5)).unwrap();
        wait_for(recorder, |events| count(events) > before);
        let last = recorder.events().into_iter().rev().find_map(|event| match event {
            Event::Copied(decree) => Some(decree),
            _ => None,
        });
        last.unwrap()
    };
    let save = |on: &[usize]| {
        let saved = |events: &[Event]| events.iter().filter(|event| matches!(event, Event::Saved(_))).count();
        let before: Vec<usize> = on.iter().map(|index| saved(&cluster.replicas[*index].1.events())).collect();
        cluster.replicas[primary].0.replicate(&b"save"[..], Cookie::NONE, Grouping::Batched).unwrap();
        for (index, before) in on.iter().zip(before) {
            wait_for(&cluster.replicas[*index].1, |events| saved(events) > before);
        }
        let newest = |event| if let Event::Saved(decree) = event { Some(decree) } else { None };
        let decree = cluster.replicas[primary].1.events().into_iter().rev().find_map(newest).unwrap();
        // The engine learns this slightly later.
        let current =
            |index: usize| cluster.replicas[index].0.status().unwrap().log_range.checkpointed_decree.0;
        until(|| on.iter().all(|index| current(*index) == decree));
        decree
    };
    assert_eq!(copied(primary), 0);
    let first = save(&[0, 1, 2]);
    assert_eq!(copied(primary), first);
    let others = [other, (primary + 2) % 3];
    others.iter().for_each(|index| cluster.replicas[*index].0.allow_save_state(false));
    let second = save(&[primary]);
    assert!(second > first);
    assert_eq!(copied(primary), 0);
    // An equally new checkpoint is also accepted, so this replica is unloaded and only the one with the newer
    // checkpoint can answer.
    cluster.replicas[others[1]].0.unload();
    let _ = cluster.replicas[primary].0.take_stats();
    assert_eq!(copied(other), second);
    // A file that is sent counts as a read [API-30].
    let reads = cluster.replicas[primary].0.take_stats().log_reads;
    assert!(reads.count >= 1 && reads.bytes >= 512, "{reads:?}");
    // Other replicas can copy it from the next turn on [XFER-27].
    until(|| cluster.replicas[other].0.status().unwrap().log_range.checkpointed_decree.0 == second);
    let (replica, recorder) = &cluster.replicas[other];
    replica.fast_read(Decree(first), &b"r"[..], Cookie(9), Duration::ZERO).unwrap();
    wait_for(recorder, |events| events.contains(&Event::FastRead(9)));
    cluster.unload();
}

/// A removed member gets the notification, becomes inactive and keeps running. The primary that proposed the
/// change gets its cookie and then loses its role. The remaining members elect a new
/// primary [API-90] [API-91] [API-92].
#[test]
fn a_member_that_is_left_out_becomes_inactive() {
    let cluster = TestCluster::start(ProtocolVersion::V6);
    let primary = cluster.settle(b"before", 1);
    let out = (primary + 1) % 3;
    let (replica, recorder) = &cluster.replicas[primary];
    let (number, members) = replica.configuration();
    assert_eq!(number, 1);
    let gone = cluster.replicas[out].0.node().id;
    let nodes = members.nodes.iter().filter(|node| node.id != gone).cloned().collect();
    let smaller = MemberSet { nodes, cookie: bytes::Bytes::from_static(b"two") };
    replica.change_configuration(smaller.clone(), Cookie(77)).unwrap();
    for (index, (_, recorder)) in cluster.replicas.iter().enumerate() {
        let cookie = if index == primary { 77 } else { 0 };
        wait_for(recorder, |events| events.contains(&Event::Configuration(cookie)));
    }
    until(|| {
        cluster.replicas[out].0.status().unwrap().role == Role::Inactive
            && cluster.leader(Some(out)).is_some()
    });
    for (replica, _) in &cluster.replicas {
        assert_eq!(replica.configuration(), (2, Arc::new(smaller.clone())));
    }
    cluster.serve(b"after", 2, Some(out));
    wait_for(recorder, |events| {
        let changed = events.iter().position(|event| *event == Event::Configuration(77));
        changed.is_some_and(|changed| events[changed..].contains(&Event::Status(false)))
    });
    cluster.unload();
}

/// With the option, a primary that relinquishes leadership restarts in place. It aborts waiting requests,
/// gives up its role and loads its state again without a ShutDown. The same handle then follows the next
/// primary, and starts no election for one election delay [PROTO-169] [HARD-321] [HARD-380].
#[test]
fn a_relinquishing_primary_reloads_in_place() {
    let cluster =
        TestCluster::set_up(ProtocolVersion::V6, |config| config, |setup| setup.reload_in_place(true));
    let first = cluster.settle(b"before", 1);
    let (replica, recorder) = &cluster.replicas[first];
    let (before, own) = (cluster.executed(first), cookies(&recorder.events()));
    replica.set_vote_payload(77);
    replica.relinquish_primary();
    cluster.primary(Some(first));
    wait_for(recorder, |events| events.iter().filter(|event| matches!(event, Event::Loaded(_))).count() == 2);
    let events = recorder.events();
    assert!(!events.contains(&Event::ShutDown), "{}", terms(&events));
    let reloaded = events.iter().rposition(|event| matches!(event, Event::Loaded(_))).unwrap();
    let demoted = events.iter().rposition(|event| *event == Event::Status(false)).unwrap();
    assert!(demoted < reloaded, "the role ends first");

    // The replica participates again with the same handle.
    cluster.serve(b"after", 2, Some(first));
    until_ok(|| {
        if cluster.executed(first).iter().any(|(_, request)| request == b"after") && follows(replica) {
            Ok(())
        } else {
            Err(format!("the reloaded replica does not follow: {}", cluster.report()))
        }
    });
    // The requests from before are executed again from the log, at the same decrees and without cookies.
    let again = &cluster.executed(first)[before.len()..];
    assert_eq!(again[..before.len()], before);
    assert!(again[before.len()..].iter().all(|(_, request)| request == b"after"), "{again:?}");
    assert_eq!(cookies(&recorder.events()), own);
    cluster.unload();
    assert_eq!(replica.wait(), Some(StopReason::Unloaded));
    assert_eq!(recorder.events().last(), Some(&Event::ShutDown));
}

/// A replica that is too far behind copies a checkpoint. With the option it restarts in place: it keeps its
/// handle, reports StateCopied but no ShutDown, and then follows the primary [HARD-380] [XFER-24].
#[test]
fn a_copied_checkpoint_is_loaded_in_place() {
    let (version, small) =
        (ProtocolVersion::V6, |config: ConfigBuilder| config.max_log_len(ByteSize::mib(1)));
    let mut cluster = TestCluster { replicas: Vec::new(), place: TestDirectory::new() };
    (0..2).for_each(|index| cluster.join(index, version, small, |setup| setup));
    let (leader, leads) = cluster.replicas[cluster.settle(b"first", 98)].clone();
    // This fills several log files.
    for cookie in 1..=12 {
        leader.replicate(vec![b'x'; 512 * 1024], Cookie(cookie), Grouping::Exclusive).unwrap();
    }
    until(|| {
        (0..2).all(|index| {
            let status = cluster.replicas[index].0.status().unwrap();
            status.log_range.min_decree_in_log > Decree(1) && status.log_range.checkpointed_decree > Decree(1)
        })
    });
    cluster.join(2, version, small, |setup| setup.reload_in_place(true));
    let (late, recorder) = cluster.replicas[2].clone();
    leader.replicate(b"last".to_vec(), Cookie(99), Grouping::Batched).unwrap();
    wait_for(&leads, |events| cookies(events).0.contains(&99));
    until_ok(|| {
        if cluster.executed(2).iter().any(|(_, request)| request == b"last") && follows(&late) {
            Ok(())
        } else {
            Err(format!("it does not catch up: {:?}", late.status()))
        }
    });
    let events = recorder.events();
    let loads: Vec<bool> = events
        .iter()
        .filter_map(|event| match event {
            Event::Loaded(size) => Some(size.is_some()),
            _ => None,
        })
        .collect();
    // If the others delete the log after the first copy meanwhile, the replica copies another checkpoint.
    assert!(loads.starts_with(&[false, true]), "first empty, then the copy: {loads:?}");
    assert!(loads[1..].iter().all(|copied| *copied), "{loads:?}");
    assert!(!events.contains(&Event::ShutDown));
    cluster.unload();
}

/// A consistent read at any replica sees the last request that was answered, at once and without a log
/// record. After the end, and without a majority, it ends too.
#[test]
fn consistent_reads_see_the_last_request() {
    // A read that waited for a heartbeat would exceed its limit, and the heartbeat would be logged.
    let quiet = |config: ConfigBuilder| config.heartbeat_interval(Duration::from_secs(30));
    let cluster = TestCluster::with(ProtocolVersion::V6, quiet);
    let primary = cluster.settle(b"before", 1);
    let limit = Duration::from_secs(20);
    for round in 2..20 {
        let request = format!("request {round}").into_bytes();
        cluster.serve(&request, round, None);
        let written = cluster.replicas[primary].0.status().unwrap().accepted;
        for (replica, recorder) in &cluster.replicas {
            replica.consistent_read(&b"read"[..], Cookie(round), limit).unwrap();
            wait_for(recorder, |events| events.contains(&Event::FastRead(round)));
            let events = recorder.events();
            let executed = |event: &Event| matches!(event, Event::Executed(_, found, _) if *found == request);
            assert!(events.iter().any(executed), "the request of round {round}: {}", terms(&events));
        }
        assert_eq!(cluster.replicas[primary].0.status().unwrap().accepted, written, "nothing is logged");
    }
    let (replica, recorder) = &cluster.replicas[primary];
    assert_eq!(replica.consistent_read(&b""[..], Cookie(50), limit), Err(Refused::InvalidParameter));
    cluster
        .replicas
        .iter()
        .filter(|(other, _)| other.node() != replica.node())
        .for_each(|(other, _)| other.unload());
    replica.consistent_read(&b"read"[..], Cookie(51), Duration::from_millis(300)).unwrap();
    let stale = Event::Aborted(Refused::FastReadStale.code(), 51);
    wait_for(recorder, |events| events.contains(&stale));
    replica.consistent_read(&b"read"[..], Cookie(52), limit).unwrap();
    let (sender, ended) = std::sync::mpsc::channel();
    replica.when_current(limit, move |result| sender.send(result).unwrap()).unwrap();
    cluster.unload();
    assert!(recorder.events().contains(&Event::Aborted(Refused::ShuttingDown.code(), 52)));
    assert_eq!(ended.recv(), Ok(Err(Refused::ShuttingDown)));
    assert_eq!(replica.consistent_read(&b"read"[..], Cookie(53), limit), Err(Refused::ShuttingDown));
}

/// Replicas whose threads do not sleep serve like others, and end.
#[test]
fn polling_replicas_serve() {
    let cluster = TestCluster::set_up(ProtocolVersion::V6, |config| config, |setup| setup.polling([]));
    cluster.serve(b"one", 7, None);
    for (replica, _) in &cluster.replicas {
        replica.unload();
        assert_eq!(replica.wait(), Some(StopReason::Unloaded));
    }
}
