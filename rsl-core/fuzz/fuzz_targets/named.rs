//! Any bytes as the payload of a packet: the message has one name, keeps its meaning when it is packed and
//! sent again, and holds no more than was there. The same goes for its trailers.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use rsl_core::types::Ballot;
use rsl_core_fuzz::sealed;
use rsl_core_protocol::wire::{Announcement, Kind, Message, Named, lane_trailer, offered_lane};

/// A message may end before its optional fields, and is encoded again with them.
const MAX_ADDED_BYTES: usize = 64;

fuzz_target!(|data: &[u8]| {
    let Ok(message) = Message::decode_packet_payload(&Bytes::copy_from_slice(data)) else { return };
    let named = Named::from(message.clone());
    assert!([message.kind(), Kind::Unknown].contains(&named.kind()));
    assert_eq!(named.header().member, message.header().member);
    let packed = Message::from(named.clone());
    let sent = packed.encode_announcing(None).expect("what was read can be written");
    assert!(sent.len() <= data.len() + MAX_ADDED_BYTES, "fields come from bytes that are there");
    assert_eq!(Message::decode_packet_payload(&sent).map(Named::from).as_ref(), Ok(&named));
    assert_eq!(Message::decode(&sent).is_ok(), packed.has_legacy_id());
    match &message {
        Message::Prepare(carrier) if named.kind() != Kind::Prepare => {
            assert_eq!(carrier.header.ballot, Ballot::EMPTY, "a real Prepare is never a parcel");
        }
        _ => assert_eq!(packed, message, "only a parcel has bytes that are ignored"),
    }
    if let Named::Forward(_, batch) = &named {
        assert!(batch.requests.iter().all(|request| !request.is_empty()));
    }
    let (fields, trailer) = data.split_at(sent.len().min(data.len()));
    check_trailers(&message, &[fields, &sealed(trailer)].concat().into());
});

fn check_trailers(message: &Message, bytes: &Bytes) {
    if let Some(announcement) = Announcement::find(message, bytes) {
        let again = message.encode_announcing(Some(&announcement)).expect("what was read can be written");
        assert_eq!(Announcement::find(message, &again), Some(announcement));
    }
    if let Some(lane) = offered_lane(message, bytes) {
        assert!(bytes[message.encoded_len() as usize..].starts_with(&lane_trailer(&lane)));
    }
}
