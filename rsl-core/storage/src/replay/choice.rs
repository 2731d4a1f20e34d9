//! Selects the checkpoint for a restart: the newest one that is intact and that the application can load.
//!
//! A checkpoint is *unusable* if it is damaged or unreadable, or if it is intact and the application has
//! *refused* it. The restart then tries the next older one. Without any checkpoint, it needs all logs from
//! the start, or other members that can supply the rest [STOR-62].

use std::path::PathBuf;

use super::{LoadedCheckpoint, PeerRepair, RefusedCheckpoint, Replay, UnusableCheckpoint};
use crate::checkpoint_reader::{CheckpointError, CheckpointReader, read_header};
use crate::disk::OpenMode;
use crate::engine::CheckpointInfo;
use crate::format::{CheckpointHeader, FileName, LogScanner, Record};
use crate::header_check::{check_against_others, is_placeholder, plausible_promise};
use crate::outcome::{Note, RestoreError, RestoreReason};
use crate::restore::RestoreTarget;
use crate::types::{Ballot, Decree, MemberId};
use crate::wire::Vote;

impl Replay<'_> {
    /// Loads the newest usable checkpoint into `target`, or else the initial state.
    pub(super) fn choose_checkpoint(&mut self, target: &mut dyn RestoreTarget) -> Result<(), RestoreError> {
        let listing = self.listing;
        let last_decree = self.last_decree;
        // Set once a read has failed, because the application may then hold a partly loaded checkpoint.
        let mut is_partly_loaded = false;
        // Whether a checkpoint was skipped because of an I/O error. Such a checkpoint may be intact, and
        // usable at the next start.
        let mut may_be_intact = false;
        for &decree in listing.checkpoints.iter().rev().filter(|decree| **decree <= last_decree) {
            // If the application has refused a newer checkpoint, report that instead of the missing logs.
            self.require_logs_after(decree).map_err(|error| self.newest_refusal().unwrap_or(error))?;
            let mut reader = match self.open_checkpoint(decree) {
                Ok(reader) => reader,
                Err(error) => {
                    may_be_intact |= matches!(error, CheckpointError::Io(_));
                    self.skip_checkpoint(decree, self.promise_in(decree), error.to_string(), error.clause());
                    continue;
                }
            };

            // An empty checkpoint of decree 0 stands for the initial state, even if its header has
            // `state_saved` set.
            let header = reader.header();
            let is_initial_state = decree == Decree::ZERO && reader.is_empty();
            let has_state = header.state_saved && !is_initial_state;
            let promised = header.promised;
            let loaded = if has_state {
                target.load(Some(&mut reader))
            } else {
                let tolerates_refusal = decree == Decree::ZERO && !is_partly_loaded;
                self.load_initial_state(target, tolerates_refusal)
            };
            if target.has_failed() {
                return Err(RestoreError::new(self.path, RestoreReason::LoadRefused));
            }

            // The application may have ignored a read error. In that case the state that it loaded must not
            // be used [STOR-46].
            if !loaded || reader.has_failed() {
                is_partly_loaded |= reader.has_failed();
                self.skip_after_failed_load(decree, promised, &mut reader, target);
                continue;
            }
            self.use_checkpoint(decree, &reader);
            return Ok(());
        }

        // No checkpoint is usable, so the replay begins with the initial state.
        may_be_intact |= !self.refused_checkpoints.is_empty();
        self.require_history(may_be_intact)?;
        let tolerates_refusal = !is_partly_loaded;
        if !self.load_initial_state(target, tolerates_refusal) || target.has_failed() {
            return Err(RestoreError::new(self.path, RestoreReason::LoadRefused));
        }
        Ok(())
    }

    /// Skips a checkpoint whose state was not loaded. If the file is intact, the application has refused it.
    fn skip_after_failed_load(
        &mut self,
        decree: Decree,
        promised: Ballot,
        reader: &mut CheckpointReader,
        target: &dyn RestoreTarget,
    ) {
        let why = target.refusal().map(|why| format!(": {why}")).unwrap_or_default();
        // The application may have failed on damaged data before a checksum revealed the damage.
        let is_damaged =
            reader.has_failed() || matches!(reader.verify_rest(), Err(CheckpointError::Block { .. }));
        if !is_damaged {
            self.refused_checkpoints.push(RefusedCheckpoint { decree, why: why.clone() });
        }
        self.skip_checkpoint(decree, promised, format!("the application could not load it{why}"), None);
    }

    /// Asks the application to load its initial state, and returns whether startup may continue.
    ///
    /// If `tolerates_refusal` is true, a refusal is ignored, as in the legacy library: existing services
    /// always return false here, although they are in their initial state. Set `tolerates_refusal` to false
    /// if the application is known to hold a wrong state [DEC-5] [HARD-573].
    fn load_initial_state(&mut self, target: &mut dyn RestoreTarget, tolerates_refusal: bool) -> bool {
        let loaded = target.load(None);
        if !loaded && tolerates_refusal {
            self.notes.push(Note::FirstLoadRefused);
        }
        loaded || tolerates_refusal
    }

    /// Lists a checkpoint as unusable. `clause` is the clause of the specification that the file breaks.
    fn skip_checkpoint(
        &mut self,
        decree: Decree,
        promised: Ballot,
        reason: String,
        clause: Option<&'static str>,
    ) {
        self.unusable_checkpoints.push(UnusableCheckpoint { decree, promised, reason: reason.clone() });
        self.notes.push(Note::CheckpointSkipped { decree, reason, clause });
    }

    /// Checks that the logs contain the whole history, because there is no usable checkpoint [STOR-61]. If a
    /// damaged checkpoint covers the missing part, the replica starts with an older state and learns the rest
    /// from other members [HARD-374]. If there is no log at all, the start fails: a replica that started with
    /// an empty log would forget the votes that it had accepted [HARD-69].
    ///
    /// If a skipped checkpoint `may_be_intact`, the replica does not fall back on the other members.
    fn require_history(&self, may_be_intact: bool) -> Result<(), RestoreError> {
        let oldest_log = self.listing.logs.first().copied();
        let Some(newest_unusable) = self.unusable_checkpoints.first() else {
            // The directory has no checkpoint at all.
            return match oldest_log {
                Some(log) if log != Decree::ZERO => {
                    Err(RestoreError::new(self.path, RestoreReason::MissingLog(Decree::ZERO)))
                }
                _ => Ok(()),
            };
        };

        // A replica without initial members joined an existing set, so it has peers.
        let is_alone = self.settings.initial_members.as_ref().is_some_and(|members| members.nodes.len() == 1);
        let peers_can_repair = self.peer_repair != PeerRepair::None && !is_alone;
        let may_skip_checkpoint = peers_can_repair && !may_be_intact;
        match oldest_log {
            // The logs hold the whole history.
            Some(Decree::ZERO) => Ok(()),
            // The damaged checkpoint covers what the logs lack.
            Some(log) if may_skip_checkpoint && log <= newest_unusable.decree.next() => Ok(()),
            Some(log) => {
                let name = FileName::Log(log);
                Err(self.irreplaceable_checkpoint_error(format!(
                    "the logs begin with {name}, and only other members can have the earlier decrees"
                )))
            }
            None => Err(self.irreplaceable_checkpoint_error("there is no log".to_owned())),
        }
    }

    /// Returns the startup error for the newest intact checkpoint that the application has refused, if any.
    fn newest_refusal(&self) -> Option<RestoreError> {
        let RefusedCheckpoint { decree, why } = self.refused_checkpoints.first()?;
        let reason = RestoreReason::Refused { why: why.clone(), is_copy: false };
        Some(RestoreError::new(self.checkpoint_path(*decree), reason))
    }

    /// Fails if the application has refused an intact checkpoint without which the logs do not continue.
    pub(super) fn require_not_refused(&self, is_needed: impl Fn(Decree) -> bool) -> Result<(), RestoreError> {
        let needed = self.refused_checkpoints.iter().find(|refused| is_needed(refused.decree));
        let Some(RefusedCheckpoint { decree, why }) = needed else { return Ok(()) };
        // Only a checkpoint that was copied from another member interrupts the logs.
        let reason = RestoreReason::Refused { why: why.clone(), is_copy: true };
        Err(RestoreError::new(self.checkpoint_path(*decree), reason))
    }

    fn checkpoint_path(&self, decree: Decree) -> PathBuf {
        self.path.join(FileName::Checkpoint(decree).to_string())
    }

    /// Builds the error to report when the newest checkpoint is unusable and the replica cannot start without
    /// it. `without` says what else is missing.
    pub(super) fn irreplaceable_checkpoint_error(&self, without: String) -> RestoreError {
        if let Some(error) = self.newest_refusal() {
            return error;
        }
        let newest = self.unusable_checkpoints.first();
        let decree = newest.map(|newest| newest.decree).unwrap_or_default();
        let error = newest.map(|newest| newest.reason.clone()).unwrap_or_default();
        let path = self.checkpoint_path(decree);
        let directory = self.path.to_owned();
        RestoreError::new(path, RestoreReason::Irreplaceable { error, without, directory })
    }

    /// Opens the checkpoint of `decree`. Fails if its header is inconsistent with the file itself or with the
    /// headers of the other checkpoints.
    fn open_checkpoint(&self, decree: Decree) -> Result<CheckpointReader, CheckpointError> {
        let open = |decree: Decree| {
            let reader = CheckpointReader::open(&**self.disk, &self.checkpoint_path(decree))?;
            reader.expect_decree(decree).map(|()| reader)
        };
        let reader = open(decree)?;

        let mut others: Vec<CheckpointHeader> = Vec::new();
        for &other in self.listing.checkpoints.iter().filter(|other| **other != decree) {
            if let Ok(other_reader) = open(other) {
                others.push(other_reader.header().clone());
            }
        }
        let exists = |name: &str| self.disk.open(&self.path.join(name), OpenMode::Read).is_ok();
        check_against_others(reader.header(), &others, self.settings.initial_members.as_deref(), exists)?;
        self.check_configuration_number(reader.header())?;
        Ok(reader)
    }

    /// Checks the checkpoint's configuration number against the logs. This is needed directly after a
    /// reconfiguration, when the header's `next_vote` is a placeholder and has no configuration number to
    /// compare with.
    fn check_configuration_number(&self, header: &CheckpointHeader) -> Result<(), CheckpointError> {
        let Some(configuration) = header.configuration.as_ref() else {
            return Ok(());
        };
        if !is_placeholder(header) {
            return Ok(());
        }

        // The newest log that has votes, and begins early enough, decides.
        let executed = header.executed;
        for &log in self.listing.logs.iter().rev().filter(|log| **log <= executed.next()) {
            let path = self.path.join(FileName::Log(log).to_string());
            let file = self.disk.open(&path, OpenMode::Read)?;
            let mut number = None;
            let mut has_votes = false;
            LogScanner::new(&*file)?.records_from(0, |_, record| {
                let Record::Vote(vote) = record else { return };
                has_votes = true;
                if let Some(shown) = configuration_after(executed, vote) {
                    number = Some(shown);
                }
            })?;
            if let Some(number) = number
                && number != configuration.number
            {
                let why = format!("it is {}, the votes in {log}.log say {number}", configuration.number);
                return Err(CheckpointError::Field { field: "configuration number", why });
            }
            if has_votes {
                break;
            }
        }
        Ok(())
    }

    /// Reads the promised ballot from the header of an unusable checkpoint. That header may be the only
    /// record of the promise [PROTO-14].
    fn promise_in(&self, decree: Decree) -> Ballot {
        let path = self.checkpoint_path(decree);
        let header = self
            .disk
            .open(&path, OpenMode::Read)
            .map_err(CheckpointError::from)
            .and_then(|file| read_header(&*file, file.size()?));
        header.map_or(Ballot::EMPTY, |(header, _)| plausible_promise(&header))
    }

    /// Fails if the file names show that logs after `checkpoint` are missing. This check runs before the
    /// checkpoint is read [STOR-61] [STOR-62].
    fn require_logs_after(&self, checkpoint: Decree) -> Result<(), RestoreError> {
        let next = checkpoint.next();
        let logs = &self.listing.logs;
        let has_later_log = logs.last().is_some_and(|&newest| newest > next);
        if has_later_log && logs.iter().all(|&log| log > next) {
            return Err(RestoreError::new(self.path, RestoreReason::MissingLog(next)));
        }
        Ok(())
    }

    /// Makes the checkpoint that the application has loaded the starting point of the replay.
    fn use_checkpoint(&mut self, decree: Decree, reader: &CheckpointReader) {
        let header = reader.header();
        if let Some(configuration) = &header.configuration {
            self.state_configuration = configuration.clone();
            self.voting_configuration = configuration.clone();
        }
        self.executed = decree;
        self.state_version = header.version;
        self.promised = self.promised.max(header.promised);
        // A tool does not know the directory's member id, and passes an empty one.
        let is_from_other_member =
            self.settings.member != MemberId::EMPTY && header.member != self.settings.member;
        self.checkpoint = Some(LoadedCheckpoint {
            info: CheckpointInfo { decree, size: reader.file_size() },
            version: header.version,
            promised: header.promised,
            next_vote: header.next_vote.clone(),
            is_copy: self.is_marked_as_copy(decree) || is_from_other_member,
        });
    }
}

/// The number of the configuration that votes on the decree after `executed`, if `vote` shows it.
fn configuration_after(executed: Decree, vote: &Vote) -> Option<u32> {
    let number = vote.header().configuration;
    if vote.decree() == executed && vote.reconfiguration().is_some() {
        return Some(number.saturating_add(1));
    }
    // Any other linked (pipelined) vote may have been replaced, so it proves nothing.
    let is_adjacent = vote.decree() == executed || vote.decree().follows(executed);
    if is_adjacent && !vote.is_linked() { Some(number) } else { None }
}
