//! Watches a type being read, and reports to an [`Observer`] each field name that is read and each value that
//! is ignored. The observer can then tell which values were dropped. The data passes through unchanged.
//!
//! `serde` reads a value in four steps, each through its own trait:
//!
//! 1. The type asks the *deserializer* for the kind of value that it expects.
//! 2. The deserializer passes what it finds to the type's *visitor*.
//! 3. For a list, a map or an enum, the visitor gets an *access*, from which it requests part after part.
//! 4. Each request carries a *seed*, which gets the deserializer of that part and begins again at step 1.
//!
//! [`Watched`] implements all these traits. Each method wraps the object of the next step before it forwards
//! the call, so the observer stays in place at every depth.
//!
//! For a type with `tag`, `untagged` or `flatten`, `serde` first copies the whole value into a *buffer*, and
//! builds the type from there, unobserved. The crate `serde_ignored` misses all such values. Here, at least
//! the names that enter the buffer are reported.

use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::names::{PlaceId, Texts};
use super::read::SERDE_JSON_PRIVATE_PREFIX;

/// What a [`Watched`] reports to. [`Names`](super::names::Names) explains the places.
pub(super) trait Observer {
    /// The place that is being read.
    fn current(&self) -> PlaceId {
        0
    }
    fn return_to(&mut self, _: PlaceId) {}
    fn enter_item(&mut self, _parent: PlaceId) {}
    fn enter_field(&mut self, _name: &str) {}
    fn uncount_name(&mut self) {}
    fn mark_buffered(&mut self) {}
    /// The type skips the current value.
    fn mark_ignored(&mut self);
    /// The type takes the current value whatever it is, so what becomes of its parts cannot be seen.
    fn mark_untyped(&mut self) {}
    /// The type reads a list or a map, and may keep fewer items than it gets.
    fn mark_merging(&mut self) {}
    fn texts(&self) -> Texts {
        Texts::AsGiven
    }
}

/// What a wrapper is reading. The role decides whether a text counts as a name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Anything that has no other role. A text is data.
    Value,
    /// A struct that is not buffered. Its keys get the role `Name`.
    Struct,
    /// The name of a field of such a struct, or of a variant.
    Name,
    /// A key of a map. A text is data.
    MapKey,
    /// A key that `serde` copies into its buffer. It may be the name of a field, so it counts as one.
    BufferedKey,
}

/// Wraps a deserializer, a visitor, an access or a seed.
pub(super) struct Watched<'a, T, O> {
    inner: T,
    observer: &'a mut O,
    role: Role,
    /// Where the value that this wrapper reads is. In contrast, the observer's current place moves
    /// on to the parts of that value.
    place: PlaceId,
}

impl<'a, T, O: Observer> Watched<'a, T, O> {
    fn new(inner: T, observer: &'a mut O, role: Role) -> Self {
        Watched { inner, place: observer.current(), observer, role }
    }

    /// Wraps something that reads an ordinary value.
    pub(super) fn value(inner: T, observer: &'a mut O) -> Self {
        Watched::new(inner, observer, Role::Value)
    }

    /// The role of a visitor that asks for no particular type. A real map knows the type of its keys, so such
    /// a request for a key comes from serde's buffer.
    fn role_of_untyped_request(&self) -> Role {
        if self.role == Role::MapKey { Role::BufferedKey } else { self.role }
    }

    /// Reports `text` to the observer if the role makes it a name.
    #[inline]
    fn report_if_name(&mut self, text: &str) {
        let is_name = matches!(self.role, Role::Name | Role::BufferedKey);
        // `serde_json` presents some values as a map with a private key, which is no field of the state.
        if !is_name || text.starts_with(SERDE_JSON_PRIVATE_PREFIX) {
            return;
        }
        self.observer.enter_field(text);
        if self.role == Role::BufferedKey {
            self.observer.mark_buffered();
        }
    }
}

/// Implements the listed methods of a deserializer. Each takes the listed arguments and a visitor, and calls
/// the same method of the inner deserializer. The visitor inherits the role.
macro_rules! forward_deserialize {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($argument,)* Watched::new(visitor, self.observer, self.role))
        }
    )*};
}

impl<'de, D: Deserializer<'de>, O: Observer> Deserializer<'de> for Watched<'_, D, O> {
    type Error = D::Error;

    forward_deserialize! {
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_f32() deserialize_f64() deserialize_bool() deserialize_char()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit()
        deserialize_unit_struct(name: &'static str)
        deserialize_tuple(length: usize)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        // `serde` does not tell a set from a list. If the compiler spells this name otherwise, a `Vec` is
        // merely checked like a set.
        if !std::any::type_name::<V::Value>().starts_with("alloc::vec::Vec<") {
            self.observer.mark_merging();
        }
        self.inner.deserialize_seq(Watched::new(visitor, self.observer, self.role))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.observer.mark_merging();
        self.inner.deserialize_map(Watched::new(visitor, self.observer, self.role))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_struct(name, fields, Watched::new(visitor, self.observer, Role::Struct))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        // This is how a `RawValue` asks for its text.
        if name.starts_with(SERDE_JSON_PRIVATE_PREFIX) {
            self.observer.mark_untyped();
        }
        self.inner.deserialize_newtype_struct(name, Watched::new(visitor, self.observer, self.role))
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.observer.mark_untyped();
        let role = self.role_of_untyped_request();
        self.inner.deserialize_any(Watched::new(visitor, self.observer, role))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let role = self.role_of_untyped_request();
        self.inner.deserialize_identifier(Watched::new(visitor, self.observer, role))
    }

    /// A struct calls this to skip a value for which it has no field.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.observer.mark_ignored();
        self.inner.deserialize_ignored_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

/// Implements the listed methods of a visitor, which only pass their value on.
macro_rules! visit_scalars {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.inner.$method(value)
        }
    )*};
}

/// Implements the listed methods of a visitor, which get a text that may be a name.
macro_rules! visit_texts {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(mut self, text: $type) -> Result<V::Value, E> {
            self.report_if_name(&text);
            self.inner.$method(text)
        }
    )*};
}

/// Implements the listed methods of a visitor, which get an access with the given trait.
macro_rules! visit_compounds {
    ($($method:ident($trait:ident))*) => {$(
        fn $method<A: $trait<'de>>(self, access: A) -> Result<V::Value, A::Error> {
            let result = self.inner.$method(Watched::new(access, self.observer, self.role));
            // Return from the last part to the value itself. After an error, stay at the part that has
            // failed, so that the message can name it.
            if result.is_ok() {
                self.observer.return_to(self.place);
            }
            result
        }
    )*};
}

impl<'de, V: Visitor<'de>, O: Observer> Visitor<'de> for Watched<'_, V, O> {
    type Value = V::Value;

    visit_scalars! {
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128) visit_f32(f32)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128) visit_f64(f64)
        visit_bool(bool) visit_char(char) visit_bytes(&[u8]) visit_byte_buf(Vec<u8>)
    }
    visit_texts! { visit_str(&str) visit_string(String) }
    visit_compounds! { visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess) }

    fn visit_borrowed_str<E: Error>(mut self, text: &'de str) -> Result<V::Value, E> {
        self.report_if_name(text);
        match self.observer.texts() {
            Texts::AsGiven => self.inner.visit_borrowed_str(text),
            Texts::Transient => self.inner.visit_str(text),
        }
    }

    fn visit_borrowed_bytes<E: Error>(self, bytes: &'de [u8]) -> Result<V::Value, E> {
        match self.observer.texts() {
            Texts::AsGiven => self.inner.visit_borrowed_bytes(bytes),
            Texts::Transient => self.inner.visit_bytes(bytes),
        }
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(Watched::value(from, self.observer))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(Watched::value(from, self.observer))
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }
}

impl<'de, S: DeserializeSeed<'de>, O: Observer> DeserializeSeed<'de> for Watched<'_, S, O> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(Watched::new(from, self.observer, self.role))
    }
}

impl<'de, A: SeqAccess<'de>, O: Observer> SeqAccess<'de> for Watched<'_, A, O> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.observer.enter_item(self.place);
        self.inner.next_element_seed(Watched::value(seed, self.observer))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>, O: Observer> MapAccess<'de> for Watched<'_, A, O> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        // The entry counts as an item, until `report_if_name` finds that its key is a name.
        self.observer.enter_item(self.place);
        let role = if self.role == Role::Struct { Role::Name } else { Role::MapKey };
        self.inner.next_key_seed(Watched::new(seed, self.observer, role))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(Watched::value(seed, self.observer))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>, O: Observer> EnumAccess<'de> for Watched<'a, A, O> {
    type Error = A::Error;
    type Variant = Watched<'a, A::Variant, O>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.observer.enter_item(self.place);
        let (variant, content) = self.inner.variant_seed(Watched::new(seed, self.observer, Role::Name))?;
        Ok((variant, Watched::value(content, self.observer)))
    }
}

impl<'de, A: VariantAccess<'de>, O: Observer> VariantAccess<'de> for Watched<'_, A, O> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        // `variant_seed` has counted the variant's name. But `Names` compares keys, and a variant without
        // content is saved as a text, not as a key.
        self.observer.uncount_name();
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(Watched::value(seed, self.observer))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(length, Watched::value(visitor, self.observer))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.inner.struct_variant(fields, Watched::new(visitor, self.observer, Role::Struct))
    }
}
