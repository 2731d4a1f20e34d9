//! Converts messages to JSON, using the field names and number formats of the message test vectors:
//! 64-bit values as 16-digit hex strings, smaller ones as numbers, byte strings as hex, flags as 0
//! or 1.
//!
//! A field that the message's version lacks is shown with the value that a reader assumes
//! [WIRE-111].

use rsl_core::types::{Ballot, MemberSet, Node};
use rsl_core_protocol::wire::{BatchId, Header, LogRange, MAGIC, Message, MessageId, Named, RawHeader, Vote};
use serde_json::{Map, Value, json};

/// The fields of an object, in the order in which they are shown.
pub(crate) type Fields = Map<String, Value>;

/// A 64-bit value: `0x` and 16 hex digits.
pub(crate) fn hex64(value: u64) -> Value {
    format!("{value:#018x}").into()
}

/// The fields of a message of any kind.
pub(crate) fn message_fields(message: &Message) -> Fields {
    if let Message::Vote(vote) = message {
        return vote_fields(vote);
    }
    let mut fields = header_fields(message.header(), message.id() as u16);
    match message {
        Message::Prepare(prepare) => {
            fields.insert("primaryCookie".into(), hex::encode(&prepare.cookie).into());
        }
        Message::PrepareAccepted(promise) => {
            fields.insert("vote".into(), vote_fields(&promise.vote).into());
        }
        Message::StatusResponse(response) => {
            fields.insert("queryDecree".into(), hex64(response.query.decree.0));
            insert_ballot(&mut fields, "queryBallotId", "queryBallotMemberId", response.query.ballot);
            fields.insert("lastReceivedAgo".into(), hex64(response.last_received_ago.cast_unsigned()));
            insert_log_range(&mut fields, &response.log);
            insert_ballot(&mut fields, "maxBallotId", "maxBallotMemberId", response.max_ballot);
            fields.insert("state".into(), response.state.into());
        }
        Message::Join(join) => {
            fields.insert("learnPort".into(), join.learn_port.into());
            insert_log_range(&mut fields, &join.log);
        }
        Message::Bootstrap(bootstrap) => insert_member_set(&mut fields, &bootstrap.members),
        Message::Vote(_)
        | Message::VoteAccepted(_)
        | Message::NotAccepted(_)
        | Message::StatusQuery(_)
        | Message::FetchVotes(_)
        | Message::FetchCheckpoint(_)
        | Message::ReconfigurationDecision(_)
        | Message::DefunctConfiguration(_)
        | Message::JoinRequest(_) => {}
    }
    fields
}

/// What one of our own messages says beyond the fields of its envelope.
pub(crate) fn contents(named: &Named) -> Option<Value> {
    let ballot = named.header().ballot.id;
    let batch = |id: &BatchId| json!({ "run": hex64(id.run), "number": hex64(id.number) });
    Some(match named {
        Named::ReadIndexQuery(_, number) | Named::Inquiry(_, number) => json!({ "number": hex64(*number) }),
        Named::ReadIndexResponse(response) => {
            json!({ "number": hex64(response.number), "isChosen": u8::from(response.is_chosen) })
        }
        Named::InquiryResponse(response) => {
            let doubt = response
                .doubt
                .map(|doubt| json!({ "run": hex64(doubt.run), "hasHistory": u8::from(doubt.has_history) }));
            json!({ "number": hex64(response.number), "doubt": doubt })
        }
        Named::Heartbeat(_, heartbeat) => json!({
            "ballotId": ballot,
            "atMicros": hex64(heartbeat.at.0),
            "acceptedDecree": hex64(heartbeat.accepted.0),
            "chosenDecree": hex64(heartbeat.chosen.0),
            "fence": hex64(heartbeat.fence.0),
            "asksForLease": u8::from(heartbeat.asks_for_lease),
            "maySave": u8::from(heartbeat.may_save),
        }),
        Named::HeartbeatResponse(_, response) => json!({
            "ballotId": ballot,
            "atMicros": hex64(response.at.0),
            "durableDecree": hex64(response.durable_decree.0),
            "leaseMicros": hex64(response.lease.as_micros().try_into().unwrap_or(u64::MAX)),
            "wantsToSave": u8::from(response.wants_to_save),
            "payload": hex64(response.payload),
        }),
        Named::Chosen(_, decree) => json!({ "ballotId": ballot, "decree": hex64(decree.0) }),
        Named::Forward(_, forward) => {
            let requests: Value = forward.requests.iter().map(|bytes| request_fields(bytes)).collect();
            json!({ "ballotId": ballot, "batch": batch(&forward.id), "requests": requests })
        }
        Named::ForwardPlaced(_, placement) => {
            let places = placement
                .batches
                .iter()
                .map(|(id, first)| json!({ "batch": batch(id), "firstRequest": first }));
            json!({ "ballotId": ballot, "decree": hex64(placement.decree.0), "places": Value::from_iter(places) })
        }
        Named::ForwardRepeated(_, id) | Named::ForwardRefused(_, id) => {
            json!({ "ballotId": ballot, "batch": batch(id) })
        }
        Named::Ping(_, at) | Named::Pong(_, at) => json!({ "atMicros": hex64(at.0) }),
        _ => return None,
    })
}

fn request_fields(bytes: &[u8]) -> Value {
    json!({ "len": bytes.len(), "hex": hex::encode(bytes) })
}

/// The fields of a vote.
pub(crate) fn vote_fields(vote: &Vote) -> Fields {
    // Readers ignore the message id of a vote inside a promise, so it can have any value.
    let id = RawHeader::decode(vote.encoded()).map_or(MessageId::Vote as u16, |raw| raw.id);
    let mut fields = header_fields(vote.header(), id);
    fields.insert("version".into(), Vote::version_number(vote.encoded(), vote.header()).into());
    if let Some(link) = vote.link() {
        fields.insert("link".into(), hex64(link.number()));
    }
    fields.insert("primaryCookie".into(), hex::encode(vote.cookie()).into());
    fields.insert("isReconfiguration".into(), u8::from(vote.reconfiguration().is_some()).into());
    fields.insert("relinquishPrimary".into(), u8::from(vote.relinquish()).into());
    fields.insert("numRequests".into(), vote.request_count().into());
    fields.insert("requests".into(), vote.requests().map(|bytes| request_fields(&bytes)).collect());
    if let Some(members) = vote.reconfiguration() {
        insert_member_set(&mut fields, members);
    }
    fields
}

fn header_fields(header: &Header, id: u16) -> Fields {
    let mut fields = Fields::new();
    fields.insert("memberId".into(), header.member.to_string().into());
    fields.insert("version".into(), header.version.number().into());
    fields.insert("msgId".into(), id.into());
    fields.insert("decree".into(), hex64(header.decree.0));
    fields.insert("configurationNumber".into(), header.configuration.into());
    insert_ballot(&mut fields, "ballotId", "ballotMemberId", header.ballot);
    fields.insert("payload".into(), hex64(header.payload));
    fields.insert("checksum".into(), hex64(header.checksum));
    fields.insert("magic".into(), hex64(MAGIC.into()));
    fields
}

fn insert_ballot(fields: &mut Fields, id: &str, member: &str, ballot: Ballot) {
    fields.insert(id.into(), ballot.id.into());
    fields.insert(member.into(), ballot.member.to_string().into());
}

fn insert_log_range(fields: &mut Fields, log: &LogRange) {
    fields.insert("minDecreeInLog".into(), hex64(log.min_decree_in_log.0));
    fields.insert("checkpointedDecree".into(), hex64(log.checkpointed_decree.0));
    fields.insert("checkpointSize".into(), hex64(log.checkpoint_size));
}

/// Inserts the fields `members` and `configCookie`.
pub(crate) fn insert_member_set(fields: &mut Fields, set: &MemberSet) {
    fields.insert("members".into(), set.nodes.iter().map(node_fields).collect());
    fields.insert("configCookie".into(), hex::encode(&set.cookie).into());
}

fn node_fields(node: &Node) -> Value {
    json!({
        "memberId": node.id.to_string(),
        // The four octets as they are in memory, read as a little-endian number.
        "ip_as_uint": hex64(u32::from_le_bytes(node.ip.octets()).into()),
        "rslPort": node.rsl_port,
        "rslLearnPort": node.learn_port,
        "appPort": node.app_port,
        "hostName": String::from_utf8_lossy(&node.host_name),
    })
}
