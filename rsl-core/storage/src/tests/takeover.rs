//! What a start makes of this library's files after another program or an operator has had the
//! directory [V7-48].

use std::net::Ipv4Addr;
use std::time::Duration;

use super::*;
use crate::format::{
    Identity, Lineage, MemberRecord, PROGRESS_FILE, Past, Progress, Promise, TEMP_DIRECTORY,
};
use crate::types::{DirectoryId, SetId};

const SET: SetId = SetId::from_bytes([2; 16]).unwrap();

/// A directory in which this library has run up to decree 9.
fn used(disk: &MemDisk) -> Directory {
    let directory = open(disk);
    assert_eq!(directory.take_over().unwrap(), []);
    let id = DirectoryId::from_bytes([1; 16]).unwrap();
    let identity = Identity::new(id, member("1"), Ipv4Addr::LOCALHOST, 20_001, 20_002);
    let mut record = Lineage { set: SET, forks: Vec::new() }.record(identity);
    record.members.push(MemberRecord { member: member("2"), generation: 3, held: Decree(9), incarnation: 1 });
    record.past.highest_ballot = Some(1);
    directory.write_record(&record).unwrap();
    directory.keep_progress(&progress(9)).unwrap();
    directory
}

fn progress(chosen: u64) -> Progress {
    let mut progress = Progress::default();
    (progress.configuration, progress.chosen) = (1, Decree(chosen));
    progress
}

/// The settled identity, the number of remembered members, and the decree in the progress file.
fn kept(disk: &MemDisk, directory: &Directory) -> (Option<SetId>, usize, u64) {
    let record = read_record(disk, &root()).unwrap().unwrap();
    (record.identity.claim.settled, record.members.len(), directory.progress().unwrap().chosen.0)
}

/// It promises a higher ballot.
fn run_other_program(disk: &MemDisk) {
    put_log(disk, 0, &[votes(0..=9), vec![prepare(9, 2)]].concat());
}

/// A script has emptied `Temp`, and a copy has given the logs new times.
#[test]
fn neither_temp_nor_times_void_anything() {
    let disk = disk();
    let directory = used(&disk);
    disk.create_dir(&root().join(TEMP_DIRECTORY).join(SIGN_DIRECTORY)).unwrap();
    put_log(&disk, 0, &votes(0..=5));
    disk.set_modified(&path("0.log"), Duration::from_secs(1_000_000));
    assert_eq!((directory.take_over().unwrap(), kept(&disk, &directory)), (vec![], (Some(SET), 1, 9)));
}

/// A start from a copied checkpoint logs the ballot of that, and may crash before it has noted it.
#[test]
fn the_ballot_of_a_copied_checkpoint_is_not_foreign() {
    let disk = disk();
    let directory = used(&disk);
    let Record::Vote(next) = vote(21, 5) else { panic!("a vote") };
    save(&directory, NewCheckpoint { member: member("2"), ..new_checkpoint(20, next, ballot(5)) }, b"state")
        .unwrap();
    put_log(&disk, 21, &[vote(21, 5)]);
    assert_eq!(directory.take_over().unwrap(), []);
}

/// Its log is whole, but it waits for a majority that may be gone [V7-45].
#[test]
fn an_operator_may_vouch_for_a_directory_that_has_lost_its_identity() {
    let disk = disk();
    let directory = used(&disk);
    put_log(&disk, 0, &votes(0..=9));
    assert!(crate::tools::vouch(&disk, &root()).is_err());
    let mut record = read_record(&disk, &root()).unwrap().unwrap();
    record.past.has_lost_identity = true;
    directory.write_record(&record).unwrap();
    crate::tools::vouch(&disk, &root()).unwrap();
    assert!(directory.is_vouched());
}

#[test]
fn a_copy_inherits_no_right_to_vote() {
    let disk = disk();
    let directory = used(&disk);
    directory.keep_return_mark(Some(Promise::lost_before(3))).unwrap();
    vouch(&disk, &root()).unwrap();
    directory.disown().unwrap();
    assert_eq!(read_promise(&disk, &root()).unwrap().relearn, Some(Promise::all_lost(0)));
    assert!(!directory.is_vouched());
}

#[test]
fn a_legacy_program_is_noticed_once() {
    let disk = disk();
    drop(used(&disk));
    let directory = open(&disk);
    assert_eq!((directory.take_over().unwrap(), kept(&disk, &directory)), (vec![], (Some(SET), 1, 9)));
    run_other_program(&disk);
    assert_eq!(
        (directory.take_over().unwrap(), kept(&disk, &directory)),
        (vec![Takeover::Legacy], (None, 0, 0))
    );
    assert_eq!(read_identity(&disk, &root()).unwrap().unwrap().claim.proposal.unwrap().set, SET);
    assert_eq!(directory.take_over().unwrap(), []);
}

#[test]
fn an_earlier_release_keeps_identity_and_progress() {
    let disk = disk();
    let directory = used(&disk);
    run_other_program(&disk);
    disk.open(&path(PROGRESS_FILE), OpenMode::Write).unwrap().write_at(0, &progress(12).encode()).unwrap();
    assert_eq!(directory.take_over().unwrap(), [Takeover::EarlierRelease]);
    assert_eq!(kept(&disk, &directory), (Some(SET), 0, 12));
}

/// It has kept the generations up, but not the highest ballot.
#[test]
fn the_last_release_is_no_legacy_program() {
    let disk = disk();
    let directory = used(&disk);
    run_other_program(&disk);
    let bytes = progress(12).encode();
    let file = disk.open(&path(PROGRESS_FILE), OpenMode::Write).unwrap();
    file.write_at(0, &[&bytes[..], &bytes[Progress::SIZE - 8..]].concat()).unwrap();
    assert_eq!((directory.take_over().unwrap(), kept(&disk, &directory)), (vec![], (Some(SET), 1, 12)));
}

#[test]
fn a_copy_without_temp_shows_nothing() {
    let (disk, copy) = (disk(), disk());
    drop(used(&disk));
    for entry in disk.list(&root()).unwrap().iter().filter(|entry| entry.name != TEMP_DIRECTORY) {
        copy.put(&path(&entry.name), &disk.get(&path(&entry.name)).unwrap());
    }
    let directory = open(&copy);
    assert_eq!((directory.take_over().unwrap(), kept(&copy, &directory)), (vec![], (Some(SET), 1, 9)));
}

/// If the logs are lost later, the same checkpoint is nobody's word. Nor is its copy at another member.
#[test]
fn a_made_checkpoint_is_the_operators_word_once() {
    let (disk, other) = (disk(), disk());
    let (directory, shared): (_, Arc<dyn Disk>) = (used(&disk), Arc::new(disk.clone()));
    let fill = &mut |file: &mut CheckpointRewrite| Ok(file.write_all(b"state")?);
    make_checkpoint(&shared, &root(), ProtocolVersion::V6, Decree(7), 1, Some((*members(3)).clone()), fill)
        .unwrap();
    assert_eq!(directory.take_over().unwrap(), [Takeover::MadeCheckpoint(Decree(7))]);
    assert_eq!((directory.is_vouched(), kept(&disk, &directory)), (true, (Some(SET), 0, 0)));
    directory.forget_vouch().unwrap();
    put_log(&disk, 8, &[vote(8, 2)]);
    assert!(directory.retain_from(Retention::default(), Decree(8)).is_empty());
    disk.remove(&path("8.log")).unwrap();
    assert_eq!((directory.take_over().unwrap(), directory.is_vouched()), (vec![], false));

    let seeded = super::disk();
    seeded.put(&path("7.codex"), &disk.get(&path("7.codex")).unwrap());
    let seeded = open(&seeded);
    assert!(seeded.take_over().is_ok() && !seeded.is_vouched(), "a wiped member vouches for itself");

    let (receiver, file) = (used(&other), disk.get(&path("7.codex")).unwrap());
    let request = CopyRequest { decree: Decree(7), size: 0, promised: Ballot::EMPTY, max_header: 1 << 20 };
    copy_checkpoint(&receiver, request, &mut &file[..]).unwrap();
    assert_eq!(receiver.take_over().unwrap(), []);
}

/// The legacy program has replaced the history under no higher ballot, and has saved a checkpoint of the same
/// decree.
#[test]
fn beside_legacy_members_the_hashes_are_bound_to_their_checkpoint() {
    for is_provisional in [true, false] {
        let disk = disk();
        let directory = used(&disk);
        let save_state = |state: &[u8]| {
            let Record::Vote(next) = vote(8, 1) else { panic!("a vote") };
            save(&directory, new_checkpoint(7, next, ballot(1)), state).unwrap();
        };
        save_state(b"first");
        let mut record = read_record(&disk, &root()).unwrap().unwrap();
        (record.is_provisional, record.past.history) = (is_provisional, vec![(Decree(0), 0), (Decree(7), 5)]);
        record.past.releases = vec![Past::release(member("2"), 3)];
        record.checkpoint =
            crate::checkpoint_fingerprint(&disk, &root(), is_provisional.then_some(Decree(7)));
        directory.write_record(&record).unwrap();
        assert_eq!(directory.take_over().unwrap(), []);

        disk.remove(&path("7.codex")).unwrap();
        save_state(b"other");
        assert_eq!(directory.take_over().unwrap() == [Takeover::OtherCheckpoint], is_provisional);
        let now = read_record(&disk, &root()).unwrap().unwrap();
        assert_eq!([now.past.history.is_empty(), now.members.is_empty()], [is_provisional; 2]);
        assert_eq!(now.past.features_of(member("2")).is_none(), is_provisional);
        assert_eq!((directory.take_over().unwrap(), directory.progress().unwrap()), (vec![], progress(9)));
    }
}
