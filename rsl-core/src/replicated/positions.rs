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

const IS_NAMED: u32 = 1 << 31;
const INDEX_BITS: u32 = 16;
/// The number of possible hash values. The hash `0x7fff` is excluded, because it could produce the index
/// `u32::MAX`. Programs may use that index to mean the end of a decree.
const HASHES: u32 = 0x7fff;

/// A hash of the identity of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct History(u32);

impl History {
    pub(super) fn of(set: SetId) -> History {
        History(u32::try_from(set.fingerprint() % u64::from(HASHES)).unwrap_or_default())
    }

    /// Encodes this hash of the set's identity into the position `at`. Returns `at` unchanged if its numbers
    /// leave no room for the hash.
    pub(super) fn name(self, at: Position) -> Position {
        if at.decree.0 == 0 || at.index >> INDEX_BITS != 0 {
            return at;
        }
        Position { decree: at.decree.previous(), index: IS_NAMED | self.0 << INDEX_BITS | at.index }
    }

    /// Splits `at` into the plain position and the hash of the set's identity that is encoded in it, if any.
    pub(super) fn split(at: Position) -> (Position, Option<History>) {
        let hash = (at.index & !IS_NAMED) >> INDEX_BITS;
        if at.index < IS_NAMED || hash == HASHES || at.decree.0 == u64::MAX {
            return (at, None);
        }
        (Position { decree: at.decree.next(), index: at.index % (1 << INDEX_BITS) }, Some(History(hash)))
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
        let history = History::of("0500000000000000ffffff0000000000".parse().unwrap());
        assert_eq!(history.name(at(17, 3)), at(16, 0x81fa_0003));
        assert_eq!(History::split(at(16, 0x81fa_0003)), (at(17, 3), Some(history)));
    }

    #[test]
    fn named_positions_ascend_and_precede_the_next_command() {
        let plain = [at(1, 0), at(1, 1), at(1, 0xffff), at(1, 0x1_0000), at(2, 0), at(2, 7)];
        for history in [History(0), History(HASHES - 1)] {
            let named = plain.map(|at| history.name(at));
            assert!(named.is_sorted() && named.iter().zip(plain).all(|(named, plain)| *named <= plain));
            assert_eq!(named.map(|at| History::split(at).0), plain);
        }
        for plain in [at(0, 0), at(9, 0x7fff_ffff), at(9, u32::MAX), at(u64::MAX, IS_NAMED)] {
            assert_eq!(History::split(plain), (plain, None));
        }
    }
}
