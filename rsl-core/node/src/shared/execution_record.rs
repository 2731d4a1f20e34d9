//! Maintains the file `execution.txt`, which names the last applied decree and any command in which the
//! application failed. The file lets an operator skip the failed command, but never a command that was
//! applied [V7-52].
//!
//! A panic or an error is recorded when it happens. But an application may also crash the whole process. So a
//! starting replica sets a flag in the file while it executes its log. If the replica finds that flag when it
//! next starts, it records each command before applying it. After startup, execution touches neither the file
//! nor its lock, unless a command fails.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use parking_lot::Mutex;

use super::Progress;
use crate::format::{EXECUTION_FILE, ExecutionNote, Unfinished};
use crate::service_data::cure_of_unreadable;
use crate::storage::{Disk, DiskFile, OpenMode, read_execution};
use crate::types::Decree;

#[derive(Default)]
pub(crate) struct ExecutionRecord {
    /// `applied` is the last decree that the application has applied. `written` is the last value of
    /// `applied` that was written to the file.
    applied: AtomicU64,
    written: AtomicU64,
    /// The starting replica is still executing its log, which ends with the decree `end_of_start`.
    is_starting: AtomicBool,
    end_of_start: AtomicU64,
    /// The decree at which the application failed before the last restart, or 0.
    failed_at: AtomicU64,
    failed_in: OnceLock<Unfinished>,
    file: Mutex<NoteFile>,
}

#[derive(Default)]
struct NoteFile {
    /// `None` while the file must not be written: before `open`, and after `fail` or `close`.
    directory: Option<(Arc<dyn Disk>, PathBuf)>,
    file: Option<Arc<dyn DiskFile>>,
    note: ExecutionNote,
    /// True if each command's position is written to the file before the command is applied. This is done if
    /// the replica last failed in a command or during startup. A position that is already in the file is kept
    /// until execution reaches its decree.
    is_tracing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    Cached,
    Synced,
}

impl fmt::Debug for ExecutionRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecutionRecord").field("applied", &self.applied).finish_non_exhaustive()
    }
}

impl ExecutionRecord {
    /// Reads `execution.txt`, in which the replica recorded how far it had applied the log before it last
    /// stopped.
    pub(crate) fn open(&self, disk: &Arc<dyn Disk>, directory: &Path) {
        let note = read_execution(&**disk, directory).unwrap_or_default();
        if let Some(unfinished) = note.unfinished {
            tracing::warn!(
                // No reason is recorded if the command crashed the whole process.
                why = (!note.why.is_empty()).then_some(note.why.as_str()),
                "the last run has ended in {unfinished} ({})",
                cure_of_unreadable(&note.why).unwrap_or("see docs/RECOVERY.md#a-poison-command")
            );
        }
        let failed = if note.why.is_empty() { None } else { note.unfinished };
        self.failed_at.store(failed.map_or(0, |unfinished| unfinished.decree.0), SeqCst);
        self.is_starting.store(true, SeqCst);
        for decree in [&self.applied, &self.written] {
            decree.store(note.applied.0, SeqCst);
        }
        let directory = Some((Arc::clone(disk), directory.to_owned()));
        let is_tracing = note.is_starting || note.unfinished.is_some();
        *self.file.lock() = NoteFile { directory, file: None, note, is_tracing };
    }

    pub(crate) fn set_end_of_start(&self, decree: Decree) {
        self.end_of_start.store(decree.0, SeqCst);
    }

    /// Whether executing a decree may write the file `execution.txt`. If so, decrees must not be executed on
    /// the event loop's thread.
    pub(crate) fn is_watching(&self) -> bool {
        self.is_starting.load(SeqCst)
    }

    /// Whether the application has applied this decree already, even before a restart.
    pub(crate) fn has_applied(&self, decree: Decree) -> bool {
        decree.0 <= self.applied.load(SeqCst)
    }

    /// Whether the replica last stopped because the application failed at this decree.
    pub(crate) fn has_failed_at(&self, decree: Decree) -> bool {
        decree.0 == self.failed_at.load(SeqCst)
    }

    /// Whether a decree has been applied since `execution.txt` was last written.
    pub(crate) fn has_unwritten_progress(&self) -> bool {
        self.applied.load(SeqCst) > self.written.load(SeqCst)
    }

    /// Called before the application gets a batch. Returns whether the position of each command must be
    /// [written to the file](Self::note) before that command is applied.
    pub(crate) fn begin(&self, decree: Decree) -> bool {
        if !self.is_watching() {
            return false;
        }
        let mut file = self.file.lock();
        // The watch may have ended during the wait for the lock.
        if !self.is_watching() {
            return false;
        }
        if !file.note.is_starting {
            file.note.is_starting = true;
            self.write(&mut file, Durability::Cached);
        }
        file.is_tracing && !file.has_unfinished_after(decree)
    }

    /// Records the command that the application is about to apply.
    pub(crate) fn note(&self, unfinished: Unfinished) {
        let mut file = self.file.lock();
        // If this is the command that failed before the restart, the reason for that failure is kept.
        if self.is_watching() && file.note.unfinished != Some(unfinished) {
            file.note.unfinished = Some(unfinished);
            file.note.why.clear();
            self.write(&mut file, Durability::Cached);
        }
    }

    /// Records that the application has applied the batch of a decree.
    pub(crate) fn finish(&self, decree: Decree) {
        self.applied.fetch_max(decree.0, SeqCst);
        if !self.is_watching() {
            return;
        }
        let mut file = self.file.lock();
        if file.note.unfinished.is_some() && !file.has_unfinished_after(decree) {
            file.note.unfinished = None;
            file.note.why.clear();
            self.write(&mut file, Durability::Cached);
        }
    }

    /// Records that startup has loaded the state at `decree`. The file may name a command that the
    /// application did not finish. If the loaded state already includes that command, the command is removed
    /// from the file, so that an operator can no longer skip it.
    pub(crate) fn pass(&self, decree: Decree) {
        let mut file = self.file.lock();
        if let Some(named) = file.note.unfinished.filter(|named| named.decree <= decree) {
            self.applied.fetch_max(named.decree.0, SeqCst);
            file.note = ExecutionNote::default();
            self.write(&mut file, Durability::Synced);
        }
    }

    /// Durably records the command in which the application has failed, and stops further writes of the file.
    pub(crate) fn fail(&self, unfinished: Unfinished, why: &str) {
        self.failed_in.get_or_init(|| unfinished);
        let mut file = self.file.lock();
        file.note.unfinished = Some(unfinished);
        file.note.why = why.chars().take(4096).collect();
        self.write(&mut file, Durability::Synced);
        file.directory = None;
    }

    /// The command that [`fail`](Self::fail) has recorded in this run. It never waits for the disk.
    pub(crate) fn failed_in(&self) -> Option<Unfinished> {
        self.failed_in.get().copied()
    }

    /// Writes the last applied decree to the file. Also ends the startup phase, once the replica has executed
    /// the log that it had at startup, and any command that it left unfinished before the restart.
    pub(crate) fn write_progress(&self, progress: &Progress) {
        let mut file = self.file.lock();
        let executed = progress.finished();
        let has_replayed = !progress.lacks_state() && executed.0 >= self.end_of_start.load(SeqCst);
        let mut ends_start = false;
        if has_replayed && !file.has_unfinished_after(executed) {
            ends_start = self.is_starting.swap(false, SeqCst);
        }
        let has_start_marks = file.note.is_starting || file.note.unfinished.is_some();
        if ends_start && has_start_marks && file.directory.is_some() {
            // Sync this write if startup wrote each command's position to the file. Otherwise a power failure
            // could bring back old contents, which would say that an applied command never finished.
            let durability = if file.is_tracing { Durability::Synced } else { Durability::Cached };
            file.is_tracing = false;
            file.note = ExecutionNote::default();
            self.write(&mut file, durability);
        } else if self.has_unwritten_progress() {
            self.write(&mut file, Durability::Cached);
        }
    }

    /// Writes the last applied decree and closes the file. Gives up if the file's lock is not free within a
    /// second, because a background check of the files may hang while holding that lock.
    pub(crate) fn close(&self) {
        if let Some(mut file) = self.file.try_lock_for(std::time::Duration::from_secs(1)) {
            if self.has_unwritten_progress() {
                self.write(&mut file, Durability::Cached);
            }
            file.directory = None;
            file.file = None;
        }
    }

    /// Writes `execution.txt`, and ignores errors. That is safe because only `rsl skip` needs the file, and
    /// `rsl skip` is refused if the file is missing.
    fn write(&self, file: &mut NoteFile, durability: Durability) {
        file.note.applied = Decree(self.applied.load(SeqCst));
        self.written.store(file.note.applied.0, SeqCst);
        if let Err(error) = file.write(durability) {
            tracing::debug!(%error, "{EXECUTION_FILE} cannot be written");
        }
    }
}

impl NoteFile {
    /// Returns whether the file names a command after `decree` that the application began to apply but did
    /// not finish.
    fn has_unfinished_after(&self, decree: Decree) -> bool {
        self.note.unfinished.is_some_and(|unfinished| unfinished.decree > decree)
    }

    fn write(&mut self, durability: Durability) -> io::Result<()> {
        let Some((disk, directory)) = &self.directory else { return Ok(()) };
        let text = self.note.encode();
        let file = match &self.file {
            Some(file) => file,
            None => {
                let path = directory.join(EXECUTION_FILE);
                self.file.insert(
                    disk.try_open(&path, OpenMode::Write).or_else(|_| disk.open(&path, OpenMode::Create))?,
                )
            }
        };
        // Cut the old failure reason off the file before writing the new text. In the opposite order, a crash
        // between the two steps would attach the old reason to a command that has not failed.
        if file.size()? > text.len() as u64 {
            file.set_len(text.len() as u64)?;
            file.sync()?;
        }
        file.write_at(0, text.as_bytes())?;
        if durability == Durability::Synced {
            file.sync().and_then(|()| disk.sync_dir(directory))
        } else {
            Ok(())
        }
    }
}
