//! Directories that are empty or have lost something: when they may vote.

use std::time::Duration;

use super::harness::{
    Cluster, TestReplica, at, ballot, configuration, header, id, members, prepare, recovered, settings,
    status_response, vote,
};
use crate::engine::{
    ChangeToken, Command, Effect, Engine, Event, FetchOutcome, Founding, LogFileInfo, Recovered, Role, Wait,
};
use crate::format::{Progress, Promise, Record};
use crate::types::{Ballot, Configuration, Decree, Position, ProtocolVersion};
use crate::wire::{Doubt, InquiryResponse, Message, Named, StatusResponse, Vote, VoteContent};

const LONG: Duration = Duration::from_secs(120);
const SECOND: Duration = Duration::from_secs(1);
const WIPED: Option<Doubt> = Some(Doubt { run: 7, has_history: false });

/// The recovered state of an empty directory.
fn empty(set: &Configuration) -> Recovered {
    let logs = vec![LogFileInfo { name: Decree::ZERO, votes: None, len: 0 }];
    Recovered { logs, ..recovered(set, Position::default(), Ballot::EMPTY) }
}

fn replica(member: u64, disk: Recovered) -> TestReplica {
    TestReplica::new(settings(member), disk, member)
}

/// Member 1, which holds `held` in a marked directory.
fn marked(set: &Configuration, held: Position) -> TestReplica {
    replica(1, Recovered { relearn: Some(Promise::all_lost(0)), ..recovered(set, held, held.ballot) })
}

/// The number of the last inquiry that the replica has sent.
fn last_inquiry(replica: &TestReplica) -> u64 {
    let number = |message: &Message| match message.clone().into() {
        Named::Inquiry(_, number) => Some(number),
        _ => None,
    };
    replica.sent.iter().rev().find_map(|(_, message)| number(message)).expect("an inquiry")
}

/// The answer of a member that holds `held` to the last inquiry of `replica`.
fn answer_of(replica: &TestReplica, member: u64, held: Position, doubt: Option<Doubt>) -> StatusResponse {
    let Message::StatusResponse(mut answer) = status_response(held, held, member, 0) else { unreachable!() };
    answer.header.configuration = replica.engine.status().configuration;
    let response = InquiryResponse { number: last_inquiry(replica), status: answer, doubt };
    let Message::StatusResponse(packed) = Named::InquiryResponse(response).into() else { unreachable!() };
    packed
}

fn answer(replica: &mut TestReplica, member: u64, held: Position, doubt: Option<Doubt>) {
    let answer = answer_of(replica, member, held, doubt);
    replica.receive(member, Message::StatusResponse(answer));
}

fn silent<const N: usize>(members: [u64; N]) -> Option<Wait> {
    Some(Wait::Answers { silent: members.map(id).to_vec() })
}

fn second(set: impl IntoIterator<Item = u64>) -> Configuration {
    Configuration { number: 2, initial_decree: Decree(8), members: members(set) }
}

/// A set begins with a majority of its founders, and not with fewer [HARD-395].
#[test]
fn a_first_start_needs_a_majority() {
    for (set, present) in [(3, 2), (3, 3), (5, 3), (1, 1), (5, 2)] {
        let founders = configuration(1..=set);
        let mut cluster =
            Cluster::of((1..=present).map(|member| (member, replica(member, empty(&founders)))));
        cluster.run(Duration::from_secs(40));
        assert_eq!(cluster.primary().is_some(), 2 * present > set, "{present} of {set}");
    }
}

/// A and B hold the last requests. B loses its disk while A is disconnected. B and C then serve nothing. When
/// A is back, every member has every request [HARD-395].
#[test]
fn what_was_acknowledged_survives_an_emptied_member() {
    let mut cluster = Cluster::new(3, |_, _| {});
    cluster.run_until(LONG, |cluster| cluster.primary().is_some());
    cluster.run(SECOND);
    let a = cluster.primary().unwrap();
    let (b, c) = (a % 3 + 1, (a + 1) % 3 + 1);
    cluster.cut = vec![c];
    for token in 1..=20 {
        cluster.replicas.get_mut(&a).unwrap().replicate(token, "acknowledged");
        cluster.run(Duration::from_millis(30));
    }
    assert_eq!(cluster.replicas[&a].ended().len(), 20);
    let passed = cluster.replicas[&a].engine.status().passed;
    cluster.replicas.insert(b, replica(b, empty(&configuration(1..=3))));
    cluster.cut = vec![a];
    cluster.run(LONG);
    assert_eq!(cluster.primary(), None, "B does not vote, C is alone");
    assert_eq!(cluster.replicas[&b].engine.waits_for(), silent([a]));
    assert!(cluster.replicas[&b].engine.return_mark().is_some());
    cluster.cut.clear();
    cluster.run_until(LONG, |cluster| cluster.primary().is_some());
    cluster.run(Duration::from_secs(20));
    for member in [b, c] {
        assert!(cluster.replicas[&member].engine.status().passed >= passed, "member {member}");
    }
    assert_eq!(cluster.replicas[&b].engine.return_mark(), None);
    cluster.check_agreement();
    cluster.cut = vec![a];
    cluster.run_until(LONG, |cluster| cluster.primary().is_some());
}

/// The member marks its directory before it writes what it learns. In the end it promises what the others
/// have promised, and votes when that is durable [HARD-395].
#[test]
fn a_returning_member_remembers_that_it_returns() {
    let (set, held) = (configuration(1..=3), at(3, 2, 2));
    let mut member = replica(1, empty(&set));
    assert_eq!(member.engine.return_mark(), Some(Promise::all_lost(0)), "it notes its doubt at once");
    member.receive(2, status_response(held, Position::default(), 2, 0));
    let Some(Effect::Fetch { fetch, .. }) = member.fetches.pop_front() else { panic!("nothing is fetched") };
    let records = (0..=3).map(|decree| Record::Vote(vote(at(decree, 2, 2), 2, "kept"))).collect();
    let outcome = FetchOutcome::VotesEnded { empty: false };
    member.give(vec![Event::Fetched { fetch, records }, Event::FetchEnded { fetch, outcome }]);
    assert_eq!(member.engine.return_mark(), Some(Promise::all_lost(1)));
    member.receive(2, prepare(at(3, 3, 2), 2));
    member.receive(2, Message::Vote(vote(at(4, 2, 2), 2, "next")));
    member.wait(5 * SECOND);
    assert!(member.sent_messages().iter().all(|said| said.contains("StatusQuery")), "it only asks");

    let mut member = marked(&set, held);
    member.receive(2, status_response(held, held, 2, 0));
    answer(&mut member, 2, held, None);
    member.hold_disk = true;
    let third = StatusResponse { max_ballot: ballot(9, 3), ..answer_of(&member, 3, at(1, 2, 2), None) };
    member.receive(3, Message::StatusResponse(third));
    assert_eq!(member.engine.status().promised, ballot(9, 3), "as the third has promised");
    assert_eq!(member.engine.role(), Role::Initializing, "the promise is not durable yet");
    member.sync();
    assert_eq!((member.engine.return_mark(), member.engine.role()), (None, Role::Secondary));
}

/// It has asked nobody, and its next start may be with a build that does not differ [HARD-395].
#[test]
fn a_member_that_starts_with_a_difference_stays_in_doubt() {
    let (set, held) = (configuration(1..=3), at(3, 2, 2));
    let disk = Recovered { relearn: Some(Promise::all_lost(1)), ..recovered(&set, held, held.ballot) };
    let mut member = replica(1, disk.clone());
    member.engine = Engine::open(settings(1), disk.into(), 1, member.now);
    member.give(vec![Event::Differs]);
    member.wait(5 * SECOND);
    assert_eq!(member.engine.return_mark(), Some(Promise::all_lost(1)));
}

/// A Prepare that comes a moment too early is answered when the directory may vote [HARD-395].
#[test]
fn an_early_prepare_is_kept() {
    let held = at(3, 2, 2);
    let mut member = marked(&configuration(1..=2), held);
    member.receive(2, prepare(at(3, 3, 2), 2));
    answer(&mut member, 2, held, None);
    assert_eq!(member.sent_messages().last().unwrap(), "2: PrepareAccepted 3@3.2");
}

/// An answer counts only if it repeats the number of an inquiry of this run [V7-29].
#[test]
fn answers_to_other_questions_do_not_count() {
    let (set, held) = (configuration(1..=2), at(3, 2, 2));
    let mut member = marked(&set, held);
    let earlier_run = TestReplica::new(settings(1), empty(&set), 99);
    member.receive(2, Message::StatusResponse(answer_of(&earlier_run, 2, held, None)));
    member.receive(2, status_response(held, held, 2, 0));
    assert_eq!(member.engine.waits_for(), silent([2]));
    answer(&mut member, 2, held, None);
    assert_eq!(member.engine.waits_for(), None);
}

/// A directory that has reached a configuration without being a member of it has nobody to ask, and no right
/// to vote later [HARD-395].
#[test]
fn a_directory_outside_the_configuration_decides_nothing() {
    let mut member = marked(&configuration(2..=4), at(3, 2, 2));
    member.wait(LONG);
    assert_eq!(member.engine.waits_for(), Some(Wait::Membership));
}

/// The absent member of a new configuration may have chosen decrees with the lost directory [HARD-395].
#[test]
fn a_new_configuration_is_no_new_set() {
    let start = Position::new(Decree(8), Ballot::EMPTY);
    let mut member = marked(&second(1..=3), start);
    answer(&mut member, 2, start, None);
    member.wait(LONG);
    assert_eq!(member.engine.waits_for(), silent([3]));
    answer(&mut member, 3, start, WIPED);
    answer(&mut member, 2, start, None);
    assert_eq!(member.engine.waits_for(), None, "nobody has voted in it");
}

/// The newest vote may be a chosen change, after which the member has voted with others [HARD-395].
#[test]
fn answers_do_not_count_beyond_a_change() {
    let (set, held) = (configuration(1..=3), at(3, 2, 2));
    let content = VoteContent { reconfiguration: Some(members([1, 4, 5])), ..VoteContent::default() };
    let accepted = Vote::new(header(held, 2), &content).unwrap();
    let disk =
        Recovered { accepted, relearn: Some(Promise::all_lost(0)), ..recovered(&set, held, held.ballot) };
    let mut member = replica(1, disk);
    [2, 3].into_iter().for_each(|other| answer(&mut member, other, held, None));
    assert_eq!(member.engine.waits_for(), Some(Wait::Change));
}

/// Members that have lost something themselves prove nothing, unless a damaged log holds its newest vote
/// again [HARD-395].
#[test]
fn every_majority_needs_a_sound_member() {
    let (set, held) = (configuration(1..=3), at(3, 2, 2));
    let proved = |chosen, newest| Progress { chosen: Decree(chosen), newest, ..Progress::default() };
    for (progress, wait) in [
        (proved(0, None), Some(Wait::SoundMembers { lost: vec![id(2)] })),
        (proved(2, Some(at(3, 5, 2))), Some(Wait::SoundMembers { lost: vec![id(2)] })),
        (proved(9, Some(at(10, 2, 2))), Some(Wait::History { decree: Decree(9) })),
        (proved(2, Some(held)), None),
    ] {
        let mut member = marked(&set, held);
        member.engine.admission.note_recorded_progress(progress);
        answer(&mut member, 2, held, WIPED);
        member.wait(SECOND);
        answer(&mut member, 3, held, None);
        assert_eq!(member.engine.waits_for(), wait, "{progress:?}");
        member.queued.push(Event::Vouched);
        member.wait(SECOND);
        // The others may have got further since their answers, so they are asked again.
        assert_eq!(member.engine.waits_for(), wait.map(|_| Wait::Learning));
        (0..3).for_each(|_| member.wait(SECOND));
        if member.engine.waits_for().is_some() {
            answer(&mut member, 2, held, WIPED);
            answer(&mut member, 3, held, None);
        }
        assert_eq!(member.engine.waits_for(), None);
    }
}

/// A directory that knows which entry it lacks asks the others after a vouch, like any other
/// directory [HARD-374] [HARD-395].
#[test]
fn a_vouched_replica_with_a_gap_waits_for_a_running_member() {
    let (set, held) = (configuration(1..=3), at(5, 2, 2));
    let disk = Recovered { relearn: Some(at(9, 2, 2)), ..recovered(&set, held, held.ballot) };
    let mut member = replica(1, disk);
    member.queued.push(Event::Vouched);
    (0..3).for_each(|_| member.wait(SECOND));
    assert_eq!(member.engine.waits_for(), Some(Wait::Learning), "nobody has answered yet");
    for _ in 0..20 {
        answer(&mut member, 2, at(8, 2, 2), None);
        answer(&mut member, 3, held, None);
        member.wait(SECOND);
        assert_eq!(member.engine.waits_for(), Some(Wait::Learning), "member 2 has more");
    }
    (0..10).for_each(|_| member.wait(SECOND));
    assert_eq!(member.engine.waits_for(), None, "member 2 has fallen silent");
}

/// A vouch gives up only what no running member has, even if the members have changed and no transfer
/// succeeds [HARD-395].
#[test]
fn a_vouched_replica_waits_for_a_running_member_of_a_later_configuration() {
    let mut member = replica(1, empty(&configuration(1..=3)));
    member.queued.push(Event::Vouched);
    for _ in 0..20 {
        let mut later = answer_of(&member, 2, at(9, 3, 2), None);
        later.header.configuration = 2;
        member.receive(2, Message::StatusResponse(later));
        member.wait(SECOND);
        assert_eq!(member.engine.waits_for(), Some(Wait::Learning));
    }
    member.wait(10 * SECOND);
    assert_eq!(member.engine.waits_for(), None, "member 2 has fallen silent");
}

/// The member with the data may be missing in the replica's list, and sends only queries for three election
/// delays [HARD-395].
#[test]
fn a_vouched_replica_leaves_time_for_an_invitation() {
    // The first query on a connection always names configuration 1.
    for (size, caller, number) in [(1, 4, 1), (3, 4, 2), (3, 2, 2)] {
        let mut member = replica(1, empty(&configuration(1..=size)));
        let mut query = header(Position::default(), caller);
        query.configuration = number;
        member.receive(caller, Message::StatusQuery(query));
        member.queued.push(Event::Vouched);
        (0..3 * settings(1).election_delay.as_secs()).for_each(|_| member.wait(SECOND));
        assert_eq!(member.engine.waits_for(), Some(Wait::Learning), "{caller} calls a list of {size}");
        for _ in 0..10 {
            member.receive(caller, Message::StatusQuery(query));
            member.wait(SECOND);
        }
        assert_eq!(member.engine.waits_for(), None, "a caller that never invites must not block the vouch");
    }
}

/// A primary may get a vote chosen after a sound member has answered, and then lose its disk [HARD-395].
#[test]
fn sound_members_answer_again_after_another_loss() {
    let held = at(3, 2, 2);
    let mut member = marked(&configuration(1..=5), held);
    let early =
        [3, 4, 5].map(|other| (other, Message::StatusResponse(answer_of(&member, other, held, None))));
    member.receive_all(early.to_vec());
    answer(&mut member, 2, held, WIPED);
    member.receive_all(early.to_vec());
    assert_eq!(member.engine.waits_for(), silent([3, 4, 5]));
    [3, 4, 5].into_iter().for_each(|other| answer(&mut member, other, held, None));
    assert_eq!(member.engine.waits_for(), None);
}

/// The answer to an inquiry names the vote that the primary is still writing, and waits for
/// it [PROTO-48] [V7-29].
#[test]
fn an_inquiry_hears_of_votes_in_flight() {
    let mut primary = TestReplica::primary(|_| {});
    primary.hold_disk = true;
    primary.replicate(1, "in flight");
    primary.sent.clear();
    primary.receive(2, Engine::question_for_newcomers(ProtocolVersion::V6));
    assert_eq!(primary.sent_messages(), [""; 0]);
    primary.sync();
    assert_eq!(primary.sent_messages(), ["2: StatusResponse 6@4.1"]);
}

/// A sole founder listens first, and founds nothing while a set calls it [HARD-395].
#[test]
fn a_founder_that_is_called_founds_no_other_set() {
    let mut founder = replica(1, empty(&configuration([1])));
    founder.receive(2, Message::StatusQuery(header(Position::default(), 2)));
    founder.wait(10 * SECOND);
    assert_eq!(founder.engine.waits_for(), Some(Wait::OtherSet));
    founder.wait(LONG);
    assert!(founder.engine.is_primary(), "the calls have ended");
}

/// The call counts although all places are taken by replicas that have long gone [HARD-395].
#[test]
fn a_founder_notices_a_call_after_many_others() {
    let mut founder = replica(1, empty(&configuration([1])));
    (100..300)
        .for_each(|member| founder.receive(2, Message::StatusQuery(header(Position::default(), member))));
    for _ in 0..LONG.as_secs() {
        founder.receive(2, Message::StatusQuery(header(Position::default(), 2)));
        founder.wait(SECOND);
    }
    assert_eq!(founder.engine.waits_for(), Some(Wait::OtherSet));
}

/// Founders that have heard of a later configuration found nothing, also after a restart and a long
/// silence [HARD-395].
#[test]
fn a_later_configuration_is_not_forgotten() {
    let later = Message::StatusQuery(crate::wire::Header { configuration: 3, ..header(at(9, 4, 5), 5) });
    let mut founder = replica(1, empty(&configuration(1..=2)));
    answer(&mut founder, 2, Position::default(), WIPED);
    founder.receive(5, later);
    let mut restarted =
        replica(1, Recovered { relearn: Some(Promise::all_lost(3)), ..empty(&configuration([1])) });
    for founder in [&mut founder, &mut restarted] {
        founder.wait(LONG);
        assert_eq!(founder.engine.waits_for(), Some(Wait::OtherSet));
    }
}

/// A silent non-voting member may hold the history that the voters have lost [HARD-395].
#[test]
fn non_voting_founders_are_waited_for() {
    for (voters, set, present, begins) in
        [(1, 2, 1, false), (1, 3, 2, false), (1, 3, 3, true), (3, 5, 2, false), (2, 5, 3, true)]
    {
        let mut founders = configuration(1..=set);
        let nodes = &mut std::sync::Arc::make_mut(&mut founders.members).nodes;
        nodes.iter_mut().skip(voters).for_each(|node| *node = node.voting(false));
        let mut cluster =
            Cluster::of((1..=present).map(|member| (member, replica(member, empty(&founders)))));
        cluster.run(Duration::from_secs(40));
        assert_eq!(cluster.primary().is_some(), begins, "{present} of {set} with {voters} voters");
    }
}

/// The time in which a founder was frozen does not count as listening [HARD-395].
#[test]
fn a_frozen_founder_has_not_listened() {
    let mut founder = replica(1, empty(&configuration([1])));
    founder.now = founder.now + LONG;
    founder.give(vec![]);
    assert_eq!(founder.engine.waits_for(), Some(Wait::Learning));
}

/// Another founder's promise shows that this one has stood for election, and may have won [HARD-395].
#[test]
fn a_founder_that_was_promised_has_a_history() {
    let mut founder = replica(1, empty(&configuration(1..=3)));
    let third =
        StatusResponse { max_ballot: ballot(1, 1), ..answer_of(&founder, 3, Position::default(), None) };
    founder.receive(3, Message::StatusResponse(third));
    founder.wait(LONG);
    assert_eq!(founder.engine.waits_for(), Some(Wait::Founders { silent: vec![id(2)] }));
}

/// The members of a restored set wait for each other as founders, not as members that have lost
/// data [HARD-395].
#[test]
fn a_restored_member_waits_for_the_other_founders() {
    let founders = Some(Wait::Founders { silent: vec![id(2), id(3)] });
    for (founding, wait) in [(Founding::From(id(1)), founders), (Founding::Open, silent([2, 3]))] {
        let mut member = marked(&second(1..=3), Position::new(Decree(8), Ballot::EMPTY));
        member.engine.admission.on_founding(founding);
        for _ in 0..10 {
            member.wait(SECOND / 10);
        }
        assert_eq!(member.engine.waits_for(), wait);
    }
}

/// Those who have left a set of one cannot replace what its member has lost [HARD-395] [HARD-398].
#[test]
fn a_sole_member_waits_for_what_it_has_held() {
    let mut member = marked(&second([1]), Position::new(Decree(8), Ballot::EMPTY));
    member.engine.admission.note_recorded_progress(Progress { chosen: Decree(20), ..Progress::default() });
    member.wait(LONG);
    assert_eq!(member.engine.waits_for(), Some(Wait::History { decree: Decree(20) }));
}

/// An old directory has learned of the change that left it alone. What it has served after that is nowhere
/// else [HARD-395].
#[test]
fn an_old_directory_that_becomes_the_sole_voter_waits() {
    let mut member = marked(&second([1]), Position::new(Decree(8), Ballot::EMPTY));
    member.engine.admission.note_recorded_progress(Progress { configuration: 1, ..Progress::default() });
    member.wait(LONG);
    assert_eq!(member.engine.waits_for(), Some(Wait::SoundMembers { lost: Vec::new() }));
}

/// A checkpoint without logs begins a set, unless the directory is known to have had logs after
/// it [HARD-395] [HARD-398].
#[test]
fn a_used_directory_does_not_begin_again() {
    for (configuration_noted, begins) in [(0, true), (1, false)] {
        let checkpoint = Some(crate::engine::CheckpointInfo { decree: Decree(4), size: 512 });
        let disk = recovered(&configuration([1]), at(5, 2, 1), ballot(2, 1));
        let mut member = replica(1, Recovered { checkpoint, relearn: Some(Promise::all_lost(1)), ..disk });
        member
            .engine
            .admission
            .note_recorded_progress(Progress { configuration: configuration_noted, ..Progress::default() });
        member.wait(LONG);
        assert_eq!(member.engine.is_primary(), begins);
    }
}

/// All logs are empty. One sign of an earlier history keeps the members from serving an empty state in its
/// place [HARD-395].
#[test]
fn a_set_that_has_lost_all_logs_does_not_begin_again() {
    let wait = |voted_in, has_history, founding| {
        let mut member = replica(1, empty(&configuration(1..=2)));
        member
            .engine
            .admission
            .note_recorded_progress(Progress { configuration: voted_in, ..Progress::default() });
        member.engine.admission.on_founding(founding);
        answer(&mut member, 2, Position::default(), Some(Doubt { run: 7, has_history }));
        member.wait(SECOND);
        member.engine.waits_for()
    };
    let refusal = Some(Wait::SoundMembers { lost: vec![id(2)] });
    assert_eq!(wait(0, false, Founding::Open), None, "the set is new");
    assert_eq!(wait(1, false, Founding::Open), refusal, "the member's own files show a history");
    assert_eq!(wait(0, true, Founding::Open), refusal, "an answer shows a history");
    assert_eq!(wait(0, false, Founding::Over), refusal, "an announcement shows a history");
}

/// The primary names the run that it knew before it proposed the change. That directory needs no answers,
/// also after a restart [HARD-395] [V7-29].
#[test]
fn a_known_directory_votes_at_once() {
    for is_early in [true, false] {
        let mut new = replica(4, empty(&configuration(1..=3)));
        new.receive(1, Engine::question_for_newcomers(ProtocolVersion::V6));
        let Some((_, Message::StatusResponse(said))) = new.sent.pop() else { panic!("no answer") };
        let mut primary = TestReplica::primary(|_| {});
        if is_early {
            primary.queued.push(Event::Newcomer(Box::new(said)));
        }
        primary.command(Command::ChangeConfiguration { members: members([1, 2, 4]), token: ChangeToken(1) });
        if !is_early {
            primary.queued.push(Event::Newcomer(Box::new(said)));
        }
        primary.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 2)));
        let joins = primary.sent.iter().filter(|(_, message)| matches!(message, Message::Join(_)));
        joins.for_each(|(_, join)| new.receive(1, join.clone()));
        let start = Position::new(Decree(8), Ballot::EMPTY);
        let relearn = new.engine.return_mark().or(Some(Promise::all_lost(0)));
        let mut restarted =
            replica(4, Recovered { relearn, ..recovered(&second([1, 2, 4]), start, ballot(5, 0)) });
        restarted.wait(SECOND);
        assert_eq!(restarted.engine.waits_for(), silent([1, 2]).filter(|_| !is_early));
    }
}
