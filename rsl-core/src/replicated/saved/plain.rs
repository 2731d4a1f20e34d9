//! Notices whether a command's decoding was *plain*: the type has asked for each value as a certain kind of
//! value, and has read no map, and no list but into a `Vec` [V7-84] [V7-89].
//!
//! A plain decoding has dropped no field. `serde` skips an unknown field by ignoring its value, and takes any
//! value into the buffer of `tag`, `untagged` and `flatten`. A set or a map may merge items. What a type's
//! own code does with a value that it has read, as with `from` or `deserialize_with`, cannot be seen here.

use serde::{Deserialize, Deserializer};

use super::watched::{Observer, Watched};

struct IsPlain(bool);

impl Observer for IsPlain {
    #[inline]
    fn mark_ignored(&mut self) {
        self.0 = false;
    }

    #[inline]
    fn mark_untyped(&mut self) {
        self.0 = false;
    }

    #[inline]
    fn mark_merging(&mut self) {
        self.0 = false;
    }
}

/// Decodes a value, and says whether that was plain.
///
/// # Errors
/// Those of `from` and of the type.
#[inline]
pub fn decode_watched<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<(T, bool), D::Error> {
    let mut is_plain = IsPlain(true);
    let value = T::deserialize(Watched::value(from, &mut is_plain))?;
    Ok((value, is_plain.0))
}
