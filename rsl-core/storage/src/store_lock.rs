//! Keeps a second member from using an application's store [STOR-85].
//!
//! The contents of a store belong to the application, which may expect an empty directory, or take every file
//! for data. So no lock file lies in it. The application may also lock the directory itself, with `flock`.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

#[cfg(target_os = "linux")]
use super::os::patiently;
use super::os::{OsDisk, try_lock_patiently};
use crate::descriptors::NotInherited;

/// Is appended to the name of a store, to name the lock file beside it.
const SUFFIX: &str = ".rsl-lock";

/// The exclusive use of a store, until this value is dropped.
#[derive(Debug, Default)]
pub struct StoreLock(Vec<(NotInherited, File)>);

/// Another member or process holds the lock of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the store is in use by another member or process: give each member a store of its own \
     (see docs/RECOVERY.md#a-refused-store)"
)]
pub struct StoreInUse;

impl StoreLock {
    /// Locks the directory `store` itself. Only Linux can do that beside the application's own lock, and on a
    /// network share it reaches only one machine. So if the store `may_be_shared`, a file beside it is locked
    /// too.
    ///
    /// # Errors
    /// When somebody else holds one of the locks. A lock that the system does not offer is left out.
    pub fn take(store: &Path, may_be_shared: bool) -> Result<StoreLock, StoreInUse> {
        let mut lock = StoreLock::default();
        #[cfg(target_os = "linux")]
        lock.add(File::open(store), |directory| patiently(|| directory_lock::try_take(directory)))?;
        if may_be_shared {
            lock.add(open_beside(store), try_lock_patiently)?;
            if lock.0.is_empty() {
                let store = store.display();
                tracing::warn!(%store, "the store cannot be locked, so nothing keeps a second member from using it");
            }
        }
        Ok(lock)
    }

    fn add(
        &mut self,
        opened: io::Result<File>,
        lock: impl FnOnce(&File) -> Result<(), TryLockError>,
    ) -> Result<(), StoreInUse> {
        let Ok(file) = opened else { return Ok(()) };
        match lock(&file) {
            Ok(()) => self.0.push((NotInherited::new(&file), file)),
            Err(TryLockError::WouldBlock) => return Err(StoreInUse),
            Err(TryLockError::Error(_)) => {}
        }
        Ok(())
    }
}

fn open_beside(store: &Path) -> io::Result<File> {
    let mut path = store.canonicalize()?.into_os_string();
    path.push(SUFFIX);
    // Whoever can open the file can lock it, and so keep the member from starting.
    OsDisk::file_options().write(true).create(true).truncate(false).open(path)
}

impl Drop for StoreLock {
    fn drop(&mut self) {
        // Closing is not enough while another thread starts a child process, which has the files open too.
        for (_, file) in &self.0 {
            let _ = file.unlock();
            #[cfg(target_os = "linux")]
            let _ = directory_lock::release(file);
        }
    }
}

/// A lock of an open file description, which is independent of `flock`. A directory can only have shared
/// ones, so each member takes one, and then looks for another's. Of two members, at least one finds the
/// other.
#[cfg(target_os = "linux")]
mod directory_lock {
    use nix::fcntl::{FcntlArg, fcntl};

    use super::{File, TryLockError, io};

    fn whole_file(kind: libc::c_int) -> libc::flock {
        let l_type = kind.try_into().expect("the kinds of locks are small numbers");
        libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 }
    }

    pub(super) fn try_take(directory: &File) -> Result<(), TryLockError> {
        let failed = |error: nix::Error| TryLockError::Error(error.into());
        fcntl(directory, FcntlArg::F_OFD_SETLK(&whole_file(libc::F_RDLCK))).map_err(failed)?;
        let mut other = whole_file(libc::F_WRLCK);
        fcntl(directory, FcntlArg::F_OFD_GETLK(&mut other)).map_err(failed)?;
        if libc::c_int::from(other.l_type) == libc::F_UNLCK {
            return Ok(());
        }
        release(directory).map_err(TryLockError::Error)?;
        Err(TryLockError::WouldBlock)
    }

    pub(super) fn release(directory: &File) -> io::Result<()> {
        Ok(fcntl(directory, FcntlArg::F_OFD_SETLK(&whole_file(libc::F_UNLCK))).map(drop)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [STOR-85]
    #[test]
    fn a_store_has_one_user_and_gets_no_file() {
        let place = tempfile::tempdir().unwrap();
        let store = place.path().join("store");
        std::fs::create_dir(&store).unwrap();
        let first = StoreLock::take(&store, true).unwrap();
        assert_eq!(StoreLock::take(&store.join("."), true).unwrap_err(), StoreInUse);
        assert_eq!(StoreLock::take(&store, false).is_err(), cfg!(target_os = "linux"));
        #[cfg(unix)]
        File::open(&store).unwrap().try_lock().expect("the application can lock its store too");
        assert_eq!(store.read_dir().unwrap().count(), 0);
        drop(first);

        // Of a member on another machine, only the lock of the file is seen.
        let mut remote = StoreLock::default();
        remote.add(open_beside(&store), try_lock_patiently).unwrap();
        assert_eq!(StoreLock::take(&store, true).unwrap_err(), StoreInUse);
        drop(remote);
        StoreLock::take(&store, true).unwrap();
    }
}
