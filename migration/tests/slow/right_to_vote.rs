//! Process tests of replicas whose directories are new or have lost data: when they vote, and what
//! they report until then [HARD-395].

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use migration::host::Member;
use rsl_core_storage::{OsDisk, read_record};
use serde_json::Value;

use crate::fixture::{Plan, RSL, Set, is_stable, legacy, newest_file, ours};

impl Set {
    /// Three hosts. The first has founded a single-member set and is its primary. The others are not
    /// started.
    fn with_one_founder(extra: &[&str]) -> Set {
        let mut plan = Plan::new(3, extra);
        plan.hosts.iter_mut().for_each(|settings| settings.members.truncate(1));
        let mut set = plan.start_first(1, &ours());
        set.serve_five();
        set
    }

    /// Asks for a checkpoint, and waits until all members have it. Returns the name of its file.
    fn checkpoint_everywhere(&mut self) -> OsString {
        let newest = |set: &Set| -> Vec<Option<OsString>> {
            let name = |directory: &PathBuf| Some(newest_file(directory, "codex")?.file_name()?.to_owned());
            set.dirs().iter().map(name).collect()
        };
        let (before, primary) = (newest(self), self.wait_for_primary());
        self.ask(primary, "checkpoint");
        self.until("a new checkpoint at every member", |set| {
            set.serve_five();
            let now = newest(set);
            now.iter().zip(&before).all(|(new, old)| new != old && *new == now[0])
        });
        newest(self).remove(0).unwrap()
    }

    /// Replicates five requests in five decrees. Returns the total number of executed requests.
    fn serve_five(&mut self) -> u64 {
        self.until("the set serves", |set| {
            let Some(primary) = set.cluster.primary() else { return false };
            let answer = set.try_ask(primary, "replicate-random 5 16 1 10000");
            answer.is_ok_and(|answer| answer["executed"] == 5)
        });
        let primary = self.wait_for_primary();
        self.cluster.status(primary).unwrap()["count"].as_u64().unwrap()
    }

    /// Asks the first host to change the set to the first `count` members.
    fn grow(&mut self, count: usize) -> Value {
        let line = format!("changeconfig {}", Member::list(&self.members[..count]));
        self.ask(0, &line)["rc"].clone()
    }

    fn vouch(&self, place: usize) -> bool {
        Command::new(RSL).arg("vouch").arg(self.dir(place)).output().unwrap().status.success()
    }
}

/// An added member that was running before the change does not wait for another member that never
/// starts.
#[test]
fn a_known_member_needs_no_other_answer() {
    let mut set = Set::with_one_founder(&[]);
    set.restart(1);
    assert_eq!(set.grow(3), "RSLSuccess");
    set.until("the change", |set| set.cluster.status(1).is_ok_and(|status| status["configNumber"] == 2));
    assert!(set.serve_five() >= 10);
}

/// The runbook's "A lost disk" for the first member of a set that has grown [V7-54].
#[test]
fn the_first_member_is_warned_of_its_list_and_returns_with_the_present_one() {
    const WARNING: &str = "could found a second, empty set";
    let mut set = Set::with_one_founder(&["--wait-for-all-founders", "--admin"]);
    assert!(!set.printed(0).contains(WARNING));
    set.restart(1);
    set.restart(2);
    let list = Member::list(&set.members);
    let grown = Command::new(RSL).args(["member", "set"]).arg(set.dir(0)).arg(list).output().unwrap();
    assert!(grown.status.success() && String::from_utf8_lossy(&grown.stderr).contains(WARNING), "{grown:?}");
    set.until_said(0, &[WARNING]);
    let count = set.serve_five();
    set.agreed(count);

    set.kill_all();
    fs::remove_dir_all(set.dir(0)).unwrap();
    set.cluster.settings_mut(0).members = set.members.clone();
    set.restart(0);
    set.until_said(0, &["it waits for the other founders"]);
    set.restart(1);
    set.restart(2);
    set.serve_five();
    set.agreed(count + 5);
    assert!(!set.printed(1).contains(WARNING));
}

/// A primary that serves admits a new directory, although another member never answers.
#[test]
fn a_serving_primary_admits_a_new_directory() {
    // Three of five found the set. The fourth starts later; the fifth never does.
    let mut set = Plan::new(5, &[]).start_first(3, &ours());
    set.serve_five();
    set.restart(3);
    set.until("it votes", |set| {
        set.cluster.status(3).is_ok_and(|status| status["state"] == "StableSecondary")
    });
    let primary = set.wait_for_primary();
    set.cluster.kill((primary + 1) % 3);
    assert!(set.serve_five() >= 10);
}

/// A member that first starts after the change is indistinguishable from a wiped one. It waits and
/// names the absent member, until an operator vouches for it.
#[test]
fn an_unknown_member_waits_for_the_operator() {
    let mut set = Set::with_one_founder(&[]);
    assert!(!set.vouch(0), "a sound directory needs nobody's word");
    assert_eq!(set.grow(3), "RSLSuccess");
    set.restart(1);
    set.until_said(1, &["ERROR", "it waits for 103"]);
    assert_eq!(set.cluster.primary(), None);
    assert!(set.vouch(1));
    assert!(set.serve_five() >= 10);
    assert!(!set.dir(1).join("vouched").exists(), "the word counts once");
}

/// The founder loses its disk and restarts with its original arguments. The others contact it
/// before it founds a second set.
#[test]
fn a_wiped_founder_joins_its_set() {
    let mut set = Set::with_one_founder(&[]);
    [1, 2].into_iter().for_each(|place| set.restart(place));
    assert_eq!(set.grow(3), "RSLSuccess");
    let follows = |set: &mut Set, place| {
        set.cluster.status(place).is_ok_and(|status| status["configNumber"] == 2 && is_stable(&status))
    };
    set.until("the change", |set| (0..3).all(|place| follows(set, place)));
    let count = set.serve_five();
    set.cluster.kill(0);
    fs::remove_dir_all(set.dir(0)).unwrap();
    set.restart(0);
    set.until("the founder follows", |set| follows(set, 0));
    assert!(set.serve_five() >= count + 5);
}

/// A sole member whose log was emptied does not restart with an empty history [HARD-398].
#[test]
fn an_emptied_log_is_noticed() {
    let mut set = Set::with_one_founder(&[]);
    set.cluster.kill(0);
    fs::write(set.dir(0).join("0.log"), []).unwrap();
    set.restart(0);
    set.until_said(0, &["ERROR", "does not vote"]);
    assert_eq!(set.cluster.primary(), None);
}

/// A legacy replica could not read the logs of a set that has several votes in flight [API-90].
#[test]
fn a_legacy_member_is_refused_in_version_7() {
    let mut set = Set::with_one_founder(&["--pipelining"]);
    set.cluster.set_template(1, &legacy());
    set.restart(1);
    assert_eq!(set.grow(2), "RSLInvalidParameter");
    assert_eq!(set.serve_five(), 10);
}

/// The third founder has met the first, and is gone before the set begins. The second is wiped later, and
/// only the third can tell it that the first has ever run [V7-54].
#[test]
fn a_founder_that_has_met_the_absent_one_founds_nothing_without_it() {
    let mut set = Plan::new(3, &["--wait-for-all-founders"]).start_first(1, &ours());
    set.restart(2);
    set.until("the third has met the first", |set| {
        read_record(&OsDisk, &set.dir(2)).unwrap().is_some_and(|record| record.met.1 != 0)
    });
    set.kill_all();
    (0..3).for_each(|place| set.cluster.settings_mut(place).extra.clear());
    // The first must not wait for the third, so it forgets their meeting.
    fs::remove_dir_all(set.dir(0)).unwrap();
    (0..2).for_each(|place| set.restart(place));
    set.serve_five();
    set.kill_all();
    fs::remove_dir_all(set.dir(1)).unwrap();
    (1..3).for_each(|place| set.restart(place));
    (1..3).for_each(|place| set.until_said(place, &["it waits for the other founders of its set: 101"]));
    assert_eq!(set.cluster.primary(), None);
}

/// The third member has no checkpoint, and is down while the second is removed. With a list that nobody has,
/// it would only wait [V7-54].
#[test]
fn a_member_that_has_missed_a_change_starts_with_the_present_list() {
    let mut set = Plan::new(3, &["--wait-for-all-founders"]).start(&ours());
    set.serve_five();
    set.agreed(5);
    set.kill_all();
    let present = vec![set.members[0].clone(), set.members[2].clone()];
    for list in [&present[1..], &present[..]] {
        set.cluster.kill(2);
        set.cluster.settings_mut(2).members = list.to_vec();
        let said = set.printed(2).matches("that the given list lacks").count();
        set.restart(2);
        set.until("it says why", |set| set.printed(2).matches("that the given list lacks").count() > said);
        assert_eq!(set.cluster.primary(), None);
    }
    set.cluster.kill(2);
    (0..2).for_each(|place| set.restart(place));
    set.serve_five();
    let primary = set.wait_for_primary();
    assert_eq!(set.ask(primary, &format!("changeconfig {}", Member::list(&present)))["rc"], "RSLSuccess");
    set.restart(2);
    set.until("it follows", |set| {
        set.cluster.status(2).is_ok_and(|status| status["configNumber"] == 2 && is_stable(&status))
    });
    assert!(set.serve_five() >= 15);
}

/// The added members are a majority, and begin from the history of the first [V7-54].
#[test]
fn a_set_of_one_without_a_checkpoint_grows_by_a_longer_list() {
    let mut set = Plan::new(3, &[]);
    set.hosts[0].members.truncate(1);
    let mut set = set.start_first(1, &ours());
    set.serve_five();
    set.cluster.kill(0);
    set.cluster.settings_mut(0).members = set.members.clone();
    set.restart_all();
    assert!(set.serve_five() >= 10);
    set.agreed(10);
}

/// In version 2, a restart with another list is the only way to remove a member. The set has no
/// checkpoint [V7-54].
#[test]
fn a_list_that_has_changed_in_version_2_serves_in_version_3() {
    let mut set = Plan::new(3, &["--wait-for-all-founders"]).version(2).start(&ours());
    let mut count = set.serve_five();
    set.agreed(count);
    let remaining = set.members[..2].to_vec();
    for version in [2, 3] {
        set.kill_all();
        for place in 0..2 {
            let settings = set.cluster.settings_mut(place);
            settings.members.clone_from(&remaining);
            settings.version = version;
            set.restart(place);
        }
        count += 5;
        assert!(set.serve_five() >= count);
    }
}

/// The id has changed with the host name, and the volume is the same. Another replica that shares the volume
/// is no reason for an alert.
#[test]
fn an_empty_set_beside_a_history_names_that_directory() {
    let mut plan = Plan::new(2, &["--member-id-in-working-dir=on"]);
    let volume = plan.hosts[0].log_dir.join("volume");
    for host in &mut plan.hosts {
        (host.dir, host.members) = (volume.clone(), vec![host.member.clone()]);
    }
    let mut set = plan.start_first(1, &ours());
    set.serve_five();
    set.cluster.kill(0);
    set.restart(1);
    set.serve_five();
    assert!(!set.printed(1).contains("an empty set begins"));
    let renamed = set.cluster.settings_mut(0);
    renamed.member.id = "201".to_owned();
    renamed.members = vec![renamed.member.clone()];
    set.restart(0);
    set.until_said(0, &["ERROR", "an empty set begins", volume.join("101").to_str().unwrap()]);
}

/// The replay comes to the request for the checkpoint again. Saving it would make the wrong list
/// permanent [V7-54].
#[test]
fn a_damaged_checkpoint_does_not_let_a_member_serve_with_another_list() {
    let mut set = Plan::new(3, &["--wait-for-all-founders"]).start(&ours());
    set.serve_five();
    set.checkpoint_everywhere();
    set.kill_all();
    fs::write(newest_file(&set.dir(2), "codex").unwrap(), [7; 4096]).unwrap();
    set.cluster.settings_mut(2).members = vec![set.members[2].clone()];
    for run in 1..=2 {
        set.restart(2);
        set.until("it says why", |set| set.printed(2).matches("that the given list lacks").count() >= run);
        assert_eq!(set.cluster.primary(), None);
        set.cluster.kill(2);
    }
    set.cluster.settings_mut(2).members = set.members.clone();
    set.restart_all();
    let count = set.serve_five();
    set.agreed(count);
}

/// The legacy operator puts a checkpoint in place of all logs and checkpoints, and leaves this library's
/// files alone. The new history overtakes the old one under ballots that prove nothing, and has a checkpoint
/// at a decree of which the old one has left a hash [V7-48].
#[test]
fn a_second_swap_follows_a_restore_with_the_legacy_program() {
    let mut set = Plan::new(3, &[]).start(&legacy());
    let swap = |set: &mut Set, template| {
        set.kill_all();
        (0..3).for_each(|place| set.cluster.set_template(place, &template));
        set.restart_all();
        set.serve_five();
    };
    set.serve_five();
    let checkpoint = set.checkpoint_everywhere();
    let backup = fs::read(set.dir(0).join(&checkpoint)).unwrap();
    (0..3).for_each(|_| swap(&mut set, ours()));
    set.checkpoint_everywhere();
    set.kill_all();
    for directory in set.dirs() {
        for extension in ["log", "codex"] {
            while let Some(file) = newest_file(&directory, extension) {
                fs::remove_file(file).unwrap();
            }
        }
        fs::write(directory.join(&checkpoint), &backup).unwrap();
    }
    swap(&mut set, legacy());
    set.replicate_with_retries("replicate-random-exclusive 40 16 1", 40);
    set.checkpoint_everywhere();
    for place in 0..3 {
        set.cluster.kill(place);
        set.cluster.set_template(place, &ours());
        set.restart(place);
        set.status_when(place, is_stable);
        let count = set.serve_five();
        set.agreed(count);
    }
}
