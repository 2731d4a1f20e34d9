//! Saves checkpoints for the execution thread: on that thread, or on another one if the application hands out a snapshot.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use super::executor::{ExecutionDisk, Executor};
use crate::engine::{Command, Input, Notice, SaveOutcome, SaveRequest, StopReason};
use crate::replica::api::{Snapshot, StateMachine, save_state};
use crate::replica::files::{Files, Saved};
use crate::replica::shared::{LoopMessage, NextVote, Shared};
use crate::storage::SaveAnswer;
use crate::threads::catch_panic;
use crate::wire::Vote;

impl<D: ExecutionDisk> Executor<D> {
    /// Saves a checkpoint. Fast reads may run meanwhile, but without a snapshot no decree is executed [XFER-36] [XFER-37].
    pub(super) fn save(&mut self, request: SaveRequest, head: Option<NextVote>) {
        // The engine hears of saves in order.
        self.join_save();
        let shared = Arc::clone(&self.shared);
        if !shared.allows_saving.load(Ordering::SeqCst) {
            shared.mailbox.input(Input::Saved(SaveOutcome::Refused));
            // A permission that has overtaken the refusal still counts.
            if shared.allows_saving.load(Ordering::SeqCst) {
                shared.mailbox.input(Input::Command(Command::AllowSaveState(true)));
            }
            return;
        }
        let (at, next_vote) = (request.at, self.next_vote(&request, head));
        let begun = next_vote.and_then(|next_vote| match self.snapshot()? {
            Some((snapshot, files)) => {
                self.saving =
                    Some(save_aside(&shared, &self.machine, files, (request, next_vote), snapshot)?);
                Ok(None)
            }
            None => Ok(Some(self.save_here(&request, &next_vote))),
        });
        let outcome = begun.unwrap_or_else(|error| {
            tracing::error!(at = at.0, %error, "cannot save a checkpoint");
            Some(SaveOutcome::Failed)
        });
        outcome.into_iter().for_each(|outcome| shared.mailbox.input(Input::Saved(outcome)));
    }

    pub(super) fn join_save(&mut self) {
        // It catches its panics.
        drop(self.saving.take().map(JoinHandle::join));
    }

    fn snapshot(&self) -> io::Result<Option<(Snapshot, Arc<Files>)>> {
        let Some(files) = self.disk.files().filter(|_| !self.shared.stored.is_on()) else { return Ok(None) };
        let _lock = self.shared.callbacks.shared();
        Ok(self.machine.snapshot()?.map(|snapshot| (snapshot, Arc::clone(files))))
    }

    /// The vote for the checkpoint's header. It must have the decree after the state [XFER-34] [PROTO-24].
    fn next_vote(&mut self, request: &SaveRequest, head: Option<NextVote>) -> io::Result<Vote> {
        let executed = self.shared.progress.executed();
        if request.at != executed || self.gap {
            // The name of such a file would not match its contents.
            return Err(io::Error::other(format!("the state is at decree {executed} already")));
        }
        let next = request.at.next();
        let vote = match (&request.next_vote, head) {
            (Some(vote), _) => Some(vote.clone()),
            (None, Some(NextVote::Known(vote))) => Some(vote),
            (None, Some(NextVote::OnDisk)) => self.disk.read_votes(next, next, 0)?.into_iter().next(),
            (None, None) => None,
        };
        vote.filter(|vote| vote.decree() == next)
            .ok_or_else(|| io::Error::other(format!("the vote of decree {next} is not known")))
    }

    fn save_here(&mut self, request: &SaveRequest, next_vote: &Vote) -> SaveOutcome {
        let (shared, machine) = (&self.shared, &*self.machine);
        shared.progress.set_saving(true);
        shared.reads.wake();
        let lock = shared.callbacks.shared();
        let saved = self.disk.save(request, next_vote, &mut |writer| save_state(shared, machine, writer));
        let outcome = tell(machine, &self.disk, request, &saved);
        drop(lock);
        shared.progress.set_saving(false);
        shared.reads.wake();
        outcome
    }
}

fn tell(
    machine: &dyn StateMachine,
    disk: &impl ExecutionDisk,
    request: &SaveRequest,
    saved: &Saved,
) -> SaveOutcome {
    match *saved {
        Saved::Done { size } => {
            machine.state_saved(request.at, &disk.checkpoint_path(request.at));
            SaveOutcome::Done { decree: request.at, size }
        }
        Saved::Refused => SaveOutcome::Refused,
        Saved::Failed => SaveOutcome::Failed,
    }
}

fn save_aside(
    shared: &Arc<Shared>,
    machine: &Arc<dyn StateMachine>,
    files: Arc<Files>,
    (request, next_vote): (SaveRequest, Vote),
    snapshot: Snapshot,
) -> io::Result<JoinHandle<()>> {
    shared.mailbox.post(LoopMessage::Notice(Notice::SavesAside));
    let (shared, machine, mut snapshot) = (Arc::clone(shared), Arc::clone(machine), Some(snapshot));
    std::thread::Builder::new().name("rsl save".to_owned()).spawn(move || {
        let _span = shared.span.enter();
        let mut write = |into: &mut dyn Write| {
            let mut into = BufWriter::with_capacity(64 << 10, WhileRunning(into, &shared));
            match snapshot.take().map(|snapshot| snapshot(&mut into).and_then(|()| into.flush())) {
                Some(Ok(())) => SaveAnswer::Saved,
                failed => {
                    tracing::warn!(error = ?failed.and_then(Result::err), "the snapshot was not written");
                    SaveAnswer::Failed
                }
            }
        };
        let save = || {
            let saved = Files::save(&files, &request, &next_vote, &mut write);
            let _lock = shared.callbacks.shared();
            shared.mailbox.input(Input::Saved(tell(&*machine, &files, &request, &saved)));
        };
        catch_panic("rsl save", save).unwrap_or_else(|text| shared.stop(StopReason::Panicked(text)));
    })
}

/// The end of a replica does not wait for a whole checkpoint.
struct WhileRunning<'a>(&'a mut dyn Write, &'a Shared);

impl Write for WhileRunning<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.1.mailbox.is_closed() {
            Err(io::Error::other("the replica ends"))
        } else {
            self.0.write(bytes)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
