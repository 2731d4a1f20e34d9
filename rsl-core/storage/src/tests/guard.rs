//! The guard file is there whenever a legacy program must not start, also after a crash, and goes when it may
//! again [HARD-57].

use super::linked::chain;
use super::*;
use crate::format::{JournalKey, JournalMark, LEGACY_GUARD_FILE, LegacyName, PROMISE_FILE, Promise};
use crate::types::Position;

type Step = fn(&Directory) -> bool;

fn is_guarded(disk: &MemDisk) -> bool {
    disk.get(&path(LEGACY_GUARD_FILE)).is_some()
}

fn is_needed(disk: &MemDisk) -> bool {
    LegacyBarrier::find(disk, &root()).unwrap().is_some()
}

fn copy_linked_checkpoint(directory: &Directory) -> bool {
    let (source, Some(Record::Vote(next))) = (disk(), chain().pop()) else { panic!("a vote") };
    checkpoint(&source, 5, next, ballot(1), b"state");
    let bytes = source.get(&path("5.codex")).unwrap();
    let request =
        CopyRequest { decree: Decree(5), size: bytes.len() as u64, promised: ballot(1), max_header: 4096 };
    copy_checkpoint(directory, request, &mut &bytes[..]).is_ok()
}

/// How each reason arises, and how it ends.
const REASONS: [(Step, Step); 4] = [
    (
        |dir| {
            dir.use_journal(&JournalMark { key: JournalKey([1; 16]), since: 1, journal: ".".into() }).is_ok()
        },
        |dir| dir.leave_journal().is_ok(),
    ),
    (
        |dir| dir.keep_return_mark(Some(Promise::all_lost(1))).is_ok(),
        |dir| dir.keep_return_mark(None).is_ok(),
    ),
    (
        |dir| {
            dir.remember(Promise { promised: ballot(2), relearn: Some(Position::new(Decree(9), ballot(2))) })
                .is_ok()
        },
        |dir| dir.finish_relearning().is_ok(),
    ),
    (copy_linked_checkpoint, |dir| {
        save(dir, new_checkpoint(8, vote_of(ProtocolVersion::V6, 9, 1), ballot(1)), b"").is_ok()
    }),
];

#[test]
fn no_interruption_leaves_a_reason_without_the_guard() {
    assert_eq!(LegacyName::parse(LEGACY_GUARD_FILE), LegacyName::Fatal);
    for (begin, end) in REASONS {
        for changes in 0.. {
            let disk = disk();
            let directory = open(&disk);
            disk.fail_after(Some(changes));
            let has_begun = begin(&directory);
            assert!(!has_begun || (is_needed(&disk) && is_guarded(&disk.after_power_failure(|_, _| 0))));
            let is_done = has_begun && end(&directory) && !is_guarded(&disk);
            for left in [disk.fork(), disk.after_power_failure(|_, _| 0)] {
                assert!(is_guarded(&left) || !is_needed(&left), "after {changes} changes");
                left.fail_after(None);
                open(&left);
                assert_eq!(is_guarded(&left), is_needed(&left), "opened after {changes} changes");
            }
            if is_done {
                break;
            }
            assert!(changes < 100, "the guard stays");
        }
    }
}

#[test]
fn the_guard_stays_until_the_last_reason_ends() {
    let disk = disk();
    let directory = open(&disk);
    let reasons = [REASONS[0], REASONS[1], REASONS[3]];
    assert!(reasons.iter().all(|(begin, _)| begin(&directory)));
    for (_, end) in reasons {
        assert!(is_guarded(&disk) && end(&directory));
    }
    assert!(!is_guarded(&disk));
}

/// An old directory has no guard, and still has the mark of a finished repair in the file.
#[test]
fn a_start_corrects_the_guard() {
    for (missing, is_unfinished) in [(3, false), (4, true)] {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=3));
        let relearn = Some(Position::new(Decree(missing), ballot(1)));
        disk.put(&path(PROMISE_FILE), &Promise { promised: ballot(1), relearn }.encode());
        let restored = start(&disk).0.unwrap();
        assert_eq!(is_guarded(&disk), is_unfinished);
        assert!(restored.notes.is_empty(), "the guard is no foreign file: {:?}", restored.notes);
    }
}

/// A state of this length may be a pointer to a store, and its damaged block does not say whether it is.
#[test]
fn a_damaged_checkpoint_keeps_the_guard_and_does_not_stop_a_conversion() {
    let disk = disk();
    checkpoint(&disk, 5, vote_of(ProtocolVersion::V6, 6, 1), ballot(1), &[0; 32]);
    let mut bytes = disk.get(&path("5.codex")).unwrap();
    let in_state = bytes.len() - 20;
    bytes[in_state] ^= 1;
    disk.put(&path("5.codex"), &bytes);
    disk.put(&path(LEGACY_GUARD_FILE), b"");
    LegacyBarrier::find(&disk, &root()).unwrap_err();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    assert_eq!(crate::Conversion::new(&shared, &root()).plan().unwrap().changes(), [""; 0]);
}

#[test]
fn the_end_of_one_reason_keeps_the_guard_of_a_running_change() {
    for (begin, end) in REASONS {
        let disk = disk();
        let directory = open(&disk);
        assert!(begin(&directory));
        let change = || {
            assert!(end(&directory) && is_guarded(&disk));
            Ok(())
        };
        directory.guarded_without_lock(&disk, change).unwrap();
    }
}
