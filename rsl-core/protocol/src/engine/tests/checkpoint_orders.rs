//! The checkpoints that an operator orders, and those that replace a damaged one.

use std::time::Duration;

use super::harness::{TestReplica, at, ballot, header, settings, status_response};
use crate::engine::{CheckpointInfo, Command, Event, Parameters, Role, SaveOutcome};
use crate::types::Decree;
use crate::wire::{Heartbeat, LogRange, Named};

fn with_checkpoint(decree: u64, saves_in_turn: bool) -> TestReplica {
    let parameters = Parameters { saves_in_turn, ..settings(1) };
    let mut replica = TestReplica::secondary_with(parameters, at(5, 3, 2), ballot(3, 2));
    replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(decree), size: 500 }));
    replica
}

/// [XFER-57]
#[test]
fn only_an_operator_under_a_live_primary_ends_the_wait_for_the_turn() {
    let saves_after = |order: fn(Decree) -> Event, has_primary: bool| {
        let mut replica = with_checkpoint(2, true);
        (0..20).find(|_| {
            replica.give(vec![order(Decree(4))]);
            let heartbeat = Heartbeat {
                at: replica.now,
                accepted: Decree(5),
                chosen: Decree::ZERO,
                fence: Decree::ZERO,
                asks_for_lease: false,
                may_save: false,
            };
            if has_primary || replica.engine.subscription.last_heartbeat(&replica.engine.cx).is_none() {
                replica.receive(2, Named::Heartbeat(header(at(5, 3, 2), 2), heartbeat).into());
            }
            replica.now = replica.now + Duration::from_secs(1);
            replica.engine.status().saving
        })
    };
    assert_eq!(saves_after(Event::OrderCheckpoint, true), Some(5));
    assert_eq!(saves_after(Event::OrderCheckpoint, false), None);
    assert_eq!(saves_after(Event::SaveCheckpoint, true), None);
}

const OLDER: LogRange =
    LogRange { min_decree_in_log: Decree(3), checkpointed_decree: Decree(2), checkpoint_size: 400 };

/// [XFER-56]
#[test]
fn a_secondary_saves_a_damaged_checkpoint_again() {
    let offered = |replica: &TestReplica| replica.engine.checkpoints.offered(&replica.engine.cx);
    let mut replica = with_checkpoint(4, false);
    replica.give(vec![Event::Substitutes(Some(OLDER))]);
    assert_eq!(offered(&replica), OLDER);
    assert!(replica.engine.status().saving);
    replica.give(vec![Event::Saved(SaveOutcome::Done { decree: Decree(4), size: 600 })]);
    assert_eq!(offered(&replica).checkpointed_decree, Decree(4));
    assert_eq!(offered(&replica).checkpoint_size, 600);
    assert!(!replica.engine.status().saving);
}

/// [XFER-56]
#[test]
fn a_primary_copies_a_damaged_checkpoint_again() {
    let mut replica = with_checkpoint(4, false);
    replica.become_primary();
    replica.give(vec![Event::Substitutes(Some(OLDER))]);
    assert_eq!(replica.engine.status().copy_at, Some(Decree(4)));
    assert!(replica.engine.is_replacing_files() && !replica.engine.status().saving);
}

/// The member whose promise it needs may be waiting for this checkpoint [XFER-56].
#[test]
fn a_candidate_saves_a_damaged_checkpoint_again() {
    let mut replica = with_checkpoint(4, true);
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(at(5, 3, 2), at(5, 3, 2), 2, 0));
    replica.give(vec![Event::Substitutes(Some(OLDER))]);
    assert_eq!(replica.engine.role(), Role::Preparing);
    assert!(replica.engine.status().saving);
}

/// Its state may hold changes that are not committed [V7-42] [XFER-56].
#[test]
fn a_primary_that_prepares_again_does_not_save_a_damaged_checkpoint() {
    let mut replica = with_checkpoint(4, false);
    replica.become_primary();
    replica.engine.prepare();
    replica.give(vec![Event::Substitutes(Some(OLDER))]);
    assert_eq!(replica.engine.role(), Role::Preparing);
    assert!(!replica.engine.status().saving);
}
