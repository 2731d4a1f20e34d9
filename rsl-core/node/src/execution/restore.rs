//! Restores the application's state during a restart or an offline replay.
//!
//! `storage` reads the checkpoint and the log, and calls `Restoring` for each step. A state in memory is
//! loaded from the checkpoint. A state on disk usually *resumes* instead: it stays as it is, and the replay
//! skips the decrees that it has already. A store that is older than the checkpoint first gets the missing
//! entries. During a *repair*, the application starts without a state, and waits for another member's.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use super::Executor;
use crate::engine::CheckpointInfo;
use crate::format::{FileName, Repair, Repairs};
use crate::service_data::Kind;
use crate::shared::{Notification, Traits};
use crate::start::StartTarget;
use crate::state_check::History;
use crate::storage::tools::read_chosen;
use crate::storage::{
    CheckpointReader, Directory, Disk, Provenance, RestoreTarget, Resume, SaveAnswer, StoredPosition,
    read_record,
};
use crate::types::{Configuration, Decree, MemberId, MemberSet};
use crate::wire::Vote;

/// Loads a checkpoint into the application, and executes the log after it.
pub struct Restoring<'a> {
    executor: Executor<'a>,
    /// The directory with the checkpoints.
    directory: &'a Path,
    /// True if the restore may continue from a state on disk. False for an offline replay.
    may_resume: bool,
    /// How the replica continues from its state on disk. `None` for a state in memory.
    resume: Option<Resume>,
    provenance: Provenance,
    /// The hashes of the log history, each with its decree, as read from the identity file.
    hashes: Vec<(Decree, u64)>,
    /// The disk that holds the member directory. `None` in an offline replay.
    disk: Option<Arc<dyn Disk>>,
}

impl<'a> Restoring<'a> {
    /// Prepares the restore for a replica that starts.
    #[must_use]
    pub fn for_start(executor: Executor<'a>, directory: &'a Path) -> Restoring<'a> {
        Restoring { may_resume: true, ..Restoring::for_replay(executor, directory) }
    }

    /// Creates a `Restoring` for an offline replay. Such a replay never resumes from an existing state on
    /// disk.
    #[must_use]
    pub fn for_replay(executor: Executor<'a>, directory: &'a Path) -> Restoring<'a> {
        let provenance = Provenance::default();
        let hashes = Vec::new();
        Restoring { executor, directory, may_resume: false, resume: None, provenance, hashes, disk: None }
    }

    /// Returns whether the application must load the checkpoint. It need not if its state on disk is already
    /// recent enough, or if a repair of the state is pending.
    fn must_load(&mut self, checkpoint: Option<&mut CheckpointReader>) -> io::Result<bool> {
        let Executor { state, host, .. } = self.executor;
        let checkpoint_decree = checkpoint.as_ref().map_or(Decree::ZERO, |reader| reader.header().executed);
        let stored = if self.may_resume { host.stored_position() } else { Ok(None) };
        let stored = stored.inspect_err(|error| {
            self.executor.fail(format!("its stored position cannot be read: {error}"))
        })?;
        let needs_checkpoint = match stored {
            Some(stored) => {
                let resume = self.resume.insert(Resume::of(stored, &self.provenance, checkpoint)?);
                state.stored.resume(resume);
                resume.loads_checkpoint()
            }
            None => {
                if let Some(checkpoint) = checkpoint
                    && StoredPosition::pointer_in(checkpoint)?.is_some()
                {
                    return Err(io::Error::other(
                        "it points to a state on disk, which this application does not keep",
                    ));
                }
                true
            }
        };
        let reached = match self.resume {
            Some(resume) if !needs_checkpoint => resume.stored_decree(),
            _ => checkpoint_decree,
        };
        let awaits_repair = self.check_for_repair(reached);
        Ok(needs_checkpoint && !awaits_repair)
    }

    /// Before the replay, scans the log for entries that refer to earlier decrees, such as agreed digests and
    /// an operator's instructions to skip a command. Skips are also stored in a separate file, but the logs
    /// may have been copied here without that file [V7-58] [V7-85] [V7-52].
    fn read_ahead(&self, after: Decree) {
        let service = &self.executor.state.service;
        // A service needs the scan for its digests or, without versions, for `Kind::Readable`. A directory in
        // which no replica has run needs it for the skips.
        let reads_records = |traits: &Traits| traits.has_digest || traits.version == 0;
        let is_needed =
            service.traits.get().is_some_and(|traits| reads_records(traits) || self.provenance.is_unused);
        if is_needed
            && !service.is_witness()
            && let Some(disk) = self.disk.as_ref()
        {
            let end = read_chosen(disk, self.directory, after, Decree(u64::MAX), &mut |vote| {
                service.read_ahead(vote);
            });
            // Also read the library's own records, such as agreed digests, from entries that may be
            // uncommitted. These records are valid anyway, because a primary proposes them only for decrees
            // that are already committed.
            let unproved = end.unproved.iter().flat_map(Vote::request_slices);
            for kind in unproved.filter_map(Kind::about_the_past) {
                service.note_record(kind);
            }
            service.applied.lock().agreement.begin_replay();
        }
    }

    /// Returns whether the application must wait for a repair instead of loading its local state. That state
    /// ends at decree `reached` [V7-50] [V7-52].
    fn check_for_repair(&self, reached: Decree) -> bool {
        let state = self.executor.state;
        state.service.execution_record.pass(reached);
        let pending = &mut state.service.repairs.lock().pending;
        if let Some(Repair::Skip { position, .. }) = *pending
            && reached >= position.decree
        {
            tracing::error!(
                "the command at position {position} is not skipped: the state of this member has it already"
            );
            *pending = None;
        }
        let awaits_repair = pending.is_some() || state.service.refusal.get().is_some();
        if awaits_repair {
            // Execute nothing until a state arrives.
            state.stored.skip_through(Decree(u64::MAX));
        }
        awaits_repair
    }

    /// Loads the checkpoint into the application, or lets it resume from its state on disk.
    fn load_once(&mut self, mut checkpoint: Option<&mut CheckpointReader>) -> bool {
        let Executor { state, host, .. } = self.executor;
        let decree = checkpoint.as_ref().map_or(Decree::ZERO, |reader| reader.header().executed);
        // Inside the callback, the current sequence number is the checkpoint's decree.
        state.progress.set_executed(decree);
        *state.history.lock() = History::resume(decree, &self.hashes);
        let path = self.directory.join(FileName::Checkpoint(decree).to_string());
        *state.service.load_error.lock() = None;
        match self.must_load(checkpoint.as_deref_mut()) {
            Ok(needs_checkpoint) => {
                let has_checkpoint = checkpoint.is_some();
                let to_load = if needs_checkpoint { checkpoint } else { None };
                let is_loaded = host.load(to_load.map(|reader| (reader, &*path)));
                if is_loaded {
                    // A loaded checkpoint supplies the members, so a wrong list in the settings is harmless.
                    if has_checkpoint {
                        self.provenance.has_other_list = false;
                    }
                    self.read_ahead(decree);
                }
                is_loaded
            }
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "the checkpoint cannot be used");
                *state.service.load_error.lock() = Some(error.to_string());
                false
            }
        }
    }

    /// Applies the entries that a store lacks to reach the pointer in `checkpoint`, if the logs prove all of
    /// them. Returns false if the state has to be copied instead. A store can lose what it has synced, and
    /// the other members may have lost the same [XFER-60].
    fn catch_up_store(&self, checkpoint: &CheckpointReader) -> bool {
        let Executor { state, host, .. } = self.executor;
        let (Some(resume), Some(disk)) = (self.resume, &self.disk) else { return false };
        let Some(pointer) = resume.pointer_ahead() else { return false };
        let stored = resume.stored_decree();
        // Only a `Replicated` is sure not to ask for the members or the decree, which are the checkpoint's.
        if !state.service.is_on() || self.check_for_repair(stored) {
            return false;
        }
        // Emptying a store is how an operator asks for a copy.
        let configuration = checkpoint.header().configuration.as_ref();
        let has_others = configuration.is_none_or(|configuration| configuration.members.nodes.len() > 1);
        if stored == Decree::ZERO && has_others {
            return false;
        }

        // Only an entry with requests moves a store, and the pointer may name one without.
        let mut last = None;
        read_chosen(disk, self.directory, stored, Decree(u64::MAX), &mut |vote| {
            if vote.decree() >= pointer && vote.request_count() > 0 {
                last.get_or_insert(vote.decree());
            }
        });
        let Some(last) = last else { return false };

        tracing::warn!(%stored, %pointer, "the store is behind its checkpoint, and gets the missing entries from the logs");
        self.read_ahead(stored);
        let mut outcome = Ok(());
        read_chosen(disk, self.directory, stored, last, &mut |vote| {
            if vote.request_count() > 0 && outcome.is_ok() && !self.has_failed() {
                outcome = state.stored.execute(vote.decree(), || host.execute_or_give_up(vote));
            }
        });
        let Err(why) = outcome else { return true };
        if !has_others {
            self.executor.fail(why);
            return true;
        }
        // This build may refuse an old command that the other members have applied.
        tracing::warn!(
            why,
            see = "docs/RECOVERY.md#a-refused-store",
            "the store cannot catch up from the logs, so the state is copied from another member"
        );
        false
    }
}

impl RestoreTarget for Restoring<'_> {
    fn load(&mut self, mut checkpoint: Option<&mut CheckpointReader>) -> bool {
        let _inside = self.executor.state.callbacks.unlocked();
        if !self.load_once(checkpoint.as_deref_mut()) {
            return false;
        }
        if checkpoint.as_deref().is_some_and(|checkpoint| self.catch_up_store(checkpoint)) {
            return !self.has_failed() && self.load_once(checkpoint);
        }
        true
    }

    fn has_failed(&self) -> bool {
        self.failure().is_some()
    }

    fn refusal(&self) -> Option<String> {
        self.executor.state.service.load_error.lock().clone()
    }

    fn configured(&mut self, configuration: &Configuration) {
        *self.executor.state.configuration.lock() = configuration.clone();
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        let Executor { state, driver, .. } = self.executor;
        driver.replaying(vote);
        if self.has_failed() {
            return false;
        }
        state.service.read_ahead(vote);
        let _lock = state.callbacks.exclusive();
        let save_state = self.executor.execute_requests(vote, Vec::new());
        if state.failure().is_none() {
            driver.finished(vote);
            state.history.lock().add(vote);
            state.finish(vote.decree());
        }
        save_state
    }

    fn reconfigured(&mut self, configuration: &Configuration) {
        let _lock = self.executor.state.callbacks.exclusive();
        let no_caller = None;
        self.executor.change_configuration(configuration.clone(), no_caller);
    }

    fn save(&mut self, into: &mut dyn Write) -> SaveAnswer {
        let _lock = self.executor.state.callbacks.shared();
        if self.has_failed() || self.provenance.has_other_list {
            SaveAnswer::Failed
        } else {
            self.executor.write_state(into)
        }
    }

    fn saved(&mut self, checkpoint: &CheckpointInfo) {
        let _lock = self.executor.state.callbacks.shared();
        self.executor.host.notify(Notification::StateSaved(checkpoint.decree));
    }
}

impl StartTarget for Restoring<'_> {
    fn identified(&mut self, directory: Provenance) {
        *self.executor.state.set_identity.lock() = directory.set();
        // Do not check commands before the last fork of the history for unknown fields. A fork means that an
        // operator restored or recovered the set, and did so in order to run this build on those
        // commands [V7-85].
        if let Some(fork) = directory.lineage.as_ref().and_then(|lineage| lineage.forks.last()) {
            self.executor.state.service.note_readable(fork.decree.next());
        }
        self.provenance = directory;
    }

    fn opened(&mut self, directory: &Directory, repairs: Repairs) {
        let record = read_record(&**directory.disk(), directory.path()).ok().flatten();
        self.hashes = record.map(|record| record.past.history).unwrap_or_default();
        let service = &self.executor.state.service;
        *service.repairs.lock() = repairs;
        self.disk = Some(Arc::clone(directory.disk()));
        service.execution_record.open(directory.disk(), directory.path());
    }

    fn resume(&self) -> Option<Resume> {
        self.resume
    }

    fn way_back(&self) -> Option<u32> {
        self.executor.state.service.way_back()
    }

    fn check_members(&self, own: MemberId, members: &MemberSet) -> Result<(), &'static str> {
        self.executor.state.check_witnesses(own, members)
    }

    fn does_without_state(&mut self, why: String) -> bool {
        let state = self.executor.state;
        let can_wait = state.offers_state() && state.service.refusal.set(()).is_ok();
        if can_wait {
            tracing::warn!("this member waits for the state of another one: {why}");
        }
        can_wait
    }

    fn failure(&self) -> Option<String> {
        let state = self.executor.state;
        let why = match state.failure() {
            Some(why) => why,
            None if state.service.is_abandoned() => "the replica ends",
            None => return None,
        };
        Some(why.to_owned())
    }
}
