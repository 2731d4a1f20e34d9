//! Lets a program that creates sets mark the directories of their founders [V7-69].

use std::ffi::c_char;

use rsl_core::replica::{InitError, init_directory};

use crate::codes::{RSL_E_IO, RSL_E_STATE, rsl_status};
use crate::guard::Fail;

/// Lets the member of a directory begin a new set, as `rsl init` does. A new service needs that at a majority
/// of its founders. dir is the member directory: by default the sub-directory of working_dir that is named
/// like the member id. If it is missing, it is created. The member may be running.
///
/// Call this once, when a set is created, and never at every start: members that have lost their disks would
/// then begin an empty set.
///
/// Errors: RSL_E_STATE when the directory has a history or is not a member directory, RSL_E_IO. Since
/// ABI 1.22.
///
/// # Safety
/// `dir` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_init_directory(dir: *const c_char) -> rsl_status {
    guard!(status, [dir = path(dir)] {
        init_directory(&dir).map_err(|error| {
            let code = if matches!(error, InitError::Io(_)) { RSL_E_IO } else { RSL_E_STATE };
            Fail::new(code, format!("{}: {error}", dir.display()))
        })
    })
}
