//! A log still holds the votes of a deposed primary that later ones have replaced. No misplaced page makes a
//! restart execute them [V7-21] [PROTO-12].

use super::*;
use crate::wire::Link;

/// A vote of the primary with ballot `id`, which is also its request.
fn after(before: &Record, id: u32, chosen: u64) -> Record {
    let Record::Vote(before) = before else { panic!("a vote") };
    let header = Header { payload: chosen, ..header(ProtocolVersion::V6, before.decree().0 + 1, ballot(id)) };
    let content = VoteContent { requests: vec![format!("<{id}>").into()], ..VoteContent::default() };
    Record::Vote(Vote::with_link(header, &content, Some(Link::to(before))).unwrap())
}

/// Decrees 0 to 2 are chosen, and primary 1 has 3 to 8 in flight.
fn in_flight() -> Vec<Record> {
    let mut records = votes(0..=2);
    for _ in 3..=8 {
        records.push(after(records.last().unwrap(), 1, 2));
    }
    records
}

/// Primary 2 replaces those with 3 to 10, and has `window` of them in flight. The first is written `copies`
/// times.
fn replaced(window: u64, copies: usize) -> Vec<Record> {
    let mut records = in_flight();
    records.extend(vec![after(&records[2], 2, 2); copies]);
    for decree in 4..=10 {
        records.push(after(records.last().unwrap(), 2, 2.max(decree - window)));
    }
    records
}

fn has_diverged(app: &App) -> bool {
    String::from_utf8_lossy(&app.state).contains("<1>")
}

/// A record that was refused has replaced nothing: every vote up to the accepted one is in the index, and
/// executed or waiting.
fn assert_whole(restored: &Restored, app: &App, case: &str) {
    let accepted = restored.recovered.accepted.decree();
    let indexed = restored.log.index().files().iter().rev().find_map(|file| file.votes);
    assert_eq!(indexed.map(|(_, last)| last), Some(accepted), "{case}");
    let waiting = restored.unpassed_votes().unwrap().into_iter().map(|vote| vote.decree().0);
    let before = app.executed.iter().copied().chain(waiting).filter(|decree| *decree < accepted.0);
    assert!(before.eq(1..accepted.0), "{case}");
}

/// Every record lands on every vote of another decree. Old logs have the first replacing vote only once: they
/// are safe as long as that record is there.
#[test]
fn no_misplaced_page_brings_replaced_votes_back() {
    for (window, copies) in [(1, 2), (3, 2), (1, 1), (3, 1)] {
        let good = replaced(window, copies);
        let strays = [&good[..], &[prepare(8, 2)]].concat();
        for place in (3..good.len() - 1).filter(|place| copies == 2 || *place != 9) {
            let decree = good[place].position().decree;
            for stray in strays.iter().filter(|stray| stray.position().decree != decree) {
                let case = format!("{} at {place}, window {window}, {copies} copies", stray.position());
                let mut records = good.clone();
                records[place] = stray.clone();
                let disk = disk();
                put_log(&disk, 0, &records[..7]);
                put_log(&disk, 7, &records[7..]);
                let mut app = App::default();
                let restored = restore_or_repair(&open(&disk), &settings(), &mut app).unwrap();
                assert_whole(&restored, &app, &case);
                let recovered = restored.recovered;
                assert!(!has_diverged(&app), "{case}");
                assert!(recovered.relearn.is_some() || recovered.accepted.decree() == Decree(10), "{case}");
            }
        }
    }
}

/// A start has continued the log with the next vote of a checkpoint, and a page has landed on that record.
#[test]
fn the_next_vote_of_a_checkpoint_shows_what_was_replaced() {
    let mut records = replaced(1, 1);
    let Record::Vote(next) = records[9].clone() else { panic!("a vote") };
    records[9] = records[8].clone();
    let disk = disk();
    put_log(&disk, 0, &records);
    save(&open(&disk), new_checkpoint(2, next, ballot(2)), b"state").unwrap();
    let (restored, app) = start(&disk);
    assert!(!has_diverged(&app));
    assert!(restored.unwrap_err().to_string().contains("another value for decree 3"));
}

/// Decree 5 had passed at primary 1, so it did not fetch the vote with which primary 2 proposed it again.
#[test]
fn a_link_may_name_another_ballot_of_a_passed_vote() {
    let mut records = in_flight();
    let Record::Vote(passed) = records[5].clone() else { panic!("a vote") };
    let again = |id| {
        Record::Vote(passed.repropose(header(ProtocolVersion::V6, 5, ballot(id)), Bytes::new()).unwrap())
    };
    for next in [after(&again(2), 2, 5), again(3), after(&again(4), 4, 5)] {
        records.push(next);
        let disk = disk();
        put_log(&disk, 0, &records);
        let (restored, app) = start(&disk);
        assert_eq!(restored.unwrap().recovered.accepted.position(), records.last().unwrap().position());
        assert_eq!(app.executed, [1, 2, 3, 4, 5]);
    }
}

/// A slow execution reads chosen votes back from the log. The older file still holds the replaced ones.
#[test]
fn reading_back_follows_the_file_that_replaces_votes() {
    let (disk, records) = (disk(), replaced(3, 2));
    put_log(&disk, 0, &records[..7]);
    put_log(&disk, 7, &records[7..]);
    let restored = restore(&open(&disk), &settings(), &mut App::default()).unwrap();
    for from in 1..=10 {
        let votes = restored.log.index().read_votes(Decree(from), u64::MAX).unwrap();
        let expected = (from..=10).map(|decree| (decree, if decree < 3 { 1 } else { 2 }));
        let found: Vec<_> = votes.iter().map(|vote| (vote.decree().0, vote.ballot().id)).collect();
        assert_eq!(found, Vec::from_iter(expected));
    }
}
