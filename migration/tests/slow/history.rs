//! Process tests of what operators do by mistake: restores beside living members, old directories, deleted
//! files [V7-45] [V7-46] [HARD-399].

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use migration::host::ports::lease;
use migration::host::{Cluster, Host, HostSettings, Member};
use rsl_core::types::SetId;
use rsl_core_protocol::format::{IDENTITY_FILE, PROGRESS_FILE, Progress};
use rsl_core_storage::{OsDisk, read_lineage, read_record};
use serde_json::Value;
use test_support::until_ok;

use crate::fixture::{Plan, READY_TIMEOUT, RSL, Set, is_stable, legacy, ours};

impl Set {
    fn serving() -> Set {
        let mut set = Plan::new(3, &["--wait-for-all-founders", "--admin"]).start(&ours());
        set.wait_for_settled_primary();
        set.replicate_five();
        set.until_all_have(5);
        set
    }

    fn replicate_five(&mut self) {
        self.replicate("replicate-random 5 16 1 10000", 5);
    }

    /// Waits until all three take part, with the same state of so many requests.
    fn until_all_have(&mut self, count: u64) {
        self.until("all have the same", |set| {
            let all: Vec<Value> = (0..3).filter_map(|place| set.cluster.status(place).ok()).collect();
            let is_well = |status: &&Value| {
                is_stable(status) && status["count"] == count && status["hash"] == all[0]["hash"]
            };
            all.iter().filter(is_well).count() == 3
        });
    }

    fn until_remembered(&mut self, place: usize) {
        let others = [1, 2].map(|step| self.dir((place + step) % 3));
        let remembers = |directory: &PathBuf| {
            read_record(&OsDisk, directory).unwrap().unwrap().members.iter().any(|known| known.generation > 0)
        };
        self.until("the others know of the new directory", |_| others.iter().all(remembers));
    }

    fn secondary(&mut self) -> usize {
        (self.wait_for_primary() + 1) % 3
    }

    fn back_up(&self, name: &str) -> PathBuf {
        let (file, address) = (self.path(name), self.members[0].learn_address().to_string());
        succeeds(Command::new(RSL).args(["backup", &address]).arg(&file));
        file
    }

    /// Makes the directory of one member, as on a machine of its own.
    fn restore(&self, backup: &Path, place: usize, more: &[&str]) -> (PathBuf, SetId) {
        let (into, id) = (tempfile::tempdir_in(&self.base).unwrap().keep(), &self.members[place].id);
        let list = Member::list(&self.members);
        succeeds(
            Command::new(RSL)
                .args(["restore", "--members", &list, "--id", id, "--into"])
                .args([&into, backup])
                .args(more),
        );
        (into.join(id), read_lineage(&OsDisk, &into.join(id)).unwrap().unwrap().set)
    }

    /// Stops a member, moves its directory aside, and starts it on another one or on none.
    fn replace(&mut self, place: usize, with: Option<&Path>) -> PathBuf {
        self.cluster.kill(place);
        let aside = tempfile::tempdir_in(&self.base).unwrap().keep().join("aside");
        fs::rename(self.dir(place), &aside).unwrap();
        with.into_iter().for_each(|other| fs::rename(other, self.dir(place)).unwrap());
        self.restart(place);
        aside
    }
}

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn founders_wait_for_all_of_them() {
    let mut set = Plan::new(3, &["--wait-for-all-founders"]).start_first(2, &ours());
    set.until_said(0, &["it waits for the other founders of its set: 103"]);
    assert_eq!(set.cluster.primary(), None);
    set.restart(2);
    set.wait_for_settled_primary();
    set.replicate_five();
}

/// The others refuse the duplicate, so it must not tell the operator to start them, or to vouch for it.
#[test]
fn a_duplicate_is_named_as_such() {
    let mut set = Set::serving();
    let (place, leases) = (set.secondary(), lease(2).unwrap());
    let (own, member) =
        (set.members[place].clone(), Member::on_loopback(&set.members[place].id, leases[0].first()));
    let addresses = [&own, &member].map(|member| member.learn_address().to_string());
    let log_dir = tempfile::tempdir_in(&set.base).unwrap().keep();
    let mut settings = set.cluster.host(place).settings().clone();
    settings.members[place] = member.clone();
    let settings = HostSettings {
        member,
        dir: log_dir.join("data"),
        log_dir,
        control_port: leases[1].first(),
        ..settings
    };
    let _duplicate = Host::start(&ours(), settings).unwrap();
    let says = |words: &[&str], wanted: &str| {
        until_ok(|| {
            let output = Command::new(RSL).args(words).args(&addresses).output().unwrap();
            let text =
                String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
            if text.contains(wanted) { Ok(text) } else { Err(text) }
        })
    };
    says(&["status"], &format!("two processes run as member {}", own.id));
    says(&["monitor"], "does not count this replica: it knows this member id at another address");
}

/// The first restored member stays out, and keeps the backup. When all are restored, the set has the state of
/// the backup.
#[test]
fn a_restore_machine_by_machine_is_not_undone() {
    let mut set = Set::serving();
    let backup = set.back_up("backup");
    set.replicate_five();
    set.until_all_have(10);
    for place in 0..3 {
        let (directory, _) = set.restore(&backup, place, &[]);
        set.replace(place, Some(&directory));
        if place == 0 {
            set.until_said(0, &["runs on the directory of another replica set"]);
            assert_eq!(set.cluster.status(0).unwrap()["count"], 5);
        }
    }
    set.until_all_have(5);
    set.wait_for_settled_primary();
    set.replicate_five();
    set.until_all_have(10);
}

#[test]
fn the_identity_of_a_restored_set_follows_from_backup_and_token() {
    let mut set = Set::serving();
    let earlier = set.back_up("earlier");
    set.replicate_five();
    let later = set.back_up("later");
    let identity = |backup, place, more| set.restore(backup, place, more).1;
    let (own, first) = (read_lineage(&OsDisk, &set.dir(0)).unwrap().unwrap().set, identity(&earlier, 0, &[]));
    assert_eq!(identity(&earlier, 1, &[]), first);
    let again = identity(&earlier, 0, &["--token", "again"]);
    assert_eq!(identity(&earlier, 2, &["--token", "again"]), again);
    for other in [own, again, identity(&later, 0, &[])] {
        assert_ne!(other, first);
    }
}

/// The volume of a member is mounted late. The member has voted from an empty directory by then.
#[test]
fn an_old_directory_learns_before_it_votes() {
    let mut set = Set::serving();
    let place = set.secondary();
    let volume = set.replace(place, None);
    set.replicate_five();
    set.until_all_have(10);
    set.until_remembered(place);
    set.replace(place, Some(&volume));
    set.until_said(place, &["this directory is an old one"]);
    set.until_all_have(10);
}

/// With the identity file a directory loses its generation, so the others take it for an old one. It still
/// has to learn its set from them.
#[test]
fn a_member_that_has_returned_once_survives_a_damaged_identity_file() {
    let mut set = Set::serving();
    let place = set.secondary();
    set.replace(place, None);
    set.replicate_five();
    set.until_all_have(10);
    set.until_remembered(place);
    set.cluster.kill(place);
    let mut bytes = fs::read(set.dir(place).join(IDENTITY_FILE)).unwrap();
    bytes[100] ^= 1;
    fs::write(set.dir(place).join(IDENTITY_FILE), bytes).unwrap();
    set.restart(place);
    set.replicate_five();
    set.until_all_have(15);
}

/// The voter has served from a snapshot while its standby was down, which nobody could notice. The standby's
/// log is the longer one.
#[test]
fn a_sole_voter_takes_nothing_from_another_history() {
    let mut plan = Plan::new(2, &["--new-service", "--admin"]);
    plan.hosts[1].extra.push("--new-api".to_owned());
    plan.hosts[0].members.truncate(1);
    let mut set = plan.start(&ours());
    set.replicate_five();
    let (voter, standby) = (set.dir(0), set.members[1].to_string());
    succeeds(Command::new(RSL).args(["member", "add", "--non-voting"]).arg(&voter).arg(standby));
    set.cluster.kill(0);
    let snapshot = set.path("snapshot");
    succeeds(Command::new("cp").arg("-a").args([&voter, &snapshot]));
    set.restart(0);
    set.replicate("replicate-random 60 16 1 10000", 60);
    set.status_when(1, |status| status["count"] == 65);
    set.cluster.kill(1);
    set.replace(0, Some(&snapshot));
    set.replicate("replicate-random 5 17 1 10000", 5);
    set.cluster.kill(0);
    [1, 0].into_iter().for_each(|place| set.restart(place));
    // A primary executes the last vote of its log only after it has reported its role [API-79].
    set.status_when(0, |status| status["isPrimary"] == true && status["recovered"] == true);
    assert_eq!(set.cluster.status(0).unwrap()["count"], 10);
}

/// A member whose files are deleted writes new ones. They suffice for a start while one of the others is
/// down [HARD-399].
#[test]
fn deleted_files_are_replaced() {
    let mut set = Set::serving();
    let place = set.secondary();
    fs::remove_file(set.dir(place).join("0.log")).unwrap();
    set.until_said(place, &["0.log were deleted or cut while it runs"]);
    set.replicate_five();
    set.until_said(place, &["a new checkpoint has replaced the deleted files"]);
    set.until_all_have(10);
    set.kill_all();
    [place, (place + 1) % 3].into_iter().for_each(|place| set.restart(place));
    set.wait_for_settled_primary();
    set.replicate_five();
    set.until("it has all", |set| set.cluster.status(place).is_ok_and(|status| status["count"] == 15));
}

/// What the members acknowledge after the rename is in the directories that they have started on [HARD-399].
#[test]
fn renamed_directories_keep_everything() {
    let mut set = Set::serving();
    let moved = |set: &Set, place| set.dir(place).with_extension("moved");
    (0..3).for_each(|place| fs::rename(set.dir(place), moved(&set, place)).unwrap());
    (0..3).for_each(|place| set.until_said(place, &["was renamed or unmounted"]));
    set.replicate_five();
    set.until_all_have(10);
    for place in 0..3 {
        set.cluster.kill(place);
        assert!(!set.dir(place).exists());
        fs::rename(moved(&set, place), set.dir(place)).unwrap();
    }
    set.restart_all();
    set.wait_for_settled_primary();
    set.replicate_five();
    set.until_all_have(15);
}

/// The member stays out until it is restarted, and then returns like a wiped one [HARD-399].
#[test]
fn a_deleted_directory_is_not_created_again() {
    let mut set = Set::serving();
    let place = set.secondary();
    let deleted = set.dir(place).with_extension("deleted");
    fs::rename(set.dir(place), &deleted).unwrap();
    // The member keeps its directory open, and may add a file during the deletion.
    until_ok(|| fs::remove_dir_all(&deleted));
    set.until_said(place, &["its directory was deleted while it runs"]);
    set.replicate_five();
    assert!(!set.dir(place).exists());
    set.cluster.kill(place);
    set.restart(place);
    set.until_all_have(10);
}

/// Only our small files are left on the machine, and they do not keep it from founding another set [V7-55].
#[test]
fn a_cleaned_machine_serves_under_another_id() {
    let mut set = Set::serving();
    set.cluster.kill(0);
    for file in fs::read_dir(set.dir(0)).unwrap().map(|entry| entry.unwrap().path()) {
        if file.extension().is_some_and(|end| end == "log" || end == "codex") {
            fs::remove_file(file).unwrap();
        }
    }
    let port = lease(1).unwrap();
    let member = Member::on_loopback("201", port[0].first());
    let old = set.cluster.host(0).settings().clone();
    let settings = HostSettings { members: vec![member.clone()], member, ..old };
    set.cluster = Cluster::start(&ours(), vec![settings], READY_TIMEOUT).unwrap();
    set.replicate_five();
    assert_eq!(set.cluster.status(0).unwrap()["count"], 5);
}

/// The script has also put in a checkpoint of another member. The run before was too short for
/// `progress.dat` [V7-55].
#[test]
fn a_cleaned_machine_may_be_seeded() {
    let mut set = Set::serving();
    set.back_up("backup");
    set.kill_all();
    let files = |place: usize| fs::read_dir(set.dir(place)).unwrap().map(|entry| entry.unwrap().path());
    let has_end = |file: &Path, end: &str| file.extension().is_some_and(|own| own == end);
    let is_own = |file: &PathBuf| has_end(file, "codex") && !file.with_extension("copied").exists();
    let (saver, seed) = (0..3).find_map(|place| Some((place, files(place).find(is_own)?))).unwrap();
    let (place, name) = ((saver + 1) % 3, seed.file_name().unwrap());
    for file in files(place).filter(|file| file.is_file() && !file.ends_with("identity.dat")) {
        fs::remove_file(file).unwrap();
    }
    fs::copy(&seed, set.dir(place).join(name)).unwrap();
    set.restart(place);
    assert!(read_record(&OsDisk, &set.dir(place)).unwrap().unwrap().past.is_cleaned);
}

/// A member is seeded with a copy of a peer's directory, as legacy operators do.
#[test]
fn a_copy_of_a_peers_directory_learns_and_then_votes() {
    let mut set = Set::serving();
    let (place, copy) = (set.secondary(), set.path("copy"));
    let peer = (place + 1) % 3;
    set.cluster.kill(peer);
    succeeds(Command::new("cp").arg("-r").args([&set.dir(peer), &copy]));
    set.replace(place, Some(&copy));
    set.until_said(place, &[&format!("this directory comes from member {}", set.members[peer].id)]);
    set.until_said(place, &["this replica does not vote"]);
    set.restart(peer);
    set.until_all_have(5);
}

fn check_upgrade(directory: &Path) -> Value {
    let output =
        Command::new(RSL).args(["check-upgrade", "--json", "--offline"]).arg(directory).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The verdict is that of the start: a log that has been cut is a danger, unless the old program has had the
/// directory since [V7-48].
#[test]
fn check_upgrade_knows_who_has_had_the_directory() {
    let mut set = Set::serving();
    let directory = set.dir(0);
    assert_eq!(check_upgrade(&directory)["inUse"], true);
    let noted = || Progress::decode(&fs::read(directory.join(PROGRESS_FILE)).unwrap().into());
    while noted().is_none_or(|progress| progress.chosen.0 < 3) {
        set.replicate_five();
    }
    set.kill_all();
    fs::File::options().write(true).open(directory.join("0.log")).unwrap().set_len(1024).unwrap();
    let found = check_upgrade(&directory);
    assert_eq!([&found["ok"], &found["wayBack"], &found["inUse"]], [false; 3], "{found}");

    set.cluster.set_template(0, &legacy());
    // The evidence is the time between two writes, so there is no condition to wait for.
    std::thread::sleep(Duration::from_secs(1));
    (0..2).for_each(|place| set.restart(place));
    set.wait_for_settled_primary();
    set.replicate_five();
    set.cluster.kill(0);
    let found = check_upgrade(&directory);
    assert!(
        found["ok"] == true && found["changes"].to_string().contains("a legacy program has run"),
        "{found}"
    );
}

/// The others have lost the first identity, and nothing in the files shows that a legacy program has run. A
/// set that the legacy library has never had is not joined in this way [V7-48].
#[test]
fn a_provisional_identity_yields_to_that_of_the_same_history() {
    for began_as_legacy in [true, false] {
        let first = if began_as_legacy { legacy() } else { ours() };
        let mut set = Plan::new(3, &[]).start(&first);
        set.wait_for_settled_primary();
        set.replicate_five();
        set.until_all_have(5);
        set.kill_all();
        (0..3).for_each(|place| set.cluster.set_template(place, &ours()));
        set.restart_all();
        let identity = |set: &Set, place| Some(read_lineage(&OsDisk, &set.dir(place)).unwrap()?.set);
        set.until("an identity", |set| (0..3).all(|place| identity(set, place).is_some()));
        set.kill_all();
        for place in 1..3 {
            fs::remove_file(set.dir(place).join(IDENTITY_FILE)).unwrap();
            let progress = set.dir(place).join(PROGRESS_FILE);
            progress.exists().then(|| fs::remove_file(progress).unwrap());
            set.restart(place);
        }
        set.replicate_with_retries("replicate-random 5 16 1 10000", 5);
        let earlier = identity(&set, 0);
        assert_ne!(earlier, identity(&set, 1));
        set.restart(0);
        if began_as_legacy {
            set.until_said(0, &["the replica takes that identity"]);
            set.status_when(0, is_stable);
            set.agreed(10);
            assert_eq!(identity(&set, 0), identity(&set, 1));
        } else {
            set.until_said(0, &["the set cannot count on this replica"]);
            assert_eq!(identity(&set, 0), earlier);
        }
    }
}
