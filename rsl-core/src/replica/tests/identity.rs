//! Directories that belong to another member or set.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use test_support::until;

use super::super::testing::{Event, Recorder, TestDirectory, wait_for};
use super::three::TestCluster;
use crate::engine::Role;
use crate::format::{DirectoryRecord, IDENTITY_FILE, Identity};
use crate::replica::{Cookie, Grouping, Replica, StartError};
use crate::settings::Setup;
use crate::types::{MemberSet, ProtocolVersion};

/// Starts the only member of a set in one directory, with any id.
fn start(place: &TestDirectory, index: u32) -> Result<Replica, StartError> {
    start_with(place, index, &Arc::default())
}

fn start_with(place: &TestDirectory, index: u32, recorder: &Arc<Recorder>) -> Result<Replica, StartError> {
    let node = place.node(index);
    let members = MemberSet { nodes: vec![node.clone()], ..MemberSet::default() };
    let config = place.config().member_id_in_working_dir(false).build()?;
    let setup = Setup::new(config, ProtocolVersion::V6, node).members(members);
    Replica::start(setup, Arc::clone(recorder) as _)
}

fn read(directory: &Path) -> Identity {
    Identity::decode(&fs::read(directory.join(IDENTITY_FILE)).unwrap().into()).unwrap()
}

/// The first start creates the identity of the directory. A set with a single member also gets its identity,
/// and both stay. Another member is refused there until the operator removes the file. A damaged file counts
/// as missing [V7-25] [V7-26].
#[test]
fn a_directory_belongs_to_one_member() {
    let place = TestDirectory::new();
    let replica = start(&place, 0).unwrap();
    until(|| replica.set_identity().is_some());
    replica.unload();
    let first = read(place.path());
    assert_eq!((first.claim.settled, first.member), (replica.set_identity(), place.node(0).id));
    assert!(first.settled_at > 1_700_000_000);
    let error = start(&place, 1).unwrap_err();
    assert!(matches!(&error, StartError::OtherMember(other) if other.found == first.member), "{error}");
    assert!(error.to_string().contains("remove that file first"), "{error}");
    let again = start(&place, 0).unwrap();
    until(|| again.set_identity() == first.claim.settled);
    again.unload();
    assert_eq!(read(place.path()), first);
    let mut bytes = fs::read(place.path().join(IDENTITY_FILE)).unwrap();
    bytes[100] ^= 1;
    fs::write(place.path().join(IDENTITY_FILE), bytes).unwrap();
    start(&place, 0).unwrap().unload();
    assert_ne!(read(place.path()).directory, first.directory);
    fs::remove_file(place.path().join(IDENTITY_FILE)).unwrap();
    start(&place, 1).unwrap().unload();
    assert_eq!(read(place.path()).member, place.node(1).id);
}

/// Starts the only member, adds a request and ends the replica. Returns all executed requests.
fn add_request(place: &TestDirectory) -> Result<Vec<Vec<u8>>, StartError> {
    let recorder = Arc::new(Recorder::default());
    let replica = start_with(place, 0, &recorder)?;
    wait_for(&recorder, |events| events.contains(&Event::Recovered));
    replica.replicate(&b"new"[..], Cookie(7), Grouping::Batched).unwrap();
    wait_for(&recorder, |events| events.iter().any(|event| matches!(event, Event::Executed(_, _, 7))));
    replica.unload();
    let executed = recorder.events().into_iter().filter_map(|event| match event {
        Event::Executed(_, request, _) => Some(request),
        _ => None,
    });
    Ok(executed.collect())
}

/// The history is never lost, whatever happens to the identity file. The next start replaces a damaged file.
/// If the file cannot be read, the start fails and leaves the file unchanged [V7-25].
#[test]
fn no_damage_to_the_identity_file_costs_history() {
    let place = TestDirectory::new();
    assert_eq!(add_request(&place).unwrap().len(), 1);
    let path = place.path().join(IDENTITY_FILE);
    let bytes = fs::read(&path).unwrap();
    for (number, damaged) in [&b""[..], &bytes[..100], &[0; 5000]].into_iter().enumerate() {
        fs::write(&path, damaged).unwrap();
        assert_eq!(add_request(&place).unwrap().len(), number + 2);
        assert_eq!(read(place.path()).member, place.node(0).id);
    }
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    let error = add_request(&place).unwrap_err();
    assert!(matches!(error, StartError::Directory(_)), "{error}");
    assert!(error.to_string().contains("make it readable, or remove it"), "{error}");
    fs::remove_dir(&path).unwrap();
    assert_eq!(add_request(&place).unwrap().len(), 5);
}

/// Two sets have the same member ids. A member returns on a directory of the other set, which contains later
/// decrees. It cannot participate, and the other members keep their history and continue [V7-26] [V7-27].
#[test]
fn a_directory_of_another_set_is_not_taken_in() {
    let [mut own, other] = [0; 2].map(|_| TestCluster::start(ProtocolVersion::V6));
    for (cluster, requests) in [(&own, 3), (&other, 30)] {
        for cookie in 1..=requests {
            cluster.settle(b"request", cookie);
        }
        until(|| {
            cluster.replicas.iter().all(|(replica, _)| {
                replica.set_identity().is_some()
                    && replica.set_identity() == cluster.replicas[0].0.set_identity()
            })
        });
    }
    assert_ne!(own.replicas[0].0.set_identity(), other.replicas[0].0.set_identity());
    other.unload();
    let primary = own.primary(None);
    let stranger = (primary + 1) % 3;
    own.replicas[stranger].0.unload();
    let id = own.replicas[stranger].0.node().id.to_string();
    fs::remove_dir_all(own.place.path().join(&id)).unwrap();
    fs::rename(other.place.path().join(&id), own.place.path().join(&id)).unwrap();
    own.rejoin(stranger);
    let before = own.executed(stranger);
    own.serve(b"more", 100, None);
    let kept = own.executed(own.primary(None));
    std::thread::sleep(Duration::from_secs(3));
    let (replica, recorder) = &own.replicas[stranger];
    assert_eq!(replica.status().unwrap().role, Role::Initializing);
    assert!(!recorder.events().contains(&Event::Status(true)));
    assert_eq!(own.executed(stranger), before, "it takes nothing over");
    assert!(own.executed(own.primary(None)).starts_with(&kept), "and gives nothing");
    own.unload();
}

/// Two members are put back from early snapshots, and serve. The third remembers that their logs were once
/// longer, and tells them so as soon as they connect. It has another history, so they do not fall into doubt,
/// in which they would wait for it forever [V7-46].
#[test]
fn a_member_with_another_history_cannot_show_that_a_directory_is_old() {
    let mut set = TestCluster::start(ProtocolVersion::V6);
    let root = set.place.path().to_owned();
    let ids: Vec<String> = (0..3).map(|index| set.place.node(index).id.to_string()).collect();
    let record = |index: usize| {
        DirectoryRecord::decode(&fs::read(root.join(&ids[index]).join(IDENTITY_FILE)).unwrap().into())
            .unwrap()
    };
    set.settle(b"early", 1);
    until(|| (0..3).all(|index| record(index).identity.claim.settled.is_some()));
    set.unload();
    for id in &ids[..2] {
        let snapshot = root.join(format!("snapshot-{id}"));
        fs::create_dir(&snapshot).unwrap();
        for file in
            fs::read_dir(root.join(id)).unwrap().map(Result::unwrap).filter(|file| file.path().is_file())
        {
            fs::copy(file.path(), snapshot.join(file.file_name())).unwrap();
        }
    }
    (0..3).for_each(|index| set.rejoin(index));
    let mut cookies = 2..;
    until(|| {
        // What a member remembers of the others is written with each checkpoint.
        set.settle(b"save", cookies.next().unwrap());
        record(2).members.iter().filter(|known| known.held.0 > 50).count() == 2
    });
    set.unload();
    for (index, id) in ids[..2].iter().enumerate() {
        fs::remove_dir_all(root.join(id)).unwrap();
        fs::rename(root.join(format!("snapshot-{id}")), root.join(id)).unwrap();
        set.rejoin(index);
    }
    // Enough decrees that the third member has kept a hash to compare, and fewer than it remembers.
    cookies.by_ref().take(20).for_each(|cookie| _ = set.serve(b"after the restore", cookie, Some(2)));
    set.unload();
    [2, 0, 1].into_iter().for_each(|index| set.rejoin(index));
    set.serve(b"beside the third", cookies.next().unwrap(), Some(2));
    assert!(!set.replicas[2].1.events().contains(&Event::Status(true)));
    set.unload();
}

/// A backup reads the identity file during an election. The member neither ends nor votes without having
/// written the file [V7-48].
#[test]
#[cfg(windows)]
fn an_election_waits_for_a_reader_of_the_identity_file() {
    use std::os::windows::fs::OpenOptionsExt as _;
    const FILE_SHARE_READ: u32 = 1;
    let cluster = TestCluster::start(ProtocolVersion::V6);
    until(|| cluster.replicas.iter().all(|(replica, _)| replica.set_identity().is_some()));
    let primary = cluster.settle(b"before", 1);
    let secondary = cluster.place.node(u32::from(primary == 0)).id;
    let path = cluster.place.path().join(secondary.to_string()).join(IDENTITY_FILE);
    let reader = fs::File::options().read(true).share_mode(FILE_SHARE_READ).open(path).unwrap();
    cluster.replicas[primary].0.unload();
    std::thread::sleep(Duration::from_secs(5));
    assert!(!cluster.replicas.iter().any(|(replica, _)| replica.is_primary()));
    drop(reader);
    cluster.serve(b"after", 2, Some(primary));
    cluster.unload();
}
