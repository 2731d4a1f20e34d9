//! Shows what the archiver does: as lines, as a status on a terminal, and as metrics.

use std::fmt::{Display, Write as _};
use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use indicatif::{HumanBytes, ProgressBar};
use parking_lot::Mutex;
use prometheus_client::encoding::prometheus_text;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use rsl_core::metrics::{Page, Server};
use rsl_core::types::{Decree, Escaped, MemberId};

use super::store::Store;
use crate::common::output;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Figures {
    caught_up: Option<SystemTime>,
    decree: Decree,
    gaps: usize,
    has_base: bool,
    is_base_overdue: bool,
    newest_base: Option<SystemTime>,
    source: Option<MemberId>,
    /// How many bytes of a base have arrived.
    copied: Option<u64>,
}

impl Figures {
    pub(crate) fn metrics(&self) -> String {
        let seconds = |time: Option<SystemTime>| {
            time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default().as_secs_f64()
        };
        let mut registry = Registry::with_prefix("rsl_archive");
        for (name, help, value) in [
            (
                "caught_up_timestamp_seconds",
                "The archive can restore every request that was acknowledged before this time; 0 if none is known",
                seconds(self.caught_up),
            ),
            ("gaps", "The number of gaps after the oldest base", self.gaps as f64),
            (
                "needs_base",
                "1 while no base leads to the state that the set has after the newest entry",
                f64::from(!self.has_base),
            ),
            (
                "base_overdue",
                "1 while a base is due, the set has something newer to copy, and the copy fails or has to wait",
                f64::from(self.is_base_overdue),
            ),
            (
                "base_timestamp_seconds",
                "When the newest base was taken; 0 without one",
                seconds(self.newest_base),
            ),
            ("decree", "The decree up to which the log has been followed", self.decree.0 as f64),
        ] {
            registry.register(name, help, ConstGauge::new(value));
        }
        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry).expect("a string takes any text");
        text
    }

    fn line(&self) -> String {
        let mut line = format!("decree {}", self.decree);
        let _ = match self.caught_up {
            Some(time) => write!(line, ", caught up {} s ago", time.elapsed().unwrap_or_default().as_secs()),
            None => write!(line, ", not caught up yet"),
        };
        if let Some(source) = self.source {
            let _ = write!(line, ", from member {}", Escaped(source));
        }
        if self.gaps > 0 {
            let _ = write!(line, ", gaps: {}", self.gaps);
        }
        if let Some(bytes) = self.copied {
            let _ = write!(line, ", copying a base: {}", HumanBytes(bytes));
        }
        line
    }
}

/// What the threads of the archiver share.
#[derive(Clone)]
pub(super) struct Progress {
    figures: Arc<Mutex<Figures>>,
    is_stopping: Arc<AtomicBool>,
    status: ProgressBar,
}

impl Progress {
    pub(super) fn new() -> Progress {
        let status =
            if io::stderr().is_terminal() { ProgressBar::new_spinner() } else { ProgressBar::hidden() };
        Progress { figures: Arc::default(), is_stopping: Arc::default(), status }
    }

    /// Serves `/metrics` until the result is dropped.
    pub(super) fn serve(&self, address: SocketAddr) -> io::Result<Server> {
        let figures = Arc::clone(&self.figures);
        let page = move |path: &str| {
            let text = (path == "/metrics").then(|| figures.lock().metrics())?;
            Some(Page { kind: prometheus_text::CONTENT_TYPE, headers: &[], text })
        };
        let server = Server::start_pages(page, address)?;
        self.status.suspend(|| output::announce(format_args!("http://{}/metrics", server.address())));
        Ok(server)
    }

    /// Shows the warnings about the file system, which `storage` gives only to its log.
    pub(super) fn show_warnings_of_storage(&self) {
        let progress = self.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).without_time().with_level(false);
        let subscriber = subscriber.with_target(false).with_env_filter("rsl_core_storage=warn");
        // A program that embeds this command may have a subscriber, which then gets the warnings.
        drop(subscriber.with_writer(move || Warning(progress.clone())).try_init());
    }

    pub(super) fn update(&self, store: &Store) {
        let mut figures = self.figures.lock();
        figures.caught_up = store.durably_caught_up();
        figures.decree = store.position().unwrap_or_default();
        figures.gaps = store.gaps();
        figures.has_base = store.needed_base().is_none();
        figures.newest_base = store.newest_base().map(|base| base.taken);
        let line = figures.line();
        // A terminal may block, and the metrics must not wait for it.
        drop(figures);
        self.status.set_message(line);
    }

    pub(super) fn set_source(&self, source: Option<MemberId>) {
        self.figures.lock().source = source;
    }

    pub(super) fn set_base_overdue(&self, is_overdue: bool) {
        self.figures.lock().is_base_overdue = is_overdue;
    }

    pub(super) fn set_copied(&self, bytes: Option<u64>) {
        self.figures.lock().copied = bytes;
    }

    pub(super) fn say(&self, text: impl Display) {
        self.status.suspend(|| output::announce(text));
    }

    pub(super) fn warn(&self, text: impl Display) {
        self.status.suspend(|| output::print_error(format_args!("warning: {text}")));
    }

    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub(super) fn clear(&self) {
        self.status.finish_and_clear();
    }
}

/// Takes one line of the log in each write.
struct Warning(Progress);

impl io::Write for Warning {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.warn(String::from_utf8_lossy(line).trim());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
