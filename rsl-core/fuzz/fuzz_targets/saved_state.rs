//! Any bytes as a state that `serde_state!` has saved, in JSON or CBOR: the memory of a load is bounded by
//! the input, and what is loaded survives a save and another load.

#![no_main]

use std::io;

use libfuzzer_sys::fuzz_target;
use peak_alloc::PeakAlloc;
use rsl_core::replicated::{Application, StateDigest};
use rsl_core_fuzz::state::State;

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

/// A load has buffers.
const FIXED_MEMORY: usize = 256 << 10;
/// Two bytes can be a whole state among the children, or a new name that the load notes.
const MEMORY_PER_BYTE: usize = 1 << 10;

fuzz_target!(|data: &[u8]| {
    let mut state = State::for_cbor();
    if load_in_bounded_memory(&mut state, data).is_err() {
        return;
    }

    let mut saved = Vec::new();
    state.save(&mut saved).expect("what was loaded can be saved");
    let mut again = State::default();
    load_in_bounded_memory(&mut again, &saved).expect("what was saved loads");
    assert_same(&again, &state);

    assert!(again.load(&mut &saved[..saved.len() - 1]).is_err(), "a state that ends early is an error");
    saved.push(0);
    assert!(again.load(&mut &saved[..]).is_err(), "a further byte is an error");
});

fn load_in_bounded_memory(state: &mut impl Application, mut bytes: &[u8]) -> io::Result<()> {
    let limit = HEAP.current_usage() + FIXED_MEMORY + MEMORY_PER_BYTE * bytes.len();
    HEAP.reset_peak_usage();
    let result = state.load(&mut bytes);
    assert!(HEAP.peak_usage() <= limit, "a length reserves no memory for bytes that are not there");
    result
}

/// The printed forms are compared, because NaN equals nothing.
fn assert_same(one: &State, other: &State) {
    assert_eq!(format!("{one:?}"), format!("{other:?}"));
    assert_eq!(one.digest().expect("it has a digest"), other.digest().expect("it has a digest"));
}
