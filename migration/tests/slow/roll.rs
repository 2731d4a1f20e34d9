//! `rsl roll` and `rsl go-back` with real processes.
//!
//! The operator's command only appends the member's id to the file `orders`. The test then restarts that
//! member, so every restart outlasts its command, as under a service manager that does not wait.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use migration::host::Template;
use serde_json::{Value, json};

use crate::fixture::*;

const ORDER: &str = "echo $MEMBER_ID >>orders";
const IS_MARKED: &str = "test -e done-$MEMBER_ID";

fn started(count: usize, extra: &[&str], template: &Template) -> (Set, usize) {
    let mut set = Plan::new(count, extra).start(template);
    set.wait_for_settled_primary();
    let primary = set.replicate_with_retries("replicate 01", 1);
    (set, primary)
}

fn id(set: &Set, place: usize) -> String {
    set.members[place].id.clone()
}

fn orders(set: &Set) -> Vec<usize> {
    let text = fs::read_to_string(set.path("orders")).unwrap_or_default();
    let place = |line: &str| set.members.iter().position(|member| member.id == line.trim_end()).unwrap();
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(place).collect()
}

/// Its output goes to files, because a command may outlive it.
fn begin(set: &Set, arguments: &[&str]) -> Child {
    let members = migration::host::Member::list(&set.members);
    let mut command = Command::new(RSL);
    command
        .args(["roll", &members, "--lock", "lock", "--interval", "100ms", "--settle", "0"])
        .args(arguments);
    let [result, progress] = ["result", "progress"].map(|name| File::create(set.path(name)).unwrap());
    command.current_dir(&set.base).stdin(Stdio::null()).stdout(result).stderr(progress).spawn().unwrap()
}

fn said(set: &Set) -> String {
    ["progress", "result"].map(|name| fs::read_to_string(set.path(name)).unwrap()).concat()
}

/// Runs a roll to its end, and calls `restart` for each new order. Returns its success, and the orders.
fn roll(set: &mut Set, arguments: &[&str], mut restart: impl FnMut(&mut Set, usize)) -> (bool, Vec<usize>) {
    let first = orders(set).len();
    let mut child = begin(set, arguments);
    for served in first.. {
        set.until("an order, or the end", |set| {
            orders(set).len() > served || child.try_wait().unwrap().is_some()
        });
        let Some(&place) = orders(set).get(served) else { break };
        restart(set, place);
        if child.try_wait().unwrap().is_some() {
            break;
        }
    }
    (child.wait().unwrap().success(), orders(set).split_off(first))
}

/// Also asserts that the set serves without the member, and that no further order comes meanwhile.
fn replace(set: &mut Set, place: usize, template: &Template, meanwhile: impl FnOnce(&Set)) {
    let count = orders(set).len();
    set.cluster.kill(place);
    set.replicate_with_retries("replicate 02", 1);
    meanwhile(set);
    assert_eq!(orders(set).len(), count, "{}", said(set));
    set.cluster.set_template(place, template);
    set.restart(place);
}

fn go_back(set: &Set, place: usize, arguments: &[&str]) -> (Option<i32>, String) {
    let members = migration::host::Member::list(&set.members);
    let arguments = if arguments.is_empty() { &["--ask", &members] } else { arguments };
    let output = Command::new(RSL).arg("go-back").arg(set.dir(place)).args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn a_legacy_set_is_swapped_and_taken_back() {
    let (mut set, primary) = started(3, &[], &legacy());
    let followers = || (0..3).filter(|place| *place != primary);
    let order: Vec<usize> = followers().chain([primary]).collect();

    assert_eq!(roll(&mut set, &["--run", ORDER, "--dry-run", "--json"], |_, _| ()), (true, vec![]));
    let plan: Value = serde_json::from_str(&said(&set)).unwrap();
    assert_eq!(plan["membersConfirmed"], false, "no member has a checkpoint");
    assert_eq!(plan["remaining"], json!(Vec::from_iter(order.iter().map(|place| id(&set, *place)))));

    let swapped = roll(&mut set, &["--run", ORDER], |set, place| replace(set, place, &ours(), |_| ()));
    assert_eq!(swapped, (true, order), "{}", said(&set));
    assert!(has_line(&said(&set), &["it runs the legacy library", "will pause"]), "{}", said(&set));
    assert_eq!(roll(&mut set, &["--run", ORDER], |_, _| ()), (true, vec![]), "{}", said(&set));

    let (is_done, mut order) = roll(&mut set, &["--run", ORDER, "--release", "legacy"], |set, place| {
        replace(set, place, &legacy(), |set| assert_eq!(go_back(set, place, &[]).0, Some(0)));
    });
    order.sort_unstable();
    assert_eq!((is_done, order), (true, vec![0, 1, 2]), "{}", said(&set));
    set.agreed(7);
    set.history();
}

#[test]
fn a_command_that_fails_does_nothing_or_hangs_reaches_one_member() {
    let (mut set, _) = started(3, &[], &ours());
    // The mark comes before the restart, so only the process shows that nothing has happened.
    for (rest, reason) in [
        ("exit 7", "exit status: 7"),
        ("touch done-$MEMBER_ID", "has not restarted"),
        ("while [ -e lock ] && [ ! -e end ]; do sleep 0.1; done", "keeps the lock"),
    ] {
        let run = format!("{ORDER}; {rest}");
        let (is_done, orders) =
            roll(&mut set, &["--run", &run, "--done", IS_MARKED, "--timeout", "6s"], |_, _| ());
        assert!(!is_done && orders.len() == 1 && said(&set).contains(reason), "{orders:?}: {}", said(&set));
    }
    assert!(orders(&set).iter().all(|place| *place == orders(&set)[0]), "{:?}", orders(&set));

    assert_eq!(roll(&mut set, &["--run", ORDER, "--done", IS_MARKED], |_, _| ()), (false, vec![]));
    assert!(said(&set).contains("another `rsl roll`"), "{}", said(&set));
    File::create(set.path("end")).unwrap();
}

#[test]
fn a_roll_that_is_killed_after_each_order_resumes_with_the_same_member() {
    let (mut set, _) = started(3, &[], &ours());
    let run = format!("touch done-$MEMBER_ID; {ORDER}");
    let arguments = ["--run", &run, "--done", IS_MARKED];
    let kill_after_order = |set: &mut Set| {
        let count = orders(set).len();
        let mut child = begin(set, &arguments);
        set.until("an order", |set| orders(set).len() > count);
        child.kill().unwrap();
        child.wait().unwrap();
        set.until("the command has ended", |set| File::open(set.path("lock")).unwrap().try_lock().is_ok());
        orders(set)[count]
    };
    let mut restarted = Vec::new();
    for _ in 0..3 {
        let place = kill_after_order(&mut set);
        assert_eq!(kill_after_order(&mut set), place, "its restart may begin at any moment");
        replace(&mut set, place, &ours(), |_| ());
        restarted.push(place);
    }
    restarted.sort_unstable();
    assert_eq!(restarted, [0, 1, 2]);
    assert_eq!(roll(&mut set, &arguments, |_, _| ()), (true, vec![]), "{}", said(&set));
}

#[test]
fn a_member_that_is_down_comes_first_or_stops_the_roll() {
    let (mut set, primary) = started(3, &[], &ours());
    let down = (0..3).rfind(|place| *place != primary).unwrap();
    set.cluster.kill(down);
    let mark = |set: &Set, place| drop(File::create(set.path(&format!("done-{}", id(set, place)))).unwrap());

    mark(&set, down);
    let impatient = ["--run", ORDER, "--done", IS_MARKED, "--timeout", "7s"];
    assert_eq!(roll(&mut set, &impatient, |_, _| ()), (false, vec![]), "{}", said(&set));
    assert!(has_line(&said(&set), &["rsl roll:", &id(&set, down), "does not answer"]), "{}", said(&set));

    fs::remove_file(set.path(&format!("done-{}", id(&set, down)))).unwrap();
    let (is_done, order) =
        roll(&mut set, &impatient[..4], |set, place| replace(set, place, &ours(), |set| mark(set, place)));
    assert!(is_done && order.len() == 3 && order[0] == down, "{order:?}: {}", said(&set));
}

#[test]
fn the_leader_hands_over_before_its_restart() {
    let (mut set, _) = started(3, &["--admin", "socket"], &ours());
    let (is_done, order) = roll(&mut set, &["--run", ORDER, "--done", IS_MARKED], |set, place| {
        assert_ne!(set.wait_for_primary(), place, "{}", said(set));
        File::create(set.path(&format!("done-{}", id(set, place)))).unwrap();
        replace(set, place, &ours(), |_| ());
    });
    assert!(is_done && order.len() == 3 && said(&set).contains("has handed the lead"), "{}", said(&set));
}

#[test]
fn two_voters_are_rolled_only_on_request() {
    let (mut set, _) = started(2, &[], &legacy());
    assert_eq!(roll(&mut set, &["--run", ORDER], |_, _| ()), (false, vec![]));
    assert!(said(&set).contains("--allow-pause"), "{}", said(&set));
    let (is_done, order) = roll(&mut set, &["--run", ORDER, "--allow-pause"], |set, place| {
        set.cluster.kill(place);
        set.cluster.set_template(place, &ours());
        set.restart(place);
    });
    assert!(is_done && order.len() == 2, "{order:?}: {}", said(&set));
}

#[test]
fn the_old_program_may_start_only_on_a_directory_that_is_prepared() {
    let (mut set, primary) = started(3, &["--zeroed-log"], &ours());
    let place = (primary + 1) % 3;
    let refuses = |set: &Set, place, arguments: &[&str], reason: &str| {
        let (code, text) = go_back(set, place, arguments);
        assert!(code == Some(1) && text.contains(reason), "{code:?}: {text}");
    };
    refuses(&set, place, &[], "still runs");

    set.agreed(1);
    set.cluster.kill(place);
    let log = newest_log(&set.dir(place));
    let size = || log.metadata().unwrap().len();
    let with_zeroes = size();
    let (code, text) = go_back(&set, place, &[]);
    assert!(code == Some(0) && text.contains("protocol version 6") && size() < with_zeroes, "{text}");

    set.kill_all();
    refuses(&set, place, &[], "--offline");
    assert_eq!(go_back(&set, place, &["--offline"]).0, Some(0));

    let mut bytes = fs::read(&log).unwrap();
    let last_page = bytes.len() - 512;
    bytes[last_page + 20] ^= 1;
    fs::write(&log, &bytes).unwrap();
    refuses(&set, place, &["--offline"], "obstacle");
    assert_eq!(fs::read(&log).unwrap(), bytes, "the damage stays visible");

    fs::remove_dir_all(set.dir(place)).unwrap();
    fs::create_dir(set.dir(place)).unwrap();
    refuses(&set, place, &["--offline"], "there is no log here");
}
