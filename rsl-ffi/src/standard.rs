//! Writes to the application's standard output and standard error in a way that never ends the
//! process [HARD-581].
//!
//! `println!` and `eprintln!` panic if the disk is full or the reader is gone. The application may also have
//! kept the default action for SIGPIPE, so that a write to a pipe without a reader kills the process.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};

use rsl_core::types::Escaped;

/// The number of lines that could not be written to standard error.
static LOST: AtomicU64 = AtomicU64::new(0);

/// Writes a line to standard error. `lost` is the number of lines that were dropped before it. Lines that
/// cannot be written are counted too, and the next successful write reports the total.
pub(crate) fn error_line(text: &str, lost: u64) {
    let lost = lost + LOST.swap(0, Ordering::Relaxed);
    let missing = if lost == 0 {
        String::new()
    } else {
        format!("warning {lost} log entries could not be written and are missing here \n")
    };
    let written =
        without_signal(|| io::stderr().write_all(format!("{missing}{}\n", Escaped(text)).as_bytes()));
    if written.is_err() {
        LOST.fetch_add(lost + 1, Ordering::Relaxed);
    }
}

/// Writes a line to standard output, if it can be written.
pub(crate) fn output_line(text: &str) {
    // A failed write is ignored, because the same message is also in the diagnostic log.
    let _ = without_signal(|| {
        let mut out = io::stdout().lock();
        out.write_all(format!("{}\n", Escaped(text)).as_bytes())?;
        out.flush()
    });
}

/// Calls `write`. Windows has no SIGPIPE, so no signal needs to be blocked.
#[cfg(windows)]
fn without_signal(write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    write()
}

/// Writes with SIGPIPE blocked on this thread, and discards a SIGPIPE that the write raises.
#[cfg(unix)]
fn without_signal(write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    use std::mem::MaybeUninit;
    let mut pipe = MaybeUninit::uninit();
    let mut old = MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initializes `pipe` before any other use. `old` is read only after
    // `pthread_sigmask` has initialized it.
    let (pipe, old) = unsafe {
        libc::sigemptyset(pipe.as_mut_ptr());
        libc::sigaddset(pipe.as_mut_ptr(), libc::SIGPIPE);
        if libc::pthread_sigmask(libc::SIG_BLOCK, pipe.as_ptr(), old.as_mut_ptr()) != 0 {
            return Err(io::ErrorKind::Unsupported.into());
        }
        (pipe.assume_init(), old.assume_init())
    };
    let was_pending = is_pending();
    let result = write();
    if !was_pending && is_pending() {
        let mut signal = 0;
        // SAFETY: the signal set is initialized. It contains the pending signal, so `sigwait` returns at
        // once.
        unsafe { libc::sigwait(&raw const pipe, &raw mut signal) };
    }
    // SAFETY: `old` is the thread's previous signal mask.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const old, std::ptr::null_mut()) };
    result
}

/// Whether SIGPIPE is pending.
#[cfg(unix)]
fn is_pending() -> bool {
    let mut pending = std::mem::MaybeUninit::uninit();
    // SAFETY: `sigpending` initializes `pending`, which is read only if that call succeeds.
    unsafe {
        libc::sigpending(pending.as_mut_ptr()) == 0 && libc::sigismember(pending.as_ptr(), libc::SIGPIPE) == 1
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    /// [HARD-581] In a program with the default action for SIGPIPE, a write to a pipe without a reader fails,
    /// and leaves no signal pending.
    #[test]
    fn a_closed_pipe_raises_no_signal() {
        let (reader, mut writer) = io::pipe().unwrap();
        drop(reader);
        // SAFETY: no handler runs; the test ends the process if the signal is raised.
        unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
        for _ in 0..2 {
            let error = without_signal(|| writer.write_all(b"x")).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
            assert!(!is_pending());
        }
        // SAFETY: this restores the action that the Rust runtime sets, and installs no handler.
        unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
    }
}
