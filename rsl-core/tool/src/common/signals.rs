//! The signals with which a person or a service manager asks a process to stop.

use std::io;
#[cfg(unix)]
use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(unix)]
use std::sync::{Arc, LazyLock};

/// True until a command handles the signals itself.
#[cfg(unix)]
static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Makes SIGINT and SIGTERM end the process even if it is process 1, as in a container. The system ignores
/// those signals there unless they have a handler.
pub fn end_on_stop() {
    #[cfg(unix)]
    if std::process::id() == 1 {
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
            // A shell reports the end by a signal with this code.
            let code = 128 + signal;
            signal_hook::flag::register_conditional_shutdown(signal, code, Arc::clone(&ENDS_AT_ONCE))
                .expect("both signals can have a handler");
        }
    }
}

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
    ENDS_AT_ONCE.store(false, Ordering::SeqCst);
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
