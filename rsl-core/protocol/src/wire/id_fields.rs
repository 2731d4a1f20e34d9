//! Finds the member ids in an encoded message, for tools that show what follows their terminators.
//!
//! A decoder drops those bytes, which the format does not define [WIRE-61]. It also stops at the first bad
//! value, whereas these functions follow the lengths alone, and so also work on a vote with bad values.

use bytes::Bytes;

use super::codec::Reader;
use super::header::ID_FIELD;
use super::{DecodeError, MessageId, RawHeader};
use crate::types::ProtocolVersion;

/// The whole fields of the ids that `message` stores as strings: the sender, the owner of the ballot, and the
/// members that a vote proposes. `raw` is the header of `message`. The members are left out if their list is
/// cut off.
#[must_use]
pub fn string_id_fields(message: &Bytes, raw: &RawHeader) -> Vec<Bytes> {
    let version = raw.header.version;
    if !version.has_string_ids() {
        return Vec::new();
    }
    let mut fields = header_ids(message, version).unwrap_or_default();
    if raw.id == MessageId::Vote as u16 {
        fields.extend(proposed_ids(message, version).unwrap_or_default());
    }
    fields
}

fn header_ids(message: &Bytes, version: ProtocolVersion) -> Result<Vec<Bytes>, DecodeError> {
    let id_size = version.member_id_size() as u64;
    let mut reader = Reader::new(message);
    reader.skip("fields up to the message id", ID_FIELD.end as u64)?;
    let sender = reader.take("member id", id_size)?;
    reader.skip("decree, configuration number and ballot id", 8 + 4 + 4)?;
    Ok(vec![sender, reader.take("member id", id_size)?])
}

fn proposed_ids(vote: &Bytes, version: ProtocolVersion) -> Result<Vec<Bytes>, DecodeError> {
    let mut reader = Reader::new(vote);
    reader.skip("header", version.base_size() as u64)?;
    reader.primary_cookie(version)?;
    let mut ids = Vec::new();
    if reader.u8("reconfiguration flag")? == 0 {
        return Ok(ids);
    }
    // A host name is skipped only to reach the next id, so the length of the last one does not matter.
    let mut name_len = 0;
    for _ in 0..reader.u16("number of members")? {
        reader.skip("host name", name_len)?;
        ids.push(reader.take("member id", version.member_id_size() as u64)?);
        reader.skip("address and ports", 4 + 2 + 2)?;
        name_len = reader.u16("host name length")?.into();
    }
    Ok(ids)
}
