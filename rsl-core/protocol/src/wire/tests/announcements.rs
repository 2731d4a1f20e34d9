//! The trailer of status messages and invitations.

use std::net::Ipv4Addr;

use bytes::Bytes;

use super::{ballot, extended, patched, smallest_messages};
use crate::format::Past;
use crate::types::{DirectoryId, MemberId, ProtocolVersion, SetClaim, SetId, SetProposal};
use crate::wire::{Announcement, LaneAddress, Message, Release, VotingStatus, checksum};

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
    expected.extend(announcement().features.to_le_bytes());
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
/// fields are read [V7-78].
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
    // Release 2.0.0 sends this: a decree in the place of the filler, and nothing after it.
    let mut longer = whole.clone();
    longer.splice(153..153, 9_u64.to_le_bytes());
    longer[8..10].copy_from_slice(&169_u16.to_le_bytes());
    assert_eq!(found(&resealed(longer.clone())), Some(announcement()));
    longer.splice(161..161, *b"new fields");
    longer[8..10].copy_from_slice(&179_u16.to_le_bytes());
    let longer = resealed(longer);
    assert_eq!(found(&longer), Some(announcement()));
    assert_eq!(found(&[&longer[..], b"more"].concat()), Some(announcement()));
    assert_eq!(Announcement::find(message, &Bytes::new()), None);
    let with_lane = announcement().with_lane(Some(LaneAddress([7; 32])));
    let whole = with_lane.encode();
    assert_eq!((whole.len(), found(&whole)), (201, Some(with_lane)));
}

/// [V7-77]
#[test]
fn the_features_name_the_release() {
    let Release::Numbered(major, minor) = Release::of(announcement().features) else { panic!("legacy") };
    assert!(env!("CARGO_PKG_VERSION").starts_with(&format!("{major}.{minor}.")));

    // The third has all bits that 2.0.0 can send. The last has bits that a later release may use.
    let releases = [0, 0x1F9, 0x1FF, 0x739, 0x2_0739, 0x939, 0xFFFF_FF39].map(Release::of);
    let numbers = [(2, 0), (2, 0), (3, 0), (3, 2), (4, 0), (127, 255)];
    assert_eq!(releases[0], Release::Legacy);
    assert_eq!(releases[1..], numbers.map(|(major, minor)| Release::Numbered(major, minor)));
    assert!(releases.is_sorted());
    assert_eq!(Release::Numbered(3, 2).bits(), 0x2_0600);
}

/// [V7-103]
#[test]
fn a_directory_remembers_the_major_number() {
    let member = MemberId::from_number(1);
    let past = Past { releases: Past::releases_of([(member, 0x2_0739)]), ..Past::default() };
    assert_eq!(past.features_of(member).map(Release::of), Some(Release::Numbered(3, 0)));
    assert!(!Past { highest_ballot: Some(1), ..past }.has_legacy_member());
}

/// The decoder of 2.0.0 takes any 32 bits as the features, and then only tests single bits. So it accepts a
/// trailer that differs from its own in no other place, and in none of those bits [V7-76] [V7-77].
#[test]
fn release_2_0_0_finds_no_difference_from_its_own_trailer() {
    const TESTED_BITS: u32 = 1 | 2 | 4 | 8 | 16 | 32 | 256;
    // What that release encodes for the same sender.
    const ITS_OWN: &str = "\
        52534c48454c4c4fb9000600f9010000000000008877665544332211d1d1d1d1d1d1d1d1d1d1d1d1d1d1d1d15e5e5e5e\
        5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e0107000000723100000000000000000000000000\
        000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
        000a000001204e214effffffffffffffffffffffffffffffff000000000000000080767dd9485042de";
    let voting_status = Some(VotingStatus::InDoubt);
    let mut trailer = Announcement { voting_status, ..announcement() }.encode().to_vec();
    assert_eq!(resealed(trailer.clone()), trailer);

    let features = u32::from_le_bytes(trailer[12..16].try_into().unwrap());
    let as_tested = features & TESTED_BITS | 64 | 128;
    trailer[12..16].copy_from_slice(&as_tested.to_le_bytes());
    let digits: String = resealed(trailer).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(digits, ITS_OWN);
}
