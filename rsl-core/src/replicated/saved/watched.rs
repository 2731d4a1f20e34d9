//! Wraps a deserializer, and reports to [`Names`] which field names a type reads or ignores. That reveals
//! saved values that a load would drop. The data passes through unchanged.
//!
//! `serde` passes control back and forth: a deserializer calls a visitor, which gets an access to the parts
//! of a value, which takes a seed for each part, which calls a deserializer again. Each of these is wrapped
//! in a [`Watched`] before it is passed on, so that the wrapper stays in place at every depth.
//!
//! The crate `serde_ignored` works in the same way, but misses all values that `serde` buffers.

use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::names::{Names, PlaceId};
use super::read::OF_SERDE_JSON;

/// What a wrapper is reading. The role decides whether a text counts as a name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Anything that has no other role.
    Value,
    /// A plain struct. Its keys are names, and it says when it ignores a value.
    Struct,
    /// The name of a field of a plain struct, or of a variant.
    Name,
    /// A key of any other map. It is data, and does not count as a name.
    Key,
    /// A key that is requested without a type. `serde` does that when it buffers the fields of a type with
    /// `tag`, `untagged` or `flatten`, so the key counts as a name.
    BufferedName,
}

/// A deserializer, a visitor, a seed, or the access to the parts of a value.
pub(super) struct Watched<'a, T> {
    inner: T,
    names: &'a mut Names,
    role: Role,
    /// The place of the value that this wrapper reads. `names.current` moves on to the parts of that value.
    place: PlaceId,
}

fn wrap<T>(inner: T, names: &mut Names, role: Role) -> Watched<'_, T> {
    Watched { inner, place: names.current, names, role }
}

/// Wraps something that reads an ordinary value.
pub(super) fn watched<T>(inner: T, names: &mut Names) -> Watched<'_, T> {
    wrap(inner, names, Role::Value)
}

impl Role {
    /// The role of something that is requested without a type.
    fn when_untyped(self) -> Role {
        if self == Role::Key { Role::BufferedName } else { self }
    }
}

/// Implements the listed methods, which have the given arguments and a visitor. Each calls the same method of
/// the inner deserializer with a wrapped visitor. The function `$visitor_role` derives the visitor's role
/// from the deserializer's.
macro_rules! forward_deserialize {
    ($visitor_role:expr => $($method:ident $(($($argument:ident: $type:ty),*))?)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($($argument: $type,)*)? visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($($argument,)*)? wrap(visitor, self.names, $visitor_role(self.role)))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Watched<'_, D> {
    type Error = D::Error;

    forward_deserialize!(Role::when_untyped => deserialize_any deserialize_identifier);
    forward_deserialize!(|_| Role::Struct => deserialize_struct(name: &'static str, fields: &'static [&'static str]));
    forward_deserialize!(std::convert::identity =>
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f64
        deserialize_bool deserialize_char deserialize_str deserialize_string deserialize_bytes
        deserialize_byte_buf deserialize_option deserialize_unit deserialize_seq deserialize_map
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(length: usize) deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    );

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.names.mark_ignored();
        self.inner.deserialize_ignored_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

/// Counts `text` if it is a name.
#[inline]
fn note_text(names: &mut Names, role: Role, text: &str) {
    let is_name = matches!(role, Role::Name | Role::BufferedName);
    // `serde_json` presents some values as a map with a private key, which is no field of the state.
    if !is_name || text.starts_with(OF_SERDE_JSON) {
        return;
    }
    names.enter_field(text);
    if role == Role::BufferedName {
        names.mark_buffered();
    }
}

/// Implements the listed methods of a visitor. `scalars` only pass the value on. `texts` also count a name.
/// `compounds` wrap the access to the parts.
macro_rules! forward_visit {
    (scalars: $($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.inner.$method(value)
        }
    )*};
    (texts: $($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, text: $type) -> Result<V::Value, E> {
            note_text(self.names, self.role, &text);
            self.inner.$method(text)
        }
    )*};
    (compounds: $($method:ident($access:ident))*) => {$(
        fn $method<A: $access<'de>>(self, parts: A) -> Result<V::Value, A::Error> {
            let value = self.inner.$method(wrap(parts, self.names, self.role));
            // Return from the last part to the value itself. After an error, stay at the part that has
            // failed, so that the message can name it.
            if value.is_ok() {
                self.names.current = self.place;
            }
            value
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Watched<'_, V> {
    type Value = V::Value;

    forward_visit!(scalars:
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128) visit_f32(f32)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128) visit_f64(f64)
        visit_bool(bool) visit_char(char) visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8])
        visit_byte_buf(Vec<u8>)
    );
    forward_visit!(texts: visit_str(&str) visit_borrowed_str(&'de str) visit_string(String));
    forward_visit!(compounds: visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess));

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(watched(from, self.names))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(watched(from, self.names))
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

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Watched<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(wrap(from, self.names, self.role))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.names.enter_item(self.place);
        self.inner.next_element_seed(watched(seed, self.names))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.names.enter_item(self.place);
        let role = if self.role == Role::Struct { Role::Name } else { Role::Key };
        self.inner.next_key_seed(wrap(seed, self.names, role))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(watched(seed, self.names))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Watched<'a, A> {
    type Error = A::Error;
    type Variant = Watched<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.names.enter_item(self.place);
        let (variant, content) = self.inner.variant_seed(wrap(seed, self.names, Role::Name))?;
        Ok((variant, watched(content, self.names)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        // `variant_seed` has counted the variant, but only a variant with content is saved as a key.
        self.names.uncount_name();
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(watched(seed, self.names))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(length, watched(visitor, self.names))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.inner.struct_variant(fields, wrap(visitor, self.names, Role::Struct))
    }
}
