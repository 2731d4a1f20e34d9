//! `rsl witness`, and the other commands in a set that has one [V7-72].

mod sites;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use migration::host::Host;
use migration::host::ports::lease;
use serde_json::{Value, json};
use test_support::until;

use self::sites::Sites;
use crate::fixture::{Plan, RSL, legacy, newest_file, ours};

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, String>, why: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(why), "{error}");
}

fn column(members: &Value, name: &str) -> Value {
    members.as_array().unwrap().iter().map(|member| member[name].clone()).collect()
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: witness\r\nConnection: close\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

#[test]
fn a_witness_that_cannot_start_says_why() {
    let sites = Sites::stopped();
    let start = |arguments: &str| sites.rsl(&format!("witness data --id 3 {arguments}"));
    let joining = format!("--address {}", sites.address(3));
    assert_refused(start(&format!("--members {}", sites.list.replace("/#witness", ""))), "does not mark");
    assert_refused(start(&format!("--members {}", sites.list_of([1, 2], 4))), "not in the list");
    assert_refused(start(&format!("--members {},{}/#witness", sites.entry(1), sites.entry(3))), "two voters");
    assert_refused(start(&format!("{joining} --members {}", sites.list)), "cannot be used with");
    assert_refused(start(&format!("{joining} --set max_lgos=3")), "max_lgos");
    assert_refused(start(&format!("{joining} --secret-file missing")), "missing");
    let _taken = std::net::TcpListener::bind(sites.probes()).unwrap();
    assert_refused(start(&format!("{joining} --probes {}", sites.probes())), "--probes");
}

/// Without the order, the leader would yield to the higher priority as soon as that member is back [V7-71].
#[test]
fn a_transfer_to_the_leader_fails_if_it_cannot_be_told_to_keep_the_lead() {
    let mut sites = Sites::stopped();
    sites.settings.push(("admin", "off"));
    sites.rsl("init data/1 data/2 data/3").unwrap();
    sites.start_witness(3);
    sites.start(2);
    sites.start(1);
    let leader = sites.until_ready(3, 3)["primary"].as_str().unwrap().to_owned();
    sites.at(3, "transfer", &leader).expect("no member has a higher priority");

    sites.stop(if leader == "1" { 2 } else { 1 });
    assert_refused(sites.at(3, "transfer", &leader), "administration is off");
}

/// The roll's handover overrides the priorities, so the roll has to undo it [V7-71].
#[cfg(unix)]
#[test]
fn a_roll_brings_the_lead_home() {
    let mut sites = Sites::stopped().found();
    let mut command = sites.command(&format!("roll {} --lock lock --settle 0 --interval 100ms", sites.list));
    command.args([
        "--run",
        "echo $MEMBER_ID >>orders",
        "--done",
        "test -e done-$MEMBER_ID",
        "--timeout",
        "90s",
    ]);
    let mut roll =
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).spawn().unwrap();
    let mut orders = String::new();
    for id in [2, 3, 1] {
        orders += &format!("{id}\n");
        until(|| fs::read_to_string(sites.path("orders")).is_ok_and(|text| text.len() >= orders.len()));
        assert_eq!(fs::read_to_string(sites.path("orders")).unwrap(), orders);
        sites.stop(id);
        fs::write(sites.path(&format!("done-{id}")), "").unwrap();
        sites.settings = Vec::from_iter((id == 1).then_some(("lead_priority", "7")));
        if id == 3 { sites.start_witness(id) } else { sites.start(id) }
    }
    until(|| roll.try_wait().unwrap().is_some());
    let output = roll.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("member 1 has handed the lead to member 2"), "{said}");
    assert_eq!(sites.until_ready(3, 3)["primary"], "1", "{said}");
}

/// [V7-71] [V7-74]
#[test]
fn no_command_takes_a_witness_for_a_member_with_a_state() {
    let mut sites = Sites::stopped().found();
    sites.write(1, "one");
    let list = sites.until_ready(3, 3);
    let addresses = [1, 2, 3].map(|id| sites.learn_address(id)).join(" ");
    let status: Value = sites.rsl(&format!("status --json {addresses}")).unwrap().parse().unwrap();
    for members in [&list["members"], &status["replicas"]] {
        assert_eq!(column(members, "witness"), json!([false, false, true]));
        assert_eq!(column(members, "leadPriority"), json!([7, 1, null]));
        assert_eq!(column(members, "serviceVersion"), json!([5, 5, null]));
    }
    for command in [format!("status {addresses}"), format!("member list {}", sites.learn_address(3))] {
        let table = sites.rsl(&command).unwrap();
        assert!(table.contains(" (witness)") && table.contains("priority"), "{table}");
    }
    until(|| get(&sites.probes(), "/readyz").starts_with("HTTP/1.1 200"));
    assert!(get(&sites.probes(), "/healthz").starts_with("HTTP/1.1 200"));
    assert!(get(&sites.probes(), "/metrics").contains("rsl_decree{"));

    for (command, arguments) in [
        ("transfer", "3"),
        ("checkpoint", "--on 3"),
        ("backup", "file --on 3"),
        ("backup", "file --unchecked"),
        ("choose-state", "3"),
        ("take-state", "3 --from 1"),
        ("take-state", "2 --from 3"),
    ] {
        assert_refused(sites.at(3, command, arguments), "member 3 is a witness");
    }
    let check = sites.at(3, "check", "").unwrap();
    assert!(check["digest_decree"].is_u64() && check["witnesses"] == json!(["3"]), "{check}");
    assert_eq!(sites.at(3, "checkpoint", "").unwrap()["member"], "2");
    sites.at(3, "reset-time", "").unwrap();

    // The only full member that runs saves for itself.
    sites.stop(2);
    sites.write(1, "two");
    assert_eq!(sites.at(3, "backup", "file").unwrap()["member"], "1");

    sites.start(2);
    sites.until_ready(1, 3);
    assert!(Command::new("kill").arg(sites.process(3).to_string()).status().unwrap().success());
    assert!(sites.until_ended(3).success());
    assert_eq!(sites.at(1, "finish-upgrade", "").unwrap()["setVersion"], 5);
}

#[test]
fn a_witness_joins_and_leaves_by_the_rules() {
    let mut sites = Sites::stopped().found();
    sites.write(1, "one");
    for command in ["member remove", "member demote"] {
        for arguments in ["2", "2 --force"] {
            assert_refused(sites.at(3, command, arguments), "needs two voters that run the service");
        }
    }
    assert_refused(sites.at(1, "member set", &sites.list_of([1, 3], 2)), "cannot change between");

    sites.start_witness(4);
    sites.start(5);
    assert_refused(sites.at(1, "member add", &sites.entry(4)), "must end in /#witness");
    assert_refused(sites.at(1, "member add", &format!("{} --witness", sites.entry(5))), "runs the service");
    sites.at(3, "member remove", "3").unwrap();
    sites.stop(3);
    let added = sites.at(1, "member add", &format!("{} --witness", sites.entry(4))).unwrap();
    assert_eq!(column(&added["members"], "witness"), json!([false, false, true]));
    assert_eq!(column(&added["members"], "voting"), json!([true, true, true]));

    // One change replaces a full member, also with the vote of the new witness.
    sites.stop(2);
    sites.write(1, "two");
    sites.at(4, "member set", &format!("1,4,{}", sites.entry(5))).unwrap();
    assert_eq!(sites.text(5), "onetwo");
}

/// Forces a witness into the set of ported members, whose first one leads. Returns the refusal.
fn refusal_in_ported_set(has_legacy_member: bool) -> String {
    let mut plan = Plan::new(2, &[]);
    plan.hosts[0].extra.push("--admin=socket".to_owned());
    plan.hosts[1].extra.push("--cannot-become".to_owned());
    let _old = has_legacy_member.then(|| Host::start(&legacy(), plan.hosts.pop().unwrap()).unwrap());
    let mut set = plan.start(&ours());
    set.replicate_with_retries("replicate 11", 1);
    let port = lease(1).unwrap();
    let witness = format!("9@127.0.0.1:{}/#witness", port[0].first());
    let mut command = Command::new(RSL);
    let done = command.args(["member", "add"]).arg(set.dir(0)).args([&witness, "--force"]).output().unwrap();
    assert!(!done.status.success());
    String::from_utf8(done.stderr).unwrap()
}

#[test]
fn a_ported_service_and_a_legacy_member_refuse_a_witness() {
    for (has_legacy_member, why) in
        [(false, "only a `Replicated`"), (true, "runs the legacy library, which does not know witnesses")]
    {
        let refusal = refusal_in_ported_set(has_legacy_member);
        assert!(refusal.contains(why), "{refusal}");
    }
}

/// [V7-74]
#[test]
fn choose_state_ends_a_tie() {
    let mut sites = Sites::stopped();
    sites.unlucky = Some(2);
    let sites = sites.found();
    sites.write(1, "luck");
    assert_refused(sites.at(3, "check", ""), "members 1 and 2 have different states");
    sites.write(1, "y");
    assert_eq!(sites.at(3, "choose-state", "1").unwrap()["left"], json!([]));
    assert_eq!(sites.text(2), "lucky");
    sites.at(3, "check", "").unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn a_witness_needs_no_memory_for_the_state() {
    let mut sites = Sites::stopped().found();
    let command = "a".repeat(1 << 20);
    for _ in 0..5 {
        sites.write_many(1, &vec![command.clone(); 16]);
    }
    let assert_small = |sites: &Sites| {
        let status = fs::read_to_string(format!("/proc/{}/status", sites.process(3))).unwrap();
        let kib = |name| {
            let line = status.lines().find(|line| line.starts_with(name)).unwrap();
            line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
        };
        // The code of a debug build is several times as large as that of a release, which gets the rest.
        let peak = kib("VmHWM") - kib("RssFile");
        eprintln!("the witness has needed {peak} KiB beside its code");
        assert!(peak < 48 << 10, "{status}");
    };
    sites.at(1, "checkpoint", "").unwrap();
    assert_small(&sites);

    // After the loss of its disk, it copies the whole state.
    sites.stop(3);
    fs::remove_dir_all(sites.path("data/3")).unwrap();
    sites.start_witness(3);
    sites.until_ready(1, 3);
    assert!(newest_file(&sites.path("data/3"), "codex").unwrap().metadata().unwrap().len() > 64 << 20);
    assert_small(&sites);
}

/// [V7-75]
#[test]
fn the_files_of_a_witness_give_a_new_set() {
    let mut sites = Sites::stopped();
    sites.settings.push(("compress", "on"));
    let mut sites = sites.found();
    let mut expected = String::new();
    while newest_file(&sites.path("data/3"), "codex").is_none_or(|file| file.ends_with("1.codex")) {
        assert!(expected.len() < 100 << 20, "the witness copies no checkpoint");
        let command = "a".repeat(1 << 19);
        sites.write(1, &command);
        expected += &command;
    }
    let archive = format!("archive {} archive --once", sites.learn_address(3));
    sites.rsl(&archive).unwrap();

    // Only the witness has the last write, and the entry that proves it.
    sites.stop(2);
    sites.write(1, "end");
    sites.write(1, "");
    expected += "end";
    sites.stop(1);
    sites.at(3, "backup", "backup --existing").unwrap();
    until(|| {
        // The run fails, because no primary shows that it has caught up.
        sites.rsl(&format!("{archive} --timeout 2s")).unwrap_err();
        sites.rsl("inspect archive --commands").unwrap().contains("3B end")
    });
    sites.stop(3);

    for path in ["backup", "archive", "data/3"] {
        assert_eq!(sites.rsl(&format!("verify {path}")), Ok(String::new()));
    }
    assert!(sites.rsl("inspect backup").unwrap().contains("compressed from"));
    assert!(3 * fs::metadata(sites.path("backup")).unwrap().len() < expected.len() as u64);

    // The new sets give the roles to other ids.
    sites.list = sites.list_of([3, 4], 1);
    let members = format!("--members {}", sites.list);
    let recovered = sites.rsl(&format!("recover data/3 data/2 --into recovered {members}")).unwrap();
    assert!(recovered.contains("data/3 (witness)") && recovered.contains("from data/3"), "{recovered}");
    sites.rsl(&format!("restore archive --into restored {members}")).unwrap();
    for data in ["recovered", "restored"] {
        sites.data = data;
        sites.start_witness(1);
        sites.start(3);
        sites.start(4);
        sites.until_ready(3, 3);
        assert!(sites.text(4) == expected, "{data}");
        sites.stop_all();
    }
}

/// [V7-75]
#[test]
fn a_damaged_stream_inside_sound_blocks_is_found() {
    use rsl_core_storage::{CheckpointReader, OsDisk};

    let mut sites = Sites::stopped();
    sites.settings.push(("compress", "on"));
    let sites = sites.found();
    sites.write(1, "some text");
    sites.at(1, "backup", "backup").unwrap();
    let inspected: Value = sites.rsl("inspect backup --json").unwrap().parse().unwrap();
    assert_eq!(inspected["files"]["backup"]["checkpoint"]["compressedFrom"], 9);

    let mut backup = CheckpointReader::open(&OsDisk, &sites.path("backup")).unwrap();
    let mut body = Vec::new();
    backup.read_to_end(&mut body).unwrap();
    body.pop();
    let header = backup.header();
    let members = (*header.configuration.as_ref().unwrap().members).clone();
    let write = |into: &mut dyn std::io::Write| into.write_all(&body);
    rsl_core::replica::write_state_backup((header.executed, 1, members), write, &sites.path("cut")).unwrap();
    for command in ["verify cut", "inspect cut"] {
        assert_refused(sites.rsl(command), "the compressed state is damaged");
    }
}
