//! The trailer of status messages and invitations.

use std::net::Ipv4Addr;

use bytes::Bytes;

use super::{ballot, extended, patched, smallest_messages};
use crate::types::{Decree, DirectoryId, ProtocolVersion, SetClaim, SetId, SetProposal};
use crate::wire::{Announcement, LaneAddress, Message, checksum};

fn announcement() -> Announcement {
    let directory = DirectoryId::from_bytes([0xD1; 16]).unwrap();
    let mut announcement =
        Announcement::new(0x1122_3344_5566_7788, directory, Ipv4Addr::new(10, 0, 0, 1), 20000, 20001);
    let set = SetId::from_bytes([0x5E; 16]);
    let proposal = SetProposal { ballot: ballot(7, "r1"), set: set.unwrap(), accepted: true };
    announcement.claim = SetClaim { settled: set, proposal: Some(proposal) };
    announcement
}

/// The trailer with its checksum made right again.
fn resealed(mut trailer: Vec<u8>) -> Vec<u8> {
    let end = trailer.len() - 8;
    let sum = checksum(&trailer[..end]);
    trailer[end..].copy_from_slice(&sum.to_le_bytes());
    trailer
}

/// Status messages and invitations of every version include the trailer in their length. A reader that does
/// not know the trailer decodes the same message. Other messages remain
/// unchanged [V7-1] [PROTO-32] [PROTO-189] [WIRE-75].
#[test]
fn the_trailer_goes_behind_the_fields_of_status_messages() {
    for version in ProtocolVersion::ALL {
        for message in smallest_messages(version) {
            let plain = message.encode().unwrap();
            assert_eq!(message.encode_announcing(None).unwrap(), plain);
            let bytes = message.encode_announcing(Some(&announcement())).unwrap();
            let carries =
                matches!(message, Message::StatusQuery(_) | Message::StatusResponse(_) | Message::Join(_));
            assert_eq!(bytes.len(), plain.len() + if carries { 161 } else { 0 }, "{:?}", message.id());
            assert_eq!(Message::decode(&bytes).as_ref(), Ok(&message));
            assert_eq!(Announcement::find(&message, &bytes), carries.then(announcement));
            assert_eq!(Announcement::find(&message, &plain), None);
            if carries {
                let length = u32::try_from(bytes.len()).unwrap();
                assert_eq!(
                    bytes,
                    extended(&patched(&plain, 2, &length.to_le_bytes()), &announcement().encode())
                );
            }
        }
    }
}

/// The layout, byte by byte [V7-1].
#[test]
fn the_layout_of_the_trailer() {
    let mut expected = b"RSLHELLO".to_vec();
    expected.extend(161_u16.to_le_bytes());
    expected.extend(6_u16.to_le_bytes());
    expected.extend((Announcement::LINKS | Announcement::OPERATIONS).to_le_bytes());
    expected.extend(0x1122_3344_5566_7788_u64.to_le_bytes());
    expected.extend([0xD1; 16]);
    expected.extend([0x5E; 32]);
    expected.push(1);
    expected.extend(7_u32.to_le_bytes());
    expected.extend(b"r1");
    expected.extend([0; 62]);
    expected.extend([10, 0, 0, 1, 0x20, 0x4E, 0x21, 0x4E]);
    expected.extend([0; 8]);
    assert_eq!(announcement().encode(), resealed(expected));
}

/// A damaged or unknown trailer is ignored, and the message remains valid. Of a longer trailer, the known
/// fields are read [V7-1].
#[test]
fn damaged_trailers_are_no_trailers() {
    let message = &smallest_messages(ProtocolVersion::V6)[5];
    let plain = message.encode().unwrap();
    let found = |trailer: &[u8]| {
        let bytes = extended(&plain, trailer);
        assert_eq!(Message::decode(&bytes).as_ref(), Ok(message));
        Announcement::find(message, &bytes)
    };
    let whole = announcement().encode().to_vec();
    assert_eq!(found(&whole), Some(announcement()));
    for length in 0..whole.len() {
        assert_eq!(found(&whole[..length]), None, "{length} bytes");
    }
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        assert_eq!(found(&damaged), None, "byte {at}");
    }
    for length in [0_u16, 10, 160, 1025, u16::MAX] {
        let mut wrong = whole.clone();
        wrong[8..10].copy_from_slice(&length.to_le_bytes());
        wrong.resize(usize::from(u16::MAX), 0);
        assert_eq!(found(&resealed(wrong)), None, "length {length}");
    }
    let mut without_directory = whole.clone();
    without_directory[28..44].fill(0);
    assert_eq!(found(&resealed(without_directory)), None);
    let with_passed = Announcement { passed: Some(Decree(9)), ..announcement() };
    let mut longer = with_passed.encode().to_vec();
    assert_eq!((longer.len(), found(&longer)), (169, Some(with_passed)));
    longer.splice(161..161, *b"new fields");
    longer[8..10].copy_from_slice(&179_u16.to_le_bytes());
    let longer = resealed(longer);
    assert_eq!(found(&longer), Some(with_passed));
    assert_eq!(found(&[&longer[..], b"more"].concat()), Some(with_passed));
    assert_eq!(Announcement::find(message, &Bytes::new()), None);
    for passed in [None, Some(Decree(9))] {
        let with_lane = Announcement { passed, lane: Some(LaneAddress([7; 32])), ..announcement() };
        let whole = with_lane.encode();
        assert_eq!((whole.len(), found(&whole)), (201, Some(with_lane)));
    }
}
