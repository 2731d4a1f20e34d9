//! The mistakes, one after the other.

use std::fs;
use std::time::SystemTime;

use libtest_mimic::Trial;
use test_support::until;

use crate::held;
use crate::set::Set;

const YEAR: f64 = 365.0 * 86_400.0;

pub(crate) fn trials() -> Vec<Trial> {
    if std::env::var_os("MEMBER").is_some() {
        crate::service::run();
    }
    let trial = |name, test: fn()| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
    };
    vec![
        trial("a_set_survives_the_mistakes_of_its_service", a_set_survives_the_mistakes_of_its_service),
        trial("the_operator_chooses_between_two_builds", the_operator_chooses_between_two_builds),
        trial("a_command_that_ends_the_process_is_named", a_command_that_ends_the_process_is_named),
        trial("a_kept_directory_with_a_skip_opens", a_kept_directory_with_a_skip_opens),
        trial("a_held_set_in_memory_goes_back", held::a_held_set_in_memory_goes_back),
        trial(
            "a_held_set_without_an_earlier_checkpoint_goes_back_to_version_0",
            held::a_held_set_without_an_earlier_checkpoint_goes_back_to_version_0,
        ),
        trial("a_held_set_on_disk_goes_back", held::a_held_set_on_disk_goes_back),
        trial(
            "a_held_set_goes_back_from_a_wrong_apply_and_is_then_upgraded",
            held::a_held_set_goes_back_from_a_wrong_apply_and_is_then_upgraded,
        ),
        trial(
            "a_held_member_without_its_old_files_goes_back_as_with_a_lost_disk",
            held::a_held_member_without_its_old_files_goes_back_as_with_a_lost_disk,
        ),
        trial(
            "a_held_member_without_a_way_back_says_so_and_is_not_offered_for_a_rollback",
            held::a_held_member_without_a_way_back_says_so_and_is_not_offered_for_a_rollback,
        ),
    ]
}

pub(crate) fn says(result: Result<String, String>, is_ok: bool, text: &str) {
    assert_eq!(result.is_ok(), is_ok, "{result:?}");
    assert!(result.as_ref().unwrap_or_else(|error| error).contains(text), "{text:?} is not in {result:?}");
}

pub(crate) fn all_read(set: &mut Set, state: &str) {
    set.ids().for_each(|id| assert_eq!(set.ask(id, "read").as_deref(), Ok(state), "at member {id}"));
}

/// The position of the last command in the log of member 1 that contains a text.
fn position_of(set: &Set, text: &str) -> String {
    let commands = set.rsl("inspect data/1 --commands").unwrap();
    let line = commands
        .lines()
        .rfind(|line| line.contains(text))
        .unwrap_or_else(|| panic!("no {text} in {commands}"));
    line.split_whitespace().next().unwrap().to_owned()
}

fn a_set_survives_the_mistakes_of_its_service() {
    let mut set = Set::start(3, 1);
    set.write(1, r#"{"Put":["a","1"]}"#);
    all_read(&mut set, r#"{"a":"1"}"#);
    set.rsl("backup data/1 backup").unwrap();
    version_2_comes_too_early(&mut set);
    a_member_draws_another_value(&mut set);
    a_command_ends_every_member(&mut set);
    clocks_are_wrong(&mut set);
    a_key_is_deleted(&mut set);
}

/// [V7-53] [V7-81] [V7-82]
fn version_2_comes_too_early(set: &mut Set) {
    let append = r#"{"Append":["b","2"]}"#;
    for id in [1, 2] {
        set.restart(id, 2);
        says(set.ask(id, append), false, "the command needs version 2 of the service");
        all_read(set, r#"{"a":"1"}"#);
    }
    the_tool_shows_versions(set, [2, 2, 1], 1);
    says(set.rsl("finish-upgrade data/1"), false, "member 3 still has version 1");
    set.restart(3, 2);
    until(|| {
        set.rsl("member list data/1").is_ok_and(|list| list.contains("upgrade to version 2 is pending"))
    });
    says(set.ask(3, append), false, "rsl finish-upgrade");
    the_tool_shows_versions(set, [2, 2, 2], 1);
    says(set.rsl("finish-upgrade data/1"), true, "the set has service version 2");
    assert_eq!(set.write(3, append), "2");
    the_tool_shows_versions(set, [2, 2, 2], 2);
    set.write(3, r#"{"Put":["b","2"]}"#);
    set.restart(3, 1);
    until(|| set.has_ended(3));
    assert!(set.output(3).contains("the set has version 2 of its service, and this member has version 1"));
    set.restart(3, 2);
    all_read(set, r#"{"a":"1","b":"2"}"#);
}

fn the_tool_shows_versions(set: &Set, of_members: [u32; 3], of_set: u32) {
    let addresses = [1, 2, 3].map(|id| set.address(id)).join(",");
    for (command, rows) in [("status", "replicas"), ("member list", "members")] {
        let text = set.rsl(&format!("{command} {addresses}")).unwrap();
        assert!(text.contains(&format!("\nthe set has service version {of_set}\n")), "{text}");
        let table: Vec<Vec<&str>> =
            text.lines().map(|line| line.split(['│', '┆']).map(str::trim).collect()).collect();
        let column = table[1].iter().position(|cell| *cell == "service version").expect(&text);
        let printed = set.rsl(&format!("{command} {addresses} --json")).unwrap();
        let json: serde_json::Value = serde_json::from_str(&printed).unwrap();
        for (place, version) in of_members.into_iter().enumerate() {
            assert_eq!(table[3 + place][column], version.to_string(), "{text}");
            assert_eq!(json[rows][place]["serviceVersion"], version, "{json}");
        }
        assert_eq!(if command == "status" { &json[rows][2] } else { &json }["setVersion"], of_set, "{json}");
    }
}

/// [V7-49] [V7-50]
fn a_member_draws_another_value(set: &mut Set) {
    says(set.rsl("check data/1"), true, "the same state after decree");
    assert_eq!(set.write(1, r#"{"Draw":"c"}"#), "good");
    until(|| set.output(3).contains("this replica has another state "));
    set.write(1, r#"{"Put":["b","2"]}"#);
    let named = format!(
        "member 3 has given other answers than a majority, first at position {} ",
        position_of(set, "Draw")
    );
    until(|| set.output(1).contains(&named));
    assert_eq!([set.metric(3, "rsl_states_differ"), set.metric(3, "rsl_ready")], [Some(1.0), Some(0.0)]);
    says(set.rsl("check data/1"), false, &named);
    says(set.rsl("take-state data/1 1 --from 3"), false, "member 3 has no state to give");
    set.restart(3, 2);
    until(|| set.metric(3, "rsl_states_differ") == Some(1.0));
    set.rsl("take-state data/1 3 --from 2").unwrap();
    set.restart(3, 2);
    all_read(set, r#"{"a":"1","b":"2","c":"good"}"#);
    says(set.rsl("check data/1"), true, "the same state after decree");
}

/// [V7-52]
fn a_command_ends_every_member(set: &mut Set) {
    set.ask(1, r#""Panic""#).unwrap_err();
    let has_ended_there =
        |set: &Set, id| set.rsl(&format!("skip data/{id}")).unwrap().contains("nobody has thought of this");
    // A service manager would do the same.
    until(|| {
        set.ids().for_each(|id| {
            if set.has_ended(id) {
                set.restart(id, 2)
            }
        });
        set.ids().all(|id| has_ended_there(set, id))
    });
    set.ids().for_each(|id| set.kill(id));
    let shown = set.rsl("skip data/1").unwrap();
    let position = shown.split_once("position ").unwrap().1.split_once(':').unwrap().0;
    assert!(
        set.output(2)
            .contains(&format!("nobody has thought of this, in the command at position {position} "))
    );
    let logged =
        "the application cannot continue: the replica stops why=\"nobody has thought of this, in the command";
    assert!(set.ids().any(|id| set.output(id).contains(logged)));
    says(set.rsl(&format!("inspect data/1 --at {position}")), true, "Panic");
    says(set.rsl("skip data/1 9000.0"), false, "not at position 9000.0");
    for id in [1, 2] {
        set.rsl(&format!("skip data/{id} {position}")).unwrap();
        set.restart(id, 2);
    }
    until(|| set.output(1).contains("do not wait for that yet: 3"));
    set.rsl(&format!("skip data/3 {position}")).unwrap();
    set.restart(3, 2);
    set.write(2, r#"{"Put":["d","4"]}"#);
    all_read(set, r#"{"a":"1","b":"2","c":"good","d":"4"}"#);
}

/// [V7-51]
fn clocks_are_wrong(set: &mut Set) {
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let ahead = |set: &mut Set, id| set.write(id, r#""Time""#).parse::<f64>().unwrap() - now();
    let is_skewed = |set: &mut Set, id| {
        set.metric(id, "rsl_clock_skew_seconds").is_some_and(|skew| skew.abs() > YEAR / 2.0)
    };
    for id in set.ids() {
        fs::write(set.path(format!("ahead-{id}")), "").unwrap();
        assert!(ahead(set, id).abs() < 60.0);
        until(|| is_skewed(set, id));
        fs::remove_file(set.path(format!("ahead-{id}"))).unwrap();
        // Until they have heard of the correction, the others would count two wrong clocks.
        for other in set.ids() {
            set.restart(other, 2);
        }
        assert!(ahead(set, id).abs() < 60.0);
    }
    [1, 2].iter().for_each(|id| fs::write(set.path(format!("ahead-{id}")), "").unwrap());
    until(|| ahead(set, 1) > YEAR / 2.0);
    [1, 2].iter().for_each(|id| fs::remove_file(set.path(format!("ahead-{id}"))).unwrap());
    let sees_it = |set: &mut Set, id| set.metric(id, "rsl_set_time_ahead_seconds") > Some(YEAR / 2.0);
    until(|| set.ids().all(|id| sees_it(set, id)));
    until(|| set.rsl("reset-time data/1").is_ok());
    assert!(ahead(set, 3).abs() < 60.0);
}

fn a_key_is_deleted(set: &mut Set) {
    set.write(1, r#"{"Delete":"a"}"#);
    set.write(1, r#"{"Put":["e","5"]}"#);
    set.write(1, r#"{"Put":["e","5"]}"#);
    set.ids().for_each(|id| set.kill(id));
    let members: Vec<String> = set.ids().map(|id| format!("{id}@{}", set.address(id))).collect();
    let (position, members) = (position_of(set, "Delete"), members.join(","));
    set.rsl(&format!("restore backup --logs data/1 --until {position} --members {members} --into restored"))
        .unwrap();
    // The log has the draw again, and the command that was skipped.
    set.data = "restored";
    set.ids().for_each(|id| set.restart(id, 2));
    // It also has the agreed digests, so member 3 needs a build that draws like the others.
    until(|| set.metric(3, "rsl_states_differ") == Some(1.0));
    set.restart(3, 3);
    assert_eq!(set.ask(1, "read").as_deref(), Ok(r#"{"a":"1","b":"2","c":"good","d":"4"}"#));
}

/// Member 3 draws badly in version 1, and the others have version 2 [V7-58].
fn the_operator_chooses_between_two_builds() {
    let mut set = Set::start(3, 1);
    until(|| set.output(3).contains("a new version of its service"));
    [1, 2].into_iter().for_each(|id| set.restart(id, 2));
    until(|| set.ids().all(|id| set.metric(id, "rsl_ready") == Some(1.0)));
    assert_eq!(set.write(1, r#"{"Draw":"c"}"#), "good");
    until(|| [1, 2].iter().all(|id| set.output(*id).contains("run `rsl choose-state MEMBER ID`")));
    says(set.rsl("choose-state data/1 9"), false, "there is no member 9");
    says(set.rsl("choose-state data/1 3"), true, "all members have the state of member 3");
    all_read(&mut set, r#"{"c":"bad"}"#);
    says(set.rsl("inspect data/3 --commands"), true, "chosen-digest=");
    set.restart(1, 2);
    all_read(&mut set, r#"{"c":"bad"}"#);
}

/// [V7-52]
fn a_command_that_ends_the_process_is_named() {
    let mut set = Set::start(1, 1);
    set.write(1, r#"{"Put":["a","1"]}"#);
    set.ask(1, r#""Abort""#).unwrap_err();
    until(|| set.has_ended(1));
    says(set.rsl("skip data/1 3.0"), false, "so it may have applied the command");
    for _ in 0..2 {
        set.restart(1, 1);
        until(|| set.has_ended(1));
    }
    let position = position_of(&set, "Abort");
    says(set.rsl("skip data/1"), true, &format!("the command at position {position}"));
    set.rsl(&format!("skip data/1 {position}")).unwrap();
    set.restart(1, 1);
    all_read(&mut set, r#"{"a":"1"}"#);
    set.kill(1);
    says(set.rsl("skip data/1 --cancel"), false, "is final");
}

/// [V7-52]
fn a_kept_directory_with_a_skip_opens() {
    let mut set = Set::start(1, 1);
    set.kill(1);
    fs::create_dir_all(set.path("kept/1")).unwrap();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/directories/skipped")).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), set.path("kept/1").join(file.file_name())).unwrap();
    }
    // There is no checkpoint, so the replay meets the command.
    says(set.rsl("inspect kept/1 --commands"), true, "skip=3.0");
    set.data = "kept";
    set.restart(1, 1);
    all_read(&mut set, r#"{"a":"1","b":"2"}"#);
}
