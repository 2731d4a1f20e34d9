//! How a machine ends: it is unloaded, ends by itself, or is released.
//!
//! As in the legacy library, the end of a machine normally ends the process. `keep_process` prevents that,
//! and so can the application's exit policy.

use std::ffi::{CStr, c_char};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rsl_core::replica::{NativeThreads, Priority, Replica, StopReason, ThreadSpawner as _};

use crate::cancel::{cancellable, is_cancelled};
use crate::codes::rsl_status;
use crate::fatal::{exit_now, fatal, is_exiting, orderly_exit};
use crate::guard::{Fail, no_panic, unregister_handle};
use crate::machine::{Life, Machine, rsl_machine};
use crate::waiting::Waiting;

/// The time limit for a running machine to stop when its handle is released. There is a limit because a
/// callback may hang, or wait for the caller.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(1);

/// Arranges for `handle_end` to run when the machine's replica stops.
pub(crate) fn watch_for_end(machine: &Arc<Machine>, replica: &Replica) {
    let machine = Arc::clone(machine);
    replica.when_ended(move |reason| {
        if is_cancelled() {
            // A callback has thrown an exception while the machine was ending. The exception must reach the
            // caller, so the process must not end.
            machine.keep_process();
        }
        // `handle_end` needs its own thread. It may end the process, and that waits for other threads.
        let body = Box::new(move || no_panic(|| handle_end(&machine, reason)));
        if let Err(error) = NativeThreads.spawn("rsl watcher", Priority::Normal, body) {
            fatal(&format!("cannot create a thread for the end of a replica: {error}"));
        }
    });
}

/// Handles the end of a replica: logs it, ends the process if that is due, and makes the machine idle.
fn handle_end(machine: &Machine, reason: StopReason) {
    let keep_process = match std::mem::replace(&mut *machine.life.lock(), Life::Ending) {
        Life::Running { has_app_threads, keep_process } => {
            // Unloading does not end the process if the application has supplied the threads.
            keep_process || (has_app_threads && reason == StopReason::Unloaded)
        }
        Life::Idle | Life::Starting | Life::Ending => true,
    };
    match reason {
        // Callbacks are disabled and the process keeps running, so there is nothing to report.
        _ if machine.is_muted() && keep_process => {}
        StopReason::Unloaded => {
            tracing::info!("the replica was unloaded");
            if !keep_process {
                orderly_exit(machine.handle());
            }
        }
        // Do not consult the exit policy again, because that was already done before the replica
        // stopped [CABI-26].
        StopReason::CheckpointCopied | StopReason::Relinquished => {
            tracing::info!(?reason, "the replica has ended and must be started again");
            if !keep_process {
                exit_now();
            }
        }
        // Only this application has failed: the library and the other machines are unaffected. The replica
        // has logged an alert.
        StopReason::ApplicationFailed(_) => {}
        StopReason::LogFailed(why) | StopReason::NetworkFailed(why) | StopReason::Panicked(why) => {
            fatal(&why)
        }
        other => fatal(&format!("the replica ended: {other:?}")),
    }
    machine.replica.store(None);
    machine.set_life(Life::Idle);
}

/// Stops the machine. Committed decrees are executed, waiting requests are aborted with `RSL_SHUTTING_DOWN`,
/// `shut_down` is called, all threads end, and the ports close. The aborts and `shut_down` run on this
/// thread. If the machine was initialised without `rsl_spawn`, the process then exits with code 0, unless the
/// exit policy prevents that.
///
/// The call normally waits for all these steps. It returns without waiting if it is made from a callback of
/// this machine, or from a callback of a machine that this machine is unloading. It does nothing if the
/// machine is not running. The machine may be initialised again.
///
/// Errors: `RSL_E_CALLBACK` after `rsl_cancel_call`.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_unload(machine: *mut rsl_machine) -> rsl_status {
    // The machine is cloned, because shut_down may release the handle.
    guard!(status, [machine = handle(machine)] { unload(&Arc::clone(&machine.machine)) })
}

pub(crate) fn unload(machine: &Machine) -> Result<(), Fail> {
    let Some(replica) = machine.replica.load_full() else { return Ok(()) };
    if !matches!(machine.life(), Life::Running { .. } | Life::Ending) {
        return Ok(());
    }
    // If waiting would deadlock, only begin the unload.
    let Some(_waiting) = Waiting::for_end_of(machine) else {
        replica.begin_unload();
        return Ok(());
    };
    let unloaded = cancellable(|| {
        replica.unload();
        Ok(())
    });
    machine.wait_until_idle(None);
    unloaded
}

/// Unloads every machine of the process as rsl_machine_unload does; the process ends after the last of them.
/// After rsl_cancel_call the remaining machines keep running.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_unload_all() {
    guard!((), [] {
        // This thread cannot wait for a machine whose callback it is in, so that unload is only begun.
        let (in_callback, others): (Vec<_>, Vec<_>) =
            Machine::all().into_iter().partition(|machine| machine.is_inside_callback());

        // If one of the unloads would have ended the process, the exit is postponed until all are done.
        let mut is_exit_pending = false;
        for machine in others {
            let has_native_threads = matches!(machine.life(), Life::Running { has_app_threads: false, .. });
            is_exit_pending |= has_native_threads && !machine.is_muted();
            machine.keep_process();
            unload(&machine)?;
        }
        for machine in in_callback {
            // This machine stops after all others, so it is the one that ends the process.
            let mut life = machine.life.lock();
            if is_exit_pending && matches!(*life, Life::Running { .. }) {
                *life = Life::Running { has_app_threads: false, keep_process: false };
                is_exit_pending = false;
            }
            drop(life);
            unload(&machine)?;
        }
        if is_exit_pending {
            orderly_exit(std::ptr::null_mut());
        }
        Ok(())
    });
}

/// Ends this machine alone, because the application cannot continue: it logs the reason, aborts waiting
/// requests, and calls shut_down. The process continues, and the machine may be initialised again. If the
/// machine is starting, the start fails instead. Never waits.
///
/// Call it inside the callback that fails, and return from that callback as usual. The decree gets no further
/// execute_replicated and no after_execute; the non-NULL cookies of its remaining requests come back in
/// `abort_request`. After a restart, the decree is executed again.
///
/// Errors: RSL_E_STATE.
///
/// # Safety
/// `machine` is a handle; `reason_or_null` is a string or NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_fail(
    machine: *mut rsl_machine,
    reason_or_null: *const c_char,
) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        // The reason may be a system message in any encoding. Invalid UTF-8 must not keep the machine from
        // ending.
        let reason = if reason_or_null.is_null() {
            "no reason given".into()
        } else {
            // SAFETY: the caller passes a string.
            unsafe { CStr::from_ptr(reason_or_null) }.to_string_lossy()
        };
        machine.machine.require(|replica| replica.fail(reason))
    })
}

/// Releases a machine. If the machine is running, it is stopped first. The usual shutdown callbacks run, but
/// the process does not end. Inside a callback of this machine, the call acts like rsl_machine_abandon. NULL
/// is allowed.
///
/// # Safety
/// `machine` is NULL or a handle that nobody uses any more.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_destroy(machine: *mut rsl_machine) {
    guard!((), [] {
        // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
        unsafe { release(machine, destroy) }
    });
}

fn destroy(machine: &Machine) {
    if machine.is_inside_callback() {
        return abandon(machine);
    }
    machine.keep_process();
    // The machine has ended even if a callback has cancelled the call.
    drop(unload(machine));
    if machine.life() != Life::Idle {
        abandon(machine);
    }
}

/// Releases a machine without starting any further callback, not even shut_down. Use it when ctx is about to
/// become invalid, as in a destructor. A running machine is stopped without ending the process, and the call
/// waits up to a second for it to stop. NULL is allowed.
///
/// # Safety
/// `machine` is NULL or a handle that nobody uses any more.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_abandon(machine: *mut rsl_machine) {
    guard!((), [] {
        // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
        unsafe { release(machine, abandon) }
    });
}

fn abandon(machine: &Machine) {
    machine.muted.store(true, Ordering::SeqCst);
    // A service may delete its machine from inside `shut_down`. In that case, let the shutdown in progress
    // continue unchanged.
    if !machine.is_shutting_down.load(Ordering::SeqCst) {
        machine.keep_process();
        machine.with(Replica::begin_unload);
    }
    if !machine.is_inside_callback() {
        machine.wait_until_idle(Some(ABANDON_TIMEOUT));
    }
}

/// Stops the machine by calling `end`, and frees the handle if the machine has stopped.
///
/// # Safety
/// `handle` is NULL or a handle that nobody uses any more.
unsafe fn release(handle: *mut rsl_machine, end: fn(&Machine)) -> Result<(), Fail> {
    if handle.is_null() {
        return Ok(());
    }
    // SAFETY: the caller passes a handle. In debug builds, this call also detects a handle that was already
    // released.
    let machine = &unsafe { crate::guard::handle(handle) }?.machine;
    if is_exiting() {
        // The process is exiting, so this call comes from a destructor of the application. Only disable the
        // callbacks, because the exit releases all resources anyway.
        machine.muted.store(true, Ordering::SeqCst);
        return Ok(());
    }
    end(machine);
    // Free the handle only if the machine is idle, because a running callback may still use it.
    if machine.life() == Life::Idle {
        crate::domains::forget(handle);
        unregister_handle(handle);
        // SAFETY: the handle was made by `Box::into_raw` in `rsl_machine_create`, and is released once, as
        // the caller promises.
        drop(unsafe { Box::from_raw(handle) });
    }
    Ok(())
}
