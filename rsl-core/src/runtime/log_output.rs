//! Writes the diagnostic log to a pipe or a file that may stall or fail, such as standard error.

use std::io::{self, Write};
use std::sync::LazyLock;
use std::time::Duration;

use super::{LogThread, LogWork};
use crate::types::Escaped;

/// How long a thread waits for its line to be written, if the process may be about to exit. While the output
/// hangs, no thread waits.
pub(crate) const LINE_WAIT: Duration = Duration::from_millis(100);

/// An output with the thread that writes to it.
#[derive(Debug)]
pub(crate) struct LogOutput(pub(crate) LogThread<String>);

impl LogOutput {
    pub(crate) fn start(output: impl Write + Send + 'static) -> io::Result<LogOutput> {
        let mut lines = LossCountingOutput { output, lost_lines: 0, is_torn: false };
        let thread = LogThread::start(move |work: LogWork<String>| {
            if let LogWork::Line(line, lost_lines) = work {
                lines.lost_lines += lost_lines;
                lines.add(&line);
            }
        })?;
        Ok(LogOutput(thread))
    }

    /// Queues a line, whose control characters are escaped, and waits up to `patience` until it is written.
    pub(crate) fn write(&self, line: &str, patience: Duration) {
        self.0.write(format!("{}\n", Escaped(line)), patience);
    }
}

/// Sends warnings to standard error for as long as the process has no subscriber. The first warning starts
/// the thread that writes them [HARD-581].
pub(super) fn show_warnings() {
    static STANDARD_ERROR: LazyLock<io::Result<LogOutput>> = LazyLock::new(|| LogOutput::start(io::stderr()));
    tracing::set_fallback(|line| {
        if let Ok(output) = &*STANDARD_ERROR {
            output.write(line, LINE_WAIT);
        }
    });
}

/// An output that counts the lines that it fails to write, and reports their number when writing works again.
struct LossCountingOutput<W> {
    output: W,
    lost_lines: u64,
    /// Whether the last line was only partly written.
    is_torn: bool,
}

impl<W: Write> LossCountingOutput<W> {
    fn add(&mut self, line: &str) {
        if self.lost_lines > 0 && !self.report_lost_lines() {
            self.lost_lines += 1;
            return;
        }
        if !self.write(line) {
            self.lost_lines += 1;
        }
    }

    /// Returns whether the report was written.
    fn report_lost_lines(&mut self) -> bool {
        let line_end = if self.is_torn { "\n" } else { "" };
        let report =
            format!("{line_end}{} log lines could not be written and are missing here\n", self.lost_lines);
        let is_written = self.write(&report);
        if is_written {
            self.lost_lines = 0;
        }
        is_written
    }

    /// Writes a line, and returns whether the whole line was written.
    fn write(&mut self, line: &str) -> bool {
        let mut unwritten = line.as_bytes();
        while !unwritten.is_empty() {
            match self.output.write(unwritten) {
                Ok(0) => return false,
                Ok(written) => unwritten = &unwritten[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return false,
            }
            self.is_torn = !unwritten.is_empty();
        }
        self.output.flush().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk with `room` bytes of free space.
    struct Disk {
        room: usize,
        text: String,
    }

    impl Write for Disk {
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
        let mut lines = LossCountingOutput {
            output: Disk { room: 8, text: String::new() },
            lost_lines: 0,
            is_torn: false,
        };
        ["first\n", "second\n", "third\n"].into_iter().for_each(|line| lines.add(line));
        lines.output.room = 1000;
        ["fourth\n", "fifth\n"].into_iter().for_each(|line| lines.add(line));
        assert_eq!(
            lines.output.text,
            "first\nse\n2 log lines could not be written and are missing here\nfourth\nfifth\n"
        );
    }
}
