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
