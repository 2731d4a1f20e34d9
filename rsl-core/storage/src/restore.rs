//! Restarts a replica from its directory: restores the engine's initial state, and opens the log for
//! appending [STOR-59].
//!
//! The `Replay` reads the checkpoint and the logs, and lists what has to be repaired. This file performs the
//! repairs in an order that is safe if the process crashes again: it first stores the promise and any loss of
//! data, then renames the logs that no start may read again (*sets them aside*), and then cuts the log after
//! its last intact record.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;

use super::checkpoint_reader::CheckpointReader;
use super::directory::{Directory, Listing, read_defunct, read_promise};
use super::disk::{DiskFile, OpenMode};
use super::log_index::{IndexedLog, LogFile, LogIndex, ReadBackError};
use super::log_writer::{LogWriteError, LogWriter, MAX_UNSYNCED, create_log};
use super::outcome::{Note, RestoreError};
use super::preallocation::Preallocation;
use super::replay::{LoadedCheckpoint, PeerRepair, Replay, ScannedLog};
use super::retention::Retention;
use crate::engine::{CheckpointInfo, Recovered};
use crate::format::{FileName, PROGRESS_FILE, PROMISE_FILE, Progress, Promise, Record};
use crate::types::{Ballot, Configuration, Decree, MemberId, MemberSet, ProtocolVersion, RareBranch};
use crate::wire::{Header, Prepare, PrimaryCookie, Vote};

/// The settings of a restart.
#[derive(Clone, Debug)]
pub struct RestoreSettings {
    /// The member id of this replica.
    pub member: MemberId,
    /// The configured protocol version [STOR-65].
    pub version: ProtocolVersion,
    /// The member list to use if the replica's files contain none [STOR-64].
    pub initial_members: Option<Arc<MemberSet>>,
    /// Which old checkpoints and logs to keep after the replay has saved a checkpoint.
    pub retention: Retention,
    /// If true, startup fails when the last log record is complete but has a wrong checksum. If false, the
    /// record is dropped, although it may have been acknowledged [HARD-34].
    pub refuse_damaged_tail: bool,
    /// The number of zero bytes to preallocate in the log at a time; see
    /// [`Preallocation`](super::Preallocation). The existing log must have been written with the same
    /// setting. With 0, log files end with their last record. A cluster with legacy members must use
    /// 0 [DEC-20].
    pub zeroes_ahead: usize,
}

/// The application's answer to a request to save its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveAnswer {
    /// The whole state is written.
    Saved,
    /// The application declined to save its state. Automatic checkpoints stay off [XFER-38].
    Refused,
    /// Writing failed.
    Failed,
}

/// The application callbacks that a replica uses while it restarts. All calls are made in order, from one
/// thread.
pub trait RestoreTarget {
    /// Loads the state of a checkpoint, or the initial state. If this method returns false, the restart tries
    /// an older checkpoint.
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool;

    /// Returns whether the application itself has failed. In that case a failed `load` does not mean that the
    /// checkpoint is unusable, so the restart ends without trying an older checkpoint.
    fn has_failed(&self) -> bool {
        false
    }

    /// Why the last `load` has returned false, if the application gave a reason.
    fn refusal(&self) -> Option<String> {
        None
    }

    /// Reports the configuration in which the replay starts. This is called before the first `load`, and
    /// again after the last `load`. The member list is empty unless a checkpoint has supplied it [API-93].
    fn configured(&mut self, configuration: &Configuration) {
        let _ = configuration;
    }

    /// Executes the requests of the next decree. Returns true if one of them asks for a checkpoint.
    fn execute(&mut self, vote: &Vote) -> bool;

    /// Reports an executed reconfiguration.
    fn reconfigured(&mut self, configuration: &Configuration);

    /// Writes the application's state [XFER-46].
    fn save(&mut self, into: &mut dyn Write) -> SaveAnswer;

    /// Tells the application that the checkpoint is durable under its final name.
    fn saved(&mut self, checkpoint: &CheckpointInfo) {
        let _ = checkpoint;
    }
}

/// A restored replica.
#[derive(Debug)]
pub struct Restored {
    /// The initial state of the engine.
    pub recovered: Recovered,
    /// The log, ready to append after the last accepted record.
    pub log: LogWriter,
    /// Messages about the restart, for the operator.
    pub notes: Vec<Note>,
    /// Whether the application declined to save during the replay. Automatic saving is then off [XFER-46].
    pub saving_refused: bool,
}

impl Restored {
    /// Reads the accepted votes between the last executed decree and the newest vote. Such votes exist only
    /// if the newest vote is linked to its predecessor, which allows pipelining. Pass the votes to the engine
    /// in [`Restart`](crate::engine::Restart).
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn unpassed_votes(&self) -> Result<Vec<Vote>, ReadBackError> {
        let first = self.recovered.executed.next();
        let newest = self.recovered.accepted.decree();
        if !self.recovered.accepted.is_linked() || first >= newest {
            return Ok(Vec::new());
        }
        let mut votes = self.log.index().read_votes(first, u64::MAX)?;
        votes.retain(|vote| vote.decree() < newest);
        Ok(votes)
    }

    /// Reads the vote of the last executed decree, for [`Restart`](crate::engine::Restart). The engine needs
    /// it only with pipelining. Up to the checkpoint, a log may hold votes that were never chosen, so there
    /// is none then [V7-18].
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn last_passed_vote(&self) -> Result<Option<Vote>, ReadBackError> {
        let Recovered { accepted, executed, checkpoint, .. } = &self.recovered;
        let is_replayed = *executed > checkpoint.map_or(Decree::ZERO, |info| info.decree);
        if !accepted.is_linked() || !is_replayed {
            return Ok(None);
        }
        let max_bytes = 0;
        Ok(self.log.index().read_votes(*executed, max_bytes)?.pop())
    }
}

/// A function that restarts from a directory: [`restore`], or its counterpart for another implementation of
/// the consensus protocol.
pub type Restore = fn(&Directory, &RestoreSettings, &mut dyn RestoreTarget) -> Result<Restored, RestoreError>;

/// Restores a replica: loads the newest usable checkpoint into `target`, replays the logs, truncates a torn
/// tail and opens the log for appending [STOR-59] [XFER-44].
///
/// # Errors
/// When the files do not allow a safe start. Then no file was deleted.
pub fn restore(
    directory: &Directory,
    settings: &RestoreSettings,
    target: &mut dyn RestoreTarget,
) -> Result<Restored, RestoreError> {
    restore_with(directory, settings, target, PeerRepair::None)
}

/// Like [`restore`], but for a replica with peers. If a damaged checkpoint covers decrees that the logs lack,
/// the replica starts from an older state. It fetches the missing decrees from its peers before it
/// votes [HARD-374].
///
/// # Errors
/// Like [`restore`]. Also fails if the checkpoint is damaged and there is no log, because no file then shows
/// what this replica has accepted [HARD-69].
pub fn restore_or_learn(
    directory: &Directory,
    settings: &RestoreSettings,
    target: &mut dyn RestoreTarget,
) -> Result<Restored, RestoreError> {
    restore_with(directory, settings, target, PeerRepair::Checkpoints)
}

/// Like [`restore_or_learn`], but also tolerates a damaged log. The replica keeps the records before the
/// damage, and renames the damaged files to `.unreachable`. It does not vote until it has fetched all missing
/// entries. A damaged promise file is replaced in the same way.
///
/// # Errors
/// Like [`restore`]. I/O errors do not count as damage: the files may be intact.
pub fn restore_or_repair(
    directory: &Directory,
    settings: &RestoreSettings,
    target: &mut dyn RestoreTarget,
) -> Result<Restored, RestoreError> {
    restore_with(directory, settings, target, PeerRepair::All)
}

fn restore_with(
    directory: &Directory,
    settings: &RestoreSettings,
    target: &mut dyn RestoreTarget,
    peer_repair: PeerRepair,
) -> Result<Restored, RestoreError> {
    let path = directory.path();
    let failed = |error: io::Error| RestoreError::new(path, error);
    let listing = Listing::read(&**directory.disk(), path).map_err(failed)?;
    make_newest_log_durable(directory, &listing, settings)?;
    let defunct = read_defunct(&**directory.disk(), path).map_err(failed)?;
    let (stored_promise, damage_note) = read_or_replace_promise(directory, peer_repair)?;
    let progress =
        directory.progress().map_err(|error| RestoreError::new(path.join(PROGRESS_FILE), error))?;

    let mut replay = Replay::new(directory.disk(), path, &listing, settings, stored_promise)?
        .with_peer_repair(peer_repair)
        .with_progress(progress);
    replay.notes.extend(damage_note);
    replay.run(target, Some(directory))?;
    let checkpoint_lag = replay.checkpoint_lag();

    sync_replayed_files(directory, &replay)?;
    // An earlier process may have created or renamed these files without syncing the directory. A new
    // directory is synced below, with its first log [STOR-19] [HARD-50].
    let is_new = listing.logs.is_empty() && listing.checkpoints.is_empty();
    if !is_new {
        directory.disk().sync_dir(path).map_err(failed)?;
    }
    set_aside(directory, &mut replay, stored_promise)?;
    let log = open_log(directory, settings, &mut replay)?;
    log.index().protect(directory.disk()).map_err(failed)?;
    // Before a copied checkpoint, the logs may hold votes that were never chosen. Learners must not get them.
    if let Some(copied) = replay.last_copied_checkpoint() {
        log.index().serve_after(copied);
    }

    // If the application has refused a checkpoint, the wrong build may be running. So delete nothing that the
    // next build may need [HARD-374].
    if !replay.saved.is_empty() && replay.refused_checkpoints.is_empty() {
        // Deleting is best effort. The remaining files are deleted after the next checkpoint [STOR-58].
        drop(directory.retain_from(settings.retention, log.index().oldest()));
    }
    if stored_promise.relearn.is_some() && replay.relearn.is_none() {
        // The logs again hold the votes that an earlier start has recorded as lost.
        directory.finish_relearning().map_err(failed)?;
    }

    let recovered = Recovered {
        accepted: replay.accepted,
        promised: replay.promised,
        executed: replay.executed,
        state_configuration: replay.state_configuration,
        voting_configuration: replay.voting_configuration,
        checkpoint: replay.checkpoint.map(|loaded| loaded.info),
        defunct,
        relearn: replay.relearn,
        checkpoint_lag,
        logs: log.index().files(),
    };
    Ok(Restored { recovered, log, notes: replay.notes, saving_refused: replay.saving_refused })
}

/// Reads the promise file. A damaged file may have held any promise, or a record of data loss. So if the
/// caller allows repairs, the damaged file is replaced by one that makes the replica learn everything again.
fn read_or_replace_promise(
    directory: &Directory,
    peer_repair: PeerRepair,
) -> Result<(Promise, Option<Note>), RestoreError> {
    let path = directory.path().join(PROMISE_FILE);
    match read_promise(&**directory.disk(), directory.path()) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData && peer_repair == PeerRepair::All => {
            RareBranch::PromiseRepaired.reached();
            let lost = Promise { promised: Ballot::EMPTY, relearn: Some(Promise::all_lost(0)) };
            let progress = directory.progress().map_err(|error| RestoreError::new(&path, error))?;
            let progress = progress.without_newest();
            let replaced = directory.replace(PROGRESS_FILE, &progress.encode());
            let replaced = replaced.and_then(|()| directory.replace(PROMISE_FILE, &lost.encode()));
            replaced.map_err(|error| RestoreError::new(&path, error))?;
            Ok((lost, Some(Note::PromiseDamaged { path, reason: error.to_string() })))
        }
        read => read.map(|promise| (promise, None)).map_err(|error| RestoreError::new(path, error)),
    }
}

/// Makes the newest log durable before the replay relies on its contents. After a failed write, the end of
/// the log may exist only in the page cache, and no later sync reports that [HARD-63].
///
/// This affects only the last bytes of the newest log. [`LogWriter`] and the restart make a log durable
/// before they start the next one, and a checkpoint is durable before it gets its name.
fn make_newest_log_durable(
    directory: &Directory,
    listing: &Listing,
    settings: &RestoreSettings,
) -> Result<(), RestoreError> {
    let mut logs = listing.logs.iter().map(|log| FileName::Log(*log));
    let Some(newest) = logs.rfind(|name| listing.size(*name) > 0) else { return Ok(()) };
    let path = directory.file(newest);
    // The unsynced records may be followed by preallocated zeroes.
    let max_zeroes =
        super::preallocation::MAX_GROWTH * settings.zeroes_ahead.max(Preallocation::ZEROES) as u64;
    let tail_length = MAX_UNSYNCED as u64 + max_zeroes;
    let rewrite_tail = |file: Arc<dyn DiskFile>| file.rewrite(file.size()?.saturating_sub(tail_length));
    let rewritten = directory.disk().open(&path, OpenMode::Write).and_then(rewrite_tail);
    rewritten.map_err(|error| RestoreError::new(path, error))
}

/// Syncs the other files that the replay used, because an operator may have just copied them here.
fn sync_replayed_files(directory: &Directory, replay: &Replay<'_>) -> Result<(), RestoreError> {
    let logs = replay.logs.iter().map(|log| FileName::Log(log.indexed.name));
    let checkpoint = replay.checkpoint.iter().map(|loaded| FileName::Checkpoint(loaded.info.decree));
    for name in logs.chain(checkpoint) {
        let path = directory.file(name);
        let synced = match directory.disk().try_open(&path, OpenMode::Write) {
            // A sync needs write access on Windows, which a backup that reads the file may deny for hours.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
            // Skip the sync if this process may not write the file. The file belongs to another user, who is
            // responsible for syncing it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            // If the sync fails, rewrite the file now. The system reports a write error only once, so a sync
            // after the next restart would not reveal the error.
            opened => opened.and_then(|file| file.sync().or_else(|_| file.rewrite(0))),
        };
        synced.map_err(|error| RestoreError::new(path, error))?;
    }
    Ok(())
}

/// Opens the log for appending at the end that the replay found.
fn open_log(
    directory: &Directory,
    settings: &RestoreSettings,
    replay: &mut Replay<'_>,
) -> Result<LogWriter, RestoreError> {
    let mut logs = std::mem::take(&mut replay.logs);
    if replay.is_checkpoint_ahead
        && let Some(loaded) = replay.checkpoint.as_ref()
    {
        return open_log_after_checkpoint(directory, settings, replay, loaded, logs);
    }
    let Some(mut newest) = logs.pop() else {
        return create_empty_log(directory, settings, replay.accepted.decree());
    };

    // If the newest log is empty, the last write went to an older log, which may end in a torn record.
    if newest.end.size == 0
        && let Some(before) = logs.iter_mut().rev().find(|log| log.end.size > 0)
    {
        let has_records_in_tail = false;
        cut_tail(directory, before, has_records_in_tail)?;
    }
    cut_tail(directory, &mut newest, replay.has_records_after_torn)?;
    let mut indexed: Vec<_> = logs.into_iter().map(|log| log.indexed).collect();
    indexed.push(newest.indexed.clone());
    Ok(log_writer(directory, settings, indexed, &newest.indexed))
}

fn log_writer(
    directory: &Directory,
    settings: &RestoreSettings,
    indexed: Vec<IndexedLog>,
    newest: &IndexedLog,
) -> LogWriter {
    let index = LogIndex::new(directory.path().to_owned(), indexed);
    LogWriter::new(Arc::clone(directory.disk()), index, newest, settings.zeroes_ahead)
        .staggered(settings.member)
}

/// Creates an empty log file durably [HARD-50].
fn create_empty_log(
    directory: &Directory,
    settings: &RestoreSettings,
    name: Decree,
) -> Result<LogWriter, RestoreError> {
    let path = directory.file(FileName::Log(name));
    let file = create_log(&**directory.disk(), &path)
        .and_then(|file| directory.disk().sync_dir(directory.path()).map(|()| file))
        .map_err(|error| RestoreError::new(path, error))?;
    let log = IndexedLog::new(name, file);
    Ok(log_writer(directory, settings, vec![log.clone()], &log))
}

/// Opens the log for appending when the checkpoint is ahead of all logs. The log is named after the decree
/// that follows the checkpoint. If that log exists, its records are kept [HARD-371]. The promised ballot is
/// persisted again if neither this log nor the checkpoint holds it [HARD-40] [HARD-41].
fn open_log_after_checkpoint(
    directory: &Directory,
    settings: &RestoreSettings,
    replay: &Replay<'_>,
    loaded: &LoadedCheckpoint,
    logs: Vec<ScannedLog>,
) -> Result<LogWriter, RestoreError> {
    let vote = &loaded.next_vote;
    let name = vote.decree();
    let existing = logs.into_iter().find(|log| log.indexed.name == name);

    // The highest ballot that the next start will find without the old logs.
    let mut durable_ballot = vote.ballot();
    if let Some(log) = &existing {
        durable_ballot = durable_ballot.max(log.highest_ballot);
    }
    // The checkpoints of protocol versions 1 and 2 have no field for a promise.
    let checkpoint_stores_promise = loaded.version >= ProtocolVersion::V3;
    if checkpoint_stores_promise {
        durable_ballot = durable_ballot.max(loaded.promised);
    }
    let must_persist_promise = replay.promised > durable_ballot;
    if must_persist_promise {
        // This must happen before the new log exists. After a crash the log may lack the record below, and
        // the next start would not read the old logs.
        let promise = Promise { promised: replay.promised, relearn: None };
        directory.remember(promise).map_err(|error| RestoreError::new(directory.path(), error))?;
    }

    let mut log = match existing {
        Some(mut log) => {
            cut_tail(directory, &mut log, replay.has_records_after_torn)?;
            log_writer(directory, settings, vec![log.indexed.clone()], &log.indexed)
        }
        None => create_empty_log(directory, settings, name)?,
    };
    let fail = |error: LogWriteError| RestoreError::new(error.path.clone(), error);
    // The log begins with the vote from the checkpoint's header, unless that is the placeholder of a new
    // configuration.
    let is_placeholder = vote.ballot() == Ballot::EMPTY;
    if !is_placeholder {
        log.append(&Record::Vote(vote.clone()), None).map_err(fail)?;
    }
    if must_persist_promise {
        let version = loaded.version.max(settings.version);
        let number = replay.voting_configuration.number;
        let header = Header::new(version, replay.promised.member, name, number, replay.promised);
        let prepare = Record::Prepare(Prepare { header, cookie: PrimaryCookie::new() });
        // Also log the promise as a Prepare, in case a legacy replica takes over the directory. Skip this in
        // protocol versions 1 and 2. Their checkpoints cannot store a promise, so the Prepare would make a
        // legacy replica fail at its next checkpoint.
        if checkpoint_stores_promise && prepare.encode().is_ok() {
            log.append(&prepare, None).map_err(fail)?;
        }
    }
    log.flush().map_err(fail)?;
    Ok(log)
}

/// Truncates the log durably after the last accepted record, before anything is
/// appended [HARD-32] [HARD-367]. Removed bytes that may matter to an operator are first kept in another
/// file.
fn cut_tail(
    directory: &Directory,
    log: &mut ScannedLog,
    has_records_in_tail: bool,
) -> Result<(), RestoreError> {
    let path = directory.file(FileName::Log(log.indexed.name));
    let kept = if log.is_damaged {
        directory.replace_damaged(&path, log.end.offset)
    } else {
        directory.keep_tail(&path, &log.end, has_records_in_tail)
    };
    kept.map_err(|error| RestoreError::new(&path, error))?;
    let cut = || -> io::Result<Arc<dyn DiskFile>> {
        let file = directory.disk().open(&path, OpenMode::Write)?;
        if file.size()? > log.end.offset {
            file.set_len(log.end.offset)?;
            file.sync()?;
        }
        Ok(file)
    };
    log.indexed.file = LogFile::Open(cut().map_err(|error| RestoreError::new(&path, error))?);
    Ok(())
}

/// Sets aside the logs that follow a gap [HARD-374] or damage, and the logs that duplicate others. First
/// persists the promised ballot and any data loss, because these may be known only from discarded records or
/// obsolete logs.
fn set_aside(
    directory: &Directory,
    replay: &mut Replay<'_>,
    stored_promise: Promise,
) -> Result<(), RestoreError> {
    let has_logs_to_set_aside = !replay.logs_after_gap.is_empty() || !replay.redundant_logs.is_empty();
    let discards_records = has_logs_to_set_aside || replay.stopped_at_damage || replay.has_records_after_torn;
    let is_new_loss = replay.has_lost_data() && replay.relearn != stored_promise.relearn;
    let must_persist = discards_records || is_new_loss || replay.promise_only_in_old_logs;
    if !must_persist {
        return Ok(());
    }
    let failed = |error| RestoreError::new(directory.path(), error);
    let promise = Promise { promised: replay.promised, relearn: replay.relearn };
    // The order of these three writes lets the next start detect the loss after a crash between any two:
    // 1. The progress file gets what the damaged records show of how far the log had reached.
    // 2. The promise file records the loss.
    // 3. The progress file drops the name of the newest log, which may have been the only sign of the loss.
    let write_progress =
        |progress: Progress| directory.replace(PROGRESS_FILE, &progress.encode()).map_err(failed);
    if replay.has_lost_data() {
        write_progress(replay.progress)?;
    }
    directory.remember(promise).map_err(failed)?;
    if replay.progress.log.take().is_some() {
        write_progress(replay.progress)?;
    }
    let logs: BTreeSet<&Decree> = replay.logs_after_gap.iter().chain(&replay.redundant_logs).collect();
    // Set the newest log aside first, so that an interruption leaves no gap between the logs.
    for log in logs.into_iter().rev() {
        let path = directory.file(FileName::Log(*log));
        super::aside::set_aside(&**directory.disk(), &path)
            .map_err(|error| RestoreError::new(path, error))?;
    }
    directory.disk().sync_dir(directory.path()).map_err(failed)
}
