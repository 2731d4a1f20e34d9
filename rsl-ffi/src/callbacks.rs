//! Wraps the application's table of callbacks in a [`StateMachine`], and its thread function in a
//! [`ThreadSpawner`].

use std::ffi::c_void;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rsl_core::replica::{
    Cookie, CookieSink, Execution, Priority, Refused, Replica, SaveAnswer, StateMachine, StateReader,
    StoredPosition, ThreadSpawner, default_resolve,
};
use rsl_core::types::{Decree, Node};

use crate::cancel::{abort_restore, is_cancelled};
use crate::codes::{RSL_E_ABI, rsl_status};
use crate::convert::{c_node, node as rust_node};
use crate::guard::{Fail, no_panic, register_handle, unregister_handle};
use crate::machine::{Life, Machine};
use crate::paths::c_path;
use crate::process::exit_policy;
use crate::streams::{Reader, Writer, rsl_reader, rsl_writer};
use crate::types::{RSL_EXIT_REASON_SHUTDOWN, rsl_node, rsl_spawn};

/// Receives the primary cookie from the application. It is valid only inside can_become_primary.
pub struct rsl_cookie_sink {
    _opaque: (),
}

/// The library resolves host names itself; resolve_node is not called.
pub const RSL_CB_DEFAULT_RESOLVE: u32 = 0x1;

/// The callbacks that the application implements. The struct is copied when a machine is created. Every
/// callback receives the machine's `ctx` as its first argument, must return normally, and may call the
/// machine's request and query functions.
///
/// The thread that calls `rsl_machine_initialize` runs `load_state`, and executes the requests that are
/// already in the log. The thread that unloads the machine runs the resulting aborts and `shut_down`.
///
/// Each machine has its own threads for the other callbacks, created by the library or by `rsl_spawn`. The
/// machine's main thread runs `can_become_primary`, `accept_message`, `notify_status`, the aborts of
/// replicated requests, the notifications of a bootstrap, and the first `resolve_node` for each member of a
/// configuration. A second thread executes requests and saves checkpoints. Further threads run fast reads. If
/// `apply_on_loop` is set, then `before_execute`, `execute_replicated` and `after_execute` may also run on
/// the consensus thread, which the library always creates itself.
///
/// Callbacks with exclusive access run one at a time, and never during a callback with shared access.
/// Callbacks with shared access may overlap each other. All other callbacks may overlap any callback on
/// another thread.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_callbacks {
    /// sizeof(rsl_callbacks).
    pub struct_size: u32,
    /// A combination of `RSL_CB_*` flags.
    pub flags: u32,
    /// Runs with exclusive access. Loads a checkpoint, or starts empty if the reader is NULL. Return 0 if the
    /// checkpoint is not usable; the next older one is then tried. The reader belongs to the library.
    /// Mandatory.
    pub load_state: Option<unsafe extern "C" fn(ctx: *mut c_void, reader_or_null: *mut rsl_reader) -> i32>,
    /// Runs with exclusive access. Called before the requests of a decree are executed.
    pub before_execute: Option<unsafe extern "C" fn(ctx: *mut c_void)>,
    /// Runs with exclusive access. Executes a request; its bytes are valid during the call. cookie is the
    /// request's cookie on the machine where the request was submitted, and NULL elsewhere. Set *save_state,
    /// which starts as 0, to ask for a checkpoint. Mandatory.
    pub execute_replicated: Option<
        unsafe extern "C" fn(
            ctx: *mut c_void,
            request: *const c_void,
            len: usize,
            cookie: *mut c_void,
            save_state: *mut i32,
        ),
    >,
    /// Runs with exclusive access. Called after all requests of a decree have been executed.
    pub after_execute: Option<unsafe extern "C" fn(ctx: *mut c_void)>,
    /// Executes a fast read. Runs with shared access if fast reads are serialized; otherwise it may run at
    /// any time. Mandatory.
    pub execute_fast_read: Option<
        unsafe extern "C" fn(ctx: *mut c_void, request: *const c_void, len: usize, cookie: *mut c_void),
    >,
    /// Called when a request is aborted, and receives the request's cookie. A replicated request may still be
    /// executed, but without its cookie. The callback has exclusive access for replicated requests; for fast
    /// reads it runs like execute_fast_read. Mandatory.
    pub abort_request: Option<unsafe extern "C" fn(ctx: *mut c_void, why: rsl_status, cookie: *mut c_void)>,
    /// Runs with shared access. Writes the state to the writer, which belongs to the library. Return 0 to
    /// decline, which suspends checkpoints until rsl_machine_allow_save_state. If a write fails, for example
    /// because the receiver has disconnected, still return 1, so that only this save fails. Mandatory.
    pub try_save_state: Option<unsafe extern "C" fn(ctx: *mut c_void, writer: *mut rsl_writer) -> i32>,
    /// Runs with shared access. Reports that the checkpoint of decree `seq` is now durable. `file` is its
    /// path.
    pub state_saved: Option<unsafe extern "C" fn(ctx: *mut c_void, seq: u64, file: *const std::ffi::c_char)>,
    /// Runs with shared access. A checkpoint was copied from another replica. `file_or_null` is NULL if the
    /// application requested a copy, but no replica could supply one.
    pub state_copied: Option<
        unsafe extern "C" fn(
            ctx: *mut c_void,
            seq: u64,
            file_or_null: *const std::ffi::c_char,
            cookie: *mut c_void,
        ),
    >,
    /// Runs with exclusive access. The machine has become primary (1), or is not primary any more (0).
    /// Mandatory.
    pub notify_status: Option<unsafe extern "C" fn(ctx: *mut c_void, is_primary: i32)>,
    /// Runs with exclusive access. The machine has executed everything that was chosen under earlier
    /// primaries.
    pub notify_primary_recovered: Option<unsafe extern "C" fn(ctx: *mut c_void)>,
    /// Runs with exclusive access. The configuration has changed. If this machine requested the change,
    /// cookie is the cookie of that request. Mandatory.
    pub notify_configuration_changed: Option<unsafe extern "C" fn(ctx: *mut c_void, cookie: *mut c_void)>,
    /// Runs with exclusive access. Called when a configuration change that this machine requested is aborted,
    /// and receives the cookie of that request. notify_configuration_changed will not get that cookie.
    /// Mandatory.
    pub abort_change_configuration:
        Option<unsafe extern "C" fn(ctx: *mut c_void, why: rsl_status, cookie: *mut c_void)>,
    /// Returns whether this machine may start an election. A NULL callback means yes.
    pub can_become_primary: Option<unsafe extern "C" fn(ctx: *mut c_void, sink: *mut rsl_cookie_sink) -> i32>,
    /// Returns whether a vote or Prepare from the member `from` should be answered. `data` is the sender's
    /// primary cookie, or NULL if there is none. A NULL callback means yes.
    pub accept_message: Option<
        unsafe extern "C" fn(ctx: *mut c_void, from: *const rsl_node, data: *const c_void, len: u32) -> i32,
    >,
    /// Fills in the ip and the ports of a peer, and returns 1 if they are usable. With an ip of 0, the
    /// library uses the IPv6 address that `rsl_resolve_node` finds. A NULL callback acts like
    /// RSL_CB_DEFAULT_RESOLVE.
    pub resolve_node: Option<unsafe extern "C" fn(ctx: *mut c_void, node: *mut rsl_node) -> i32>,
    /// Called when the machine has ended, or is about to end. No other callback follows. Mandatory.
    pub shut_down: Option<unsafe extern "C" fn(ctx: *mut c_void, why: rsl_status)>,
}

/// Checks the table. Fails with the name of a mandatory callback that is missing [CABI-17].
pub(crate) fn check_table(table: &rsl_callbacks) -> Result<(), Fail> {
    let mandatory = [
        (table.load_state.is_some(), "load_state"),
        (table.execute_replicated.is_some(), "execute_replicated"),
        (table.execute_fast_read.is_some(), "execute_fast_read"),
        (table.abort_request.is_some(), "abort_request"),
        (table.try_save_state.is_some(), "try_save_state"),
        (table.notify_status.is_some(), "notify_status"),
        (table.notify_configuration_changed.is_some(), "notify_configuration_changed"),
        (table.abort_change_configuration.is_some(), "abort_change_configuration"),
        (table.shut_down.is_some(), "shut_down"),
    ];
    if table.flags & !RSL_CB_DEFAULT_RESOLVE != 0 {
        return Err(Fail::new(RSL_E_ABI, format!("callback flags {:#x} are unknown", table.flags)));
    }
    match mandatory.iter().find(|(present, _)| !present) {
        Some((_, name)) => Err(Fail::argument(format!("callback {name} is missing"))),
        None => Ok(()),
    }
}

/// Converts a request cookie from the pointer that C uses.
pub(crate) fn cookie_in(cookie: *mut c_void) -> Cookie {
    Cookie(cookie.expose_provenance() as u64)
}

fn cookie_out(cookie: Cookie) -> *mut c_void {
    // The cookie always fits in a `usize`, because it was made from a pointer of this process, and only
    // 64-bit targets are supported.
    usize::try_from(cookie.0).map_or(std::ptr::null_mut(), std::ptr::with_exposed_provenance_mut)
}

/// Calls one callback of the table, with the context as its first argument. Yields `$otherwise` if the
/// callback is absent, or if the application takes no more callbacks.
macro_rules! call {
    ($machine:expr, $name:ident($($argument:expr),*), else $otherwise:expr) => {
        match $machine.table.$name {
            Some(callback) if $machine.takes_callbacks() => {
                // SAFETY: `rsl_machine_create` requires that the callbacks can be called with this context
                // from any thread until the machine is released. The arguments stay valid until the callback
                // returns.
                unsafe { callback($machine.ctx.0, $($argument),*) }
            }
            _ => $otherwise,
        }
    };
}

impl Machine {
    fn has_failed(&self) -> bool {
        self.with(Replica::has_failed).unwrap_or(false)
    }

    fn takes_callbacks(&self) -> bool {
        !self.is_muted() && !is_cancelled()
    }

    /// Whether the application takes callbacks, and has not reported a failure.
    fn is_usable(&self) -> bool {
        self.takes_callbacks() && !self.has_failed()
    }

    /// Aborts the restore if a callback has cancelled it. This check runs after each callback of a restore,
    /// so that the restore goes no further than the callback that cancelled it.
    fn abort_restore_if_cancelled(&self) {
        if is_cancelled() && self.life() == Life::Starting {
            abort_restore();
        }
    }
}

impl StateMachine for Machine {
    fn attach(&self, replica: &Replica) {
        self.replica.store(Some(Arc::new(replica.clone())));
    }

    fn load_state(&self, checkpoint: Option<&mut dyn StateReader>) -> bool {
        let mut reader = checkpoint.map(Reader::borrowed);
        let handle =
            reader.as_mut().map_or(std::ptr::null_mut(), |reader| (&raw mut *reader).cast::<rsl_reader>());
        register_handle(handle);
        // If callbacks have been turned off, the load counts as a success, so that the checkpoint is not
        // treated as damaged.
        let loaded = call!(self, load_state(handle), else 1) != 0;
        unregister_handle(handle);
        self.abort_restore_if_cancelled();
        loaded
    }

    fn before_execute(&self) {
        call!(self, before_execute(), else ());
    }

    fn execute(&self, request: &[u8], execution: &mut Execution) {
        let mut save = 0_i32;
        let cookie = cookie_out(execution.cookie());
        call!(self, execute_replicated(request.as_ptr().cast(), request.len(), cookie, &raw mut save), else ());
        if save != 0 {
            execution.save_state();
        }
    }

    fn after_execute(&self) {
        call!(self, after_execute(), else ());
        self.abort_restore_if_cancelled();
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        let Some(store) = *self.store.lock() else { return Ok(None) };
        // SAFETY: this method is called only while the replica is starting or running, and `is_usable` checks
        // that callbacks are still enabled.
        let position = if self.is_usable() { Some(unsafe { store.make_durable() }) } else { None };
        self.abort_restore_if_cancelled();
        // Discard the position if the application failed or was released during the call. A wrong position is
        // dangerous, because the library may delete the log up to it.
        match position {
            Some(position) if self.is_usable() => Ok(Some(position)),
            _ => Err(io::Error::other("the application has failed or is gone")),
        }
    }

    fn execute_fast_read(&self, request: &[u8], cookie: Cookie) {
        call!(self, execute_fast_read(request.as_ptr().cast(), request.len(), cookie_out(cookie)), else ());
    }

    fn abort_request(&self, why: Refused, cookie: Cookie) {
        call!(self, abort_request(why.code(), cookie_out(cookie)), else ());
    }

    fn try_save_state(&self, sink: &mut dyn Write) -> bool {
        self.save_state(sink) == SaveAnswer::Saved
    }

    fn save_state(&self, sink: &mut dyn Write) -> SaveAnswer {
        let mut writer = Writer::borrowed(sink);
        let handle = (&raw mut writer).cast::<rsl_writer>();
        register_handle(handle);
        let saved = call!(self, try_save_state(handle), else 0) != 0;
        unregister_handle(handle);
        self.abort_restore_if_cancelled();
        // Discard the checkpoint also if callbacks were disabled or the application failed, because the
        // application may then have destroyed its state during the save.
        if !saved || !self.is_usable() {
            return SaveAnswer::Refused;
        }
        // A failed write does not suspend later checkpoints. They are suspended only if the save is
        // refused [CABI-53].
        if writer.result().is_ok() { SaveAnswer::Saved } else { SaveAnswer::Failed }
    }

    fn state_saved(&self, decree: Decree, file: &Path) {
        let file = c_path(file);
        call!(self, state_saved(decree.0, file.as_ptr()), else ());
        self.abort_restore_if_cancelled();
    }

    fn state_copied(&self, decree: Decree, file: Option<&Path>, cookie: Cookie) {
        let file = file.map(c_path);
        let path = file.as_ref().map_or(std::ptr::null(), |file| file.as_ptr());
        call!(self, state_copied(decree.0, path, cookie_out(cookie)), else ());
    }

    fn notify_status(&self, is_primary: bool) {
        call!(self, notify_status(is_primary.into()), else ());
    }

    fn notify_primary_recovered(&self) {
        call!(self, notify_primary_recovered(), else ());
    }

    fn notify_configuration_changed(&self, cookie: Cookie) {
        call!(self, notify_configuration_changed(cookie_out(cookie)), else ());
        self.abort_restore_if_cancelled();
    }

    fn abort_change_configuration(&self, why: Refused, cookie: Cookie) {
        call!(self, abort_change_configuration(why.code(), cookie_out(cookie)), else ());
    }

    fn can_become_primary(&self, sink: &mut CookieSink) -> bool {
        let handle = (&raw mut *sink).cast::<rsl_cookie_sink>();
        register_handle(handle);
        let is_willing = call!(self, can_become_primary(handle), else 1) != 0 && self.takes_callbacks();
        unregister_handle(handle);
        is_willing
    }

    fn accept_message_from_replica(&self, from: &Node, cookie: &[u8]) -> bool {
        let node = c_node(from);
        let data = if cookie.is_empty() { std::ptr::null() } else { cookie.as_ptr().cast() };
        // The length fits in a `u32`, because the cookie is part of a message, and a message's length has 32
        // bits.
        let len = u32::try_from(cookie.len()).unwrap_or(u32::MAX);
        call!(self, accept_message(&raw const node, data, len), else 1) != 0
    }

    fn resolve_node(&self, node: &mut Node) -> bool {
        if self.table.flags & RSL_CB_DEFAULT_RESOLVE != 0 || self.table.resolve_node.is_none() {
            return default_resolve(node);
        }
        let mut given = c_node(node);
        if call!(self, resolve_node(&raw mut given), else 0) == 0 {
            return false;
        }
        match rust_node(&given) {
            Ok(answer) => {
                // The id of a member cannot change [API-94].
                *node = Node { id: node.id, ..answer };
                true
            }
            Err(fail) => {
                tracing::error!(member = %node.id, "the node from resolve_node cannot be used: {}", fail.text);
                false
            }
        }
    }

    fn reload_in_place(&self) -> bool {
        // Skip the exit policy if the machine is being unloaded with `keep_process` set, because the process
        // will not exit anyway.
        let keep_process = matches!(self.life(), Life::Running { keep_process: true, .. });
        !keep_process && exit_policy().ask(self.handle(), RSL_EXIT_REASON_SHUTDOWN, 0) != 0
    }

    fn shut_down(&self, why: Refused) {
        self.is_shutting_down.store(true, Ordering::SeqCst);
        call!(self, shut_down(why.code()), else ());
    }
}

/// Sets the primary cookie, which this machine sends with its Prepare message and its log entries. Call this
/// only inside `can_become_primary`. A later call replaces the cookie. The bytes are copied.
///
/// # Safety
/// `sink` was passed to the running callback; `data` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_cookie_sink_set(
    sink: *mut rsl_cookie_sink,
    data: *const c_void,
    len: u32,
) -> rsl_status {
    guard!(status, [sink = handle_mut(sink.cast::<CookieSink>()), data = bytes(data, len as usize)] {
        sink.set(data);
        Ok(())
    })
}

/// Creates threads through the application's `rsl_spawn` function [CABI-22].
#[derive(Clone, Copy)]
pub(crate) struct AppThreads(pub(crate) rsl_spawn);

impl std::fmt::Debug for AppThreads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AppThreads")
    }
}

// SAFETY: the function and its context may be used from any thread, as `rsl_machine_initialize` demands.
unsafe impl Send for AppThreads {}
// SAFETY: `rsl_machine_initialize` requires that the function and its context can be used from any thread.
unsafe impl Sync for AppThreads {}

/// The closure that a thread runs. The application passes a pointer to it to `thread_main`.
type Body = Box<dyn FnOnce() + Send>;

unsafe extern "C" fn thread_main(arg: *mut c_void) -> u32 {
    // SAFETY: `arg` comes from `Box::into_raw` below, and the application hands it over exactly once.
    let body = unsafe { Box::from_raw(arg.cast::<Body>()) };
    no_panic(*body);
    0
}

impl ThreadSpawner for AppThreads {
    fn spawn(&self, name: &str, priority: Priority, body: Body) -> io::Result<()> {
        let Some(spawn) = self.0.spawn else { return Err(io::ErrorKind::Unsupported.into()) };
        let arg = Box::into_raw(Box::new(body));
        // SAFETY: the application's function follows the contract of `rsl_spawn`, and `arg` is the box that
        // `thread_main` expects.
        let result = unsafe { spawn(self.0.ctx, Some(thread_main), priority as i32, arg.cast()) };
        if result != 0 {
            // SAFETY: a non-zero result of `spawn` guarantees that `thread_main` will never run, so this
            // function still owns the box.
            drop(unsafe { Box::from_raw(arg) });
            return Err(io::Error::other(format!(
                "the application could not create the thread {name}: {result}"
            )));
        }
        Ok(())
    }
}
