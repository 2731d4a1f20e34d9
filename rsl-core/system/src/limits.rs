//! The system's limits for this process: open files, threads and memory. This module raises a limit where it
//! may, keeps descriptors free for the replica's own files, and names the limit in every error that a limit
//! causes.

use std::fs::File;
use std::io;

use parking_lot::Mutex;

use crate::descriptors;

/// The value to which the open-file limit is raised. It is lower on macOS, which reports no hard limit but
/// may reject values above `OPEN_MAX`. A rejected value would leave the limit at 256.
#[cfg(unix)]
const FILES_WANTED: u64 = if cfg!(target_os = "macos") { 10_240 } else { 1 << 16 };
/// The threshold for a low open-file limit. Below it, even a replica with few peers, clients and logs may run
/// out of descriptors.
#[cfg(unix)]
const FEW_FILES: u64 = 256;

/// How many files this process may have open. `None` if there is no limit, or the system does not tell.
#[cfg(unix)]
fn open_file_limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

/// How many bytes of memory this process may map (`ulimit -v` and `-d`), if there is a limit.
#[cfg(unix)]
pub fn memory() -> Option<u64> {
    use rustix::process::{Resource, getrlimit};
    [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current).min()
}

/// Always `None`, because this platform does not report a memory limit.
#[cfg(not(unix))]
pub const fn memory() -> Option<u64> {
    None
}

/// How many bytes of memory the control group of this process may use, if a container or a service manager
/// has set a limit.
#[cfg(target_os = "linux")]
pub fn container_memory() -> Option<u64> {
    use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};
    let own = sysinfo::get_current_pid().ok()?;
    let mut system = System::new().ok()?;
    let no_details = ProcessRefreshKind::nothing().without_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), false, no_details);
    Some(system.process(own)?.cgroup_limits()?.total_memory)
}

/// Always `None`, because this platform has no control groups.
#[cfg(not(target_os = "linux"))]
pub const fn container_memory() -> Option<u64> {
    None
}

/// Spare file descriptors. They allow a log, a checkpoint or a peer connection to be opened even if unknown
/// hosts or the application's clients have used up all other descriptors [HARD-103].
static RESERVE: Reserve = Reserve(Mutex::new(Vec::new()));

/// Opens a file or a socket that the replica cannot do without. If no descriptor is free, closes one of the
/// spare descriptors that are kept for this purpose.
pub fn open_reserved<T>(open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    descriptors::fill_standard_streams();
    RESERVE.open(open).map_err(explain)
}

/// Whether an error says that no descriptor is left.
pub fn is_exhausted(error: &io::Error) -> bool {
    cfg!(unix) && error.raw_os_error().is_some_and(|code| NO_FILES.contains(&code))
}

#[cfg(unix)]
const NO_FILES: [i32; 2] = [libc::EMFILE, libc::ENFILE];
#[cfg(not(unix))]
const NO_FILES: [i32; 0] = [];

/// Files that are held open only to reserve file descriptors for later use.
struct Reserve(Mutex<Vec<File>>);

impl Reserve {
    fn open<T>(&self, mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match open() {
                // Another thread may take the released descriptor first, so releasing one may not be enough.
                Err(error) if is_exhausted(&error) => {
                    if !self.release_one() {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
    }

    /// Closes a spare descriptor. Returns false if none is left.
    fn release_one(&self) -> bool {
        self.0.lock().pop().is_some()
    }

    /// Opens spare file descriptors until this reserve holds `count` of them. Returns false if one cannot be
    /// opened.
    #[cfg(unix)]
    fn fill(&self, count: usize) -> bool {
        let mut held = self.0.lock();
        while held.len() < count {
            match descriptors::placeholder() {
                Ok(file) => held.push(file),
                Err(_) => return false,
            }
        }
        true
    }
}

/// Returns how many spare file descriptors to keep in `RESERVE`: a twelfth of the limit, at most 16.
#[cfg(unix)]
fn reserve_size() -> usize {
    open_file_limit().map_or(0, |limit| usize::try_from(limit / 12).unwrap_or(0).min(16))
}

/// Raises the limit of open files as far as this process may. Warns if the limit stays low, so that the
/// operator knows before a replica runs out of file descriptors and stops [HARD-103].
#[cfg(unix)]
pub fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    descriptors::fill_standard_streams();
    let limit = getrlimit(Resource::Nofile);
    let allowed = limit.maximum.map_or(FILES_WANTED, |hard_limit| hard_limit.min(FILES_WANTED));
    if limit.current.is_some_and(|current| current < allowed) {
        let raised = Rlimit { current: Some(allowed), maximum: limit.maximum };
        match setrlimit(Resource::Nofile, raised) {
            Ok(()) => tracing::info!(from = limit.current, to = allowed, "more open files are allowed"),
            Err(error) => tracing::info!(%error, "the limit of open files cannot be raised"),
        }
    }
    RESERVE.fill(reserve_size());
    if let Some(limit) = open_file_limit().filter(|limit| *limit < FEW_FILES) {
        tracing::warn!(
            "this process may open {limit} files only, {FEW_FILES} or more are advised: {}",
            OPEN_FILES_ADVICE
        );
    }
}

/// Does nothing, because this platform has no limit of open files.
#[cfg(not(unix))]
pub const fn raise_open_files() {}

#[cfg(unix)]
const OPEN_FILES_ADVICE: &str = "raise `ulimit -n`, or LimitNOFILE= of a systemd unit";

/// Returns whether the process is running out of file descriptors, judging by the newly opened
/// `socket` [HARD-103].
///
/// The system assigns the lowest free descriptor number, so a high number means that few descriptors are
/// left. The top quarter of the limit, at most 256 descriptors, is kept for logs, checkpoints and connections
/// to members. The result is true if `socket` is in that range, or if `RESERVE` cannot be refilled.
#[cfg(unix)]
pub fn is_scarce(socket: &impl std::os::fd::AsRawFd) -> bool {
    let number = u64::try_from(socket.as_raw_fd()).unwrap_or(0);
    if !RESERVE.fill(reserve_size()) {
        return true;
    }
    open_file_limit().is_some_and(|limit| number >= first_scarce(limit))
}

/// The lowest descriptor that is kept for the replica, if the process may open `limit` files.
#[cfg(unix)]
fn first_scarce(limit: u64) -> u64 {
    limit - (limit / 4).min(256)
}

/// Always false, because this platform has no limit of open files.
#[cfg(not(unix))]
pub const fn is_scarce<T>(_socket: &T) -> bool {
    false
}

/// If the limit of open files has caused `error`, adds that limit to the error message.
#[cfg(unix)]
pub fn explain(error: io::Error) -> io::Error {
    let why = match error.raw_os_error() {
        Some(libc::EMFILE) => {
            let limit = open_file_limit().map_or_else(|| "no more".to_owned(), |limit| limit.to_string());
            format!("this process may open {limit} files: {OPEN_FILES_ADVICE}")
        }
        Some(libc::ENFILE) => "the machine's limit: raise the sysctl fs.file-max".to_owned(),
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}; {why}"))
}

/// Returns the error unchanged, because this platform has no open-file limit to add to the message.
#[cfg(not(unix))]
pub fn explain(error: io::Error) -> io::Error {
    error
}

/// If thread creation failed because of the system's thread limit, adds that limit to the error message.
#[cfg(unix)]
pub fn explain_thread(error: io::Error) -> io::Error {
    if error.raw_os_error() != Some(libc::EAGAIN) {
        return error;
    }
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nproc).current;
    let limit = limit.map_or_else(|| "any number of".to_owned(), |limit| limit.to_string());
    let why = format!(
        "this user may run {limit} processes and threads: raise `ulimit -u`, or LimitNPROC= and TasksMax= of a systemd unit, \
         or pids.max of the container"
    );
    io::Error::new(error.kind(), format!("{error}; {why}"))
}

/// Returns the error unchanged, because this platform has no thread limit to add to the message.
#[cfg(not(unix))]
pub fn explain_thread(error: io::Error) -> io::Error {
    error
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    /// [HARD-103] Whoever reads the message knows which limit was hit, its value, and how to raise it.
    #[test]
    fn errors_name_the_limit() {
        let limit = open_file_limit().map_or_else(|| "no more".to_owned(), |limit| limit.to_string());
        let text = explain(io::Error::from_raw_os_error(libc::EMFILE)).to_string();
        assert!(text.contains(&format!("may open {limit} files")) && text.contains("ulimit -n"), "{text}");
        let text = explain_thread(io::Error::from_raw_os_error(libc::EAGAIN)).to_string();
        assert!(text.contains("threads") && text.contains("ulimit -u"), "{text}");
        let other = explain(io::Error::from_raw_os_error(libc::ENOSPC));
        assert_eq!(other.raw_os_error(), Some(libc::ENOSPC), "nothing is changed without a reason");
    }

    /// [HARD-103] When no descriptor is left the reserve gives its own, as many as it takes, and is filled
    /// again later.
    #[test]
    fn the_reserve_helps_when_no_descriptor_is_left() {
        let reserve = Reserve(Mutex::new(Vec::new()));
        assert!(reserve.fill(4));
        let mut attempts = 0;
        let mut open = |succeeds_at: u32| {
            reserve.open(|| {
                attempts += 1;
                if attempts < succeeds_at {
                    Err(io::Error::from_raw_os_error(libc::EMFILE))
                } else {
                    Ok(attempts)
                }
            })
        };
        assert_eq!(open(3).unwrap(), 3);
        assert_eq!(reserve.0.lock().len(), 2);
        assert!(is_exhausted(&open(100).unwrap_err()));
        assert!(reserve.0.lock().is_empty() && reserve.fill(4));
        let other = reserve.open(|| Err::<(), _>(io::Error::from_raw_os_error(libc::ENOENT)));
        assert_eq!((other.unwrap_err().kind(), reserve.0.lock().len()), (io::ErrorKind::NotFound, 4));
    }

    /// [HARD-103] Low descriptors are for everyone, the last quarter is not for strangers.
    #[test]
    fn the_last_descriptors_are_scarce() {
        struct Fd(i32);
        impl std::os::fd::AsRawFd for Fd {
            fn as_raw_fd(&self) -> i32 {
                self.0
            }
        }
        assert_eq!([64, 1024, 65_536].map(first_scarce), [48, 768, 65_280]);
        assert!(!is_scarce(&Fd(3)));
        assert_eq!(is_scarce(&Fd(i32::MAX)), open_file_limit().is_some());
    }
}
