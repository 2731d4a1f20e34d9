//! Unpacks the compressed state of a `Replicated`, to check and measure it [V7-75].

use std::io::{self, BufReader, Read};

use rsl_core_node::replicated::SavedHead;

/// Returns the size of the service's own bytes, or `None` if this body of a checkpoint has no compressed
/// state. Fails if the stream is damaged, which the checksums of the blocks need not show.
pub(crate) fn unpacked_len(body: impl Read) -> Result<Option<u64>, String> {
    let mut body = BufReader::new(body);
    // The state of any other service has no such head.
    let Ok(head @ SavedHead { is_compressed: true, .. }) = SavedHead::load(u32::MAX, &mut body) else {
        return Ok(None);
    };
    let unpacked = head.read_state(&mut body, |state| io::copy(state, &mut io::sink()));
    unpacked.map(Some).map_err(|error| format!("the compressed state is damaged: {error}"))
}
