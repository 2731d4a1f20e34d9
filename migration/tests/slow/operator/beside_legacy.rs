//! What the tool refuses and advises beside a legacy member, and on the way back.

use std::time::Duration;

use super::*;

/// Primary 101 and secondary 102, which listen on IPv4 and IPv6, and the legacy member 103.
fn mixed_set() -> (Set, Host) {
    let mut plan = Plan::new(3, &[]);
    let mut settings = plan.hosts.pop().unwrap();
    settings.extra.push("--cannot-become".to_owned());
    plan.hosts[1].extra.push("--cannot-become".to_owned());
    for host in &mut plan.hosts {
        host.extra.extend(["--admin=socket", "--listen=::"].map(str::to_owned));
    }
    let old = Host::start(&legacy(), settings).unwrap();
    let mut set = plan.start(&ours());
    set.write();
    until_ok(|| rsl(&["monitor", &set.members[0].learn_address().to_string(), "--ready-for-swap"]));
    (set, old)
}

/// [V7-101]
#[test]
fn no_command_puts_an_ipv6_address_beside_a_legacy_member() {
    let (set, mut old) = mixed_set();
    let lease = ports::lease(1).unwrap();
    let at_ipv6 = |id: &str| format!("{id}@[::1]:{}", lease[0].first());
    let assert_refused = |place, words: &[&str]| {
        let said = rsl(&[&["member", words[0], text(&set.dir(place))], &words[1..]].concat()).unwrap_err();
        assert_has(&said, "member 103 runs the legacy library, which does not know IPv6");
    };
    let new = at_ipv6("104");
    assert_refused(0, &["add", &new]);
    assert_refused(1, &["add", &new]);
    assert_refused(0, &["set", "101", "102", &new]);
    assert_refused(0, &["move", &at_ipv6("102"), "--force"]);
    old.kill();
    assert_refused(0, &["add", &new]);
}

#[test]
fn a_transfer_to_the_legacy_primary_succeeds_although_it_answers_late() {
    /// Outlasts the tool's first two queries to the successor.
    const FREEZE: Duration = Duration::from_secs(7);
    let mut plan = Plan::new(2, &[]);
    let old = Host::start(&legacy(), plan.hosts.pop().unwrap()).unwrap();
    plan.hosts[0].extra.extend(["--admin=socket", "--cannot-become"].map(str::to_owned));
    let set = plan.start(&ours());
    let transfer = || rsl(&["transfer", text(&set.dir(0)), "102"]);
    until_ok(transfer);

    let pid = old.pid().unwrap().to_string();
    let signal = |name: &str| assert!(Command::new("kill").args([name, &pid]).status().unwrap().success());
    signal("-STOP");
    let said = std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(FREEZE);
            signal("-CONT");
        });
        transfer()
    });
    assert_has(&said.unwrap(), "member 102 is the primary");
}

#[test]
fn the_advice_fits_a_set_with_a_legacy_member() {
    let (set, mut old) = mixed_set();
    let address = set.members[0].learn_address().to_string();
    assert_has(&rsl(&["monitor", &address]).unwrap(), "one replica may be stopped");
    old.kill();
    let said = rsl(&["member", "set", text(&set.dir(0)), "101,103", "--timeout", "2s"]).unwrap_err();
    assert_has(&said, "run this command again");
}

/// [V7-100]
#[test]
fn a_member_that_has_missed_a_change_catches_up_before_it_goes_back() {
    let mut plan = Plan::new(3, &["--admin=socket"]);
    plan.hosts[2].extra.push("--cannot-become".to_owned());
    let mut set = plan.start(&ours());
    set.write();
    set.agreed(1);
    let dir = set.dir(2);
    let check =
        |more: &[&str]| rsl(&[&["check-upgrade", text(&dir)], more].concat()).unwrap_or_else(|said| said);
    let is_open = |said: String| if said.contains("in force (now 6)\n") { Ok(()) } else { Err(said) };
    until_ok(|| is_open(check(&["--ask", &set.members[0].learn_address().to_string()])));
    assert_has(&check(&[]), "the files list no members");
    rsl(&["checkpoint", text(&dir), "--on", "103"]).unwrap();
    set.stop(2);
    is_open(check(&[])).unwrap();

    let entries: Vec<String> =
        set.members.iter().map(|member| format!("{}@{}/localhost", member.id, member.address)).collect();
    rsl(&["member", "set", text(&set.dir(0)), &entries.join(",")]).unwrap();
    assert_has(&check(&[]), "way back     not yet: this member first has to catch up");
    assert_has(&check(&["--json"]), r#""wayBack":false"#);
    assert_has(&check(&["--offline"]), "only if this member has caught up");
    set.restart(2);
    until_ok(|| is_open(check(&[])));
}
