//! The encoding of parcels. A parcel is a message, with its own body, that only this library
//! understands [V7-31].
//!
//! A parcel consists of the magic bytes `RSL+`, the number of the sender's promised ballot, the number of its
//! kind, and the fields. It is wrapped in a Prepare with the empty ballot, which no replica ever promises.
//! The first seven kinds also use the message id of a Prepare. A legacy replica would answer such a message,
//! so these kinds go only to members that have asked for them. All later kinds travel under a message id that
//! legacy replicas drop.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Reader, length_u32};
use super::header::{ID_FIELD, put_header, read_header};
use super::{DecodeError, EncodeError, Header, Message, MessageId, Prepare};
use crate::types::{Ballot, CommandPosition, Decree, Instant, MemberId};

const MAGIC: &[u8; 4] = b"RSL+";
/// The offset of the byte that gives the parcel's kind. The fields follow that byte.
const KIND_OFFSET: usize = 8;
/// Parcels with a kind number up to this value are sent with the message id of a Prepare.
const LAST_AS_PREPARE: u8 = 7;
/// The message id for all parcels whose kind number is above `LAST_AS_PREPARE`. Legacy replicas drop messages
/// with this id.
pub(super) const OWN_ID: u16 = 256;

/// Whether this Prepare only carries a parcel.
pub(super) fn is_carrier(prepare: &Prepare) -> bool {
    prepare.header.ballot == Ballot::EMPTY && prepare.cookie.starts_with(MAGIC)
}

/// The number of the parcel's kind.
pub(super) fn kind_number(carrier: &Prepare) -> Option<u8> {
    carrier.cookie.get(KIND_OFFSET).copied()
}

pub(super) fn pack(sender: &Header, number: u8, body: &impl Field) -> Message {
    let mut out = BytesMut::with_capacity(KIND_OFFSET + 1 + body.size());
    out.put_slice(MAGIC);
    out.put_u32_le(sender.ballot.id);
    out.put_u8(number);
    body.put(&mut out);
    let header = Header { decree: Decree::ZERO, ballot: Ballot::EMPTY, ..*sender };
    Message::Prepare(Prepare { header, cookie: out.freeze() })
}

/// Unpacks the parcel in `carrier`. Returns the sender's header, the number of the parcel's kind, and a
/// reader of its fields.
pub(super) fn open(carrier: &Prepare) -> Result<(Header, u8, Reader<'_>), DecodeError> {
    let mut from = Reader::new(&carrier.cookie);
    from.skip("magic", MAGIC.len() as u64)?;
    let ballot = Ballot::new(from.u32("ballot")?, MemberId::EMPTY);
    Ok((Header { decree: Decree::ZERO, ballot, ..carrier.header }, from.u8("kind")?, from))
}

/// The Prepare in `message`, if it carries a parcel that is sent with the message id [`OWN_ID`].
pub(super) fn with_own_id(message: &Message) -> Option<&Prepare> {
    let Message::Prepare(carrier) = message else { return None };
    if is_carrier(carrier) && kind_number(carrier)? > LAST_AS_PREPARE { Some(carrier) } else { None }
}

pub(super) fn encode_with_own_id(carrier: &Prepare) -> Result<Bytes, EncodeError> {
    let size = carrier.header.version.base_size() + carrier.cookie.len();
    let length = length_u32("message", size as u64)?;
    let mut out = BytesMut::with_capacity(size);
    put_header(&carrier.header, MessageId::Prepare, length, &mut out)?;
    out[ID_FIELD].copy_from_slice(&OWN_ID.to_le_bytes());
    out.put_slice(&carrier.cookie);
    Ok(out.freeze())
}

#[cold]
pub(super) fn decode_with_own_id(bytes: &Bytes) -> Result<Message, DecodeError> {
    let mut from = Reader::new(bytes);
    let raw = read_header(&mut from)?;
    let cookie = from.take("parcel", u64::from(raw.length) - from.offset() as u64)?;
    let message = Message::Prepare(Prepare { header: raw.header, cookie });
    // Only the parcel kinds above `LAST_AS_PREPARE` may use this message id. Any other content could be
    // mistaken for a real Prepare.
    if message.has_legacy_id() { Err(DecodeError::UnknownId(OWN_ID)) } else { Ok(message) }
}

impl Message {
    /// Whether the message travels under an id that legacy replicas know. They drop every other message
    /// unread [WIRE-12].
    #[must_use]
    pub fn has_legacy_id(&self) -> bool {
        with_own_id(self).is_none()
    }
}

/// A value that can be encoded as the body of a message, or as a field of a body.
pub(super) trait Field: Sized {
    /// The number of bytes that `put` appends.
    fn size(&self) -> usize;
    fn put(&self, out: &mut BytesMut);
    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// Declares structs whose encoding is the sequence of their fields, in the order of declaration.
macro_rules! bodies {
    ($($(#[$meta:meta])* $vis:vis struct $name:ident {
        $($(#[$doc:meta])* $field_vis:vis $field:ident: $type:ty,)*
    })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        $vis struct $name {
            $($(#[$doc])* $field_vis $field: $type,)*
        }

        impl $crate::wire::parcel::Field for $name {
            fn size(&self) -> usize {
                0 $(+ self.$field.size())*
            }

            fn put(&self, out: &mut bytes::BytesMut) {
                $(self.$field.put(out);)*
            }

            fn read(from: &mut $crate::wire::codec::Reader<'_>) -> Result<Self, $crate::wire::DecodeError> {
                Ok($name { $($field: <$type>::read(from)?,)* })
            }
        }

        impl $crate::wire::parcel::Body for $name {
            fn put_without(&self, left_out: &[&str], out: &mut bytes::BytesMut) {
                $(if !left_out.contains(&stringify!($field)) {
                    $crate::wire::parcel::Field::put(&self.$field, out);
                })*
            }

            fn read_without(
                left_out: &[&str],
                from: &mut $crate::wire::codec::Reader<'_>,
            ) -> Result<Self, $crate::wire::DecodeError> {
                let mut body = $name::default();
                $(if !left_out.contains(&stringify!($field)) {
                    body.$field = $crate::wire::parcel::Field::read(from)?;
                })*
                Ok(body)
            }
        }
    )*};
}
pub(super) use bodies;

/// A struct that is embedded in the middle of a message. Fields that were added to the struct later must be
/// encoded elsewhere, because the previous release expects the rest of the message directly after the old
/// fields.
pub(super) trait Body: Sized {
    fn put_without(&self, left_out: &[&str], out: &mut BytesMut);
    fn read_without(left_out: &[&str], from: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// Implements `Field` for types that are encoded as 8 bytes, given their conversions to and from `u64`.
macro_rules! numbers {
    ($($type:ty: $to:expr, $from:expr;)*) => {$(
        impl Field for $type {
            fn size(&self) -> usize {
                size_of::<u64>()
            }

            fn put(&self, out: &mut BytesMut) {
                let to: fn($type) -> u64 = $to;
                out.put_u64_le(to(*self));
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
                from.u64("field of a parcel").map($from)
            }
        }
    )*};
}

numbers! {
    u64: std::convert::identity, std::convert::identity;
    u32: u64::from, |number| u32::try_from(number).unwrap_or(u32::MAX);
    bool: u64::from, |number| number != 0;
    Decree: |decree| decree.0, Decree;
    Instant: |instant| instant.0, Instant;
    Duration: |duration| (Instant(0) + duration).0, Duration::from_micros;
}

impl Field for CommandPosition {
    fn size(&self) -> usize {
        (self.decree, self.index).size()
    }

    fn put(&self, out: &mut BytesMut) {
        (self.decree, self.index).put(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Field::read(from).map(|(decree, index)| CommandPosition { decree, index })
    }
}

/// The empty body, for a message whose kind is its only information.
impl Field for () {
    fn size(&self) -> usize {
        0
    }

    fn put(&self, _: &mut BytesMut) {}

    fn read(_: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(())
    }
}

/// Bytes are encoded as a length and the data. The data must not be empty, because no vote can hold an empty
/// request [HARD-312].
impl Field for Bytes {
    fn size(&self) -> usize {
        size_of::<u64>() + self.len()
    }

    fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.len() as u64);
        out.put_slice(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match u64::read(from)? {
            0 => Err(DecodeError::BadLength(0)),
            length => from.take("request", length),
        }
    }
}

/// A list is encoded as a count and the items. The decoder allocates memory for the items that it reads, not
/// for the claimed count.
impl<T: Field> Field for Vec<T> {
    fn size(&self) -> usize {
        size_of::<u64>() + self.iter().map(T::size).sum::<usize>()
    }

    fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.len() as u64);
        for item in self {
            item.put(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        (0..u64::read(from)?).map(|_| T::read(from)).collect()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn size(&self) -> usize {
        self.0.size() + self.1.size()
    }

    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
        self.1.put(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok((A::read(from)?, B::read(from)?))
    }
}

/// An `Option` is encoded as a flag byte, followed by the value if there is one. If the message ends before
/// the flag, as that of a release without the field does, the field decodes as `None`. An `Option` must
/// therefore be at the end of a body, and never in a list.
impl<T: Field> Field for Option<T> {
    fn size(&self) -> usize {
        1 + self.as_ref().map_or(0, T::size)
    }

    fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.is_some().into());
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let is_present = from.remaining() > 0 && from.u8("presence of a field")? != 0;
        is_present.then(|| T::read(from)).transpose()
    }
}
