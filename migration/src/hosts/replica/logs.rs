//! The logs that a host writes: callbacks, executed requests and the library's log entries.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rsl_core::replica::{LogThread, LogWork};
use tracing_subscriber::fmt::MakeWriter;

use crate::common::output::escape_line;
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
    pub(super) const fn is_kept(&self) -> bool {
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
        if self.is_kept() {
            self.write(&escape_line(&format!("{} {text}\n", time_of_day(SystemTime::now()))));
        }
    }
}

/// Appends all or nothing, because a partial line would corrupt the next one.
fn append(file: &mut File, lines: &[u8]) -> io::Result<()> {
    let mut left = lines;
    while !left.is_empty() {
        let error = match file.write(left) {
            Ok(0) => io::ErrorKind::WriteZero.into(),
            Ok(written) => {
                left = &left[written..];
                continue;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => error,
        };
        let written = (lines.len() - left.len()) as u64;
        if written > 0 {
            file.set_len(file.metadata()?.len() - written)?;
        }
        return Err(error);
    }
    Ok(())
}

/// A line writer that never fails. It counts the lines that it cannot write, and reports the count
/// before the next line that it can.
#[derive(Debug)]
struct LineSink<W> {
    out: W,
    lost: u64,
    /// The last line was written only in part.
    torn: bool,
}

impl<W: Write> LineSink<W> {
    const fn new(out: W) -> Self {
        LineSink { out, lost: 0, torn: false }
    }

    /// Writes a line, and returns whether all of it was written.
    fn write_line(&mut self, mut line: &[u8]) -> bool {
        while !line.is_empty() {
            match self.out.write(line) {
                Ok(0) => return false,
                Ok(written) => line = &line[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
            self.torn = !line.is_empty();
        }
        true
    }
}

impl<W: Write> Write for LineSink<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.lost > 0 {
            let end = if self.torn { "\n" } else { "" };
            let report = format!("{end}{} log lines could not be written and are missing here\n", self.lost);
            if self.write_line(report.as_bytes()) {
                self.lost = 0;
            }
        }
        if self.lost > 0 || !self.write_line(line) {
            self.lost += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        // Lost lines have already been counted.
        let _ = self.out.flush();
        Ok(())
    }
}

/// Writes the library's log entries on a background thread, so that a hung disk, pipe or terminal
/// cannot block the replica.
#[derive(Clone, Debug)]
pub(super) struct TraceWriter {
    thread: Arc<LogThread<Vec<u8>>>,
    patience: Duration,
}

impl TraceWriter {
    pub(super) fn start(out: impl Write + Send + 'static) -> io::Result<TraceWriter> {
        let mut sink = LineSink::new(out);
        let thread = LogThread::start(move |work: LogWork<Vec<u8>>| {
            if let LogWork::Line(line, lost) = work {
                sink.lost += lost;
                // It never fails.
                let _ = sink.write_all(&line);
            }
        })?;
        Ok(TraceWriter { thread: Arc::new(thread), patience: Duration::ZERO })
    }

    /// Waits up to five seconds for all entries to be written.
    pub(super) fn finish(&self) {
        self.thread.finish(Duration::from_secs(5));
    }
}

impl<'a> MakeWriter<'a> for TraceWriter {
    type Writer = TraceWriter;

    fn make_writer(&'a self) -> TraceWriter {
        self.clone()
    }

    /// Warnings and errors wait briefly for their write, because the process may be about to exit.
    fn make_writer_for(&'a self, metadata: &tracing::Metadata<'_>) -> TraceWriter {
        let patience = if *metadata.level() <= tracing::Level::WARN { 100 } else { 0 };
        TraceWriter { patience: Duration::from_millis(patience), ..self.clone() }
    }
}

impl Write for TraceWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.thread.write(escape_line(&String::from_utf8_lossy(line)).into_bytes(), self.patience);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn time_of_day(now: SystemTime) -> String {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = since.as_secs() % 86_400;
    let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
    format!("{hours:02}:{minutes:02}:{:02}.{:03}", seconds % 60, since.subsec_millis())
}

#[cfg(test)]
mod tests {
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

    /// A disk with `room` bytes of free space.
    struct Disk {
        room: usize,
        text: String,
    }

    impl Write for &mut Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let taken = bytes.len().min(self.room);
            if taken == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.room -= taken;
            self.text.push_str(std::str::from_utf8(&bytes[..taken]).unwrap());
            Ok(taken)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// [HARD-581]
    #[test]
    fn lost_log_lines_are_counted() {
        let mut disk = Disk { room: 8, text: String::new() };
        let mut sink = LineSink::new(&mut disk);
        for line in ["first\n", "second\n", "third\n"] {
            sink.write_all(line.as_bytes()).unwrap();
        }
        sink.out.room = 1000;
        sink.write_all(b"fourth\n").unwrap();
        sink.write_all(b"fifth\n").unwrap();
        assert_eq!(
            disk.text,
            "first\nse\n2 log lines could not be written and are missing here\nfourth\nfifth\n"
        );
    }

    #[test]
    fn events_carry_the_time_of_day() {
        let at = UNIX_EPOCH + Duration::from_millis(86_400_000 * 3 + 3_723_045);
        assert_eq!(time_of_day(at), "01:02:03.045");
    }
}
