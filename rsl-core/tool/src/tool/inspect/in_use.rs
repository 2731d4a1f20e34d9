//! Recognises a member directory whose files may change while they are read.

use std::fs;
use std::path::{Path, PathBuf};

use rsl_core::types::Decree;
use rsl_core_protocol::format::{LOCK_FILE, PROGRESS_FILE, Progress};

use super::dir::WorkingDir;

/// What is known of a directory that a member is using.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InUse(Progress);

impl InUse {
    /// Looks at the directory `path`, or at that of the file `path`. Call it before the logs are listed and
    /// read, so that they have all that was durable at the call.
    pub(crate) fn at(path: &Path) -> Option<InUse> {
        let dir = if path.is_dir() { path } else { directory_of(path) };
        if !WorkingDir::open(dir).is_ok_and(|dir| is_in_use(&dir)) {
            return None;
        }
        let bytes = fs::read(dir.join(PROGRESS_FILE)).unwrap_or_default();
        Some(InUse(Progress::decode(&bytes.into()).unwrap_or_default()))
    }

    /// Whether the log with this name is known to have a durable vote for a decree after `decree`.
    pub(super) fn is_durable_after(self, log: u64, decree: u64) -> bool {
        self.0.log == Some(Decree(log)) && self.0.chosen.0 > decree
    }
}

pub(super) fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whether a process has the lock of this library or, where the system shows that, has the newest log open
/// for writing. A legacy program takes no lock.
pub(crate) fn is_in_use(dir: &WorkingDir) -> bool {
    let is_locked = |lock: fs::File| matches!(lock.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
    if fs::File::open(dir.path.join(LOCK_FILE)).is_ok_and(is_locked) {
        return true;
    }
    let Some(newest_log) = dir.logs.last() else { return false };
    dir.log(*newest_log).canonicalize().is_ok_and(|log| is_written_by_any_process(&log))
}

/// Searches the file descriptors that `/proc` shows. The permissions of such a link are the open mode.
fn is_written_by_any_process(file: &Path) -> bool {
    let entries =
        |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    entries("/proc".into())
        .flat_map(|process| entries(process.join("fd")))
        .filter(|descriptor| fs::read_link(descriptor).is_ok_and(|target| target == file))
        .any(|descriptor| fs::symlink_metadata(descriptor).is_ok_and(|link| !link.permissions().readonly()))
}
