//! The functions that change the membership, take checkpoints, and write or restore backups.

use std::ffi::{c_char, c_void};

use rsl_core::replicated::{
    BackupError, Member, Until, bindings, restore_backup_until, restore_backup_with_token,
};
use rsl_core::types::MemberId;

use super::application::time_of;
use super::caller::Outcome;
use super::replica::{failed, named, pairs, wrong_setting};
use super::rsl_replica;
use super::types::*;
use crate::codes::rsl_status;
use crate::guard::{self, Fail};

fn member_id(id: &str) -> Result<MemberId, Fail> {
    id.trim().parse().map_err(|error| Fail::argument(format!("member {id:?}: {error}")))
}

/// Changes the members of the set, and completes when the change has finished. The argument `members` is a
/// list `ID@HOST:PORT,...`, like the setting of that name. New members must have been started with the
/// setting `address`, and vote only when they are up to date. This function may be called at any member. The
/// set continues the change by itself after a fail-over. Since 1.14.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_set_members(
    replica: *const rsl_replica,
    members: *const c_char,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), members = text(members)] {
        let members = Member::list(members).map_err(Fail::argument)?;
        replica.spawn((done, ctx), async |member| {
            Outcome { is_not_executed: false, ..member.set_members(members).await.into() }
        })
    })
}

/// Adds a member that was started with the setting `address`, and completes when that member is up to date.
/// Unless `is_voting` is 0, the member then becomes a voting member. A repeated call continues where the
/// earlier call stopped. Here and in every list, the address of a witness is `HOST:PORT/#witness`.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_add_member(
    replica: *const rsl_replica,
    id: *const c_char,
    address: *const c_char,
    is_voting: i32,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), id = text(id), address = text(address)] {
        let added = Member::new(id, address).map_err(|error| Fail::argument(error.to_string()))?;
        let added = if is_voting == 0 { added.non_voting() } else { added };
        replica.spawn((done, ctx), async |member| {
            // A failed call may still have had an effect, because adding a member has two steps. If the
            // second step fails, the member stays in the set as a non-voting member.
            Outcome { is_not_executed: false, ..member.add_member(added).await.into() }
        })
    })
}

/// Makes a member a voting member, as soon as it is up to date.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_promote_member(
    replica: *const rsl_replica,
    id: *const c_char,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), id = text(id)] {
        let id = member_id(id)?;
        replica.spawn((done, ctx), async move |member| member.promote_member(id).await)
    })
}

/// Removes a member. If that member is the leader, it first hands over the leadership.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_remove_member(
    replica: *const rsl_replica,
    id: *const c_char,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), id = text(id)] {
        let id = member_id(id)?;
        replica.spawn((done, ctx), async move |member| member.remove_member(id).await)
    })
}

/// Cancels an unfinished change of the members, and completes when the set has its previous members again. It
/// fails if no change is in progress.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_cancel_member_change(
    replica: *const rsl_replica,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        replica.spawn((done, ctx), async |member| member.cancel_member_change().await)
    })
}

/// Transfers the leadership. If the id is NULL, this member steps down, provided that it is the leader and
/// another member can take over. If an id is given, it names the successor, and the call must be made on the
/// leader or on the successor. The call fails unless the successor becomes leader within 15 seconds.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_transfer_leadership(
    replica: *const rsl_replica,
    id_or_null: *const c_char,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), id = text_or_null(id_or_null)] {
        let id = id.map(member_id).transpose()?;
        replica.spawn((done, ctx), async move |member| match id {
            None => { member.transfer_leadership().await; Outcome::default() }
            Some(id) if member.transfer_leadership_to(id).await => Outcome::default(),
            Some(id) => Outcome::failure(RSL_OUTCOME_FAILED, format!("member {id} has not become the leader"), false),
        })
    })
}

/// Raises the version of the set to that of this build, as `rsl finish-upgrade` does. Call it at any member,
/// when all run the new build. No earlier build starts afterwards. It fails with RSL_OUTCOME_TOO_EARLY if a
/// member has an earlier build or a lower max_set_version, and with RSL_OUTCOME_UNKNOWN after the timeout.
/// Since ABI 1.23.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_finish_upgrade(
    replica: *const rsl_replica,
    timeout_ms: u32,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    let timeout = std::time::Duration::from_millis(timeout_ms.into());
    guard!(caught, [replica = borrow(replica)] {
        replica.spawn((done, ctx), async move |member| member.finish_upgrade(timeout).await)
    })
}

/// Takes a checkpoint, and completes with the checkpoint's path as the text of the outcome. Only the leader
/// can do this.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_checkpoint(
    replica: *const rsl_replica,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        replica.spawn((done, ctx), async |member| {
            member.checkpoint().await.map(|file| Outcome { text: file.display().to_string(), ..Outcome::default() })
        })
    })
}

/// Writes a backup to a file. An earlier backup in that file is replaced only when the new one is complete
/// and durable. For a state in memory only the leader can do this.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_backup(
    replica: *const rsl_replica,
    file: *const c_char,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), file = path(file)] {
        replica.spawn((done, ctx), async |member| member.backup(file).await)
    })
}

/// Restores a backup into the directory of one member of a new set, and blocks until that is done. Pass the
/// settings with which the member will start. All members must be restored from the same backup. If
/// restore->logs is set, cut receives the first position that was not restored, which must be the same for
/// all members. If the restore is refused and another cut would work, cut receives that one. Other failures
/// leave it unchanged.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_restore(
    restore: *const rsl_restore,
    settings: *const rsl_setting,
    count: usize,
    cut_or_null: *mut rsl_position,
) -> rsl_status {
    guard!(caught, [
        restore = sized(restore),
        backup = path(restore.backup),
        token = text_or_null(restore.token),
        logs = path_or_null(restore.logs),
    ] {
        // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
        let (pairs, cut) = unsafe { (pairs(settings, count)?, guard::out_or_null(cut_or_null)?) };
        let (directory, id, members) = bindings::for_restore(named(pairs)?).map_err(wrong_setting)?;
        let token = token.unwrap_or_default().trim();
        let until = match (restore.until_position.decree, restore.until_time_us) {
            (0, 0) => Until::End,
            (_, 0) if logs.is_some() => Until::Position(restore.until_position.into()),
            (0, time) if logs.is_some() => time_of(time).map_or(Until::End, Until::Time),
            _ => return Err(Fail::argument("restore: a cut is either a position or a time, and needs logs")),
        };
        let Some(logs) = logs else {
            return restore_backup_with_token(&backup, &directory, id, &members, token).map_err(failed);
        };
        let first = restore_backup_until(&backup, &logs, until, &directory, id, &members, token);
        let position = match &first {
            Ok(first) => Some(*first),
            Err(BackupError::Logs { cut: offered, .. }) => *offered,
            Err(_) => None,
        };
        if let (Some(cut), Some(position)) = (cut, position) {
            cut.set(position.into());
        }
        first.map(drop).map_err(failed)
    })
}
