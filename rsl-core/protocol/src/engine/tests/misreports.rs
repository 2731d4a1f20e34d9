//! One member reports one wrong value in every message that carries it. The other members continue to serve
//! [HARD-391].

use std::time::Duration;

use super::harness::{
    Cluster, TestReplica, at, ballot, configuration, header, id, recovered, settings, status_response, vote,
};
use crate::engine::{Claim, Command, Destination, Parameters, Recovered, Report, Role};
use crate::types::{Ballot, Decree, ProtocolVersion};
use crate::wire::{Header, Join, LogRange, Message, MessageId, StatusResponse};

/// The faulty member.
const LIAR: u64 = 3;

/// A value that a member reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Value {
    Configuration,
    Decree,
    Ballot,
    MaxBallot,
    Age,
    LogStart,
    Checkpoint,
    CheckpointSize,
    Version,
}

const VALUES: [Value; 9] = [
    Value::Configuration,
    Value::Decree,
    Value::Ballot,
    Value::MaxBallot,
    Value::Age,
    Value::LogStart,
    Value::Checkpoint,
    Value::CheckpointSize,
    Value::Version,
];

/// The fault: its description, and the wrong value for a right one.
type Wrong = (&'static str, fn(u64) -> u64);
const WRONG: [Wrong; 5] = [
    ("far too high", |right| right.saturating_add(1 << 19)),
    ("one too high", |right| right.saturating_add(1)),
    ("one too low", |right| right.saturating_sub(1)),
    ("far too low", |right| right / 4),
    ("zero", |_| 0),
];

fn change(message: &mut Message, value: Value, wrong: fn(u64) -> u64) {
    let small = |right: u32| u32::try_from(wrong(right.into())).unwrap_or(u32::MAX);
    if let Message::StatusResponse(StatusResponse { max_ballot, last_received_ago, log, .. }) = message {
        match value {
            Value::MaxBallot => max_ballot.id = small(max_ballot.id),
            Value::Age => {
                *last_received_ago =
                    i64::try_from(wrong(last_received_ago.unsigned_abs())).unwrap_or(i64::MAX)
            }
            _ => change_log(log, value, wrong),
        }
    }
    if let Message::Join(Join { log, .. }) = message {
        change_log(log, value, wrong);
    }
    let Some(header) = header_of(message) else { return };
    match value {
        Value::Configuration => header.configuration = small(header.configuration),
        Value::Decree => header.decree = Decree(wrong(header.decree.0)),
        Value::Ballot => header.ballot.id = small(header.ballot.id),
        Value::Version => {
            let number = u16::try_from(wrong(header.version.number().into())).unwrap_or(u16::MAX);
            header.version = ProtocolVersion::from_number(number).unwrap_or(ProtocolVersion::V4);
        }
        Value::MaxBallot | Value::Age | Value::LogStart | Value::Checkpoint | Value::CheckpointSize => {}
    }
}

fn change_log(log: &mut LogRange, value: Value, wrong: fn(u64) -> u64) {
    match value {
        Value::LogStart => log.min_decree_in_log.0 = wrong(log.min_decree_in_log.0),
        Value::Checkpoint => log.checkpointed_decree.0 = wrong(log.checkpointed_decree.0),
        Value::CheckpointSize => log.checkpoint_size = wrong(log.checkpoint_size),
        _ => {}
    }
}

fn header_of(message: &mut Message) -> Option<&mut Header> {
    match message {
        Message::VoteAccepted(header)
        | Message::NotAccepted(header)
        | Message::StatusQuery(header)
        | Message::ReconfigurationDecision(header)
        | Message::DefunctConfiguration(header)
        | Message::JoinRequest(header) => Some(header),
        Message::Prepare(prepare) => Some(&mut prepare.header),
        Message::PrepareAccepted(promise) => Some(&mut promise.header),
        Message::StatusResponse(response) => Some(&mut response.header),
        Message::Join(join) => Some(&mut join.header),
        Message::Bootstrap(bootstrap) => Some(&mut bootstrap.header),
        Message::Vote(_) | Message::FetchVotes(_) | Message::FetchCheckpoint(_) => None,
    }
}

/// Short timers, so that a case takes a few seconds.
fn quick(_: u64, settings: &mut Parameters) {
    let millis = Duration::from_millis;
    *settings = Parameters {
        new_leader_grace_period: millis(600),
        heartbeat_interval: millis(200),
        election_delay: millis(800),
        max_election_randomize: millis(200),
        initialize_retry_interval: millis(100),
        prepare_retry_interval: millis(100),
        vote_retry_interval: millis(200),
        receive_timeout: millis(300),
        vote_max_outstanding_interval: millis(1_500),
        ..settings.clone()
    };
}

/// Three members. The primary is not the faulty one.
fn led_by_a_sound_one() -> Cluster {
    let mut cluster = Cluster::new(3, quick);
    while cluster.primary().is_none_or(|primary| primary == LIAR) {
        if cluster.primary() == Some(LIAR) {
            cluster.replicas.get_mut(&1).unwrap().command(Command::AttemptPromotion);
        }
        cluster.run(Duration::from_millis(100));
    }
    cluster.run(Duration::from_millis(300));
    cluster
}

/// Whether a correct primary executes a request within `limit`.
fn serves(cluster: &mut Cluster, token: u64, limit: Duration) -> bool {
    let steps = limit.as_millis() / 50;
    let mut asked = None;
    for _ in 0..steps {
        let primary = cluster.primary_among(&[1, 2]);
        if let Some(primary) = primary.filter(|primary| asked != Some(*primary)) {
            cluster.replicas.get_mut(&primary).unwrap().replicate(token, "request");
            asked = Some(primary);
        }
        cluster.run(Duration::from_millis(50));
        let done = |replica: &super::harness::TestReplica| replica.ended().contains(&(token, None));
        if asked.is_some_and(|primary| done(&cluster.replicas[&primary])) {
            return true;
        }
    }
    false
}

/// Every message that a member in this state could send, whether it has a reason or not.
fn spoken(cluster: &Cluster, message: MessageId) -> Option<Message> {
    let status = cluster.replicas[&LIAR].engine.status();
    let header = Header::new(
        status.version,
        id(LIAR),
        status.accepted.decree,
        status.configuration,
        status.accepted.ballot,
    );
    let bare = Header { decree: Decree::ZERO, ballot: Ballot::EMPTY, ..header };
    Some(match message {
        MessageId::NotAccepted => Message::NotAccepted(Header { ballot: status.promised, ..header }),
        MessageId::StatusQuery => Message::StatusQuery(header),
        MessageId::StatusResponse => Message::StatusResponse(StatusResponse {
            header,
            query: cluster.replicas[&1].engine.status().accepted,
            last_received_ago: 10,
            log: status.log_range,
            max_ballot: status.promised,
            state: 2,
        }),
        MessageId::DefunctConfiguration => {
            Message::DefunctConfiguration(Header { configuration: status.defunct, ..bare })
        }
        MessageId::Join => Message::Join(Join { header: bare, learn_port: 20001, log: status.log_range }),
        MessageId::JoinRequest => Message::JoinRequest(bare),
        // It sends these without a request only as a candidate or primary, or never.
        MessageId::VoteAccepted
        | MessageId::PrepareAccepted
        | MessageId::Prepare
        | MessageId::Vote
        | MessageId::ReconfigurationDecision
        | MessageId::Bootstrap
        | MessageId::FetchVotes
        | MessageId::FetchCheckpoint => return None,
    })
}

const CARRIERS: [MessageId; 8] = [
    MessageId::VoteAccepted,
    MessageId::PrepareAccepted,
    MessageId::NotAccepted,
    MessageId::StatusQuery,
    MessageId::StatusResponse,
    MessageId::DefunctConfiguration,
    MessageId::Join,
    MessageId::JoinRequest,
];

/// A secondary reports something wrong again and again. The primary may step down once. After that the others
/// serve without interruption, and can elect a primary without that member [HARD-391] [HARD-306] [HARD-307]
/// [HARD-309].
#[test]
fn a_secondary_that_misreports_stops_nobody() {
    for carrier in CARRIERS {
        for value in VALUES {
            for (how, wrong) in WRONG {
                let name = format!("{carrier:?}: {value:?} {how}");
                let mut cluster = led_by_a_sound_one();
                let lie = move |message: &mut Message| {
                    if message.id() == carrier {
                        change(message, value, wrong);
                    }
                };
                cluster.liar = Some((LIAR, Box::new(lie)));
                let speak = |cluster: &mut Cluster| {
                    let said = spoken(cluster, carrier).map(|message| (Destination::AllPeers, message));
                    cluster.replicas.get_mut(&LIAR).unwrap().sent.extend(said);
                };
                for _ in 0..20 {
                    speak(&mut cluster);
                    cluster.run(Duration::from_millis(100));
                }
                for token in 1..=10 {
                    speak(&mut cluster);
                    assert!(
                        serves(&mut cluster, token, Duration::from_millis(1_000)),
                        "{name}: {:?}",
                        cluster.roles()
                    );
                }
                let next = if cluster.primary_among(&[1, 2]) == Some(1) { 2 } else { 1 };
                cluster.replicas.get_mut(&next).unwrap().command(Command::AttemptPromotion);
                speak(&mut cluster);
                cluster.run(Duration::from_millis(2_000));
                assert!(
                    serves(&mut cluster, 20, Duration::from_millis(3_000)),
                    "{name}: {:?}",
                    cluster.roles()
                );
                assert!(
                    cluster.replicas[&1].engine.status().promised.id < 1 << 22,
                    "{name}: ballots run away"
                );
                assert_ne!(cluster.replicas[&1].engine.role(), Role::Inactive);
                cluster.check_agreement();
            }
        }
    }
}

/// A secondary with a working primary accepts only an invitation to a configuration that can follow its votes
/// [HARD-391] [PROTO-23] [PROTO-152].
#[test]
fn votes_contradict_an_invitation() {
    for (decree, follows) in [(u64::MAX, false), (1, false), (5, false), (6, true)] {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        replica.receive(2, Message::Vote(vote(at(6, 3, 2), 2, "x")));
        let header = Header { configuration: 9, decree: Decree(decree), ..header(at(0, 0, 3), 3) };
        replica.receive(3, Message::Join(Join { header, learn_port: 7, log: LogRange::default() }));
        assert_eq!(replica.fetches.len(), usize::from(follows), "decided in {decree}");
        assert_eq!(replica.engine.role() == Role::Secondary, !follows);
        let told = Report::Contradicted { member: id(3), claim: Claim::Configuration(9) };
        assert_eq!(replica.reports, if follows { vec![] } else { vec![told] });
    }
}

/// The number of JoinRequests to one member is limited [HARD-391] [PROTO-56].
#[test]
fn join_requests_end() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let later = Header { configuration: 9, ..header(at(5, 3, 3), 3) };
    for _ in 0..100 {
        replica.receive(3, Message::VoteAccepted(later));
    }
    assert_eq!(replica.sent_messages().len(), 17);
    replica.now = replica.now + Duration::from_secs(2);
    replica.receive(3, Message::VoteAccepted(later));
    assert_eq!(replica.sent_messages(), ["3: JoinRequest 0@0."], "after a pause again");
}

/// A busy set sends more votes than that limit before the first invitation arrives [PROTO-152].
#[test]
fn a_late_invitation_counts_after_the_last_join_request() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let later = Header { configuration: 2, ..header(at(7, 3, 3), 3) };
    (0..100).for_each(|_| replica.receive(3, Message::VoteAccepted(later)));
    replica.receive(3, Message::Join(Join { header: later, learn_port: 1, log: LogRange::default() }));
    assert_eq!(replica.fetches.len(), 1);
}

fn restarted(change: impl FnOnce(&mut Recovered)) -> TestReplica {
    let mut disk = recovered(&configuration(1..=3), at(5, 3, 2), ballot(3, 2));
    change(&mut disk);
    let mut replica = TestReplica::new(settings(1), disk, 1);
    replica.receive(2, status_response(at(5, 3, 2), at(5, 3, 2), 2, 0));
    replica.sent_messages();
    replica
}

/// The number in `defunct.txt` covers the replica's own configuration. The replica works all the same
/// [HARD-391] [HARD-343].
#[test]
fn a_wrong_defunct_number_on_disk_is_ignored() {
    for number in [1, 2, u32::MAX] {
        let mut replica = restarted(|disk| disk.defunct = number);
        assert_eq!(replica.engine.status().defunct, 0);
        replica.receive(2, Message::Vote(vote(at(6, 3, 2), 2, "x")));
        assert_eq!(replica.sent_messages(), ["2: VoteAccepted 6@3.2"]);
    }
}

/// A replica whose promised ballot is too high for any other member accepts votes, and does not report that
/// ballot [HARD-391] [HARD-306].
#[test]
fn a_promise_that_ends_all_elections_is_kept_to_itself() {
    let mut replica = restarted(|disk| disk.promised = ballot(u32::MAX, 2));
    replica.receive(2, Message::Vote(vote(at(6, 3, 2), 2, "x")));
    assert_eq!((replica.sent_messages(), replica.reports.clone()), (vec![], vec![Report::BallotsExhausted]));
    assert_eq!(replica.engine.status().accepted, at(6, 3, 2));
}

/// Messages that only report a position do not raise the ballots [HARD-391] [HARD-306] [PROTO-8].
#[test]
fn a_hint_does_not_drive_the_ballots_up() {
    for (reported, next) in [(1000, 1001), (5000, 4), (1 << 20, 4)] {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        replica.receive(3, Message::VoteAccepted(header(at(3, reported, 3), 3)));
        replica.command(Command::AttemptPromotion);
        replica.receive(2, status_response(at(5, 3, 2), at(5, 3, 2), 2, 0));
        assert_eq!(replica.engine.status().promised, ballot(next, 1), "reported {reported}");
    }
}
