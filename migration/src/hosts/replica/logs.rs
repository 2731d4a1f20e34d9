//! The logs that a host writes: callbacks and executed requests.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rsl_tool::common::output::escape_line;

use crate::hosts::exec_log::cut_torn_line;

/// An optional append-only text file.
#[derive(Debug, Default)]
pub(super) struct LogFile(Option<Mutex<File>>);

impl LogFile {
    /// Opens a file for appending. Without a path, nothing is written. Truncates a torn last line
    /// left by a killed host, which the next line would otherwise be joined to.
    pub(super) fn open(path: Option<&Path>) -> io::Result<LogFile> {
        let open = |path: &Path| {
            cut_torn_line(path)?;
            OpenOptions::new().create(true).append(true).open(path)
        };
        Ok(LogFile(path.map(open).transpose()?.map(Mutex::new)))
    }

    /// Whether there is a file to write to.
    pub(super) const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Writes whole lines with one call, so that a killed host leaves at most its last line torn.
    pub(super) fn write(&self, lines: &str) {
        if let Some(file) = &self.0
            && let Err(error) = append(&mut file.lock(), lines.as_bytes())
        {
            tracing::error!(%error, "cannot write a log of the host");
        }
    }

    /// Writes a line `HH:MM:SS.mmm text`, in UTC.
    pub(super) fn event(&self, text: &str) {
        if self.is_enabled() {
            self.write(&escape_line(&format!("{} {text}\n", time_of_day(SystemTime::now()))));
        }
    }
}

/// Appends all or nothing, because a partial line would corrupt the next one.
fn append(file: &mut File, lines: &[u8]) -> io::Result<()> {
    let mut unwritten = lines;
    while !unwritten.is_empty() {
        let error = match file.write(unwritten) {
            Ok(0) => io::ErrorKind::WriteZero.into(),
            Ok(written) => {
                unwritten = &unwritten[written..];
                continue;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => error,
        };
        let written = (lines.len() - unwritten.len()) as u64;
        if written > 0 {
            file.set_len(file.metadata()?.len() - written)?;
        }
        return Err(error);
    }
    Ok(())
}

fn time_of_day(now: SystemTime) -> String {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = since.as_secs() % 86_400;
    let hours = seconds / 3600;
    let minutes = seconds / 60 % 60;
    format!("{hours:02}:{minutes:02}:{:02}.{:03}", seconds % 60, since.subsec_millis())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_torn_last_line_is_cut_off() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for (before, after) in
            [("", "x\n"), ("a 1\nb 2\n", "a 1\nb 2\nx\n"), ("a 1\nb", "a 1\nx\n"), ("a", "x\n")]
        {
            std::fs::write(&path, before).unwrap();
            LogFile::open(Some(&path)).unwrap().write("x\n");
            assert_eq!(std::fs::read_to_string(&path).unwrap(), after, "{before:?}");
        }
    }

    #[test]
    fn events_carry_the_time_of_day() {
        let at = UNIX_EPOCH + Duration::from_millis(86_400_000 * 3 + 3_723_045);
        assert_eq!(time_of_day(at), "01:02:03.045");
    }
}
