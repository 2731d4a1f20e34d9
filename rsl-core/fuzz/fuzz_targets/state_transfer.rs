//! Any bytes as a state on its way from another member: only verified bytes are written, and the state counts
//! only if it is whole.

#![no_main]

use libfuzzer_sys::fuzz_target;
use rsl_core_node::files::{receive_state, send_state};
use rsl_core_protocol::wire::checksum;

fuzz_target!(|data: &[u8]| {
    let (mut rest, mut state) = (data, Vec::new());
    if receive_state(&mut rest, &mut state).is_ok() {
        assert!(data[..data.len() - rest.len()].ends_with(&checksum(&state).to_le_bytes()));
    }
    assert!(state.len() <= data.len());

    // Random bytes seldom pass a checksum, so the input is also a state, the size of its pieces, and a
    // damage.
    let Some((&[piece, low, high, bits], state)) = data.split_first_chunk() else { return };
    let mut sent = Vec::new();
    send_state(&mut sent, |into| {
        state
            .chunks(usize::from(piece) + 1)
            .try_for_each(|piece| into.write_all(piece).and_then(|()| into.flush()))
    })
    .expect("memory takes it");
    let arrives = |mut stream: &[u8]| {
        let mut received = Vec::new();
        let is_whole = receive_state(&mut stream, &mut received).is_ok();
        assert!(if is_whole { received == state } else { state.starts_with(&received) });
        is_whole
    };
    let at = usize::from(u16::from_le_bytes([low, high])) % sent.len();
    assert!(arrives(&sent) && !arrives(&sent[..at]));
    // One damaged byte of a length can move the checksum into the state, whose bytes the fuzzer chooses.
    let piece = usize::from(piece) + 1 + FRAME;
    if at % piece >= size_of::<u32>() {
        sent[at] ^= bits;
        assert_eq!(arrives(&sent), bits == 0);
    }
});

/// The length and the checksum of a piece.
const FRAME: usize = 12;
