//! How far the state of a service has been checked against the digests in the log [V7-58].

use bytes::BytesMut;

use super::DecodeError;
use super::codec::Reader;
use super::parcel::Field;

/// How far a member's state has been checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Checked {
    /// The application offers no digest.
    NoDigest = 0,
    /// No digest in the log can check this state, for example because the other builds compute theirs
    /// differently.
    NotComparable = 1,
    /// The state has yet to match a digest in the log. This includes a state whose digest function fails.
    Unchecked = 2,
    /// The state has matched a digest in the log, or nothing has been put into it yet.
    Matched = 3,
    /// The state differs from a digest in the log.
    Contradicted = 4,
}

impl Checked {
    /// Whether the set may rely on the state, because it has passed the check or there can be none.
    #[must_use]
    pub const fn counts(self) -> bool {
        match self {
            Checked::NoDigest | Checked::NotComparable | Checked::Matched => true,
            Checked::Unchecked | Checked::Contradicted => false,
        }
    }
}

impl Field for Checked {
    fn size(&self) -> usize {
        size_of::<u64>()
    }

    fn put(&self, out: &mut BytesMut) {
        (*self as u64).put(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match u64::read(from)? {
            0 => Checked::NoDigest,
            1 => Checked::NotComparable,
            3 => Checked::Matched,
            4 => Checked::Contradicted,
            // An unknown value comes from a later release. To be safe, the set does not rely on that state.
            _ => Checked::Unchecked,
        })
    }
}
