//! Lets an operator allow a member to vote although its directory is empty or has lost data [CABI-57].

use std::ffi::c_char;
use std::io::ErrorKind;

use rsl_core_storage::OsDisk;
use rsl_core_storage::tools::vouch;

use crate::codes::{RSL_E_IO, RSL_E_STATE, rsl_status};
use crate::guard::Fail;

/// Allows a replica to vote although its directory is empty or has lost data, as `rsl vouch` does. dir holds
/// its logs: by default the sub-directory of working_dir that is named like the member id. The replica may be
/// running. It catches up from the members that answer, and then votes.
///
/// Vouching is safe if the member has never voted. If it has voted, any acknowledged request that only
/// unreachable members still have is lost. Those members must then not rejoin with their old files. So call
/// this function only on an operator's command, never at every start.
///
/// Errors: RSL_E_STATE when the directory's member is not waiting to vote, RSL_E_IO.
///
/// # Safety
/// `dir` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_vouch(dir: *const c_char) -> rsl_status {
    guard!(status, [dir = path(dir)] {
        vouch(&OsDisk, &dir).map_err(|error| {
            // The operating system never reports `ErrorKind::Other`, so this kind means that `vouch` has
            // refused.
            let code = if error.kind() == ErrorKind::Other { RSL_E_STATE } else { RSL_E_IO };
            Fail::new(code, format!("{}: {error}", dir.display()))
        })
    })
}
