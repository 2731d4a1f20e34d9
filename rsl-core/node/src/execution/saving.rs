//! Saves and verifies checkpoints. The work runs concurrently with execution if that cannot disturb the
//! application, and between two decrees otherwise.

use std::io::{self, BufReader, BufWriter, Read, Write};

use super::{ExecutionDisk, Executor, Performed, Proof, Snapshot};
use crate::engine::{Command, Event, SaveOutcome, SaveRequest};
use crate::files::{Draft, Files, Saved, Yielding};
use crate::shared::{NextVote, NodeState, Notification};
use crate::storage::{SaveAnswer, StoredPosition};
use crate::wire::Vote;

/// The part of a save that runs concurrently with execution.
pub struct SnapshotSave {
    request: SaveRequest,
    stage: SaveStage,
}

enum SaveStage {
    /// The snapshot has yet to be written to the checkpoint file. The `Vote` goes into the file's header.
    Write(Snapshot, Vote, Option<Proof>),
    Prove(Draft, Proof),
    /// The checkpoint is written. It is published once the members have agreed on a digest.
    Publish(Draft),
}

impl Executor<'_> {
    /// Starts to save a checkpoint. Fast reads may run during the save. Decrees are executed during the save
    /// only if the application provides a snapshot [XFER-36] [XFER-37].
    pub(super) fn save(
        &self,
        request: SaveRequest,
        queued_vote: Option<NextVote>,
        disk: &dyn ExecutionDisk,
    ) -> Performed {
        if !self.state.allows_saving() {
            self.end_save(SaveOutcome::Refused);
            // `SaveOutcome::Refused` makes the engine disable checkpoints. If the application has allowed
            // them again in the meantime, re-enable them in the engine.
            if self.state.allows_saving() {
                self.driver.post(Event::Command(Command::AllowSaveState(true)), true);
            }
            return Performed::Done;
        }
        self.state.progress.set_taking_snapshot(true);
        let stage = self.begin_save(&request, queued_vote, disk).unwrap_or_else(|error| {
            self.give_up_save(&error);
            None
        });
        self.state.progress.set_taking_snapshot(false);
        let Some(stage) = stage else { return Performed::Done };
        self.state.order.lock().set_saving_snapshot(true);
        self.driver.post(Event::SavesAside, true);
        Performed::Snapshot(Box::new(SnapshotSave { request, stage }))
    }

    /// Runs the part of a save that pauses execution. Returns the next stage, or `None` if the save is over.
    fn begin_save(
        &self,
        request: &SaveRequest,
        queued_vote: Option<NextVote>,
        disk: &dyn ExecutionDisk,
    ) -> io::Result<Option<SaveStage>> {
        let next_vote = self.next_vote(request, queued_vote, disk)?;
        Ok(match self.snapshot()? {
            Some(snapshot) => Some(SaveStage::Write(snapshot, next_vote, self.proof())),
            None => self.save_while_paused(request, &next_vote, disk),
        })
    }

    /// Ends a save that cannot begin.
    pub fn give_up_save(&self, error: &io::Error) {
        tracing::error!(at = self.state.progress.executed().0, %error, "cannot save a checkpoint");
        self.end_save(SaveOutcome::Failed);
    }

    /// Continues a save concurrently with execution. The execution thread may be waiting for the save, so the
    /// driver must wake that thread afterwards. Returns the save if it is still waiting for an agreed digest.
    /// The driver then calls this method again after a short pause.
    pub fn save_snapshot(&self, save: SnapshotSave, disk: &dyn ExecutionDisk) -> Option<Box<SnapshotSave>> {
        let SnapshotSave { request, stage } = save;
        let draft = match stage {
            SaveStage::Publish(draft) => Ok(draft),
            SaveStage::Prove(draft, proof) => self.prove(draft, Some(proof), disk),
            SaveStage::Write(snapshot, next_vote, proof) => {
                let mut snapshot = Some(snapshot);
                let write = &mut |into: &mut dyn Write| {
                    let stream = WhileRunning { stream: into, state: self.state };
                    let into = Yielding { stream, pacer: disk.files().map(Files::pacer) };
                    let mut into = BufWriter::with_capacity(64 << 10, into);
                    match snapshot.take().map(|snapshot| snapshot(&mut into).and_then(|()| into.flush())) {
                        Some(Ok(())) => SaveAnswer::Saved,
                        _ if self.is_ending() => SaveAnswer::Refused,
                        failed => {
                            tracing::warn!(error = ?failed.and_then(Result::err), "the snapshot was not written");
                            SaveAnswer::Failed
                        }
                    }
                };
                write_draft(&request, &next_vote, write, disk)
                    .and_then(|draft| self.prove(draft, proof, disk))
            }
        };
        let saved = match draft.and_then(|draft| self.hold_or_publish(&request, draft, disk)) {
            Ok(draft) => return Some(Box::new(SnapshotSave { request, stage: SaveStage::Publish(draft) })),
            Err(saved) => saved,
        };
        let _lock = self.state.callbacks.shared();
        self.end_save(self.report(&request, &saved));
        None
    }

    /// Returns `Ok(draft)` while the checkpoint must wait for the members to agree on a digest. Otherwise
    /// publishes or discards the checkpoint, and returns that final outcome as `Err` [V7-58].
    fn hold_or_publish(
        &self,
        request: &SaveRequest,
        draft: Draft,
        disk: &dyn ExecutionDisk,
    ) -> Result<Draft, Saved> {
        let files = disk.files().ok_or(Saved::Failed)?;
        if self.state.stored.is_on() || self.state.service.may_publish(request.at) {
            return Err(files.publish(draft));
        }
        // Keep waiting for an agreed digest only if execution can advance. If a second save blocks execution,
        // this replica never reaches the log entry with that digest.
        let is_wrong = self.state.differs() || self.state.service.verdict().is_some();
        if !self.state.order.lock().stands_at_save() && !is_wrong {
            return Ok(draft);
        }
        tracing::info!(decree = request.at.0, "a checkpoint is dropped, because no agreed digest covers it");
        files.discard(draft);
        Err(Saved::Failed)
    }

    /// Whether the replica is shutting down. A save that the shutdown interrupts counts as refused instead of
    /// failed, so that it raises no alert.
    fn is_ending(&self) -> bool {
        self.state.service.is_abandoned() || !self.state.order.lock().has_loop()
    }

    fn proof(&self) -> Option<Proof> {
        let _lock = self.state.callbacks.shared();
        let proof = self.host.proof()?;
        if self.is_state_ahead() { None } else { Some(proof) }
    }

    /// Verifies the unpublished checkpoint with `proof`, and returns the checkpoint unless that check
    /// fails [V7-59].
    fn prove(&self, draft: Draft, proof: Option<Proof>, disk: &dyn ExecutionDisk) -> Result<Draft, Saved> {
        let Some((files, proof)) = disk.files().zip(proof) else { return Ok(draft) };
        let mut is_cut_short = false;
        let draft = files.check(draft, |reader| {
            let stream = WhileRunning { stream: &mut *reader, state: self.state };
            let failure = (proof.run)(&mut BufReader::with_capacity(64 << 10, stream)).err();
            // The application's `load` may have mistaken a stream error for the end of the stream.
            is_cut_short = self.is_ending();
            if is_cut_short {
                return Ok(());
            }
            // A read error does not show that the application's `save` or `load` is wrong.
            if failure.is_none() || !reader.has_failed() {
                self.state.service.failed_save.lock().clone_from(&failure);
            }
            failure.map_or(Ok(()), |why| {
                Err(io::Error::other(format!("{why}. The older checkpoint and the logs are kept")))
            })
        })?;
        if is_cut_short {
            files.discard(draft);
            return Err(Saved::Refused);
        }
        Ok(draft)
    }

    fn end_save(&self, outcome: SaveOutcome) {
        self.driver.post(Event::Saved(outcome), true);
        self.state.order.lock().set_saving_snapshot(false);
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        if self.state.stored.is_on() {
            return Ok(None);
        }
        let _lock = self.state.callbacks.shared();
        self.host.snapshot()
    }

    /// Returns the log entry to store in the checkpoint's header. Its decree must directly follow the last
    /// decree in the saved state [XFER-34] [PROTO-24].
    fn next_vote(
        &self,
        request: &SaveRequest,
        queued_vote: Option<NextVote>,
        disk: &dyn ExecutionDisk,
    ) -> io::Result<Vote> {
        let executed = self.state.progress.executed();
        if request.at != executed || self.state.order.lock().has_gap() {
            // Fail, because the decree in the checkpoint's file name would not match the saved state.
            return Err(io::Error::other(format!("the state is at decree {executed} already")));
        }
        if self.is_state_ahead() {
            return Err(io::Error::other("the state is a copy that the execution has not reached yet"));
        }
        let next = request.at.next();
        let vote = match (&request.next_vote, queued_vote) {
            (Some(vote), _) => Some(vote.clone()),
            (None, Some(NextVote::Known(vote))) => Some(vote),
            (None, Some(NextVote::OnDisk)) => disk.read_votes(next, next, 0)?.into_iter().next(),
            (None, None) => None,
        };
        vote.filter(|vote| vote.decree() == next)
            .ok_or_else(|| io::Error::other(format!("the vote of decree {next} is not known")))
    }

    /// Writes the state while execution is paused. Returns the remaining steps of the save, if they can run
    /// concurrently with execution.
    fn save_while_paused(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        disk: &dyn ExecutionDisk,
    ) -> Option<SaveStage> {
        self.state.progress.set_saving(true);
        self.driver.wake_readers();
        let mut proof = self.proof();
        let lock = self.state.callbacks.shared();
        let write = &mut |into: &mut dyn Write| self.write_state(into);
        let stage = write_draft(request, next_vote, write, disk).and_then(|draft| {
            if let Some(proof) = proof.take_if(|proof| proof.needs_no_pause) {
                return Ok(SaveStage::Prove(draft, proof));
            }
            let draft = self.prove(draft, proof, disk)?;
            self.hold_or_publish(request, draft, disk).map(SaveStage::Publish)
        });
        // The application is notified under the lock, and the engine after the readers may continue.
        let stage = stage.map_err(|saved| self.report(request, &saved));
        drop(lock);
        self.state.progress.set_saving(false);
        self.driver.wake_readers();
        match stage {
            Ok(stage) => Some(stage),
            Err(outcome) => {
                self.end_save(outcome);
                None
            }
        }
    }

    /// Writes what the checkpoint of the last executed decree holds: the state, or a pointer to a state on
    /// disk.
    pub(super) fn write_state(&self, into: &mut dyn Write) -> SaveAnswer {
        if self.is_state_ahead() {
            return SaveAnswer::Failed;
        } else if !self.state.stored.is_on() {
            return match self.host.save(into) {
                SaveAnswer::Failed if self.state.service.is_abandoned() => SaveAnswer::Refused,
                answer => answer,
            };
        }
        match self.sync_store().and_then(|stored| stored.write_pointer(self.state.progress.executed(), into))
        {
            Ok(()) => SaveAnswer::Saved,
            Err(_) => SaveAnswer::Failed,
        }
    }

    /// Whether a state in memory is missing, or is a copy that is ahead of the last executed decree.
    fn is_state_ahead(&self) -> bool {
        !self.state.stored.is_on() && self.state.progress.executed() < self.state.stored.skips_through()
    }

    /// Asks the application to make its state on disk durable. The replica stops if that fails, or if the
    /// state is missing a decree that was executed.
    pub(super) fn sync_store(&self) -> io::Result<StoredPosition> {
        let stored = self.host.stored_position().and_then(|reported| self.state.stored.check(reported));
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

/// Writes a checkpoint without publishing it. If there is nothing left to publish, for example after a
/// failure, returns the final outcome of the save as `Err`.
fn write_draft(
    request: &SaveRequest,
    next_vote: &Vote,
    write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    disk: &dyn ExecutionDisk,
) -> Result<Draft, Saved> {
    match disk.files() {
        Some(files) => files.draft(request, next_vote, write),
        None => Err(disk.save(request, next_vote, write)),
    }
}

/// A stream that fails when the replica stops, so that the shutdown does not wait for a whole checkpoint.
struct WhileRunning<'a, T> {
    stream: T,
    state: &'a NodeState,
}

impl<T> WhileRunning<'_, T> {
    fn stream(&mut self) -> io::Result<&mut T> {
        if self.state.order.lock().has_loop() {
            Ok(&mut self.stream)
        } else {
            Err(io::Error::other("the replica ends"))
        }
    }
}

impl<T: Write> Write for WhileRunning<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl<T: Read> Read for WhileRunning<'_, T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream()?.read(into)
    }
}
