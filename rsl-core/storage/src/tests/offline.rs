//! Changing files while no replica uses them: truncating and rewriting logs, creating and changing
//! checkpoints.

use std::collections::BTreeMap;

use super::*;
use crate::format::{LogScanner, Step};
use crate::log_update::{cut_log, update_log};
use crate::types::ProtocolVersion as Version;

fn arc(disk: &MemDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn records(disk: &MemDisk, name: u64) -> Vec<Record> {
    let bytes = disk.get(&log_name(name)).unwrap();
    let mut scanner = LogScanner::new(&bytes[..]).unwrap();
    let mut records = Vec::new();
    while let Step::Record { record, .. } = scanner.step().unwrap() {
        records.push(record);
    }
    records
}

/// Zeroes, an incomplete page and a torn record are removed durably [DEC-20]. A clean or damaged log stays
/// unchanged.
#[test]
fn logs_are_cut_behind_their_last_record() {
    let good = log(&votes(0..=3));
    let torn = log(&[big_vote(4, 1, 2000)])[..600].to_vec();
    for tail in [vec![], vec![0; 4096], vec![0; 7], torn] {
        let disk = disk();
        disk.put(&log_name(0), &[good.clone(), tail.clone()].concat());
        assert_eq!(cut_log(&disk, &log_name(0)).unwrap(), tail.len() as u64);
        let left = disk.after_power_failure(|_, _| 0);
        assert_eq!(left.get(&log_name(0)), Some(good.clone()));
    }
    // The first damage is in a complete last record, the second one in the middle of the log.
    for at in [good.len() - 500, 100] {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        let disk = disk();
        disk.put(&log_name(0), &bytes);
        cut_log(&disk, &log_name(0)).unwrap_err();
        assert_eq!(disk.get(&log_name(0)), Some(bytes));
    }
}

/// A wrong length, or a lost page after a linked vote, makes a record look torn. The votes after it may have
/// been acknowledged [HARD-374].
#[test]
fn complete_records_are_never_cut_off() {
    let mut too_long = log(&votes(0..=3));
    too_long[512 + 4] ^= 0x10;
    let mut lost_page = log(&linked::chain()[..6]);
    lost_page[4 * 512..5 * 512].fill(0);
    for bytes in [too_long, lost_page] {
        let disk = disk();
        disk.put(&log_name(0), &bytes);
        let error = cut_log(&disk, &log_name(0)).unwrap_err();
        assert!(matches!(error, LogUpdateError::RecordsFollow { .. }), "{error}");
        assert_eq!(disk.get(&log_name(0)), Some(bytes));
    }
}

/// After a linked vote, a power failure may leave any pages of the last record [V7-21].
#[test]
fn a_record_without_its_first_page_is_cut_after_a_linked_vote() {
    let torn = [vec![0; 512], vec![7; 512], vec![0; 4096]].concat();
    for (records, is_cut) in [(linked::chain(), true), (votes(0..=3), false)] {
        let disk = disk();
        disk.put(&log_name(0), &[log(&records), torn.clone()].concat());
        assert_eq!(cut_log(&disk, &log_name(0)).ok(), is_cut.then_some(torn.len() as u64));
    }
}

/// The reconfiguration votes of the named decrees get the new members and keep their cookie and all other
/// fields, with payload 0 and a correct checksum. Other records stay, and a torn tail is removed. The new
/// file has a temporary name until it is complete. If a step fails, the log stays
/// unchanged [STOR-74] [HARD-58].
#[test]
fn logged_reconfigurations_get_other_members() {
    let relinquish = VoteContent {
        reconfiguration: Some(members(2)),
        cookie: Bytes::from_static(b"primary"),
        ..VoteContent::default()
    };
    let header = Header { payload: 77, ..header(Version::V6, 2, ballot(1)) };
    let changed = Record::Vote(Vote::new(header, &relinquish).unwrap());
    let all =
        [vote(0, 1), vote(1, 1), changed, decision(2, 1), vote(3, 1), reconfiguration(4, 1, members(1))];
    let good = log(&all);
    let torn = log(&[big_vote(5, 1, 2000)])[..600].to_vec();
    let original = [good.clone(), torn].concat();
    let fresh = || {
        let disk = disk();
        disk.put(&log_name(0), &original);
        disk
    };
    let new = MemberSet { cookie: Bytes::from_static(b"ignored"), ..(*members(3)).clone() };
    // A decree without a reconfiguration changes nothing.
    let map = BTreeMap::from([(Decree(2), new), (Decree(3), (*members(3)).clone())]);
    let disk = fresh();
    let all = records(&disk, 0);
    assert_eq!(update_log(&arc(&disk), &root(), Decree(0), &map).unwrap(), 1);
    let found = records(&disk, 0);
    assert_eq!(disk.get(&log_name(0)).unwrap().len() % 512, 0);
    assert_eq!(found.len(), all.len());
    for (index, record) in found.iter().enumerate() {
        if index != 2 {
            assert_eq!(record, &all[index]);
            continue;
        }
        let (Record::Vote(old), Record::Vote(vote)) = (&all[2], record) else { panic!("a vote") };
        let set = vote.reconfiguration().unwrap();
        assert_eq!((set.nodes.len(), &set.cookie), (3, &members(2).cookie));
        assert_eq!(
            (vote.position(), vote.version(), vote.cookie()),
            (old.position(), old.version(), old.cookie())
        );
        assert_eq!(
            (vote.header().member, vote.header().configuration),
            (old.header().member, old.header().configuration)
        );
        assert!(!vote.relinquish() && vote.header().payload == 0 && vote.checksum_is_valid());
    }
    assert_eq!(disk.after_power_failure(|_, _| 0).get(&log_name(0)), disk.get(&log_name(0)));

    // A failed step never changes the log or leaves a file that a replica would read as a log.
    let mut steps = 0;
    loop {
        let disk = fresh();
        disk.fail_after(Some(steps));
        let done = update_log(&arc(&disk), &root(), Decree(0), &map).is_ok();
        disk.fail_after(None);
        let logs = Listing::read(&disk, &root()).unwrap();
        assert_eq!((logs.logs, logs.foreign), (vec![Decree(0)], vec![]));
        if done {
            break;
        }
        let log = disk.after_power_failure(|_, _| 0).get(&log_name(0));
        assert_eq!(log, Some(original.clone()), "step {steps}");
        steps += 1;
    }
    assert!(steps >= 4, "{steps} steps can fail");
    let bad = BTreeMap::from([(Decree(2), MemberSet::default())]);
    let disk = fresh();
    assert!(matches!(update_log(&arc(&disk), &root(), Decree(0), &bad), Err(LogUpdateError::Members { .. })));
    assert_eq!(disk.get(&log_name(0)), Some(original));
}

/// A new or changed checkpoint appears only when it is complete. A failure leaves the old
/// file [STOR-71] [HARD-60] [API-43].
#[test]
fn offline_checkpoints_appear_complete() {
    let fill = &mut |file: &mut CheckpointRewrite| file.write_all(b"state").map_err(RewriteError::from);
    let make = |disk: &MemDisk, fill: &mut dyn FnMut(&mut CheckpointRewrite) -> Result<(), RewriteError>| {
        let members = Some((*members(1)).clone());
        make_checkpoint(&arc(disk), &root(), Version::V6, Decree(5), 3, members, fill)
    };
    let mut steps = 0;
    loop {
        let disk = disk();
        disk.fail_after(Some(steps));
        let made = make(&disk, fill).is_ok();
        disk.fail_after(None);
        if made {
            break;
        }
        let left = disk.after_power_failure(|_, _| 0);
        assert!(left.get(&path("5.codex")).is_none(), "step {steps}");
        steps += 1;
    }
    let disk = disk();
    make(&disk, fill).unwrap();
    let before = disk.get(&path("5.codex")).unwrap();
    let mut refuses = |_: &mut CheckpointRewrite| Err(RewriteError::NoMembers);
    make(&disk, &mut refuses).unwrap_err();
    assert_eq!(disk.paths(), [path("5.codex")], "the temporary file is gone");
    for failing in 0..steps {
        let copy = disk.after_power_failure(|_, _| 0);
        copy.fail_after(Some(failing));
        let changed =
            change_checkpoint(&arc(&copy), &path("5.codex"), Some(Version::V3), (*members(2)).clone());
        copy.fail_after(None);
        let left = copy.after_power_failure(|_, _| 0);
        assert!(changed.is_ok() || left.get(&path("5.codex")).as_ref() == Some(&before), "step {failing}");
    }
    change_checkpoint(&arc(&disk), &path("5.codex"), Some(Version::V3), (*members(2)).clone()).unwrap();
    let mut reader = CheckpointReader::open(&disk, &path("5.codex")).unwrap();
    let mut state = Vec::new();
    reader.read_to_end(&mut state).unwrap();
    assert_eq!((state, reader.header().version), (b"state".to_vec(), Version::V3));
}
