//! A subscriber for the diagnostic log that cannot stop a member.
//!
//! The library logs with `tracing`, also on the threads that keep a member alive. The usual subscriber of
//! `tracing_subscriber` writes on those threads, so it blocks when its output stalls, and it panics when the
//! output is closed or full. Here another thread writes, and lines that cannot be written are dropped and
//! counted.
//!
//! A process without a subscriber gets the library's warnings on standard error in the same way. A subscriber
//! adds the time and the member to each line, and can show more levels.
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

use crate::runtime::{LINE_WAIT, LogOutput};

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
    thread: Arc<LogOutput>,
    max_wait: Duration,
}

impl Writer {
    /// Starts the thread that writes to `output`.
    ///
    /// # Errors
    /// When the process can create no thread.
    pub fn start(output: impl Write + Send + 'static) -> io::Result<Writer> {
        Ok(Writer { thread: Arc::new(LogOutput::start(output)?), max_wait: Duration::ZERO })
    }

    /// Waits up to five seconds until all lines are written.
    pub fn finish(&self) {
        self.thread.0.finish(Duration::from_secs(5));
    }
}

impl<'a> MakeWriter<'a> for Writer {
    type Writer = Writer;

    fn make_writer(&'a self) -> Writer {
        self.clone()
    }

    fn make_writer_for(&'a self, metadata: &tracing::Metadata<'_>) -> Writer {
        let max_wait = if *metadata.level() == Level::ERROR { LINE_WAIT } else { Duration::ZERO };
        Writer { max_wait, ..self.clone() }
    }
}

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        self.thread.write(text.strip_suffix('\n').unwrap_or(&text), self.max_wait);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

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
