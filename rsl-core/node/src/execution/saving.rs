//! Saves checkpoints: between two decrees, or beside the execution if the application hands out a snapshot.

use std::io::{self, BufWriter, Write};

use super::{ExecutionDisk, Executor, NextVote, Notification, Performed, Snapshot};
use crate::engine::{Command, Event, SaveOutcome, SaveRequest};
use crate::files::{Saved, Yielding};
use crate::shared::NodeState;
use crate::storage::{SaveAnswer, StoredPosition};
use crate::wire::Vote;

/// A checkpoint that is still to be written from its snapshot.
pub struct SnapshotSave {
    request: SaveRequest,
    next_vote: Vote,
    snapshot: Snapshot,
}

impl Executor<'_> {
    /// Fast reads may run meanwhile, but without a snapshot no decree is executed [XFER-36] [XFER-37].
    pub(super) fn save(
        &self,
        request: SaveRequest,
        head: Option<NextVote>,
        disk: &dyn ExecutionDisk,
    ) -> Performed {
        if !self.state.allows_saving() {
            self.end_save(SaveOutcome::Refused);
            // A permission that has overtaken the refusal still counts.
            if self.state.allows_saving() {
                self.host.post(Event::Command(Command::AllowSaveState(true)), true);
            }
            return Performed::Done;
        }
        match self.next_vote(&request, head, disk).and_then(|next_vote| Ok((next_vote, self.snapshot()?))) {
            Ok((next_vote, Some(snapshot))) => {
                self.state.order.lock().set_saving_snapshot(true);
                self.host.post(Event::SavesAside, true);
                return Performed::Snapshot(Box::new(SnapshotSave { request, next_vote, snapshot }));
            }
            Ok((next_vote, None)) => self.save_here(&request, &next_vote, disk),
            Err(error) => self.give_up_save(&error),
        }
        Performed::Done
    }

    /// Ends a save that cannot begin.
    pub fn give_up_save(&self, error: &io::Error) {
        tracing::error!(at = self.state.progress.executed().0, %error, "cannot save a checkpoint");
        self.end_save(SaveOutcome::Failed);
    }

    /// Writes a checkpoint from its snapshot. Execution may wait for that, so the driver wakes it afterwards.
    pub fn save_snapshot(&self, save: SnapshotSave, disk: &dyn ExecutionDisk) {
        let mut snapshot = Some(save.snapshot);
        let saved = disk.save(&save.request, &save.next_vote, &mut |into| {
            let mut into =
                BufWriter::with_capacity(64 << 10, Yielding(WhileRunning(into, self.state), disk.pacer()));
            match snapshot.take().map(|snapshot| snapshot(&mut into).and_then(|()| into.flush())) {
                Some(Ok(())) => SaveAnswer::Saved,
                failed => {
                    tracing::warn!(error = ?failed.and_then(Result::err), "the snapshot was not written");
                    SaveAnswer::Failed
                }
            }
        });
        let _lock = self.state.callbacks.shared();
        self.end_save(self.report(&save.request, &saved));
    }

    fn end_save(&self, outcome: SaveOutcome) {
        self.host.post(Event::Saved(outcome), true);
        self.state.order.lock().set_saving_snapshot(false);
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        if self.state.stored.is_on() {
            return Ok(None);
        }
        let _lock = self.state.callbacks.shared();
        self.host.snapshot()
    }

    /// The vote for the checkpoint's header. It must have the decree after the state [XFER-34] [PROTO-24].
    fn next_vote(
        &self,
        request: &SaveRequest,
        head: Option<NextVote>,
        disk: &dyn ExecutionDisk,
    ) -> io::Result<Vote> {
        let executed = self.state.progress.executed();
        if request.at != executed || self.state.order.lock().has_gap() {
            // The name of such a file would not match its contents.
            return Err(io::Error::other(format!("the state is at decree {executed} already")));
        }
        if self.is_state_ahead() {
            return Err(io::Error::other("the state is a copy that the execution has not reached yet"));
        }
        let next = request.at.next();
        let vote = match (&request.next_vote, head) {
            (Some(vote), _) => Some(vote.clone()),
            (None, Some(NextVote::Known(vote))) => Some(vote),
            (None, Some(NextVote::OnDisk)) => disk.read_votes(next, next, 0)?.into_iter().next(),
            (None, None) => None,
        };
        vote.filter(|vote| vote.decree() == next)
            .ok_or_else(|| io::Error::other(format!("the vote of decree {next} is not known")))
    }

    fn save_here(&self, request: &SaveRequest, next_vote: &Vote, disk: &dyn ExecutionDisk) {
        self.state.progress.set_saving(true);
        self.host.wake_readers();
        let lock = self.state.callbacks.shared();
        let saved = disk.save(request, next_vote, &mut |into| self.write_state(into));
        let outcome = self.report(request, &saved);
        drop(lock);
        self.state.progress.set_saving(false);
        self.host.wake_readers();
        self.end_save(outcome);
    }

    /// Writes what the checkpoint of the last executed decree holds: the state, or a pointer to a state on disk.
    pub(super) fn write_state(&self, into: &mut dyn Write) -> SaveAnswer {
        if self.is_state_ahead() {
            return SaveAnswer::Failed;
        } else if !self.state.stored.is_on() {
            return self.host.save(into);
        }
        match self.sync_store().and_then(|stored| stored.write_pointer(self.state.progress.executed(), into))
        {
            Ok(()) => SaveAnswer::Saved,
            Err(_) => SaveAnswer::Failed,
        }
    }

    /// Whether a state in memory is missing, or is that after a later decree than the last executed one.
    fn is_state_ahead(&self) -> bool {
        !self.state.stored.is_on() && self.state.progress.executed() < self.state.stored.skips_through()
    }

    /// Has the application make its state on disk durable. The replica ends if that lacks something.
    pub(super) fn sync_store(&self) -> io::Result<StoredPosition> {
        let stored = self.host.stored_position().and_then(|said| self.state.stored.check(said));
        stored.inspect_err(|error| self.fail(format!("its state is not durable: {error}")))
    }

    /// Notifies the application of a new checkpoint, and returns what the engine is told.
    fn report(&self, request: &SaveRequest, saved: &Saved) -> SaveOutcome {
        match *saved {
            Saved::Done { size } => {
                self.host.notify(Notification::StateSaved(request.at));
                SaveOutcome::Done { decree: request.at, size }
            }
            Saved::Refused => SaveOutcome::Refused,
            Saved::Failed => SaveOutcome::Failed,
        }
    }
}

/// The end of a replica does not wait for a whole checkpoint.
struct WhileRunning<'a>(&'a mut dyn Write, &'a NodeState);

impl Write for WhileRunning<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.1.order.lock().has_loop() {
            return Err(io::Error::other("the replica ends"));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
