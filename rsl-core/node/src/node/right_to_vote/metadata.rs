//! Writes of metadata: the small files in which a member directory records its own state [HARD-395].
//!
//! The loop waits for no file. The log's writer writes metadata before the records of its turn, and messages wait until it is durable.

use std::{io, mem};

use crate::engine::{Limits, Recovered};
use crate::files::Files;
use crate::format::{Promise, Repairs};
use crate::node::Action;
use crate::types::Position;

/// A change of one of the directory's small files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataWrite {
    /// Removes the marker file of `rsl vouch` after its use, so that it cannot also apply to a later loss of data.
    ForgetVouch,
    /// Records that the member has lost its history up to this position. `None` clears the record.
    Returning(Option<Position>),
    /// The member has lost all of its history, and is joining another set.
    ForgetHistory,
    /// The member has no more lost log entries to fetch again.
    Relearned,
    /// Writes the identity file, because the following actions depend on its new contents.
    Identity,
    /// Writes the small files again, because they may have been deleted with other files.
    Renew,
    /// Writes these contents to the repairs file.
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
                // A failure is ignored: nothing depends on these files, and the replica must run until it has saved its state.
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
    return_mark: Option<Position>,
    pub(crate) is_vouched: bool,
    /// True if the `rsl vouch` marker file was consumed after the last directory check began. That check's result may then be stale.
    pub(crate) has_used_vouch: bool,
    has_relearned: bool,
    /// The writes to include in the next batch.
    due: Vec<MetadataWrite>,
    /// The number of scheduled writes that are not durable yet.
    unwritten: usize,
    held: Vec<Action>,
    limits: Limits,
}

impl DirectoryMetadata {
    pub(crate) fn new(recovered: &Recovered, limits: Limits) -> DirectoryMetadata {
        let return_mark = recovered.relearn.filter(|mark| Promise::lost_in(*mark).is_some());
        DirectoryMetadata { return_mark, limits, ..DirectoryMetadata::default() }
    }

    pub(crate) fn order(&mut self, write: MetadataWrite) {
        self.due.push(write);
        self.unwritten += 1;
    }

    pub(crate) const fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) const fn is_unwritten(&self) -> bool {
        self.unwritten > 0
    }

    pub(crate) fn take_due(&mut self) -> Vec<MetadataWrite> {
        mem::take(&mut self.due)
    }

    pub(crate) const fn written(&mut self, count: usize) {
        self.unwritten -= count;
    }

    /// Holds back the actions that have to wait for metadata. Once all writes are durable, puts the held actions first.
    pub(crate) fn hold(&mut self, actions: &mut Vec<Action>) {
        if self.unwritten > 0 {
            for action in actions.extract_if(.., |action| action.waits_for_metadata()) {
                let is_losable = matches!(action, Action::Send(..) | Action::Flush | Action::Observe(_));
                let is_repeated = matches!((self.held.last(), &action), (Some(Action::Flush), Action::Flush));
                if !is_repeated && (self.held.len() < self.limits.held_messages || !is_losable) {
                    self.held.push(action);
                }
            }
        } else if !self.held.is_empty() {
            actions.splice(..0, self.held.drain(..).chain([Action::Flush]));
        }
    }

    /// Schedules the writes that persist whether this member may vote. These writes must finish before the replica logs a fetched record or
    /// votes.
    pub(crate) fn update(&mut self, mark: Option<Position>, must_relearn: bool) {
        let has_ended = mark.is_none() && self.return_mark.is_some();
        if has_ended || (self.is_vouched && !must_relearn) {
            self.order(MetadataWrite::ForgetVouch);
            (self.is_vouched, self.has_used_vouch) = (false, true);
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
}
