//! When a log file is started, and when a checkpoint is saved, copied or cleaned up [XFER-28..42].

use std::time::Duration;

use super::harness::{
    TestReplica, at, ballot, configuration, header, origin, prepare, recovered, settings, status_response,
    vote,
};
use crate::engine::{
    Apply, CheckpointInfo, Command, Effect, Event, FetchKind, FetchOutcome, Parameters, Role, SaveOutcome,
    SaveRequest,
};
use crate::types::Decree;
use crate::wire::{Heartbeat, LogRange, Message, Named, StatusResponse};

static LONG: [u8; 600] = [b'x'; 600];

fn long() -> &'static str {
    std::str::from_utf8(&LONG).unwrap()
}

/// A secondary whose logs hold one long record each.
fn small_logs(settings: Parameters) -> TestReplica {
    TestReplica::secondary_with(Parameters { max_log_len: 1000, ..settings }, at(5, 2, 2), ballot(2, 2))
}

fn accept(replica: &mut TestReplica, decree: u64) {
    replica.receive(2, Message::Vote(vote(at(decree, 2, 2), 2, long())));
}

fn saves(replica: &TestReplica) -> Vec<&SaveRequest> {
    replica
        .applied
        .iter()
        .filter_map(|apply| match apply {
            Apply::Save(request) => Some(request),
            _ => None,
        })
        .collect()
}

fn done(replica: &mut TestReplica, decree: u64) {
    let outcome = SaveOutcome::Done { decree: Decree(decree), size: 500 };
    replica.give(vec![Event::Saved(outcome)]);
}

/// When the log file is full, the next decree starts another one. A checkpoint is saved with the next vote in
/// it, and log files that it covers are dropped [SCN-42] [STOR-23] [STOR-51] [XFER-28] [XFER-29] [XFER-33]
/// [XFER-34] [XFER-41] [XFER-42] [XFER-4].
#[test]
fn a_secondary_saves_when_its_log_is_full() {
    let mut replica = small_logs(settings(1));
    accept(&mut replica, 6);
    assert_eq!(replica.new_logs, [], "512 bytes are not above the limit");
    // A higher ballot for the same decree never starts a log.
    replica.receive(3, Message::Vote(vote(at(6, 3, 3), 3, long())));
    assert_eq!(replica.new_logs, []);
    replica.receive(3, Message::Vote(vote(at(7, 3, 3), 3, long())));
    assert_eq!(replica.new_logs, [Decree(7)]);
    let [save] = saves(&replica)[..] else { panic!("{:?}", saves(&replica)) };
    assert_eq!(save.at, Decree(6), "the state before the first decree of the new log");
    assert_eq!(save.next_vote.as_ref().map(crate::wire::Vote::position), Some(at(7, 3, 3)));
    assert_eq!(save.promised, ballot(3, 3));
    // Consensus continues meanwhile, and no second save starts.
    replica.receive(3, Message::Vote(vote(at(8, 3, 3), 3, long())));
    assert_eq!(saves(&replica).len(), 1);
    done(&mut replica, 6);
    assert_eq!(replica.cleanups, [Decree(7)], "the first log is not needed any more");
    let status = replica.engine.status();
    assert_eq!((status.log_range.checkpointed_decree, status.log_range.checkpoint_size), (Decree(6), 500));
    assert_eq!(status.log_range.min_decree_in_log, Decree(7));
}

/// A new service writes at most two bytes of checkpoints for each byte of log, unless a checkpoint is due by
/// time, replaces damaged files, or frees a tight disk. A ported one saves after each log file [V7-64].
#[test]
fn checkpoints_are_spaced_by_their_size() {
    let second_save = |spaces_checkpoints, disturb: fn(&mut TestReplica)| {
        let max_checkpoint_interval = Duration::from_secs(100);
        let mut replica =
            small_logs(Parameters { spaces_checkpoints, max_checkpoint_interval, ..settings(1) });
        (6..=7).for_each(|decree| accept(&mut replica, decree));
        replica.give(vec![Event::Saved(SaveOutcome::Done { decree: Decree(6), size: 10 * 1024 })]);
        disturb(&mut replica);
        (8..=20).for_each(|decree| accept(&mut replica, decree));
        saves(&replica)[1].at
    };
    assert_eq!(second_save(true, |_| {}), Decree(11), "five records of 1 KiB");
    assert_eq!(second_save(true, |replica| replica.give(vec![Event::FreeSpace(19 * 1024)])), Decree(7));
    assert_eq!(second_save(false, |_| {}), Decree(7));
    assert_eq!(second_save(true, |replica| replica.give(vec![Event::FilesDamaged])), Decree(7));
    assert_eq!(second_save(true, |replica| replica.now = replica.now + Duration::from_secs(121)), Decree(7));
}

#[test]
fn a_secondary_keeps_its_turn_during_a_long_save_but_not_while_it_hangs() {
    let keeps_turn = |seconds, disturb: fn(&mut TestReplica)| {
        let mut replica = small_logs(Parameters { saves_in_turn: true, ..settings(1) });
        replica.hold_execution = true;
        (6..=7).for_each(|decree| accept(&mut replica, decree));
        let heartbeat = Heartbeat {
            at: replica.now,
            accepted: Decree(7),
            chosen: Decree::ZERO,
            fence: Decree::ZERO,
            asks_for_lease: false,
            may_save: true,
        };
        replica.receive(2, Named::Heartbeat(header(at(7, 2, 2), 2), heartbeat).into());
        assert_eq!(saves(&replica)[0].at, Decree(6));
        accept(&mut replica, 8);
        disturb(&mut replica);
        let engine = &mut replica.engine;
        assert!(engine.checkpoints.on_turn_to_save(&engine.cx, true));
        engine.cx.now = engine.cx.now + Duration::from_secs(seconds);
        engine.checkpoints.on_turn_to_save(&engine.cx, true)
    };
    assert!(keeps_turn(60, |replica| replica.execute(6, false)), "it saves");
    assert!(!keeps_turn(300, |replica| replica.execute(6, false)), "the save hangs");
    let save_in_background = |replica: &mut TestReplica| {
        replica.execute(6, false);
        replica.give(vec![Event::SavesAside]);
        replica.execute(7, false);
    };
    assert!(keeps_turn(60, save_in_background));
    assert!(!keeps_turn(300, save_in_background), "the save of a snapshot hangs");
    assert!(!keeps_turn(60, |_| {}), "it hangs before the save");
    let hang_after_snapshot = |replica: &mut TestReplica| {
        replica.execute(6, false);
        replica.give(vec![Event::SavesAside]);
    };
    assert!(
        !keeps_turn(60, hang_after_snapshot),
        "it never reaches the digest that its checkpoint waits for"
    );
}

#[test]
fn a_secondary_gives_up_its_turn_while_its_disk_hangs() {
    let mut replica = small_logs(Parameters { saves_in_turn: true, ..settings(1) });
    (6..=7).for_each(|decree| accept(&mut replica, decree));
    replica.hold_disk = true;
    accept(&mut replica, 8);
    assert!(saves(&replica).is_empty());
    let engine = &mut replica.engine;
    assert!(engine.cx.execution_is_idle());
    for keeps_turn in [true, false] {
        engine.cx.now = engine.cx.now + Duration::from_secs(20);
        assert_eq!(engine.checkpoints.on_turn_to_save(&engine.cx, true), keeps_turn);
    }
}

/// The next vote has to be durable before the save starts [XFER-34] [PROTO-29].
#[test]
fn a_save_waits_for_the_next_vote() {
    let mut replica = small_logs(settings(1));
    accept(&mut replica, 6);
    replica.hold_disk = true;
    accept(&mut replica, 7);
    assert_eq!(replica.new_logs, [Decree(7)]);
    assert!(saves(&replica).is_empty());
    replica.sync();
    assert_eq!(saves(&replica)[0].at, Decree(6));
}

/// A checkpoint records the promised ballot, which may be above the ballot of its next vote [STOR-40]
/// [PROTO-14].
#[test]
fn a_checkpoint_records_the_promise() {
    let mut replica = small_logs(settings(1));
    accept(&mut replica, 6);
    replica.receive(3, prepare(at(6, 7, 3), 3));
    accept(&mut replica, 7);
    let [save] = saves(&replica)[..] else { panic!("{:?}", saves(&replica)) };
    assert_eq!(save.next_vote.as_ref().map(crate::wire::Vote::position), Some(at(7, 2, 2)));
    assert_eq!(save.promised, ballot(7, 3));
}

/// A primary asks the secondaries for a checkpoint and copies it in the
/// background [SCN-43] [STOR-51] [XFER-30] [XFER-31] [XFER-9] [PROTO-176] [XFER-25].
#[test]
fn a_primary_copies_instead_of_saving() {
    let mut replica = TestReplica::primary(|settings| settings.max_log_len = 1000);
    let chosen = |replica: &mut TestReplica, decree: u64| {
        replica.replicate(decree, long());
        replica.receive(2, Message::VoteAccepted(header(at(decree, 4, 1), 2)));
    };
    chosen(&mut replica, 6);
    chosen(&mut replica, 7);
    assert_eq!(replica.new_logs, [Decree(6), Decree(7)]);
    assert!(saves(&replica).is_empty());
    let polls = |replica: &mut TestReplica| {
        replica.sent_messages().iter().filter(|line| line.contains("all: StatusQuery")).count()
    };
    assert_eq!(polls(&mut replica), 1, "at once");
    replica.wait(Duration::from_millis(4_900));
    assert_eq!(polls(&mut replica), 0);
    replica.wait(Duration::from_millis(200));
    assert_eq!(polls(&mut replica), 1, "every 5 s");
    let answer = |replica: &mut TestReplica, checkpoint: u64| {
        let held = replica.engine.status().accepted;
        let Message::StatusResponse(response) = status_response(at(4, 2, 2), held, 2, 0) else {
            unreachable!()
        };
        let log = LogRange { checkpointed_decree: Decree(checkpoint), checkpoint_size: 9, ..response.log };
        replica.receive(2, Message::StatusResponse(StatusResponse { log, ..response }));
    };
    answer(&mut replica, 4);
    assert!(replica.fetches.is_empty(), "too old");
    answer(&mut replica, 5);
    answer(&mut replica, 6);
    let Some(Effect::Fetch { fetch, kind, .. }) = replica.fetches.pop_front() else { panic!() };
    assert_eq!(kind, FetchKind::Checkpoint { decree: Decree(5), size: 9, promised: ballot(4, 1) });
    assert!(replica.fetches.is_empty(), "one copy at a time");
    let outcome = FetchOutcome::CheckpointCopied { decree: Decree(5), size: 9 };
    replica.give(vec![Event::FetchEnded { fetch, outcome }]);
    assert_eq!(replica.engine.role(), Role::Primary, "it remains primary");
    assert!(matches!(replica.applied.last(), Some(Apply::StateCopied { decree: Decree(5) })));
    assert_eq!(replica.engine.status().log_range.checkpointed_decree, Decree(5));
}

#[test]
fn a_primary_with_damaged_files_needs_a_checkpoint_until_it_has_copied_one() {
    let mut replica = TestReplica::primary(|_| {});
    assert!(!replica.engine.is_replacing_files());
    replica.give(vec![Event::FilesDamaged]);
    replica.replicate(1, long());
    replica.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 2)));
    assert!(replica.engine.is_replacing_files());
    assert_eq!(replica.engine.status().copy_at, Some(Decree(5)));
    let held = replica.engine.status().accepted;
    let Message::StatusResponse(response) = status_response(at(4, 2, 2), held, 2, 0) else { unreachable!() };
    let log = LogRange { checkpointed_decree: Decree(5), checkpoint_size: 9, ..response.log };
    replica.receive(2, Message::StatusResponse(StatusResponse { log, ..response }));
    let Some(Effect::Fetch { fetch, .. }) = replica.fetches.pop_front() else { panic!() };
    let outcome = FetchOutcome::CheckpointCopied { decree: Decree(5), size: 9 };
    replica.give(vec![Event::FetchEnded { fetch, outcome }]);
    assert!(!replica.engine.is_replacing_files());
}

/// The application asks for checkpoints faster than the secondaries save them [XFER-30].
#[test]
fn a_later_request_does_not_postpone_the_copy_for_an_earlier_one() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, long());
    replica.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 2)));
    replica.give(vec![Event::CopyCheckpoint(Decree(4)), Event::CopyCheckpoint(Decree(5))]);
    for (offered, copies, wanted) in
        [(3, false, Some(5)), (4, true, Some(5)), (4, false, Some(5)), (5, true, None)]
    {
        let held = replica.engine.status().accepted;
        let Message::StatusResponse(response) = status_response(at(4, 2, 2), held, 2, 0) else {
            unreachable!()
        };
        let log = LogRange { checkpointed_decree: Decree(offered), checkpoint_size: 9, ..response.log };
        replica.receive(2, Message::StatusResponse(StatusResponse { log, ..response }));
        assert_eq!(replica.fetches.len(), usize::from(copies), "checkpoint {offered}");
        if let Some(Effect::Fetch { fetch, .. }) = replica.fetches.pop_front() {
            let outcome = FetchOutcome::CheckpointCopied { decree: Decree(offered), size: 9 };
            replica.give(vec![Event::FetchEnded { fetch, outcome }]);
        }
        assert_eq!(replica.engine.status().copy_at, wanted.map(Decree));
    }
}

/// After a failed copy, the next vote requests it again [XFER-30].
#[test]
fn a_failed_background_copy_is_asked_for_again() {
    let mut replica = TestReplica::primary(|settings| settings.max_log_len = 1000);
    replica.replicate(1, long());
    assert_eq!(replica.engine.status().copy_at, Some(Decree(5)));
    replica.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 2)));
    let held = replica.engine.status().accepted;
    let Message::StatusResponse(response) = status_response(at(4, 2, 2), held, 2, 0) else { unreachable!() };
    let log = LogRange { checkpointed_decree: Decree(5), checkpoint_size: 9, ..response.log };
    replica.receive(2, Message::StatusResponse(StatusResponse { log, ..response }));
    let Some(Effect::Fetch { fetch, .. }) = replica.fetches.pop_front() else { panic!() };
    replica.give(vec![Event::FetchEnded { fetch, outcome: FetchOutcome::CheckpointFailed }]);
    assert_eq!(replica.engine.status().copy_at, None);
    replica.replicate(2, long());
    assert_eq!(replica.engine.status().copy_at, Some(Decree(6)));
}

/// While copies fail, the pauses grow, another source is preferred, and a primary with too many log files
/// saves a checkpoint itself [HARD-390].
#[test]
fn a_primary_whose_copies_fail_pauses_and_saves_itself() {
    let mut replica = TestReplica::primary(|settings| settings.max_log_len = 1000);
    let answer = |replica: &mut TestReplica| {
        let held = replica.engine.status().accepted;
        replica.receive(2, Message::VoteAccepted(header(held, 2)));
    };
    let propose = |replica: &mut TestReplica| {
        replica.replicate(1, long());
        answer(replica);
    };
    // Heartbeats get their majority.
    let wait = |replica: &mut TestReplica, millis: u64| {
        for _ in 0..millis / 100 {
            replica.wait(Duration::from_millis(100));
            answer(replica);
        }
    };
    let offer = |replica: &mut TestReplica, from: u64| {
        let held = replica.engine.status().accepted;
        let Message::StatusResponse(response) = status_response(at(4, 2, from), held, from, 0) else {
            unreachable!()
        };
        let log = LogRange { checkpointed_decree: Decree(1000), checkpoint_size: 9, ..response.log };
        replica.receive(from, Message::StatusResponse(StatusResponse { log, ..response }));
        let Some(Effect::Fetch { fetch, .. }) = replica.fetches.pop_front() else { return false };
        replica.give(vec![Event::FetchEnded { fetch, outcome: FetchOutcome::CheckpointFailed }]);
        true
    };
    propose(&mut replica);
    assert!(offer(&mut replica, 2));
    // The query interval is 5 s.
    for (source, pause) in [(3, 5), (2, 10), (3, 20)] {
        propose(&mut replica);
        assert!(!offer(&mut replica, source), "not at once");
        wait(&mut replica, pause * 1000 - 100);
        assert!(!offer(&mut replica, source), "not within {pause} s");
        wait(&mut replica, 200);
        assert!(!offer(&mut replica, 5 - source), "the other one is asked first");
        assert!(offer(&mut replica, source));
    }
    assert!(saves(&replica).is_empty());
    (0..10).for_each(|_| propose(&mut replica));
    assert_eq!(saves(&replica).len(), 1);
}

/// If a request asks for a checkpoint, it holds the state after exactly that decree, on a primary
/// too [SCN-44] [XFER-35] [PROTO-139] [XFER-31].
#[test]
fn a_requested_save_is_taken_at_its_decree() {
    let mut replica = TestReplica::primary(|_| {});
    replica.execute(5, true);
    assert!(saves(&replica).is_empty(), "there is no vote of decree 6 yet");
    replica.hold_execution = true;
    replica.replicate(1, "a");
    let [save] = saves(&replica)[..] else { panic!() };
    assert_eq!((save.at, save.next_vote.as_ref().map(|vote| vote.decree())), (Decree(5), Some(Decree(6))));
    done(&mut replica, 5);

    // Later decrees have passed meanwhile, so the next vote is the first one in the execution queue.
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.hold_execution = true;
    for decree in 6..=9 {
        accept(&mut replica, decree);
    }
    replica.execute(6, true);
    let [save] = saves(&replica)[..] else { panic!() };
    assert_eq!((save.at, save.next_vote.is_none()), (Decree(6), true));
}

/// A second save of the decree would come too late: the application has taken the first one for its
/// answer [XFER-35].
#[test]
fn a_save_that_crosses_a_request_answers_it() {
    let mut replica = small_logs(settings(1));
    replica.hold_execution = true;
    accept(&mut replica, 6);
    accept(&mut replica, 7);
    let at = saves(&replica)[0].at;
    replica.execute(at.0, true);
    assert_eq!(saves(&replica).len(), 1);
    assert!(matches!(replica.applied.last(), Some(Apply::Release { decree }) if *decree == at));
}

/// A save that the application refuses or forbids remains pending until it is allowed. Execution continues
/// [SCN-45] [XFER-38] [XFER-39].
#[test]
fn a_refused_save_waits_until_it_is_allowed() {
    let mut replica = small_logs(settings(1));
    accept(&mut replica, 6);
    assert_eq!(saves(&replica).len(), 0);
    accept(&mut replica, 7);
    assert_eq!(saves(&replica).len(), 1);
    replica.give(vec![Event::Saved(SaveOutcome::Refused)]);
    for decree in 8..=12 {
        accept(&mut replica, decree);
    }
    assert_eq!(saves(&replica).len(), 1);
    assert_eq!(replica.engine.status().save_at, Some(Decree(6)));
    replica.command(Command::AllowSaveState(true));
    assert_eq!(saves(&replica).last().unwrap().at, Decree(11), "at the state of that moment");

    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.command(Command::AllowSaveState(false));
    accept(&mut replica, 6);
    replica.execute(5, true);
    assert!(saves(&replica).is_empty());
    assert!(replica.applied.iter().any(|apply| matches!(apply, Apply::Release { decree: Decree(5) })));
    replica.command(Command::AllowSaveState(true));
    assert_eq!(saves(&replica).len(), 1);
}

/// A decree asks for a checkpoint that is being saved anyway, and the next one is due as soon as that is
/// done. The application must not wait for the next one, because it has to execute further decrees
/// first [XFER-35].
#[test]
fn a_later_checkpoint_does_not_hold_the_application() {
    let mut replica = small_logs(settings(1));
    let mut next = 6;
    while saves(&replica).is_empty() {
        accept(&mut replica, next);
        next += 1;
    }
    let decree = saves(&replica)[0].at;
    let mut inputs = vec![
        Event::Executed { decree, save_state: true },
        Event::Saved(SaveOutcome::Done { decree, size: 500 }),
    ];
    let message = |decree| Message::Vote(vote(at(decree, 2, 2), 2, long()));
    inputs
        .extend((next..next + 4).map(|decree| Event::Message { from: origin(2), message: message(decree) }));
    replica.give(inputs);
    assert!(
        replica.applied.iter().any(|apply| matches!(apply, Apply::Release { decree: of } if *of == decree))
    );
    assert!(saves(&replica)[1].at > decree, "the later checkpoint is saved too");
}

/// After a failed save, the log files are kept, and the save is tried again after a minute [HARD-361]
/// [HARD-362].
#[test]
fn a_failed_save_is_tried_again() {
    let mut replica = small_logs(settings(1));
    for decree in 6..=8 {
        accept(&mut replica, decree);
    }
    replica.give(vec![Event::Saved(SaveOutcome::Failed)]);
    accept(&mut replica, 9);
    assert_eq!((saves(&replica).len(), replica.cleanups.len()), (1, 0));
    replica.now = replica.now + Duration::from_secs(61);
    accept(&mut replica, 10);
    assert_eq!(saves(&replica).len(), 2);
}

/// The minute after a failed save ends while no save is possible. The loop sleeps until one is.
#[test]
fn a_retry_that_has_to_wait_does_not_keep_the_loop_busy() {
    let mut replica = small_logs(settings(1));
    for decree in 6..=8 {
        accept(&mut replica, decree);
    }
    replica.give(vec![Event::Saved(SaveOutcome::Failed)]);
    replica.command(Command::AllowSaveState(false));
    replica.now = replica.now + Duration::from_secs(61);
    accept(&mut replica, 9);
    assert!(replica.engine.deadline().is_some_and(|at| at > replica.now));
    replica.command(Command::AllowSaveState(true));
    assert_eq!(saves(&replica).len(), 2);
}

/// An election cancels an automatic save that has not started, but not one that the application requested
/// [XFER-40].
#[test]
fn an_election_cancels_automatic_saves_only() {
    for requested in [false, true] {
        let mut replica = small_logs(settings(1));
        replica.command(Command::AllowSaveState(false));
        for decree in 6..=8 {
            accept(&mut replica, decree);
        }
        if requested {
            replica.execute(7, true);
        }
        let at = if requested { 7 } else { 6 };
        assert_eq!(replica.engine.status().save_at, Some(Decree(at)));
        replica.command(Command::AttemptPromotion);
        let held = replica.engine.status().accepted;
        replica.receive(2, status_response(held, held, 2, 0));
        assert_eq!(replica.engine.role(), Role::Preparing);
        assert_eq!(replica.engine.status().save_at, requested.then_some(Decree(7)));
    }
}

/// The save has either awaited its turn, or has failed and awaits its retry [XFER-40].
#[test]
fn a_new_primary_copies_the_checkpoint_that_it_was_ordered_to_save() {
    for saves_in_turn in [true, false] {
        let parameters = Parameters { saves_in_turn, ..settings(1) };
        let mut replica = TestReplica::secondary_with(parameters, at(5, 3, 2), ballot(3, 2));
        replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(2), size: 500 }));
        replica.give(vec![Event::SaveCheckpoint(Decree(4))]);
        if !saves_in_turn {
            replica.give(vec![Event::Saved(SaveOutcome::Failed)]);
        }
        replica.become_primary();
        replica.replicate(1, long());
        assert_eq!(saves(&replica).len(), usize::from(!saves_in_turn));
        assert_eq!(replica.engine.status().copy_at, Some(Decree(4)));
        replica.give(vec![Event::SaveCheckpoint(Decree(4))]);
        assert_eq!(replica.engine.status().saving, saves_in_turn, "a new order waits only for the retry");
    }
}

/// A time-based checkpoint starts a log file when it is due, but only with the next vote [XFER-32] [STOR-23]
/// [STOR-25].
#[test]
fn checkpoints_are_due_by_time() {
    let timed = Parameters { max_checkpoint_interval: Duration::from_secs(100), ..settings(1) };
    let disk = crate::engine::Recovered {
        checkpoint: Some(CheckpointInfo { decree: Decree(4), size: 1 }),
        ..recovered(&configuration(1..=3), at(5, 2, 2), ballot(2, 2))
    };
    let mut replica = TestReplica::new(timed, disk, 1);
    replica.receive(2, status_response(at(5, 2, 2), at(5, 2, 2), 2, 0));
    accept(&mut replica, 6);
    replica.now = replica.now + Duration::from_secs(49);
    accept(&mut replica, 7);
    assert_eq!(replica.new_logs, [], "not before half the interval");
    replica.now = replica.now + Duration::from_secs(102);
    assert_eq!(replica.new_logs, []);
    accept(&mut replica, 8);
    assert_eq!(replica.new_logs, [Decree(8)]);
    assert_eq!(saves(&replica)[0].at, Decree(7));
    done(&mut replica, 7);
    replica.now = replica.now + Duration::from_secs(79);
    accept(&mut replica, 9);
    assert_eq!(replica.new_logs.len(), 1);
    replica.now = replica.now + Duration::from_secs(42);
    accept(&mut replica, 10);
    assert_eq!(replica.new_logs.len(), 2);
}

/// A checkpoint that the application has copied is offered at once, even if it is ahead of this replica
/// [XFER-27].
#[test]
fn an_installed_checkpoint_is_offered() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(50), size: 7 }));
    let range = replica.engine.status().log_range;
    assert_eq!((range.checkpointed_decree, range.checkpoint_size), (Decree(50), 7));
    replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(40), size: 7 }));
    assert_eq!(replica.engine.status().log_range.checkpointed_decree, Decree(50), "never backwards");
}

/// Decrees that are not executed yet remain in the log, however far ahead a copied checkpoint is [XFER-42]
/// [STOR-57].
#[test]
fn a_checkpoint_ahead_leaves_the_logs_of_execution() {
    let mut replica = small_logs(settings(1));
    replica.hold_execution = true;
    (6..=12).for_each(|decree| accept(&mut replica, decree));
    assert!(replica.new_logs.len() >= 2, "{:?}", replica.new_logs);
    assert_eq!((replica.engine.status().executed, replica.engine.status().passed), (Decree(4), Decree(11)));
    replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(50), size: 7 }));
    assert_eq!(replica.cleanups, [Decree::ZERO], "decree 5 is read back from the first log");
    (5..=11).for_each(|decree| replica.execute(decree, false));
    replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(51), size: 7 }));
    assert_eq!(replica.cleanups.last(), replica.new_logs.last());
}

/// Directly after a configuration change, the next vote of a checkpoint is the empty vote that is never
/// logged, with its checksum [HARD-339] [HARD-44] [HARD-31].
#[test]
fn a_placeholder_is_a_next_vote() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.command(Command::AllowSaveState(false));
    let content = crate::wire::VoteContent {
        reconfiguration: Some(super::harness::members([1, 2, 3])),
        ..Default::default()
    };
    let change = crate::wire::Vote::new(header(at(6, 2, 2), 2), &content).unwrap();
    replica.receive(2, Message::Vote(change));
    replica.execute(5, true);
    replica.receive(2, Message::ReconfigurationDecision(header(at(6, 2, 2), 2)));
    replica.command(Command::AllowSaveState(true));
    let save = saves(&replica).pop().unwrap();
    let next = save.next_vote.as_ref().unwrap();
    assert_eq!((save.at, next.decree(), next.ballot().id), (Decree(6), Decree(7), 0));
    assert!(next.checksum_is_valid());
    assert_eq!((save.configuration.number, save.configuration.initial_decree), (2, Decree(7)));
}
