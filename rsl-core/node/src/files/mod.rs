//! The files of a running replica other than its open log: saves and copies checkpoints, and deletes old
//! files.
//!
//! A save first writes a *draft*, which can be checked, and then *publishes* it under its final name. The
//! *current* checkpoint is the newest one that this run has loaded, saved or copied. During an upgrade of the
//! service, the *way back* is the older checkpoint and the logs that a rollback would need (`way_back.rs`).

mod copies;
mod damage;
mod founding;
mod identity;
mod journal;
mod pacing;
mod presence;
mod read_once;
mod room;
mod scrub;
mod sending;
mod state_stream;
#[cfg(test)]
mod transfer_tests;
mod watch;
mod way_back;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

pub(crate) use copies::CheckpointNeed;
pub use copies::Sending;
pub use journal::{Releaser, open_journal, rotate_journal};
pub(crate) use pacing::Yielding;
pub use pacing::{Pacer, StoppedTimer, Timer};
pub use presence::{DirectoryCheck, check_directory};
pub use room::reserve_for;
pub(crate) use scrub::Schedule;
pub use state_stream::{receive_state, send_state};
pub use watch::Watch;

use pacing::{LogTime, RateLimited};
use read_once::ReadOnce;
use rsl_core_protocol::engine::{CheckpointInfo, SaveRequest};
use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::{Ballot, Configuration, Decree, MemberId, MemberSet, ProtocolVersion};
use rsl_core_protocol::wire::{Header, Vote, VoteContent};
use rsl_core_storage::{
    CheckpointReader, CheckpointWriter, Directory, Listing, LogIndex, NewCheckpoint, PublishError, Retention,
    SaveAnswer, TemporaryCheckpoint, UnpublishedCheckpoint,
};

/// The value of `Files::checkpoint` while there is no current checkpoint.
const NO_CHECKPOINT: u64 = u64::MAX;

/// The files of a replica. Any thread may use them.
#[derive(Debug)]
pub struct Files {
    directory: Directory,
    index: Arc<LogIndex>,
    /// The settings.
    pub settings: FileSettings,
    timer: Arc<dyn Timer>,
    log_time: Arc<LogTime>,
    /// The current checkpoint [XFER-5].
    checkpoint: AtomicU64,
    /// The current checkpoint at startup.
    startup_checkpoint: Option<Decree>,
    /// An operator's repair was under way at startup, so `startup_checkpoint` may hold the state that the
    /// repair replaces.
    pub(crate) had_pending_repair_at_startup: bool,
    /// The checkpoints that were skipped at startup in favour of an older state, oldest first. A restart
    /// would skip them again.
    checkpoints_skipped_at_startup: Vec<Decree>,
    /// Statistics about checkpoints, for the metrics.
    checkpoints: Mutex<Checkpoints>,
    /// The list of members that the caller passes at startup. With one, a restart needs no checkpoint.
    pub(crate) given_members: Option<MemberSet>,
    /// The caller's list of members differs from the list that the directory has recorded for its first
    /// configuration [V7-54].
    pub(crate) has_other_list: bool,
    surroundings: founding::Surroundings,
    /// How far the logs can be replayed if the current checkpoint is deleted.
    chain: Mutex<presence::Chain>,
    copies: copies::Copies,
    /// `Some` while files are kept for the rollback of an upgrade.
    way_back: Mutex<Option<way_back::WayBack>>,
    /// Those files are kept until an operator finishes the upgrade.
    is_version_held: AtomicBool,
    /// The version is held, and those files are missing.
    cannot_go_back: AtomicBool,
    /// Held while the files are checked for damage.
    scrubbing: Mutex<()>,
    damage: Mutex<damage::Damage>,
    /// The bytes that saves and copies of checkpoints have written since startup.
    written: AtomicU64,
    identity: identity::IdentityFile,
}

/// The settings for checkpoint files.
#[derive(Clone, Copy, Debug)]
pub struct FileSettings {
    /// How many files are kept.
    pub retention: Retention,
    /// This replica.
    pub member: MemberId,
    /// The longest checkpoint header that is copied [HARD-38].
    pub max_header: u64,
    /// An alert is raised if a checkpoint is larger than this many bytes. 0 disables the alert [PROTO-188].
    pub alert_size: u64,
    /// An alert is raised when the free disk space would hold fewer than this many checkpoints. 0 disables
    /// the alert [PROTO-188].
    pub alert_space: u32,
    /// The maximum rate for writing a checkpoint, in bytes per second; 0 means no limit.
    pub checkpoint_rate: u64,
    /// The disk space to keep free, in bytes. If less is free, old files are deleted even if `retention`
    /// would keep them.
    pub reserve: u64,
}

impl FileSettings {
    /// Whether a checkpoint of `size` bytes deserves an alert.
    const fn is_too_large(&self, size: u64) -> bool {
        self.alert_size > 0 && size > self.alert_size
    }

    /// Whether the `free` bytes hold too few further checkpoints of `size` bytes.
    fn has_too_little_space(&self, size: u64, free: u64) -> bool {
        free < u64::from(self.alert_space).saturating_mul(size)
    }
}

/// Statistics about a replica's checkpoints since startup.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checkpoints {
    /// Decree, size in bytes, and time of the newest checkpoint.
    pub newest: Option<(Decree, u64, SystemTime)>,
    /// How many checkpoints were saved.
    pub saved: u64,
    /// How often the application declined to save.
    pub refused: u64,
    /// How many saves failed.
    pub failed: u64,
    /// How many checkpoints were copied from other members.
    pub copied: u64,
    /// The number of damaged logs and checkpoints.
    pub damaged_files: u64,
    /// The total time spent saving and copying checkpoints.
    pub time: Duration,
}

impl Checkpoints {
    /// Records a new checkpoint in the statistics. `started` is the time at which the save or copy began.
    fn note_new(&mut self, info: &CheckpointInfo, timer: &dyn Timer, started: Duration) {
        self.time += timer.elapsed().saturating_sub(started);
        self.newest = Some((info.decree, info.size, timer.date()));
    }
}

/// The result of saving a checkpoint.
#[derive(Debug)]
pub enum Saved {
    /// The checkpoint is saved.
    Done {
        /// The size of the checkpoint, in bytes.
        size: u64,
    },
    /// The application declined to save its state.
    Refused,
    /// The state could not be written or verified. The implementation has reported the
    /// error [HARD-361] [HARD-362].
    Failed,
}

/// A checkpoint that is written, but not published yet.
pub(crate) struct Draft {
    file: UnpublishedCheckpoint,
    decree: Decree,
    started: Duration,
}

impl Files {
    /// Creates the `Files` for a member directory that has been read at startup. `checkpoint` is the current
    /// checkpoint.
    pub fn new(
        directory: Directory,
        index: Arc<LogIndex>,
        settings: FileSettings,
        checkpoint: Option<Decree>,
        timer: Arc<dyn Timer>,
    ) -> Files {
        let listing = Listing::read(&**directory.disk(), directory.path()).unwrap_or_default();
        let checkpoints_skipped_at_startup =
            listing.checkpoints.iter().copied().filter(|decree| Some(*decree) > checkpoint).collect();
        let newest = checkpoint.and_then(|decree| {
            let name = FileName::Checkpoint(decree);
            Some((decree, listing.size(name), UNIX_EPOCH.checked_add(listing.modified(name)?)?))
        });
        let checkpoints = Mutex::new(Checkpoints { newest, ..Checkpoints::default() });
        Files {
            copies: copies::Copies::new(directory.partial_copy()),
            directory,
            index,
            settings,
            timer,
            log_time: Arc::default(),
            checkpoint: AtomicU64::new(checkpoint.map_or(NO_CHECKPOINT, |decree| decree.0)),
            startup_checkpoint: checkpoint,
            had_pending_repair_at_startup: false,
            checkpoints_skipped_at_startup,
            checkpoints,
            given_members: None,
            has_other_list: false,
            surroundings: founding::Surroundings::default(),
            chain: Mutex::default(),
            way_back: Mutex::default(),
            is_version_held: AtomicBool::new(false),
            cannot_go_back: AtomicBool::new(false),
            scrubbing: Mutex::default(),
            damage: Mutex::default(),
            written: AtomicU64::new(0),
            identity: identity::IdentityFile::default(),
        }
    }

    /// Records the duration of a log write. Background disk work uses these durations to decide how long to
    /// pause.
    pub(crate) fn note_log_write(&self, took: Duration) {
        self.log_time.add(took);
    }

    /// Creates the `Pacer` that throttles a background task. Call this when the task starts.
    pub(crate) fn pacer(&self) -> Pacer {
        Pacer::new(&self.log_time, &self.timer)
    }

    /// Wraps the stream of a checkpoint copy. The wrapper frees disk space as needed, pauses for log writes,
    /// and enforces the rate limit for checkpoints.
    fn throttled<T>(&self, stream: T) -> RateLimited<'_, Yielding<room::MakingRoom<'_, T>>> {
        let stream = Yielding { stream: self.making_room(stream), pacer: Some(self.pacer()) };
        RateLimited::new(stream, self.settings.checkpoint_rate, &*self.timer)
    }

    /// Makes `copy` free its disk blocks as they are read. The application must read the copy only once, and
    /// sequentially.
    pub(crate) fn read_once(&self, copy: &mut TemporaryCheckpoint<'_>) -> io::Result<()> {
        let file = Arc::new(ReadOnce::new(copy.file(), self.pacer()));
        copy.reader = CheckpointReader::new(file).map_err(io::Error::other)?;
        Ok(())
    }

    /// Records a published checkpoint. It becomes the current one if it is newer.
    pub fn set_checkpoint(&self, decree: Decree) {
        let newer = |known: u64| (known == NO_CHECKPOINT || decree.0 > known).then_some(decree.0);
        // An error means that a newer checkpoint is current.
        let _ = self.checkpoint.try_update(Ordering::SeqCst, Ordering::SeqCst, newer);
        let name = FileName::Checkpoint(decree);
        // This file may replace a damaged rollback checkpoint of the same decree. If a newer build has saved
        // it, it is useless for a rollback. So forget it until the next clean-up has read its version.
        if self.is_damaged(name) && self.way_back_checkpoint() == Some(decree) {
            self.set_way_back(None);
        }
        self.note_intact(name);
    }

    /// The newest checkpoint that the replica has loaded, saved or copied since it started.
    pub fn current_checkpoint(&self) -> Option<Decree> {
        match self.checkpoint.load(Ordering::SeqCst) {
            NO_CHECKPOINT => None,
            decree => Some(Decree(decree)),
        }
    }

    /// Whether other replicas may copy the checkpoint of this decree: the current one, the one for a
    /// rollback, or the substitute for a damaged one.
    pub fn is_current(&self, decree: Decree) -> bool {
        self.checkpoint.load(Ordering::SeqCst) == decree.0
            || self.way_back_checkpoint() == Some(decree)
            || self
                .substitute()
                .is_some_and(|offer| offer.checkpointed_decree == decree && offer.checkpoint_size > 0)
    }

    /// Returns the newest checkpoint, and statistics about the checkpoints since startup.
    pub fn checkpoints(&self) -> Checkpoints {
        let damaged_files = self.count_damaged();
        Checkpoints { damaged_files, ..*self.checkpoints.lock() }
    }

    /// The bytes that saves and copies of checkpoints have written since startup.
    pub fn written_bytes(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// The position of each vote in the logs.
    pub fn index(&self) -> &LogIndex {
        &self.index
    }

    /// The data directory.
    pub const fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The path of the checkpoint of a decree.
    pub fn checkpoint_path(&self, decree: Decree) -> PathBuf {
        self.directory.file(FileName::Checkpoint(decree))
    }

    /// Persists the number of the highest defunct (superseded) configuration. A failed write is logged and
    /// otherwise ignored, because the number is only a hint.
    pub(crate) fn write_defunct(&self, number: u32) {
        if let Err(error) = self.directory.write_defunct(number) {
            tracing::error!(number, %error, "cannot write the defunct configuration number");
        }
    }

    /// Deletes the files that the retention settings do not require. Logs in the index are kept, because the
    /// engine removes unneeded logs from the index first.
    pub fn clean_up(&self) {
        self.find_way_back();
        // While a rollback is possible, all logs stay.
        let oldest_needed_log =
            if self.way_back.lock().is_some() { Decree::ZERO } else { self.index.oldest() };
        // Keep the current checkpoint explicitly, because it may not be the newest. After a rollback to an
        // older build, later checkpoints of the newer build may still exist.
        let mut kept = self.lent();
        kept.extend(self.current_checkpoint());
        kept.extend(self.way_back_checkpoint());
        let mut pacer = self.pacer();
        let retention = self.settings.retention;
        let failures =
            self.directory.retain_beside(retention, oldest_needed_log, &kept, &mut || pacer.pause());
        for failure in failures {
            // A missing file is not an error, because a concurrent clean-up may have deleted it.
            if failure.error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %failure.path.display(), error = %failure.error, "cannot delete a file");
            }
        }
        self.forget_deleted_logs();
        self.drop_overtaken_copy();
        self.alert_about_kept_logs();
    }

    /// Drops deleted logs from the index, so that members that catch up are offered only existing
    /// logs [XFER-4].
    fn forget_deleted_logs(&self) {
        let older = self.index.older_files();
        if !older.is_empty()
            && let Ok(listing) = Listing::read(&**self.directory.disk(), self.directory.path())
            && let Some(gone) = older.iter().rfind(|log| !listing.logs.contains(&log.name))
        {
            self.index.drop_older(gone.name);
        }
    }

    /// Copies a checkpoint from a learn stream.
    pub fn copy(
        &self,
        decree: Decree,
        size: u64,
        promised: Ballot,
        source: &mut dyn io::Read,
    ) -> Result<CheckpointInfo, PublishError> {
        self.copy_from(None, (decree, size, promised), source)
    }

    /// Keeps the state of another member in a file until the application has loaded it.
    pub(crate) fn keep_copy(
        &self,
        executed: Decree,
        configuration: Configuration,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<TemporaryCheckpoint<'_>, PublishError> {
        let member = self.settings.member;
        let version = ProtocolVersion::V6;
        let promised = Ballot::EMPTY;
        let next = Header::new(version, member, executed.next(), configuration.number, promised);
        let next_vote = Vote::new(next, &VoteContent::default())?;
        let new = NewCheckpoint {
            member,
            version,
            executed,
            next_vote,
            promised,
            configuration,
            state_saved: true,
        };
        let mut writer = CheckpointWriter::new(&self.directory, new)?;
        write(&mut self.throttled(&mut writer))?;
        writer.finish_temporary()
    }

    fn alert_about_size(&self, info: &CheckpointInfo) {
        // If the file system does not report its free space, no alert is raised.
        let free = self.directory.free_space().unwrap_or(u64::MAX);
        let decree = info.decree.0;
        if self.settings.is_too_large(info.size) {
            tracing::warn!(
                alert = true,
                decree,
                size = info.size,
                "the checkpoint is larger than the alert size"
            );
        }
        if self.settings.has_too_little_space(info.size, free) {
            tracing::warn!(
                alert = true,
                decree,
                size = info.size,
                free,
                see = "docs/RECOVERY.md#a-disk-is-full",
                "little disk space is left"
            );
        }
    }

    /// Writes the checkpoint of a bootstrap, which has no application state. Returns false if that fails.
    pub(crate) fn persist_members(&self, request: &SaveRequest) -> bool {
        let Some(next_vote) = &request.next_vote else { return false };
        let state_saved = false;
        let written = self.writer(request, next_vote, state_saved).and_then(CheckpointWriter::finish);
        written.inspect_err(|error| tracing::error!(%error, "the member set cannot be persisted")).is_ok()
    }

    fn writer(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        state_saved: bool,
    ) -> Result<CheckpointWriter<'_>, PublishError> {
        let new = NewCheckpoint {
            member: self.settings.member,
            version: request.version,
            executed: request.at,
            next_vote: next_vote.clone(),
            promised: request.promised,
            configuration: request.configuration.clone(),
            state_saved,
        };
        CheckpointWriter::new(&self.directory, new)
    }

    /// Saves a checkpoint with `next_vote` in its header. After a failure the previous checkpoint
    /// stays [HARD-575] [HARD-362].
    pub(crate) fn save(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Saved {
        match self.draft(request, next_vote, write) {
            Ok(draft) => self.publish(draft),
            Err(outcome) => outcome,
        }
    }

    /// Writes a checkpoint without publishing it. `Err` is the result of a save that was refused or has
    /// failed.
    pub(crate) fn draft(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Result<Draft, Saved> {
        let decree = request.at;
        let started = self.timer.elapsed();
        let failed = |error| self.failed_save(decree, &error);
        let state_saved = true;
        let mut writer = self.writer(request, next_vote, state_saved).map_err(failed)?;
        let rate = self.settings.checkpoint_rate;
        let answer = write(&mut RateLimited::new(self.making_room(&mut writer), rate, &*self.timer));
        match answer {
            SaveAnswer::Saved => Ok(Draft { file: writer.finish_later().map_err(failed)?, decree, started }),
            SaveAnswer::Refused => {
                self.checkpoints.lock().refused += 1;
                Err(Saved::Refused)
            }
            SaveAnswer::Failed => {
                Err(failed(io::Error::other("the application failed to save its state").into()))
            }
        }
    }

    /// Runs `check` on an unpublished checkpoint. If the check fails, discards the checkpoint and returns the
    /// outcome of the failed save.
    pub(crate) fn check(
        &self,
        draft: Draft,
        check: impl FnOnce(&mut CheckpointReader) -> io::Result<()>,
    ) -> Result<Draft, Saved> {
        let checked = draft.file.reader().and_then(|mut reader| Ok(check(&mut reader)?));
        let Err(error) = checked else { return Ok(draft) };
        let failed = self.failed_save(draft.decree, &error);
        self.discard(draft);
        Err(failed)
    }

    pub(crate) fn discard(&self, draft: Draft) {
        draft.file.discard(&self.directory);
    }

    /// Completes a save by publishing the checkpoint under its final name.
    pub(crate) fn publish(&self, draft: Draft) -> Saved {
        // The checkpoint header has no room for the history's hash, so the identity file holds it.
        self.try_write_identity();
        let info = match draft.file.publish(&self.directory) {
            Ok(info) => info,
            Err(error) => return self.failed_save(draft.decree, &error),
        };
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.saved += 1;
        checkpoints.note_new(&info, &*self.timer, draft.started);
        drop(checkpoints);
        self.alert_about_size(&info);
        Saved::Done { size: info.size }
    }

    fn failed_save(&self, decree: Decree, error: &PublishError) -> Saved {
        self.checkpoints.lock().failed += 1;
        tracing::error!(
            alert = true,
            decree = decree.0,
            %error,
            see = "docs/RECOVERY.md#checkpoints-fail",
            "the checkpoint could not be saved"
        );
        Saved::Failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A checkpoint above its size limit raises an alert, as does free space for fewer checkpoints than
    /// configured. 0 disables each alert. (`net/tests/bounds.rs` covers large packets.) [PROTO-188].
    #[test]
    fn checkpoints_raise_alerts() {
        let settings = FileSettings {
            reserve: 0,
            retention: Retention::default(),
            member: MemberId::from_number(1),
            max_header: 0,
            alert_size: 1000,
            alert_space: 3,
            checkpoint_rate: 0,
        };
        let alerts = |settings: FileSettings, size, free| {
            (settings.is_too_large(size), settings.has_too_little_space(size, free))
        };
        assert_eq!(alerts(settings, 1000, 3000), (false, false));
        assert_eq!(alerts(settings, 1001, 3003), (true, false));
        assert_eq!(alerts(settings, 1000, 2999), (false, true));
        assert_eq!(
            alerts(FileSettings { alert_size: 0, alert_space: 0, ..settings }, 5000, 0),
            (false, false)
        );
        assert_eq!(alerts(settings, u64::MAX, u64::MAX), (true, false));
    }
}
