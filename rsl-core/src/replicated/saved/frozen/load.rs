//! Overwrites the factory's object with a saved state [V7-60].

use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::replicated::saved::load::Loader;
use crate::replicated::saved::{JSON_DEPTH, Json, read, write};

/// The `load` of `json_state!`, which programs of release 1.2.0 rely on.
///
/// # Errors
/// When the bytes are not a saved state of this type.
pub fn load<T: Serialize + DeserializeOwned + Send>(
    state: &mut T,
    from: &mut dyn Read,
    json: &Json<T>,
) -> io::Result<()> {
    // `serde` would overwrite the items of the factory's lists in place, and their skipped fields would keep
    // stale values. A failure only leaves some lists as they are.
    let _ = catch_unwind(AssertUnwindSafe(|| {
        let mut own = Vec::new();
        write::write(state, &mut own)?;
        read::empty_lists(&own, JSON_DEPTH, state)
    }));
    Loader::in_place(state).load(from, json, &[]).map(drop)
}
