//! Support for processes that unload parts of their code, such as AppDomains or plug-ins. Such a part is
//! called a domain, and its callbacks become invalid when it is unloaded.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};

use crate::codes::rsl_status;
use crate::machine::rsl_machine;
use crate::process::ExitPolicy;
use crate::types::{rsl_exit_policy, rsl_notify_fn};

/// How long `rsl_remove_notify` waits for running notify callbacks. An unlimited wait could deadlock, because
/// such a callback may be the caller, or may be waiting for the caller.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The exit policy of each machine, by the address of the machine's handle. The code that consults a policy
/// knows only that address.
static POLICIES: Mutex<BTreeMap<usize, ExitPolicy>> = Mutex::new(BTreeMap::new());

/// Every running notify callback holds this lock for reading, so that `rsl_remove_notify` can wait for those
/// callbacks.
static NOTIFYING: RecursiveRwLock<()> = RecursiveRwLock::new(());

thread_local! {
    static THREAD_NOTIFY: Cell<rsl_notify_fn> = const { Cell::new(None) };
}

/// The machine's own exit policy.
pub(crate) fn policy_of(machine: *mut rsl_machine) -> Option<ExitPolicy> {
    POLICIES.lock().get(&machine.addr()).copied()
}

/// Removes the machine's own exit policy, because a later handle may be allocated at the same address.
pub(crate) fn forget(machine: *const rsl_machine) {
    POLICIES.lock().remove(&machine.addr());
}

/// Marks a notification as in progress until the returned guard is dropped. Also returns the notify function
/// that was set for this thread, if any.
pub(crate) fn notifying() -> (RecursiveRwLockReadGuard<'static, ()>, rsl_notify_fn) {
    (NOTIFYING.read(), THREAD_NOTIFY.get())
}

/// Sets the exit policy for this machine, which the library consults before the machine ends the process. It
/// overrides rsl_set_exit_policy, and NULL removes the override. Failed assertions always use the
/// process-wide policy. The struct is copied.
///
/// # Safety
/// `machine` is a handle; `policy_or_null` as for rsl_set_exit_policy.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_set_exit_policy(
    machine: *mut rsl_machine,
    policy_or_null: *const rsl_exit_policy,
) -> rsl_status {
    guard!(status, [machine = handle(machine), policy = sized_or_null(policy_or_null)] {
        forget(machine);
        if policy.is_some() {
            POLICIES.lock().insert(std::ptr::from_ref(machine).addr(), ExitPolicy { policy });
        }
        Ok(())
    })
}

/// Sets `*notify` as the callback for notifications that this thread raises. The callback receives the
/// `notify_ctx` that was passed to `rsl_init`. If `*notify` is NULL, the thread uses the callback from
/// `rsl_init` again. On return, *notify holds the previous function.
///
/// # Safety
/// `notify` can be read and written; its function is callable on this thread until it is replaced.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_swap_thread_notify(notify: *mut rsl_notify_fn) -> rsl_status {
    guard!(status, [given = borrow(notify), before = out(notify)] {
        let given = *given;
        before.set(THREAD_NOTIFY.replace(given));
        Ok(())
    })
}

/// Unregisters `notify`, if it is the notification callback that was passed to `rsl_init`. Logging continues.
/// The call waits up to 2 s for notifications in progress.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_remove_notify(notify: rsl_notify_fn) {
    guard!((), [] {
        if notify.is_some_and(|notify| crate::log::remove_notify(notify as usize)) {
            drop(NOTIFYING.try_write_for(REMOVAL_TIMEOUT));
        }
        Ok(())
    });
}
