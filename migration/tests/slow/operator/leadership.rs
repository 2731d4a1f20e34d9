//! How the tool learns who leads, and what it says while it waits.

use std::time::Duration;

use migration::host::Network;

use super::*;

/// The tool cannot tell members that are down from members that continue behind a partition [V7-67].
#[test]
fn a_primary_without_its_majority_is_not_reported_as_the_primary() {
    let mut set = Plan::new(2, &["--admin=socket", "--majority-timeout=200s"]).start(&ours());
    let primary = set.write();
    let named = set.dir(primary);
    let id = set.members[primary].id.clone();
    let listed = || {
        let list = rsl(&["member", "list", text(&named), "--json", "--timeout=2s"]).unwrap();
        serde_json::from_str::<Value>(&list).unwrap()["primary"].clone()
    };
    rsl(&["transfer", text(&named), &id]).unwrap();
    assert_eq!(listed(), id);
    set.cluster.kill(1 - primary);
    assert_has(&rsl(&["transfer", text(&named), &id, "--timeout=1s"]).unwrap_err(), "no majority follows it");
    assert_eq!(listed(), Value::Null);
}

/// [V7-67]
#[test]
fn a_primary_is_confirmed_over_slow_links() {
    let mut plan = Plan::new(2, &["--admin=socket", "--majority-timeout=200s", "--election-delay=10s"]);
    let leases = ports::lease(2).unwrap();
    let mut network = Network::default();
    for (host, lease) in plan.hosts.iter_mut().zip(&leases) {
        let real = Member::on_loopback(host.member.id.clone(), lease.first());
        network.add(&host.member, &real).unwrap();
        host.member = real;
    }
    let mut set = plan.start(&ours());
    let primary = set.write();
    let named = set.dir(primary);
    let id = &set.members[primary].id;
    for (from, to) in [("101", "102"), ("102", "101")] {
        network.set(from, to, |link| link.delay = Duration::from_millis(1200));
    }
    let list = rsl(&["member", "list", text(&named), "--json"]).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&list).unwrap()["primary"], *id);
    rsl(&["transfer", text(&named), id]).unwrap();
}

#[test]
fn a_transfer_waits_for_a_long_backlog() {
    let mut set = Plan::new(2, &["--admin=socket", "--watch-execution=off"]).start(&ours());
    let primary = set.write();
    set.ask(1 - primary, "exec-delay 1000");
    for _ in 0..18 {
        set.write();
    }
    let said = rsl(&["transfer", text(&set.dir(primary)), &set.members[1 - primary].id]).unwrap();
    assert_has(&said, "is the primary");
}

/// [V7-67]
#[test]
fn a_primary_is_confirmed_while_its_application_hangs() {
    let mut set = Plan::new(2, &["--admin=socket"]).start(&ours());
    let primary = set.write();
    let named = set.dir(primary);
    set.ask(primary, "exec-delay 600000");
    let mut control = set.cluster.host(primary).control(ANSWER_TIMEOUT).unwrap();
    control.ask("replicate 11", Duration::from_millis(200)).unwrap_err();
    set.status_when(1 - primary, |status| status["count"] == 2);
    rsl(&["checkpoint", text(&named), "--timeout=1m"]).unwrap();
}

#[test]
fn a_change_that_waits_gives_the_reason_of_the_member() {
    let mut set = Set::with(2, &["--admin=socket"]);
    let named = set.dir(0);
    rsl(&["member", "demote", text(&named), "102"]).unwrap();
    set.ask(1, "exec-delay 600000");
    set.write();
    set.until("the member lags", |_| {
        rsl(&["member", "list", text(&named), "--json"]).unwrap().contains("execution lags")
    });
    let why = rsl(&["member", "promote", text(&named), "102", "--timeout=3s"]).unwrap_err();
    assert_has(&why, "member 102 is not ready: its execution lags");
}
