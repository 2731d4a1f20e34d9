//! Periodically rereads all files of a running replica, so that damage is found while other members can still repair it.

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::pacing::RateLimited;
use super::{Files, Timer};
use rsl_core_protocol::format::{FileName, LogScanner, ReadAt, Step};
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_storage::{CheckpointReader, DiskFile, Listing, OpenMode};

/// How fast the files are read, in bytes per second.
const SCRUB_RATE: u64 = 8 << 20;

/// The schedule for the periodic check of all files for damage.
#[derive(Debug)]
pub struct Schedule {
    interval: Duration,
    next: Instant,
}

impl Schedule {
    /// Creates a schedule in which the first check for damaged files is due after `interval`.
    pub fn new(interval: Duration, now: Instant) -> Schedule {
        Schedule { interval, next: now + interval }
    }

    /// Whether a scrub is due. If so, the next interval begins.
    pub fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.next <= now;
        if is_due {
            self.next = now + self.interval;
        }
        is_due
    }
}

/// A rate-limited reader for a log file. It stops reading when the replica stops.
struct Slow<'a> {
    file: Arc<dyn DiskFile>,
    timer: &'a dyn Timer,
    is_running: &'a dyn Fn() -> bool,
}

impl ReadAt for Slow<'_> {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(offset, into)?;
        let mut left = Duration::from_secs(1).mul_f64(count as f64 / SCRUB_RATE as f64);
        while !left.is_zero() && (self.is_running)() {
            // Sleep in short intervals, so that a long pause does not delay a shutdown.
            let pause = left.min(Duration::from_millis(100));
            self.timer.sleep(pause);
            left -= pause;
        }
        Ok(count)
    }
}

impl Files {
    /// Looks for damage in the checkpoints, and in the durable part of the logs. Ends early when the replica ends.
    fn find_damage(&self, is_running: &dyn Fn() -> bool) -> Vec<(PathBuf, String)> {
        let mut damaged = Vec::new();
        let mut note =
            |path: PathBuf, found: Result<(), String>| damaged.extend(found.err().map(|text| (path, text)));
        for log in self.index().older_files().into_iter().chain(self.index().files()) {
            let path = self.directory().file(FileName::Log(log.name));
            let found = self.check_log(is_running, log.name, log.len);
            if found.is_err() {
                self.index().drop_older(log.name);
            }
            note(path, found);
        }
        let listing = Listing::read(&**self.directory().disk(), self.directory().path()).unwrap_or_default();
        let mut damaged_checkpoints = Vec::new();
        for decree in listing.checkpoints {
            let path = self.checkpoint_path(decree);
            let found = self.check_checkpoint(is_running, decree);
            if found.is_err() {
                damaged_checkpoints.push(decree);
            }
            note(path, found);
        }
        *self.damaged_checkpoints.lock() = damaged_checkpoints;
        damaged
    }

    fn check_log(&self, is_running: &dyn Fn() -> bool, name: Decree, length: u64) -> Result<(), String> {
        let Some(file) = self.open_from_device(FileName::Log(name)) else { return Ok(()) };
        let slow = Slow { file, timer: &*self.timer, is_running };
        let mut scanner = LogScanner::within(&slow, 0, length);
        while is_running() {
            match scanner.step() {
                Ok(Step::Record { .. }) => {}
                Ok(Step::End(end)) if end.offset == length => break,
                Ok(Step::End(end)) => return Err(format!("offset {}: a damaged record", end.offset)),
                Err(fault) => return Err(fault.to_string()),
            }
        }
        Ok(())
    }

    fn check_checkpoint(&self, is_running: &dyn Fn() -> bool, decree: Decree) -> Result<(), String> {
        let Some(file) = self.open_from_device(FileName::Checkpoint(decree)) else { return Ok(()) };
        let reader = CheckpointReader::new(file).map_err(|error| error.to_string())?;
        let mut slow = RateLimited::new(reader, SCRUB_RATE, &*self.timer);
        let mut piece = vec![0; 64 << 10];
        while is_running() && slow.read(&mut piece).map_err(|error| error.to_string())? > 0 {}
        Ok(())
    }

    /// Opens a file and evicts it from the page cache, so that reads come from the device. Returns `None` if the file cannot be opened.
    /// That does not count as damage, because the process may only have run out of file descriptors.
    fn open_from_device(&self, name: FileName) -> Option<Arc<dyn DiskFile>> {
        let path = self.directory().file(name);
        let report = |error: &io::Error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "this file cannot be opened, so it is not checked for damage");
            }
        };
        let file = self.directory().disk().open(&path, OpenMode::Read).inspect_err(report).ok()?;
        file.leave_cache();
        Some(file)
    }

    /// Reads all files, and returns whether any is damaged. The caller must then tell the engine, which starts a new log and takes a
    /// checkpoint, so that a restart needs no damaged file.
    #[must_use]
    pub fn scrub(&self, is_running: &dyn Fn() -> bool) -> bool {
        // The previous check may still be running, because reading very large files can take longer than a day.
        let Some(_reading) = self.scrubbing.try_lock() else { return false };
        let damaged = self.find_damage(is_running);
        self.checkpoints.lock().damaged_files = damaged.len() as u64;
        for (path, reason) in &damaged {
            tracing::error!(
                alert = true,
                path = %path.display(),
                reason,
                see = "docs/RECOVERY.md#a-damaged-log",
                "a file is damaged; check the disk"
            );
        }
        !damaged.is_empty()
    }
}
