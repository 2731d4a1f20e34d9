//! Without a secret, a new service on loopback talks only to its own user and root [DEC-31].

#![cfg(target_os = "linux")]

use std::process::Command;

use migration::host::Template;

use crate::fixture::{Plan, RSL, Set, ours};

/// The user may still use all files, so that only the sockets decide.
fn as_user(id: u32) -> String {
    format!("setpriv --reuid={id} --inh-caps=+dac_override --ambient-caps=+dac_override {RSL}")
}

fn hosts_of(user: u32) -> Template {
    let arguments = "--id {id} --dir {dir} --version {version} --members {members} --control {control}";
    Template::parse(&format!("{} replica {arguments}", as_user(user))).unwrap()
}

/// Runs `rsl status` as the user at the packet port and at the learn port, and returns the errors.
fn refusals(set: &Set, user: u32) -> Vec<String> {
    let ask = |address| {
        let line = format!("{} status {address}", as_user(user));
        let output = Command::new("sh").args(["-c", &line]).output().unwrap();
        (!output.status.success())
            .then(|| String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    [set.members[0].address, set.members[0].learn_address()].into_iter().filter_map(ask).collect()
}

#[test]
#[ignore = "needs root, to act as other users"]
fn another_user_gets_no_answer_unless_the_service_is_ported_or_trusts_the_network() {
    let mut set = Plan::new(1, &["--new-service"]).start(&hosts_of(60001));
    set.wait_for_primary();
    assert_eq!([refusals(&set, 60001), refusals(&set, 0)].concat(), [""; 0]);
    let refused = refusals(&set, 60002);
    assert!(
        refused.len() == 2 && refused.iter().all(|why| why.contains("user 60001 runs it")),
        "{refused:?}"
    );
    set.until_said(0, &["belongs to the user 60002", "RSL_SECRET_FILE", "RSL_TRUST_NETWORK"]);

    for options in [&["--new-service", "--trust-network"][..], &[]] {
        let mut set = Plan::new(1, options).start(&hosts_of(60001));
        set.wait_for_primary();
        assert_eq!(refusals(&set, 60002), [""; 0], "{options:?}");
    }
}

#[test]
#[ignore = "needs root, to act as other users"]
fn a_member_sends_nothing_to_another_user_at_the_port_of_a_member() {
    let mut plan = Plan::new(2, &["--new-service"]);
    let mut stranger = plan.hosts.pop().unwrap();
    stranger.extra.push("--trust-network".to_owned());
    let address = stranger.member.address.to_string();
    let mut set = plan.start(&ours());
    set.cluster.add(&hosts_of(60002), stranger);
    set.restart(1);
    set.until_said(0, &[&address, "belongs to the user 60002"]);
}

/// A user namespace shows every user that it does not map as `nobody`.
#[test]
#[ignore = "needs root, or the right to create a user namespace"]
fn where_callers_cannot_be_told_apart_only_the_demo_starts_without_a_secret() {
    let place = tempfile::tempdir().unwrap();
    let as_nobody = |words: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-user=65534", "--map-group=0", RSL]).args(words.split(' '));
        let done = command.current_dir(&place).output().unwrap();
        (done.status.success(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
    };
    let (has_run, said) =
        as_nobody("replica --new-service --id 1 --dir . --version 6 --members 1@127.0.0.1:1");
    assert!(!has_run && said.contains("secret") && said.contains("trust_network"), "{said}");
    let (has_run, said) = as_nobody("demo --requests 100 --kills 0");
    assert!(has_run, "{said}");
}

/// [V7-69]
#[test]
#[ignore = "needs root, to act as other users"]
fn init_refuses_a_directory_that_root_has_made_in_the_volume_of_a_user() {
    let volume = tempfile::tempdir().unwrap();
    let directory = volume.path().join("1");
    std::fs::create_dir(&directory).unwrap();
    let init = || Command::new(RSL).arg("init").arg(&directory).output().unwrap().status.code();
    std::os::unix::fs::chown(&volume, Some(60001), None).unwrap();
    assert_eq!(init(), Some(1));
    std::os::unix::fs::chown(&directory, Some(60001), None).unwrap();
    assert_eq!(init(), Some(0));
}
