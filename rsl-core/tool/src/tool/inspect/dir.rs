//! Lists a working directory and classifies its file names, for this library and for legacy.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rsl_core::types::Decree;
use rsl_core_protocol::format::{
    DEFUNCT_FILE, FileName, IDENTITY_FILE, JOURNAL_FILE, LEGACY_GUARD_FILE, TEMP_DIRECTORY,
};
use rsl_core_storage::ToolDisk;
use rsl_core_storage::tools::without_history;
use rsl_core_storage::{SIGN_DIRECTORY, SIGN_FILE};

/// The type of a file, according to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `<decree>.log`.
    Log,
    /// `<decree>.codex`.
    Checkpoint,
    /// `defunct.txt`.
    Defunct,
}

impl Kind {
    /// Classifies a file by its extension only, because a file given on the command line may have
    /// been renamed.
    #[must_use]
    pub fn of(path: &Path) -> Option<Kind> {
        if path.file_name().is_some_and(|name| name == DEFUNCT_FILE) {
            return Some(Kind::Defunct);
        }
        match path.extension()?.to_str()? {
            "log" => Some(Kind::Log),
            "codex" => Some(Kind::Checkpoint),
            _ => None,
        }
    }
}

/// The entries of a working directory.
#[derive(Clone, Debug, Default)]
pub struct WorkingDir {
    /// The path of the directory.
    pub path: PathBuf,
    /// Decrees of the logs with canonical names, sorted [STOR-4].
    pub logs: Vec<u64>,
    /// Decrees of the checkpoints with canonical names, sorted.
    pub checkpoints: Vec<u64>,
    /// Whether there is a `defunct.txt`.
    pub defunct: bool,
    /// The sorted names in `Temp`, or `None` if there is no such directory.
    pub temp: Option<Vec<String>>,
    /// All other names, sorted. We ignore them [HARD-57]; a legacy replica may not.
    pub others: Vec<String>,
}

impl WorkingDir {
    /// Lists a directory.
    ///
    /// # Errors
    /// When it cannot be listed.
    pub fn open(path: &Path) -> io::Result<WorkingDir> {
        let mut dir = WorkingDir { path: path.into(), ..WorkingDir::default() };
        for name in sorted_names(path)? {
            let is_file = path.join(&name).is_file();
            match FileName::parse(&name) {
                Some(FileName::Log(decree)) if is_file => dir.logs.push(decree.0),
                Some(FileName::Checkpoint(decree)) if is_file => dir.checkpoints.push(decree.0),
                _ if name == DEFUNCT_FILE && is_file => dir.defunct = true,
                _ if name == TEMP_DIRECTORY && !is_file => {
                    // These markers may be kept there, and are not leftovers.
                    let mut names = sorted_names(&path.join(TEMP_DIRECTORY))?;
                    names.retain(|name| ![SIGN_FILE, SIGN_DIRECTORY].contains(&name.as_str()));
                    dir.temp = Some(names);
                }
                // These files belong to this library, so they are not among the unknown names.
                _ if [IDENTITY_FILE, JOURNAL_FILE, LEGACY_GUARD_FILE].contains(&name.as_str()) => {}
                _ => dir.others.push(name),
            }
        }
        dir.logs.sort_unstable();
        dir.checkpoints.sort_unstable();
        Ok(dir)
    }

    /// Returns a message if the directory has no log and no checkpoint. The message lists
    /// subdirectories that do, in case the user named the parent directory.
    #[must_use]
    pub fn without_history(&self) -> Option<String> {
        if !self.logs.is_empty() || !self.checkpoints.is_empty() {
            return None;
        }
        without_history(&ToolDisk::InPlace, &self.path)
    }

    /// Whether the guard file exists, which keeps a legacy replica from starting.
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        self.path.join(LEGACY_GUARD_FILE).exists()
    }

    /// The path of a log.
    #[must_use]
    pub fn log(&self, decree: u64) -> PathBuf {
        self.path.join(format!("{decree}.log"))
    }

    /// The path of a checkpoint.
    #[must_use]
    pub fn checkpoint(&self, decree: u64) -> PathBuf {
        self.path.join(format!("{decree}.codex"))
    }

    /// Every file that a replica may read, in display order: by decree, with a checkpoint before a
    /// log.
    #[must_use]
    pub fn files(&self) -> Vec<(Kind, PathBuf)> {
        let checkpoints =
            self.checkpoints.iter().map(|&decree| (decree, Kind::Checkpoint, self.checkpoint(decree)));
        let logs = self.logs.iter().map(|&decree| (decree, Kind::Log, self.log(decree)));
        let mut by_decree: Vec<_> = checkpoints.chain(logs).collect();
        // The sort is stable, so a checkpoint stays before the log of the same decree.
        by_decree.sort_by_key(|(decree, _, _)| *decree);

        let mut files: Vec<_> = by_decree.into_iter().map(|(_, kind, path)| (kind, path)).collect();
        if self.defunct {
            files.push((Kind::Defunct, self.path.join(DEFUNCT_FILE)));
        }
        files
    }

    /// The decrees of the checkpoints and of the logs that a legacy replica finds, each sorted
    /// [STOR-5].
    ///
    /// # Errors
    /// A file name that has no number, which makes a legacy start fail.
    pub fn legacy_numbers(&self) -> Result<(Vec<u64>, Vec<u64>), String> {
        if self.is_guarded() {
            return Err(LEGACY_GUARD_FILE.to_owned());
        }
        let checkpoints = self.checkpoints.iter().map(|&decree| FileName::Checkpoint(Decree(decree)));
        let logs = self.logs.iter().map(|&decree| FileName::Log(Decree(decree)));
        legacy_model::restart::numbers(
            checkpoints.chain(logs).map(|name| name.to_string()).chain(self.others.iter().cloned()),
        )
    }
}

fn sorted_names(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This library accepts only canonical names, while legacy accepts any name with a number
    /// [STOR-4] [STOR-5] [HARD-57].
    #[test]
    fn names_are_canonical_for_us_and_anything_with_a_number_for_legacy() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            "7.log",
            "12abc.log",
            "+6.log",
            " 5.log",
            "4.logx",
            "-1.log",
            "00.log",
            ".hidden.log",
            "9.codex",
            "010.codex",
            "x.codexx",
            "3.log.bak",
        ] {
            fs::write(dir.path().join(name), []).unwrap();
        }
        let mut found = WorkingDir::open(dir.path()).unwrap();
        assert_eq!(found.logs, [7]);
        assert_eq!(found.checkpoints, [9]);
        assert_eq!(found.legacy_numbers(), Ok((vec![9, 10], vec![0, 4, 5, 6, 7, 12, u64::MAX])));
        found.others.push("abc.log".into());
        assert_eq!(found.legacy_numbers(), Err("abc.log".into()));
    }
}
