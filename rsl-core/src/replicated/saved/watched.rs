//! Wraps a deserializer, and reports to [`Names`] which field names a type reads or ignores. That reveals
//! saved values that a load would drop. The data passes through unchanged.
//!
//! The crate `serde_ignored` works in the same way, but misses all values that `serde` buffers.

use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::names::{Names, PlaceId};
use super::read::OF_SERDE_JSON;

/// What is being read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Value,
    /// A struct, which says when it ignores a value.
    Struct,
    /// The name of a field of such a struct, or of a variant.
    Name,
    /// A key of any other map.
    Key,
    /// A key for which the type asks without knowing its type, as it does to fill a buffer.
    BufferedName,
}

/// A deserializer, a visitor, a seed, or the access to the parts of a value.
pub(super) struct Watched<'a, T> {
    inner: T,
    names: &'a mut Names,
    role: Role,
    /// The place at which this wrapper was made.
    place: PlaceId,
}

fn wrap<T>(inner: T, names: &mut Names, role: Role) -> Watched<'_, T> {
    Watched { inner, place: names.current, names, role }
}

pub(super) fn watched<D>(deserializer: D, names: &mut Names) -> Watched<'_, D> {
    wrap(deserializer, names, Role::Value)
}

impl Role {
    fn untyped(self) -> Role {
        if self == Role::Key { Role::BufferedName } else { self }
    }
}

/// Forwards each method with a wrapped visitor. `$role` derives the visitor's role from the current one.
macro_rules! deserialize {
    ($role:expr => $($method:ident $(($($argument:ident: $type:ty),*))?)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($($argument: $type,)*)? visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($($argument,)*)? wrap(visitor, self.names, $role(self.role)))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Watched<'_, D> {
    type Error = D::Error;

    deserialize!(Role::untyped => deserialize_any deserialize_identifier);
    deserialize!(|_| Role::Struct => deserialize_struct(name: &'static str, fields: &'static [&'static str]));
    deserialize!(std::convert::identity =>
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f64
        deserialize_bool deserialize_char deserialize_str deserialize_string deserialize_bytes
        deserialize_byte_buf deserialize_option deserialize_unit deserialize_seq deserialize_map
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(length: usize) deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    );

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.names.ignore();
        self.inner.deserialize_ignored_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! visit {
    (scalars: $($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.inner.$method(value)
        }
    )*};
    (texts: $($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, text: $type) -> Result<V::Value, E> {
            if matches!(self.role, Role::Name | Role::BufferedName) && !text.starts_with(OF_SERDE_JSON) {
                self.names.name(&text, self.role == Role::BufferedName);
            }
            self.inner.$method(text)
        }
    )*};
    (compounds: $($method:ident($access:ident))*) => {$(
        fn $method<A: $access<'de>>(self, parts: A) -> Result<V::Value, A::Error> {
            let value = self.inner.$method(wrap(parts, self.names, self.role));
            // After an error the place stays, so that the message can name the field.
            if value.is_ok() {
                self.names.current = self.place;
            }
            value
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Watched<'_, V> {
    type Value = V::Value;

    visit!(scalars:
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128) visit_f32(f32)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128) visit_f64(f64)
        visit_bool(bool) visit_char(char) visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8])
        visit_byte_buf(Vec<u8>)
    );
    visit!(texts: visit_str(&str) visit_borrowed_str(&'de str) visit_string(String));
    visit!(compounds: visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess));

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
        self.names.enter(self.place);
        self.inner.next_element_seed(watched(seed, self.names))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.names.enter(self.place);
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
        self.names.enter(self.place);
        let (variant, content) = self.inner.variant_seed(wrap(seed, self.names, Role::Name))?;
        Ok((variant, watched(content, self.names)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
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
