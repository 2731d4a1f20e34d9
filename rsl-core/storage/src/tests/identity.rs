//! The identity file of a data directory.

use std::io::ErrorKind;
use std::net::Ipv4Addr;

use super::*;
use crate::format::{IDENTITY_FILE, Identity};
use crate::types::{DirectoryId, SetId};

/// The file is replaced atomically, also when the directory is assigned to another set. A missing file means no
/// identity. A damaged or too long file is a separate error. A restart finds the same history [V7-25].
#[test]
fn the_identity_file() {
    let disk = disk();
    let directory = open(&disk);
    assert_eq!(read_identity(&disk, &root()).unwrap(), None);
    let id = DirectoryId::from_bytes([1; 16]).unwrap();
    let identity = Identity::new(id, member("1"), Ipv4Addr::LOCALHOST, 20_001, 20_002);
    directory.write_identity(&identity).unwrap();
    assert_eq!(read_identity(&disk, &root()).unwrap(), Some(identity));
    let set = SetId::from_bytes([2; 16]).unwrap();
    let assigned = directory.assign_set(&identity, set, 77).unwrap();
    assert_eq!(read_identity(&disk, &root()).unwrap(), Some(assigned));
    assert_eq!((assigned.claim.settled, assigned.settled_at, assigned.directory), (Some(set), 77, id));
    drop(directory);
    put_log(&disk, 0, &[vote(1, 1), vote(2, 1)]);
    assert_eq!(start(&disk).0.unwrap().recovered.accepted.decree(), Decree(2));
    let bytes = disk.get(&path(IDENTITY_FILE)).unwrap();
    for damaged in [bytes[..50].to_vec(), Vec::new(), vec![0; 5000]] {
        disk.put(&path(IDENTITY_FILE), &damaged);
        assert_eq!(read_identity(&disk, &root()).unwrap_err().kind(), ErrorKind::InvalidData);
    }
}

/// A start treats a damaged file as missing: truncated anywhere, with one wrong bit, or with a later layout and no
/// checksum. A complete file with a later layout is kept [V7-25].
#[test]
fn a_start_knows_what_a_damaged_identity_file_means() {
    let disk = disk();
    let directory = open(&disk);
    assert!(matches!(IdentityAtStart::read(&disk, &root()), IdentityAtStart::Absent));
    let id = DirectoryId::from_bytes([1; 16]).unwrap();
    let identity = Identity::new(id, member("1"), Ipv4Addr::LOCALHOST, 20_001, 20_002);
    directory.write_identity(&identity).unwrap();
    let bytes = disk.get(&path(IDENTITY_FILE)).unwrap();
    let found = |bytes: &[u8]| {
        disk.put(&path(IDENTITY_FILE), bytes);
        IdentityAtStart::read(&disk, &root())
    };
    let cut = (0..bytes.len()).map(|length| bytes[..length].to_vec());
    let flipped = (0..bytes.len() * 8).map(|bit| {
        let mut bytes = bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    });
    let mut later = bytes[..bytes.len() - 8].to_vec();
    later[8] = 2;
    later.extend(b"a field of a later layout");
    for damaged in cut.chain(flipped).chain([later.clone()]) {
        let start = found(&damaged);
        assert!(matches!(start, IdentityAtStart::Damaged(_)), "{start}, {damaged:?}");
        assert!(start.to_string().contains("the next start writes a new one"), "{start}");
    }
    later.extend(crate::wire::checksum(&later).to_le_bytes());
    assert!(matches!(found(&later), IdentityAtStart::Kept(kept) if kept == identity));
}
