//! `--pipelining`: the set starts to have several votes in flight only after the last legacy member
//! is gone. Killing replicas after that loses no request.

use std::process::Command;
use std::time::Duration;

use test_support::until_ok;

use crate::fixture::{ANSWER_TIMEOUT, Plan, RSL, Set, check_upgrade, has_line, legacy, ours};

/// Replicates requests, once the election after a start or a kill has ended.
fn replicate(set: &mut Set, requests: u64) {
    set.wait_for_settled_primary();
    set.replicate(&format!("replicate-random {requests} 100 32 10000"), requests);
}

/// [V7-2] [V7-3] [V7-8] [V7-10] [V7-22]
#[test]
fn the_last_legacy_member_has_to_go_first() {
    let mut set = Plan::new(3, &["--pipelining"]).start(&legacy());
    let dirs = set.dirs();
    for place in [0, 1] {
        replicate(&mut set, 50);
        set.stop(place);
        set.cluster.set_template(place, &ours());
        set.restart(place);
    }
    replicate(&mut set, 200);
    set.agreed(0);
    set.cluster.kill(0);
    let text = check_upgrade(&dirs[0]);
    assert!(text.contains("way back     open"), "{text}");
    set.restart(0);

    set.cluster.kill(2);
    set.cluster.set_template(2, &ours());
    set.restart(2);
    let mut least = set.agreed(0);
    for round in 0..6 {
        replicate(&mut set, 300);
        least += 300;
        let primary = set.wait_for_primary();
        // Kill it while these requests are in flight.
        let last = "replicate-random 2000 100 64 10000";
        set.cluster.control(primary).unwrap().send(last, ANSWER_TIMEOUT).unwrap();
        std::thread::sleep(Duration::from_millis(30));
        let killed = if round % 2 == 0 { vec![primary] } else { vec![0, 1, 2] };
        killed.iter().for_each(|place| set.cluster.kill(*place));
        killed.iter().for_each(|place| set.restart(*place));
    }
    replicate(&mut set, 300);
    assert!(set.agreed(0) >= least + 300, "an acknowledged request is lost");
    set.kill_all();
    for dir in &dirs {
        let text = check_upgrade(dir);
        assert!(text.contains("way back     closed") && text.contains("version 7"), "{text}");
        let verified = Command::new(RSL).arg("verify").arg(dir).output().unwrap();
        assert!(verified.status.success(), "{verified:?}");
    }
}

/// Waits until a host has printed a line with all these texts. It does not supervise the hosts, so a stranded
/// one may fail.
fn wait_for_line(set: &Set, place: usize, texts: &[&str]) {
    until_ok(|| {
        let printed = set.printed(place);
        if has_line(&printed, texts) { Ok(()) } else { Err(format!("no line with {texts:?}: {printed}")) }
    });
}

#[test]
fn founders_say_that_they_strand_a_legacy_member() {
    let mut plan = Plan::new(3, &["--new-service"]);
    let late = plan.hosts.pop().unwrap();
    let id = late.member.id.clone();
    let mut set = plan.start(&ours());
    let primary = set.wait_for_primary();
    wait_for_line(
        &set,
        primary,
        &["founded without these members", "version 7", &format!("members=\"{id}\"")],
    );
    set.cluster.add(&legacy(), late);
    set.restart(2);
    wait_for_line(&set, primary, &[&format!("member {id} runs the legacy library"), "version 7"]);
}

/// Founders that all run this release have nothing to say, and neither have those that keep legacy's formats.
#[test]
fn founders_that_strand_nobody_are_silent() {
    for (template, options) in [
        (ours(), &["--new-service", "--wait-for-all-founders"][..]),
        (ours().mixed_with(vec![legacy()]), &[]),
    ] {
        let mut set = Plan::new(3, options).start(&template);
        // The idle primary of a new service proposes no decree, so nothing shows that its election is over.
        set.replicate_with_retries("replicate-random 50 100 32 10000", 50);
        set.agreed(0);
        for place in 0..3 {
            let printed = set.printed(place);
            assert!(!printed.contains("with this release"), "{printed}");
        }
    }
}
