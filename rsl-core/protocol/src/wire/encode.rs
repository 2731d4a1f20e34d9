//! Encodes and decodes messages: `Message::encode` and `Message::decode`.

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{
    CookieLimit, Reader, encode_member_set, length_u32, member_set_size, put_ballot, put_primary_cookie,
};
use super::header::{CHECKSUM_FIELD, CHECKSUM_FROM, RawHeader, put_header, read_header};
use super::{
    Bootstrap, DecodeError, EncodeError, Header, Join, LogRange, Message, MessageId, Prepare,
    PrepareAccepted, StatusResponse, Vote, checksum, parcel,
};
use crate::types::{Decree, Position};

/// The encoded size of a `LogRange`: two decrees and a size.
const LOG_RANGE_SIZE: u64 = 3 * 8;

/// The checksum of an encoded message. It covers everything after the checksum field [WIRE-79]. `message`
/// must end where the message ends. If `message` has at most 14 bytes, the checksum covers nothing.
#[must_use]
pub fn message_checksum(message: &[u8]) -> u64 {
    checksum(message.get(CHECKSUM_FROM..).unwrap_or_default())
}

impl Message {
    /// Decodes a message with any id from 1 to 14 from the start of `bytes`. Only a vote has to be as long as
    /// its length field says [WIRE-76] [WIRE-85]; for other messages, the decoder reads the fields and
    /// ignores any remaining bytes [WIRE-52]. The result shares `bytes`. No checksum is verified [WIRE-81].
    ///
    /// # Errors
    /// If the message is malformed. The caller should drop the message and keep the connection [WIRE-18].
    pub fn decode(bytes: &Bytes) -> Result<Message, DecodeError> {
        let mut reader = Reader::new(bytes);
        let raw @ RawHeader { header, id, .. } = read_header(&mut reader)?;
        let id = MessageId::from_number(id).ok_or(DecodeError::UnknownId(id))?;
        Ok(match id {
            MessageId::Vote => Message::Vote(Vote::decode_after(&raw, reader, bytes, CookieLimit::Enforced)?),
            MessageId::VoteAccepted => Message::VoteAccepted(header),
            MessageId::Prepare => {
                let cookie = reader.primary_cookie(header.version)?;
                Message::Prepare(Prepare { header, cookie })
            }
            MessageId::PrepareAccepted => {
                let vote = Vote::decode(&reader.rest())?;
                Message::PrepareAccepted(PrepareAccepted { header, vote })
            }
            MessageId::NotAccepted => Message::NotAccepted(header),
            MessageId::StatusQuery => Message::StatusQuery(header),
            MessageId::StatusResponse => Message::StatusResponse(read_status_response(&mut reader, header)?),
            MessageId::FetchVotes => Message::FetchVotes(header),
            MessageId::FetchCheckpoint => Message::FetchCheckpoint(header),
            MessageId::ReconfigurationDecision => Message::ReconfigurationDecision(header),
            MessageId::DefunctConfiguration => Message::DefunctConfiguration(header),
            MessageId::Join => {
                let learn_port = reader.u16("learn port")?;
                Message::Join(Join { header, learn_port, log: read_log_range(&mut reader)? })
            }
            MessageId::JoinRequest => Message::JoinRequest(header),
            MessageId::Bootstrap => {
                let members = reader.member_set(header.version, CookieLimit::Enforced)?;
                Message::Bootstrap(Bootstrap { header, members })
            }
        })
    }

    /// Decodes the payload of a packet. A packet must not carry a request for the learn port, but it may have
    /// the additional message id that only this library uses [WIRE-12] [V7-31].
    ///
    /// # Errors
    /// Those of [`Message::decode`], and if the message is a `FetchVotes` or a `FetchCheckpoint`.
    pub fn decode_packet_payload(bytes: &Bytes) -> Result<Message, DecodeError> {
        match Message::decode(bytes) {
            Ok(message @ (Message::FetchVotes(_) | Message::FetchCheckpoint(_))) => {
                Err(DecodeError::UnknownId(message.id() as u16))
            }
            Err(DecodeError::UnknownId(parcel::OWN_ID)) => parcel::decode_with_own_id(bytes),
            decoded => decoded,
        }
    }

    /// Size of the encoded message [WIRE-75].
    #[must_use]
    pub fn encoded_len(&self) -> u64 {
        let version = self.header().version;
        let ballot_size = 4 + version.member_id_size() as u64;
        let body = match self {
            Message::Vote(vote) => return vote.encoded().len() as u64,
            Message::Prepare(prepare) if version.has_primary_cookie() => 4 + prepare.cookie.len() as u64,
            Message::PrepareAccepted(promise) => promise.vote.encoded().len() as u64,
            // The query's decree and ballot, the age of the newest vote, the log, the promise and the role.
            Message::StatusResponse(_) => 8 + ballot_size + 8 + LOG_RANGE_SIZE + ballot_size + 4,
            // The learn port and the log.
            Message::Join(_) => 2 + LOG_RANGE_SIZE,
            Message::Bootstrap(bootstrap) => member_set_size(&bootstrap.members, version),
            Message::Prepare(_)
            | Message::VoteAccepted(_)
            | Message::NotAccepted(_)
            | Message::StatusQuery(_)
            | Message::FetchVotes(_)
            | Message::FetchCheckpoint(_)
            | Message::ReconfigurationDecision(_)
            | Message::DefunctConfiguration(_)
            | Message::JoinRequest(_) => 0,
        };
        version.base_size() as u64 + body
    }

    /// Encodes the message in the version of its header. A vote, alone or in a promise, keeps the bytes that
    /// it arrived with [WIRE-62]. Every other message gets the value of `header.checksum`.
    ///
    /// # Errors
    /// If that version cannot encode an id [HARD-13], or a length is too large.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        if let Message::Vote(vote) = self {
            return Ok(vote.encoded().clone());
        }
        self.encode_fields().map(BytesMut::freeze)
    }

    /// Encodes the message with a computed checksum, as log records and ReconfigurationDecision need it
    /// [WIRE-79]. A vote keeps its bytes.
    ///
    /// # Errors
    /// Those of [`Message::encode`].
    pub fn encode_with_checksum(&self) -> Result<Bytes, EncodeError> {
        if let Message::Vote(vote) = self {
            return Ok(vote.encoded().clone());
        }
        let mut out = self.encode_fields()?;
        let sum = message_checksum(&out);
        out[CHECKSUM_FIELD].copy_from_slice(&sum.to_le_bytes());
        Ok(out.freeze())
    }

    fn encode_fields(&self) -> Result<BytesMut, EncodeError> {
        let header = self.header();
        let version = header.version;
        let length = length_u32("message", self.encoded_len())?;
        let mut out = BytesMut::with_capacity(length as usize);
        put_header(header, self.id(), length, &mut out)?;
        match self {
            Message::Vote(vote) => {
                // A vote's bytes include its own header.
                out.clear();
                out.put_slice(vote.encoded());
            }
            Message::Prepare(prepare) => put_primary_cookie(&prepare.cookie, version, &mut out)?,
            Message::PrepareAccepted(promise) => out.put_slice(promise.vote.encoded()),
            Message::StatusResponse(response) => put_status_response(response, &mut out)?,
            Message::Join(join) => {
                out.put_u16_le(join.learn_port);
                put_log_range(&join.log, &mut out);
            }
            Message::Bootstrap(bootstrap) => {
                encode_member_set(&bootstrap.members, version, CookieLimit::Enforced, &mut out)?;
            }
            Message::VoteAccepted(_)
            | Message::NotAccepted(_)
            | Message::StatusQuery(_)
            | Message::FetchVotes(_)
            | Message::FetchCheckpoint(_)
            | Message::ReconfigurationDecision(_)
            | Message::DefunctConfiguration(_)
            | Message::JoinRequest(_) => {}
        }
        assert_eq!(out.len(), length as usize, "size of a message");
        Ok(out)
    }
}

fn read_status_response(reader: &mut Reader<'_>, header: Header) -> Result<StatusResponse, DecodeError> {
    let version = header.version;
    Ok(StatusResponse {
        header,
        query: Position::new(Decree(reader.u64("query decree")?), reader.ballot(version)?),
        last_received_ago: reader.u64("last received ago")?.cast_signed(),
        log: read_log_range(reader)?,
        max_ballot: reader.ballot(version)?,
        state: reader.u32("state")?,
    })
}

fn put_status_response(response: &StatusResponse, out: &mut BytesMut) -> Result<(), EncodeError> {
    let version = response.header.version;
    out.put_u64_le(response.query.decree.0);
    put_ballot(response.query.ballot, version, out)?;
    out.put_i64_le(response.last_received_ago);
    put_log_range(&response.log, out);
    put_ballot(response.max_ballot, version, out)?;
    out.put_u32_le(response.state);
    Ok(())
}

fn read_log_range(reader: &mut Reader<'_>) -> Result<LogRange, DecodeError> {
    Ok(LogRange {
        min_decree_in_log: Decree(reader.u64("min decree in log")?),
        checkpointed_decree: Decree(reader.u64("checkpointed decree")?),
        checkpoint_size: reader.u64("checkpoint size")?,
    })
}

fn put_log_range(log: &LogRange, out: &mut BytesMut) {
    out.put_u64_le(log.min_decree_in_log.0);
    out.put_u64_le(log.checkpointed_decree.0);
    out.put_u64_le(log.checkpoint_size);
}
