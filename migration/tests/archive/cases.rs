//! Single situations: checkpoints, a deposed primary, cuts, gaps, other sets, and the kept archive.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use libtest_mimic::Trial;
use serde_json::json;
use test_support::{until, until_ok};

use crate::fixture::{Plan, RSL, legacy, newest_log, ours, state};
use crate::scene::{Scene, Service, assert_has, copy_files, name};

pub(crate) fn trials() -> Vec<Trial> {
    let cases: [(&str, fn()); 21] = [
        ("checkpoints_of_one_member_cause_no_gap", || checkpoints_cause_no_gap(1, 100)),
        ("checkpoints_of_three_members_cause_no_gap", || checkpoints_cause_no_gap(3, 20)),
        ("a_deposed_primary_is_not_archived_at_version_6", || {
            a_deposed_primary_is_not_archived(Service::Ported)
        }),
        ("a_deposed_primary_is_not_archived_at_version_7", || {
            a_deposed_primary_is_not_archived(Service::Pipelined)
        }),
        ("a_ported_service_is_cut_at_a_decree_or_a_time", a_ported_service_is_cut_at_a_decree_or_a_time),
        ("a_wrong_command_is_undone_by_position_or_time_in_memory", || {
            a_wrong_command_is_undone_by_position_or_time(Service::InMemory)
        }),
        ("a_wrong_command_is_undone_by_position_or_time_on_disk", || {
            a_wrong_command_is_undone_by_position_or_time(Service::OnDisk)
        }),
        ("deleted_logs_leave_a_gap_that_is_shown", deleted_logs_leave_a_gap_that_is_shown),
        ("only_the_set_of_the_archive_is_followed", only_the_set_of_the_archive_is_followed),
        ("a_set_that_went_back_is_refused", a_set_that_went_back_is_refused),
        ("a_set_without_an_identity_is_refused", a_set_without_an_identity_is_refused),
        (
            "it_asks_for_a_checkpoint_and_guards_its_directory",
            it_asks_for_a_checkpoint_and_guards_its_directory,
        ),
        ("retention_keeps_one_old_base_and_all_after_it", retention_keeps_one_old_base_and_all_after_it),
        ("a_frozen_source_is_replaced", a_frozen_source_is_replaced),
        ("the_kept_archive_is_restored", the_kept_archive_is_restored),
        ("the_kept_notes_choose_the_base", the_kept_notes_choose_the_base),
        ("the_kept_entries_show_a_slow_clock", the_kept_entries_show_a_slow_clock),
        ("a_legacy_primary_is_caught_up_with", a_legacy_primary_is_caught_up_with),
        (
            "a_legacy_primary_without_a_majority_is_not_believed",
            a_legacy_primary_without_a_majority_is_not_believed,
        ),
        ("versions_1_and_2_are_refused_at_once", versions_1_and_2_are_refused_at_once),
        ("a_chosen_state_gets_a_confirmed_base", a_chosen_state_gets_a_confirmed_base),
    ];
    let trial = |(name, case): (&str, fn())| {
        Trial::test(format!("cases::{name}"), move || {
            case();
            Ok(())
        })
    };
    cases.into_iter().map(trial).collect()
}

/// A set with a checkpoint, and an archiver that has caught up.
fn archived(service: Service, size: usize, options: &[&str]) -> Scene {
    let mut scene = Scene::start(service, size);
    scene.write(2);
    scene.checkpoint();
    scene.start_archiver(options);
    scene.catch_up();
    scene
}

/// The restore that an operator tries. It must be refused before anything is written.
fn refusal(scene: &Scene, options: &[&str]) -> String {
    let words = ["restore", "archive", "--members", "1@127.0.0.1:4000", "--into", "refused"];
    let said = scene.rsl(&[&words, options].concat()).unwrap_err();
    assert!(!scene.path("refused").exists());
    said
}

fn now() -> String {
    humantime::format_rfc3339_micros(SystemTime::now()).to_string()
}

/// Each checkpoint covers a full log, and no request follows the last write [XFER-54].
fn checkpoints_cause_no_gap(size: usize, checkpoints: usize) {
    let mut scene = archived(Service::InMemory, size, &[]);
    let long = format!("replicate {0} {0}", "x".repeat(650_000));
    for _ in 0..checkpoints {
        scene.insist(|_| long.clone(), "executed", 2.into());
        scene.checkpoint();
    }
    let state = scene.last_state();
    scene.catch_up();
    assert_eq!(scene.metric("gaps"), Some(0.0));
    scene.stop_archiver();
    let shown = scene.json(&["inspect", "archive"]);
    assert!(shown["gaps"] == json!([]) && shown["bases"].as_array().unwrap().len() == 1, "{shown}");
    scene.assert_restores(1, &[], &state);
    if size == 1 {
        assert!(
            !scene.set.printed(0).contains("learn request served"),
            "the archiver fills the member's log"
        );
    }
}

fn a_deposed_primary_is_not_archived(service: Service) {
    let mut scene = archived(service, 3, &[]);
    let lost = b"never committed";
    let has_lost = |path: &Path| fs::read(path).unwrap().windows(lost.len()).any(|bytes| bytes == lost);
    let (deposed, others) = until_ok(|| {
        scene.write(1);
        let deposed = scene.set.wait_for_primary();
        let others = [1, 2].map(|step| (deposed + step) % 3);
        others.iter().for_each(|place| scene.set.cluster.kill(*place));
        for _ in 0..3 {
            scene.set.ask(deposed, &format!("replicate-nowait {}", hex::encode(lost)));
        }
        std::thread::sleep(Duration::from_millis(500));
        // The kill drops the requests that are still queued, and the log has the others.
        scene.set.cluster.kill(deposed);
        let is_logged = has_lost(&newest_log(&scene.set.dir(deposed)));
        scene.set.restart(deposed);
        if is_logged {
            return Ok((deposed, others));
        }
        others.iter().for_each(|place| scene.set.restart(*place));
        Err("an empty vote was in flight, so the primary has proposed nothing more")
    });

    // The deposed primary is now the only source.
    scene.stop_archiver();
    let words = ["archive", &scene.address(deposed), "archive", "--once", "--timeout", "3s"];
    assert_has(&scene.rsl(&words).unwrap_err(), "no member that answers is a primary with a majority");
    scene.start_archiver(&[]);
    scene.set.cluster.kill(deposed);
    others.iter().for_each(|place| scene.set.restart(*place));
    let after = scene.last_state();
    scene.catch_up();
    scene.stop_archiver();
    assert!(!scene.files("log_").iter().any(|segment| has_lost(segment)));
    scene.assert_restores(1, &[], &after);
}

fn a_ported_service_is_cut_at_a_decree_or_a_time() {
    let mut scene = archived(Service::Ported, 1, &[]);
    let early = scene.last_state();
    let decree = scene.set.ask(0, "fastread")["seq"].as_u64().unwrap();
    scene.catch_up();
    let time = now();
    scene.write(3);
    scene.catch_up();
    scene.stop_archiver();

    scene.assert_restores(1, &["--until", &(decree + 1).to_string()], &early);
    assert_has(&refusal(&scene, &["--until", &time]), "follows a request received at");
    let refused: serde_json::Value =
        serde_json::from_str(&refusal(&scene, &["--until", &time, "--json"])).unwrap();
    let cut = refused["until"].as_str().unwrap();
    scene.assert_restores(1, &["--until", cut], &early);
    let words = ["restore", "archive", "--members", "1@127.0.0.1:4000", "--into", "new", "--until", cut];
    let first = scene.rsl(&words).unwrap();
    let (_, advice) = first.split_once("on the other machines, give ").expect(&first);
    let mut words = vec!["restore", "archive", "--members", "1@127.0.0.1:4000", "--into", "other"];
    words.extend(advice.split_whitespace().take(4));
    assert!(!scene.rsl(&words).unwrap().contains("on the other machines"));
    assert_has(&refusal(&scene, &["--until", "1"]), "before the oldest sound base");
    assert_has(&refusal(&scene, &["--until", "2001-01-01T00:00Z"]), "The earliest cut that works is --until");
    assert_has(&refusal(&scene, &["--until", "999999"]), "after the end of the archive");
    assert_has(&refusal(&scene, &["--logs", "x"]), "leave out --logs");
}

fn a_wrong_command_is_undone_by_position_or_time(service: Service) {
    let mut scene = archived(service, 1, &[]);
    let before = scene.last_state();
    scene.catch_up();
    // The archiver is away, so only the timestamps of the log can tell the two moments apart.
    scene.stop_archiver();
    std::thread::sleep(Duration::from_millis(20));
    let time = now();
    std::thread::sleep(Duration::from_millis(20));
    scene.insist(|_| "replicate DELETE other".to_owned(), "executed", 2.into());
    let after = scene.last_state();
    scene.archive_once().unwrap();
    scene.lose_all();

    let list = scene.rsl(&["inspect", "archive", "--commands", "--from", &time]).unwrap();
    let line = list.lines().find(|line| line.contains("DELETE")).unwrap_or_else(|| panic!("{list}"));
    scene.assert_restores(1, &["--until", line.split(' ').next().unwrap()], &before);
    scene.assert_restores(1, &["--until", &time], &before);
    scene.assert_restores(1, &[], &after);
    assert_has(&refusal(&scene, &["--until", "2999-01-01T00:00Z"]), "after the end of the archive");

    // A cut inside the batch keeps the wrong command, and drops the one after it.
    let other = list.lines().find(|line| line.contains("other")).unwrap().split(' ').next().unwrap();
    let (mut set, _) = scene.restore(1, &["--until", other]);
    set.wait_for_primary();
    assert_eq!(state(&set.cluster.status(0).unwrap()).0, before.0.map(|count| count + 1));
}

fn deleted_logs_leave_a_gap_that_is_shown() {
    let mut scene = archived(Service::Ported, 1, &[]);
    let before = scene.last_state();
    scene.catch_up();
    scene.stop_archiver();
    let needed = newest_log(&scene.set.dir(0));
    until(|| {
        scene.set.ask(0, "replicate-random 2 600000");
        !needed.exists()
    });
    let after = scene.last_state();
    scene.start_archiver(&[]);
    scene.catch_up();
    assert_has(&scene.said(), "the archive has a gap");
    assert_eq!([scene.metric("gaps"), scene.metric("needs_base")], [Some(1.0), Some(0.0)]);
    scene.stop_archiver();

    let shown = scene.json(&["verify", "archive"]);
    let [older, newer] = &shown["spans"].as_array().unwrap()[..] else { panic!("{shown}") };
    assert_eq!(shown["ok"], true, "{shown}");
    let [last, next] = [&older["until"], &newer["from"]].map(|cut| cut.as_str().unwrap());
    let inside = (shown["gaps"][0]["first"].as_u64().unwrap() + 1).to_string();
    let said = refusal(&scene, &["--until", &inside]);
    assert_has(
        &said,
        &format!("inside a gap. The nearest cuts that work are --until {last} and --until {next}"),
    );
    scene.assert_restores(1, &["--until", last], &before);
    scene.assert_restores(1, &[], &after);
}

/// [V7-45]
fn only_the_set_of_the_archive_is_followed() {
    let mut scene = archived(Service::Ported, 1, &[]);
    scene.stop_archiver();
    let (mut restored, _) = scene.restore(1, &[]);
    restored.wait_for_primary();
    let address = restored.members[0].learn_address().to_string();
    assert_has(&scene.rsl(&["archive", &address, &scene.address(0), "mixed"]).unwrap_err(), "different sets");
    // The index leads to the members of its own set.
    assert_has(&scene.rsl(&["archive", &address, "archive", "--once"]).unwrap(), "is no member of set");
    scene.set.kill_all();
    let files = scene.files("");
    assert_has(&scene.rsl(&["archive", &address, "archive"]).unwrap_err(), "and the archive to set");
    assert_eq!(scene.files(""), files);
}

/// The machine is put back from a snapshot, so the set keeps its identity.
fn a_set_that_went_back_is_refused() {
    let mut scene = archived(Service::Ported, 1, &[]);
    let dir = scene.set.dir(0);
    scene.set.kill_all();
    copy_files(&dir, &scene.path("snapshot"));
    scene.set.restart(0);
    let archived = scene.last_state();
    scene.catch_up();
    scene.stop_archiver();
    let last = scene.set.ask(0, "status")["maxAcceptedDecree"].as_u64();

    scene.lose_all();
    copy_files(&scene.path("snapshot"), &dir);
    scene.set.restart(0);
    // Both histories have empty votes around the last archived decree.
    scene.set.status_when(0, |status| status["maxAcceptedDecree"].as_u64() > last);
    scene.write(2);
    scene.checkpoint();
    let said = scene.rsl(&["archive", &scene.address(0), "archive", "--once", "--every", "1s"]).unwrap_err();
    assert_has(&said, "has committed other requests or members at decree");
    scene.assert_restores(1, &[], &archived);
}

fn a_set_without_an_identity_is_refused() {
    let mut scene = Scene::start(Service::Ported, 1);
    scene.set = Plan::new(1, &[]).start(&legacy());
    // At some moments a legacy replica closes a status query without an answer.
    let said = until_ok(|| {
        let said = scene.archive_once().unwrap_err();
        if said.contains("no member answers") { Err(said) } else { Ok(said) }
    });
    assert_has(&said, "has no identity");
    scene.set.kill_all();
    assert_has(&scene.archive_once().unwrap_err(), "no member answers");
}

fn it_asks_for_a_checkpoint_and_guards_its_directory() {
    // Without the setting `admin`, only the operator can have a checkpoint taken.
    let mut scene = Scene::start(Service::Ported, 1);
    scene.write(1);
    assert_has(&scene.archive_once().unwrap_err(), "run `rsl checkpoint MEMBER`");
    assert_has(&refusal(&scene, &[]), "no sound base");
    scene.start_archiver(&[]);
    until(|| scene.said().contains("run `rsl checkpoint MEMBER`"));
    assert_eq!(
        [scene.metric("needs_base"), scene.metric("caught_up_timestamp_seconds")],
        [Some(1.0), Some(0.0)]
    );
    assert_has(&scene.archive_once().unwrap_err(), "only one archiver");
    scene.checkpoint();
    let state = scene.last_state();
    scene.catch_up();
    scene.stop_archiver();
    scene.assert_restores(1, &[], &state);

    for path in scene.files("").into_iter().chain([scene.path("archive")]) {
        let is_private = path.metadata().unwrap().permissions().mode() & 0o077 == 0;
        assert!(is_private || name(&path).starts_with("rsl."), "{}", path.display());
    }
    let own = scene.set.dir(0);
    assert_has(
        &scene.rsl(&["archive", &scene.address(0), own.to_str().unwrap()]).unwrap_err(),
        "and no archive",
    );
    assert_has(
        &scene.rsl(&["archive", &scene.address(0), &scene.address(0)]).unwrap_err(),
        "the last argument",
    );
}

fn retention_keeps_one_old_base_and_all_after_it() {
    let mut scene = archived(Service::Ported, 1, &["--every", "1s", "--keep", "2s"]);
    scene.write(1);
    scene.catch_up();
    let oldest = [scene.files("base_").remove(0), scene.files("log_").remove(0)];
    until(|| {
        scene.write(1);
        scene.checkpoint();
        !oldest.iter().any(|file| file.exists())
    });
    let state = scene.last_state();
    scene.catch_up();
    scene.stop_archiver();
    let shown = scene.json(&["verify", "archive"]);
    assert!(shown["ok"] == true && shown["spans"].as_array().unwrap().len() == 1, "{shown}");
    let taken = humantime::parse_rfc3339(shown["bases"][0]["taken"].as_str().unwrap()).unwrap();
    assert!(taken.elapsed().unwrap() > Duration::from_secs(2), "{shown}");
    scene.assert_restores(1, &["--base", &shown["bases"][0]["decree"].to_string()], &state);
}

/// Whichever member is the source, it is frozen once.
fn a_frozen_source_is_replaced() {
    let mut scene = archived(Service::InMemory, 3, &[]);
    for place in 0..3 {
        let pid = scene.set.cluster.host(place).pid().unwrap();
        let signal = |name| {
            let mut shell = std::process::Command::new("sh");
            assert!(shell.arg("-c").arg(format!("kill -{name} {pid}")).status().unwrap().success());
        };
        signal("STOP");
        until_ok(|| {
            let primary = scene
                .set
                .cluster
                .primary_among((0..3).filter(|other| *other != place))
                .ok_or("no primary")?;
            let line = scene.next_writes(1);
            if scene.set.ask(primary, &line)["executed"] == 1 { Ok(()) } else { Err("not written") }
        });
        scene.catch_up();
        signal("CONT");
    }
    let state = scene.last_state();
    scene.catch_up();
    assert_eq!(scene.metric("gaps"), Some(0.0));
    scene.stop_archiver();
    scene.assert_restores(1, &[], &state);
}

/// See `directories/README.md`.
fn the_kept_archive_is_restored() {
    let mut scene = Scene::start(Service::Ported, 1);
    scene.lose_all();
    copy_files(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/archive"),
        &scene.path("archive"),
    );
    let shown = scene.json(&["verify", "archive"]);
    assert!(shown["ok"] == true && shown["gaps"].as_array().unwrap().len() == 1, "{shown}");
    scene.assert_restores(1, &["--until", "16"], &(Some(6), "575007ec8334c969".into()));
    scene.assert_restores(1, &[], &(Some(28), "7a7c6f90e961633b".into()));
}

/// See `directories/README.md`.
fn the_kept_notes_choose_the_base() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/archive-with-notes");
    let into = tempfile::tempdir().unwrap();
    let mut restore = std::process::Command::new(RSL);
    restore
        .arg("restore")
        .arg(kept)
        .args(["--members", "1@127.0.0.1:4000", "--json", "--into"])
        .arg(into.path());
    let made: serde_json::Value = serde_json::from_slice(&restore.output().unwrap().stdout).unwrap();
    assert_eq!([&made["base"], &made["warnings"]], [&json!(19), &json!([])], "{made}");
}

/// See `directories/README.md`.
fn the_kept_entries_show_a_slow_clock() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/archive-slow-clock");
    let restore_until = |until| -> serde_json::Value {
        let into = tempfile::tempdir().unwrap();
        let mut restore = std::process::Command::new(RSL);
        restore.arg("restore").arg(&kept).args(["--members", "1@127.0.0.1:4000", "--until", until]);
        restore.args(["--json", "--into"]).arg(into.path());
        serde_json::from_slice(&restore.output().unwrap().stdout).unwrap()
    };
    let before = restore_until("2027-01-05T17:05:06Z");
    assert_eq!([&before["ok"], &before["until"]], [&json!(false), &json!("14.0")], "{before}");
    let after = restore_until("2027-01-05T17:05:13Z");
    assert_eq!([&after["until"], &after["warnings"]], [&json!("17.0"), &json!([])], "{after}");
}

fn a_legacy_primary_is_caught_up_with() {
    let mut scene = archived(Service::Ported, 3, &[]);
    scene.stop_archiver();
    scene.set.cluster.kill(2);
    scene.set.cluster.set_template(2, &legacy());
    scene.set.restart(2);
    scene.set.promote(2);
    let state = scene.last_state();
    scene.archive_once().unwrap();
    scene.assert_restores(1, &[], &state);
}

/// The three others could have elected a primary of their own.
fn a_legacy_primary_without_a_majority_is_not_believed() {
    let mut scene = archived(Service::Ported, 5, &[]);
    scene.stop_archiver();
    scene.set.cluster.kill(1);
    scene.set.cluster.set_template(1, &legacy());
    scene.set.restart(1);
    scene.set.promote(1);
    scene.write(1);
    scene.archive_once().unwrap();
    (2..5).for_each(|place| scene.set.cluster.kill(place));
    let words = ["archive", &scene.address(0), "archive", "--once", "--timeout", "5s"];
    let refusal = scene.rsl(&words).unwrap_err();
    // The last follower may have begun an election by the time of the refusal.
    let causes = ["the legacy primary has not shown its majority", "is a primary with a majority"];
    assert!(causes.iter().any(|cause| refusal.contains(cause)), "{refusal}");
}

fn versions_1_and_2_are_refused_at_once() {
    let mut scene = Scene::start(Service::Ported, 1);
    for version in [1, 2] {
        let mut plan = Plan::new(1, &[]);
        plan.hosts[0].version = version;
        scene.set = plan.start(&ours());
        scene.set.wait_for_primary();
        let said = scene.rsl(&["archive", &scene.address(0), "archive"]).unwrap_err();
        assert_has(&said, "has protocol version 1 or 2, which cannot be archived");
    }
}

/// [V7-58]
fn a_chosen_state_gets_a_confirmed_base() {
    let mut scene = archived(Service::Checked, 1, &[]);
    scene.stop_archiver();
    scene.write(2);
    let state = scene.last_state();
    scene.rsl(&["choose-state", scene.set.dir(0).to_str().unwrap(), "101"]).unwrap();
    let said = scene.archive_once().unwrap();
    assert!(said.contains("a new base has the state") && !said.contains("warning"), "{said}");
    let made = scene.assert_restores(1, &[], &state);
    assert_eq!(made["warnings"], json!([]), "{made}");

    let oldest = scene.json(&["inspect", "archive"])["bases"][0]["decree"].to_string();
    let made = scene.assert_restores(1, &["--base", &oldest], &state);
    assert_has(&made["warnings"].to_string(), "`rsl choose-state` has chosen a state");
}
