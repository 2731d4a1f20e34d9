//! The thread that reads the certificates or the secret file again [TLS-37].
//!
//! The first use starts the thread, such as a replica or a connection. A setter does not, because a daemon
//! turns TLS on before it forks, and the child would inherit the thread's locks without the thread [CABI-23].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustls::pki_types::UnixTime;

use super::Tls;
use super::switch::Settings;

/// How often the files are read again, and this process's own certificate is selected again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const THREAD_NAME: &str = "rsl-certificates";
/// In place of a process id: no thread watches.
pub(super) const NO_PROCESS: u32 = 0;

/// The handle of the thread.
#[derive(Debug)]
pub(super) struct Watcher {
    /// The thread ends when this sender is dropped.
    keep_running: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Tls {
    /// Makes sure that what is in use follows the files, also in the child of a `fork`.
    pub(super) fn watch(&self) {
        if !self.is_watched() && self.is_enabled() {
            self.start_watcher(&mut self.0.settings.lock());
        }
    }

    fn is_watched(&self) -> bool {
        self.0.watching_process.load(Ordering::Acquire) == std::process::id()
    }

    /// Starts the thread, unless it runs already or there are no files.
    pub(super) fn start_watcher(&self, settings: &mut Settings) {
        if self.is_watched() || !settings.has_files() {
            return;
        }
        // A thread of the parent process can be neither joined nor detached.
        std::mem::forget(settings.watcher.take());
        if settings.read_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            self.refresh_locked(settings, UnixTime::now());
        }
        let switch = Arc::downgrade(&self.0);
        let (keep_running, stop) = mpsc::channel();
        let body = move || {
            while stop.recv_timeout(REFRESH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let Some(switch) = switch.upgrade() else { return };
                Tls(switch).refresh(UnixTime::now());
            }
        };
        match thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(body) {
            Ok(thread) => {
                settings.watcher = Some(Watcher { keep_running, thread });
                self.0.watching_process.store(std::process::id(), Ordering::Release);
            }
            Err(error) => {
                tracing::warn!(%error, "changed certificates and secrets are noticed only by a new connection")
            }
        }
    }

    /// Stops the thread that watches the certificates, and waits for it to end. Call this before unloading
    /// the library. The settings are kept, and the next replica or connection starts the thread again.
    pub fn stop_watching(&self) {
        // A log callback may call this function on the watcher thread. That thread holds the settings lock,
        // so continuing would deadlock.
        if thread::current().name() == Some(THREAD_NAME) {
            return;
        }
        let mut settings = self.0.settings.lock();
        settings.read_at = None;
        if !self.is_watched() {
            return;
        }
        self.0.watching_process.store(NO_PROCESS, Ordering::Release);
        let Some(watcher) = settings.watcher.take() else { return };
        drop(settings);
        drop(watcher.keep_running);
        if watcher.thread.join().is_err() {
            tracing::error!("the thread that watches the TLS certificates has panicked");
        }
    }
}
