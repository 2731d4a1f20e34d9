//! Changes of the members through the tool.

use super::*;

#[test]
fn a_member_is_demoted_and_another_one_moves() {
    let mut set = Set::with(3, &["--admin", "socket"]);
    let primary = set.write();
    let (demoted, moving) = (set.members[primary].clone(), set.members[(primary + 1) % 3].clone());
    let named = format!(" {}@LocalHost:{} ", demoted.id, demoted.address.port());
    let member = |command, what: &str| rsl(&["member", command, &named, what, "--timeout", "1m"]);
    let listed = |id: &str| {
        let list: Value = serde_json::from_str(&rsl(&["member", "list", &named, "--json"]).unwrap()).unwrap();
        list["members"].as_array().unwrap().iter().find(|member| member["id"] == id).unwrap().clone()
    };
    for _ in 0..2 {
        member("demote", &demoted.id).unwrap();
    }
    assert_ne!(set.write(), primary);
    assert_eq!(listed(&demoted.id)["voting"], false);
    let user = format!("user {} at the local socket", set.base.metadata().unwrap().uid());
    let user = if cfg!(target_os = "linux") { &user } else { "at the local socket" };
    set.logs(&["administration accepted", user, &format!("asks to demote member {:?}", demoted.id)]);
    member("promote", &demoted.id).unwrap();

    let (place, leases) = ((primary + 1) % 3, ports::lease(2).unwrap());
    let moved = Member::on_loopback(&moving.id, leases[0].first());
    let why = rsl(&["member", "move", &named, &moved.to_string(), "--timeout=8s"]).unwrap_err();
    assert_has(&why, "does not answer at its learn port");
    // The primary refuses too, although the others are a majority: the tool may reach what the primary does
    // not.
    let mut refusal_of = |request: Request| {
        until_ok(|| {
            let leader = set.write();
            let socket = set.path(&set.members[leader].id).join("admin.sock");
            match admin::ask(Way::Socket(&socket), &request, ANSWER_TIMEOUT).unwrap().0 {
                Answer::Failed(why) => Ok(why),
                Answer::NotPrimary | Answer::Waits(_) => Err("the primary has changed"),
                other => panic!("{other:?}"),
            }
        })
    };
    let edit = Edit::Move(moved.node().unwrap());
    let why = refusal_of(Request::Wish { edit: edit.clone(), is_repeated: false });
    assert_has(&why, &format!("member {} does not answer at its learn port", moved.id));
    // A direct move would skip that check, so it needs force.
    assert_has(&refusal_of(Request::Change { edit, force: false }), "does not know that request");
    let mut second = set.cluster.host(place).settings().clone();
    second.members[place] = moved.clone();
    let settings = HostSettings { member: moved.clone(), ..second };
    let elsewhere = set.path("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    let twin = HostSettings {
        dir: elsewhere.join("data"),
        log_dir: elsewhere,
        control_port: leases[1].first(),
        ..settings.clone()
    };
    let refusal = || {
        let mut twin = Host::start(&ours(), twin.clone()).unwrap();
        twin.wait_ready(READY_TIMEOUT).unwrap();
        let why = member("move", &moved.to_string()).unwrap_err();
        twin.kill();
        why
    };
    set.cluster.kill(place);
    assert_has(&refusal(), "does not have its directory");
    fs::remove_dir_all(&twin.dir).unwrap();
    output(Command::new("cp").arg("-a").args([&settings.dir, &twin.dir])).unwrap();
    set.restart(place);
    assert_has(&refusal(), "still runs at its old address");
    set.cluster.kill(place);

    *set.cluster.settings_mut(place) = settings;
    set.restart(place);
    for _ in 0..2 {
        member("move", &moved.to_string()).unwrap();
    }
    assert_eq!(listed(&moved.id)["address"], moved.address.to_string());
    // From here on there is a majority only if the moved member counts.
    set.cluster.kill((primary + 2) % 3);
    set.write();
    assert_has(&member("demote", &moved.id).unwrap_err(), "no majority");
    set.logs(&["administration refused", "asks to demote", "no majority"]);
}

/// The change makes the primary wait for a member that is down [V7-56] [V7-100].
#[test]
fn an_unfinished_change_closes_the_way_back_until_it_is_cancelled_and_saved() {
    let mut set = Plan::new(3, &["--admin", "socket"]).start(&ours());
    let primary = set.write();
    let (other, down, named) = ((primary + 1) % 3, (primary + 2) % 3, set.path(&set.members[primary].id));
    let member = |words: &[&str]| rsl(&[&["member", words[0], text(&named)], &words[1..]].concat());
    let entries: Vec<String> =
        set.members.iter().map(|member| format!("{}@{}/localhost", member.id, member.address)).collect();
    assert_has(&member(&["set", &entries.join("\r\n")]).unwrap(), "the members are 101, 102, 103");
    assert_has(&member(&["cancel"]).unwrap_err(), "no change of the members is unfinished");
    set.cluster.kill(down);
    let wanted = format!("{} {}", set.members[primary].id, set.members[down].id);
    until_ok(|| match member(&["set", &wanted, "--timeout", "2s"]).unwrap_err() {
        why if why.contains("rsl member cancel") => Ok(()),
        why => Err(why),
    });
    assert_has(&check_upgrade(&named), "the set has an unfinished change of the members");

    // The legacy library knows nothing of the list in the cookie, and the tool drops it.
    let copy = set.path("copy");
    fs::create_dir(&copy).unwrap();
    fs::copy(newest_log(&named), copy.join("0.log")).unwrap();
    let mut settings = set.cluster.host(down).settings().clone();
    (settings.dir, settings.extra) = (copy.clone(), Vec::new());
    let mut old = Host::start(&legacy(), settings).unwrap();
    old.wait_ready(READY_TIMEOUT).unwrap();
    until_ok(|| {
        let shown = old.control(ANSWER_TIMEOUT).unwrap().ask("config", ANSWER_TIMEOUT).unwrap();
        if shown["cookie"].as_str().is_some_and(|cookie| cookie.len() > 200) { Ok(()) } else { Err(shown) }
    });
    old.kill();
    rsl(&["convert", text(&copy), "--members", &Member::list(&set.members)]).unwrap();
    assert_has(&check_upgrade(&copy), "way back     open");

    assert_has(&member(&["cancel"]).unwrap(), "the members are 101, 102, 103");
    set.until("the way back opens by itself", |set| {
        set.write();
        [primary, other].iter().all(|place| check_upgrade(&set.dir(*place)).contains("way back     open"))
    });
    // Without that checkpoint a legacy program would replay the list.
    set.kill_all();
    fs::remove_file(newest_file(&set.dir(other), "codex").unwrap()).unwrap();
    assert_has(&check_upgrade(&set.dir(other)), "only this library understands");
}

#[test]
fn a_member_does_not_move_to_its_namesake_in_another_set() {
    let [set, other] = [(); 2].map(|()| Set::with(1, &["--admin", "socket"]));
    // Each set gets its identity a moment after its first election.
    until_ok(|| {
        let why =
            rsl(&["member", "move", text(&set.path("101")), &other.members[0].to_string()]).unwrap_err();
        if why.contains("belongs to another set") { Ok(()) } else { Err(why) }
    });
}

#[test]
fn the_tool_ignores_a_namesake_from_another_set_at_the_address_of_a_member() {
    let mut set = Set::with(3, &["--admin", "socket"]);
    // A founder that starts late needs an answer from each of the others before it may vote.
    for place in 0..3 {
        set.status_when(place, crate::fixture::is_stable);
    }
    set.cluster.kill(2);
    set.write();
    let (place, control) = (tempfile::tempdir().unwrap(), ports::lease(1).unwrap());
    let extra = ["--new-service", "--admin", "socket"];
    let mut plan = Plan::on_ports(place.path(), &set.members[2..], &[control[0].first()], &extra);
    // The other set begins at another address, where the first one does not call it.
    let elsewhere = ports::lease(1).unwrap();
    let founder = Member::on_loopback("103", elsewhere[0].first());
    let moved = plan.hosts[0].clone();
    (plan.hosts[0].member, plan.hosts[0].members) = (founder.clone(), vec![founder]);
    let mut other = plan.start(&ours());
    other.write();
    other.cluster.kill(0);
    *other.cluster.settings_mut(0) = moved;
    other.restart(0);
    for named in [text(&set.path("101")).to_owned(), set.members[0].address.to_string()] {
        until_ok(|| {
            let list: Value =
                serde_json::from_str(&rsl(&["member", "list", &named, "--json"]).unwrap()).unwrap();
            let state = list["members"][2]["state"].to_string();
            if state.contains("at its address belongs to another set") { Ok(()) } else { Err(list) }
        });
    }
}

#[test]
fn a_member_of_another_set_with_fewer_changes_is_not_added() {
    let (set, place) = (Set::with(2, &["--admin", "socket"]), tempfile::tempdir().unwrap());
    let mut other = Plan::with_ids(place.path(), &["107"], &["--new-service"]).start(&ours());
    other.write();
    let (named, stranger) = (set.path("101"), other.members[0].to_string());
    rsl(&["member", "remove", text(&named), "102"]).unwrap();
    for how in ["--non-voting", "--voting"] {
        let why = rsl(&["member", "add", text(&named), &stranger, how, "--timeout", "30s"]).unwrap_err();
        assert_has(&why, "member 107 belongs to another set");
    }
}

/// [V7-55]
#[test]
fn a_member_of_another_set_that_waits_for_its_right_to_vote_is_not_added() {
    let (set, place) = (Set::with(1, &["--admin", "socket"]), tempfile::tempdir().unwrap());
    let mut other = Plan::with_ids(place.path(), &["107", "108"], &["--new-service"]).start(&ours());
    for _ in 0..3 {
        other.write();
    }
    other.kill_all();
    // On the directory of another member, it may have lost anything.
    fs::remove_dir_all(other.dir(0)).unwrap();
    fs::rename(other.dir(1), other.dir(0)).unwrap();
    other.restart(0);
    let stranger = other.members[0].to_string();
    let why = rsl(&["member", "add", text(&set.dir(0)), &stranger, "--timeout", "30s"]).unwrap_err();
    assert_has(&why, "member 107 belongs to another set");
}

/// [V7-55]
#[test]
fn a_cleaned_machine_of_another_set_is_added() {
    let set = Set::with(1, &["--admin", "socket"]);
    let place = tempfile::tempdir().unwrap();
    let mut other = Plan::with_ids(place.path(), &["107"], &["--new-service"]).start(&ours());
    other.write();
    other.cluster.kill(0);
    for file in fs::read_dir(other.dir(0)).unwrap().map(|entry| entry.unwrap().path()) {
        if file.extension().is_some_and(|end| end == "log" || end == "codex") {
            fs::remove_file(file).unwrap();
        }
    }
    other.cluster.settings_mut(0).members.push(set.members[0].clone());
    other.restart(0);
    let cleaned = other.members[0].to_string();
    rsl(&["member", "add", text(&set.dir(0)), &cleaned, "--timeout", "1m"]).unwrap();
}

/// A member whose log fills faster than it saves is always saving [V7-93].
#[test]
fn a_routine_save_delays_no_promotion() {
    let mut set = Plan::new(2, &["--admin", "socket", "--electionDelaySec", "30"]).start(&ours());
    let primary = set.write();
    let other = 1 - primary;
    let named = set.dir(primary);
    let id = set.members[other].id.clone();
    rsl(&["member", "demote", text(&named), &id]).unwrap();
    set.ask(other, "save-delay 600000");
    set.write();
    set.until("the member saves", |set| {
        rsl(&["checkpoint", text(&named), "--on", &id, "--timeout", "1s"]).unwrap_err();
        set.ask(other, "status")["isSaving"] == 1
    });
    set.until("the member votes", |_| {
        // The command also waits for the checkpoint that follows the promotion.
        let _ = rsl(&["member", "promote", text(&named), &id, "--timeout", "1s"]);
        let list = rsl(&["member", "list", text(&named), "--json"]).unwrap();
        serde_json::from_str::<Value>(&list).unwrap()["members"][other]["voting"] == true
    });
}

/// Each attempt of the leaving primary gives the standby a vote, and takes it back [V7-96].
#[test]
fn a_promotion_does_not_succeed_on_an_early_vote() {
    let mut set = Plan::new(2, &["--admin", "socket"]).start(&ours());
    let primary = set.write();
    let other = 1 - primary;
    let named = set.dir(primary);
    let standby = set.members[other].clone();
    let member =
        |command, what: &str, timeout| rsl(&["member", command, text(&named), what, "--timeout", timeout]);
    member("demote", &standby.id, "1m").unwrap();
    set.write();
    set.ask(other, "canbecome 0");
    set.until("a handover fails", |_| {
        member("set", &standby.to_string(), "2s").unwrap_err().contains("has not taken over")
    });
    assert_has(&member("promote", &standby.id, "6s").unwrap_err(), "the set continues by itself");
    set.ask(other, "canbecome 1");
    member("promote", &standby.id, "1m").unwrap();
}

/// A member that saves starts no election [V7-100].
#[test]
fn the_checkpoint_after_a_change_waits_for_a_primary() {
    let mut set = Plan::new(2, &["--admin", "socket"]).start(&ours());
    let primary = set.write();
    let (other, named) = (1 - primary, set.dir(primary));
    let id = set.members[other].id.clone();
    rsl(&["member", "demote", text(&named), &id]).unwrap();
    // The election after that change must be over before the members decline to lead.
    set.write();
    let checkpoint = |set: &Set| newest_file(&set.dir(other), "codex");
    let before = checkpoint(&set);
    for place in [primary, other] {
        set.ask(place, "canbecome 0");
    }
    rsl(&["member", "promote", text(&named), &id, "--force"]).unwrap();
    assert_has(&rsl(&["checkpoint", text(&named), "--timeout", "5s"]).unwrap_err(), "no primary");
    assert_eq!(checkpoint(&set), before);
    set.ask(primary, "canbecome 1");
    set.until("the secondary saves", |set| {
        set.write();
        checkpoint(set) != before
    });
}

/// The state of a ported service's primary may include a request that is never committed.
#[test]
fn the_advice_to_save_on_the_primary_names_its_condition() {
    let mut plan = Plan::new(2, &[]);
    plan.hosts[0].extra.push("--admin=socket".to_owned());
    plan.hosts[1].extra.push("--cannot-become".to_owned());
    let mut set = plan.start(&ours());
    set.write();
    let why = rsl(&["checkpoint", text(&set.dir(0)), "--timeout", "1m"]).unwrap_err();
    assert_has(&why, "--on 101 has the primary save, which is safe only if");
}

#[test]
fn an_idle_set_with_legacy_members_and_rare_heartbeats_removes_a_member() {
    let mut plan = Plan::new(3, &["--heartBeatIntervalSec", "4", "--electionDelaySec", "12"]);
    let start_legacy = |mut settings: HostSettings| {
        settings.extra.push("--cannot-become".to_owned());
        Host::start(&legacy(), settings).unwrap()
    };
    let others = plan.hosts.split_off(1);
    plan.hosts[0].extra.push("--admin=socket".to_owned());
    let mut set = plan.start(&ours());
    let _others: Vec<Host> = others.into_iter().map(start_legacy).collect();
    set.write();
    rsl(&["member", "remove", text(&set.dir(0)), "103", "--timeout", "1m"]).unwrap();
}

/// Runs a command at primary 101 twice: while two legacy members follow it, and after they have gone on
/// without it. Returns the second result.
fn at_a_primary_that_legacy_members_have_left(command: &str, words: &[&str]) -> Result<String, String> {
    let mut plan = Plan::new(3, &[]);
    let mut others = plan.hosts.split_off(1);
    plan.hosts[0].extra.extend(["--admin=socket", "--majority-timeout=200s"].map(str::to_owned));
    let follow = |settings: &HostSettings| {
        let extra = vec!["--cannot-become".to_owned()];
        Host::start(&legacy(), HostSettings { extra, ..settings.clone() }).unwrap()
    };
    let followers: Vec<Host> = others.iter().map(follow).collect();
    let mut set = plan.start(&ours());
    set.write();
    let named = set.dir(0);
    let run = |timeout: &str| {
        output(Command::new(RSL).arg(command).arg(&named).args(words).args(["--timeout", timeout]))
    };
    run("1m").unwrap();
    drop(followers);

    // Other packet ports cut the primary off, while the tool still reaches every learn port.
    let leases = ports::lease(2).unwrap();
    for (settings, lease) in others.iter_mut().zip(&leases) {
        settings.member.address.set_port(lease.first());
    }
    let members: Vec<Member> = others.iter().map(|settings| settings.member.clone()).collect();
    let mut rest =
        Plan::on_ports(&set.base, &members, &[others[0].control_port, others[1].control_port], &[])
            .start(&legacy());
    for _ in 0..3 {
        rest.write();
    }
    run("2s")
}

#[test]
fn a_checkpoint_covers_what_a_legacy_successor_has_acknowledged() {
    let result = at_a_primary_that_legacy_members_have_left("checkpoint", &["--on", "101"]);
    assert_has(&result.unwrap_err(), "no majority follows it");
}

/// The tool cannot tell members that are down from members that continue behind a partition.
#[test]
fn a_checkpoint_needs_a_primary_that_still_has_its_majority() {
    let mut set = Set::with(3, &["--admin=socket", "--majority-timeout=200s"]);
    let primary = set.write();
    let named = set.dir(primary);
    let id = set.members[primary].id.clone();
    let run = |timeout: &str| rsl(&["checkpoint", text(&named), "--on", &id, "--timeout", timeout]);
    set.cluster.kill((primary + 1) % 3);
    run("1m").unwrap();
    set.cluster.kill((primary + 2) % 3);
    run("5s").unwrap_err();
}

#[test]
fn a_primary_that_legacy_members_have_left_ends_no_transfer() {
    let result = at_a_primary_that_legacy_members_have_left("transfer", &["101"]);
    assert_has(&result.unwrap_err(), "no majority follows it");
}

/// [V7-103]
#[test]
fn a_legacy_member_that_is_down_is_remembered_across_a_restart() {
    let mut plan = Plan::new(3, &[]);
    let mut settings = plan.hosts.pop().unwrap();
    settings.extra.push("--cannot-become".to_owned());
    plan.hosts[0].extra.push("--admin=socket".to_owned());
    plan.hosts[1].extra.push("--cannot-become".to_owned());
    let mut old = Host::start(&legacy(), settings).unwrap();
    let mut set = plan.start(&ours());
    set.write();
    set.until("the primary records the legacy member", |set| {
        let record = read_record(&OsDisk, &set.dir(0)).ok().flatten();
        record.is_some_and(|record| record.past.has_legacy_member())
    });
    old.kill();
    set.cluster.kill(0);
    set.restart(0);
    set.write();
    let refusal = rsl(&["member", "demote", text(&set.dir(0)), "102", "--timeout", "1m"]).unwrap_err();
    assert_has(&refusal, "member 103 runs the legacy library");
}

/// [V7-98]
#[test]
fn a_member_that_was_never_heard_may_be_a_legacy_member() {
    let mut plan = Plan::new(3, &["--admin", "socket"]);
    plan.hosts.truncate(2);
    let mut set = plan.start(&ours());
    set.write();
    let named = set.dir(0);
    let (place, port) = (set.path("104"), ports::lease(2).unwrap());
    fs::create_dir(&place).unwrap();
    let settings = HostSettings {
        member: Member::on_loopback("104", port[0].first()),
        dir: place.join("data"),
        log_dir: place,
        control_port: port[1].first(),
        ..set.cluster.host(0).settings().clone()
    };
    let new = settings.member.to_string();
    let mut host = Host::start(&ours(), settings).unwrap();
    host.wait_ready(READY_TIMEOUT).unwrap();
    let add = || rsl(&["member", "add", text(&named), &new, "--non-voting", "--timeout", "1m"]);
    assert_has(&add().unwrap_err(), "member 103 does not answer: start or remove it first");
    rsl(&["member", "remove", text(&named), "103", "--timeout", "1m"]).unwrap();
    add().unwrap();
}

/// [V7-93]
#[test]
fn a_change_waits_for_a_new_member_that_is_starting() {
    let (set, port) = (Set::with(1, &["--admin", "socket"]), ports::lease(2).unwrap());
    let place = set.path("102");
    fs::create_dir(&place).unwrap();
    let settings = HostSettings {
        member: Member::on_loopback("102", port[0].first()),
        dir: place.join("data"),
        log_dir: place,
        control_port: port[1].first(),
        ..set.cluster.host(0).settings().clone()
    };
    let (named, list) = (set.path("101"), format!("101,{}", settings.member));
    let change = std::thread::spawn(move || rsl(&["member", "set", text(&named), &list, "--timeout=2m"]));
    set.logs(&["administration accepted"]);
    std::thread::sleep(std::time::Duration::from_secs(2));
    let _host = Host::start(&ours(), settings).unwrap();
    change.join().unwrap().unwrap();
}

/// A replica holds a blocked change for three heartbeats before it answers.
#[test]
fn the_timeout_ends_the_wait_for_the_answer_to_a_change() {
    let extra = ["--admin", "socket", "--heartBeatIntervalSec", "7", "--electionDelaySec", "30"];
    let mut set = Plan::new(3, &extra).start(&ours());
    let primary = set.write();
    set.agreed(1);
    set.cluster.kill((primary + 1) % 3);
    let named = set.dir(primary);
    let id = &set.members[(primary + 2) % 3].id;
    let why = rsl(&["member", "remove", text(&named), id, "--timeout", "1s"]).unwrap_err();
    assert_has(&why, "has not answered, so the result is not known");
}

#[test]
fn the_host_name_of_a_new_member_leaves_room_for_the_mark_of_a_non_voter() {
    let (set, port) = (Set::with(1, &["--admin", "socket"]), ports::lease(1).unwrap());
    for (length, why) in [(244, "does not answer"), (245, "longer than 244 bytes")] {
        let new = format!("104@127.0.0.1:{}/{}", port[0].first(), "a".repeat(length));
        assert_has(&rsl(&["member", "add", text(&set.path("101")), &new, "--timeout=8s"]).unwrap_err(), why);
    }
}

/// [V7-94]
#[test]
fn a_primary_does_not_leave_the_set_to_a_member_that_hangs() {
    let mut set = Set::with(2, &["--admin", "socket"]);
    let primary = set.write();
    let named = set.dir(primary);
    let id = set.members[primary].id.clone();
    let list = || rsl(&["member", "list", text(&named), "--json"]).unwrap();
    set.ask(1 - primary, "exec-delay 600000");
    set.until("the secondary lags", |set| {
        set.ask(primary, "replicate 11");
        list().contains("its execution lags")
    });
    set.until("the removal waits", |_| {
        let why = rsl(&["member", "remove", text(&named), &id, "--timeout", "2s"]).unwrap_err();
        why.contains("rsl member cancel") && why.contains("stop none of the members")
    });
    set.until("the primary still leads", |_| {
        serde_json::from_str::<Value>(&list()).unwrap()["primary"] == id
    });
}

#[test]
fn a_forced_change_does_not_release_the_former_members() {
    for (command, id) in [("set", "101"), ("remove", "102")] {
        let set = Set::with(2, &["--admin", "socket"]);
        let said = rsl(&["member", command, text(&set.dir(0)), id, "--force"]).unwrap();
        assert_has(&said, "keep former members running until `rsl member list` shows a primary: 102");
    }
}

/// [V7-94]
#[test]
fn a_primary_leaves_only_when_another_voter_has_taken_over() {
    let mut set = Set::with(3, &["--admin", "socket"]);
    let primary = set.write();
    let named = set.dir(primary);
    let id = set.members[primary].id.clone();
    let others: Vec<usize> = (0..3).filter(|member| *member != primary).collect();
    for member in &others {
        set.ask(*member, "canbecome 0");
    }
    let remove = |timeout| rsl(&["member", "remove", text(&named), &id, "--timeout", timeout]);
    set.until("the removal waits", |_| remove("5s").unwrap_err().contains("has not taken over"));
    assert_eq!(set.write(), primary);
    set.ask(others[1], "canbecome 1");
    remove("120s").unwrap();
}

/// A member offers one request at a time, so the other requests still wait when it leaves. The same can
/// happen to a single command that has just repeated its request.
#[test]
fn a_command_succeeds_although_its_change_removes_the_member_that_it_asks() {
    let mut set = Set::with(3, &["--admin", "socket"]);
    let primary = set.write();
    let named = set.dir(primary);
    let id = set.members[primary].id.clone();
    let others = [(primary + 1) % 3, (primary + 2) % 3];
    for member in others {
        set.ask(member, "canbecome 0");
    }
    let remove = |timeout: &str| rsl(&["member", "remove", text(&named), &id, "--timeout", timeout]);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| remove("120s").unwrap());
        }
        remove("5s").unwrap_err();
        for member in others {
            set.ask(member, "canbecome 1");
        }
    });
}

/// The members of an idle set answer heartbeats without using their disks [V7-97].
#[test]
#[cfg(target_os = "linux")]
fn a_member_of_an_idle_set_counts_only_if_it_can_write() {
    let mut set = Plan::new(3, &["--new-service", "--admin", "socket"]).start(&ours());
    let primary = set.write();
    let named = set.dir(primary);
    let sound = set.members[(primary + 1) % 3].id.clone();
    let broken = (primary + 2) % 3;
    let list = || rsl(&["member", "list", text(&named), "--json"]).unwrap();
    set.until("the set is idle", |_| {
        let before = list();
        std::thread::sleep(std::time::Duration::from_secs(3));
        list() == before
    });
    let pid = set.cluster.host(broken).pid().unwrap().to_string();
    output(Command::new("prlimit").args(["--pid", &pid, "--fsize=0", "--core=0"])).unwrap();
    let why = rsl(&["member", "remove", text(&named), &sound, "--timeout", "1m"]).unwrap_err();
    assert_has(&why, "the new set would have no majority");
    set.cluster.kill(broken);
    set.write();
}
