//! Sends the library's log entries to the application, to files or to standard error, and delivers
//! notifications.

use std::cell::Cell;
use std::ffi::{CStr, CString, c_void};
use std::fmt::{self, Write as _};
use std::io;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use rsl_core::replica::{LogThread, LogWork};
use rsl_core::types::Escaped;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};

use crate::codes::RSL_E_IO;
use crate::fatal::c_text;
use crate::guard::{Fail, Inside};
use crate::lasting::{lasting, title_and_text};
use crate::log_files::{Line, LogFiles};
use crate::replicated::logs as replica_logs;
use crate::standard::error_line;
use crate::types::{RSL_INIT_DEBUG_LOG, rsl_init_params, rsl_log_fn, rsl_log_record, rsl_notify_fn};

pub(crate) const LEVEL_DEBUG: i32 = 0;
pub(crate) const LEVEL_INFO: i32 = 1;
pub(crate) const LEVEL_STATUS: i32 = 2;
pub(crate) const LEVEL_WARNING: i32 = 3;
pub(crate) const LEVEL_ERROR: i32 = 4;
pub(crate) const LEVEL_ASSERT: i32 = 5;
pub(crate) const LEVEL_ALERT: i32 = 6;

pub(crate) const LOG_COMMON: i32 = 1;
pub(crate) const LOG_NETLIB: i32 = 2;
pub(crate) const LOG_RSL: i32 = 3;

/// How long a thread that logs waits for the disk, or for the reader of standard error.
const WRITE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the library waits for the remaining entries to be written when logging or the process ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// A log entry that has not yet been routed to a sink.
pub(crate) struct Entry {
    pub(crate) level: i32,
    pub(crate) log_id: i32,
    pub(crate) file: &'static str,
    pub(crate) function: String,
    pub(crate) line: u32,
    pub(crate) title: String,
    /// `Name="Value"` pairs.
    pub(crate) text: String,
}

/// The thread that writes to standard error.
pub(crate) type StandardError = OnceLock<Option<LogThread<String>>>;

/// The destination of the diagnostic log.
enum Sink {
    /// Entries go to standard error, because `rsl_init` was not called [API-11].
    Stderr(StandardError),
    /// Entries are discarded [API-12].
    Nowhere,
    /// Entries go to the application's callback instead of log files [CABI-29].
    Callback(rsl_log_fn, Context),
    /// Entries are written to files. `min_level` applies to entries whose `log_id` is `LOG_RSL`. For other
    /// entries, the minimum is `LEVEL_STATUS` [API-111].
    Files { thread: LogThread<Line>, path: PathBuf, min_level: i32 },
}

#[derive(Clone, Copy)]
struct Context(*mut c_void);

// SAFETY: the pointer is only passed back to the application, whose functions may be called from any thread.
unsafe impl Send for Context {}
// SAFETY: the pointer is only passed back to the application, whose functions may be called from any thread.
unsafe impl Sync for Context {}

static SINK: RwLock<Sink> = RwLock::new(Sink::Stderr(OnceLock::new()));
/// Each call of the log callback holds this lock for reading. The lock is separate from `SINK`, because the
/// callback may itself replace the sink.
static IN_CALLBACK: RwLock<()> = RwLock::new(());
static NOTIFY: RwLock<(rsl_notify_fn, Context)> = RwLock::new((None, Context(std::ptr::null_mut())));
/// Whether the current sink is `Sink::Nowhere`, which discards all entries.
static SILENT: AtomicBool = AtomicBool::new(false);
/// Whether the process has used any interface other than `Replicated`. While this is false, the process-wide
/// diagnostic log receives only those warnings that go to no replica's own log.
static IS_PROCESS_LOG_USED: AtomicBool = AtomicBool::new(false);
/// Whether warnings, errors and alerts also go to the application's notify function [CABI-56].
static NOTIFIES_WARNINGS: AtomicBool = AtomicBool::new(false);

thread_local! {
    // Whether this thread is delivering an entry.
    static LOGGING: Cell<bool> = const { Cell::new(false) };
}

/// Routes the library's `tracing` events to this module, and enables the process-wide log, which machines and
/// the offline tools use.
pub(crate) fn connect() {
    if !IS_PROCESS_LOG_USED.swap(true, Ordering::Relaxed) {
        tracing::callsite::rebuild_interest_cache();
    }
    subscribe();
}

/// Routes the library's trace events to this module, for a replica that has a log of its own.
pub(crate) fn subscribe() {
    static CONNECTED: Once = Once::new();
    CONNECTED.call_once(|| {
        // A Rust program that links this crate may already have set a subscriber. The call then fails, and
        // that subscriber stays.
        let _ = tracing::subscriber::set_global_default(LibrarySubscriber);
    });
}

/// Installs the notify function and the destination of the diagnostic log. The notify function is installed
/// first, so that it works even if the log files cannot be opened [API-10] [HARD-501].
pub(crate) fn install(params: &rsl_init_params, path: Option<&Path>) -> Result<(), Fail> {
    connect();
    *NOTIFY.write() = (params.notify, Context(params.notify_ctx));
    let min_level = if params.flags & RSL_INIT_DEBUG_LOG != 0 { LEVEL_DEBUG } else { LEVEL_INFO };
    let (sink, result) = match (params.log, path) {
        (Some(log), _) => (Sink::Callback(Some(log), Context(params.log_ctx)), Ok(())),
        (None, None) => (Sink::Nowhere, Ok(())),
        (None, Some(path)) => match write_files(path, min_level) {
            Ok(sink) => (sink, Ok(())),
            Err(error) => {
                (Sink::Nowhere, Err(Fail::new(RSL_E_IO, format!("log files in {}: {error}", path.display()))))
            }
        },
    };
    replace(sink);
    result
}

/// Opens the diagnostic log files, and starts the thread that writes them.
fn write_files(path: &Path, min_level: i32) -> io::Result<Sink> {
    // A daemon changes its working directory.
    let path = std::path::absolute(Path::new(".").join(path))?;
    let mut files = LogFiles::open(&path)?;
    let thread = LogThread::start(move |work| match work {
        LogWork::Line(line, lost) => files.write(&line, lost),
        LogWork::Idle => files.flush(),
    })?;
    Ok(Sink::Files { thread, path, min_level })
}

/// Starts the writing thread again if the process has forked since `rsl_init`, as a daemon does. The files
/// are opened anew, because a daemon may have closed its descriptors, and reused their numbers [CABI-23].
pub(crate) fn restart_after_fork() {
    let is_inherited = |sink: &Sink| match sink {
        Sink::Files { thread, .. } => thread.is_inherited(),
        Sink::Stderr(thread) => thread.get().and_then(Option::as_ref).is_some_and(LogThread::is_inherited),
        Sink::Nowhere | Sink::Callback(..) => false,
    };
    if !is_inherited(&SINK.read()) {
        return;
    }
    let mut sink = SINK.write();
    // Another thread may have come first.
    if !is_inherited(&sink) {
        return;
    }
    let mut failure = None;
    let restarted = match &*sink {
        Sink::Files { path, min_level, .. } => write_files(path, *min_level).unwrap_or_else(|error| {
            failure = Some(format!("log files in {}: {error}", path.display()));
            // Descriptor 2 may be one of the daemon's own files by now.
            Sink::Nowhere
        }),
        _ => Sink::Stderr(OnceLock::new()),
    };
    SILENT.store(matches!(restarted, Sink::Nowhere), Ordering::Relaxed);
    // The parent's thread can be neither joined nor detached.
    std::mem::forget(std::mem::replace(&mut *sink, restarted));
    drop(sink);
    if let Some(why) = failure {
        warn_and_notify(&format!("after the fork, the diagnostic log is off: {why}"));
    }
}

/// Writes the buffered entries to the log files. It is called before the process ends.
pub(crate) fn flush() {
    // If the lock is taken, another thread is replacing the sink, and that thread flushes the old sink.
    if let Some(Sink::Files { thread, .. }) = SINK.try_read().as_deref() {
        thread.write(Line::flush(), Duration::ZERO);
        thread.finish(FLUSH_TIMEOUT);
    }
}

pub(crate) fn uninstall() {
    *NOTIFY.write() = (None, Context(std::ptr::null_mut()));
    replace(Sink::Nowhere);
}

fn replace(sink: Sink) {
    SILENT.store(matches!(sink, Sink::Nowhere), Ordering::Relaxed);
    let old = std::mem::replace(&mut *SINK.write(), sink);
    match old {
        // Stopping the log thread closes the files, which flushes their buffers.
        Sink::Files { thread, .. } => thread.join(FLUSH_TIMEOUT),
        Sink::Stderr(thread) => {
            if let Some(thread) = thread.into_inner().flatten() {
                thread.join(FLUSH_TIMEOUT);
            }
        }
        // The application may free the callback's context after this call. So wait for running log callbacks,
        // unless this thread is inside one.
        Sink::Callback(..) if !LOGGING.get() => drop(IN_CALLBACK.write()),
        Sink::Nowhere | Sink::Callback(..) => {}
    }
    tracing::callsite::rebuild_interest_cache();
}

/// Removes the notify function if its address equals `address`. Returns whether it was removed.
pub(crate) fn remove_notify(address: usize) -> bool {
    NOTIFY.write().0.take_if(|notify| *notify as usize == address).is_some()
}

/// Sends the application a notification that is meant for operators [API-112].
pub(crate) fn notify(level: i32, log_id: i32, title: &str) {
    notify_with(level, log_id, || (lasting(&Escaped(title).to_string()), None));
}

/// Logs a warning, and also notifies the application, because the log may go unread.
fn warn_and_notify(title: &str) {
    tracing::warn!("{title}");
    if !NOTIFIES_WARNINGS.load(Ordering::Relaxed) {
        notify(LEVEL_WARNING, LOG_RSL, title);
    }
}

pub(crate) fn notify_warnings(yes: bool) {
    connect();
    NOTIFIES_WARNINGS.store(yes, Ordering::Relaxed);
    tracing::callsite::rebuild_interest_cache();
}

/// Calls the application's notify function, if there is one. `texts` builds the title and the message, and is
/// called only in that case.
fn notify_with(level: i32, log_id: i32, texts: impl FnOnce() -> (&'static CStr, Option<CString>)) {
    let (_notifying, thread_notify) = crate::domains::notifying();
    let (notify, context) = *NOTIFY.read();
    if let Some(notify) = thread_notify.or(notify) {
        let (title, message) = texts();
        let message = message.as_ref().map_or(std::ptr::null(), |text| text.as_ptr());
        let _inside = Inside::enter();
        // SAFETY: `rsl_init` requires a function that is callable from any thread. The texts live until the
        // function returns.
        unsafe { notify(context.0, level, log_id, title.as_ptr(), message) };
    }
}

fn deliver(entry: &Entry) {
    // An entry that arises while the application handles another entry is dropped, to avoid endless
    // recursion.
    if LOGGING.replace(true) {
        return;
    }
    to_sink(entry);
    // Failed assertions are left out, because `fatal` sends their notification.
    let is_warning = matches!(entry.level, LEVEL_WARNING | LEVEL_ERROR | LEVEL_ALERT);
    if is_warning && NOTIFIES_WARNINGS.load(Ordering::Relaxed) {
        notify_with(entry.level, entry.log_id, || {
            let (title, text) = title_and_text(entry);
            (title, Some(c_text(&text)))
        });
    }
    LOGGING.set(false);
}

/// Writes an entry to standard error. The first entry starts the writing thread.
pub(crate) fn to_standard_error(thread: &StandardError, level: i32, title: &str, text: &str) {
    let line = format!("{} {title} {text}", level_name(level));
    let write = |work: LogWork<String>| {
        if let LogWork::Line(line, lost) = work {
            error_line(&line, lost);
        }
    };
    match thread.get_or_init(|| LogThread::start(write).ok()) {
        Some(thread) => thread.write(line, WRITE_TIMEOUT),
        None => error_line(&line, 0),
    }
}

fn to_sink(entry: &Entry) {
    let _call = IN_CALLBACK.read();
    let sink = SINK.read();
    match &*sink {
        Sink::Stderr(thread) => to_standard_error(thread, entry.level, &entry.title, &entry.text),
        Sink::Nowhere => {}
        &Sink::Callback(log, context) => {
            drop(sink);
            to_callback(log, context, entry);
        }
        Sink::Files { thread, min_level, .. } => {
            let min_level = if entry.log_id == LOG_RSL { *min_level } else { LEVEL_STATUS };
            if entry.level >= min_level {
                // The process may end right after it logs an error, so the caller waits until such an entry
                // is in the file.
                let timeout = if entry.level >= LEVEL_ERROR { WRITE_TIMEOUT } else { Duration::ZERO };
                thread.write(Line::of(entry), timeout);
            }
        }
    }
}

fn to_callback(log: rsl_log_fn, context: Context, entry: &Entry) {
    let Some(log) = log else { return };
    let (title, text) = title_and_text(entry);
    let text = c_text(&text);
    let record = rsl_log_record {
        struct_size: u32::try_from(size_of::<rsl_log_record>()).unwrap_or(0),
        level: entry.level,
        log_id: entry.log_id,
        line: i32::try_from(entry.line).unwrap_or(0),
        file: lasting(entry.file).as_ptr(),
        function: lasting(&entry.function).as_ptr(),
        title: title.as_ptr(),
        text: text.as_ptr(),
    };
    let _inside = Inside::enter();
    // SAFETY: `rsl_init` requires a function that is callable from any thread. `record` and its strings stay
    // valid until the function returns.
    unsafe { log(context.0, &raw const record) };
}

const fn level_name(level: i32) -> &'static str {
    match level {
        LEVEL_DEBUG => "debug",
        LEVEL_INFO => "info",
        LEVEL_STATUS => "status",
        LEVEL_WARNING => "warning",
        LEVEL_ERROR => "error",
        LEVEL_ASSERT => "assert",
        _ => "alert",
    }
}

/// The `tracing` subscriber that receives the library's events.
struct LibrarySubscriber;

/// The `tracing` target of the span that names a replica. The span's id encodes the replica's address, so no
/// table of spans is needed.
const REPLICA_SPAN: &str = "rsl_core::replica_span";
/// If this bit is set in a span id, the id holds the number of a replica's diagnostic log. If it is clear,
/// the id holds the replica's address.
const OWN_LOG_BIT: u64 = 2 << 48;

thread_local! {
    /// The ids of the `tracing` spans that this thread is in, innermost first. Spans can nest, because a
    /// callback of one replica may start another replica.
    static SPAN_STACK: Cell<[u64; 8]> = const { Cell::new([0; 8]) };
}

/// Returns the most verbose level that is enabled in any diagnostic log.
fn wanted_level() -> LevelFilter {
    let is_silent = SILENT.load(Ordering::Relaxed);
    let process_level = if !is_silent && IS_PROCESS_LOG_USED.load(Ordering::Relaxed) {
        LevelFilter::DEBUG
    } else if is_silent && !NOTIFIES_WARNINGS.load(Ordering::Relaxed) {
        LevelFilter::OFF
    } else {
        LevelFilter::WARN
    };
    process_level.max(replica_logs::wanted_level())
}

fn is_wanted(metadata: &Metadata<'_>) -> bool {
    (metadata.is_event() || metadata.target() == REPLICA_SPAN) && *metadata.level() <= wanted_level()
}

impl Subscriber for LibrarySubscriber {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_wanted(metadata) { Interest::always() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(wanted_level())
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_wanted(metadata)
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        // An id with an address consists of bit 48, the IPv4 address (32 bits) and the port (16 bits).
        let mut id = 1 << 48;
        let mut log = None;
        span.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if let ("address", Ok(address)) = (field.name(), format!("{value:?}").parse::<SocketAddrV4>()) {
                id |= u64::from(address.ip().to_bits()) << 16 | u64::from(address.port());
            } else if field.name() == "log" {
                log = format!("{value:?}").parse::<u32>().ok();
            }
        });
        Id::from_u64(log.map_or(id, |log| OWN_LOG_BIT | u64::from(log)))
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        let span = SPAN_STACK.get()[0];
        let is_process_log_used = IS_PROCESS_LOG_USED.load(Ordering::Relaxed);
        // The number of the replica's own log, if the span's id holds one.
        let number = u32::try_from(span ^ OWN_LOG_BIT).ok();
        // If the process uses only `Replicated`, entries without a replica go to the oldest replica's log, so
        // that they are not lost.
        let own_log =
            if number.is_some() || !is_process_log_used { replica_logs::find(number) } else { None };
        let most_verbose = match &own_log {
            Some(log) => log.level(),
            None if is_process_log_used => Level::DEBUG,
            None => Level::WARN,
        };
        if *metadata.level() > most_verbose {
            return;
        }
        let mut fields = Fields::default();
        event.record(&mut fields);
        // Decode the address that `new_span` has put into the id.
        if let [0, 1, a, b, c, d, high, low] = span.to_be_bytes() {
            fields.add("replica", &SocketAddrV4::new([a, b, c, d].into(), u16::from_be_bytes([high, low])));
        }
        let level = match *metadata.level() {
            _ if fields.assert => LEVEL_ASSERT,
            _ if fields.alert => LEVEL_ALERT,
            Level::ERROR => LEVEL_ERROR,
            Level::WARN => LEVEL_WARNING,
            Level::INFO => LEVEL_INFO,
            _ => LEVEL_DEBUG,
        };
        if let Some(log) = own_log {
            return log.write(level, &fields.title, &fields.text);
        }
        let target = metadata.target();
        deliver(&Entry {
            level,
            log_id: if target.starts_with("rsl_core_net") { LOG_NETLIB } else { LOG_RSL },
            file: metadata.file().unwrap_or(""),
            function: target.to_owned(),
            line: metadata.line().unwrap_or(0),
            title: fields.title,
            text: fields.text,
        });
    }

    fn enter(&self, id: &Id) {
        let mut stack = SPAN_STACK.get();
        stack.rotate_right(1);
        stack[0] = id.into_u64();
        SPAN_STACK.set(stack);
    }

    fn exit(&self, _: &Id) {
        let mut stack = SPAN_STACK.get();
        stack[0] = 0;
        stack.rotate_left(1);
        SPAN_STACK.set(stack);
    }
}

/// The fields of an event. The message becomes `title`, two flags raise the level, and the rest becomes
/// `text`.
#[derive(Default)]
struct Fields {
    title: String,
    text: String,
    assert: bool,
    alert: bool,
}

impl Visit for Fields {
    fn record_bool(&mut self, field: &Field, value: bool) {
        match field.name() {
            "assert" => self.assert = value,
            "alert" => self.alert = value,
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), value);
    }
}

impl Fields {
    fn add(&mut self, name: &str, value: &dyn fmt::Debug) {
        let written = if name == "message" {
            write!(self.title, "{}", Escaped(format_args!("{value:?}")))
        } else {
            let space = if self.text.is_empty() { "" } else { " " };
            let value = Escaped(format_args!("{value:?}")).to_string();
            write!(self.text, "{space}{name}=\"{}\"", value.trim_matches('"').replace('"', "'"))
        };
        debug_assert!(written.is_ok(), "a string takes everything");
    }
}

#[cfg(test)]
mod tests;
