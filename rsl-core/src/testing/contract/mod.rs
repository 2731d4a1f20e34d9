//! Checks the clauses of an application's contract, on copies of it that have no replica and no network.
//!
//! First, batches of commands are applied without faults, and the results are recorded. Each check then
//! replays those batches with one kind of disturbance, so that any difference has only one possible cause.
//!
//! | file | job |
//! |---|---|
//! | `subject` | one copy of the application, with its directory |
//! | `recording` | the batches, their results, and the comparison of another run with them |
//! | `determinism` | plain repeats, also at a later moment |
//! | `loads` | `save`, `snapshot`, `load`, and the alarm after them |
//! | `history` | a run in a file, for another process or build |
//! | `crashes` | restarts and crashes of a store |
//! | `files` | the files of a store, as a crash would leave them |

mod crashes;
mod determinism;
mod files;
mod history;
mod loads;
mod recording;
mod subject;

use std::fmt::Debug;

use super::Flaw;
use crate::replicated::{Codec, Replicable};
pub(super) use history::{View, check_history, record_history, record_views};
pub(super) use recording::COMMANDS;
use recording::Recording;
pub(super) use subject::Origin;

/// Returns the first rule of the contract that the application breaks. `commands` must hold [`COMMANDS`]
/// commands.
pub(super) fn check<A: Replicable, V: PartialEq + Debug>(
    origin: &Origin<A>,
    commands: &[A::Command],
    view: &dyn Fn(&A) -> V,
) -> Result<(), Flaw> {
    let commands = encoded(commands);
    let recording = Recording::new(origin, &commands, view)?;
    recording.repeat_at_once()?;
    let before_alarm = recording.record_just_before_alarm()?;
    let result = disturb(&recording);
    // An application that reads a clock or makes a rare random choice can fail any of the checks. So test for
    // such nondeterminism before reporting another flaw, and replay more often if a check has failed.
    let repeats = if result.is_ok() { 1 } else { 4 };
    for _ in 0..repeats {
        recording.repeat_later()?;
    }
    if let Some(before_alarm) = &before_alarm {
        before_alarm.repeat_later()?;
    }
    result
}

fn encoded(commands: &[impl Codec]) -> Vec<Vec<u8>> {
    let encode = |command| {
        let mut bytes = Vec::new();
        Codec::encode(command, &mut bytes)
            .unwrap_or_else(|error| panic!("a command cannot be encoded: {error}"));
        bytes
    };
    commands.iter().map(encode).collect()
}

/// Runs the checks that replay the recorded batches with a disturbance, such as a load or a crash. The order
/// matters: each check relies on what the earlier checks have verified.
fn disturb<A: Replicable, V: PartialEq + Debug>(recording: &Recording<'_, A, V>) -> Result<(), Flaw> {
    recording.check_pauses()?;
    recording.check_load()?;
    recording.check_snapshot()?;
    // Only a state on disk has notes, and a store that can crash.
    if recording.origin.note.is_some() {
        recording.check_restart()?;
        recording.check_load_into_used_store()?;
        recording.check_sync()?;
        recording.check_interrupted_load()?;
        recording.check_unfinished_batches()?;
        recording.check_crashes()?;
    }
    Ok(())
}
