//! Checks the members of a new set against the kind of its service, for `rsl restore`, `rsl recover` and
//! `rsl convert`.

use std::io::Seek as _;
use std::path::Path;

use rsl_core::types::{Decree, Node};
use rsl_core_node::replicated::TIMEKEEPING;
use rsl_core_storage::{CheckpointReader, ToolDisk};

/// Refuses a witness beside a service that cannot have one, because no full member would start [V7-72].
pub(crate) fn check_witnesses<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    is_ruled_out: impl FnOnce() -> bool,
) -> Result<(), String> {
    match nodes.into_iter().find(|node| node.is_witness()) {
        Some(witness) if is_ruled_out() => Err(format!(
            "member {} is a witness, which a set with callbacks or with a state on disk cannot have: list only \
             members that run the service (see docs/SITES.md#the-witness)",
            witness.id
        )),
        _ => Ok(()),
    }
}

/// Whether a checkpoint has the state of a service with callbacks, or points to a store. The backup of a
/// `Replicated` on disk passes, because a build may load it into memory.
pub(crate) fn rules_out_witness(checkpoint: &Path) -> bool {
    // Damage shows nothing, and the command reports it later.
    let Ok(mut state) = CheckpointReader::open(&ToolDisk::InPlace, checkpoint) else { return false };
    // The checkpoint of decree 0 has only the members.
    state.header().executed > Decree::ZERO
        && (TIMEKEEPING.of_state)(&mut state).is_none()
        && state.rewind().is_ok()
        && state.verify_rest().is_ok()
}
