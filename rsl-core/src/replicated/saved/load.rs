//! Loads a saved state, from JSON or from CBOR [V7-60].
//!
//! The service's *factory* has created an initial object before the load. `serde_state!` replaces that object
//! with the loaded one. A saved value is *unknown* if the type of this build has no field for it, unless the
//! service has listed its name as `removed`.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Cursor, Read};

use byteorder::{LE, ReadBytesExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserializer, Serialize};

use super::names::{Names, Texts};
use super::watched::Watched;
use super::{JSON_DEPTH, Json, MAGIC, MAX_DEPTH, read, survey, with_stack};
use crate::node::replicated::note_unknown_value;

/// JSON that is shorter than this is parsed in memory. Longer JSON is streamed, because it can be four times
/// as large as its state.
const MAX_JSON_IN_MEMORY: usize = 64 << 20;

/// The beginning of a stream, which has been read already. Its memory is freed when it has been read again.
struct ReadAhead(Cursor<Vec<u8>>);

impl Read for ReadAhead {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(into)?;
        if self.0.fill_buf()?.is_empty() {
            self.0 = Cursor::default();
        }
        Ok(count)
    }
}

/// One load into a state.
#[derive(Debug)]
pub struct Loader<'a, T> {
    state: &'a mut T,
    /// The factory's object, once the loaded one has replaced it.
    factory_object: Option<T>,
    names: Names,
}

impl<'a, T: Serialize + DeserializeOwned + Send> Loader<'a, T> {
    pub(super) fn new(state: &'a mut T) -> Self {
        Loader { state, factory_object: None, names: Names::new() }
    }

    /// Reads the state.
    ///
    /// # Errors
    /// The errors of the state's `Deserialize`.
    pub fn read<'de, D: Deserializer<'de>>(&mut self, from: D) -> Result<(), D::Error> {
        let from = Watched::value(from, &mut self.names);
        let loaded = T::deserialize(from)?;
        self.factory_object = Some(std::mem::replace(self.state, loaded));
        Ok(())
    }

    /// Loads the state. Returns the saved values that have no field, and tells the member about them.
    fn load(
        &mut self,
        from: &mut dyn Read,
        json: &Json<T>,
        removed: &[&str],
    ) -> io::Result<BTreeSet<String>> {
        let unknown =
            self.read_either_format(from, json, removed).map_err(|error| self.names.locate(error))?;
        for name in &unknown {
            note_unknown_value(name);
        }
        Ok(unknown)
    }

    /// Parses the JSON in memory if it is shorter than `limit`.
    pub(super) fn read_json(&mut self, mut from: impl Read, json: &Json<T>, limit: usize) -> io::Result<()> {
        let mut bytes = Vec::new();
        let length = from.by_ref().take(limit as u64).read_to_end(&mut bytes)?;
        if length < limit {
            // A type that can only borrow its texts would otherwise load until its state has grown.
            self.names.texts = Texts::Transient;
            return (json.read_slice)(&bytes, self);
        }
        let mut whole = ReadAhead(Cursor::new(bytes)).chain(from);
        (json.read)(BufReader::new(&mut whole), self)
    }

    fn read_either_format(
        &mut self,
        from: &mut dyn Read,
        json: &Json<T>,
        removed: &[&str],
    ) -> io::Result<BTreeSet<String>> {
        let mut from = BufReader::new(from);
        // No JSON text begins with the first letter of `MAGIC`.
        let is_json = from.fill_buf()?.first() != MAGIC.first();
        if is_json {
            self.read_json(from, json, MAX_JSON_IN_MEMORY)?;
            return Ok(self.names.unknown_paths(self.state, removed));
        }

        let mut magic = [0; MAGIC.len()];
        from.read_exact(&mut magic)?;
        let depth = from.read_u32::<LE>()?;
        if magic != *MAGIC || depth > MAX_DEPTH {
            return Err(io::Error::other("the state was saved in another format, or by a later release"));
        }
        if depth <= JSON_DEPTH {
            read::read(&mut from, depth, self).map_err(io::Error::other)?;
            return Ok(self.names.unknown_paths(self.state, removed));
        }

        // A deep state is read on a thread with a larger stack. `from` cannot move to that thread, so buffer
        // the bytes.
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        let mut unknown = BTreeSet::new();
        with_stack(depth, &mut || {
            read::read(&bytes[..], depth, self)?;
            unknown = self.names.unknown_paths(self.state, removed);
            Ok(())
        })?;
        Ok(unknown)
    }
}

/// A field that keeps the factory's value: its name, and a function that swaps it between two states.
pub type Kept<T> = (&'static str, fn(&mut T, &mut T));

/// The `load` of `serde_state!`.
///
/// # Errors
/// When the bytes are not a saved state of this type, or when the load would drop a saved value.
pub fn replace<T: Serialize + DeserializeOwned + Send + Sync>(
    state: &mut T,
    from: &mut dyn Read,
    json: &Json<T>,
    kept: &[Kept<T>],
    removed: &[&str],
) -> io::Result<()> {
    let mut loader = Loader::new(state);
    let unknown = Vec::from_iter(loader.load(from, json, removed)?);
    if !unknown.is_empty() {
        return Err(io::Error::other(format!(
            "this build has no field for the saved `{}`. Give a renamed field its saved name with \
             `#[serde(rename)]`. If the name is meant to go, add `removed: {unknown:?}` to `serde_state!` \
             (see docs/SERVICES.md#types-in-rust)",
            unknown.join("`, `")
        )));
    }
    if kept.is_empty() {
        return Ok(());
    }

    // Swap the kept fields in. If that changes the digest, one of them was a saved field.
    let mut factory_object = loader.factory_object.expect("the load has succeeded");
    let digest_as_saved = survey(state)?.hash;
    for (_, swap) in kept {
        swap(state, &mut factory_object);
    }
    if survey(state)?.hash != digest_as_saved {
        let names = Vec::from_iter(kept.iter().map(|(name, _)| *name)).join(", ");
        return Err(io::Error::other(format!(
            "`keep: [{names}]` would overwrite a saved value: list only fields that have `#[serde(skip)]`"
        )));
    }
    Ok(())
}

/// Reads a value again after `error`, and adds the field at which it fails.
pub fn locate<'de, T: serde::Deserialize<'de>>(from: impl Deserializer<'de>, error: io::Error) -> io::Error {
    let mut names = Names::new();
    drop(T::deserialize(Watched::value(from, &mut names)));
    names.locate(error)
}
