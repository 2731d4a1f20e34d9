//! A single-replica fixture for comparing the model with the engine, and the model's basic tests.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::LegacyModel;
use rsl_core_protocol::engine::{
    Answer, Apply, Command, ConnectionId, Consensus, Direction, Effect, Event, LogFileInfo, Origin, Output,
    Parameters, PeerLink, Recovered, Request, RequestToken, Role, StopReason,
};
use rsl_core_protocol::types::{
    Ballot, Configuration, Decree, Instant, MemberId, MemberSet, Node, ProtocolVersion,
};
use rsl_core_protocol::wire::{
    Header, LogRange, Message, PrepareAccepted, StatusResponse, Vote, VoteContent,
};

pub(super) const START: Instant = Instant(1_000_000_000);

pub(super) fn member(id: &str) -> MemberId {
    id.parse().unwrap()
}

pub(super) fn node(number: u8) -> Node {
    Node {
        id: member(&number.to_string()),
        ip: Ipv4Addr::new(10, 0, 0, number),
        rsl_port: 1000,
        learn_port: 1001,
        app_port: 0,
        host_name: Bytes::new(),
    }
}

pub(super) fn settings() -> Parameters {
    Parameters {
        election_randomize_percent: 0,
        log_len_randomize_percent: 0,
        use_global_accept_flag: true,
        ..Parameters::new(member("1"), 1001, ProtocolVersion::V5)
    }
}

/// A core that runs as member 1, with inputs supplied by the test. Log writes and execution
/// complete immediately.
pub(super) struct TestReplica<C> {
    pub(super) core: C,
    pub(super) now: Instant,
    members: u8,
    /// Messages sent.
    pub(super) said: Vec<Message>,
    /// The tokens of the executed (`executed`) and the aborted (`aborted`) requests.
    pub(super) executed: Vec<u64>,
    pub(super) aborted: Vec<u64>,
    pub(super) stopped: Option<StopReason>,
}

impl<C: Consensus> TestReplica<C> {
    pub(super) fn of(members: u8) -> TestReplica<C> {
        let set = MemberSet { nodes: (1..=members).map(node).collect(), cookie: Bytes::new() };
        let configuration = Configuration { number: 1, initial_decree: Decree::ZERO, members: Arc::new(set) };
        let header = Header::new(ProtocolVersion::V5, member("1"), Decree::ZERO, 1, Ballot::EMPTY);
        let disk = Recovered {
            accepted: Vote::new(header, &VoteContent::default()).unwrap(),
            promised: Ballot::EMPTY,
            executed: Decree::ZERO,
            state_configuration: configuration.clone(),
            voting_configuration: configuration,
            checkpoint: None,
            defunct: 0,
            relearn: None,
            checkpoint_lag: Duration::ZERO,
            logs: vec![LogFileInfo { name: Decree::ZERO, votes: None, len: 0 }],
        };
        let mut replica = TestReplica {
            core: C::open(settings(), disk.into(), 1, START),
            now: START,
            members,
            said: Vec::new(),
            executed: Vec::new(),
            aborted: Vec::new(),
            stopped: None,
        };
        // The tests act as the peers and do not answer the inquiry of a new directory, so vouch for
        // it.
        replica.give(vec![Event::Vouched]);
        (0..5).for_each(|_| replica.wait(Duration::from_millis(100)));
        // The engine first gives the others time to answer.
        for _ in 0..100 {
            if replica.core.must_relearn() {
                replica.wait(Duration::from_millis(100));
            }
        }
        replica
    }

    pub(super) fn give(&mut self, mut inputs: Vec<Event>) {
        let links = (2..=self.members).map(|peer| PeerLink {
            member: node(peer).id,
            ip: node(peer).ip.into(),
            learn_port: node(peer).effective_learn_port(),
            connected: true,
            unsent: 0,
            last_send: None,
        });
        inputs.insert(0, Event::Links(links.collect()));
        while self.stopped.is_none() && !inputs.is_empty() {
            let mut output = Output::default();
            self.core.handle(self.now, std::mem::take(&mut inputs), &mut output);
            for effect in output.effects {
                match effect {
                    Effect::Append { seq, .. } => inputs.push(Event::Appended { through: seq }),
                    Effect::Send { message, .. } => self.said.push(message),
                    Effect::Ask { question, .. } => {
                        let answer = Answer::MayLead(Some(Bytes::new()));
                        inputs.push(Event::Answered { question, answer });
                    }
                    Effect::Apply(Apply::Execute { vote, tokens, .. }) => {
                        self.executed.extend(tokens.iter().map(|token| token.0));
                        inputs.push(Event::Executed { decree: vote.decree(), save_state: false });
                    }
                    Effect::Apply(Apply::Abort { token, .. }) => self.aborted.push(token.0),
                    Effect::Stop(reason) => self.stopped = Some(reason),
                    _ => {}
                }
            }
        }
    }

    pub(super) fn command(&mut self, command: Command) {
        self.give(vec![Event::Command(command)]);
    }

    pub(super) fn origin(from: u8) -> Origin {
        Origin {
            connection: ConnectionId(u64::from(from)),
            direction: Direction::Inbound,
            address: SocketAddr::new(Ipv4Addr::new(10, 0, 0, from).into(), 5000),
        }
    }

    pub(super) fn hear(&mut self, from: u8, message: Message) {
        self.give(vec![Event::Message { from: Self::origin(from), message }]);
    }

    pub(super) fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.give(Vec::new());
    }

    /// Advances time in steps of 100 ms.
    pub(super) fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds * 10 {
            self.wait(Duration::from_millis(100));
        }
    }

    /// The ballot of its last Prepare.
    pub(super) fn candidacy(&self) -> Option<Ballot> {
        self.said.iter().rev().find_map(|message| match message {
            Message::Prepare(prepare) => Some(prepare.header.ballot),
            _ => None,
        })
    }

    /// Delivers a status from member 2, with the same accepted position as this replica.
    pub(super) fn peer_is_level(&mut self, max_ballot: Ballot) {
        let accepted = self.core.status().accepted;
        let header = header(2, accepted.decree.0, accepted.ballot);
        let status = StatusResponse {
            header,
            query: header.position(),
            last_received_ago: 1_000_000,
            log: LogRange::default(),
            max_ballot,
            state: 4,
        };
        self.hear(2, Message::StatusResponse(status));
    }

    /// Delivers member 2's promise for the last Prepare.
    pub(super) fn peer_promises(&mut self) {
        let ballot = self.candidacy().unwrap();
        let accepted = self.core.status().accepted;
        let vote = empty_vote(2, accepted.decree.0, accepted.ballot);
        let header = header(2, accepted.decree.0, ballot);
        self.hear(2, Message::PrepareAccepted(PrepareAccepted { header, vote }));
    }

    /// Delivers member 2's acceptance of the last vote.
    pub(super) fn peer_accepts(&mut self) {
        let status = self.core.status();
        let header = header(2, status.accepted.decree.0, status.promised);
        self.hear(2, Message::VoteAccepted(header));
    }

    /// A replica that has been elected primary at decree 0, in a set of `members`.
    pub(super) fn elected(members: u8) -> TestReplica<C> {
        let mut replica = TestReplica::<C>::of(members);
        if members > 1 {
            replica.peer_is_level(Ballot::EMPTY);
            replica.peer_promises();
            replica.peer_accepts();
        } else {
            replica.pass(1);
        }
        assert!(replica.core.is_primary(), "{:?}", replica.core.status());
        replica
    }

    /// Starts another election and runs it until the Prepare is sent.
    pub(super) fn stand_again(&mut self) {
        self.command(Command::AttemptPromotion);
        self.wait(Duration::from_millis(10));
        self.peer_is_level(Ballot::EMPTY);
    }

    pub(super) fn replicate(&mut self, token: u64) {
        self.command(Command::Replicate(vec![request(token)]));
        self.wait(Duration::from_millis(10));
    }

    pub(super) fn crashed(&self) -> bool {
        matches!(self.stopped, Some(StopReason::Panicked(_)))
    }
}

pub(super) fn request(token: u64) -> Request {
    Request {
        payload: Bytes::from_static(b"x"),
        token: RequestToken(token),
        exclusive: false,
        last_decree: false,
    }
}

pub(super) fn header(from: u8, decree: u64, ballot: Ballot) -> Header {
    Header::new(ProtocolVersion::V5, member(&from.to_string()), Decree(decree), 1, ballot)
}

pub(super) fn empty_vote(from: u8, decree: u64, ballot: Ballot) -> Vote {
    Vote::new(header(from, decree, ballot), &VoteContent::default()).unwrap()
}

/// A status round, an election, and promotion after the re-proposal [PROTO-116] [PROTO-128].
#[test]
fn one_answer_each_elects_in_three() {
    let replica = TestReplica::<LegacyModel>::elected(3);
    assert_eq!(replica.core.role(), Role::Primary);
    assert_eq!(replica.core.status().accepted.decree, Decree(0));
}

/// A call that arrives together with the stop still gets its answer [PROTO-97] [PROTO-168]. The
/// simulator found that the model left it unanswered (mixed 1646).
#[test]
fn calls_are_answered_to_the_end() {
    let mut replica = TestReplica::<LegacyModel>::elected(3);
    let call = |token| Event::Command(Command::Replicate(vec![request(token)]));
    replica.give(vec![Event::Command(Command::Stop(StopReason::Unloaded)), call(7), call(8)]);
    assert_eq!((replica.stopped, replica.aborted), (Some(StopReason::Unloaded), vec![7, 8]));
}

/// A stop waits for the write in progress, and the effects held back by that write are not lost
/// [PROTO-168]. The simulator found a lost abort (mixed 158).
#[test]
fn the_end_waits_for_the_write() {
    let mut replica = TestReplica::<LegacyModel>::elected(3);
    let mut turn = |inputs| {
        replica.now = replica.now + Duration::from_millis(200);
        let mut output = Output::default();
        replica.core.handle(replica.now, inputs, &mut output);
        output.effects
    };
    let proposed = turn(vec![Event::Command(Command::Replicate(vec![request(7)]))]);
    let appended = proposed.iter().find_map(|effect| match effect {
        Effect::Append { seq, .. } => Some(*seq),
        _ => None,
    });
    let through = appended.expect("the vote is logged");
    assert!(turn(vec![Event::Command(Command::Stop(StopReason::Unloaded))]).is_empty());
    let ended = turn(vec![Event::Appended { through }]);
    assert!(
        matches!(&ended[..], [Effect::Apply(Apply::Abort { .. }), Effect::Stop(StopReason::Unloaded)]),
        "{ended:?}"
    );
}
