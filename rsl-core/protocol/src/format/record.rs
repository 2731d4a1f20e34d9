//! Log records: a Vote, a Prepare or a ReconfigurationDecision, padded to whole pages [STOR-10] [STOR-11].

use bytes::Bytes;

use crate::types::Position;
use crate::wire::codec::{CookieLimit, Reader};
use crate::wire::message_checksum;
use crate::wire::{DecodeError, EncodeError, Header, Message, MessageId, Prepare, RawHeader, Vote};

/// Every record and checkpoint header starts at a multiple of this many bytes, whatever the sector size of
/// the device is [STOR-9].
pub const PAGE: u64 = PAGE_LEN as u64;
/// [`PAGE`] as a length in memory.
pub const PAGE_LEN: usize = 512;

/// Rounds `length` up to a multiple of the page size, using 64-bit arithmetic [HARD-37] [HARD-360].
#[must_use]
pub const fn round_to_page(length: u64) -> u64 {
    length.div_ceil(PAGE).saturating_mul(PAGE)
}

/// A record of the transaction log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An accepted vote, with its original bytes [STOR-14].
    Vote(Vote),
    /// A promised ballot.
    Prepare(Prepare),
    /// A record which says that a membership change is committed.
    Decision(Header),
}

/// Why bytes are not a valid record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The bytes do not start with a message header.
    #[error("no message header: {0}")]
    Header(DecodeError),
    /// The message is of a type that never appears in a log [STOR-11].
    #[error("message id {0} is none of a log record")]
    NotLogged(u16),
    /// The input ends before the record is complete.
    #[error("the record has {length} bytes, {present} are there")]
    Incomplete {
        /// The record's length field.
        length: u32,
        /// The number of bytes that are available.
        present: u64,
    },
    /// The message checksum does not match [STOR-12].
    #[error("checksum {found:#018x} where {expected:#018x} was computed")]
    BadChecksum {
        /// The checksum that was computed from the bytes.
        expected: u64,
        /// The checksum that is stored in the record.
        found: u64,
    },
    /// The checksum is correct but a field is invalid.
    #[error("the record's body does not decode: {0}")]
    Body(DecodeError),
}

impl Record {
    /// The header values.
    #[must_use]
    pub fn header(&self) -> &Header {
        match self {
            Record::Vote(vote) => vote.header(),
            Record::Prepare(prepare) => &prepare.header,
            Record::Decision(header) => header,
        }
    }

    /// Which kind of record it is.
    #[must_use]
    pub const fn id(&self) -> RecordId {
        match self {
            Record::Vote(_) => RecordId::Vote,
            Record::Prepare(_) => RecordId::Prepare,
            Record::Decision(_) => RecordId::Decision,
        }
    }

    /// Decree and ballot.
    #[must_use]
    pub fn position(&self) -> Position {
        self.header().position()
    }

    /// The length of the encoded message, without padding.
    #[must_use]
    pub fn encoded_len(&self) -> u64 {
        match self {
            Record::Vote(vote) => vote.encoded().len() as u64,
            Record::Prepare(prepare) => {
                let version = prepare.header.version;
                let cookie = if version.has_primary_cookie() { 4 + prepare.cookie.len() } else { 0 };
                (version.base_size() + cookie) as u64
            }
            Record::Decision(header) => header.version.base_size() as u64,
        }
    }

    /// The length of the record in the log, with padding.
    #[must_use]
    pub fn padded_len(&self) -> u64 {
        round_to_page(self.encoded_len())
    }

    /// Encodes the message of the record. A vote keeps its original bytes; the other messages get a computed
    /// checksum [STOR-12] [STOR-14].
    ///
    /// # Errors
    /// If the version of the record cannot encode an id.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        match self {
            Record::Vote(vote) => Ok(vote.encoded().clone()),
            Record::Prepare(prepare) => Message::Prepare(prepare.clone()).encode_with_checksum(),
            Record::Decision(header) => Message::ReconfigurationDecision(*header).encode_with_checksum(),
        }
    }

    /// Appends the record to `out`, which must end at a page boundary, and pads the record with zeroes to the
    /// next page boundary.
    ///
    /// # Errors
    /// Those of [`Record::encode`]. `out` then remains unchanged.
    pub fn append_to(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let message = self.encode()?;
        // The sum does not overflow: the bytes are in memory.
        let end =
            usize::try_from(out.len() as u64 + round_to_page(message.len() as u64)).unwrap_or(usize::MAX);
        out.reserve(end - out.len());
        out.extend_from_slice(&message);
        out.resize(end, 0);
        Ok(())
    }

    /// Decodes and verifies the record at the start of `bytes`, which is from the replica's own log. The
    /// result shares `bytes`. Bytes after the record are ignored [STOR-12].
    ///
    /// # Errors
    /// If the record is invalid, incomplete or damaged.
    pub fn decode_own(bytes: &Bytes) -> Result<Record, RecordError> {
        let (raw, id) = record_head(bytes)?;
        Record::decode_behind(&raw, id, bytes, CookieLimit::OwnLog)
    }

    /// Like [`Record::decode_own`], for a record whose [head](record_head) is known. In the own log, a
    /// configuration cookie may have any length, but not in a record from a peer [HARD-511].
    pub(super) fn decode_behind(
        raw: &RawHeader,
        id: RecordId,
        bytes: &Bytes,
        limit: CookieLimit,
    ) -> Result<Record, RecordError> {
        let Some(message) = usize::try_from(raw.length).ok().and_then(|length| bytes.get(..length)) else {
            return Err(RecordError::Incomplete { length: raw.length, present: bytes.len() as u64 });
        };
        let expected = message_checksum(message);
        let found = raw.header.checksum;
        if expected != found {
            return Err(RecordError::BadChecksum { expected, found });
        }
        Record::decode_body(raw, id, bytes, limit).map_err(RecordError::Body)
    }

    /// Like [`Record::decode_own`], but does not verify the checksum, so that a tool can show a damaged
    /// record. `message` must end where the record's length field says, and `raw` and `id` are its own.
    ///
    /// # Errors
    /// If a field after the header cannot be decoded.
    pub fn decode_unverified(raw: &RawHeader, id: RecordId, message: &Bytes) -> Result<Record, DecodeError> {
        Record::decode_body(raw, id, message, CookieLimit::OwnLog)
    }

    fn decode_body(
        raw: &RawHeader,
        id: RecordId,
        bytes: &Bytes,
        limit: CookieLimit,
    ) -> Result<Record, DecodeError> {
        let header = raw.header;
        let mut reader = Reader::new(bytes);
        reader.skip("header", header.version.base_size() as u64)?;
        match id {
            RecordId::Vote => Vote::decode_after(raw, reader, bytes, limit).map(Record::Vote),
            RecordId::Decision => Ok(Record::Decision(header)),
            RecordId::Prepare => {
                reader.cut(raw.length as usize);
                Ok(Record::Prepare(Prepare { header, cookie: reader.primary_cookie(header.version)? }))
            }
        }
    }
}

/// The kind of a record, from its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordId {
    /// A Vote record, which stores a log entry. Its message id is 1.
    Vote,
    /// A Prepare record, which stores a promise. Its message id is 3.
    Prepare,
    /// A ReconfigurationDecision record, which marks a membership change as committed. Its message id is 10.
    Decision,
}

impl RecordId {
    /// The kind of the records with this message id. `None` if such messages never appear in a log [STOR-11].
    #[must_use]
    pub fn of(message_id: u16) -> Option<RecordId> {
        match MessageId::from_number(message_id)? {
            MessageId::Vote => Some(RecordId::Vote),
            MessageId::Prepare => Some(RecordId::Prepare),
            MessageId::ReconfigurationDecision => Some(RecordId::Decision),
            _ => None,
        }
    }
}

/// Reads the header of the record at the start of `bytes`, which need not contain the whole record. Readers
/// of logs and catch-up streams first read one page and call this function. The header's length field,
/// rounded up by [`round_to_page`], then gives the size of the whole record.
///
/// # Errors
/// [`RecordError::Header`] and [`RecordError::NotLogged`].
pub fn record_head(bytes: &Bytes) -> Result<(RawHeader, RecordId), RecordError> {
    let raw = RawHeader::decode(bytes).map_err(RecordError::Header)?;
    let id = RecordId::of(raw.id).ok_or(RecordError::NotLogged(raw.id))?;
    Ok((raw, id))
}
