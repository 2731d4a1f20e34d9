//! Restarts a test host on a directory, without sockets.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use migration::host_state::HostState;
use rsl_core::types::{MemberId, MemberSet, ProtocolVersion};
use rsl_core_storage::{Directory, OsDisk, RestoreSettings, Restored, Retention, restore};

/// Restarts a host on a directory, for real: torn tails are cut off, checkpoints that replayed requests ask
/// for are saved, a log is opened. The lock is free again when this returns.
///
/// # Errors
/// When the replica would not start.
pub fn restart(
    path: &Path,
    member: MemberId,
    version: ProtocolVersion,
    members: &Arc<MemberSet>,
) -> anyhow::Result<(HostState, Restored)> {
    let directory = Directory::open(Arc::new(OsDisk), path).context("the directory")?;
    let settings = RestoreSettings {
        member,
        version,
        initial_members: Some(Arc::clone(members)),
        retention: Retention::default(),
        refuse_damaged_tail: false,
        zeroes_ahead: 0,
    };
    let mut state = HostState::default();
    let restored = restore(&directory, &settings, &mut state).context("the restart")?;
    Ok((state, restored))
}
