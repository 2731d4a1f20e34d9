//! Deletes or truncates files on a simulated disk, to inject a loss of data.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::damage::PAGE_SIZE;
use super::{Rng, SimDisk};
use rsl_core_protocol::format::{FileName, LogScanner, Record, TEMP_DIRECTORY};
use rsl_core_protocol::types::Decree;

/// What a directory loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Everything.
    Disk,
    /// All log files.
    AllLogs,
    /// The contents of all log files.
    LogContents,
    /// The newest log file.
    NewestLog,
    /// The contents of the newest log file.
    NewestLogContents,
    /// The last pages of the newest log file.
    EndOfLog,
}

impl Loss {
    pub(crate) const ALL: [Loss; 6] = [
        Loss::Disk,
        Loss::AllLogs,
        Loss::LogContents,
        Loss::NewestLog,
        Loss::NewestLogContents,
        Loss::EndOfLog,
    ];
}

/// What kind of file of a data directory this is.
pub(super) fn file_name(path: &Path) -> Option<FileName> {
    FileName::parse(path.file_name()?.to_str()?)
}

impl SimDisk {
    /// Deletes or empties files. Returns the decree in the name of the newest log that had a record.
    pub(crate) fn lose(&self, loss: Loss, rng: &mut Rng) -> Option<Decree> {
        self.settle();
        let state = &mut *self.state();
        let decree_of_log = |path: &Path| match file_name(path) {
            Some(FileName::Log(decree)) => Some(decree),
            _ => None,
        };
        let written = state.names.iter().filter(|(_, file)| !state.files[**file].live.is_empty());
        let newest = written.filter_map(|(path, _)| decree_of_log(path)).max();
        let is_hit = |path: &Path| match loss {
            Loss::Disk => true,
            Loss::AllLogs | Loss::LogContents => decree_of_log(path).is_some(),
            // Later logs are empty, and are hit too.
            Loss::NewestLog | Loss::NewestLogContents | Loss::EndOfLog => {
                newest.is_some() && decree_of_log(path) >= newest
            }
        };
        let keeps_names = matches!(loss, Loss::LogContents | Loss::NewestLogContents | Loss::EndOfLog);
        if keeps_names {
            for (_, file) in state.names.iter().filter(|(path, _)| is_hit(path)) {
                let content = &mut state.files[*file];
                let kept_pages =
                    if loss == Loss::EndOfLog { rng.index(content.live.len() / PAGE_SIZE) } else { 0 };
                content.live.truncate(kept_pages * PAGE_SIZE);
                content.durable.truncate(kept_pages * PAGE_SIZE);
            }
        } else {
            state.names.retain(|path, _| !is_hit(path));
        }
        state.durable_names = state.names.clone();
        newest
    }

    /// Deletes all logs and checkpoints.
    pub(crate) fn delete_history(&self) {
        self.settle();
        let state = &mut *self.state();
        state
            .names
            .retain(|path, _| !matches!(file_name(path), Some(FileName::Log(_) | FileName::Checkpoint(_))));
        state.durable_names = state.names.clone();
    }

    /// Deletes the files in `Temp`, as a clean-up job would, and resets the times of logs and checkpoints, as
    /// a plain copy would.
    pub(crate) fn clean(&self, now: Duration) {
        let history = self.paths().into_iter().filter(|path| file_name(path).is_some());
        for path in history {
            self.set_modified(&path, now);
        }
        let state = &mut *self.state();
        let is_kept =
            |path: &PathBuf, _: &mut usize| !path.parent().is_some_and(|it| it.ends_with(TEMP_DIRECTORY));
        state.names.retain(is_kept);
        state.durable_names.retain(is_kept);
    }

    /// The highest decree that a log or a checkpoint has a vote for.
    pub(crate) fn highest_decree(&self) -> Decree {
        let state = self.state();
        let mut highest = Decree::ZERO;
        for (path, &file) in &state.names {
            match file_name(path) {
                Some(FileName::Checkpoint(decree)) => highest = highest.max(decree.next()),
                Some(FileName::Log(_)) => {
                    let note_record = |_, record: &Record| match record {
                        Record::Vote(vote) => highest = highest.max(vote.decree()),
                        Record::Decision(header) => highest = highest.max(header.decree.next()),
                        Record::Prepare(_) => {}
                    };
                    LogScanner::new(&state.files[file].live[..])
                        .and_then(|mut log| log.records_from(0, note_record))
                        .expect("memory can be read");
                }
                _ => {}
            }
        }
        highest
    }
}
