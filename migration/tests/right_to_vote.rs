//! Process tests of replicas whose directories are new or have lost data: when they vote, and what
//! they report until then [HARD-395].

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use migration::host::ports::{PortLease, lease};
use migration::host::{Cluster, HostSettings, Member, Template};
use serde_json::Value;
use tempfile::TempDir;
use test_support::until_ok;

const RSL: &str = env!("CARGO_BIN_EXE_rsl");
const PATIENCE: Duration = Duration::from_secs(60);

/// Three hosts. The first has founded a single-member set and is its primary. The others are not
/// started.
struct Set {
    cluster: Cluster,
    members: Vec<Member>,
    _leases: Vec<PortLease>,
    _base: TempDir,
}

impl Set {
    fn new(extra: &[&str]) -> Set {
        let base = tempfile::tempdir().unwrap();
        let (mut all, leases) = HostSettings::three_on_loopback(base.path(), 6, extra).unwrap();
        let members = all[0].members.clone();
        all.iter_mut().for_each(|settings| settings.members.truncate(1));
        let template = Template::rsl_replica(Path::new(RSL));
        let others = all.split_off(1);
        let mut cluster = Cluster::start(&template, all, PATIENCE).unwrap();
        others.into_iter().for_each(|settings| cluster.add(&template, settings));
        let mut set = Set { cluster, members, _leases: leases, _base: base };
        set.replicate();
        set
    }

    /// Also supervises the processes.
    #[track_caller]
    fn until(&mut self, what: &str, holds: impl Fn(&mut Cluster) -> bool) {
        until_ok(|| {
            if holds(&mut self.cluster) {
                return Ok(());
            }
            self.cluster.watch().unwrap();
            Err(what)
        });
    }

    /// Replicates five requests in five decrees. Returns the total number of executed requests.
    fn replicate(&mut self) -> u64 {
        self.until("the set serves", |cluster| {
            let Some(primary) = cluster.primary() else { return false };
            let answer = cluster.control(primary).unwrap().ask("replicate-random 5 16 1 10000", PATIENCE);
            answer.is_ok_and(|answer| answer["executed"] == 5)
        });
        let primary = self.cluster.wait_primary(PATIENCE, || false).unwrap().unwrap();
        self.cluster.status(primary).unwrap()["count"].as_u64().unwrap()
    }

    /// Asks the first host to change the set to the first `count` members.
    fn grow(&mut self, count: usize) -> Value {
        let line = format!("changeconfig {}", Member::list(&self.members[..count]));
        self.cluster.control(0).unwrap().ask(&line, PATIENCE).unwrap()["rc"].clone()
    }

    fn until_said(&mut self, place: usize, text: &str) {
        let output = self.cluster.host(place).settings().output();
        let is_it = |line: &str| line.contains("ERROR") && line.contains(text);
        self.until(text, |_| fs::read_to_string(&output).unwrap().lines().any(is_it));
    }

    fn vouch(&self, place: usize) -> bool {
        let dir = &self.cluster.host(place).settings().dir;
        Command::new(RSL).arg("vouch").arg(dir).output().unwrap().status.success()
    }
}

/// An added member that was running before the change does not wait for another member that never
/// starts.
#[test]
fn a_known_member_needs_no_other_answer() {
    let mut set = Set::new(&[]);
    set.cluster.restart(1, PATIENCE).unwrap();
    assert_eq!(set.grow(3), "RSLSuccess");
    set.until("the change", |cluster| cluster.status(1).is_ok_and(|status| status["configNumber"] == 2));
    assert!(set.replicate() >= 10);
}

/// A primary that serves admits a new directory, although another member never answers.
#[test]
fn a_serving_primary_admits_a_new_directory() {
    let (base, leases) = (tempfile::tempdir().unwrap(), lease(10).unwrap());
    let members: Vec<Member> =
        (0..5).map(|place| Member::on_loopback((101 + place).to_string(), leases[place].first())).collect();
    // Three of five found the set. The fourth starts later; the fifth never does.
    let mut hosts = (0..4).map(|place| HostSettings {
        member: members[place].clone(),
        dir: base.path().join(&members[place].id),
        version: 6,
        members: members[..5].to_vec(),
        control_port: leases[6 + place].first(),
        log_dir: base.path().to_owned(),
        extra: Vec::new(),
    });
    let template = Template::rsl_replica(Path::new(RSL));
    let mut cluster = Cluster::start(&template, hosts.by_ref().take(3).collect(), PATIENCE).unwrap();
    hosts.for_each(|settings| cluster.add(&template, settings));
    let mut set = Set { cluster, members, _leases: leases, _base: base };
    set.replicate();
    set.cluster.restart(3, PATIENCE).unwrap();
    set.until("it votes", |cluster| {
        cluster.status(3).is_ok_and(|status| status["state"] == "StableSecondary")
    });
    let primary = set.cluster.wait_primary(PATIENCE, || false).unwrap().unwrap();
    set.cluster.kill((primary + 1) % 3);
    assert!(set.replicate() >= 10);
}

/// A member that first starts after the change is indistinguishable from a wiped one. It waits and
/// names the absent member, until an operator vouches for it.
#[test]
fn an_unknown_member_waits_for_the_operator() {
    let mut set = Set::new(&[]);
    assert!(!set.vouch(0), "a sound directory needs nobody's word");
    assert_eq!(set.grow(3), "RSLSuccess");
    set.cluster.restart(1, PATIENCE).unwrap();
    set.until_said(1, "it waits for 103");
    assert_eq!(set.cluster.primary(), None);
    assert!(set.vouch(1));
    assert!(set.replicate() >= 10);
    assert!(!set.cluster.host(1).settings().dir.join("vouched").exists(), "the word counts once");
}

/// The founder loses its disk and restarts with its original arguments. The others contact it
/// before it founds a second set.
#[test]
fn a_wiped_founder_joins_its_set() {
    let mut set = Set::new(&[]);
    [1, 2].into_iter().for_each(|place| set.cluster.restart(place, PATIENCE).unwrap());
    assert_eq!(set.grow(3), "RSLSuccess");
    let follows = |cluster: &mut Cluster, place| {
        let is_stable = |status: &Value| status["state"].as_str().unwrap().starts_with("Stable");
        cluster.status(place).is_ok_and(|status| status["configNumber"] == 2 && is_stable(&status))
    };
    set.until("the change", |cluster| (0..3).all(|place| follows(cluster, place)));
    let count = set.replicate();
    set.cluster.kill(0);
    fs::remove_dir_all(&set.cluster.host(0).settings().dir).unwrap();
    set.cluster.restart(0, PATIENCE).unwrap();
    set.until("the founder follows", |cluster| follows(cluster, 0));
    assert!(set.replicate() >= count + 5);
}

/// A sole member whose log was emptied does not restart with an empty history [HARD-398].
#[test]
fn an_emptied_log_is_noticed() {
    let mut set = Set::new(&[]);
    set.cluster.kill(0);
    fs::write(set.cluster.host(0).settings().dir.join("0.log"), []).unwrap();
    set.cluster.restart(0, PATIENCE).unwrap();
    set.until_said(0, "does not vote");
    assert_eq!(set.cluster.primary(), None);
}

/// A legacy replica could not read the logs of a set that has several votes in flight [API-90].
#[test]
fn a_legacy_member_is_refused_in_version_7() {
    let mut set = Set::new(&["--pipelining"]);
    set.cluster.set_template(1, &Template::rsl_legacy_model(Path::new(RSL)));
    set.cluster.restart(1, PATIENCE).unwrap();
    assert_eq!(set.grow(2), "RSLInvalidParameter");
    assert_eq!(set.replicate(), 10);
}
