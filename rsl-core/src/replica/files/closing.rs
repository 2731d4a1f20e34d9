//! Closes the existing files of a new service to the other users of the machine, and warns a ported service
//! of its open ones. No failure here stops a start [STOR-84].

#[cfg(unix)]
use std::fs;
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use crate::format::{EXECUTION_FILE, TEMP_DIRECTORY};
use crate::settings::Setup;

/// The bits of a mode that give rights to the other users.
#[cfg(unix)]
const OTHERS: u32 = 0o007;

impl Setup {
    /// Called once at the start, when the member directory and the journal exist.
    pub(crate) fn protect(&self, member_directory: &Path) {
        let own_journal = self.own_journal.as_ref().map(|(_, path)| path);
        let journals = own_journal.into_iter().chain(&self.config.journal).map(PathBuf::as_path);
        for directory in journals.chain([member_directory]) {
            if self.config.is_new_service {
                self.close_to_others(directory);
                close_all(data_in(directory));
            } else {
                #[cfg(unix)]
                warn_if_readable(directory);
            }
        }
        #[cfg(unix)]
        if member_directory.metadata().is_ok_and(|found| found.mode() & 0o002 != 0) {
            tracing::warn!(
                directory = %member_directory.display(),
                "every user of this machine can write to this directory, and so change the state of the set: run `chmod o-w` on it"
            );
        }
    }

    /// Takes the rights of others from a directory that only this library or this member uses. The data
    /// directory, a journal and all above them belong to the operator, and stay as they are on Unix. On
    /// Windows only a directory can protect new files, so there the first two are closed too.
    pub(crate) fn close_to_others(&self, directory: &Path) {
        let Ok(real) = directory.canonicalize() else { return };
        let config = &self.config;
        let named = [&config.journal, &config.memory_journal].into_iter().flatten().map(PathBuf::as_path);
        let mut named = named.chain([config.working_dir()]).filter_map(|path| path.canonicalize().ok());
        let is_operators = named.any(|path| path.starts_with(&real) && (cfg!(unix) || path != real));
        if !is_operators {
            close_all([real]);
        }
    }
}

/// The files of this library in `directory` that hold commands or a state, and `Temp`. Their names begin with
/// a number, and have the extension of a log, a checkpoint or a journal, also after they were set aside.
fn data_in(directory: &Path) -> Vec<PathBuf> {
    let holds_data = |name: &str| {
        let mut parts = name.split('.');
        let is_numbered = parts.next().is_some_and(|number| number.parse::<u64>().is_ok())
            && parts.next().is_some_and(|extension| ["log", "codex", "journal"].contains(&extension));
        is_numbered || [EXECUTION_FILE, TEMP_DIRECTORY].contains(&name)
    };
    let entries = directory.read_dir().into_iter().flatten().flatten();
    entries
        .filter(|entry| holds_data(&entry.file_name().to_string_lossy()))
        .map(|entry| entry.path())
        .collect()
}

/// Warns only of the first failure, because a volume that refuses one change refuses all.
fn close_all(paths: impl IntoIterator<Item = PathBuf>) {
    let failures: Vec<_> = paths.into_iter().filter_map(|path| Some((close(&path).err()?, path))).collect();
    if let Some((error, path)) = failures.iter().find(|(error, _)| error.kind() != io::ErrorKind::NotFound) {
        let cure = if cfg!(unix) { "run `chmod o-rwx` on it" } else { "restrict its access list" };
        let path = path.display();
        tracing::warn!(%error, %path, "other users of this machine keep their rights to this path: {cure}");
    }
}

/// Follows no link, and changes the mode through a handle, because another user could replace the name.
#[cfg(unix)]
fn close(path: &Path) -> io::Result<()> {
    /// Such a directory is meant for all users, as `/tmp` is.
    const STICKY: u32 = 0o1000;
    let found = path.symlink_metadata()?;
    if !(found.is_file() || found.is_dir()) || found.mode() & OTHERS == 0 || found.mode() & STICKY != 0 {
        return Ok(());
    }
    let open = crate::storage::OsDisk::without_links().read(true).open(path)?;
    open.set_permissions(fs::Permissions::from_mode(open.metadata()?.mode() & 0o7777 & !OTHERS))
}

/// The files in a directory inherit its access list.
#[cfg(windows)]
fn close(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() { rsl_windows_pipe::protect(path) } else { Ok(()) }
}

#[cfg(unix)]
fn warn_if_readable(directory: &Path) {
    let gives = |path: &Path, right: u32| path.metadata().is_ok_and(|found| found.mode() & right != 0);
    let is_reachable = directory.ancestors().all(|above| gives(above, 0o001));
    if is_reachable
        && let Some(file) = data_in(directory).iter().find(|path| path.is_file() && gives(path, 0o004))
    {
        tracing::warn!(
            file = %file.display(),
            "every user of this machine can read this file of the member: run `chmod o-rwx` on its directory"
        );
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::settings::Config;
    use crate::settings::forms::Address;
    use crate::types::{MemberId, ProtocolVersion};

    fn open_to_all(path: &Path) {
        fs::set_permissions(path, fs::Permissions::from_mode(0o2775)).unwrap();
    }

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o7777
    }

    fn ported(working: &Path) -> Setup {
        let node = "127.0.0.1:4000".parse::<Address>().unwrap().node(MemberId::from_number(1));
        Setup::new(Config::builder(working).build().unwrap(), ProtocolVersion::V6, node)
    }

    /// [STOR-84]
    #[test]
    fn only_a_new_service_closes_an_existing_directory_and_none_of_the_operator() {
        let place = tempfile::tempdir().unwrap();
        let [working, own, link] = ["data", "data/1", "data/link"].map(|name| place.path().join(name));
        fs::create_dir_all(&own).unwrap();
        symlink(&working, &link).unwrap();
        let directories = [place.path(), &working, &own];
        directories.into_iter().for_each(open_to_all);
        let new = ported(&working).with_new_service_defaults();

        ported(&working).protect(&own);
        new.clone().set("journal", &own).unwrap().protect(&own);
        new.protect(&link);
        new.protect(&working.join(".."));
        assert_eq!(directories.map(mode), [0o2775; 3]);
        new.protect(&own);
        assert_eq!(directories.map(mode), [0o2775, 0o2775, 0o2770]);
    }

    /// [STOR-84]
    #[test]
    fn a_new_service_closes_its_own_files_in_the_directories_of_the_operator() {
        let [flat, journal] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let own =
            ["7.log", "7.log.unreachable", "6.codex", "execution.txt"].map(|name| flat.path().join(name));
        let in_journal = journal.path().join("1.journal");
        let foreign = flat.path().join("service.log");
        for file in own.iter().chain([&in_journal, &foreign]) {
            fs::write(file, "").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        }
        symlink(&foreign, flat.path().join("8.log")).unwrap();
        let setup = ported(flat.path()).journal(journal.path());

        setup.protect(flat.path());
        assert_eq!(mode(&own[0]), 0o644);
        setup.with_new_service_defaults().protect(flat.path());
        assert!(own.iter().chain([&in_journal]).all(|file| mode(file) == 0o640));
        assert_eq!(mode(&foreign), 0o644);
    }
}
