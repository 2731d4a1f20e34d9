//! Converts messages, member sets and records to JSON, using the field names and number formats of
//! the golden disk manifests: decrees as integers, ballots as `[id, member]`, checksums and byte
//! strings as hex, flags as 0 or 1.
//!
//! A field that a version lacks is shown with the value that a reader assumes. Many programs read
//! JSON numbers as floating point, so a number too large for that gets an extra field with its 16
//! hex digits.

use rsl_core::types::{Ballot, MemberSet, ProtocolVersion};
use rsl_core::wire::{Message, MessageId, RawHeader, Vote};
use serde_json::{Map, Value, json};

use super::log::{Body, ChecksumState, Entry, Found, Record};

/// The fields of an object, in the order in which they are shown.
pub(super) type Fields = Map<String, Value>;

/// `requestHeads` shows the first `HEAD` bytes of the first `HEADS` requests.
const HEADS: usize = 8;
const HEAD: usize = 16;

/// Floating point represents all integers up to this value exactly.
const EXACT: u64 = 1 << 53;

/// For every number above [`EXACT`], adds a field in the hex format of `rsl decode`: `payloadHex`
/// for `payload`, and so on.
pub(super) fn add_exact(value: &mut Value) {
    match value {
        Value::Array(values) => {
            for value in values {
                add_exact(value);
            }
        }
        Value::Object(fields) => {
            for value in fields.values_mut() {
                add_exact(value);
            }
            let large = fields.iter().filter_map(|(name, value)| {
                let number = value.as_u64().filter(|number| *number > EXACT)?;
                Some((format!("{name}Hex"), Value::from(format!("{number:#018x}"))))
            });
            let large: Vec<_> = large.collect();
            fields.extend(large);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// A ballot: `[id, member]`.
pub(super) fn ballot(ballot: Ballot) -> Value {
    json!([ballot.id, ballot.member.to_string()])
}

/// A member set as JSON. Each member has a learn port or an application port, depending on
/// `version`.
pub(super) fn member_set(set: &MemberSet, version: ProtocolVersion) -> Value {
    let members: Vec<Value> = set
        .nodes
        .iter()
        .map(|node| {
            let (port, value) = if version.has_learn_ports() {
                ("learnPort", node.learn_port)
            } else {
                ("appPort", node.app_port)
            };
            json!({
                "id": node.id.to_string(),
                "ip": node.ip.to_string(),
                "rslPort": node.rsl_port,
                port: value,
                "host": String::from_utf8_lossy(&node.host_name),
            })
        })
        .collect();
    json!({ "members": members, "cookie": hex::encode(&set.cookie) })
}

/// The fields of a message header.
pub(super) fn header(raw: &RawHeader) -> Fields {
    let header = &raw.header;
    let name = MessageId::from_number(raw.id).map_or_else(|| "unknown".into(), |id| format!("{id:?}"));
    let mut fields = Fields::new();
    fields.insert("version".into(), header.version.number().into());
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
    fields.insert("version".into(), Vote::version_number(vote.encoded(), vote.header()).into());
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
    let head = |request: bytes::Bytes| hex::encode(&request[..request.len().min(HEAD)]);
    fields.insert("requestHeads".into(), vote.requests().take(HEADS).map(head).collect());
}

/// Inserts the checksum state, and the number of non-zero undefined bytes if there are any.
pub(super) fn insert_state(fields: &mut Fields, checksum: ChecksumState, undefined: u64) {
    fields.insert("checksumState".into(), checksum.name().into());
    if undefined > 0 {
        fields.insert("nonzeroGarbageAfterNul".into(), undefined.into());
    }
}

/// The message of a record.
fn record_message(record: &Record) -> Fields {
    let mut fields = header(&record.raw);
    fields.insert("version".into(), record.version.into());
    match &record.body {
        Body::Message(Message::Vote(vote)) => insert_vote(&mut fields, vote),
        Body::Message(Message::Prepare(prepare)) => {
            fields.insert("cookie".into(), hex::encode(&prepare.cookie).into());
        }
        Body::Message(_) | Body::WrongKind | Body::Malformed(_) | Body::NotListed => {}
    }
    insert_state(&mut fields, record.checksum, record.undefined);
    fields
}

/// One element of `messages`. Anything but a valid record gets an `error` field.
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
            fields.insert("msg".into(), header(raw).into());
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
        let mut value =
            json!({ "a": [{ "payload": u64::MAX, "decree": EXACT, "name": "x" }], "size": EXACT + 1 });
        add_exact(&mut value);
        let expected = json!({
            "a": [{ "payload": u64::MAX, "decree": EXACT, "name": "x", "payloadHex": "0xffffffffffffffff" }],
            "size": EXACT + 1,
            "sizeHex": "0x0020000000000001",
        });
        assert_eq!(value, expected);
    }
}
