//! Reads the CBOR that [`write`](super::write) has written.
//!
//! `Reader` is a `serde` deserializer. In CBOR, each item begins with a *header* that gives its kind, and its
//! value or length. The lists and maps of a saved state have no length, and end with the header `Break`.

use std::io::Read;

use ciborium_ll::{Decoder, Header, simple, tag};
use serde::Serialize;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Error as _, Visitor};

use super::write::SOME;
use super::{Error, Loader};

/// The name prefix of the private types that `serde_json` serializes as a struct but deserializes as a
/// newtype.
pub(super) const SERDE_JSON_PRIVATE_PREFIX: &str = "$serde_json::private::";

/// Reads a state. `depth` is its nesting depth.
pub(super) fn read<T: Serialize + DeserializeOwned + Send>(
    from: impl Read,
    depth: u32,
    loader: &mut Loader<'_, T>,
) -> Result<(), Error> {
    let mut reader = Reader::new(from, depth);
    loader.read(&mut reader)?;
    let has_more_bytes = reader.from.read(&mut [0])? > 0;
    if has_more_bytes { Err(Error::custom("further bytes follow the state")) } else { Ok(()) }
}

struct Reader<R> {
    from: R,
    /// A header that was read ahead.
    peeked: Option<Header>,
    /// The bytes of the string that was read last.
    bytes: Vec<u8>,
    /// How many more levels of nesting the saved depth allows.
    levels_left: u32,
}

fn damaged() -> Error {
    Error::custom("the state is damaged, or was saved by a later release")
}

impl<R: Read> Reader<R> {
    const fn new(from: R, depth: u32) -> Reader<R> {
        Reader { from, peeked: None, bytes: Vec::new(), levels_left: depth + 1 }
    }

    fn next_header(&mut self) -> Result<Header, Error> {
        if let Some(header) = self.peeked.take() {
            return Ok(header);
        }
        match Decoder::from(&mut self.from).pull() {
            Ok(header) => Ok(header),
            Err(ciborium_ll::Error::Io(error)) => Err(error.into()),
            Err(ciborium_ll::Error::Syntax(_)) => Err(damaged()),
        }
    }

    /// Consumes the next header if it equals `wanted`, and returns whether it did.
    fn consume_if(&mut self, wanted: Header) -> Result<bool, Error> {
        let header = self.next_header()?;
        let is_wanted = header == wanted;
        if !is_wanted {
            self.peeked = Some(header);
        }
        Ok(is_wanted)
    }

    /// Reads `length` bytes. The buffer grows as bytes arrive, so that a wrong length reserves no memory.
    fn read_bytes(&mut self, length: usize) -> Result<&[u8], Error> {
        self.bytes.clear();
        let read = (&mut self.from).take(length as u64).read_to_end(&mut self.bytes)?;
        if read == length { Ok(&self.bytes) } else { Err(damaged()) }
    }

    fn text(&mut self, length: usize) -> Result<&str, Error> {
        str::from_utf8(self.read_bytes(length)?).map_err(|_| damaged())
    }

    /// Reads a number of more than 64 bits, after its tag.
    fn wide_integer(&mut self) -> Result<u128, Error> {
        let Header::Bytes(Some(length)) = self.next_header()? else { return Err(damaged()) };
        self.read_bytes(length)?.try_into().map(u128::from_be_bytes).map_err(|_| damaged())
    }

    /// Runs `read` one level deeper. Nesting beyond the saved depth is an error, because the stack was sized
    /// for that depth.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        self.levels_left = self.levels_left.checked_sub(1).ok_or_else(damaged)?;
        let value = read(self)?;
        self.levels_left += 1;
        Ok(value)
    }

    /// Reads a list or a map with `visit`, and then consumes the end marker. The visitor of a tuple would
    /// leave that marker unread.
    fn compound<T>(
        &mut self,
        visit: impl FnOnce(&mut CompoundReader<'_, R>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.nested(|reader| {
            let mut parts = CompoundReader { reader, has_ended: false };
            let value = visit(&mut parts)?;
            if parts.has_next()? {
                Err(Error::custom("a list has more items than its type"))
            } else {
                Ok(value)
            }
        })
    }
}

struct CompoundReader<'a, R> {
    reader: &'a mut Reader<R>,
    has_ended: bool,
}

impl<R: Read> CompoundReader<'_, R> {
    fn has_next(&mut self) -> Result<bool, Error> {
        self.has_ended = self.has_ended || self.reader.consume_if(Header::Break)?;
        Ok(!self.has_ended)
    }
}

impl<'de, R: Read> de::SeqAccess<'de> for CompoundReader<'_, R> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if !self.has_next()? {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }
}

impl<'de, R: Read> de::MapAccess<'de> for CompoundReader<'_, R> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }
}

impl<'de, R: Read> de::Deserializer<'de> for &mut Reader<R> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next_header()? {
            Header::Positive(number) => visitor.visit_u64(number),
            // CBOR stores a negative number with its bits inverted.
            Header::Negative(bits) => match i64::try_from(bits) {
                Ok(bits) => visitor.visit_i64(!bits),
                Err(_) => visitor.visit_i128(!i128::from(bits)),
            },
            Header::Tag(tag::BIGPOS) => visitor.visit_u128(self.wide_integer()?),
            Header::Tag(tag::BIGNEG) => visitor.visit_i128(!self.wide_integer()?.cast_signed()),
            Header::Tag(SOME) => self.nested(|reader| visitor.visit_some(reader)),
            Header::Float(number) => visitor.visit_f64(number),
            Header::Simple(value @ (simple::FALSE | simple::TRUE)) => {
                visitor.visit_bool(value == simple::TRUE)
            }
            Header::Simple(simple::NULL) => visitor.visit_unit(),
            Header::Text(Some(length)) => visitor.visit_str(self.text(length)?),
            Header::Array(None) => self.compound(|parts| visitor.visit_seq(parts)),
            Header::Map(None) => self.compound(|parts| visitor.visit_map(parts)),
            _ => Err(damaged()),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.consume_if(Header::Simple(simple::NULL))? {
            visitor.visit_none()
        } else if self.consume_if(Header::Tag(SOME))? {
            self.nested(|reader| visitor.visit_some(reader))
        } else {
            // A `Some` has a tag only if its content is `null`.
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name.starts_with(SERDE_JSON_PRIVATE_PREFIX) {
            self.deserialize_any(visitor)
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.next_header()? {
            // A variant without content is saved as its name, and any other as a map with one entry.
            Header::Text(Some(length)) => visitor.visit_enum(StrDeserializer::new(self.text(length)?)),
            Header::Map(None) => self.compound(|parts| visitor.visit_enum(MapAccessDeserializer::new(parts))),
            // This is no variant, so let the visitor report the wrong type.
            other => {
                self.peeked = Some(other);
                self.deserialize_any(visitor)
            }
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        struct identifier ignored_any
    }
}
