//! An upgrade that is not finished, by default or by the setting `max_set_version`, and the ways back from
//! it, as the manual has them [V7-80] [V7-82] [V7-63].

use std::fs;

use test_support::{until, until_ok};

use crate::set::Set;
use crate::story::{all_read, says};

const APPEND: &str = r#"{"Append":["b","2"]}"#;
const HOLD: &str = "RSL_MAX_SET_VERSION";

fn until_ready(set: &mut Set, id: usize) {
    until(|| set.metric(id, "rsl_ready") == Some(1.0));
}

fn has_version(set: &mut Set, id: usize, version: u32) -> bool {
    set.ask(id, "version") == Ok(version.to_string())
}

/// Restarts these members one at a time.
fn roll(set: &mut Set, ids: &[usize], version: u32) {
    for &id in ids {
        set.restart(id, version);
        until_ready(set, id);
    }
}

/// Three members of this version that keep few files, and room for `count` members.
fn founded(count: usize, version: u32, is_on_disk: bool) -> Set {
    let mut set = Set::stopped(count);
    set.founders = 3;
    set.init();
    set.variables.extend([("RSL_MAX_CHECKPOINTS", "1"), ("RSL_MAX_LOGS", "1"), ("LUCK", "good")]);
    if is_on_disk {
        set.variables.insert("ON_DISK", "");
    }
    (1..=3).for_each(|id| set.restart(id, version));
    set.write(1, r#"{"Put":["a","1"]}"#);
    until(|| (1..=3).all(|id| has_version(&mut set, id, version)));
    set
}

/// Takes a checkpoint at each of these members. An election on a busy machine can fail an attempt.
fn checkpoint(set: &Set, ids: &[usize]) {
    for id in ids {
        until_ok(|| set.rsl(&format!("checkpoint data/{id} --on {id}")));
    }
}

/// The old build has version 0 or 1, and the new one has version 2.
fn a_held_set_goes_back(old: u32, is_on_disk: bool, has_backup: bool) {
    let mut set = founded(4, old, is_on_disk);
    if has_backup {
        until_ok(|| set.rsl("backup data/1 backup"));
    }
    set.variables.insert(HOLD, if old == 0 { "0" } else { "1" });
    roll(&mut set, &[1, 2, 3], 2);
    for round in 0..3 {
        set.write(1 + round, &format!(r#"{{"Put":["b","{round}"]}}"#));
        checkpoint(&set, &[1, 2, 3]);
    }
    (1..=3).for_each(|id| set.kill(id));
    (1..=3).for_each(|id| set.restart(id, 2));
    set.write(2, r#"{"Put":["c","3"]}"#);

    // A new member without the setting closes nothing, even as the primary.
    set.variables.remove(HOLD);
    set.restart(4, 2);
    until_ok(|| set.rsl(&format!("member set data/1 1,2,3,4@{}", set.address(4))));
    (1..=4).for_each(|id| until_ready(&mut set, id));
    until_ok(|| set.rsl("transfer data/4 4"));
    set.write(4, r#"{"Put":["d","4"]}"#);
    checkpoint(&set, &[4]);
    for id in 1..=4 {
        until(|| set.metric(id, "rsl_set_version_held") == Some(1.0));
        // Only a new member may have got a checkpoint of the new build.
        let may_lack_way_back = id == 4 && !is_on_disk;
        assert!(may_lack_way_back || !set.output(id).contains("cannot go back"));
        // This would take the minute of its timeout, and lack these words, if it waited for the version.
        says(set.ask(id, APPEND), false, &format!("a member has the setting max_set_version = {old}"));
    }
    let version = format!("the set has service version {old}\n");
    let hold = format!("\nmax_set_version is {old} at member 1, {old} at member 2");
    until(|| set.rsl("member list data/4").is_ok_and(|list| list.contains(&version) && list.contains(&hold)));

    roll(&mut set, &[1, 2, 3, 4], old);
    set.write(4, r#"{"Put":["e","5"]}"#);
    all_read(&mut set, r#"{"a":"1","b":"2","c":"3","d":"4","e":"5"}"#);
    until_ok(|| set.rsl("check data/1"));
    until(|| set.metric(4, "rsl_set_version_held") == Some(0.0));
    assert!(!set.rsl("member list data/4").unwrap().contains("max_set_version"));
}

pub(crate) fn a_held_set_in_memory_goes_back() {
    let (is_on_disk, has_backup) = (false, true);
    a_held_set_goes_back(1, is_on_disk, has_backup);
}

pub(crate) fn a_held_set_without_an_earlier_checkpoint_goes_back_to_version_0() {
    let (is_on_disk, has_backup) = (false, false);
    a_held_set_goes_back(0, is_on_disk, has_backup);
}

pub(crate) fn a_held_set_on_disk_goes_back() {
    let (is_on_disk, has_backup) = (true, true);
    a_held_set_goes_back(1, is_on_disk, has_backup);
}

pub(crate) fn a_held_set_goes_back_from_a_wrong_apply_and_is_then_upgraded() {
    let is_on_disk = false;
    let mut set = founded(3, 1, is_on_disk);
    set.variables.insert("LUCK", "bad");
    roll(&mut set, &[1, 2, 3], 2);
    assert_eq!(set.write(1, r#"{"Draw":"c"}"#), "bad");
    checkpoint(&set, &[1, 2, 3]);

    set.variables.insert("LUCK", "good");
    for id in set.ids() {
        set.restart(id, 1);
        until(|| set.output(id).contains("run `rsl choose-state MEMBER ID`"));
    }
    says(set.rsl("choose-state data/1 1"), true, "all members have the state of member 1");
    // The acknowledged result has changed.
    all_read(&mut set, r#"{"a":"1","c":"good"}"#);
    checkpoint(&set, &[1, 2, 3]);

    // The setting forbids the end of the upgrade, until the last member has restarted without it.
    set.variables.insert(HOLD, "1");
    roll(&mut set, &[1, 2, 3], 2);
    set.variables.remove(HOLD);
    roll(&mut set, &[1, 2], 2);
    checkpoint(&set, &[1]);
    says(set.ask(1, APPEND), false, "max_set_version = 1");
    says(set.rsl("finish-upgrade data/1"), false, "member 3 has the setting max_set_version = 1");
    roll(&mut set, &[3], 2);
    says(set.rsl("finish-upgrade data/1"), true, "the set has service version 2");
    until(|| has_version(&mut set, 1, 2));
    set.write(1, r#"{"Put":["b","2"]}"#);
    all_read(&mut set, r#"{"a":"1","b":"2","c":"good"}"#);
    assert_eq!(set.metric(1, "rsl_set_version_held"), Some(0.0));
}

pub(crate) fn a_held_member_without_its_old_files_goes_back_as_with_a_lost_disk() {
    let is_on_disk = false;
    let mut set = founded(3, 1, is_on_disk);
    roll(&mut set, &[1, 2, 3], 2);
    set.write(1, r#"{"Put":["b","2"]}"#);
    checkpoint(&set, &[1, 2, 3]);
    roll(&mut set, &[1, 2], 1);
    set.kill(3);
    fs::remove_dir_all(set.path("data/3")).unwrap();
    roll(&mut set, &[3], 1);
    all_read(&mut set, r#"{"a":"1","b":"2"}"#);
}

pub(crate) fn a_held_member_without_a_way_back_says_so_and_is_not_offered_for_a_rollback() {
    let is_on_disk = false;
    let mut set = founded(5, 1, is_on_disk);
    roll(&mut set, &[1, 2, 3], 2);
    checkpoint(&set, &[1, 2, 3]);

    // The set has no checkpoint of the earlier build, so the new members begin with one of the new build.
    (4..=5).for_each(|id| set.restart(id, 2));
    until_ok(|| set.rsl(&format!("member set data/1 1,2,3,4@{},5@{}", set.address(4), set.address(5))));
    for id in [4, 5] {
        until(|| set.metric(id, "rsl_cannot_go_back") == Some(1.0));
        until(|| set.output(id).contains("this member cannot go back"));
    }
    assert_eq!(set.metric(1, "rsl_cannot_go_back"), Some(0.0));

    let until_advice = |set: &Set, end: &str| {
        let advice = format!("all that have one run a newer build: upgrade this member too{end} (see");
        until(|| set.rsl("member list data/5").unwrap_or_else(|printed| printed).contains(&advice));
    };
    (2..=3).for_each(|id| set.kill(id));
    set.restart(5, 1);
    until_advice(&set, ", or roll one of them back, namely member 1");
    set.kill(1);
    until_advice(&set, "");
}
