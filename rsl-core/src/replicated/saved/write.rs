//! Writes a state as CBOR, in the shape that it would have in JSON.
//!
//! Only the low-level encoder of `ciborium` is used. The crate's own serializer is unsuitable because, like
//! JSON, it writes `Some(None)` as `None`.

use std::io::{self, Write};

use ciborium_ll::{Encoder, Header, simple, tag};
use serde::ser::{self, Serialize};

use super::Error;

/// The CBOR tag that distinguishes `Some(None)` from `None`. It is written before a `null`, once for each
/// enclosing `Some`. The CBOR registry calls this tag "indirection".
pub(super) const SOME: u64 = 22_098;

pub(super) fn write(state: &impl Serialize, into: impl Write) -> Result<(), Error> {
    write_to(state, Encoder::from(into))
}

pub(super) fn write_to(state: &impl Serialize, sink: impl Sink) -> Result<(), Error> {
    state.serialize(&mut Writer { sink, enclosing_somes: 0 })
}

/// Takes the items of CBOR. The `Encoder` turns them into bytes, and `names` looks for field names in them.
pub(super) trait Sink {
    fn header(&mut self, header: Header) -> io::Result<()>;
    fn string(&mut self, text: &str) -> io::Result<()>;
    /// Takes a number of more than 64 bits, after its tag.
    fn wide_integer(&mut self, bits: u128) -> io::Result<()>;
}

impl<W: Write> Sink for Encoder<W> {
    fn header(&mut self, header: Header) -> io::Result<()> {
        self.push(header)
    }

    fn string(&mut self, text: &str) -> io::Result<()> {
        self.text(text, None)
    }

    fn wide_integer(&mut self, bits: u128) -> io::Result<()> {
        self.bytes(&bits.to_be_bytes(), None)
    }
}

struct Writer<W: Sink> {
    sink: W,
    /// The number of `Some` wrappers directly around the next value.
    enclosing_somes: usize,
}

/// A list or a map that is being written.
struct CompoundWriter<'a, W: Sink> {
    writer: &'a mut Writer<W>,
    /// Whether it is the content of an enum's variant. A map around it then has to end too.
    is_in_variant: bool,
}

/// The headers of a list and a map of unstated length, which `Header::Break` ends.
const LIST: Header = Header::Array(None);
const MAP: Header = Header::Map(None);

impl<W: Sink> Writer<W> {
    fn put(&mut self, header: Header) -> Result<(), Error> {
        self.enclosing_somes = 0;
        Ok(self.sink.header(header)?)
    }

    fn text(&mut self, text: &str) -> Result<(), Error> {
        self.enclosing_somes = 0;
        Ok(self.sink.string(text)?)
    }

    fn unsigned(&mut self, number: u128) -> Result<(), Error> {
        if let Ok(number) = u64::try_from(number) {
            return self.put(Header::Positive(number));
        }
        self.put(Header::Tag(tag::BIGPOS))?;
        Ok(self.sink.wide_integer(number)?)
    }

    fn signed(&mut self, number: i128) -> Result<(), Error> {
        if number >= 0 {
            return self.unsigned(number.cast_unsigned());
        }
        // CBOR stores a negative number with its bits inverted.
        let bits = (!number).cast_unsigned();
        if let Ok(bits) = u64::try_from(bits) {
            return self.put(Header::Negative(bits));
        }
        self.put(Header::Tag(tag::BIGNEG))?;
        Ok(self.sink.wide_integer(bits)?)
    }

    fn begin(&mut self, header: Header) -> Result<CompoundWriter<'_, W>, Error> {
        self.put(header)?;
        Ok(CompoundWriter { writer: self, is_in_variant: false })
    }

    /// As in JSON, a variant with content is a map with one entry, whose key is the variant's name.
    fn begin_variant(&mut self, variant: &str, header: Header) -> Result<CompoundWriter<'_, W>, Error> {
        self.put(MAP)?;
        self.text(variant)?;
        self.put(header)?;
        Ok(CompoundWriter { writer: self, is_in_variant: true })
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(self, number: $type) -> Result<(), Error> {
            self.signed(i128::from(number))
        }
    )*};
}

impl<'a, W: Sink> ser::Serializer for &'a mut Writer<W> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = CompoundWriter<'a, W>;
    type SerializeTuple = CompoundWriter<'a, W>;
    type SerializeTupleStruct = CompoundWriter<'a, W>;
    type SerializeTupleVariant = CompoundWriter<'a, W>;
    type SerializeMap = CompoundWriter<'a, W>;
    type SerializeStruct = CompoundWriter<'a, W>;
    type SerializeStructVariant = CompoundWriter<'a, W>;

    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_u128(self, number: u128) -> Result<(), Error> {
        self.unsigned(number)
    }

    fn serialize_bool(self, is_true: bool) -> Result<(), Error> {
        self.put(Header::Simple(if is_true { simple::TRUE } else { simple::FALSE }))
    }

    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.put(Header::Float(number.into()))
    }

    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        self.put(Header::Float(number))
    }

    fn serialize_char(self, letter: char) -> Result<(), Error> {
        self.text(letter.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        self.text(text)
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        self.collect_seq(bytes)
    }

    fn serialize_none(self) -> Result<(), Error> {
        for _ in 0..self.enclosing_somes {
            self.sink.header(Header::Tag(SOME))?;
        }

        self.put(Header::Simple(simple::NULL))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.enclosing_somes += 1;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.serialize_none()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_none()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.text(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.collect_map([(variant, value)])
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<CompoundWriter<'a, W>, Error> {
        self.begin(LIST)
    }

    fn serialize_tuple(self, _: usize) -> Result<CompoundWriter<'a, W>, Error> {
        self.begin(LIST)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<CompoundWriter<'a, W>, Error> {
        self.begin(LIST)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundWriter<'a, W>, Error> {
        self.begin_variant(variant, LIST)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<CompoundWriter<'a, W>, Error> {
        self.begin(MAP)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<CompoundWriter<'a, W>, Error> {
        self.begin(MAP)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundWriter<'a, W>, Error> {
        self.begin_variant(variant, MAP)
    }
}

/// Implements serde's traits for compound values. Each listed method writes its value. A method that is
/// listed with `name` writes the name of the field first.
macro_rules! impl_compound {
    ($($trait:ident: $($method:ident($($name:ident)?)),+;)*) => {$(
        impl<W: Sink> ser::$trait for CompoundWriter<'_, W> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.writer.text($name)?;)?
                value.serialize(&mut *self.writer)
            })+

            fn end(self) -> Result<(), Error> {
                self.writer.put(Header::Break)?;
                if self.is_in_variant {
                    self.writer.put(Header::Break)?;
                }
                Ok(())
            }
        }
    )*};
}

impl_compound! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}
