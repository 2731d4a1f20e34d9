//! Encodes and decodes a [`CheckpointHeader`], in versions 1 to 6.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::body::{BLOCK_SIZE, BodyError, BodyLayout};
use super::record::{PAGE, round_to_page};
use crate::types::{Ballot, Configuration, Decree, MemberId, ProtocolVersion};
use crate::wire::codec::{Reader, put_ballot, put_member_id};
use crate::wire::{
    CookieLimit, DecodeError, EncodeError, MessageId, PREFIX_SIZE, RawHeader, Vote, encode_member_set,
    member_set_size,
};

/// The header of a checkpoint file. The application's bytes follow it [STOR-32].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointHeader {
    /// The version of the header, which is the protocol version that the writer used when it saved the
    /// checkpoint [STOR-39].
    pub version: ProtocolVersion,
    /// The replica that produced the file.
    pub member: MemberId,
    /// The checkpoint holds the state after this decree.
    pub executed: Decree,
    /// The highest ballot that the writer had promised or accepted. In versions 1 and 2, this is the ballot
    /// of `next_vote` [STOR-38].
    pub promised: Ballot,
    /// The configuration in effect for the saved state. Headers of versions 1 and 2 do not contain it.
    pub configuration: Option<Configuration>,
    /// Whether the file contains application state. Always true below version 4.
    pub state_saved: bool,
    /// The size of the whole file in bytes. It is 0 for versions before 4, which do not record the size.
    pub size: u64,
    /// The size of the blocks in the checkpoint's body, or 0 if the body is not divided into blocks.
    pub block_size: u32,
    /// The log entry for the first decree after the checkpoint, in its original protocol version.
    pub next_vote: Vote,
}

/// The first two fields of a checkpoint file, as they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderPrefix {
    /// The version of the header.
    pub version: ProtocolVersion,
    /// The length of the header. In versions 1 and 2, this is the length of the next vote.
    pub length: u32,
}

/// The fields between the prefix and the next vote, as they are stored. Versions 1 and 2 have none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderFields {
    /// Unused, 0.
    pub checksum: u64,
    /// The replica that produced the file.
    pub member: MemberId,
    /// The checkpoint holds the state after this decree.
    pub executed: Decree,
    /// The highest ballot that the writer had promised or accepted.
    pub promised: Ballot,
    /// The configuration in effect for the saved state.
    pub configuration: Configuration,
    /// The fields that version 4 adds.
    pub saved: Option<SavedFields>,
}

/// The header fields of version 4 and later, as they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedFields {
    /// 0 if the body holds no state.
    pub state_saved: u8,
    /// The size of the whole file in bytes.
    pub size: u64,
    /// The size of the blocks in the body, or 0 if the body is not divided into blocks.
    pub block_size: u32,
}

/// Why a checkpoint header is invalid [STOR-37].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeaderError {
    /// There are fewer bytes than one page, or than the header needs [STOR-37].
    #[error("the header needs {needed} bytes, {present} are there")]
    Short {
        /// Bytes needed.
        needed: u64,
        /// Bytes present.
        present: u64,
    },
    /// The header length is 0, not a multiple of 512, or above the limit [HARD-38].
    #[error("bad header length {0}")]
    Length(u64),
    /// A field cannot be decoded.
    #[error("the header does not decode: {0}")]
    Decode(#[from] DecodeError),
    /// The checksum of the header's `next_vote` is wrong [STOR-36].
    #[error("the next vote's checksum is wrong")]
    NextVote,
    /// The header's promised ballot is below the ballot of its `next_vote` [STOR-37].
    #[error("the highest ballot is below the next vote's")]
    LowPromise,
    /// The block size is invalid [HARD-54].
    #[error(transparent)]
    Body(#[from] BodyError),
}

/// Why a header cannot be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeaderEncodeError {
    /// A field cannot be encoded in the header's protocol version.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The vote has a newer protocol version than the checkpoint. Versions 1 and 2 forbid this, because they
    /// use the vote for the next decree as the checkpoint's header [HARD-42].
    #[error("a version {header} checkpoint cannot carry a version {vote} vote")]
    VoteTooNew {
        /// The version of the header.
        header: ProtocolVersion,
        /// The version of the vote.
        vote: ProtocolVersion,
    },
    /// The header lacks a configuration, which is required from version 3 on.
    #[error("a version {0} checkpoint needs a configuration")]
    NoConfiguration(ProtocolVersion),
}

/// The size of the fields that version 4 adds after the member set: `state_saved`, the file size and the
/// block size.
const V4_FIELDS: u64 = 1 + 8 + 4;

impl HeaderPrefix {
    /// Decodes the start of a checkpoint file. The length is not checked.
    ///
    /// # Errors
    /// If the version is unknown, or the bytes end early.
    pub fn decode(bytes: &Bytes) -> Result<HeaderPrefix, DecodeError> {
        let mut reader = Reader::new(bytes);
        let number = reader.u16("version")?;
        let version = ProtocolVersion::from_number(number).ok_or(DecodeError::UnknownVersion(number))?;
        Ok(HeaderPrefix { version, length: reader.u32("header length")? })
    }
}

impl HeaderFields {
    /// Reads the fields of a header of `version`, and checks none of their values. `reader` must be at the
    /// start of the file, and is left at the next vote [STOR-32].
    ///
    /// # Errors
    /// If a field cannot be decoded.
    pub fn read(
        reader: &mut Reader<'_>,
        version: ProtocolVersion,
    ) -> Result<Option<HeaderFields>, DecodeError> {
        if !version.has_configuration() {
            return Ok(None);
        }
        reader.skip("version and length", PREFIX_SIZE as u64)?;
        let checksum = reader.u64("checksum")?;
        let member = reader.member_id(version)?;
        let executed = Decree(reader.u64("last executed decree")?);
        let promised = reader.ballot(version)?;
        let number = reader.u32("configuration number")?;
        let initial_decree = Decree(reader.u64("initial decree")?);
        // A cookie in the replica's own log may be longer than a peer accepts [HARD-511].
        let members = Arc::new(reader.member_set(version, CookieLimit::OwnLog)?);
        let configuration = Configuration { number, initial_decree, members };
        let saved =
            version.has_extended_checkpoint_header().then(|| SavedFields::read(reader)).transpose()?;
        Ok(Some(HeaderFields { checksum, member, executed, promised, configuration, saved }))
    }
}

impl SavedFields {
    /// The values that a reader assumes before version 4.
    const ASSUMED: SavedFields = SavedFields { state_saved: 1, size: 0, block_size: 0 };

    fn read(reader: &mut Reader<'_>) -> Result<SavedFields, DecodeError> {
        Ok(SavedFields {
            state_saved: reader.u8("state flag")?,
            size: reader.u64("file size")?,
            block_size: reader.u32("block size")?,
        })
    }
}

impl CheckpointHeader {
    /// Returns the header version to write under protocol `version`. In versions 1 and 2, `next_vote` itself
    /// serves as the header. If that vote has a later version, the later version is returned, so that readers
    /// do not misparse the file [HARD-42].
    #[must_use]
    pub fn version_for(version: ProtocolVersion, next_vote: &Vote) -> ProtocolVersion {
        if version.has_configuration() { version } else { version.max(next_vote.version()) }
    }

    /// The block size of a new file with a header of `version`.
    #[must_use]
    pub fn block_size_for(version: ProtocolVersion) -> u32 {
        if version.has_checkpoint_blocks() { BLOCK_SIZE } else { 0 }
    }

    /// Reads the length of the header from the first page of the file [STOR-35]. `cap` is the largest length
    /// to accept, which limits what a peer can declare. For a local file, pass the size of the
    /// file [HARD-38].
    ///
    /// # Errors
    /// If the page is incomplete or does not start a checkpoint.
    pub fn length_from(page: &Bytes, cap: u64) -> Result<u64, HeaderError> {
        if (page.len() as u64) < PAGE {
            return Err(HeaderError::Short { needed: PAGE, present: page.len() as u64 });
        }
        let prefix = HeaderPrefix::decode(page)?;
        let length = if prefix.version.has_configuration() {
            u64::from(prefix.length)
        } else {
            round_to_page(u64::from(RawHeader::decode(page)?.length))
        };
        if length == 0 || !length.is_multiple_of(PAGE) {
            return Err(HeaderError::Length(length));
        }
        if length > cap {
            return Err(HeaderError::Short { needed: length, present: cap });
        }
        Ok(length)
    }

    /// Decodes a header. `bytes` must contain the whole header, whose length
    /// [`length_from`](Self::length_from) returns. Unused bytes at the end of the header and after ids are
    /// ignored [STOR-34].
    ///
    /// # Errors
    /// If the header is invalid [STOR-37].
    pub fn decode(bytes: &Bytes) -> Result<CheckpointHeader, HeaderError> {
        let version = HeaderPrefix::decode(bytes)?.version;
        let mut reader = Reader::new(bytes);
        let Some(fields) = HeaderFields::read(&mut reader, version)? else {
            return CheckpointHeader::from_vote(decode_next_vote(bytes)?);
        };
        let saved = fields.saved.unwrap_or(SavedFields::ASSUMED);
        // This only validates the block size.
        BodyLayout::new(0, saved.block_size)?;
        let next_vote = decode_next_vote(&reader.rest())?;
        if fields.promised < next_vote.ballot() {
            return Err(HeaderError::LowPromise);
        }
        Ok(CheckpointHeader {
            version,
            member: fields.member,
            executed: fields.executed,
            promised: fields.promised,
            configuration: Some(fields.configuration),
            state_saved: saved.state_saved != 0,
            size: saved.size,
            block_size: saved.block_size,
            next_vote,
        })
    }

    /// Derives the header of a version 1 or 2 checkpoint from `next_vote`, the log entry that follows the
    /// checkpoint [STOR-38].
    fn from_vote(next_vote: Vote) -> Result<CheckpointHeader, HeaderError> {
        Ok(CheckpointHeader {
            version: next_vote.version(),
            member: next_vote.header().member,
            executed: next_vote.decree().previous(),
            promised: next_vote.ballot(),
            configuration: None,
            state_saved: true,
            size: 0,
            block_size: 0,
            next_vote,
        })
    }

    /// The size of the header. The body starts there [STOR-32].
    #[must_use]
    pub fn encoded_len(&self) -> u64 {
        header_len(self.fields_len(), &self.next_vote)
    }

    /// The size of all header fields that precede `next_vote`.
    fn fields_len(&self) -> u64 {
        let Some(configuration) = self.configuration.as_ref() else {
            return 0;
        };
        if !self.version.has_configuration() {
            return 0;
        }
        let id = self.version.member_id_size() as u64;
        // Version, length, checksum, member, executed decree, ballot, configuration number, initial decree.
        let fixed = 2 + 4 + 8 + id + 8 + (4 + id) + 4 + 8;
        let fields = if self.version.has_extended_checkpoint_header() { V4_FIELDS } else { 0 };
        fixed + member_set_size(&configuration.members, self.version) + fields
    }

    /// The layout of the body.
    ///
    /// # Errors
    /// If the block size is invalid.
    pub fn layout(&self) -> Result<BodyLayout, BodyError> {
        BodyLayout::new(self.encoded_len(), self.block_size)
    }

    /// Raises the promised ballot of a copied checkpoint to that of this replica [STOR-53]. Headers of
    /// versions 1 and 2 have no field for that ballot, and are left unchanged [HARD-41].
    pub fn raise_promised(&mut self, promised: Ballot) {
        if self.version.has_configuration() {
            self.promised = self.promised.max(promised);
        }
    }

    /// Encodes the header. All undefined bytes are zero [HARD-53].
    ///
    /// # Errors
    /// If the version of the header cannot encode a field.
    pub fn encode(&self) -> Result<Bytes, HeaderEncodeError> {
        let length = self.encoded_len();
        let capacity = usize::try_from(length)
            .map_err(|_| EncodeError::TooLong { what: "checkpoint header", length })?;
        let mut out = BytesMut::with_capacity(capacity);
        if self.version.has_configuration() {
            self.put_fields(length, &mut out)?;
        } else if self.next_vote.version().has_configuration() {
            return Err(HeaderEncodeError::VoteTooNew {
                header: self.version,
                vote: self.next_vote.version(),
            });
        }
        assert_eq!(out.len() as u64, self.fields_len(), "size of a checkpoint header's fields");
        out.put_slice(self.next_vote.encoded());
        out.resize(capacity, 0);
        Ok(out.freeze())
    }

    fn put_fields(&self, length: u64, out: &mut BytesMut) -> Result<(), HeaderEncodeError> {
        let version = self.version;
        let configuration = self.configuration.as_ref().ok_or(HeaderEncodeError::NoConfiguration(version))?;
        out.put_u16_le(version.number());
        out.put_u32_le(
            u32::try_from(length).map_err(|_| EncodeError::TooLong { what: "checkpoint header", length })?,
        );
        // The header's checksum field is unused.
        out.put_u64_le(0);
        put_member_id(self.member, version, out)?;
        out.put_u64_le(self.executed.0);
        put_ballot(self.promised, version, out)?;
        out.put_u32_le(configuration.number);
        out.put_u64_le(configuration.initial_decree.0);
        encode_member_set(&configuration.members, version, CookieLimit::OwnLog, out)?;
        if version.has_extended_checkpoint_header() {
            out.put_u8(self.state_saved.into());
            out.put_u64_le(self.size);
            out.put_u32_le(self.block_size);
        }
        Ok(())
    }
}

/// The size of a checkpoint header that has `next_vote` at the offset `vote_offset` [STOR-32].
#[must_use]
pub fn header_len(vote_offset: u64, next_vote: &Vote) -> u64 {
    round_to_page(round_to_page(next_vote.encoded().len() as u64) + vote_offset)
}

/// Decodes the next vote of a checkpoint from the start of `bytes`, without verifying its checksum.
///
/// # Errors
/// [`DecodeError::UnknownId`] for a message of another kind, and those of [`Vote::decode_own`].
pub fn unverified_next_vote(bytes: &Bytes) -> Result<(RawHeader, Vote), DecodeError> {
    let raw = RawHeader::decode(bytes)?;
    if raw.id != MessageId::Vote as u16 {
        return Err(DecodeError::UnknownId(raw.id));
    }
    Ok((raw, Vote::decode_own(bytes)?))
}

/// Decodes the vote at the start of `bytes`, and verifies its checksum [STOR-36].
fn decode_next_vote(bytes: &Bytes) -> Result<Vote, HeaderError> {
    let (_, vote) = unverified_next_vote(bytes)?;
    if vote.checksum_is_valid() { Ok(vote) } else { Err(HeaderError::NextVote) }
}
