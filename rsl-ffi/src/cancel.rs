//! Lets a callback cancel the library call that invoked it. This applies to calls that run their callbacks on
//! the caller's thread.

use std::cell::Cell;
use std::ffi::c_void;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr;

use crate::codes::{RSL_E_CALLBACK, RSL_E_STATE, rsl_status};
use crate::guard::Fail;

/// The state of the innermost cancellable call on this thread.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    None,
    Running,
    Cancelled,
}

// These thread-locals have no destructor, so they can still be used while the process exits.
thread_local! {
    static CALL: Cell<Call> = const { Cell::new(Call::None) };
    static REASON: Cell<*mut c_void> = const { Cell::new(ptr::null_mut()) };
}

/// The panic payload with which [`abort_restore`] unwinds.
struct RestoreAborted;

/// Runs `body` so that the callbacks inside it can cancel it. A cancelled call returns RSL_E_CALLBACK.
pub(crate) fn cancellable<T>(body: impl FnOnce() -> Result<T, Fail>) -> Result<T, Fail> {
    let outer = CALL.replace(Call::Running);
    let result = catch_unwind(AssertUnwindSafe(body));
    let call = CALL.replace(outer);
    match result {
        Ok(result) if call == Call::Running => result,
        Err(panic) if !panic.is::<RestoreAborted>() => resume_unwind(panic),
        Ok(_) | Err(_) => Err(Fail::new(RSL_E_CALLBACK, "a callback has cancelled the call")),
    }
}

/// Whether a callback has cancelled the library call that is running on this thread.
pub(crate) fn is_cancelled() -> bool {
    CALL.get() == Call::Cancelled
}

/// Aborts a restore at once by unwinding. Only the library's stack frames are unwound. The files are left as
/// if the process had crashed.
pub(crate) fn abort_restore() -> ! {
    resume_unwind(Box::new(RestoreAborted));
}

/// Cancels the library call that is running the current callback on this thread. Use it in a callback that
/// cannot continue, for example after an exception. It applies to rsl_machine_initialize,
/// rsl_machine_replay*, rsl_machine_copy_state and unloading. The cancelled call runs no further callback of
/// the machine, releases its resources, and returns RSL_E_CALLBACK. A cancelled unload does not end the
/// process. reason may be any value, and is returned by rsl_take_cancel_reason.
///
/// Errors: RSL_E_STATE when this thread is in no such call, or the call has already been cancelled.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_cancel_call(reason: *mut c_void) -> rsl_status {
    guard!(status, [] {
        if CALL.get() != Call::Running {
            return Err(Fail::new(RSL_E_STATE, "this thread is in no call that can be cancelled"));
        }
        CALL.set(Call::Cancelled);
        REASON.set(reason);
        Ok(())
    })
}

/// Returns the reason of the last rsl_cancel_call on this thread, and clears it. Returns NULL if there is
/// none.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_take_cancel_reason() -> *mut c_void {
    REASON.replace(ptr::null_mut())
}
