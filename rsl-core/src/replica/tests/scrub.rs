//! Damage that a running replica finds in its files.

use std::sync::Arc;
use std::time::Duration;

use super::super::testing::{Event, Recorder, TestDirectory, wait_for};
use super::lifecycle::{replicate, setup};
use crate::replica::Replica;
use crate::storage::data_directory;

fn saved(events: &[Event]) -> usize {
    events.iter().filter(|event| matches!(event, Event::Saved(_))).count()
}

/// A bit of this kind of file changes. The replica takes another checkpoint, and the next start needs no
/// damaged file.
fn is_replaced(extension: &str, from_end: usize) {
    let place = TestDirectory::new();
    let recorder = Arc::new(Recorder::default());
    let mut checking = setup(&place);
    checking = checking.repair_damage(true).scrub_interval(Duration::from_millis(50));
    let replica = Replica::start(checking, Arc::clone(&recorder) as _).unwrap();
    wait_for(&recorder, |events| events.contains(&Event::Recovered));
    replicate(&replica, b"save", 1).unwrap();
    wait_for(&recorder, |events| saved(events) == 1);
    let with_id = setup(&place).config.member_id_in_working_dir();
    let directory = data_directory(place.path(), place.node(0).id, with_id).unwrap();
    let mut files = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let path = files.find(|path| path.extension().is_some_and(|it| it == extension)).unwrap();
    // Checks of sound files change nothing.
    std::thread::sleep(Duration::from_millis(1500));
    assert_eq!(saved(&recorder.events()), 1);
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.len() - from_end;
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    wait_for(&recorder, |events| saved(events) > 1);
    replica.unload();
    let again = Arc::new(Recorder::default());
    let replica = Replica::start(setup(&place), Arc::clone(&again) as _).unwrap();
    wait_for(&again, |events| events.contains(&Event::Recovered));
    replica.unload();
}

#[test]
#[cfg_attr(windows, ignore = "there, a test cannot write to the log of a running replica")]
fn a_damaged_log_is_replaced_by_a_checkpoint() {
    // The first page of the last record.
    is_replaced("log", 500);
}

#[test]
fn a_damaged_checkpoint_is_replaced() {
    is_replaced("codex", 3);
}
