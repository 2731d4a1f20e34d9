//! Hashes a command through its `Serialize` implementation, so that `json.rs` can check whether a command
//! survives its encoding as JSON [V7-60].
//!
//! Commands need not implement `PartialEq`, so they are compared by their hashes. The hash ignores the order
//! of the items in collections, because a decoded `HashSet` has another order. A *key* is the name of a field
//! or the key of a map. A *scalar* is a number, a string or a boolean.

use std::cell::RefCell;
use std::collections::HashSet;
use std::fmt;
use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;
use serde::ser::{self, Serialize};

/// The hash of a value, and the properties that were found while hashing it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommandHash {
    pub(super) hash: u64,
    /// Whether the value looks like a default. That is true for zero, an empty value, `None`, a variant
    /// without data, and any value that consists only of these.
    looks_default: bool,
    /// JSON writes the value as `null`.
    is_null: bool,
    /// Whether JSON would lose a part of the value, by writing it as a `null` that decodes to a different
    /// value.
    pub(super) is_lossy_in_json: bool,
}

/// The serializer that hashes a value. Each variant hashes for a different purpose.
#[derive(Clone, Copy)]
pub(super) enum CommandHasher<'a> {
    /// Hashes the whole value, to compare a command with its decoded copy. The order of the elements in
    /// collections such as `HashSet` is ignored.
    Whole,
    /// Like `Whole`, and also collects the hashed names of the fields that appear to have default values.
    CollectingDefaults(&'a RefCell<HashSet<u64>>),
    /// Like `Whole`, but ignores the value of each field whose hashed name is in this set.
    Ignoring(&'a HashSet<u64>),
    /// Collects each scalar in `found`.
    CollectingScalars { found: &'a RefCell<Vec<Scalar>>, enclosing_key: u64 },
    /// Collects the position of each field that is skipped. That is a hash of the JSON keys and the indexes
    /// in lists that lead to it.
    CollectingSkipped { found: &'a RefCell<HashSet<u64>>, position: u64 },
    /// Hashes the key of a map like the text that JSON makes of it.
    KeyAsText,
}

/// A number, string or boolean in a command.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Scalar {
    /// The hash of the nearest enclosing key.
    pub(super) key: u64,
    /// The hash of the scalar itself.
    pub(super) value: u64,
}

#[derive(Debug)]
pub(super) struct Error(String);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl ser::Error for Error {
    fn custom<T: fmt::Display>(why: T) -> Error {
        Error(why.to_string())
    }
}

/// Combines two hashes. The digest of a state also uses this function, so it must not change.
#[inline]
pub(super) fn mix(one: u64, other: u64) -> u64 {
    let sum =
        (one.rotate_left(23) ^ other).wrapping_add(0x9E37_79B9_7F4A_7C15).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let sum = (sum ^ sum >> 31).wrapping_mul(0x94D0_49BB_1331_11EB);
    sum ^ sum >> 29
}

/// Up to this length, a scalar is hashed word by word, which the compiler does in advance for a field's name.
const MAX_SHORT_SCALAR: usize = 24;

/// Hashes a scalar. `kind` is a letter for its type, so that equal bytes of different types hash differently.
#[inline]
fn scalar_hash(kind: u8, bytes: &[u8]) -> u64 {
    let start = mix(kind.into(), bytes.len() as u64);
    if bytes.len() > MAX_SHORT_SCALAR {
        return mix(start, long_hash(bytes));
    }
    let (words, tail) = bytes.as_chunks::<8>();
    let sum = words.iter().fold(start, |sum, word| mix(sum, u64::from_le_bytes(*word)));
    if tail.is_empty() {
        return sum;
    }
    // The tail counts as a little-endian word that is filled with zeroes.
    mix(sum, tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)))
}

/// It may differ between builds and processors, so it is only for comparisons within a process.
fn long_hash(bytes: &[u8]) -> u64 {
    FixedState::default().hash_one(bytes)
}

/// The hash of a key, which equals the hash of a string with the same text.
#[inline]
pub(super) fn key_hash(name: &str) -> u64 {
    scalar_hash(b's', name.as_bytes())
}

/// Apart from its caller, so that the hashing of a number stays small enough to inline.
#[cold]
fn hash_as_text(key: &dyn fmt::Display) -> u64 {
    key_hash(&key.to_string())
}

/// The constants that are mixed into a hash, so that a wrapped value does not hash like the value itself.
const UNORDERED_ELEMENT_TAG: u64 = 1;
const SOME_TAG: u64 = 2;
const UNIT_VARIANT_TAG: u64 = 3;

const NO_VARIANT: &str = "";

const NULL: CommandHash =
    CommandHash { hash: 0, looks_default: true, is_null: true, is_lossy_in_json: false };

impl<'a> CommandHasher<'a> {
    #[inline]
    fn scalar(self, hash: u64, looks_default: bool) -> Result<CommandHash, Error> {
        if let CommandHasher::CollectingScalars { found, enclosing_key } = self {
            found.borrow_mut().push(Scalar { key: enclosing_key, value: hash });
        }
        Ok(CommandHash { hash, looks_default, ..CommandHash::default() })
    }

    /// Begins a compound value. `variant` is `NO_VARIANT` unless the value is a variant of an enum.
    #[inline]
    fn begin_compound(self, variant: &str, order: Order) -> Result<CompoundHasher<'a>, Error> {
        let hashed = CommandHash {
            hash: key_hash(variant),
            looks_default: variant == NO_VARIANT,
            ..CommandHash::default()
        };
        // JSON writes the name of a variant as a key.
        let hasher = if variant == NO_VARIANT { self } else { self.inside(key_hash(variant)) };
        Ok(CompoundHasher { hasher, hashed, order, pending_key: 0, next_index: 0 })
    }

    /// The hasher for the value of `key`.
    #[inline]
    fn inside(self, key: u64) -> CommandHasher<'a> {
        match self {
            CommandHasher::CollectingScalars { found, .. } => {
                CommandHasher::CollectingScalars { found, enclosing_key: key }
            }
            _ => self.step(key),
        }
    }

    /// The hasher for the value that a hashed key or an index leads to. It differs only in its position.
    #[inline]
    fn step(self, step: u64) -> CommandHasher<'a> {
        match self {
            CommandHasher::CollectingSkipped { found, position } => {
                CommandHasher::CollectingSkipped { found, position: mix(position, step) }
            }
            _ => self,
        }
    }

    /// Hashes a scalar that is no string, but can be the key of a map.
    #[inline]
    fn possible_key(
        self,
        value: impl fmt::Display,
        hash: u64,
        looks_default: bool,
    ) -> Result<CommandHash, Error> {
        let is_key = matches!(self, CommandHasher::KeyAsText);
        self.scalar(if is_key { hash_as_text(&value) } else { hash }, looks_default)
    }
}

/// Whether the order of the elements of a compound value affects its hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Significant,
    Ignored,
}

/// Hashes a compound value, such as a struct, a list or a map, one element at a time.
pub(super) struct CompoundHasher<'a> {
    /// Hashes each element.
    hasher: CommandHasher<'a>,
    /// The combined hash of the elements so far.
    hashed: CommandHash,
    order: Order,
    /// The hash of the map key whose value comes next.
    pending_key: u64,
    next_index: u64,
}

impl CompoundHasher<'_> {
    #[inline]
    fn combine(&mut self, element: CommandHash) {
        let hashed = &mut self.hashed;
        hashed.hash = match self.order {
            Order::Significant => mix(hashed.hash, element.hash),
            Order::Ignored => hashed.hash.wrapping_add(mix(UNORDERED_ELEMENT_TAG, element.hash)),
        };
        hashed.looks_default &= element.looks_default;
        hashed.is_lossy_in_json |= element.is_lossy_in_json;
    }

    /// Adds an element of a list or a tuple. A value that has such an element never looks like a default.
    fn add_item(&mut self, item: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        self.add_wrapped(item.serialize(self.hasher.step(self.next_index))?);
        self.next_index += 1;
        Ok(())
    }

    #[inline]
    fn add_wrapped(&mut self, value: CommandHash) {
        self.combine(CommandHash { looks_default: false, ..value });
    }

    /// Hashes the value of a field or a map entry, without adding it.
    fn hash_value(&self, key: u64, value: &(impl Serialize + ?Sized)) -> Result<CommandHash, Error> {
        value.serialize(self.hasher.inside(key))
    }

    /// Adds a field or a map entry.
    #[inline]
    fn add_entry(&mut self, key: u64, value: CommandHash) {
        if let CommandHasher::CollectingDefaults(keys) = self.hasher
            && value.looks_default
        {
            keys.borrow_mut().insert(key);
        }
        let is_left_out = matches!(self.hasher, CommandHasher::Ignoring(keys) if keys.contains(&key));
        let value_hash = if is_left_out { 0 } else { value.hash };
        self.combine(CommandHash { hash: mix(key, value_hash), ..value });
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<CommandHash, Error> {
            self.possible_key(number, scalar_hash(b'i', &i128::from(number).to_le_bytes()), number == 0)
        }
    )*};
}

impl<'a> ser::Serializer for CommandHasher<'a> {
    type Ok = CommandHash;
    type Error = Error;
    type SerializeSeq = CompoundHasher<'a>;
    type SerializeTuple = CompoundHasher<'a>;
    type SerializeTupleStruct = CompoundHasher<'a>;
    type SerializeTupleVariant = CompoundHasher<'a>;
    type SerializeMap = CompoundHasher<'a>;
    type SerializeStruct = CompoundHasher<'a>;
    type SerializeStructVariant = CompoundHasher<'a>;

    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_u128(self, number: u128) -> Result<CommandHash, Error> {
        self.possible_key(number, scalar_hash(b'i', &number.to_le_bytes()), number == 0)
    }

    #[inline]
    fn serialize_bool(self, is_true: bool) -> Result<CommandHash, Error> {
        self.possible_key(is_true, scalar_hash(b'b', &[is_true.into()]), !is_true)
    }

    fn serialize_f32(self, number: f32) -> Result<CommandHash, Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<CommandHash, Error> {
        // Hash all NaNs alike, because their bit patterns differ between processors.
        let bits = if number.is_nan() { u64::MAX } else { number.to_bits() };
        let hashed = self.scalar(scalar_hash(b'f', &bits.to_le_bytes()), bits == 0)?;
        // JSON writes NaN and the infinities as `null`, which does not decode to the same number.
        let is_null = !number.is_finite();
        Ok(CommandHash { is_null, is_lossy_in_json: is_null, ..hashed })
    }

    fn serialize_char(self, letter: char) -> Result<CommandHash, Error> {
        self.serialize_str(letter.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Result<CommandHash, Error> {
        self.scalar(key_hash(text), text.is_empty())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<CommandHash, Error> {
        self.scalar(scalar_hash(b'x', bytes), bytes.is_empty())
    }

    #[inline]
    fn serialize_none(self) -> Result<CommandHash, Error> {
        Ok(NULL)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<CommandHash, Error> {
        let value = value.serialize(self)?;
        // JSON writes `Some(null)` as `null`, which decodes to `None`.
        let is_lossy_in_json = value.is_lossy_in_json || value.is_null;
        Ok(CommandHash {
            hash: mix(SOME_TAG, value.hash),
            is_null: value.is_null,
            is_lossy_in_json,
            ..CommandHash::default()
        })
    }

    fn serialize_unit(self) -> Result<CommandHash, Error> {
        Ok(NULL)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<CommandHash, Error> {
        Ok(NULL)
    }

    #[inline]
    fn serialize_unit_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
    ) -> Result<CommandHash, Error> {
        if matches!(self, CommandHasher::KeyAsText) {
            return self.serialize_str(variant);
        }
        Ok(CommandHash {
            hash: mix(UNIT_VARIANT_TAG, key_hash(variant)),
            looks_default: true,
            ..CommandHash::default()
        })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<CommandHash, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<CommandHash, Error> {
        let mut compound = self.begin_compound(variant, Order::Significant)?;
        compound.add_wrapped(value.serialize(compound.hasher)?);
        Ok(compound.hashed)
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<CompoundHasher<'a>, Error> {
        // Serde presents a `HashSet` as a sequence too, so the order cannot count for any sequence.
        self.begin_compound(NO_VARIANT, Order::Ignored)
    }

    fn serialize_tuple(self, _: usize) -> Result<CompoundHasher<'a>, Error> {
        self.begin_compound(NO_VARIANT, Order::Significant)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<CompoundHasher<'a>, Error> {
        self.begin_compound(NO_VARIANT, Order::Significant)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundHasher<'a>, Error> {
        self.begin_compound(variant, Order::Significant)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<CompoundHasher<'a>, Error> {
        self.begin_compound(NO_VARIANT, Order::Ignored)
    }

    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<CompoundHasher<'a>, Error> {
        self.begin_compound(NO_VARIANT, Order::Ignored)
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundHasher<'a>, Error> {
        self.begin_compound(variant, Order::Ignored)
    }
}

/// Implements one of serde's traits for lists and tuples, whose `$method` takes the next item.
macro_rules! impl_list {
    ($trait:ident::$method:ident) => {
        impl ser::$trait for CompoundHasher<'_> {
            type Ok = CommandHash;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), Error> {
                self.add_item(item)
            }

            fn end(self) -> Result<CommandHash, Error> {
                Ok(self.hashed)
            }
        }
    };
}

impl_list!(SerializeSeq::serialize_element);
impl_list!(SerializeTuple::serialize_element);
impl_list!(SerializeTupleStruct::serialize_field);
impl_list!(SerializeTupleVariant::serialize_field);

/// Implements one of serde's traits for values with named fields.
macro_rules! impl_struct {
    ($trait:ident) => {
        impl ser::$trait for CompoundHasher<'_> {
            type Ok = CommandHash;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), Error> {
                let key = key_hash(name);
                let value = self.hash_value(key, value)?;
                self.add_entry(key, value);
                Ok(())
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Error> {
                if let CommandHasher::CollectingSkipped { found, position } = self.hasher {
                    found.borrow_mut().insert(mix(position, key_hash(name)));
                }
                self.add_entry(key_hash(name), NULL);
                Ok(())
            }

            fn end(self) -> Result<CommandHash, Error> {
                Ok(self.hashed)
            }
        }
    };
}

impl_struct!(SerializeStruct);
impl_struct!(SerializeStructVariant);

impl ser::SerializeMap for CompoundHasher<'_> {
    type Ok = CommandHash;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let hasher = match self.hasher {
            CommandHasher::CollectingSkipped { .. } => CommandHasher::KeyAsText,
            _ => CommandHasher::Whole,
        };
        self.pending_key = key.serialize(hasher)?.hash;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let value = self.hash_value(self.pending_key, value)?;
        self.add_entry(self.pending_key, value);
        // Unlike a struct, a map looks like a default only if it is empty.
        self.hashed.looks_default = false;
        Ok(())
    }

    fn end(self) -> Result<CommandHash, Error> {
        Ok(self.hashed)
    }
}
