//! Requests, and the other calls that tell a running machine to do something.

use std::ffi::c_void;
use std::time::Duration;

use rsl_core::replica::{Grouping, Replica};
use rsl_core::types::Decree;

use crate::callbacks::cookie_in;
use crate::codes::{RSL_E_TOO_LARGE, rsl_status};
use crate::convert;
use crate::guard::Fail;
use crate::machine::rsl_machine;
use crate::types::rsl_member_view;

/// The request gets a decree of its own.
pub const RSL_REQ_EXCLUSIVE: u32 = 0x1;
/// Together with RSL_REQ_EXCLUSIVE: the machine accepts no further request after this one.
pub const RSL_REQ_LAST: u32 = 0x2;

fn grouping(flags: u32) -> Result<Grouping, Fail> {
    match flags {
        0 => Ok(Grouping::Batched),
        RSL_REQ_EXCLUSIVE => Ok(Grouping::Exclusive),
        // `RSL_REQ_EXCLUSIVE` and `RSL_REQ_LAST` together.
        3 => Ok(Grouping::LastDecree),
        _ => Err(Fail::argument(format!("request flags {flags:#x} are unknown"))),
    }
}

/// Refuses a request of 4 GiB or more, which no message can encode [HARD-560].
fn below_4_gib(request: &[u8]) -> Result<&[u8], Fail> {
    match u32::try_from(request.len()) {
        Ok(_) => Ok(request),
        Err(_) => Err(Fail::new(RSL_E_TOO_LARGE, "the request is longer than 4 GiB")),
    }
}

/// Submits a request. This function never blocks, runs no callback, and copies the bytes. The cookie may have
/// any value. After `RSL_OK`, the cookie comes back in exactly one call of `execute_replicated` or
/// `abort_request`. After any other result, no callback receives it.
///
/// Errors: RSL_INVALID_PARAMETER when the request is empty or too large, RSL_NOT_PRIMARY, RSL_SHUTTING_DOWN,
/// RSL_QUEUE_FULL, RSL_E_STATE, RSL_E_TOO_LARGE.
///
/// # Safety
/// `machine` is a handle; `request` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_replicate(
    machine: *mut rsl_machine,
    request: *const c_void,
    len: usize,
    cookie: *mut c_void,
    flags: u32,
) -> rsl_status {
    guard!(status, [machine = handle(machine), request = bytes(request, len)] {
        let grouping = grouping(flags)?;
        let request = below_4_gib(request)?;
        let cookie = cookie_in(cookie);
        machine.machine.require(|replica| replica.replicate_copy(request, cookie, grouping))?.map_err(Fail::from)
    })
}

/// Submits a request on any machine of the set. The request is forwarded to the primary, which must not be a
/// legacy member. During elections, the request waits for up to `timeout_ms`. It is executed once at most.
/// Never blocks, never calls back. The bytes are copied. After RSL_OK the cookie comes back on this machine,
/// in exactly one execute_replicated or abort_request. A request that is aborted with RSL_NOT_FORWARDED or
/// RSL_QUEUE_FULL is never executed. After RSL_NOT_PRIMARY or RSL_SHUTTING_DOWN, it may still be executed,
/// without its cookie.
///
/// Errors: RSL_INVALID_PARAMETER when the request is empty or too large, RSL_NOT_FORWARDED while a state on
/// disk is being copied, RSL_SHUTTING_DOWN, RSL_QUEUE_FULL, RSL_E_STATE, RSL_E_TOO_LARGE.
///
/// # Safety
/// `machine` is a handle; `request` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_forward(
    machine: *mut rsl_machine,
    request: *const c_void,
    len: usize,
    cookie: *mut c_void,
    timeout_ms: u32,
) -> rsl_status {
    guard!(status, [machine = handle(machine), request = bytes(request, len)] {
        let request = below_4_gib(request)?;
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        machine.machine.require(|replica| replica.forward_copy(request, cookie_in(cookie), timeout))?.map_err(Fail::from)
    })
}

/// Submits a fast read that needs the state of decree max_seen or later. If that decree is not executed yet
/// and timeout_ms is 0, the read is rejected at once. This function runs no callback, and copies the bytes.
/// After RSL_OK, the cookie comes back in exactly one call of execute_fast_read or abort_request.
///
/// Errors: RSL_FAST_READ_STALE, RSL_INVALID_PARAMETER when the request is empty or too large,
/// RSL_SHUTTING_DOWN, RSL_QUEUE_FULL, RSL_E_STATE, RSL_E_TOO_LARGE.
///
/// # Safety
/// `machine` is a handle; `request` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_fast_read(
    machine: *mut rsl_machine,
    max_seen: u64,
    request: *const c_void,
    len: usize,
    cookie: *mut c_void,
    timeout_ms: u32,
) -> rsl_status {
    guard!(status, [machine = handle(machine), request = bytes(request, len)] {
        let request = below_4_gib(request)?;
        let cookie = cookie_in(cookie);
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        let read = |replica: &Replica| replica.fast_read_copy(Decree(max_seen), request, cookie, timeout);
        machine.machine.require(read)?.map_err(Fail::from)
    })
}

/// Submits a read that sees every request that any machine of the set answered before this call. To ensure
/// this, the machine asks a majority, but writes nothing to the log. This function runs no callback, and
/// copies the bytes. After `RSL_OK`, the cookie comes back exactly once: in `execute_fast_read`, or in
/// `abort_request` if `timeout_ms` expires.
///
/// Errors: RSL_INVALID_PARAMETER when the request is empty or too large, RSL_SHUTTING_DOWN, RSL_QUEUE_FULL,
/// RSL_E_STATE, RSL_E_TOO_LARGE.
///
/// # Safety
/// `machine` is a handle; `request` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_consistent_read(
    machine: *mut rsl_machine,
    request: *const c_void,
    len: usize,
    cookie: *mut c_void,
    timeout_ms: u32,
) -> rsl_status {
    guard!(status, [machine = handle(machine), request = bytes(request, len)] {
        let request = below_4_gib(request)?;
        let cookie = cookie_in(cookie);
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        machine.machine.require(|replica| replica.consistent_read_copy(request, cookie, timeout))?.map_err(Fail::from)
    })
}

/// Proposes another member set. It first waits up to a second for the added members to answer, and up to
/// three seconds in all if one of them has an empty directory. After RSL_OK the cookie comes back in exactly
/// one notify_configuration_changed or abort_change_configuration. That cookie stays in this process; data
/// that peers should see goes into the configuration cookie in `members`.
///
/// Errors: RSL_INVALID_PARAMETER when the set cannot be used, RSL_NOT_PRIMARY, RSL_SHUTTING_DOWN,
/// RSL_E_STATE.
///
/// # Safety
/// `machine` is a handle; `members` follows the pointer rules of this library.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_change_configuration(
    machine: *mut rsl_machine,
    members: *const rsl_member_view,
    cookie: *mut c_void,
) -> rsl_status {
    guard!(status, [machine = handle(machine), members = sized(members)] {
        // SAFETY: the caller passes a valid view.
        let members = convert::usable(unsafe { convert::members(&members) }?)?;
        let change = |replica: &Replica| replica.change_configuration(members, cookie_in(cookie));
        machine.machine.require(change)?.map_err(Fail::from)
    })
}

/// Starts a thread that copies a checkpoint from a peer. The peer's checkpoint must be at least as new as the
/// local one. After RSL_OK, state_copied is called exactly once with this cookie.
///
/// Errors: RSL_SHUTTING_DOWN, RSL_E_STATE.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_copy_state(
    machine: *mut rsl_machine,
    cookie: *mut c_void,
) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        let copy = |replica: &Replica| replica.copy_state_from_replica(cookie_in(cookie));
        // The application's spawn function runs on this thread, and may cancel the call.
        crate::cancel::cancellable(|| machine.machine.require(copy)?.map_err(Fail::from))
    })
}

/// Asks the machine to start one election. If a checkpoint or the execution of committed decrees prevents
/// that, the machine keeps trying for up to an election delay.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_attempt_promotion(machine: *mut rsl_machine) -> rsl_status {
    guard!(status, [machine = handle(machine)] { machine.machine.require(Replica::attempt_promotion) })
}

/// Makes the machine step down as primary. Once a majority has accepted that, the machine shuts down and the
/// process ends with code 0, unless the exit policy says otherwise. The call is ignored if the machine is not
/// primary, the protocol version is below 5, or no other member can take over.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_relinquish_primary(machine: *mut rsl_machine) -> rsl_status {
    guard!(status, [machine = handle(machine)] { machine.machine.require(Replica::relinquish_primary) })
}

/// Sets the election delay. The new value applies the next time the election timer is set. A value of 0 means
/// 100 ms.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_change_election_delay(
    machine: *mut rsl_machine,
    seconds: u32,
) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        let delay = Duration::from_secs(u64::from(seconds));
        machine.machine.require(|replica| replica.change_election_delay(delay))
    })
}

/// Sets whether the machine may save checkpoints. Pass 0 to suspend saving. The setting does not survive a
/// restart.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_allow_save_state(machine: *mut rsl_machine, yes: i32) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        machine.machine.require(|replica| replica.allow_save_state(yes != 0))
    })
}

/// Sets the vote payload that this machine sends with its acknowledgements, from the next acknowledgement on.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_set_vote_payload(machine: *mut rsl_machine, payload: u64) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        machine.machine.require(|replica| replica.set_vote_payload(payload))
    })
}

/// Sets whether the machine answers messages. This applies only with RSL_CFG_GLOBAL_ACCEPT_FLAG.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_set_accept_messages(
    machine: *mut rsl_machine,
    accept: i32,
) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        machine.machine.require(|replica| replica.set_accept_messages(accept != 0))
    })
}
