//! Offline tools for checkpoint files [STOR-71].

use std::ffi::{c_char, c_void};
use std::io;
use std::path::Path;
use std::sync::Arc;

use rsl_core::types::{Decree, ProtocolVersion};
use rsl_core_storage::{
    CheckpointReader, CheckpointRewrite, Disk, Listing, OsDisk, RewriteError, change_checkpoint,
    make_checkpoint,
};

use crate::codes::{
    RSL_E_ARGUMENT, RSL_E_CORRUPT, RSL_E_IO, RSL_INVALID_PARAMETER, RSL_WIN32_FILE_NOT_FOUND,
    RSL_WIN32_INSUFFICIENT_BUFFER, RSL_WIN32_INVALID_PARAMETER, RSL_WIN32_OK, RSL_WIN32_PATH_NOT_FOUND,
    rsl_status, rsl_win32,
};
use crate::convert;
use crate::guard::{Fail, register_handle, unregister_handle};
use crate::members::{MemberList, rsl_member_set};
use crate::paths::c_path;
use crate::streams::{Writer, rsl_writer};
use crate::types::rsl_member_view;

/// Writes the application's state; the writer is valid during the call.
pub type rsl_save_fn = Option<unsafe extern "C" fn(ctx: *mut c_void, writer: *mut rsl_writer)>;

/// Logs the error, and converts it to the caller's error code.
fn report_failure(error: &RewriteError) -> Fail {
    tracing::error!(%error, "the checkpoint cannot be written or changed");
    let code = match error {
        RewriteError::Io(_) => RSL_E_IO,
        RewriteError::Unreadable { .. } => RSL_E_CORRUPT,
        RewriteError::NoMembers | RewriteError::Decree(_) => RSL_E_ARGUMENT,
        _ => RSL_INVALID_PARAMETER,
    };
    Fail::new(code, error.to_string())
}

/// Writes the checkpoint `<dir>/<last_seq>.codex`. last_seq is the last executed decree, and must be above 0.
/// configuration_number is the configuration at that decree. In protocol versions 1 and 2, the members are
/// ignored and may be NULL. The function calls save once, on this thread. The file appears only when it is
/// complete.
///
/// Errors: RSL_E_ARGUMENT, RSL_INVALID_PARAMETER when the members cannot be used, RSL_E_IO.
///
/// # Safety
/// `dir` is a string; `members_or_null` follows the pointer rules of this library; `save` can be called with
/// `ctx`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_checkpoint_save(
    dir: *const c_char,
    version: i32,
    last_seq: u64,
    configuration_number: u32,
    members_or_null: *const rsl_member_view,
    save: rsl_save_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(status, [dir = path(dir), members = sized_or_null(members_or_null)] {
        let version = convert::version(version)?;
        let save = save.ok_or_else(|| Fail::argument("save: is NULL"))?;
        // SAFETY: the caller passes a valid view.
        let members = members.map(|view| unsafe { convert::members(&view) }).transpose()?;
        let fill = &mut |file: &mut CheckpointRewrite| {
            let mut writer = Writer::borrowed(file);
            let handle = (&raw mut writer).cast::<rsl_writer>();
            register_handle(handle);
            // SAFETY: the caller guarantees that `save` can be called with `ctx`. The writer stays valid
            // until `save` returns.
            unsafe { save(ctx, handle) };
            unregister_handle(handle);
            let failed = |code| io::Error::other(format!("writing the state failed with {code}"));
            writer.result().map_err(|code| RewriteError::Io(failed(code)))
        };
        make_checkpoint(&disk(), &dir, version, Decree(last_seq), configuration_number, members, fill)
            .map_err(|error| report_failure(&error))
    })
}

/// Replaces the members in a checkpoint file, and keeps the application's state. Pass 3 or 4 as version_or_0
/// to set the file's protocol version. Pass 0 to keep the current version, which must be at least 3. The file
/// is replaced only when the new file is complete.
///
/// Errors: RSL_INVALID_PARAMETER when the members cannot be used in that version, RSL_E_CORRUPT, RSL_E_IO.
///
/// # Safety
/// `path` is a string; `members` follows the pointer rules of this library.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_checkpoint_set_members(
    path: *const c_char,
    version_or_0: i32,
    members: *const rsl_member_view,
) -> rsl_status {
    guard!(status, [path = path(path), members = sized(members)] {
        // SAFETY: the caller passes a valid view.
        let members = unsafe { convert::members(&members) }?;
        let version = match version_or_0 {
            0 => None,
            3 => Some(ProtocolVersion::V3),
            4 => Some(ProtocolVersion::V4),
            other => return Err(Fail::argument(format!("version_or_0: {other}"))),
        };
        // Remove any pending membership change from the configuration cookie, which the caller may have
        // copied from this file.
        let members = members.without_wish().unwrap_or(members);
        change_checkpoint(&disk(), &path, version, members).map_err(|error| report_failure(&error))
    })
}

fn disk() -> Arc<dyn Disk> {
    Arc::new(OsDisk)
}

/// Reads the members and the configuration cookie from a checkpoint file. Release the result with
/// rsl_member_set_free.
///
/// Errors: RSL_E_CORRUPT, also for a file that is not there; RSL_INVALID_PARAMETER for a checkpoint older
/// than version 3.
///
/// # Safety
/// `path` is a string; `out` can be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_checkpoint_get_members(
    path: *const c_char,
    out: *mut *mut rsl_member_set,
) -> rsl_status {
    guard!(status, [path = path(path), out = out(out)] {
        let reader = CheckpointReader::open(&OsDisk, &path)
            .map_err(|error| Fail::new(RSL_E_CORRUPT, format!("{}: {error}", path.display())))?;
        let configuration = reader.header().configuration.as_ref();
        let configuration = configuration.ok_or_else(|| report_failure(&RewriteError::TooOld))?;
        let handle = MemberList::new(&configuration.members).into_handle();
        register_handle(handle);
        out.set(handle);
        Ok(())
    })
}

/// Copies the path of the highest-numbered checkpoint in dir into buffer. The file's content is not checked.
///
/// Errors: ERROR_INVALID_PARAMETER for a NULL argument or an empty dir, ERROR_PATH_NOT_FOUND,
/// ERROR_FILE_NOT_FOUND, and ERROR_INSUFFICIENT_BUFFER if the path was truncated.
///
/// # Safety
/// `dir` is a string; `buffer` is valid for `cap` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_checkpoint_latest(
    dir: *const c_char,
    buffer: *mut c_char,
    cap: usize,
) -> rsl_win32 {
    let mut code = RSL_WIN32_INVALID_PARAMETER;
    guard!(status, [dir = path(dir), target = buffer(buffer.cast::<u8>(), cap)] {
        if dir.as_os_str().is_empty() || buffer.is_null() {
            return Err(Fail::new(RSL_E_ARGUMENT, "is empty"));
        }
        code = copy_latest_path(&dir, target);
        Ok(())
    });
    code
}

fn copy_latest_path(dir: &Path, target: &mut [u8]) -> rsl_win32 {
    let Ok(listing) = Listing::read(&OsDisk, dir) else { return RSL_WIN32_PATH_NOT_FOUND };
    let Some(newest) = listing.checkpoints.iter().max() else { return RSL_WIN32_FILE_NOT_FOUND };
    let path = c_path(&dir.join(Listing::checkpoint_name(*newest)));
    let Some(capacity) = target.len().checked_sub(1) else { return RSL_WIN32_INSUFFICIENT_BUFFER };
    let count = path.count_bytes().min(capacity);
    target[..count].copy_from_slice(&path.as_bytes()[..count]);
    target[count] = 0;
    if count < path.count_bytes() { RSL_WIN32_INSUFFICIENT_BUFFER } else { RSL_WIN32_OK }
}
