//! The calls that ask a machine about its state.

use std::ffi::c_char;

use rsl_core::replica::{Replica, Role, Span, Status};
use rsl_core::types::{MemberId, SetId};

use crate::codes::{RSL_E_ARGUMENT, RSL_E_BUFFER_TOO_SMALL, RSL_E_NOT_FOUND, RSL_E_STATE, rsl_status};
use crate::convert::{self, into_array};
use crate::guard::{Fail, register_handle};
use crate::machine::rsl_machine;
use crate::members::{MemberList, rsl_member_set};
use crate::types::{rsl_engine_status, rsl_health, rsl_log_file, rsl_node, rsl_stats};

/// Returns the last executed decree, or 0 before initialization. Inside execute_replicated, it returns the
/// decree that is being executed. It never blocks.
///
/// # Safety
/// `machine` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_current_sequence(machine: *const rsl_machine) -> u64 {
    guard!(0, [machine = handle(machine)] {
        Ok(machine.machine.with(|replica| replica.current_sequence_number().0).unwrap_or(0))
    })
}

/// The length of the id of a set in bytes.
pub const RSL_SET_ID_SIZE: usize = 16;

/// Writes the id of the set to set_id. The id is all zeroes before initialize, in a replay, and until the
/// members have agreed on one. Every callback may call this function, also during the start. Logs and tools
/// show the bytes in this order, in hexadecimal.
///
/// # Safety
/// `machine` is a handle; RSL_SET_ID_SIZE bytes can be written at `set_id`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_get_set_id(machine: *const rsl_machine, set_id: *mut u8) -> rsl_status {
    guard!(status, [machine = handle(machine), set_id = out(set_id.cast::<[u8; RSL_SET_ID_SIZE]>())] {
        let id = machine.machine.with(Replica::set_identity).flatten();
        set_id.set(id.map(SetId::to_bytes).unwrap_or_default());
        Ok(())
    })
}

/// Returns the last decree that this machine knows to be committed, or 0 before initialization. It never
/// blocks.
///
/// # Safety
/// `machine` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_highest_passed_sequence(machine: *const rsl_machine) -> u64 {
    guard!(0, [machine = handle(machine)] {
        Ok(machine.machine.with(|replica| replica.highest_passed_sequence_number().0).unwrap_or(0))
    })
}

/// Returns 1 if the machine is a stable primary or a stable secondary. It never blocks.
///
/// # Safety
/// `machine` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_is_stable(machine: *const rsl_machine) -> i32 {
    guard!(0, [machine = handle(machine)] {
        Ok(machine.machine.with(Replica::is_in_stable_state).unwrap_or(false).into())
    })
}

/// Returns 1 if a committed decree is waiting for execution or is being executed. It never blocks.
///
/// # Safety
/// `machine` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_has_pending_execution(machine: *const rsl_machine) -> i32 {
    guard!(0, [machine = handle(machine)] {
        Ok(machine.machine.with(Replica::is_any_request_pending_execution).unwrap_or(false).into())
    })
}

/// Fills in the node that is probably primary, with its effective learn port. This is only a hint, taken from
/// the newest accepted ballot. If the primary is unknown, the node has an empty id.
///
/// # Safety
/// `machine` is a handle; `out` can be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_current_primary(
    machine: *mut rsl_machine,
    out: *mut rsl_node,
) -> rsl_status {
    guard!(status, [machine = handle(machine), out = out(out)] {
        let primary = machine.machine.with(Replica::current_primary).flatten();
        out.set(primary.as_ref().map_or_else(convert::unknown_node, convert::c_node));
        Ok(())
    })
}

/// Returns the members and the number of the last executed configuration. Before bootstrap, the set is empty
/// and the number is 0. Release the set with rsl_member_set_free.
///
/// # Safety
/// `machine` is a handle; `out` can be written, `number_or_null` too unless it is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_get_configuration(
    machine: *mut rsl_machine,
    out: *mut *mut rsl_member_set,
    number_or_null: *mut u32,
) -> rsl_status {
    guard!(status, [machine = handle(machine), out = out(out), number_out = out_or_null(number_or_null)] {
        let (number, members) = machine.machine.require(Replica::configuration)?;
        let handle = MemberList::new(&members).into_handle();
        register_handle(handle);
        out.set(handle);
        if let Some(target) = number_out {
            target.set(number);
        }
        Ok(())
    })
}

/// On a primary, fills the array with the health of each member: first the peers in the order of the
/// configuration, then the primary itself. Any other machine reports no members. The caller sets
/// `struct_size` in the first element, and that size is used as the distance between the elements. *count
/// always gets the number of members.
///
/// Errors: RSL_E_BUFFER_TOO_SMALL when cap is less than *count; the array then has the first cap members.
///
/// # Safety
/// `machine` is a handle; `array` is valid for `cap` elements of `struct_size` bytes each; `count` can be
/// written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_replicas_health(
    machine: *mut rsl_machine,
    array: *mut rsl_health,
    cap: usize,
    count: *mut usize,
) -> rsl_status {
    guard!(status, [machine = handle(machine), count = out(count)] {
        // SAFETY: the caller passes an array of `cap` elements.
        let array = if cap > 0 { Some(unsafe { crate::guard::out_sized(array) }?) } else { None };
        let members = machine.machine.with(Replica::replicas_information).unwrap_or_default();
        count.set(members.len());
        if let Some(array) = array {
            for (index, member) in members.iter().take(cap).enumerate() {
                // SAFETY: `index` is below `cap`, the length of the array.
                unsafe { array.set_at(index, &convert::health(member)) };
            }
        }
        if members.len() > cap {
            return Err(Fail::new(RSL_E_BUFFER_TOO_SMALL, format!("{} members", members.len())));
        }
        Ok(())
    })
}

/// Fills in the health of one member, as the primary sees it. The member may be the primary itself.
///
/// Errors: RSL_E_NOT_FOUND when the machine is not primary, or does not know the member.
///
/// # Safety
/// `machine` is a handle; `member_id` is a string; `out` is valid for as many bytes as its `struct_size`
/// says.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_replica_health(
    machine: *mut rsl_machine,
    member_id: *const c_char,
    out: *mut rsl_health,
) -> rsl_status {
    guard!(status, [machine = handle(machine), member = string(member_id), out = out_sized(out)] {
        let id = MemberId::from_bytes(member).map_err(|_| Fail::new(RSL_E_ARGUMENT, "the member id is too long"))?;
        let found = machine.machine.with(|replica| replica.replica_information(id)).flatten();
        let found = found.ok_or_else(|| Fail::new(RSL_E_NOT_FOUND, "not primary, or no such member"))?;
        out.set(&convert::health(&found));
        Ok(())
    })
}

/// Fills in how much the machine's counters have grown since the previous call.
///
/// # Safety
/// `machine` is a handle; `out` is valid for as many bytes as its `struct_size` says.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_stats(machine: *mut rsl_machine, out: *mut rsl_stats) -> rsl_status {
    guard!(status, [machine = handle(machine), out = out_sized(out)] {
        if out.size() < 16 {
            return Err(Fail::new(RSL_E_ARGUMENT, "struct_size is too small for a field"));
        }
        let mut stats = machine.machine.require(Replica::take_stats)?;
        // The voting time measures the wait for other members, so a set of one member reports 0 [API-30].
        if machine.machine.require(Replica::configuration)?.1.nodes.len() == 1 {
            stats.voting = Span::default();
        }
        out.set(&convert::stats(&stats));
        Ok(())
    })
}

/// Fills `out` with the state of the consensus protocol at this machine. This function is not part of the
/// legacy API.
///
/// # Safety
/// `machine` is a handle; `out` is valid for as many bytes as its `struct_size` says.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_engine_status(
    machine: *mut rsl_machine,
    out: *mut rsl_engine_status,
) -> rsl_status {
    guard!(status, [machine = handle(machine), out = out_sized(out)] {
        out.set(&engine_status(&status_of(machine)?));
        Ok(())
    })
}

/// Fills the array with the log files that are still needed for a restart or by a lagging member, oldest
/// first. *count is always set to the number of files. This function is not part of the legacy API.
///
/// Errors: RSL_E_BUFFER_TOO_SMALL when cap is less than *count.
///
/// # Safety
/// `machine` is a handle; `array` is valid for `cap` elements; `count` can be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_log_files(
    machine: *mut rsl_machine,
    array: *mut rsl_log_file,
    cap: usize,
    count: *mut usize,
) -> rsl_status {
    guard!(status, [machine = handle(machine), array = buffer(array, cap), count = out(count)] {
        let files = status_of(machine)?.logs;
        count.set(files.len());
        if files.len() > array.len() {
            return Err(Fail::new(RSL_E_BUFFER_TOO_SMALL, format!("{} files", files.len())));
        }
        for (to, file) in array.iter_mut().zip(&files) {
            let (first, last) = file.votes.unwrap_or_default();
            *to = rsl_log_file { first: first.0, last: last.0, len: file.len };
        }
        Ok(())
    })
}

fn status_of(machine: &rsl_machine) -> Result<Status, Fail> {
    let status = machine.machine.with(Replica::status).flatten();
    status.ok_or_else(|| Fail::new(RSL_E_STATE, "the machine is not initialised"))
}

fn engine_status(status: &Status) -> rsl_engine_status {
    let primary = status.current_primary.unwrap_or(MemberId::EMPTY);
    rsl_engine_status {
        struct_size: 0,
        role: match status.role {
            Role::Inactive => 0,
            Role::Primary => 1,
            Role::Secondary => 2,
            Role::Preparing => 3,
            Role::Initializing => 4,
        },
        version: i32::from(status.version.number()),
        is_saving: status.saving.into(),
        configuration: status.configuration,
        state_configuration: status.state_configuration,
        defunct: status.defunct,
        accepted_configuration: status.accepted_configuration,
        accepted_decree: status.accepted.decree.0,
        accepted_ballot: status.accepted.ballot.id,
        promised_ballot: status.promised.id,
        accepted_member: into_array(status.accepted.ballot.member.as_bytes()),
        promised_member: into_array(status.promised.member.as_bytes()),
        current_primary: into_array(primary.as_bytes()),
        checkpointed_decree: status.log_range.checkpointed_decree.0,
        checkpoint_size: status.log_range.checkpoint_size,
        save_checkpoint_at: status.save_at.map_or(0, |decree| decree.0),
        copy_checkpoint_at: status.copy_at.map_or(0, |decree| decree.0),
    }
}
