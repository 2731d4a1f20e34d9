//! The header that every message starts with.

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Reader, put_ballot, put_member_id};
use super::{DecodeError, EncodeError, Header, MessageId};
use crate::types::{Decree, ProtocolVersion};

/// The magic number, which follows the checksum in every message.
pub const MAGIC: u32 = 0xF00D_FACE;
/// Where the checksummed part of a message starts: directly after the checksum field [WIRE-79].
pub const CHECKSUM_FROM: usize = 14;
/// The position of the checksum field.
pub(super) const CHECKSUM_FIELD: std::ops::Range<usize> = 6..14;
/// The position of the message id.
pub(super) const ID_FIELD: std::ops::Range<usize> = 18..20;
/// The size of the first two fields, version and length.
pub const PREFIX_SIZE: usize = 6;
/// The version field of a vote with a [`Link`](super::Link) [V7-11]. The checksum does not cover this field,
/// so the value is chosen so that no single bit flip turns it into a version from 1 to 6.
pub(super) const LINKED: u16 = 0x0700;

impl Header {
    /// The header as it would be after encoding and decoding: without the fields that its protocol version
    /// lacks [WIRE-111].
    #[must_use]
    pub(crate) fn as_read(&self) -> Header {
        let mut header = *self;
        if !self.version.has_configuration() {
            header.configuration = 1;
        }
        if !self.version.has_payload() {
            header.payload = 0;
        }
        header
    }
}

/// A `Header` together with the message's length and id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawHeader {
    /// The header values.
    pub header: Header,
    /// The length field. It is checked only to be at least the size of the header.
    pub length: u32,
    /// The message id, which may be unknown.
    pub id: u16,
}

impl RawHeader {
    /// Reads the header at the start of `bytes`, which need not contain the rest of the message. Files are
    /// read in this way: one page first, then as much as the length field says.
    ///
    /// # Errors
    /// If version, magic number or length are invalid, or an id has no terminator [WIRE-76].
    pub fn decode(bytes: &Bytes) -> Result<RawHeader, DecodeError> {
        read_header(&mut Reader::new(bytes))
    }
}

/// Reads a header. The length field is checked only to be at least the size of the header [WIRE-76].
pub(super) fn read_header(reader: &mut Reader<'_>) -> Result<RawHeader, DecodeError> {
    let number = reader.u16("version")?;
    // A vote with a `Link` is encoded as in version 6, with the link as an additional field.
    let has_link = number == LINKED;
    let version = match ProtocolVersion::from_number(number) {
        Some(version) => version,
        None if has_link => ProtocolVersion::V6,
        None => return Err(DecodeError::UnknownVersion(number)),
    };
    let length = reader.u32("length")?;
    let checksum = reader.u64("checksum")?;
    let magic = reader.u32("magic")?;
    let id = reader.u16("message id")?;
    if has_link && id != MessageId::Vote as u16 {
        return Err(DecodeError::UnknownVersion(number));
    }
    let member = reader.member_id(version)?;
    let decree = Decree(reader.u64("decree")?);
    let configuration = if version.has_configuration() { reader.u32("configuration number")? } else { 1 };
    let ballot = reader.ballot(version)?;
    let payload = if version.has_payload() { reader.u64("payload")? } else { 0 };
    if (length as usize) < version.base_size() {
        return Err(DecodeError::BadLength(length));
    }
    if magic != MAGIC {
        return Err(DecodeError::BadMagic(magic));
    }
    let header = Header { version, checksum, member, decree, configuration, ballot, payload };
    Ok(RawHeader { header, length, id })
}

/// Appends a header in the layout of its version [WIRE-74].
pub(super) fn put_header(
    header: &Header,
    id: MessageId,
    length: u32,
    out: &mut BytesMut,
) -> Result<(), EncodeError> {
    let start = out.len();
    let version = header.version;
    out.put_u16_le(version.number());
    out.put_u32_le(length);
    out.put_u64_le(header.checksum);
    out.put_u32_le(MAGIC);
    out.put_u16_le(id as u16);
    put_member_id(header.member, version, out)?;
    out.put_u64_le(header.decree.0);
    if version.has_configuration() {
        out.put_u32_le(header.configuration);
    }
    put_ballot(header.ballot, version, out)?;
    if version.has_payload() {
        out.put_u64_le(header.payload);
    }
    assert_eq!(out.len() - start, version.base_size(), "size of a header");
    Ok(())
}
