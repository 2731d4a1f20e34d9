//! Any bytes as a message: no panic, and what decodes can be written and reads as the same again. Also any
//! bytes as the list of wanted members at the end of a cookie.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use rsl_core::types::{MemberSet, ProtocolVersion};
use rsl_core_protocol::wire::codec::Reader;
use rsl_core_protocol::wire::{
    CookieLimit, EncodeError, Message, RawHeader, Vote, checksum, encode_member_set,
};

fuzz_target!(|data: &[u8]| {
    let bytes = Bytes::copy_from_slice(data);
    if let Ok(message) = Message::decode(&bytes) {
        let again = message.encode().expect("what was read can be written");
        assert_eq!(again.len() as u64, message.encoded_len());
        assert!(again.len() <= bytes.len(), "fields come from bytes that are there");
        assert_eq!(Message::decode(&again).as_ref(), Ok(&message));
        let summed = message.encode_with_checksum().expect("what was read can be written");
        let raw = RawHeader::decode(&summed).expect("a header");
        assert_eq!((raw.length as usize, raw.id), (summed.len(), message.id() as u16));
    }
    if let Ok(vote) = Vote::decode_own(&bytes) {
        check_vote(&vote, &bytes);
    }
    check_wanted_members(&bytes);
    for version in ProtocolVersion::ALL {
        let mut reader = Reader::new(&bytes);
        if let Ok(set) = reader.member_set(version, CookieLimit::OwnLog) {
            let size = reader.offset();
            let mut again = bytes::BytesMut::new();
            encode_member_set(&set, version, CookieLimit::OwnLog, &mut again).expect("a set that was read");
            assert_eq!(again.len(), size);
            let again = again.freeze();
            let mut reader = Reader::new(&again);
            assert_eq!(reader.member_set(version, CookieLimit::OwnLog), Ok(set));
            assert_eq!(reader.offset(), size);
        }
    }
});

/// A vote keeps its bytes, its requests lie within them, and it can be proposed again in every version.
fn check_vote(vote: &Vote, bytes: &Bytes) {
    assert_eq!(vote.encoded()[..], bytes[..vote.encoded().len()]);
    assert_eq!(vote.requests().count(), vote.request_count() as usize);
    assert!(vote.requests().all(|request| !request.is_empty()));
    for version in ProtocolVersion::ALL {
        let header = rsl_core_protocol::wire::Header { version, ..*vote.header() };
        match vote.repropose(header, vote.cookie().clone()) {
            Ok(again) => {
                assert!(again.same_value(vote) && again.checksum_is_valid() && !again.relinquish());
                assert_eq!(Vote::decode_own(again.encoded()).map(|read| read.same_value(vote)), Ok(true));
            }
            Err(error) => assert!(matches!(error, EncodeError::IdNotNumeric { .. }), "{error}"),
        }
    }
}

/// The list counts only in its own configuration, and the application gets its own cookie back.
fn check_wanted_members(list: &Bytes) {
    const CONFIGURATION: u32 = 1;
    const OWN_COOKIE: &[u8] = b"own";
    let with_cookie = |cookie: Bytes| MemberSet { nodes: Vec::new(), cookie };
    if let Some(without) = with_cookie(list.clone()).without_wish() {
        assert!(list.starts_with(&without.cookie));
    }
    let length = (list.len() as u32).to_le_bytes();
    let sum = checksum(&[&CONFIGURATION.to_le_bytes(), &list[..]].concat()).to_le_bytes();
    let members = with_cookie([OWN_COOKIE, list, &length, &sum, b"RSLWISH1"].concat().into());
    let without = members.without_wish().expect("the cookie ends with a list");
    assert_eq!(without.cookie, OWN_COOKIE);
    assert_eq!(members.wish(CONFIGURATION + 1), None);
    let Some(wanted) = members.wish(CONFIGURATION) else { return };
    assert_eq!(wanted.cookie, OWN_COOKIE);
    if let Some(again) = without.with_wish_from(CONFIGURATION, &wanted.nodes, &without) {
        assert_eq!(again.wish(CONFIGURATION), Some(wanted));
    }
}
