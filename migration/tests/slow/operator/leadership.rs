//! How the tool learns who leads, and what it says while it waits.

use super::*;

/// The tool cannot tell members that are down from members that continue behind a partition [V7-67].
#[test]
fn a_primary_without_its_majority_is_not_reported_as_the_primary() {
    let mut set = Plan::new(2, &["--admin=socket", "--majority-timeout=200s"]).start(&ours());
    let primary = set.write();
    let named = set.dir(primary);
    let id = set.members[primary].id.clone();
    let listed = || {
        let list = rsl(&["member", "list", text(&named), "--json"]).unwrap();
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
fn a_primary_is_confirmed_while_its_application_hangs() {
    let mut set = Plan::new(2, &["--admin=socket"]).start(&ours());
    let primary = set.write();
    let named = set.dir(primary);
    set.ask(primary, "exec-delay 600000");
    let mut control = set.cluster.host(primary).control(ANSWER_TIMEOUT).unwrap();
    control.ask("replicate 11", std::time::Duration::from_millis(200)).unwrap_err();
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
