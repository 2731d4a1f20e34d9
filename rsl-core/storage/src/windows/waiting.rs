//! The disk of a running member or journal. It waits for a file that another program has open.
//!
//! The layers above see a slow disk, so they skip no write and need no rule of their own [V7-48].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::sharing::{self, is_busy};
use crate::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode};
use crate::format::TEMP_DIRECTORY;
use crate::os::OsDisk;

const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A wait is reported after this time, and then once in each `REPORT_INTERVAL`.
const FIRST_REPORT: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The extension of a deleted file in `Temp`.
const DELETED: &str = "deleted";

pub(crate) struct WaitingDisk {
    temp: PathBuf,
    /// False in the view [`without_waiting`](Disk::without_waiting).
    waits: bool,
}

impl WaitingDisk {
    pub(crate) fn new(directory: &Path) -> WaitingDisk {
        WaitingDisk { temp: directory.join(TEMP_DIRECTORY), waits: true }
    }

    fn run<T>(&self, action: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if self.waits { wait_for(action) } else { action() }
    }
}

/// Repeats `action` for as long as its file is in use.
fn wait_for<T>(action: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let begun = Instant::now();
    let mut report_at = FIRST_REPORT;
    loop {
        let error = match action() {
            Err(error) if is_busy(&error) => error,
            result => return result,
        };
        let waited = begun.elapsed();
        if waited >= report_at {
            report_at = waited + REPORT_INTERVAL;
            tracing::warn!(
                alert = true,
                seconds = waited.as_secs(),
                see = "docs/RECOVERY.md#a-disk-hangs",
                "the replica waits for a file: {error}"
            );
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

impl Disk for WaitingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.run(|| self.try_open(path, mode))
    }

    fn try_open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        OsDisk.try_open(path, mode)
    }

    fn protects_open_logs(&self) -> bool {
        true
    }

    fn open_protected(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.run(|| sharing::open_protected(path)).map(OsDisk::adopt)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // `sharing::rename` itself keeps trying for a second.
        if self.waits { wait_for(|| sharing::rename(from, to)) } else { std::fs::rename(from, to) }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.run(|| self.try_remove(path))
    }

    /// Moves the file into `Temp` first. While a reader has a deleted file open, Windows may keep its name,
    /// and deny every attempt to open or create a file of that name.
    fn try_remove(&self, path: &Path) -> io::Result<()> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        if !self.temp.is_dir() || path.is_dir() {
            return sharing::remove(path);
        }
        let mut deleted = path.to_owned();
        if path.extension().is_none_or(|extension| extension != DELETED) {
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            deleted = self.temp.join(format!("{}-{number}.{DELETED}", std::process::id()));
            match sharing::rename(path, &deleted) {
                // A full disk may have no room for the new name.
                Err(error) if !is_busy(&error) => return sharing::remove(path),
                moved => moved?,
            }
        }
        if let Err(error) = sharing::remove(&deleted) {
            tracing::warn!(path = %deleted.display(), %error, "a deleted file stays until the next start");
        }
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.create_dir(directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        self.run(|| OsDisk.sync_dir(directory))
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        OsDisk.free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        OsDisk.lock(directory)
    }

    fn without_waiting(&self) -> Option<Box<dyn Disk>> {
        Some(Box::new(WaitingDisk { temp: self.temp.clone(), waits: false }))
    }
}
