//! Process tests of replicas whose directories are new or have lost data: when they vote, and what
//! they report until then [HARD-395].

mod fixture;

use std::fs;
use std::process::Command;

use migration::host::Member;
use serde_json::Value;

use crate::fixture::{Plan, RSL, Set, is_stable, legacy, ours};

impl Set {
    /// Three hosts. The first has founded a single-member set and is its primary. The others are not
    /// started.
    fn with_one_founder(extra: &[&str]) -> Set {
        let mut plan = Plan::new(3, extra);
        plan.hosts.iter_mut().for_each(|settings| settings.members.truncate(1));
        let mut set = plan.start_first(1, &ours());
        set.replicate_five();
        set
    }

    /// Replicates five requests in five decrees. Returns the total number of executed requests.
    fn replicate_five(&mut self) -> u64 {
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
    assert!(set.replicate_five() >= 10);
}

/// A primary that serves admits a new directory, although another member never answers.
#[test]
fn a_serving_primary_admits_a_new_directory() {
    // Three of five found the set. The fourth starts later; the fifth never does.
    let mut set = Plan::new(5, &[]).start_first(3, &ours());
    set.replicate_five();
    set.restart(3);
    set.until("it votes", |set| {
        set.cluster.status(3).is_ok_and(|status| status["state"] == "StableSecondary")
    });
    let primary = set.wait_for_primary();
    set.cluster.kill((primary + 1) % 3);
    assert!(set.replicate_five() >= 10);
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
    assert!(set.replicate_five() >= 10);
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
    let count = set.replicate_five();
    set.cluster.kill(0);
    fs::remove_dir_all(set.dir(0)).unwrap();
    set.restart(0);
    set.until("the founder follows", |set| follows(set, 0));
    assert!(set.replicate_five() >= count + 5);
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
    assert_eq!(set.replicate_five(), 10);
}
