//! Services, their store and their clients, without a replica.

use std::collections::BTreeSet;

use rsl_core_node::replicated::{Failure, Kind, NoAnswer, RequestId};
use rsl_core_protocol::types::{Ballot, ProtocolVersion};
use rsl_core_protocol::wire::{Header, VoteContent};

use super::population::Admission;
use super::*;
use crate::rng::Rng;
use crate::world::app::{App, SAVE};

const START: Instant = Instant(0);
const SECOND: Duration = Duration::from_secs(1);

fn vote(decree: u64, requests: Vec<Bytes>) -> Vote {
    let member = "1".parse().unwrap();
    let header = Header::new(ProtocolVersion::V6, member, Decree(decree), 1, Ballot::new(1, member));
    Vote::new(header, &VoteContent { requests, ..VoteContent::default() }).unwrap()
}

fn started(service: Service) -> Service {
    service.load(None, None, START).unwrap();
    service
}

fn command() -> Bytes {
    Kind::Command.bare(Some(Time(5)))
}

fn position(service: &Service) -> u64 {
    service.stored_position(START).unwrap().unwrap().decree.0
}

fn saved(service: &Service) -> Vec<u8> {
    let mut bytes = Vec::new();
    match service.snapshot().unwrap() {
        Some(snapshot) => snapshot(&mut bytes).unwrap(),
        None => service.save(&mut bytes).unwrap(),
    }
    bytes
}

#[test]
fn members_agree_through_repeats_copies_and_restarts() {
    for in_memory in
        [Some((false, false)), Some((false, true)), Some((true, false)), Some((true, true)), None]
    {
        let new = |store: &Store| {
            started(in_memory.map_or_else(
                || Service::on_disk(store, &Build::default()),
                |(aside, timed)| Service::in_memory(aside, timed, &Build::default()),
            ))
        };
        let (store, mut clients) = (Store::default(), Population::new(Rng::new(1, 0)));
        let (leader, mut other, mut alarms) = (new(&Store::default()), new(&store), 0);
        assert_eq!(leader.digest(), App::default().digest());
        leader.notify_primary_recovered();
        for decree in 1..200 {
            let (now, payload) = (Instant(decree * 300_000), format!("command {decree}"));
            let time = clients.wall_time(0, now);
            let admission = Admission::Admitted(time);
            let at =
                WriteAttempt { service: &leader, admission, now, member: None, payload: payload.as_bytes() };
            let direct = format!("direct {decree}");
            let mut requests = vec![
                clients.forward(WriteAttempt { service: &other, ..at }, decree, SECOND).unwrap().request,
                clients
                    .write(WriteAttempt { payload: direct.as_bytes(), ..at }, 1000 + decree, true)
                    .unwrap()
                    .request,
            ];
            assert_eq!(payload_of(&requests[0]), at.payload);
            requests.extend(leader.poll_alarm(Some(time), true).0.inspect(|_| alarms += 1));
            let copies = decree % 20 == 0;
            requests.extend(copies.then(|| clients.plain(WriteAttempt { payload: SAVE, ..at }).request));
            let vote = vote(decree, requests);
            for service in [&leader, &other] {
                let executed = service.execute(&vote, None, now);
                assert!(executed.error.is_none() && executed.wants_checkpoint == copies);
                clients.executed(&vote, &executed).unwrap();
            }
            if copies {
                let bytes = saved(&leader);
                assert_eq!(digest_of_saved(&mut &bytes[..], false), Some(leader.digest()));
                store.wipe();
                other = new(&store);
                other.load(Some((&mut &bytes[..], Decree(decree))), None, now).unwrap();
            } else if in_memory.is_none() {
                other = new(&store);
            }
            assert_eq!(leader.digest(), other.digest());
        }
        assert!(clients.repeats_executed > 0);
        assert_eq!(alarms > 0, leader.core.keeps_time());
    }
}

#[test]
fn a_crash_loses_any_suffix_of_what_was_not_synced() {
    let store = Store::default();
    let service = started(Service::on_disk(&store, &Build::default()));
    // The third decree comes a second after the start, so a sync follows it.
    for decree in 1..=5 {
        service.execute(&vote(decree, vec![command()]), None, Instant(decree * 400_000));
    }
    let after_crash = |seed| {
        let store = store.duplicate();
        store.crash(&mut Rng::new(seed, 0));
        let service = started(Service::on_disk(&store, &Build::default()));
        assert_eq!(service.digest()[0], position(&service));
        position(&service)
    };
    assert_eq!((0..30).map(after_crash).collect::<BTreeSet<_>>(), [3, 4, 5].into());
    assert_eq!(position(&service), 5);
    assert!((0..30).all(|seed| after_crash(seed) == 5));
}

#[test]
fn a_store_can_die_at_each_write_of_a_load() {
    let source = started(Service::on_disk(&Store::default(), &Build::default()));
    source.execute(&vote(1, vec![command()]), None, START);
    for writes in 0..=Store::LOAD_WRITES {
        let store = Store::default();
        store.die_in_load(writes);
        let service = started(Service::on_disk(&store, &Build::default()));
        let loaded = service.load(Some((&mut &saved(&source)[..], Decree(1))), None, START);
        store.cancel_failure();
        let failures = [loaded.is_err(), store.has_died(), service.stored_position(START).is_err()];
        assert_eq!(failures, [writes < Store::LOAD_WRITES; 3]);
        store.restart();
        assert!(!store.has_died());
        let is_half =
            ![[0; 4], source.core.state().application().data.numbers()].contains(&store.data().numbers());
        assert_eq!(is_half, matches!(writes, 1 | 2));
    }
}

/// The model's `load` takes an error for the end of its stream, and its `save` leaves the flush to a
/// `BufWriter`.
#[test]
fn a_stream_that_has_failed_fails_the_call_whatever_the_application_returns() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::TimedOut.into())
        }
    }
    let source = started(Service::on_disk(&Store::default(), &Build::default()));
    source.execute(&vote(1, vec![command()]), None, START);
    let (bytes, target) = (saved(&source), started(Service::on_disk(&Store::default(), &Build::default())));
    assert!(target.load(Some((&mut bytes.chain(Broken), Decree(1))), None, START).is_err());
    assert_eq!(target.stored_position(START).unwrap(), Some(StoredPosition::LOADING));
    for service in [source, started(Service::in_memory(true, true, &Build::default()))] {
        service.shared.abandon();
        assert!(service.save(&mut Vec::new()).is_err());
        assert!(service.snapshot().unwrap().unwrap()(&mut Vec::new()).is_err());
    }
}

#[test]
fn a_failed_transaction_releases_no_answer() {
    let store = Store::default();
    let service = started(Service::on_disk(&store, &Build::default()));
    service.core.recovered();
    store.die_after(0);
    let executed = service.execute(&vote(1, vec![command(); 300]), None, START);
    assert!(executed.error.is_some() && executed.outcomes.is_empty());
    assert!(!service.core.is_recovered(), "so no repeat is answered either");
}

#[test]
fn each_broken_promise_is_a_violation() {
    let request = Kind::Checked(RequestId { client: 1, number: 1 }).bare(None);
    let mut clients = Population::new(Rng::new(1, 0));
    let first = vote(1, vec![request.clone(), command()]);
    let executed = started(Service::in_memory(false, true, &Build::default())).execute(&first, None, START);
    clients.executed(&first, &executed).unwrap();
    let Done::Applied(answer) = &executed.outcomes[0] else { panic!("it is new") };
    for (done, commands, time, rule) in [
        (Done::Repeated(Ok(answer.clone())), 0, 5, None),
        (Done::Repeated(Ok(answer.clone())), 1, 5, Some("outcomes")),
        (Done::Repeated(Ok(answer.clone())), 0, 4, Some("time never goes back")),
        (Done::Repeated(Ok(vec![1])), 0, 5, Some("a repeat gets the first answer")),
        (Done::Repeated(Err(NoAnswer::Outdated)), 0, 5, Some("a repeat gets the first answer")),
        (Done::Applied(answer.clone()), 1, 5, Some("at most once")),
    ] {
        let executed = Executed { outcomes: vec![done], commands, time: Time(time), ..Executed::default() };
        let checked = clients.clone().executed(&vote(2, vec![request.clone()]), &executed);
        assert_eq!(checked.err().map(|violation| violation.rule), rule);
    }
}

#[test]
fn a_write_that_was_not_taken_must_not_be_applied() {
    let mut rules = BTreeSet::new();
    for seed in 0..10 {
        let (service, mut clients) = (
            started(Service::in_memory(false, false, &Build::default())),
            Population::new(Rng::new(seed, 0)),
        );
        let admission = Admission::Admitted(Time(5));
        let at = WriteAttempt { service: &service, admission, now: START, member: None, payload: b"first" };
        let first = clients.forward(at, 1, SECOND).unwrap();
        assert_eq!(clients.failed(1, Failure::NotTaken, START), Ok(Some(SECOND)));
        let vote = vote(1, vec![first.request, clients.retry(1, 2, b"second").request]);
        // A plain write is applied twice here, and a numbered one once.
        let checked = clients.executed(&vote, &service.execute(&vote, None, START));
        rules.insert(checked.and_then(|()| clients.failed(2, Failure::Refused, START)).unwrap_err().rule);
    }
    assert_eq!(rules, ["at most once", "not executed"].into());
}

#[test]
fn each_branch_of_a_fork_applies_a_request_once() {
    let numbered = Kind::Checked(RequestId { client: 1, number: 1 }).bare(None);
    let mut clients = Population::new(Rng::new(1, 0));
    clients.allow_forks();
    for decree in [2, 3] {
        let service = started(Service::in_memory(false, true, &Build::default()));
        for vote in [vote(1, vec![command()]), vote(decree, vec![numbered.clone()])] {
            clients.executed(&vote, &service.execute(&vote, None, START)).unwrap();
        }
        let repeat = vote(4, vec![numbered.clone()]);
        let right = service.execute(&repeat, None, START);
        clients.clone().executed(&repeat, &right).unwrap();
        let wrong = Executed { outcomes: vec![Done::Applied(Vec::new())], commands: 1, ..right };
        assert_eq!(clients.clone().executed(&repeat, &wrong).unwrap_err().rule, "at most once");
    }
}
