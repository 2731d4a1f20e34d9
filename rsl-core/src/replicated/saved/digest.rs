//! Computes the digest of a state: a hash that the members compare to detect that their states differ. The
//! same pass finds how deeply the state is nested, and whether JSON can represent it [V7-60].
//!
//! The pass is a `serde` serializer that returns a hash for each value. In general, values with the same JSON
//! have the same hash. The difficulty is the order of a sequence. It matters in a `Vec`, but it differs
//! between processes in a hash table, and `serde` presents both alike. A `Serialize` implementation may even
//! collect a hash table into a `Vec` first.
//!
//! So this file distinguishes a *stored* value, which is part of the state, from a *temporary*, which a
//! `Serialize` implementation has made. It recognizes a temporary by its address on the stack. The order of a
//! sequence is hashed only if the sequence is stored, and is a standard list such as a `Vec`.
//!
//! Digests are stored in the log, so any change of the algorithm needs a new [`SCHEME`](super::SCHEME).

use std::any::type_name;
use std::cell::Cell;
use std::hint::black_box;

use serde::ser::{self, Serialize};

use super::Error;
use super::hashes::{Hashed, JsonKind, ListHash, UNORDERED_ELEMENT_SALT, text_hash};
use super::std_types::{is_list, is_map};
use crate::replicated::command_hash::{Order, mix};

/// With its feature `arbitrary_precision`, `serde_json` writes a number as a struct with one field. That
/// field has this name, and holds the number as a text.
const JSON_NUMBER_FIELD: &str = "$serde_json::private::Number";

/// The format in which a state must be saved so that it loads correctly. If its values need different
/// formats, the one that is listed last here wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    #[default]
    Json,
    /// JSON may fail to restore the state, because a map has numeric keys. If `serde` buffers that map while
    /// loading, it reads the keys as strings. So the save first tries to parse its own JSON.
    JsonIfVerified,
    Cbor,
}

/// What one pass over a state finds: its digest, the format that it needs, and its nesting depth.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Survey {
    pub(super) hash: u64,
    pub(super) format: Format,
    pub(super) depth: u32,
    /// The field that contains a value beyond the maximum depth, if there is one. The pass has skipped that
    /// value, so the hash is incomplete.
    pub(super) too_deep_field: Option<&'static str>,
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
            field_name: "",
            type_name: "",
            is_stored: true,
            is_buffered: false,
            is_inside_some: false,
        };
        Ok(root.hash_checking_address(state)?.hash)
    }

    fn is_temporary<T: ?Sized>(&self, value: &T) -> bool {
        // The stack may grow in either direction.
        let stack_end = end_of_stack();
        let frames_of_pass = stack_end.min(self.stack_start)..stack_end.max(self.stack_start);
        frames_of_pass.contains(&address(value))
    }

    /// Notes that the state needs at least this format.
    fn require_format(&self, format: Format) {
        self.found.update(|found| Survey { format: found.format.max(format), ..found });
    }
}

/// The serializer that hashes one value within the state.
#[derive(Clone, Copy)]
struct Hasher<'a> {
    pass: &'a Pass,
    depth: u32,
    /// The name of the nearest enclosing field.
    field_name: &'static str,
    /// The name of the value's type, as declared in the enclosing type.
    type_name: &'static str,
    /// Whether the value is known to be stored in the state. If not, it may be a temporary, or a part of one.
    is_stored: bool,
    /// Whether the value is inside an internally tagged enum or inside a struct with `#[serde(flatten)]`.
    /// A load copies such a value into an untyped buffer first, in which a map's keys stay strings.
    is_buffered: bool,
    /// The value is directly inside a `Some`.
    is_inside_some: bool,
}

impl<'a> Hasher<'a> {
    /// Hashes a part of the current value. The part counts as stored if the current value does, unless its
    /// address shows that it is a temporary.
    fn hash_checking_address<T: Serialize + ?Sized>(self, value: &T) -> Result<Hashed, Error> {
        // Treat a slice as a temporary. A field cannot have a slice type, so the slice comes from a
        // `Serialize` implementation, which may have just built it on the heap. A reference to a slice is
        // wider than an address.
        let is_slice = size_of::<&T>() != size_of::<usize>();
        let is_stored = self.is_stored && !is_slice && !self.pass.is_temporary(value);
        Hasher { is_stored, ..self }.hash(value)
    }

    /// Hashes a value, and takes `is_stored` as given. The items of a collection come here directly, because
    /// `serde` passes them through references on the stack, which would make them look like temporaries.
    #[inline]
    fn hash<T: Serialize + ?Sized>(self, value: &T) -> Result<Hashed, Error> {
        if self.depth > self.pass.max_depth {
            // `one_level_deeper` has set `too_deep_field`, so the caller knows that the hash is incomplete.
            return Ok(Hashed::NULL);
        }
        value.serialize(Hasher { type_name: type_name::<T>(), ..self })
    }

    /// The hasher for the next level of nesting. Records the depth if no other value has reached it.
    fn one_level_deeper(self) -> Hasher<'a> {
        let depth = self.depth + 1;
        let found = self.pass.found.get();
        if depth > found.depth {
            let too_deep_field = if depth > self.pass.max_depth { Some(self.field_name) } else { None };
            self.pass.found.set(Survey { depth, too_deep_field, ..found });
        }
        Hasher { depth, is_inside_some: false, ..self }
    }

    fn begin_compound(self, order: Order) -> CompoundHasher<'a> {
        CompoundHasher {
            element_hasher: self.one_level_deeper(),
            variant: None,
            order,
            ordered_hash: ListHash::EMPTY,
            unordered_hash: 0,
        }
    }

    /// Begins a variant that has several fields. JSON wraps a variant in a map, which adds a level.
    fn begin_variant(self, variant: &'static str, order: Order) -> CompoundHasher<'a> {
        CompoundHasher { variant: Some(variant), ..self.one_level_deeper().begin_compound(order) }
    }

    fn hash_float(self, number: f64) -> Hashed {
        // JSON writes NaN and the infinities as `null`.
        if !number.is_finite() {
            self.pass.require_format(Format::Cbor);
        }
        Hashed::float(number)
    }

    /// Hashes the number as `serde_json` would have read it without the feature `arbitrary_precision`. It
    /// would have read `-0`, and any whole number of more than 64 bits, as a float.
    fn hash_json_number(self, number: &str) -> Hashed {
        let fits_64_bits = |whole: i128| (i64::MIN.into()..=u64::MAX.into()).contains(&whole);
        if let Ok(whole) = number.parse::<i128>()
            && fits_64_bits(whole)
            && number != "-0"
        {
            return Hashed::integer(whole.cast_unsigned());
        }
        match number.parse::<f64>() {
            Ok(float) if float.is_finite() => self.hash_float(float),
            _ => Hashed::text(number),
        }
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<Hashed, Error> {
            Ok(Hashed::integer(i128::from(number).cast_unsigned()))
        }
    )*};
}

impl<'a> ser::Serializer for Hasher<'a> {
    type Ok = Hashed;
    type Error = Error;
    type SerializeSeq = CompoundHasher<'a>;
    type SerializeTuple = CompoundHasher<'a>;
    type SerializeTupleStruct = CompoundHasher<'a>;
    type SerializeTupleVariant = CompoundHasher<'a>;
    type SerializeMap = MapHasher<'a>;
    type SerializeStruct = CompoundHasher<'a>;
    type SerializeStructVariant = CompoundHasher<'a>;

    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_bool: bool);

    fn serialize_u128(self, number: u128) -> Result<Hashed, Error> {
        Ok(Hashed::integer(number))
    }

    fn serialize_f32(self, number: f32) -> Result<Hashed, Error> {
        Ok(self.hash_float(number.into()))
    }

    fn serialize_f64(self, number: f64) -> Result<Hashed, Error> {
        Ok(self.hash_float(number))
    }

    fn serialize_char(self, letter: char) -> Result<Hashed, Error> {
        Ok(Hashed::text(letter.encode_utf8(&mut [0; 4])))
    }

    fn serialize_str(self, value: &str) -> Result<Hashed, Error> {
        Ok(if self.field_name == JSON_NUMBER_FIELD {
            self.hash_json_number(value)
        } else {
            Hashed::text(value)
        })
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Hashed, Error> {
        let mut compound = self.begin_compound(Order::Significant);
        for byte in bytes {
            compound.add(Hashed::integer((*byte).into()).hash);
        }
        Ok(compound.finish())
    }

    fn serialize_none(self) -> Result<Hashed, Error> {
        Ok(Hashed::NULL)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Hashed, Error> {
        // Directly nested options count towards the depth, because they too can nest without limit.
        let hasher = if self.is_inside_some { self.one_level_deeper() } else { self };
        let content = Hasher { is_inside_some: true, ..hasher }.hash_checking_address(value)?;
        if content.kind != JsonKind::Null {
            return Ok(content);
        }
        // JSON writes `Some(x)` as `x`, so it cannot tell `Some(None)` from `None`.
        self.pass.require_format(Format::Cbor);
        Ok(Hashed::some_of_null(content.hash))
    }

    fn serialize_unit(self) -> Result<Hashed, Error> {
        Ok(Hashed::NULL)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<Hashed, Error> {
        Ok(Hashed::NULL)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<Hashed, Error> {
        Ok(Hashed::text(variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<Hashed, Error> {
        self.hash_checking_address(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Hashed, Error> {
        let content = self.one_level_deeper().hash_checking_address(value)?;
        Ok(Hashed::variant(variant, content.hash))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<CompoundHasher<'a>, Error> {
        let is_stored_list = self.is_stored && is_list(self.type_name);
        let order = if is_stored_list { Order::Significant } else { Order::Ignored };
        // Any other sequence may produce its items on the fly, so they do not count as stored.
        Ok(Hasher { is_stored: is_stored_list, ..self }.begin_compound(order))
    }

    fn serialize_tuple(self, _: usize) -> Result<CompoundHasher<'a>, Error> {
        Ok(self.begin_compound(Order::Significant))
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<CompoundHasher<'a>, Error> {
        Ok(self.begin_compound(Order::Significant))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundHasher<'a>, Error> {
        Ok(self.begin_variant(variant, Order::Significant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<MapHasher<'a>, Error> {
        Ok(MapHasher {
            entries: self.begin_compound(Order::Ignored),
            is_standard_map: is_map(self.type_name),
            key_hash: 0,
            is_key_a_field_name: false,
        })
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<CompoundHasher<'a>, Error> {
        Ok(self.begin_compound(Order::Ignored))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundHasher<'a>, Error> {
        Ok(self.begin_variant(variant, Order::Ignored))
    }
}

/// Hashes a compound value, such as a struct, a tuple or a list, one element at a time.
struct CompoundHasher<'a> {
    element_hasher: Hasher<'a>,
    /// The name of the variant, if the value is one of an enum.
    variant: Option<&'static str>,
    /// Selects which of the two following fields collects the hashes of the elements.
    order: Order,
    ordered_hash: ListHash,
    /// A sum, which is the same for any order.
    unordered_hash: u64,
}

impl CompoundHasher<'_> {
    #[inline]
    fn add(&mut self, hash: u64) {
        if self.order == Order::Significant {
            self.ordered_hash.add(hash);
        } else {
            self.unordered_hash = self.unordered_hash.wrapping_add(mix(UNORDERED_ELEMENT_SALT, hash));
        }
    }

    fn add_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        // No real field can have the type `str`, so such a value is the tag that `serde` adds to an
        // internally tagged enum.
        let is_enum_tag = type_name::<T>() == "str";
        self.element_hasher.is_buffered |= is_enum_tag;

        let hasher = Hasher { field_name: name, ..self.element_hasher };
        let hash = hasher.hash_checking_address(value).map_err(|error| error.in_field(name))?.hash;
        // A field that is zero, empty or `None` is left out, so that a later build may add such a field.
        let is_default = hash == 0;
        if name == JSON_NUMBER_FIELD {
            // The struct only wraps a number, so it has the hash of that number.
            self.unordered_hash = hash;
        } else if !is_default {
            self.add(mix(text_hash(name), hash));
        }
        Ok(())
    }

    fn finish(mut self) -> Hashed {
        let hash =
            if self.order == Order::Significant { self.ordered_hash.flush() } else { self.unordered_hash };
        match self.variant {
            Some(variant) => Hashed::variant(variant, hash),
            None => Hashed { hash, kind: JsonKind::Compound },
        }
    }
}

impl ser::SerializeSeq for CompoundHasher<'_> {
    type Ok = Hashed;
    type Error = Error;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), Error> {
        let item = self.element_hasher.hash(item)?;
        self.add(item.hash);
        Ok(())
    }

    fn end(self) -> Result<Hashed, Error> {
        Ok(self.finish())
    }
}

/// Implements one of serde's traits for tuples, whose `$method` takes the next element.
macro_rules! impl_tuple {
    ($trait:ident::$method:ident) => {
        impl ser::$trait for CompoundHasher<'_> {
            type Ok = Hashed;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Error> {
                let element = self.element_hasher.hash_checking_address(element)?;
                self.add(element.hash);
                Ok(())
            }

            fn end(self) -> Result<Hashed, Error> {
                Ok(self.finish())
            }
        }
    };
}

impl_tuple!(SerializeTuple::serialize_element);
impl_tuple!(SerializeTupleStruct::serialize_field);
impl_tuple!(SerializeTupleVariant::serialize_field);

/// Implements one of serde's traits for values with named fields.
macro_rules! impl_struct {
    ($trait:ident) => {
        impl ser::$trait for CompoundHasher<'_> {
            type Ok = Hashed;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), Error> {
                self.add_field(name, value)
            }

            fn end(self) -> Result<Hashed, Error> {
                Ok(self.finish())
            }
        }
    };
}

impl_struct!(SerializeStruct);
impl_struct!(SerializeStructVariant);

/// Hashes a map, or a struct with `#[serde(flatten)]`, which `serde` presents as a map.
struct MapHasher<'a> {
    entries: CompoundHasher<'a>,
    /// Whether the value is a `HashMap` or a `BTreeMap`.
    is_standard_map: bool,
    /// The hash of the key whose value comes next.
    key_hash: u64,
    /// Whether that key is the name of a field of a struct with `#[serde(flatten)]`.
    is_key_a_field_name: bool,
}

impl MapHasher<'_> {
    #[inline]
    fn hash_key_or_value(&self, value: &(impl Serialize + ?Sized)) -> Result<Hashed, Error> {
        let hasher = self.entries.element_hasher;
        // Any other map may produce its entries on the fly, so they do not count as stored.
        let is_stored = hasher.is_stored && self.is_standard_map;
        Hasher { is_stored, ..hasher }.hash(value)
    }

    /// Notes which format a key of this kind needs. The keys of JSON are strings.
    #[inline]
    fn require_format_for_key(&self, kind: JsonKind) {
        let hasher = &self.entries.element_hasher;
        // A load turns the string back into a number only if it knows the type of the key.
        let load_knows_key_type = self.is_standard_map && !hasher.is_buffered;
        match kind {
            JsonKind::Text => {}
            JsonKind::NumberOrBool if load_knows_key_type => {}
            JsonKind::NumberOrBool => hasher.pass.require_format(Format::JsonIfVerified),
            JsonKind::Null | JsonKind::Compound => hasher.pass.require_format(Format::Cbor),
        }
    }
}

impl ser::SerializeMap for MapHasher<'_> {
    type Ok = Hashed;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let key = self.hash_key_or_value(key)?;
        self.require_format_for_key(key.kind);
        self.key_hash = key.hash;

        // No real map can have keys of the type `str`, so this is a struct with `#[serde(flatten)]`.
        self.is_key_a_field_name = type_name::<T>() == "str";
        self.entries.element_hasher.is_buffered |= self.is_key_a_field_name;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let value = if self.is_key_a_field_name {
            self.entries.element_hasher.hash_checking_address(value)?
        } else {
            self.hash_key_or_value(value)?
        };
        // As in `add_field`, a field that is zero, empty or `None` is left out. A map's entry always counts.
        let is_default_field = self.is_key_a_field_name && value.hash == 0;
        if !is_default_field {
            self.entries.add(mix(self.key_hash, value.hash));
        }
        Ok(())
    }

    fn end(self) -> Result<Hashed, Error> {
        Ok(self.entries.finish())
    }
}
