//! Writes of metadata: the small files in which a member directory records its own state [HARD-395].
//!
//! The event loop never blocks on a file. The log writer writes the metadata before the log records from the
//! same loop iteration. Outgoing messages are held back until the metadata is durable.

use std::{io, mem};

use crate::engine::{Engine, Limits, Recovered};
use crate::files::Files;
use crate::format::{Promise, Repairs};
use crate::node::Action;
use crate::types::Position;

/// A change to one of the metadata files in the member directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataWrite {
    /// Removes the marker file of `rsl vouch` after its use, so that it cannot also apply to a later loss of
    /// data.
    ForgetVouch,
    /// Records that the member has lost its history up to this position. `None` clears the record.
    Returning(Option<Position>),
    /// The member has lost all of its history, and is joining another set.
    ForgetHistory,
    /// Records that the member has fetched all log entries that it had lost.
    Relearned,
    /// Writes the identity file, because the following actions depend on its new contents.
    Identity,
    /// Rewrites the metadata files, because they may have been deleted together with other files.
    Renew,
    /// Persists the repairs that operators have requested: the commands to skip, and any repair that is still
    /// pending.
    Repairs(Repairs),
}

impl MetadataWrite {
    /// Makes the change durable. The replica has to stop if that fails.
    pub(crate) fn write(self, files: &Files) -> io::Result<()> {
        let directory = files.directory();
        match self {
            MetadataWrite::ForgetVouch if directory.is_vouched() => directory.forget_vouch(),
            MetadataWrite::ForgetVouch => Ok(()),
            MetadataWrite::ForgetHistory => directory.forget_history(),
            MetadataWrite::Returning(mark) => directory.keep_return_mark(mark),
            MetadataWrite::Relearned => directory.finish_relearning(),
            MetadataWrite::Identity => files.write_identity(),
            MetadataWrite::Repairs(repairs) => directory.write_repairs(&repairs),
            MetadataWrite::Renew => {
                // Ignore a failure. No pending action depends on these files, and the replica must keep
                // running until it has saved its state.
                if let Err(error) = directory.renew_marks().and_then(|()| files.write_identity()) {
                    tracing::debug!(%error, "the small files cannot be written again");
                }
                Ok(())
            }
        }
    }
}

/// Tracks the contents of the directory's metadata files, and the pending writes to them.
#[derive(Debug, Default)]
pub(crate) struct DirectoryMetadata {
    /// The stored marker which says that this member has lost data, and is returning to its set. It is the
    /// value of the last `MetadataWrite::Returning`, or the one that was found at startup.
    return_mark: Option<Position>,
    /// An operator has run `rsl vouch`, so that the member may vote without proof that it has lost nothing.
    pub(crate) is_vouched: bool,
    /// True if the `rsl vouch` marker file was consumed after the last directory check began. That check's
    /// result may then be stale.
    pub(crate) has_used_vouch: bool,
    /// `MetadataWrite::Relearned` has been scheduled since startup.
    has_relearned: bool,
    /// The writes to include in the next batch.
    next_batch: Vec<MetadataWrite>,
    /// The number of scheduled writes that are not durable yet.
    unwritten: usize,
    /// The actions that wait for those writes. Beyond a limit, messages and observations are dropped.
    held: Vec<Action>,
    limits: Limits,
}

impl DirectoryMetadata {
    pub(crate) fn new(recovered: &Recovered, limits: Limits) -> DirectoryMetadata {
        // `relearn` may also be an ordinary log position, which is no such marker.
        let return_mark = recovered.relearn.filter(|mark| Promise::lost_in(*mark).is_some());
        DirectoryMetadata { return_mark, limits, ..DirectoryMetadata::default() }
    }

    pub(crate) fn order(&mut self, write: MetadataWrite) {
        self.next_batch.push(write);
        self.unwritten += 1;
    }

    pub(crate) const fn is_due(&self) -> bool {
        !self.next_batch.is_empty()
    }

    pub(crate) const fn is_unwritten(&self) -> bool {
        self.unwritten > 0
    }

    pub(crate) fn take_due(&mut self) -> Vec<MetadataWrite> {
        mem::take(&mut self.next_batch)
    }

    pub(crate) const fn written(&mut self, count: usize) {
        self.unwritten -= count;
    }

    /// Removes from `actions` those that must wait for pending metadata writes. Once all writes are durable,
    /// reinserts them at the front of `actions`.
    pub(crate) fn hold(&mut self, actions: &mut Vec<Action>) {
        if self.unwritten > 0 {
            for action in actions.extract_if(.., |action| action.waits_for_metadata()) {
                let is_losable = matches!(action, Action::Send(..) | Action::Flush | Action::Observe(_));
                let is_repeated_flush =
                    matches!((self.held.last(), &action), (Some(Action::Flush), Action::Flush));
                let is_full = self.held.len() >= self.limits.held_messages;
                let is_dropped = is_repeated_flush || (is_full && is_losable);
                if !is_dropped {
                    self.held.push(action);
                }
            }
        } else if !self.held.is_empty() {
            actions.splice(..0, self.held.drain(..).chain([Action::Flush]));
        }
    }

    /// Schedules the writes that persist whether this member may vote. These writes must finish before the
    /// replica logs a fetched record or votes. `mark` is the engine's present `return_mark`, and
    /// `must_relearn` is true while the member may not vote.
    pub(crate) fn update(&mut self, mark: Option<Position>, must_relearn: bool) {
        let has_returned = mark.is_none() && self.return_mark.is_some();
        let has_vouch_taken_effect = self.is_vouched && !must_relearn;
        if has_returned || has_vouch_taken_effect {
            self.order(MetadataWrite::ForgetVouch);
            self.is_vouched = false;
            self.has_used_vouch = true;
        }
        if mark != self.return_mark {
            self.order(MetadataWrite::Returning(mark));
            self.return_mark = mark;
        }
        if !self.has_relearned && !must_relearn {
            self.order(MetadataWrite::Relearned);
            self.has_relearned = true;
        }
    }

    pub(crate) fn check_invariants(&self, core: &Engine) {
        assert!(!self.is_due(), "metadata is written with the records of its turn [HARD-395]");
        assert!(self.is_unwritten() || self.held.is_empty(), "actions wait only for a pending write");
        let messages = self.held.iter().filter(|action| matches!(action, Action::Send(..)));
        assert!(messages.count() <= self.limits.held_messages, "the held messages keep their limit");
        assert!(self.return_mark == core.return_mark(), "the directory records a known loss [HARD-395]");
        assert!(self.has_relearned || core.must_relearn(), "the directory records its right to vote");
        assert!(!self.is_vouched || core.must_relearn(), "an operator's word counts once [HARD-395]");
    }
}
