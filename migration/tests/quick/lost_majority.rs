//! Two of three members are permanently lost, and `rsl recover` builds a new set from the third.

use std::path::Path;
use std::process::{Command, Output};

use migration::host::Member;
use migration::host::ports::lease;
use migration::inspect::dir::WorkingDir;
use migration::inspect::restart::{Members, plan_start};
use rsl_core::types::{Ballot, Decree, Position};
use rsl_core_protocol::format::Promise;
use test_support::until;

use crate::fixture::{Plan, RSL, Set, State, ours, state};

/// Starts one member for each control port.
fn start(base: &Path, members: &[Member], controls: &[u16], options: &[&str]) -> Set {
    std::fs::create_dir_all(base).unwrap();
    Plan::on_ports(base, members, controls, options).start(&ours())
}

#[track_caller]
fn replicate(set: &mut Set) {
    set.wait_for_settled_primary();
    set.replicate("replicate-random 40 100 5", 40);
}

/// Waits until a replica has executed `count` requests, and returns its count and hash.
fn state_after(set: &mut Set, place: usize, count: u64) -> State {
    state(&set.status_when(place, |status| status["count"].as_u64() >= Some(count)))
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(|entry| entry.unwrap().path()) {
        if entry.is_file() {
            std::fs::copy(&entry, to.join(entry.file_name().unwrap())).unwrap();
        }
    }
}

fn recover(words: &[&str]) -> (Output, String) {
    let output = Command::new(RSL).arg("recover").args(words).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output, text)
}

/// [V7-63]
#[test]
fn recover_names_a_checkpoint_that_the_earlier_build_would_refuse() {
    let base = tempfile::tempdir().unwrap();
    let survivor = base.path().join("1");
    copy(Path::new("../rsl-core/tests/directories/upgrading"), &survivor);
    let (_, text) = recover(&[survivor.to_str().unwrap()]);
    assert!(text.contains("14.codex was saved during an upgrade"), "{text}");
    std::fs::remove_file(survivor.join("14.codex")).unwrap();
    let (output, text) = recover(&[survivor.to_str().unwrap()]);
    assert!(output.status.success() && !text.contains("during an upgrade"), "{text}");
}

#[test]
fn a_new_set_goes_on_from_the_member_that_is_left() {
    let base = tempfile::tempdir().unwrap();
    let leases = lease(12).unwrap();
    let member = |id: usize, place: usize| Member::on_loopback(id.to_string(), leases[place].first());
    let old = [member(101, 0), member(102, 1), member(103, 2)];
    let controls: Vec<u16> = leases[6..].iter().map(|lease| lease.first()).collect();
    let old_base = base.path().join("old");
    let mut set = start(&old_base, &old, &controls[..3], &[]);
    replicate(&mut set);
    state_after(&mut set, 2, 40);
    set.cluster.kill(2);
    let earlier = base.path().join("earlier");
    copy(&old_base.join("103"), &earlier);
    set.restart(2);
    replicate(&mut set);
    let wanted = state_after(&mut set, 2, 80);
    set.kill_all();
    // The survivor was relearning votes that it had lost, and no remaining member has them.
    let missing = Position::new(Decree(1 << 20), Ballot::new(9, "101".parse().unwrap()));
    let promise = Promise { promised: missing.ballot, relearn: Some(missing) };
    std::fs::write(old_base.join("103/promise.dat"), promise.encode()).unwrap();
    // Its log was preallocated with zeroes, and only the second page of its last record reached the
    // disk.
    let log = old_base.join("103/0.log");
    let torn = [std::fs::read(&log).unwrap(), vec![0; 512], vec![7; 512], vec![0; 4096]].concat();
    std::fs::write(log, torn).unwrap();
    // The first member's directory is empty, and the second one's is not available at all.
    std::fs::remove_dir_all(old_base.join("101")).unwrap();
    std::fs::create_dir(old_base.join("101")).unwrap();

    let (empty, left) =
        (old_base.join("101").display().to_string(), old_base.join("103").display().to_string());
    let into = base.path().join("new");
    let new = [member(201, 3), member(202, 4), member(203, 5)];
    let list = Member::list(&new);
    let words =
        [earlier.to_str().unwrap(), left.as_str(), "--into", into.to_str().unwrap(), "--members", &list];
    let (dry, text) = recover(&[&words[..], &["--dry-run"]].concat());
    assert!(dry.status.success() && !into.exists(), "{text}");
    assert!(text.contains(&format!("continues from {left}.")), "the other one knows less: {text}");
    assert!(text.contains(&format!("Lost: votes up to decree {}", missing.decree)), "{text}");
    let (none, text) = recover(&[&empty]);
    assert_eq!(none.status.code(), Some(1), "{text}");
    let (done, text) = recover(&words);
    assert!(done.status.success(), "{text}{}", String::from_utf8_lossy(&done.stderr));
    let (again, _) = recover(&words);
    assert_eq!(again.status.code(), Some(2), "what is there is not written over");

    let mut set = start(&into, &new, &controls[3..], &[]);
    for place in 0..3 {
        assert_eq!(state_after(&mut set, place, 80), wanted);
    }
    replicate(&mut set);
    let after: Vec<_> = (0..3).map(|place| state_after(&mut set, place, 120)).collect();
    assert!(after.iter().all(|state| *state == after[0]), "{after:?}");
}

/// `rsl recover` and `rsl convert` both preserve the vote links across a membership change, and two
/// of the three new members are enough to serve [V7-21].
#[test]
fn a_majority_of_the_new_set_serves_after_a_change_with_several_votes_in_flight() {
    let base = tempfile::tempdir().unwrap();
    let leases = lease(9).unwrap();
    let member = |id: usize, place: usize| Member::on_loopback(id.to_string(), leases[place].first());
    let (old, new) =
        ([member(101, 0), member(102, 1), member(103, 2)], [member(201, 3), member(202, 4), member(203, 5)]);
    let controls: Vec<u16> = leases[6..].iter().map(|lease| lease.first()).collect();
    let mut set = start(&base.path().join("old"), &old, &controls, &["--pipelining"]);
    let left = base.path().join("old/103");
    let mut count = 0;
    for number in [1, 2] {
        let is_linked = || {
            let start = plan_start(&WorkingDir::open(&left).unwrap(), &Members::Assumed).unwrap().outcome;
            start.is_ok_and(|start| start.accepted.is_linked() && start.voting_configuration.number == number)
        };
        until(is_linked);
        replicate(&mut set);
        count += 40;
        if number == 1 {
            let (primary, command) =
                (set.cluster.primary().unwrap(), format!("changeconfig {} 01", Member::list(&old)));
            set.ask(primary, &command);
        }
    }
    let wanted = state_after(&mut set, 2, count);
    set.kill_all();

    let (recovered, converted) = (base.path().join("recovered"), base.path().join("converted"));
    let list = Member::list(&new);
    let (done, text) =
        recover(&[left.to_str().unwrap(), "--into", recovered.to_str().unwrap(), "--members", &list]);
    assert!(done.status.success(), "{text}{}", String::from_utf8_lossy(&done.stderr));
    let done = Command::new(RSL).arg("convert").arg(&left).args(["--members", &list]).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    std::fs::create_dir(&converted).unwrap();
    new.iter().for_each(|member| copy(&left, &converted.join(&member.id)));
    for made in [recovered, converted] {
        let mut set = start(&made, &new, &controls[..2], &[]);
        assert_eq!(state_after(&mut set, 0, count), wanted);
        replicate(&mut set);
        set.kill_all();
    }
}
