//! Periodically rereads all files of a running replica, so that damage is found while other members can still
//! repair it.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use super::sending::{SendError, send_checkpoint, send_log};
use super::{Files, Timer};
use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::Instant;
use rsl_core_storage::{DiskFile, Listing};

/// How fast the files are read, in bytes per second.
const SCRUB_RATE: u64 = 8 << 20;

/// The schedule for the periodic check of all files for damage.
#[derive(Debug)]
pub(crate) struct Schedule {
    interval: Duration,
    next: Instant,
}

impl Schedule {
    /// Creates a schedule in which the first check for damaged files is due after `interval`.
    pub(crate) fn new(interval: Duration, now: Instant) -> Schedule {
        Schedule { interval, next: now + interval }
    }

    /// Whether a scrub is due. If so, the next interval begins.
    pub(crate) fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.next <= now;
        if is_due {
            self.next = now + self.interval;
        }
        is_due
    }
}

/// A receiver that drops the bytes at the rate of a scrub. It fails when the replica stops.
struct SlowSink<'a> {
    timer: &'a dyn Timer,
    is_running: &'a dyn Fn() -> bool,
}

impl Write for SlowSink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !(self.is_running)() {
            return Err(io::Error::other("the replica ends"));
        }
        // A short pause does not delay a shutdown.
        let count = bytes.len().min(512 << 10);
        self.timer.sleep(Duration::from_secs_f64(count as f64 / SCRUB_RATE as f64));
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Files {
    /// Opens a file and evicts it from the page cache, so that reads come from the device. Returns `None` if
    /// the file cannot be opened. That does not count as damage, because the process may only have run out of
    /// file descriptors.
    fn open_from_device(&self, name: FileName) -> Option<Arc<dyn DiskFile>> {
        let path = self.directory().file(name);
        let report = |error: &io::Error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "this file cannot be opened, so it is not checked for damage");
            }
        };
        let file = self.open(name).inspect_err(report).ok()?;
        file.leave_cache();
        Some(file)
    }

    /// Reads all files, and returns whether one that a restart needs has gone bad. The caller must then tell
    /// the engine, which starts a new log and takes a checkpoint. A file that is replaced already may stay
    /// for long, and must not cause a checkpoint at every scrub.
    #[must_use]
    pub fn scrub(&self, is_running: &dyn Fn() -> bool) -> bool {
        // The previous check may still be running, because reading very large files can take longer than a
        // day.
        let Some(_reading) = self.scrubbing.try_lock() else { return false };
        let listing = Listing::read(&**self.directory().disk(), self.directory().path()).unwrap_or_default();
        let logs = self.index().older_files().into_iter().chain(self.index().files());
        let logs = logs.map(|log| (FileName::Log(log.name), log.len));
        // A log is read up to its durable length. A checkpoint is read whole, so its length is unused.
        let checkpoints = listing.checkpoints.into_iter().map(|decree| (FileName::Checkpoint(decree), 0));
        let mut sink = SlowSink { timer: &*self.timer, is_running };
        let mut must_replace = false;
        let mut unreadable = BTreeSet::new();
        for (name, durable_len) in logs.chain(checkpoints) {
            let Some(file) = self.open_from_device(name) else { continue };
            let was_damaged = self.is_damaged(name);
            // Sending a file verifies it.
            let verified = match name {
                FileName::Log(_) => send_log(&*file, 0..durable_len, &mut sink),
                FileName::Checkpoint(decree) => send_checkpoint(&file, decree, 0, &mut sink),
            };
            must_replace |= verified.is_err() && !was_damaged && self.is_needed(name);
            match verified {
                // An operator has put an intact copy in its place.
                Ok(()) if was_damaged => self.note_intact(name),
                Ok(()) => self.note_readable(name, 0..u64::MAX),
                Err(SendError::Damaged { offset, reason }) => self.note_damage(name, offset, &reason),
                // The file stays on offer, because the next read may succeed. But no restart should need it.
                Err(SendError::Unreadable { error, .. }) => {
                    self.alert_damage(name, &format!("reading failed: {error}"));
                    unreadable.insert(name);
                }
                // The replica is stopping.
                Err(SendError::Receiver(_)) => return false,
            }
        }
        self.set_unreadable(unreadable);
        self.take_need_for_new_log() || must_replace
    }
}
