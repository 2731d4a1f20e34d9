//! The identity file of a data directory.

use std::io::ErrorKind;
use std::net::Ipv4Addr;

use super::*;
use crate::format::{DirectoryRecord, IDENTITY_FILE, Identity, Lineage, MemberRecord};
use crate::types::{DirectoryId, SetId};

/// The file is replaced atomically, also when the directory is assigned to another set. A missing file means
/// no identity. A damaged or too long file is a separate error. A restart finds the same history [V7-25].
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
    let assigned = identity.claiming(crate::types::SetClaim { settled: Some(set), proposal: None }, 77);
    directory.write_identity(&assigned).unwrap();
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

/// A start treats a damaged file as missing: truncated anywhere, with one wrong bit, or with a later layout
/// and no checksum. A complete file with a later layout is kept [V7-25].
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
    let mut record = crate::format::DirectoryRecord::from(identity);
    record.is_provisional = true;
    let mut later = record.encode().to_vec();
    later.truncate(later.len() - 8);
    later[8] += 1;
    later.extend(b"a field of a later layout");
    for damaged in cut.chain(flipped).chain([later.clone()]) {
        let start = found(&damaged);
        assert!(matches!(start, IdentityAtStart::Damaged(_)), "{start}, {damaged:?}");
        assert!(start.to_string().contains("a replica that starts here writes a new one"), "{start}");
    }
    later.extend(crate::wire::checksum(&later).to_le_bytes());
    assert!(matches!(found(&later), IdentityAtStart::Kept(kept) if kept == identity));
}

fn set(byte: u8) -> SetId {
    SetId::from_bytes([byte; 16]).unwrap()
}

/// The longest record stays below the limit of the file, and begins with the first layout [V7-46].
#[test]
fn a_record_contains_the_identity_of_earlier_releases() {
    let disk = disk();
    let id = DirectoryId::from_bytes([1; 16]).unwrap();
    let identity = Identity::new(id, member("1"), Ipv4Addr::LOCALHOST, 20_001, 20_002);
    assert_eq!(DirectoryRecord::from(identity).encode(), identity.encode());
    let first = Lineage { set: set(1), forks: Vec::new() };
    let lineage = (2..18).fold(first, |lineage, next| lineage.fork(set(next), Decree(next.into())));
    let mut record = lineage.record(identity);
    (record.generation, record.differs) = (7, Some((Decree(3), Decree(4))));
    let known = |id: u64| MemberRecord {
        member: member(&id.to_string()),
        generation: id,
        held: Decree(9),
        incarnation: 5,
    };
    record.members = (2..34).map(known).collect();
    open(&disk).write_record(&record).unwrap();
    assert_eq!(read_record(&disk, &root()).unwrap().as_ref(), Some(&record));
    assert_eq!(read_identity(&disk, &root()).unwrap(), Some(record.identity));
    assert_eq!(read_lineage(&disk, &root()).unwrap().as_ref(), Some(&lineage));

    disk.put(&path(IDENTITY_FILE), &lineage.encode());
    assert!(
        matches!(IdentityAtStart::read(&disk, &root()), IdentityAtStart::NewSet(found) if found == set(17))
    );
    assert_eq!(read_lineage(&disk, &root()).unwrap(), Some(lineage));
}

/// A store fits its own history, and an ancestor up to the fork [V7-45].
#[test]
fn a_store_of_another_history_is_refused() {
    let disk = disk();
    put_log(&disk, 0, &(1..=9).map(|decree| vote(decree, 1)).collect::<Vec<_>>());
    let recovered = start(&disk).0.unwrap().recovered;
    let lineage = Lineage { set: set(1), forks: Vec::new() }.fork(set(2), Decree(5));
    let directory = Provenance { lineage: Some(lineage), ..Provenance::default() };
    for (of, decree, fits) in [(2, 8, true), (1, 5, true), (1, 6, false), (3, 1, false), (2, 10, false)] {
        let stored = StoredPosition { set: Some(set(of)), decree: Decree(decree) };
        let checked = Resume::of(stored, &directory, None).unwrap().check(&recovered);
        assert_eq!(checked.is_ok(), fits, "{stored}");
    }
}

/// No new set begins from the side that a majority has refuted [V7-47].
#[test]
fn a_directory_that_differs_is_no_survivor() {
    for (first, place) in [(1, "in the decrees 1 to 2,"), (2, "in decree 2,")] {
        let disk = disk();
        let id = DirectoryId::from_bytes([1; 16]).unwrap();
        let mut record =
            DirectoryRecord::from(Identity::new(id, member("1"), Ipv4Addr::LOCALHOST, 20_001, 20_002));
        record.differs = Some((Decree(first), Decree(2)));
        open(&disk).write_record(&record).unwrap();
        put_log(&disk, 0, &[vote(1, 1), vote(2, 1)]);
        let shared: Arc<dyn Disk> = Arc::new(disk);
        let refusal = crate::tools::examine_survivor(&shared, &root(), &mut |_| true).unwrap().unwrap_err();
        assert!(refusal.contains(&format!("other requests than a majority, {place}")), "{refusal}");
    }
}
