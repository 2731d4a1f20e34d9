//! Computes the digest of a state, and checks in the same pass whether JSON can represent the state [V7-60].
//!
//! Digests are stored in the log, so any change of the algorithm needs a new version number in
//! [`SCHEME`](super::SCHEME). In general, values with the same JSON have the same digest. The exception is
//! the order of a sequence, which is hashed only if the state stores the sequence in a standard list, such as
//! a `Vec`. Any other sequence may come from a hash table, whose order differs between processes.
//!
//! A `Serialize` implementation may also collect a hash table into a temporary `Vec`. So the pass tracks
//! which values the state itself stores, and recognizes a temporary by its address on the stack.

use std::any::type_name;
use std::cell::Cell;
use std::hint::black_box;

use serde::ser::{self, Serialize};

use super::Error;
use super::std_types::{is_list, is_map};
use crate::replicated::command_hash::{Order, mix};

/// With its feature `arbitrary_precision`, `serde_json` writes a number as a struct of this name that holds a
/// text.
const JSON_NUMBER: &str = "$serde_json::private::Number";

/// The format in which a state must be saved so that it loads correctly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    #[default]
    Json,
    /// JSON may fail to restore the state, because a map has numeric keys. If `serde` buffers that map while
    /// loading, it reads the keys as strings.
    JsonIfVerified,
    Binary,
}

/// What one pass over a state finds: its digest, the format that it needs, and its nesting depth.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Survey {
    pub(super) hash: u64,
    pub(super) form: Form,
    pub(super) depth: u32,
    /// If the traversal of the state skipped a value because it is nested too deeply, the name of the field
    /// that contains the value.
    pub(super) too_deep: Option<&'static str>,
}

impl Survey {
    #[inline(never)]
    pub(super) fn of(state: &impl Serialize, max_depth: u32) -> Result<Survey, Error> {
        // This function and `run` are never inlined, so all temporaries of the pass lie beyond this variable.
        let stack_marker = 0u8;
        let pass = Pass { stack_start: address(black_box(&stack_marker)), max_depth, found: Cell::default() };
        let hash = pass.run(state)?;
        Ok(Survey { hash, ..pass.found.get() })
    }
}

/// The context that all values of one pass share.
struct Pass {
    /// The stack address at which hashing began. A value between this address and the current stack frame is
    /// a temporary.
    stack_start: usize,
    max_depth: u32,
    /// What the pass has found so far. The hash is added at the end.
    found: Cell<Survey>,
}

fn address<T: ?Sized>(value: &T) -> usize {
    std::ptr::from_ref(value).addr()
}

/// An address beyond the stack frame of the caller.
#[inline(never)]
fn end_of_stack() -> usize {
    let stack_marker = 0u8;
    address(black_box(&stack_marker))
}

impl Pass {
    #[inline(never)]
    fn run<T: Serialize>(&self, state: &T) -> Result<u64, Error> {
        let root = Hasher {
            pass: self,
            depth: 0,
            field: "",
            type_name: "",
            is_stored: true,
            is_buffered: false,
            is_inside_some: false,
        };
        Ok(root.hash_child(state)?.hash)
    }

    fn is_temporary<T: ?Sized>(&self, value: &T) -> bool {
        // The stack may grow in either direction.
        let end = end_of_stack();
        (end.min(self.stack_start)..end.max(self.stack_start)).contains(&address(value))
    }

    /// Notes that the state needs at least this format.
    fn require_form(&self, form: Form) {
        self.found.update(|found| Survey { form: found.form.max(form), ..found });
    }
}

/// The kind of JSON value that a value is written as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Null,
    Text,
    /// A number or a boolean.
    Scalar,
    Compound,
}

#[derive(Clone, Copy, Debug)]
struct Hashed {
    /// The hash. It is 0 for a value that is zero, empty or `None`, and for a struct of such values. The
    /// digest ignores a field whose hash is 0, so a later build may add such a field.
    hash: u64,
    kind: Kind,
}

/// The first arguments of `mix` that keep different kinds of value apart. They are part of the algorithm.
const VARIANT_SALT: u64 = 1;
const UNORDERED_ITEM_SALT: u64 = 1;
const SOME_NULL_SALT: u64 = 2;
const FLOAT_SALT: u64 = 4;

const NULL: Hashed = Hashed { hash: 0, kind: Kind::Null };

/// Adds a word to a hash. This step has to be cheap, because strings and lists have many words.
#[inline]
const fn append(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(29) ^ word).wrapping_add(1).wrapping_mul(0x94D0_49BB_1331_11EB)
}

/// Hashes a string. Its 8-byte words go alternately into two hashes, so that the processor can overlap the
/// multiplications.
#[inline]
fn text_hash(text: &str) -> u64 {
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

#[inline]
fn text(text: &str) -> Hashed {
    Hashed { hash: if text.is_empty() { 0 } else { text_hash(text) }, kind: Kind::Text }
}

/// Hashes an integer. One that fits into a byte is its own hash, so that [`ListHash`] can pack it.
#[inline]
const fn integer(bits: u128) -> Hashed {
    #[expect(clippy::cast_possible_truncation, reason = "both halves count")]
    let (low, high) = (bits as u64, (bits >> 64) as u64);
    let spread = low.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ high.wrapping_mul(0xBF58_476D_1CE4_E5B9);
    Hashed { hash: if bits < 256 { low } else { spread }, kind: Kind::Scalar }
}

/// The hash of a list. Up to seven items whose hashes are below 256 are packed into one word, so that a list
/// of bytes is hashed quickly.
#[derive(Clone, Copy)]
struct ListHash {
    hash: u64,
    /// A buffer of small items that are not yet mixed into `hash`, one byte per item. A leading 1 bit marks
    /// where the bytes begin.
    packed: u64,
}

impl ListHash {
    const EMPTY: ListHash = ListHash { hash: 0, packed: 1 };

    /// Mixes the packed items into the hash, and returns the hash.
    #[inline]
    const fn flush(&mut self) -> u64 {
        if self.packed > 1 {
            self.hash = append(self.hash, self.packed);
            self.packed = 1;
        }
        self.hash
    }

    #[inline]
    const fn add(&mut self, item: u64) {
        if item >= 256 {
            self.hash = append(self.flush(), item);
            return;
        }
        self.packed = self.packed << 8 | item;
        let has_seven_items = self.packed >= 1 << 56;
        if has_seven_items {
            self.flush();
        }
    }
}

/// The serializer that hashes one value within the state.
#[derive(Clone, Copy)]
struct Hasher<'a> {
    pass: &'a Pass,
    depth: u32,
    /// The name of the nearest enclosing field.
    field: &'static str,
    /// The name of the value's type, as declared in the enclosing type.
    type_name: &'static str,
    /// Whether the value is stored in the state itself. Otherwise it may be a temporary that a `Serialize`
    /// implementation has made.
    is_stored: bool,
    /// Whether the value is inside an internally tagged enum or inside a struct with `#[serde(flatten)]`.
    /// Serde buffers such values when it deserializes them.
    is_buffered: bool,
    /// The value is directly inside a `Some`.
    is_inside_some: bool,
}

impl<'a> Hasher<'a> {
    /// Hashes a part of the current value, and finds out whether that part is stored in the state.
    fn hash_child<T: Serialize + ?Sized>(self, value: &T) -> Result<Hashed, Error> {
        // Treat a slice as a temporary. A field cannot have a slice type, so the slice comes from a
        // `Serialize` implementation, which may have just built it on the heap. A reference to a slice is
        // wider than an address.
        let is_slice = size_of::<&T>() != size_of::<usize>();
        let is_stored = self.is_stored && !is_slice && !self.pass.is_temporary(value);
        Hasher { is_stored, ..self }.hash_value(value)
    }

    /// Hashes a value, and takes `is_stored` as given. The items of a collection come here directly, because
    /// `serde` passes them through temporary references, which `hash_child` would misjudge.
    #[inline]
    fn hash_value<T: Serialize + ?Sized>(self, value: &T) -> Result<Hashed, Error> {
        if self.depth > self.pass.max_depth {
            // `deeper` has set `too_deep`, so the caller knows that the hash is incomplete.
            return Ok(NULL);
        }
        value.serialize(Hasher { type_name: type_name::<T>(), ..self })
    }

    /// The hasher for the next level of nesting. Records the depth if no other value has reached it.
    fn deeper(self) -> Hasher<'a> {
        let depth = self.depth + 1;
        let found = self.pass.found.get();
        if depth > found.depth {
            let too_deep = (depth > self.pass.max_depth).then_some(self.field);
            self.pass.found.set(Survey { depth, too_deep, ..found });
        }
        Hasher { depth, is_inside_some: false, ..self }
    }

    /// Begins a compound value. JSON wraps a variant in a map, which adds a level.
    fn begin_compound(
        self,
        variant: Option<&'static str>,
        order: Order,
    ) -> Result<CompoundDigest<'a>, Error> {
        let inner = if variant.is_some() { self.deeper().deeper() } else { self.deeper() };
        Ok(CompoundDigest {
            inner,
            variant,
            order,
            list: ListHash::EMPTY,
            sum: 0,
            key_hash: 0,
            is_key_a_field: false,
            is_standard_collection: true,
        })
    }

    fn float(self, number: f64) -> Hashed {
        if !number.is_finite() {
            self.pass.require_form(Form::Binary);
        }
        // Hash all NaNs alike, because their bit patterns differ between processors.
        let bits = if number.is_nan() { u64::MAX } else { number.to_bits() };
        Hashed { hash: if bits == 0 { 0 } else { mix(FLOAT_SALT, bits) }, kind: Kind::Scalar }
    }

    /// Hashes the number as `serde_json` would have read it without the feature `arbitrary_precision`.
    fn json_number(self, number: &str) -> Hashed {
        let fits_64_bits = |whole: i128| (i64::MIN.into()..=u64::MAX.into()).contains(&whole);
        if let Ok(whole) = number.parse::<i128>()
            && fits_64_bits(whole)
            && number != "-0"
        {
            return integer(whole.cast_unsigned());
        }
        match number.parse::<f64>() {
            Ok(float) if float.is_finite() => self.float(float),
            _ => text(number),
        }
    }
}

/// Hashes a compound value, such as a struct, a list or a map, one element at a time.
struct CompoundDigest<'a> {
    /// The hasher for the elements.
    inner: Hasher<'a>,
    /// The name of the variant, if the value is one of an enum.
    variant: Option<&'static str>,
    order: Order,
    /// The combined hash of the value's elements, if their order matters. Otherwise `sum` holds that hash.
    list: ListHash,
    sum: u64,
    /// The hash of the map key whose value comes next.
    key_hash: u64,
    /// Whether that key is the name of a field of a struct with `#[serde(flatten)]`.
    is_key_a_field: bool,
    /// Whether the value is a collection of the standard library. If such a collection is part of the state
    /// rather than a temporary (`is_stored`), so are its items.
    is_standard_collection: bool,
}

/// Combines the name of a variant with the hash of its content.
fn in_variant(variant: &str, hash: u64) -> Hashed {
    Hashed { hash: mix(VARIANT_SALT, mix(text_hash(variant), hash)), kind: Kind::Compound }
}

impl CompoundDigest<'_> {
    #[inline]
    fn add(&mut self, hash: u64) {
        if self.order == Order::Significant {
            self.list.add(hash);
        } else {
            self.sum = self.sum.wrapping_add(mix(UNORDERED_ITEM_SALT, hash));
        }
    }

    /// Hashes an item of a sequence, or a key or a value of a map.
    #[inline]
    fn hash_item(&self, item: &(impl Serialize + ?Sized)) -> Result<Hashed, Error> {
        Hasher { is_stored: self.inner.is_stored && self.is_standard_collection, ..self.inner }
            .hash_value(item)
    }

    fn add_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        // No real field can have the type `str`, so a `str` value must be the tag that `serde` adds for an
        // enum.
        self.inner.is_buffered |= type_name::<T>() == "str";
        let value =
            Hasher { field: name, ..self.inner }.hash_child(value).map_err(|error| error.in_field(name))?;
        if name == JSON_NUMBER {
            // The struct only wraps a number, so it has the hash of that number.
            self.sum = value.hash;
        } else if value.hash != 0 {
            self.add(mix(text_hash(name), value.hash));
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Hashed, Error> {
        let hash = if self.order == Order::Significant { self.list.flush() } else { self.sum };
        Ok(match self.variant {
            Some(variant) => in_variant(variant, hash),
            None => Hashed { hash, kind: Kind::Compound },
        })
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<Hashed, Error> {
            Ok(integer(i128::from(number).cast_unsigned()))
        }
    )*};
}

impl<'a> ser::Serializer for Hasher<'a> {
    type Ok = Hashed;
    type Error = Error;
    type SerializeSeq = CompoundDigest<'a>;
    type SerializeTuple = CompoundDigest<'a>;
    type SerializeTupleStruct = CompoundDigest<'a>;
    type SerializeTupleVariant = CompoundDigest<'a>;
    type SerializeMap = CompoundDigest<'a>;
    type SerializeStruct = CompoundDigest<'a>;
    type SerializeStructVariant = CompoundDigest<'a>;

    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_bool: bool);

    fn serialize_u128(self, number: u128) -> Result<Hashed, Error> {
        Ok(integer(number))
    }

    fn serialize_f32(self, number: f32) -> Result<Hashed, Error> {
        Ok(self.float(number.into()))
    }

    fn serialize_f64(self, number: f64) -> Result<Hashed, Error> {
        Ok(self.float(number))
    }

    fn serialize_char(self, letter: char) -> Result<Hashed, Error> {
        Ok(text(letter.encode_utf8(&mut [0; 4])))
    }

    fn serialize_str(self, value: &str) -> Result<Hashed, Error> {
        Ok(if self.field == JSON_NUMBER { self.json_number(value) } else { text(value) })
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Hashed, Error> {
        let mut compound = self.begin_compound(None, Order::Significant)?;
        for byte in bytes {
            compound.add(integer((*byte).into()).hash);
        }
        compound.finish()
    }

    fn serialize_none(self) -> Result<Hashed, Error> {
        Ok(NULL)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Hashed, Error> {
        // Directly nested options count towards the depth, because they too can nest without limit.
        let inner = if self.is_inside_some { self.deeper() } else { self };
        let value = Hasher { is_inside_some: true, ..inner }.hash_child(value)?;
        if value.kind != Kind::Null {
            return Ok(value);
        }
        // JSON writes `Some(x)` as `x`, so it cannot tell `Some(None)` from `None`.
        self.pass.require_form(Form::Binary);
        Ok(Hashed { hash: mix(SOME_NULL_SALT, value.hash), kind: Kind::Null })
    }

    fn serialize_unit(self) -> Result<Hashed, Error> {
        Ok(NULL)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<Hashed, Error> {
        Ok(NULL)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<Hashed, Error> {
        Ok(text(variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<Hashed, Error> {
        self.hash_child(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Hashed, Error> {
        Ok(in_variant(variant, self.deeper().hash_child(value)?.hash))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<CompoundDigest<'a>, Error> {
        let is_stored_list = self.is_stored && is_list(self.type_name);
        let order = if is_stored_list { Order::Significant } else { Order::Ignored };
        Ok(CompoundDigest { is_standard_collection: is_stored_list, ..self.begin_compound(None, order)? })
    }

    fn serialize_tuple(self, _: usize) -> Result<CompoundDigest<'a>, Error> {
        self.begin_compound(None, Order::Significant)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<CompoundDigest<'a>, Error> {
        self.begin_compound(None, Order::Significant)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundDigest<'a>, Error> {
        self.begin_compound(Some(variant), Order::Significant)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<CompoundDigest<'a>, Error> {
        Ok(CompoundDigest {
            is_standard_collection: is_map(self.type_name),
            ..self.begin_compound(None, Order::Ignored)?
        })
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<CompoundDigest<'a>, Error> {
        self.begin_compound(None, Order::Ignored)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundDigest<'a>, Error> {
        self.begin_compound(Some(variant), Order::Ignored)
    }
}

macro_rules! impl_compound {
    ($($trait:ident { $($methods:tt)* })*) => {$(
        impl ser::$trait for CompoundDigest<'_> {
            type Ok = Hashed;
            type Error = Error;

            $($methods)*

            fn end(self) -> Result<Hashed, Error> {
                self.finish()
            }
        }
    )*};
    (tuples: $($trait:ident::$method:ident),*) => {
        impl_compound!($($trait {
            fn $method<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), Error> {
                self.inner.hash_child(item).map(|item| self.add(item.hash))
            }
        })*);
    };
    (structs: $($trait:ident),*) => {
        impl_compound!($($trait {
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                self.add_field(name, value)
            }
        })*);
    };
}

impl_compound!(tuples: SerializeTuple::serialize_element, SerializeTupleStruct::serialize_field);
impl_compound!(tuples: SerializeTupleVariant::serialize_field);
impl_compound!(structs: SerializeStruct, SerializeStructVariant);
impl_compound!(SerializeSeq {
    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), Error> {
        self.hash_item(item).map(|item| self.add(item.hash))
    }
});
impl_compound!(SerializeMap {
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let key = self.hash_item(key)?;
        // `serde` passes a struct with `#[serde(flatten)]` as a map, so a `str` key is a field name.
        let is_field = type_name::<T>() == "str";
        // The keys of JSON are strings. A number survives as one only if its type is known at the load,
        // which is certain only for a standard map that `serde` does not buffer.
        match key.kind {
            Kind::Null | Kind::Compound => self.inner.pass.require_form(Form::Binary),
            Kind::Scalar if self.inner.is_buffered || !self.is_standard_collection => {
                self.inner.pass.require_form(Form::JsonIfVerified);
            }
            Kind::Scalar | Kind::Text => {}
        }
        self.inner.is_buffered |= is_field;
        self.key_hash = key.hash;
        self.is_key_a_field = is_field;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let value = if self.is_key_a_field { self.inner.hash_child(value)? } else { self.hash_item(value)? };
        let is_default_field = self.is_key_a_field && value.hash == 0;
        if !is_default_field {
            self.add(mix(self.key_hash, value.hash));
        }
        Ok(())
    }
});
