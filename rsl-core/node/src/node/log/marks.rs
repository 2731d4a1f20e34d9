//! What the directory says about itself in its small files [HARD-395].
//!
//! The loop waits for no file. A change goes to the writer of the log, before the records of its turn, and the messages wait for it.

use std::{io, mem};

use crate::engine::Consensus;
use crate::files::Files;
use crate::format::Repairs;
use crate::node::Action;
use crate::types::Position;

/// While a disk hangs, so many actions wait at most. Further messages are dropped, as the network may do.
const MAX_HELD: usize = 1024;

/// A change of what the directory says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The operator's word is used up. It must not count for a later loss.
    ForgetVouch,
    /// The directory lacks its history up to this position, or lacks nothing.
    Returning(Option<Position>),
    /// The directory has none of its history, and joins another set.
    ForgetHistory,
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
    /// Makes it durable. The replica has to stop if that fails.
    pub(crate) fn write(self, files: &Files) -> io::Result<()> {
        let directory = files.directory();
        match self {
            Mark::ForgetVouch if directory.is_vouched() => directory.forget_vouch(),
            Mark::ForgetVouch => Ok(()),
            Mark::ForgetHistory => directory.forget_history(),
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
        }
    }
}

/// What the directory contains, and what is on its way there.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    return_mark: Option<Position>,
    pub(crate) is_vouched: bool,
    /// An operator's word has been used up since the last look at the files began, so that look may still have seen it.
    pub(crate) has_used_word: bool,
    has_relearned: bool,
    /// The marks for the next batch, and the number of those that are not durable yet.
    due: Vec<Mark>,
    unwritten: usize,
    held: Vec<Action>,
}

impl Marks {
    pub(crate) fn new(return_mark: Option<Position>) -> Marks {
        Marks { return_mark, ..Marks::default() }
    }

    pub(crate) fn order(&mut self, mark: Mark) {
        self.due.push(mark);
        self.unwritten += 1;
    }

    pub(crate) const fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) const fn are_unwritten(&self) -> bool {
        self.unwritten > 0
    }

    pub(crate) fn take_due(&mut self) -> Vec<Mark> {
        mem::take(&mut self.due)
    }

    pub(crate) const fn written(&mut self, count: usize) {
        self.unwritten -= count;
    }

    /// Keeps the actions back that have to wait for a mark, or puts them first when all marks are durable.
    pub(crate) fn hold(&mut self, actions: &mut Vec<Action>) {
        if self.unwritten > 0 {
            for action in actions.extract_if(.., |action| action.follows_marks()) {
                let is_losable = matches!(action, Action::Send(..) | Action::Flush | Action::Observe(_));
                let is_repeated = matches!((self.held.last(), &action), (Some(Action::Flush), Action::Flush));
                if !is_repeated && (self.held.len() < MAX_HELD || !is_losable) {
                    self.held.push(action);
                }
            }
        } else if !self.held.is_empty() {
            actions.splice(..0, self.held.drain(..).chain([Action::Flush]));
        }
    }

    /// Has the directory say what the engine knows. This must happen before the replica writes what it learns, and before it votes.
    pub(crate) fn update(&mut self, core: &impl Consensus) {
        let mark = core.return_mark();
        let has_ended = mark.is_none() && self.return_mark.is_some();
        if has_ended || (self.is_vouched && !core.must_relearn()) {
            self.order(Mark::ForgetVouch);
            (self.is_vouched, self.has_used_word) = (false, true);
        }
        if mark != self.return_mark {
            self.order(Mark::Returning(mark));
            self.return_mark = mark;
        }
        if !self.has_relearned && !core.must_relearn() {
            self.order(Mark::Relearned);
            self.has_relearned = true;
        }
    }
}
