//! The arithmetic of a state's digest: the hashes of numbers, strings, lists and variants [V7-60].
//!
//! The module `digest` walks a state and combines these hashes. Digests are stored in the
//! log, so a change of any constant or formula here needs a new [`SCHEME`](super::SCHEME).

use crate::replicated::command_hash::mix;

/// The first arguments of `mix` that keep different kinds of value apart.
const VARIANT_SALT: u64 = 1;
pub(super) const UNORDERED_ELEMENT_SALT: u64 = 1;
const SOME_NULL_SALT: u64 = 2;
const FLOAT_SALT: u64 = 4;

/// The kind of JSON value that a value is written as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonKind {
    Null,
    Text,
    NumberOrBool,
    Compound,
}

/// The result of hashing one value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hashed {
    /// The hash. It is 0 for a value that is zero, empty or `None`, and for a struct of such values. The
    /// digest ignores a field whose hash is 0, so a later build may add such a field.
    pub(super) hash: u64,
    pub(super) kind: JsonKind,
}

impl Hashed {
    pub(super) const NULL: Hashed = Hashed { hash: 0, kind: JsonKind::Null };

    #[inline]
    pub(super) fn text(text: &str) -> Hashed {
        Hashed { hash: if text.is_empty() { 0 } else { text_hash(text) }, kind: JsonKind::Text }
    }

    /// An integer that fits into a byte is its own hash, so that [`ListHash`] can pack it.
    #[inline]
    pub(super) const fn integer(bits: u128) -> Hashed {
        #[expect(clippy::cast_possible_truncation, reason = "both halves count")]
        let (low, high) = (bits as u64, (bits >> 64) as u64);
        let scrambled = low.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ high.wrapping_mul(0xBF58_476D_1CE4_E5B9);
        Hashed { hash: if bits < 256 { low } else { scrambled }, kind: JsonKind::NumberOrBool }
    }

    pub(super) fn float(number: f64) -> Hashed {
        // Hash all NaNs alike, because their bit patterns differ between processors.
        let bits = if number.is_nan() { u64::MAX } else { number.to_bits() };
        Hashed { hash: if bits == 0 { 0 } else { mix(FLOAT_SALT, bits) }, kind: JsonKind::NumberOrBool }
    }

    /// A variant of an enum that has content.
    pub(super) fn variant(name: &str, content_hash: u64) -> Hashed {
        Hashed { hash: mix(VARIANT_SALT, mix(text_hash(name), content_hash)), kind: JsonKind::Compound }
    }

    /// A `Some` whose content is written as `null`, such as `Some(None)`.
    #[inline]
    pub(super) fn some_of_null(content_hash: u64) -> Hashed {
        Hashed { hash: mix(SOME_NULL_SALT, content_hash), kind: JsonKind::Null }
    }
}

/// Adds a word to a hash. This step has to be cheap, because strings and lists have many words.
#[inline]
const fn append(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(29) ^ word).wrapping_add(1).wrapping_mul(0x94D0_49BB_1331_11EB)
}

/// Hashes a string. Its 8-byte words go alternately into two hashes, so that the processor can overlap the
/// multiplications.
#[inline]
pub(super) fn text_hash(text: &str) -> u64 {
    let (words, tail) = text.as_bytes().as_chunks();
    let mut next_hash = text.len() as u64;
    let mut other_hash = 1;
    for word in words {
        next_hash = append(next_hash, u64::from_le_bytes(*word));
        std::mem::swap(&mut next_hash, &mut other_hash);
    }
    let tail_word = tail.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    mix(append(next_hash, tail_word), other_hash)
}

/// The hash of a list. Up to seven items whose hashes are below 256 are packed into one word, so that a list
/// of bytes is hashed quickly.
#[derive(Clone, Copy)]
pub(super) struct ListHash {
    hash: u64,
    /// A buffer of small items that are not yet mixed into `hash`, one byte per item. A leading 1 bit marks
    /// where the bytes begin.
    packed: u64,
}

/// The value of `ListHash::packed` that has only the leading bit.
const NOTHING_PACKED: u64 = 1;

impl ListHash {
    pub(super) const EMPTY: ListHash = ListHash { hash: 0, packed: NOTHING_PACKED };

    /// Mixes the packed items into the hash, and returns the hash.
    #[inline]
    pub(super) const fn flush(&mut self) -> u64 {
        if self.packed > NOTHING_PACKED {
            self.hash = append(self.hash, self.packed);
            self.packed = NOTHING_PACKED;
        }
        self.hash
    }

    #[inline]
    pub(super) const fn add(&mut self, item_hash: u64) {
        if item_hash >= 256 {
            self.hash = append(self.flush(), item_hash);
            return;
        }
        self.packed = self.packed << 8 | item_hash;
        let has_seven_items = self.packed >= 1 << 56;
        if has_seven_items {
            self.flush();
        }
    }
}
