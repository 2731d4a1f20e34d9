//! The file that keeps a second roll out, and names the member whose restart has been ordered.
//!
//! The operator's command gets the open file as its standard input. So the lock lasts as long as that
//! command, even if the roll is killed.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::course::Begun;

/// A record has a member id and a number.
const MAX_RECORD: u64 = 1024;

pub(super) struct Lock {
    file: File,
    path: PathBuf,
}

impl Lock {
    /// Also returns the restart that the previous run has ordered last, unless that run has succeeded.
    pub(super) fn take(path: &Path) -> Result<(Lock, Option<Begun>), String> {
        let shown = path.display();
        let file = open_alone(path).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => format!(
                "another `rsl roll`, or a command that it has started, still holds {shown}: wait until it \
                 ends, or give the roll of another set its own --lock. If both have ended, a service has \
                 inherited the lock, so delete the file"
            ),
            _ => format!("the lock {shown} cannot be taken: {error}; name another file with --lock"),
        })?;
        let mut record = Vec::new();
        (&file).take(MAX_RECORD).read_to_end(&mut record).map_err(|error| format!("{shown}: {error}"))?;
        // The file is about to be overwritten, so it must be ours.
        let begun = (!record.is_empty()).then(|| serde_json::from_slice(&record)).transpose();
        let begun =
            begun.map_err(|_| format!("{shown} is no lock of `rsl roll`: name another file with --lock"))?;
        Ok((Lock { file, path: path.to_owned() }, begun))
    }

    /// Leaves the position at the end, so that the command reads nothing.
    pub(super) fn record(&self, begun: Option<&Begun>) -> Result<(), String> {
        let write = || {
            let record = begun.map(serde_json::to_vec).transpose()?.unwrap_or_default();
            self.file.set_len(0)?;
            (&self.file).rewind()?;
            (&self.file).write_all(&record)
        };
        write().map_err(|error: io::Error| format!("{}: {error}", self.path.display()))
    }

    pub(super) fn share(&self) -> io::Result<Stdio> {
        self.file.try_clone().map(Stdio::from)
    }

    /// Also takes the lock from a service that has inherited it from the command.
    pub(super) fn release(self) {
        // Closing the file releases it too, unless it is inherited.
        let _ = self.file.unlock();
    }
}

#[cfg(unix)]
fn open_alone(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};

    let mut options = OpenOptions::new();
    // The default directory is open to every user, so the file may be a stranger's link or pipe.
    options.read(true).write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    let file = match options.clone().create_new(true).open(path) {
        // All operators of a machine share the lock, which has no data of the service.
        Ok(file) => file.set_permissions(std::fs::Permissions::from_mode(0o666)).map(|()| file)?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => options.open(path)?,
        Err(error) => return Err(error),
    };
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    file.try_lock()?;
    Ok(file)
}

/// A lock of Windows ends with its process, whereas the refusal to share lasts as long as any handle.
#[cfg(windows)]
fn open_alone(path: &Path) -> io::Result<File> {
    use std::os::windows::fs::OpenOptionsExt as _;

    const ERROR_SHARING_VIOLATION: i32 = 32;
    let opened =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).share_mode(0).open(path);
    opened.map_err(|error| match error.raw_os_error() {
        Some(ERROR_SHARING_VIOLATION) => io::ErrorKind::WouldBlock.into(),
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::super::view::Member;
    use super::*;

    #[test]
    fn the_next_run_waits_for_the_lock_and_finds_the_record() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("lock");
        let begun = Begun::of(&Member { id: "2".to_owned(), ..Member::default() });
        let (first, found) = Lock::take(&path).unwrap();
        assert_eq!(found, None);
        first.record(Some(&begun)).unwrap();
        assert!(Lock::take(&path).err().unwrap().starts_with("another `rsl roll`"));
        first.release();

        let (second, found) = Lock::take(&path).unwrap();
        assert_eq!(found, Some(begun));
        second.record(None).unwrap();
        second.release();
        assert_eq!(Lock::take(&path).unwrap().1, None);
    }

    #[test]
    fn another_file_is_never_overwritten() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("notes");
        std::fs::write(&path, "my notes").unwrap();
        assert!(Lock::take(&path).err().unwrap().contains("is no lock"));
        #[cfg(unix)]
        {
            let link = place.path().join("link");
            std::fs::write(&path, "").unwrap();
            std::os::unix::fs::symlink(&path, &link).unwrap();
            assert!(Lock::take(&link).err().unwrap().contains("cannot be taken"));
        }
    }
}
