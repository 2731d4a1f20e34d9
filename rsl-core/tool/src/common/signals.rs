//! The signals with which a person or a service manager asks a process to stop.

use std::io;

/// Calls `stop` on a thread of its own for each SIGINT and SIGTERM, or on Windows for Ctrl-C, Ctrl-Break,
/// console close, logoff and shutdown. SIGHUP is left alone, so that `nohup` works. Call it once per process.
///
/// # Errors
/// When there is no thread or file descriptor for it.
pub fn on_stop(stop: impl FnMut() + Send + 'static) -> Result<(), String> {
    install(stop).map_err(|error| {
        format!("no thread or pipe to wait for signals (see `ulimit -u`, `ulimit -n`): {error}")
    })
}

#[cfg(unix)]
fn install(mut stop: impl FnMut() + Send + 'static) -> io::Result<()> {
    use signal_hook::consts::{SIGINT, SIGTERM};

    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM])?;
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread
        .spawn(move || {
            for _ in signals.forever() {
                stop();
            }
        })
        .map(drop)
}

#[cfg(not(unix))]
fn install(stop: impl FnMut() + Send + 'static) -> io::Result<()> {
    ctrlc::set_handler(stop).map_err(io::Error::other)
}
