//! Standard output and standard error of the tools. A closed pipe or a full disk does not panic.
//!
//! `rsl inspect DIR | head -1` closes the pipe early. The rest of the output is then discarded, and
//! the command keeps its exit code. After any other write error, `end` reports the error and
//! returns a non-zero exit code.
//!
//! Each call prints one line, with its control characters [escaped](Escaped): ids, names and paths cannot
//! forge lines.

use std::fmt::{self, Display};
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use rsl_core::types::Escaped;

/// The exit code of a command that succeeded but could not write its output.
const NOT_WRITTEN: u8 = 2;
/// The delay between attempts to write to a full non-blocking pipe.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(5);
/// The longest wait for one line, after [`limit_waits`].
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Whether standard output is still writable.
enum State {
    Open,
    ReaderGone,
    Failed(io::Error),
}

static STATE: Mutex<State> = Mutex::new(State::Open);
/// See [`limit_waits`].
static LIMITS_WAITS: AtomicBool = AtomicBool::new(false);

/// From now on, [`announce`], [`print_error`] and [`end`] wait only briefly for a full pipe. A replica must
/// serve and exit even if nobody reads its output.
pub fn limit_waits() {
    LIMITS_WAITS.store(true, Ordering::Relaxed);
}

/// Writes a line with one call, so that lines of several processes do not interleave. There is nowhere to
/// report a failure.
fn write_line<W: Write + 'static>(output: fn() -> W, text: impl Display) {
    let line = format!("{}\n", Escaped(text));
    let write = move || {
        let mut output = output();
        let _ = output.write_all(line.as_bytes()).and_then(|()| output.flush());
    };
    if LIMITS_WAITS.load(Ordering::Relaxed) {
        let (running, ended) = mpsc::channel::<()>();
        let write = write.clone();
        let write_and_tell = move || {
            write();
            drop(running);
        };
        if std::thread::Builder::new().spawn(write_and_tell).is_ok() {
            let _ = ended.recv_timeout(MAX_WAIT);
            return;
        }
    }
    write();
}

/// A writer on which each `write!` or `writeln!` is at most one line, whatever its arguments contain.
#[derive(Debug)]
pub(crate) struct Lines<W>(pub(crate) W);

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn write_fmt(&mut self, line: fmt::Arguments<'_>) -> io::Result<()> {
        self.0.write_all(escape_line(&line.to_string()).as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Escapes a line, but not the line break at its end.
#[must_use]
pub fn escape_line(line: &str) -> String {
    match line.strip_suffix('\n') {
        Some(line) => format!("{}\n", Escaped(line)),
        None => Escaped(line).to_string(),
    }
}

/// Standard output, with all control characters except line breaks escaped. Writes never return an
/// error; `end` reports lost output.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Bytes that are not UTF-8 are written as they are.
        let escaped =
            str::from_utf8(bytes).map(|text| text.split_inclusive('\n').map(escape_line).collect::<String>());
        let to_write = escaped.as_ref().map_or(bytes, String::as_bytes);
        let mut state = STATE.lock();
        if matches!(*state, State::Open)
            && let Err(error) = write_all(&mut io::stdout().lock(), to_write)
        {
            *state = State::of(error);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut state = STATE.lock();
        if matches!(*state, State::Open)
            && let Err(error) = retry_while_blocked(|| io::stdout().flush())
        {
            *state = State::of(error);
        }
        Ok(())
    }
}

impl State {
    fn of(error: io::Error) -> State {
        if error.kind() == ErrorKind::BrokenPipe { State::ReaderGone } else { State::Failed(error) }
    }
}

/// Like `Write::write_all`, but also works if another program has made the pipe non-blocking.
fn write_all(out: &mut impl Write, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match retry_while_blocked(|| out.write(bytes))? {
            0 => return Err(ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }
    Ok(())
}

/// Repeats `step` while it is interrupted or would block.
fn retry_while_blocked<T>(mut step: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match step() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(WRITE_RETRY_DELAY),
            result => return result,
        }
    }
}

/// Prints several lines, such as a table, to standard output. The caller must escape line breaks in
/// the values that it embeds.
pub fn print(text: impl Display) {
    for line in text.to_string().lines() {
        print_line(line);
    }
}

/// Prints a line to standard output.
pub fn print_line(text: impl Display) {
    // It never fails.
    let _ = writeln!(Lines(Stdout), "{text}");
}

/// Prints a line to standard error, if it can be written.
pub fn print_error(text: impl Display) {
    write_line(io::stderr, text);
}

/// Prints and flushes a line from a running replica, which other processes may wait for. A write
/// error does not stop the replica, and the next line is attempted as usual.
pub fn announce(text: impl Display) {
    write_line(io::stdout, text);
}

/// Prints the help or a command-line error, and returns the exit code.
pub fn print_usage(usage: &clap::Error) -> ExitCode {
    let typed: Vec<String> =
        std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let is_error = usage.use_stderr();
    let has_control_characters = typed.iter().any(|word| Escaped(word).to_string() != *word);
    let printed = if is_error && has_control_characters {
        // The error quotes the arguments, so its first paragraph is printed as one escaped line.
        print_error(usage.to_string().split("\n\n").next().unwrap_or_default());
        Ok(())
    } else {
        usage.print()
    };

    if is_error {
        return ExitCode::from(u8::try_from(usage.exit_code()).unwrap_or(1));
    }
    if let Err(error) = printed {
        *STATE.lock() = State::of(error);
    }
    ExitCode::SUCCESS
}

/// Whether standard output is still writable. A command that only filters its input can stop once
/// it is not.
#[must_use]
pub fn is_open() -> bool {
    matches!(*STATE.lock(), State::Open)
}

/// Flushes standard output and returns the final exit code: `code`, or 2 instead of 0 if the output
/// could not be written.
pub fn end(code: ExitCode) -> ExitCode {
    if LIMITS_WAITS.load(Ordering::Relaxed) {
        // Each line was flushed, or still holds the lock of standard output.
        return code;
    }
    // It never fails.
    let _ = Stdout.flush();
    let State::Failed(error) = &*STATE.lock() else { return code };
    print_error(format_args!("rsl: cannot write to standard output: {error}"));
    if code == ExitCode::SUCCESS { ExitCode::from(NOT_WRITTEN) } else { code }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that accepts two bytes at a time, and returns `WouldBlock` before each write.
    struct Slow(Vec<u8>, bool);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.1 = !self.1;
            if self.1 {
                return Err(ErrorKind::WouldBlock.into());
            }
            let taken = &bytes[..bytes.len().min(2)];
            self.0.extend_from_slice(taken);
            Ok(taken.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_full_pipe_is_waited_for() {
        let mut slow = Slow(Vec::new(), false);
        write_all(&mut slow, b"hello").unwrap();
        assert_eq!(slow.0, b"hello");
    }
}
