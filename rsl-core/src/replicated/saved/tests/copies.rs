//! `snapshot: copy` [V7-60].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde::ser::Error as _;

use super::*;

/// A clone of it shares its values.
#[derive(Default)]
struct Shared {
    values: Arc<Mutex<Vec<f64>>>,
    fails: AtomicBool,
}

impl Serialize for Shared {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.fails.load(Ordering::Relaxed) {
            return Err(S::Error::custom("not today"));
        }
        self.values.lock().unwrap().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Shared {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Shared, D::Error> {
        Ok(Shared { values: Arc::new(Mutex::deserialize(from)?), ..Shared::default() })
    }
}

impl Application for Shared {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, bits: u64) {
        self.values.lock().unwrap().push(f64::from_bits(bits));
    }

    crate::serde_state!(Shared, keep: [fails], removed: ["fee"], snapshot: copy);
}

#[test]
fn a_copy_has_the_bytes_and_the_digest_of_its_moment() {
    // The longer lists fill several blocks, as JSON and as CBOR.
    for (count, first) in [(0, 0.5), (50_000, 0.5), (50_000, f64::INFINITY)] {
        let mut state = Shared::default();
        state.values.lock().unwrap().extend([first].into_iter().chain((0..count).map(f64::from)));
        let expected = saved(&state);
        let (snapshot, hash) = state.snapshot_with_digest().unwrap();
        assert_eq!(hash, Some(digest(&state)));
        let mut in_pause = Vec::new();
        assert_eq!(state.save_with_digest(&mut in_pause).unwrap(), hash);
        assert!(in_pause == expected);
        state.apply(1);
        let mut bytes = Vec::new();
        snapshot(&mut bytes).unwrap();
        assert!(bytes == expected && bytes != saved(&state));
    }
}

#[test]
fn a_copy_fails_as_a_save_does() {
    let state = Shared::default();
    assert!(state.snapshot().unwrap()(&mut &mut [0; 1][..]).is_err());
    state.fails.store(true, Ordering::Relaxed);
    assert_eq!(state.snapshot().unwrap()(&mut Vec::new()).unwrap_err().to_string(), "not today");
}
