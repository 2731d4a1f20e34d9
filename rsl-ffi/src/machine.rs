//! Defines the machine, which runs one replica behind a C handle, and the list of all machines in the
//! process.

use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::{Condvar, Mutex};
use rsl_core::replica::Replica;

use crate::callbacks::rsl_callbacks;
use crate::codes::RSL_E_STATE;
use crate::guard::{Fail, inside_process_callback};
use crate::settings::Store;

/// One replica of one replicated state machine.
pub struct rsl_machine {
    pub(crate) machine: Arc<Machine>,
}

/// The application's context pointer. The library only passes it back.
#[derive(Clone, Copy)]
pub(crate) struct Context(pub(crate) *mut c_void);

// SAFETY: the pointer is never dereferenced here; the application promised that its callbacks may run on any
// thread.
unsafe impl Send for Context {}
// SAFETY: the library never dereferences the pointer, and the application guarantees that its callbacks may
// run on any thread.
unsafe impl Sync for Context {}

/// The state of a machine. It is shared by the machine's handle, the replica's threads and the global list of
/// machines.
pub(crate) struct Machine {
    pub(crate) table: rsl_callbacks,
    pub(crate) ctx: Context,
    /// The names and values that were passed to `rsl_machine_set`, oldest first.
    pub(crate) settings: Mutex<Vec<(String, String)>>,
    /// Whether the machine's settings begin with the defaults of new services.
    pub(crate) is_new_service: AtomicBool,
    /// Whether the settings start from the fast defaults. These are the defaults for new services, except any
    /// that change a callback's contract.
    pub(crate) has_fast_defaults: AtomicBool,
    /// The function that makes a state on disk durable. `None` for a state in memory.
    pub(crate) store: Mutex<Option<Store>>,
    /// The machine's replica, which is set early in `initialize`. Reading it takes no lock [CABI-31].
    pub(crate) replica: ArcSwapOption<Replica>,
    pub(crate) life: Mutex<Life>,
    pub(crate) changed: Condvar,
    /// The address of the machine's handle. It identifies the machine to the exit policy, which decides
    /// whether the process may end.
    pub(crate) handle: AtomicUsize,
    /// The application gets no more callbacks until the machine is started again.
    pub(crate) muted: AtomicBool,
    /// The machine's last callback, `shut_down`, has begun.
    pub(crate) is_shutting_down: AtomicBool,
}

/// Where a machine is in its life cycle. A machine may go through the cycle more than once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Life {
    /// The machine is not running: it is new, has failed to start, or has stopped.
    Idle,
    /// `initialize` is under way.
    Starting,
    /// The replica runs.
    Running {
        /// True if the application creates the callback threads. Unloading the machine then does not end the
        /// process [API-55].
        has_app_threads: bool,
        /// Whether the caller that stops the machine has asked to keep the process running.
        keep_process: bool,
    },
    /// The replica has stopped, and the exit policy is deciding whether the process ends.
    Ending,
}

static ALL: Mutex<Vec<Weak<Machine>>> = Mutex::new(Vec::new());

impl Machine {
    pub(crate) fn new(table: rsl_callbacks, ctx: *mut c_void) -> Arc<Machine> {
        let machine = Arc::new(Machine {
            table,
            ctx: Context(ctx),
            settings: Mutex::default(),
            is_new_service: AtomicBool::new(false),
            has_fast_defaults: AtomicBool::new(false),
            store: Mutex::new(None),
            replica: ArcSwapOption::empty(),
            life: Mutex::new(Life::Idle),
            changed: Condvar::new(),
            handle: AtomicUsize::new(0),
            muted: AtomicBool::new(false),
            is_shutting_down: AtomicBool::new(false),
        });
        let mut all = ALL.lock();
        all.retain(|machine| machine.strong_count() > 0);
        all.push(Arc::downgrade(&machine));
        machine
    }

    /// Returns all machines of this process [HARD-543] [HARD-548].
    pub(crate) fn all() -> Vec<Arc<Machine>> {
        ALL.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn life(&self) -> Life {
        *self.life.lock()
    }

    pub(crate) fn set_life(&self, life: Life) {
        *self.life.lock() = life;
        self.changed.notify_all();
    }

    /// The machine's handle. The pointer is only for passing to the application, and must not be
    /// dereferenced.
    pub(crate) fn handle(&self) -> *mut rsl_machine {
        std::ptr::without_provenance_mut(self.handle.load(Ordering::Relaxed))
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.life(), Life::Running { .. })
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.muted.load(Ordering::SeqCst)
    }

    /// Whether this thread is inside a callback. If so, the thread must not wait for the machine to stop,
    /// because stopping may wait for this thread.
    pub(crate) fn is_inside_callback(&self) -> bool {
        inside_process_callback() || self.with(Replica::is_inside_callback) == Some(true)
    }

    /// Keeps the process alive when the running machine ends.
    pub(crate) fn keep_process(&self) {
        if let Life::Running { keep_process, .. } = &mut *self.life.lock() {
            *keep_process = true;
        }
    }

    /// Waits until the machine has stopped, or until `limit` has passed.
    pub(crate) fn wait_until_idle(&self, limit: Option<Duration>) {
        let is_active = |life: &mut Life| matches!(*life, Life::Running { .. } | Life::Ending);
        match limit {
            Some(limit) => _ = self.changed.wait_while_for(&mut self.life.lock(), is_active, limit),
            None => self.changed.wait_while(&mut self.life.lock(), is_active),
        }
    }

    /// Calls `call` with the machine's replica. Returns `None` if the machine has no replica.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&Replica) -> T) -> Option<T> {
        self.replica.load().as_deref().map(call)
    }

    /// Calls `call` with the machine's replica. Fails with `RSL_E_STATE` if the machine has no replica.
    pub(crate) fn require<T>(&self, call: impl FnOnce(&Replica) -> T) -> Result<T, Fail> {
        self.with(call).ok_or_else(|| Fail::new(RSL_E_STATE, "the machine is not initialised"))
    }
}
