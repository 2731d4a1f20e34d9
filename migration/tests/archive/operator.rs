//! What an operator of a `Replicated` types and reads: lists of addresses, an archiver without a first
//! checkpoint, a joiner with the wrong keys, and the diagnostic log of a healthy set.

use std::net::TcpStream;

use libtest_mimic::Trial;
use migration::host::Member;
use test_support::{until, until_ok};

use crate::fixture::{Plan, Set};
use crate::scene::{Protection, Scene, Service, assert_has};

const CONTRADICTS: &str = "RECOVERY.md#a-state-contradicts-the-log";

pub(crate) fn trials() -> Vec<Trial> {
    let cases: [(&str, fn()); 9] = [
        ("any_address_of_a_list_will_do", any_address_of_a_list_will_do),
        ("an_archiver_with_the_secret_takes_its_checkpoint", || {
            an_archiver_takes_its_checkpoint(Service::InMemory, Protection::Secret)
        }),
        ("an_archiver_beside_a_socket_takes_its_checkpoint", || {
            an_archiver_takes_its_checkpoint(Service::Checked, Protection::Nothing)
        }),
        ("an_archiver_without_the_right_sends_no_command", an_archiver_without_the_right_sends_no_command),
        ("a_refused_secret_is_named", || a_refused_joiner_is_explained(Protection::Secret, "secret")),
        ("a_refused_certificate_is_named", || a_refused_joiner_is_explained(Protection::Tls, "certificate")),
        ("a_dead_member_need_not_keep_running", a_dead_member_need_not_keep_running),
        ("a_healthy_set_with_tls_raises_no_alarm", || a_healthy_set_raises_no_alarm(Protection::Tls)),
        ("a_healthy_set_with_a_secret_raises_no_alarm", || a_healthy_set_raises_no_alarm(Protection::Secret)),
    ];
    let trial = |(name, case): (&str, fn())| {
        Trial::test(format!("operator::{name}"), move || {
            case();
            Ok(())
        })
    };
    cases.into_iter().map(trial).collect()
}

/// The first three members, as the service's settings list them.
fn founders(scene: &Scene) -> String {
    Member::list(&scene.set.members[..3])
}

/// Returns all that `rsl member list` has said meanwhile.
fn until_ready(scene: &Scene, members: &str) -> String {
    let mut said = String::new();
    until_ok(|| {
        let list = scene.json(&["member", "list", members]);
        said += &format!("{list}\n");
        let are_ready =
            list["members"].as_array().is_some_and(|all| all.iter().all(|it| it["ready"] == true));
        if are_ready { Ok(()) } else { Err(list) }
    });
    said
}

/// Starts the spare host, and returns its entry for a list.
fn start_joiner(scene: &mut Scene) -> String {
    scene.set.cluster.settings_mut(3).extra = vec!["--joining".to_owned()];
    scene.set.restart(3);
    scene.set.members[3].to_string()
}

fn any_address_of_a_list_will_do() {
    let mut scene = Scene::start_with(Service::InMemory, 3, 1, Protection::Nothing);
    scene.write(1);
    let joiner = start_joiner(&mut scene);
    let all = founders(&scene);
    until_ready(&scene, &all);
    scene.set.cluster.kill(0);
    scene.write(1);

    // The first address knows no set, and the second does not answer.
    let list = format!("{joiner},{all}");
    assert_eq!(scene.json(&["member", "list", &list])["members"][2]["id"], "103");
    until_ok(|| scene.rsl(&["backup", &list, "backup"]));
    let unchecked = ["backup", &list, "unchecked", "--unchecked"];
    assert_has(&scene.rsl(&unchecked).unwrap_err(), "give one address, or name a member with --on");
    assert!(!scene.path("unchecked").exists());
    assert_eq!(scene.json(&[&unchecked[..], &["--on", "103"]].concat())["member"], "103");

    let mut other = Scene::start(Service::InMemory, 1);
    other.write(1);
    let mixed = format!("{all},{}", other.address(0));
    assert_has(&scene.rsl(&["checkpoint", &mixed]).unwrap_err(), "belong to different sets");

    scene.set.kill_all();
    let said = scene.rsl(&["member", "list", &all]).unwrap_err();
    assert_has(&said, "no member answers");
    for member in &scene.set.members[..3] {
        assert_has(&said, &member.to_string());
    }
}

fn an_archiver_takes_its_checkpoint(service: Service, protection: Protection) {
    let mut scene = Scene::start_with(service, 3, 0, protection);
    let state = scene.last_state();
    until_ready(&scene, &founders(&scene));
    assert_has(&scene.archive_once().unwrap(), "has saved a checkpoint for the archive");
    scene.assert_restores(1, &[], &state);
}

fn an_archiver_without_the_right_sends_no_command() {
    let mut scene = Scene::start_with(Service::InMemory, 1, 0, Protection::Tls);
    scene.write(1);
    scene.set.cluster.settings_mut(0).extra.push("--admin-tls".to_owned());
    scene.set.restart(0);
    scene.write(1);
    let said = scene.archive_once().unwrap_err();
    assert_has(&said, "run `rsl checkpoint MEMBER`");
    assert!(!said.contains("asking for one"), "{said}");
    assert_has(&scene.rsl(&["checkpoint", &scene.address(0)]).unwrap_err(), "rsl:admin");
}

fn a_refused_joiner_is_explained(protection: Protection, what: &str) {
    let mut scene = Scene::start_with(Service::InMemory, 3, 1, protection);
    scene.write(1);
    let list = format!("101,102,{}", scene.set.members[3]);
    let refusal = |scene: &Scene| scene.rsl(&["member", "set", &founders(scene), &list]).unwrap_err();
    let silence = scene.rsl(&["member", "set", &founders(&scene), &list, "--timeout=8s"]).unwrap_err();
    assert_has(&silence, "member 104 does not answer at its learn port: start it");

    for (wrong, what) in [(protection, what), (Protection::Nothing, "TLS")] {
        let (template, _) = wrong.apply(Service::InMemory, &scene.path("other keys"));
        scene.set.cluster.set_template(3, &template);
        start_joiner(&mut scene);
        let said = refusal(&scene);
        let (_, reason) = said.split_once("fails in the TLS handshake with it: ").expect(&said);
        assert_has(&said, "member 104 runs, but member");
        assert_has(reason, what);
        assert!(!said.contains("--force"), "{said}");
    }
}

fn a_dead_member_need_not_keep_running() {
    let mut scene = Scene::start_with(Service::InMemory, 3, 1, Protection::Nothing);
    scene.write(1);
    let all = founders(&scene);
    until_ready(&scene, &all);
    // The next primary has never heard from the dead member.
    scene.set.kill_all();
    (0..2).for_each(|place| scene.set.restart(place));
    scene.write(1);

    let list = format!("101,102,{}", start_joiner(&mut scene));
    let said = scene.rsl(&["member", "set", &all, &list]).unwrap();
    // A change that ends before its first report needs no advice.
    for advice in said.lines().filter(|line| line.contains("stop none")) {
        assert_has(advice, "stop none of the members 101, 102, 104 until");
    }

    scene.set.cluster.kill(3);
    until(|| scene.json(&["member", "list", &all])["members"][2]["ready"] == false);
    let said = until_ok(|| scene.rsl(&["member", "set", &all, "101,102", "--force"]));
    assert!(!said.contains("keep former members"), "{said}");
}

/// The warnings and errors of all hosts, and the lines that send the reader to the runbook.
fn alarms(set: &Set) -> Vec<String> {
    let printed: String = (0..set.cluster.len()).map(|place| set.printed(place)).collect();
    let is_alarm = |line: &&str| [" WARN ", " ERROR ", "RECOVERY.md"].iter().any(|sign| line.contains(sign));
    printed.lines().filter(is_alarm).map(str::to_owned).collect()
}

fn a_healthy_set_raises_no_alarm(protection: Protection) {
    let mut scene = Scene::start_with(Service::Checked, 3, 1, protection);
    let all = founders(&scene);
    scene.write(1);
    until_ready(&scene, &all);
    // A monitor checks the ports.
    let first = &scene.set.members[0];
    for port in [first.address, first.learn_address()] {
        drop(TcpStream::connect(port).unwrap());
    }
    scene.start_archiver(&[]);
    scene.catch_up();

    let mut told = String::new();
    for place in 0..3 {
        scene.set.stop(place);
        scene.write(1);
        scene.set.restart(place);
        told += &until_ready(&scene, &all);
    }
    for id in ["102", "101"] {
        told += &scene.rsl(&["transfer", &all, id]).unwrap();
        scene.write(1);
    }
    let list = format!("102,103,{}", start_joiner(&mut scene));
    told += &scene.rsl(&["member", "set", &all, &list]).unwrap();
    scene.set.stop(0);
    scene.write(1);
    until_ready(&scene, &all);
    told += &scene.rsl(&["backup", &all, "backup"]).unwrap();
    told += &scene.rsl(&["check", &all]).unwrap();
    scene.catch_up();
    scene.stop_archiver();
    told += &scene.said();
    (1..4).for_each(|place| scene.set.stop(place));

    let mut logged = alarms(&scene.set);
    for source in ["backup", "archive"] {
        let plan = Plan::new(3, &[]);
        let members = Member::list(&plan.hosts[0].members);
        let into = plan.hosts[0].dir.parent().unwrap().to_str().unwrap();
        told += &scene.rsl(&["restore", source, "--members", &members, "--into", into]).unwrap();
        // An operator starts one machine after the other.
        let mut restored = plan.start_first(1, &scene.template);
        restored.until_said(0, &["this replica does not vote"]);
        restored.restart(1);
        restored.until_said(1, &["this replica does not vote"]);
        restored.restart(2);
        told += &until_ready(&scene, &members);
        logged.extend(alarms(&restored));
    }

    // These are true if a member takes seconds to start, to acknowledge or to apply, as on a busy machine.
    let is_delay = |line: &str| {
        let delays = [
            "it waits for the other founders of its set",
            "the wait is over",
            "the set cannot count on this",
            "executes more slowly",
            "no majority accepts the log entries",
            "peer marked failed",
            "is open, but nothing is answered on it",
        ];
        line.contains(" WARN ") && delays.iter().any(|delay| line.contains(delay))
    };
    logged.retain(|line| !is_delay(line) || line.contains(CONTRADICTS) || line.contains("rsl vouch"));
    assert!(logged.is_empty(), "{}", logged.join("\n"));
    assert!(!told.contains("warning") && !told.contains(CONTRADICTS), "{told}");
}
