//! What the directory says about its right to vote: its mark, and an operator's word [HARD-395].

use std::time::Duration;

use super::Action;
use crate::engine::{Consensus, Event, StopReason};
use crate::files::Files;
use crate::format::Repairs;
use crate::storage::Directory;
use crate::types::{Instant, Position};

/// How often a replica that may not vote looks whether an operator has vouched for it.
const VOUCH_INTERVAL: Duration = Duration::from_millis(500);

/// A change of what the directory says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The operator's word is used up. It must not count for a later loss.
    ForgetVouch,
    /// The directory lacks its history up to this position, or lacks nothing.
    Returning(Option<Position>),
    /// No vote has to be learned again.
    Relearned,
    /// The identity file has new contents, on which the next actions depend.
    Identity,
    /// Files were deleted, so the small ones may be missing too.
    Renew,
    /// The repairs file has these contents.
    Repairs(Repairs),
}

impl Mark {
    /// Makes it durable.
    ///
    /// # Errors
    /// When the disk fails. The replica has to stop for this reason.
    pub fn write(self, files: &Files) -> Result<(), StopReason> {
        let directory = files.directory();
        let written = match self {
            Mark::ForgetVouch => directory.forget_vouch(),
            Mark::Returning(mark) => directory.keep_return_mark(mark),
            Mark::Relearned => directory.finish_relearning(),
            Mark::Identity => files.write_identity(),
            Mark::Repairs(repairs) => directory.write_repairs(&repairs),
            Mark::Renew => {
                // Nothing waits for them, and the replica has to live until it has saved its state.
                if let Err(error) = directory.renew_marks().and_then(|()| files.write_identity()) {
                    tracing::debug!(%error, "the small files cannot be written again");
                }
                Ok(())
            }
        };
        written.map_err(|error| StopReason::LogFailed(error.to_string()))
    }
}

/// What the directory contains.
#[derive(Debug)]
pub(super) struct Marks {
    return_mark: Option<Position>,
    pub(super) is_vouched: bool,
    has_relearned: bool,
    /// When the node has last looked for an operator's word. `None` before the first turn.
    looked_at: Option<Instant>,
}

impl Marks {
    pub(super) const fn new(return_mark: Option<Position>) -> Marks {
        Marks { return_mark, is_vouched: false, has_relearned: false, looked_at: None }
    }

    /// The event for the engine, if an operator has vouched for the directory. The first turn always looks, so that a word for a
    /// sound directory is removed.
    pub(super) fn look_for_vouch(
        &mut self,
        now: Instant,
        (core, is_adrift): (&impl Consensus, bool),
        directory: &Directory,
    ) -> Option<Event> {
        let is_due = |at| (is_adrift || core.must_relearn()) && now.since(at) >= VOUCH_INTERVAL;
        if self.is_vouched || !self.looked_at.is_none_or(is_due) {
            return None;
        }
        self.looked_at = Some(now);
        self.is_vouched = directory.is_vouched();
        (self.is_vouched && core.must_relearn()).then(|| {
            tracing::warn!(
                "an operator has vouched for this directory: it votes although it may lack something"
            );
            Event::Vouched
        })
    }

    /// Has the directory say what the engine knows. This must happen before the replica writes what it learns, and before it votes.
    pub(super) fn update(&mut self, core: &impl Consensus, directory: &Directory, actions: &mut Vec<Action>) {
        let mark = core.return_mark();
        let has_ended = mark.is_none() && self.return_mark.is_some();
        let is_used = self.is_vouched && !core.must_relearn();
        if is_used || (has_ended && directory.is_vouched()) {
            actions.push(Action::Mark(Mark::ForgetVouch));
            self.is_vouched = false;
        }
        if mark != self.return_mark {
            actions.push(Action::Mark(Mark::Returning(mark)));
            self.return_mark = mark;
        }
        if !self.has_relearned && !core.must_relearn() {
            actions.push(Action::Mark(Mark::Relearned));
            self.has_relearned = true;
        }
    }
}
