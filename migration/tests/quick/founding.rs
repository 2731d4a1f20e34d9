//! A new service begins a set from the empty state only on purpose [V7-69].

use std::fs;
use std::path::Path;
use std::process::Command;

use migration::host::Member;
use test_support::until;

use crate::fixture::{Plan, RSL, Set, ours};

/// Runs `rsl init`, and returns its error.
fn init(directory: &Path) -> Result<(), String> {
    let output = Command::new(RSL).arg("init").arg(directory).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

fn until_it_asks_for_init(set: &mut Set, place: usize) {
    let directory = set.dir(place);
    set.until_said(
        place,
        &["If the set is new, run `rsl init", directory.to_str().unwrap(), "Never do that"],
    );
    assert_eq!(set.cluster.primary(), None);
}

#[test]
fn a_set_begins_after_init_and_not_again_after_the_loss_of_its_disks() {
    let plan = Plan::new(3, &["--new-service"]).unmarked();
    init(&plan.hosts[0].dir).unwrap();
    let mut set = plan.start(&ours());
    until_it_asks_for_init(&mut set, 1);
    init(&set.dir(1)).unwrap();
    set.replicate_with_retries("replicate 11", 1);
    set.agreed(1);
    until(|| set.dirs().iter().all(|directory| !directory.join("founder").exists()));
    assert!(init(&set.dir(2)).unwrap_err().contains("it has a history"));

    // Neither a restart nor the return of one member needs a mark.
    set.kill_all();
    fs::remove_dir_all(set.dir(0)).unwrap();
    set.restart_all();
    set.replicate_with_retries("replicate 22", 1);
    set.agreed(2);

    set.kill_all();
    for directory in set.dirs() {
        fs::remove_dir_all(directory).unwrap();
    }
    set.restart_all();
    until_it_asks_for_init(&mut set, 2);
}

/// Runs `rsl init` in `base`, and returns its exit code.
fn init_in(base: &Path, arguments: &str) -> i32 {
    let done = Command::new(RSL).arg("init").args(arguments.split(' ')).current_dir(base).output().unwrap();
    done.status.code().unwrap()
}

#[test]
fn init_succeeds_only_where_a_member_finds_the_mark() {
    let base = tempfile::tempdir().unwrap();
    let is_marked = |name| base.path().join(name).join("founder").exists();
    assert_eq!(init_in(base.path(), "data/1 data/2"), 0);
    assert!(is_marked("data/1") && is_marked("data/2"));
    assert_eq!(init_in(base.path(), "data/1"), 0);

    // Either could be a data directory.
    assert_eq!(init_in(base.path(), "volume"), 1);
    assert_eq!(init_in(base.path(), "data/3 data/west"), 1);
    assert!(!is_marked("volume") && !is_marked("data/3"));
    assert_eq!(init_in(base.path(), "volume --id 7"), 0);
    assert!(is_marked("volume/7"));
    assert_eq!(init_in(base.path(), "volume/8 --id 8"), 1);
    assert!(!base.path().join("volume/8").exists());
}

#[test]
fn init_marks_nothing_in_a_set_that_has_begun() {
    let set = stopped_with_history();
    assert_eq!(init_in(&set.base, "volume/102 volume/101"), 3);
    assert_eq!(init_in(&set.base, "volume --id 101"), 3);
    assert_eq!(init_in(&set.base, "volume/101 --id 101"), 3);
    assert!(!set.path("volume/102").exists());
}

#[test]
fn a_start_deletes_a_mark_beside_a_history() {
    let mut set = Plan::new(2, &["--new-service"]).start(&ours());
    set.replicate_with_retries("replicate 11", 1);
    set.kill_all();
    let mark = set.dir(0).join("founder");
    fs::write(&mark, "").unwrap();
    set.restart(0);
    assert!(!mark.exists());
}

#[test]
fn a_ported_service_needs_no_mark() {
    Plan::new(1, &[]).start(&ours()).replicate_with_retries("replicate 11", 1);
}

#[test]
fn a_bootstrap_is_no_mark() {
    let mut set = Plan::new(1, &["--new-service", "--new-api"]).unmarked().start(&ours());
    let bootstrap = format!("bootstrap {} 1", Member::list(&set.members));
    assert_eq!(set.ask(0, &bootstrap)["rc"], "RSLBootstrapFailed");
    set.until_said(0, &["Bootstrap has timed out", "rsl init"]);
    until_it_asks_for_init(&mut set, 0);
    init(&set.dir(0)).unwrap();
    set.replicate_with_retries("replicate 11", 1);
}

/// A set of one on loopback has served from `volume/101`, and is stopped.
fn stopped_with_history() -> Set {
    let mut plan = Plan::new(1, &["--new-service", "--member-id-in-working-dir=on"]);
    plan.hosts[0].dir = plan.hosts[0].log_dir.join("volume");
    let mut set = plan.start(&ours());
    set.replicate_with_retries("replicate 11", 1);
    set.kill_all();
    set
}

/// Starts the member, which must name `history` and wait until it starts again without that.
fn assert_waits_for(mut set: Set, history: &Path) {
    // The search stops an `rsl init` that was pasted from the first installation.
    let host = set.cluster.host(0).settings();
    fs::create_dir_all(host.dir.join(&host.member.id)).unwrap();
    fs::write(host.dir.join(&host.member.id).join("founder"), "").unwrap();
    set.restart(0);
    set.until_said(0, &["its directory is empty, but", history.to_str().unwrap(), "has a history"]);
    assert_eq!(set.cluster.primary(), None);
    fs::rename(history, set.path("elsewhere")).unwrap();
    // A member that took the move for its permission would begin within a check of its directory.
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(set.cluster.primary(), None);
    set.kill_all();
    set.restart(0);
    set.wait_for_primary();
}

#[cfg(unix)]
#[test]
fn a_member_that_writes_through_its_group_can_use_the_marked_directory() {
    use std::os::unix::fs::PermissionsExt as _;
    let data = tempfile::tempdir().unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o775)).unwrap();
    let directory = data.path().join("1");
    init(&directory).unwrap();
    assert_eq!(fs::metadata(directory).unwrap().permissions().mode() & 0o777, 0o770);

    // Only root can create a directory below a read-only one.
    fs::set_permissions(&data, fs::Permissions::from_mode(0o555)).unwrap();
    let directory = data.path().join("2");
    if init(&directory).is_ok() {
        assert_eq!(fs::metadata(directory).unwrap().permissions().mode() & 0o777, 0o750);
    }
    fs::set_permissions(&data, fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn no_set_begins_beside_the_history_of_a_former_id() {
    let mut set = stopped_with_history();
    let renamed = set.cluster.settings_mut(0);
    renamed.member.id = "201".to_owned();
    renamed.members = vec![renamed.member.clone()];
    let history = set.path("volume").join("101");
    assert_waits_for(set, &history);
}

#[test]
fn no_set_begins_above_a_history_that_lies_too_deep() {
    for level in ["101", "volume"] {
        let set = stopped_with_history();
        let volume = set.path("volume");
        fs::rename(&volume, set.path("copy")).unwrap();
        fs::create_dir(&volume).unwrap();
        fs::rename(set.path("copy"), volume.join(level)).unwrap();
        assert_waits_for(set, &volume.join(level).join("101"));
    }
}

#[test]
fn sets_with_other_ports_share_a_data_directory() {
    let mut plan = Plan::new(2, &["--new-service", "--member-id-in-working-dir=on"]);
    let volume = plan.hosts[0].log_dir.join("volume");
    for host in &mut plan.hosts {
        host.dir = volume.clone();
        host.members = vec![host.member.clone()];
    }
    let mut set = plan.start_first(1, &ours());
    set.replicate_with_retries("replicate 11", 1);
    set.cluster.kill(0);
    set.restart(1);
    assert_eq!(set.wait_for_primary(), 1);
    assert!(init(&volume).unwrap_err().contains("it is not a member directory"));
}

#[test]
fn a_founder_names_the_host_that_it_cannot_resolve() {
    let mut set = Plan::new(2, &["--listen=127.0.0.1"]).unresolvable().start_first(1, &ours());
    set.until_said(0, &["cannot resolve the host name of a member", "xxxxxxxx"]);
}
