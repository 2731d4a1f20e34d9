//! Converts messages, member sets and records to JSON, using the field names and number formats of
//! the golden disk manifests: decrees as integers, ballots as `[id, member]`, checksums and byte
//! strings as hex, flags as 0 or 1.
//!
//! A field that a version lacks is shown with the value that a reader assumes. Many programs read
//! JSON numbers as floating point, so a number too large for that gets an extra field with its 16
//! hex digits.

use rsl_core::types::{Ballot, MemberSet, ProtocolVersion};
use rsl_core_protocol::format;
use rsl_core_protocol::wire::{MessageId, RawHeader, Vote};
use serde_json::{Map, Value, json};

use super::log::{Body, ChecksumState, Entry, Found, Record};

/// The fields of an object, in the order in which they are shown.
pub(super) type Fields = Map<String, Value>;

/// The field `requestHeads` shows the beginning of this many requests, and this many bytes of each.
const SHOWN_REQUESTS: usize = 8;
const SHOWN_BYTES: usize = 16;

/// Floating point represents all integers up to this value exactly.
const MAX_EXACT_FLOAT: u64 = 1 << 53;

/// For every number above [`MAX_EXACT_FLOAT`], adds a field in the hex format of `rsl decode`: `payloadHex`
/// for `payload`, and so on.
pub(super) fn add_hex_for_large_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                add_hex_for_large_numbers(item);
            }
        }
        Value::Object(fields) => {
            let mut hex_fields = Vec::new();
            for (name, field) in fields.iter_mut() {
                add_hex_for_large_numbers(field);
                if let Some(number) = field.as_u64()
                    && number > MAX_EXACT_FLOAT
                {
                    hex_fields.push((format!("{name}Hex"), Value::from(format!("{number:#018x}"))));
                }
            }
            fields.extend(hex_fields);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// A ballot: `[id, member]`.
pub(super) fn ballot(ballot: Ballot) -> Value {
    json!([ballot.id, ballot.member.to_string()])
}

/// A member set. From version 4 on, each member has a learn port. Earlier versions store an application port
/// in its place.
pub(super) fn member_set(set: &MemberSet, version: ProtocolVersion) -> Value {
    let has_learn_ports = version >= ProtocolVersion::V4;
    let members: Vec<Value> = set
        .nodes
        .iter()
        .map(|node| {
            let (port_name, port) =
                if has_learn_ports { ("learnPort", node.learn_port) } else { ("appPort", node.app_port) };
            json!({
                "id": node.id.to_string(),
                "ip": node.ip.to_string(),
                "rslPort": node.rsl_port,
                port_name: port,
                "host": String::from_utf8_lossy(&node.host_name),
            })
        })
        .collect();
    json!({ "members": members, "cookie": hex::encode(&set.cookie) })
}

/// The fields of a message header. The caller supplies the `version` to show, because the decoded header of a
/// vote of version 7 says 6.
pub(super) fn header(raw: &RawHeader, version: u16) -> Fields {
    let header = &raw.header;
    let name = MessageId::from_number(raw.id).map_or_else(|| "unknown".into(), |id| format!("{id:?}"));
    let mut fields = Fields::new();
    fields.insert("version".into(), version.into());
    fields.insert("len".into(), raw.length.into());
    fields.insert("checksum".into(), format!("{:#018x}", header.checksum).into());
    fields.insert("msgId".into(), raw.id.into());
    fields.insert("type".into(), name.into());
    fields.insert("memberId".into(), header.member.to_string().into());
    fields.insert("decree".into(), header.decree.0.into());
    fields.insert("config".into(), header.configuration.into());
    fields.insert("ballot".into(), ballot(header.ballot));
    fields.insert("payload".into(), header.payload.into());
    fields
}

/// Inserts the fields of a vote's body.
pub(super) fn insert_vote(fields: &mut Fields, vote: &Vote) {
    if let Some(link) = vote.link() {
        fields.insert("link".into(), format!("{:#018x}", link.number()).into());
    }
    fields.insert("cookie".into(), hex::encode(vote.cookie()).into());
    fields.insert("isReconfiguration".into(), u8::from(vote.reconfiguration().is_some()).into());
    if let Some(members) = vote.reconfiguration() {
        fields.insert("newConfiguration".into(), member_set(members, vote.version()));
    }
    fields.insert("relinquish".into(), u8::from(vote.relinquish()).into());
    fields.insert("numRequests".into(), vote.request_count().into());
    fields.insert("requestLens".into(), vote.requests().map(|request| request.len()).collect());
    let head = |request: bytes::Bytes| hex::encode(&request[..request.len().min(SHOWN_BYTES)]);
    fields.insert("requestHeads".into(), vote.requests().take(SHOWN_REQUESTS).map(head).collect());
}

/// Inserts what the checks of a message have found. A member id is a string in a field of 64 bytes, and the
/// format does not define the bytes after its NUL. `garbage_in_ids` counts those that are not zero [STOR-34].
pub(super) fn insert_checks(fields: &mut Fields, checksum: ChecksumState, garbage_in_ids: u64) {
    fields.insert("checksumState".into(), checksum.name().into());
    if garbage_in_ids > 0 {
        fields.insert("nonzeroGarbageAfterNul".into(), garbage_in_ids.into());
    }
}

/// The message of a record.
fn record_message(record: &Record) -> Fields {
    let mut fields = header(&record.raw, record.version);
    match &record.body {
        Body::Decoded(format::Record::Vote(vote)) => insert_vote(&mut fields, vote),
        Body::Decoded(format::Record::Prepare(prepare)) => {
            fields.insert("cookie".into(), hex::encode(&prepare.cookie).into());
        }
        Body::Decoded(_) | Body::WrongKind | Body::Malformed(_) | Body::NotListed => {}
    }
    insert_checks(&mut fields, record.checksum, record.garbage_in_ids);
    fields
}

/// One entry of a log, as an element of the list `messages`. Anything but a valid record gets an
/// `error` field.
pub(super) fn entry(entry: &Entry) -> Value {
    let mut fields = Fields::new();
    fields.insert("offset".into(), entry.offset.into());
    fields.insert("paddedLen".into(), entry.len.into());
    match &entry.found {
        Found::Record(record) => {
            fields.insert("paddingZero".into(), record.padding_zero.into());
            fields.insert("msg".into(), record_message(record).into());
        }
        Found::Torn { raw, .. } => {
            fields.insert("msg".into(), header(raw, raw.header.version.number()).into());
        }
        Found::Zeros | Found::Garbage { .. } | Found::Fragment { .. } => {}
    }
    if let Some(problem) = entry.problem() {
        fields.insert("error".into(), problem.into());
    }
    fields.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_numbers_stand_as_text_beside() {
        let mut value = json!({ "a": [{ "payload": u64::MAX, "decree": MAX_EXACT_FLOAT, "name": "x" }], "size": MAX_EXACT_FLOAT + 1 });
        add_hex_for_large_numbers(&mut value);
        let expected = json!({
            "a": [{ "payload": u64::MAX, "decree": MAX_EXACT_FLOAT, "name": "x", "payloadHex": "0xffffffffffffffff" }],
            "size": MAX_EXACT_FLOAT + 1,
            "sizeHex": "0x0020000000000001",
        });
        assert_eq!(value, expected);
    }
}
