//! A subscriber for the diagnostic log that cannot stop a member.
//!
//! The library logs with `tracing`, also on the threads that keep a member alive. The usual subscriber of
//! `tracing_subscriber` writes on those threads, so it blocks when its output stalls, and it panics when the
//! output is closed or full. Here another thread writes, and lines that cannot be written are dropped and
//! counted.
//!
//! ```
//! rsl_core::log::to_stderr(rsl_core::log::Level::WARN)?;
//! # std::io::Result::Ok(())
//! ```

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

pub use tracing::Level;
use tracing_subscriber::fmt::MakeWriter;

use crate::runtime::{LogThread, LogWork};
use crate::types::Escaped;

/// A thread that logs an error waits up to this long for the line to be written, because the process may be
/// about to exit. While the output hangs, no thread waits.
const ERROR_WAIT: Duration = Duration::from_millis(100);

/// Installs the global `tracing` subscriber. It writes all lines that are at least as severe as `level` to
/// standard error.
///
/// # Errors
/// When the process has a subscriber already, or can create no thread.
pub fn to_stderr(level: Level) -> io::Result<()> {
    to(io::stderr(), level)
}

/// Like [`to_stderr`], with another output, such as a file.
///
/// # Errors
/// Like [`to_stderr`].
pub fn to(output: impl Write + Send + 'static, level: Level) -> io::Result<()> {
    let lines = tracing_subscriber::fmt().with_ansi(false).log_internal_errors(false).with_max_level(level);
    tracing::subscriber::set_global_default(lines.with_writer(Writer::start(output)?).finish())
        .map_err(io::Error::other)
}

/// A log writer for your own `tracing` subscriber. Pass it to `with_writer`. Writes never fail. Control
/// characters within a line are escaped, so turn colours off.
#[derive(Clone, Debug)]
pub struct Writer {
    thread: Arc<LogThread<String>>,
    max_wait: Duration,
}

impl Writer {
    /// Starts the thread that writes to `output`.
    ///
    /// # Errors
    /// When the process can create no thread.
    pub fn start(output: impl Write + Send + 'static) -> io::Result<Writer> {
        let mut lines = LossCountingOutput { output, lost_lines: 0, is_torn: false };
        let thread = LogThread::start(move |work: LogWork<String>| {
            if let LogWork::Line(line, lost_lines) = work {
                lines.lost_lines += lost_lines;
                lines.add(&line);
            }
        })?;
        Ok(Writer { thread: Arc::new(thread), max_wait: Duration::ZERO })
    }

    /// Waits up to five seconds until all lines are written.
    pub fn finish(&self) {
        self.thread.finish(Duration::from_secs(5));
    }
}

impl<'a> MakeWriter<'a> for Writer {
    type Writer = Writer;

    fn make_writer(&'a self) -> Writer {
        self.clone()
    }

    fn make_writer_for(&'a self, metadata: &tracing::Metadata<'_>) -> Writer {
        let max_wait = if *metadata.level() == Level::ERROR { ERROR_WAIT } else { Duration::ZERO };
        Writer { max_wait, ..self.clone() }
    }
}

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        self.thread.write(format!("{}\n", Escaped(text.strip_suffix('\n').unwrap_or(&text))), self.max_wait);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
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
    use std::io::Read as _;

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

    /// [HARD-581]
    #[test]
    fn a_pipe_that_stalls_and_closes_stops_nobody() {
        let (mut collector, pipe) = io::pipe().unwrap();
        let lines = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false);
        let _default =
            tracing::subscriber::set_default(lines.with_writer(Writer::start(pipe).unwrap()).finish());
        // No pipe holds this much.
        (0..10_000).for_each(|_| tracing::error!("two\nlines{:200}", ""));
        let mut first = [0; 16];
        collector.read_exact(&mut first).unwrap();
        assert_eq!(&first, b"ERROR two\\nlines");
        drop(collector);
        (0..100).for_each(|_| tracing::error!("nobody reads this"));
    }
}
