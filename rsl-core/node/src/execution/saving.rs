//! Saves and verifies checkpoints. The work runs concurrently with execution if that cannot disturb the
//! application, and between two decrees otherwise.
//!
//! A save has three stages:
//!
//! 1. *Write* the state to a `Draft`, which is a checkpoint file that does not have its final name yet.
//! 2. *Prove* the draft by loading it into a fresh object, if the application offers such a `Proof`.
//! 3. *Publish* the draft under its final name, once the members have agreed on a digest that covers it.
//!
//! If the application gives a snapshot, all stages run concurrently with execution. Otherwise the save begins
//! while execution is paused, and only the stages that need no pause continue concurrently.

use std::io::{self, BufReader, BufWriter, Read, Write};

use super::{ExecutionDisk, Executor, Performed, Proof, Snapshot};
use crate::engine::{Command, Event, SaveOutcome, SaveRequest};
use crate::files::{Draft, Files, Saved, Yielding};
use crate::shared::{NextVote, NodeState, Notification};
use crate::storage::{SaveAnswer, StoredPosition};
use crate::wire::Vote;

const BUFFER_SIZE: usize = 64 << 10;

/// The part of a save that runs concurrently with execution.
pub struct SnapshotSave {
    request: SaveRequest,
    stage: SaveStage,
}

enum SaveStage {
    /// `next_vote` goes into the header of the checkpoint.
    Write {
        snapshot: Snapshot,
        next_vote: Vote,
        proof: Option<Proof>,
    },
    Prove(Draft, Proof),
    Publish(Draft),
}

enum SaveProgress {
    ContinuesWith(SaveStage),
    Ended(Saved),
}

impl Executor<'_> {
    /// Starts to save a checkpoint. Fast reads may run during the save. Decrees are executed during the save
    /// only if the application provides a snapshot [XFER-36] [XFER-37]. `queued_vote` is the log entry that
    /// waits to be executed next.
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
                self.post_urgently(Event::Command(Command::AllowSaveState(true)));
            }
            return Performed::Done;
        }
        self.state.progress.set_taking_snapshot(true);
        let concurrent_stage = match self.begin_save(&request, queued_vote, disk) {
            Ok(stage) => stage,
            // Execution has a gap only when the replica ends, and whatever ends it has said why.
            Err(_) if self.is_ending() || self.state.order.lock().has_gap() => {
                self.end_save(SaveOutcome::Refused);
                None
            }
            Err(error) => {
                self.give_up_save(&error);
                None
            }
        };
        self.state.progress.set_taking_snapshot(false);

        let Some(stage) = concurrent_stage else { return Performed::Done };
        self.state.order.lock().set_saving_snapshot(true);
        self.post_urgently(Event::SavesAside);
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
            Some(snapshot) => Some(SaveStage::Write { snapshot, next_vote, proof: self.proof() }),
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
        let proven = match stage {
            SaveStage::Write { snapshot, next_vote, proof } => self
                .write_snapshot_draft(&request, &next_vote, snapshot, disk)
                .and_then(|draft| self.prove(draft, proof, disk)),
            SaveStage::Prove(draft, proof) => self.prove(draft, Some(proof), disk),
            SaveStage::Publish(draft) => Ok(draft),
        };
        let progress = match proven {
            Ok(draft) => self.try_to_publish(&request, draft, disk),
            Err(saved) => SaveProgress::Ended(saved),
        };
        match progress {
            SaveProgress::ContinuesWith(stage) => Some(Box::new(SnapshotSave { request, stage })),
            SaveProgress::Ended(saved) => {
                let _lock = self.state.callbacks.shared();
                let outcome = self.notify_application(&request, &saved);
                self.end_save(outcome);
                None
            }
        }
    }

    fn write_snapshot_draft(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        snapshot: Snapshot,
        disk: &dyn ExecutionDisk,
    ) -> Result<Draft, Saved> {
        // A snapshot can be written only once, but `write_draft` takes an `FnMut`.
        let mut unwritten = Some(snapshot);
        let write = &mut |file: &mut dyn Write| {
            let stream = WhileRunning { stream: file, state: self.state };
            let paced = Yielding { stream, pacer: disk.files().map(Files::pacer) };
            let mut writer = BufWriter::with_capacity(BUFFER_SIZE, paced);
            let written =
                unwritten.take().map(|write_to| write_to(&mut writer).and_then(|()| writer.flush()));
            match written {
                Some(Ok(())) => SaveAnswer::Saved,
                _ if self.is_ending() => SaveAnswer::Refused,
                _ => {
                    tracing::warn!(error = ?written.and_then(Result::err), "the snapshot was not written");
                    SaveAnswer::Failed
                }
            }
        };
        write_draft(request, next_vote, write, disk)
    }

    /// Publishes the draft if an agreed digest covers it. Otherwise the draft waits for such a digest, or is
    /// discarded if none can come [V7-58].
    fn try_to_publish(&self, request: &SaveRequest, draft: Draft, disk: &dyn ExecutionDisk) -> SaveProgress {
        let Some(files) = disk.files() else { return SaveProgress::Ended(Saved::Failed) };
        // The checkpoint of a state on disk is only a pointer, so it waits for no digest.
        if self.state.stored.is_on() || self.state.service.may_publish(request.at) {
            return SaveProgress::Ended(files.publish(draft));
        }

        let is_state_wrong = self.state.differs() || self.state.service.verdict().is_some();
        // While a second save blocks execution, this replica never reaches the log entry with the digest.
        let is_execution_blocked = self.state.order.lock().stands_at_save();
        if is_state_wrong || is_execution_blocked {
            tracing::info!(
                decree = request.at.0,
                "a checkpoint is dropped, because no agreed digest covers it"
            );
            files.discard(draft);
            return SaveProgress::Ended(Saved::Failed);
        }
        SaveProgress::ContinuesWith(SaveStage::Publish(draft))
    }

    /// Whether the replica is shutting down. A save that the shutdown interrupts counts as refused instead of
    /// failed, so that it raises no alert.
    fn is_ending(&self) -> bool {
        self.state.service.is_abandoned() || !self.state.order.lock().has_loop()
    }

    /// The application's check for a checkpoint of the current state, if that state can be saved.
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
            let failure = (proof.run)(&mut BufReader::with_capacity(BUFFER_SIZE, stream)).err();
            // A shutdown makes the stream fail, which the application's `load` may mistake for its end. The
            // result then means nothing. `Ok` keeps `check` from reporting a failure, and the draft is
            // discarded below.
            is_cut_short = self.is_ending();
            if is_cut_short {
                return Ok(());
            }
            // A read error does not show that the application's `save` or `load` is wrong.
            let is_read_error = failure.is_some() && reader.has_failed();
            if !is_read_error {
                self.state.service.failed_save.lock().clone_from(&failure);
            }
            match failure {
                None => Ok(()),
                Some(why) => {
                    Err(io::Error::other(format!("{why}. The older checkpoint and the logs are kept")))
                }
            }
        })?;
        if is_cut_short {
            files.discard(draft);
            return Err(Saved::Refused);
        }
        Ok(draft)
    }

    /// Posts an event, and wakes the event loop for it.
    pub(super) fn post_urgently(&self, event: Event) {
        let is_urgent = true;
        self.driver.post(event, is_urgent);
    }

    fn end_save(&self, outcome: SaveOutcome) {
        self.post_urgently(Event::Saved(outcome));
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
            // `read_votes` returns one vote even with a limit of 0 bytes.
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
        let lock = self.state.callbacks.shared();
        match self.run_paused_stages(request, next_vote, disk) {
            SaveProgress::ContinuesWith(stage) => {
                drop(lock);
                self.end_pause();
                Some(stage)
            }
            SaveProgress::Ended(saved) => {
                // The application is notified under the lock, and the engine after the readers may continue.
                let outcome = self.notify_application(request, &saved);
                drop(lock);
                self.end_pause();
                self.end_save(outcome);
                None
            }
        }
    }

    fn run_paused_stages(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        disk: &dyn ExecutionDisk,
    ) -> SaveProgress {
        let write = &mut |into: &mut dyn Write| self.write_state(into);
        let draft = match write_draft(request, next_vote, write, disk) {
            Ok(draft) => draft,
            Err(saved) => return SaveProgress::Ended(saved),
        };
        // The proof comes after the save, which may have computed its digest. The caller's lock keeps a copy
        // from replacing the state in between.
        match self.host.proof() {
            Some(proof) if proof.needs_no_pause => {
                SaveProgress::ContinuesWith(SaveStage::Prove(draft, proof))
            }
            proof => match self.prove(draft, proof, disk) {
                Ok(draft) => self.try_to_publish(request, draft, disk),
                Err(saved) => SaveProgress::Ended(saved),
            },
        }
    }

    fn end_pause(&self) {
        self.state.progress.set_saving(false);
        self.driver.wake_readers();
    }

    /// Writes what the checkpoint of the last executed decree holds: the state, or a pointer to a state on
    /// disk.
    pub(super) fn write_state(&self, into: &mut dyn Write) -> SaveAnswer {
        if self.is_state_ahead() {
            return SaveAnswer::Failed;
        }
        if self.state.stored.is_on() {
            let Ok(position) = self.sync_store() else { return SaveAnswer::Failed };
            return match position.write_pointer(self.state.progress.executed(), into) {
                Ok(()) => SaveAnswer::Saved,
                Err(_) => SaveAnswer::Failed,
            };
        }
        match self.host.save(into) {
            // A save that a shutdown interrupts raises no alert.
            SaveAnswer::Failed if self.state.service.is_abandoned() => SaveAnswer::Refused,
            answer => answer,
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

    /// Notifies the application if the save has succeeded, and returns the outcome to tell the engine.
    fn notify_application(&self, request: &SaveRequest, saved: &Saved) -> SaveOutcome {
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
        // Such a disk has no drafts. It completes the save in one step, which may well succeed.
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
