//! The `load` of the deprecated `json_state!`. It overwrites the fields of the object that the service's
//! factory has created, whereas `serde_state!` replaces that object [V7-60].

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
    // Empty the object's lists first. Otherwise `serde` would overwrite their items in place, and the items'
    // skipped fields would keep stale values. A failure only leaves some lists as they are.
    let _ = catch_unwind(AssertUnwindSafe(|| {
        let mut own = Vec::new();
        write::write(state, &mut own)?;
        read::empty_lists(&own, JSON_DEPTH, state)
    }));
    Loader::in_place(state).load(from, json, &[]).map(drop)
}
