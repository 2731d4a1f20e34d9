//! Encodes the set's identity into the position of a subscription. This is needed because a recovered or
//! restored set has different commands at the same positions.
//!
//! Clients store only a position's decree and index, so the identity must fit into those two numbers. The
//! position before command `k` of decree `d` is encoded as decree `d - 1`, with an index that no real batch
//! reaches:
//!
//! | bits of the index | value |
//! |---|---|
//! | 31 | 1 |
//! | 16 to 30 | a hash of the set's identity, below `0x7fff` |
//! | 0 to 15 | `k` |
//!
//! Encoded positions still ascend, and never sort after a command that the subscriber has yet to receive.

use super::Position;
use crate::types::SetId;

const HAS_SET_HASH: u32 = 1 << 31;
const INDEX_BITS: u32 = 16;
/// The number of possible hash values. The hash `0x7fff` is excluded, because it could produce the index
/// `u32::MAX`. Programs may use that index to mean the end of a decree.
const HASH_COUNT: u32 = 0x7fff;

/// A hash of the identity of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SetHash(u32);

impl SetHash {
    pub(super) fn of(set: SetId) -> SetHash {
        SetHash(u32::try_from(set.fingerprint() % u64::from(HASH_COUNT)).unwrap_or_default())
    }

    /// Encodes this hash of the set's identity into `position`. Returns the position unchanged if its numbers
    /// leave no room for the hash.
    pub(super) fn encode_into(self, position: Position) -> Position {
        let has_previous_decree = position.decree.0 > 0;
        let index_fits = position.index < 1 << INDEX_BITS;
        if !has_previous_decree || !index_fits {
            return position;
        }
        Position {
            decree: position.decree.previous(),
            index: HAS_SET_HASH | self.0 << INDEX_BITS | position.index,
        }
    }

    /// Splits `position` into the plain position and the hash of the set's identity that is encoded in it, if
    /// any.
    pub(super) fn split(position: Position) -> (Position, Option<SetHash>) {
        let hash = (position.index & !HAS_SET_HASH) >> INDEX_BITS;
        let is_encoded = position.index >= HAS_SET_HASH && hash != HASH_COUNT;
        let has_next_decree = position.decree.0 < u64::MAX;
        if !is_encoded || !has_next_decree {
            return (position, None);
        }
        (
            Position { decree: position.decree.next(), index: position.index % (1 << INDEX_BITS) },
            Some(SetHash(hash)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Decree;

    const fn at(decree: u64, index: u32) -> Position {
        Position { decree: Decree(decree), index }
    }

    /// Clients may store these numbers indefinitely, so the encoding must not change.
    #[test]
    fn a_named_position_has_fixed_numbers() {
        let history = SetHash::of("0500000000000000ffffff0000000000".parse().unwrap());
        assert_eq!(history.encode_into(at(17, 3)), at(16, 0x81fa_0003));
        assert_eq!(SetHash::split(at(16, 0x81fa_0003)), (at(17, 3), Some(history)));
    }

    #[test]
    fn named_positions_ascend_and_precede_the_next_command() {
        let plain = [at(1, 0), at(1, 1), at(1, 0xffff), at(1, 0x1_0000), at(2, 0), at(2, 7)];
        for history in [SetHash(0), SetHash(HASH_COUNT - 1)] {
            let named = plain.map(|position| history.encode_into(position));
            assert!(named.is_sorted() && named.iter().zip(plain).all(|(named, plain)| *named <= plain));
            assert_eq!(named.map(|position| SetHash::split(position).0), plain);
        }
        for plain in [at(0, 0), at(9, 0x7fff_ffff), at(9, u32::MAX), at(u64::MAX, HAS_SET_HASH)] {
            assert_eq!(SetHash::split(plain), (plain, None));
        }
    }
}
