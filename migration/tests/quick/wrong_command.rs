//! An operator finds a wrong command with `rsl inspect`, and undoes it with `rsl restore --logs`.

#![cfg(unix)]

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use rsl_core::replicated::{Application, Timed};
use rsl_core::testing::TestSet;
use rsl_core_storage::{CheckpointReader, OsDisk};
use serde_json::Value;

const WRONG: &str = "DELETE\n\x1b[2J";

/// Every command, with the time at which it was applied.
#[derive(Default)]
struct Diary {
    now: u128,
    entries: Vec<(String, u128)>,
}

impl Application for Diary {
    type Command = String;
    type Answer = ();

    fn apply(&mut self, command: String) {
        self.entries.push((command, self.now));
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(into, &self.entries)?)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.entries = serde_json::from_reader(from)?;
        Ok(())
    }

    fn timed(&mut self) -> Option<&mut dyn Timed> {
        Some(self)
    }
}

impl Timed for Diary {
    fn advance(&mut self, now: SystemTime) {
        self.now = now.duration_since(UNIX_EPOCH).unwrap().as_micros();
    }

    fn alarm(&self) -> Option<SystemTime> {
        None
    }
}

fn block_on<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test)
}

/// The exit code and the output.
fn rsl(words: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_rsl")).args(words).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn json(words: &[&str]) -> Value {
    let said = rsl(&[words, &["--json"]].concat()).1;
    serde_json::from_str(&said).unwrap_or_else(|error| panic!("{error}: {said}"))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A stopped set, whose directories are moved aside.
struct Accident {
    set: TestSet<Diary>,
    backup: PathBuf,
    /// The data directory of each member.
    old: Vec<PathBuf>,
    entries: Vec<(String, u128)>,
}

impl Accident {
    /// The backup has `a`. The wrong command is in the middle of a batch.
    async fn happen(size: u8) -> Accident {
        let mut set = TestSet::start(size, Diary::default).await;
        let backup = set.directory(0).join("backup");
        set.write(&"a".to_owned()).await;
        set.member(set.leader().await).backup(&backup).await.unwrap();
        set.write(&"b".to_owned()).await;
        let batch = ["c".to_owned(), WRONG.to_owned(), "long".repeat(100)];
        set.member(set.leader().await).write_many(&batch).await.unwrap();
        set.write(&"d".to_owned()).await;
        let (entries, mut old) = (set.same_state(|diary| diary.entries.clone()).await, Vec::new());
        for member in 0..usize::from(size) {
            set.stop(member).await;
            fs::rename(set.directory(member).join("log"), set.directory(member).join("old")).unwrap();
            old.push(set.directory(member).join("old").join(member.to_string()));
        }
        Accident { set, backup, old, entries }
    }

    /// The words of the line that `grep` finds.
    fn grep(&self, wanted: &str) -> Vec<String> {
        let (code, list) = rsl(&["inspect", text(&self.old[0]), "--commands"]);
        assert_eq!(code, Some(0), "{list}");
        let line = list.lines().find(|line| line.contains(wanted)).unwrap_or_else(|| panic!("{list}"));
        line.split_whitespace().map(str::to_owned).collect()
    }

    /// Restores one member, as on its own machine.
    fn restore(&self, member: usize, logs: &Path, until: &[&str]) -> Value {
        let header = CheckpointReader::open(&OsDisk, &self.backup).unwrap().header().clone();
        let nodes = &header.configuration.unwrap().members.nodes;
        let list: Vec<_> =
            nodes.iter().map(|node| format!("{}@{}:{}", node.id, node.ip, node.rsl_port)).collect();
        let (into, id) = (self.set.directory(member).join("log"), member.to_string());
        let words = ["restore", text(&self.backup), "--logs", text(logs), "--members", &list.join(",")];
        json(&[&words[..], &["--into", text(&into), "--id", &id], until].concat())
    }
}

/// [V7-45]
#[test]
fn each_machine_restores_the_moment_before_a_command_from_its_own_logs() {
    block_on(async {
        let mut accident = Accident::happen(3).await;
        let position = accident.grep("DELETE").remove(0);
        assert!(position.ends_with(".1"), "{position}");
        let made =
            [0, 1, 2].map(|member| accident.restore(member, &accident.old[member], &["--until", &position]));
        let is_alike = |one: &Value| one["until"] == position && one["set"] == made[0]["set"];
        assert!(made.iter().all(is_alike), "{made:?}");
        for member in 0..3 {
            accident.set.restart(member).await;
        }
        accident.set.write(&"new".to_owned()).await;
        let entries = accident.set.same_state(|diary| diary.entries.clone()).await;
        assert_eq!((&entries[..3], &*entries[3].0), (&accident.entries[..3], "new"));
    });
}

#[test]
fn a_time_leaves_out_its_whole_batch() {
    block_on(async {
        let mut accident = Accident::happen(1).await;
        let typed = accident.grep("DELETE")[1].replace('T', " ").replace('Z', " +00:00");
        let made = accident.restore(0, &accident.old[0], &["--until", &typed]);
        assert_eq!(made["ok"], true, "{made}");
        accident.set.restart(0).await;
        assert_eq!(accident.set.same_state(|diary| diary.entries.clone()).await, accident.entries[..2]);
    });
}

/// A copy gives the file of a backup a new date.
#[test]
fn a_time_before_the_date_of_the_backup_is_refused() {
    let accident = block_on(Accident::happen(1));
    let wrong = accident.grep("DELETE");
    fs::File::options().write(true).open(&accident.backup).unwrap().set_modified(SystemTime::now()).unwrap();
    let refused = accident.restore(0, &accident.old[0], &["--until", &wrong[1]]);
    assert!(refused["error"].as_str().is_some_and(|why| why.contains("written after")), "{refused}");
    assert_eq!(refused["until"], wrong[0].replace(".1", ".0"));
}

#[test]
fn logs_that_leave_the_cut_in_doubt_are_refused_with_a_cut_that_works() {
    let untimed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../rsl-core/tests/directories/agreed");
    for (old, backup, until, reason, cut) in [
        (kept("settled"), "2.codex", &[][..], "`rsl recover` keeps them", "4.0"),
        (untimed, "7.codex", &["--until", "2030-01-01T00:00Z"], "some commands carry no time", "9.0"),
    ] {
        let (backup, into) = (old.join(backup), tempfile::tempdir().unwrap());
        let words =
            ["restore", text(&backup), "--logs", text(&old), "--members", "7@127.0.0.1:4000", "--into"];
        let restore = |until: &[&str]| json(&[&words[..], &[text(into.path())], until].concat());
        let refused = restore(until);
        assert!(refused["error"].as_str().is_some_and(|why| why.contains(reason)), "{refused}");
        assert_eq!(refused["until"], cut);
        assert_eq!(into.path().read_dir().unwrap().count(), 0);
        assert_eq!(restore(&["--until", cut])["ok"], true);
    }
}

#[test]
fn logs_of_another_set_are_refused() {
    let (one, other) = block_on(async { (Accident::happen(1).await, Accident::happen(1).await) });
    let refused = one.restore(0, &other.old[0], &[]);
    assert!(refused["error"].as_str().is_some_and(|why| why.contains("another history")), "{refused}");
    assert_eq!(one.restore(0, &one.old[0], &["--until", &one.grep("DELETE")[0]])["ok"], true);
}

#[test]
fn inspect_lists_commands_as_text() {
    let accident = block_on(Accident::happen(1));
    let (dir, wrong, long) = (text(&accident.old[0]), accident.grep("DELETE"), accident.grep("long"));
    assert_eq!(wrong[2..], ["chosen", "command", "-", "11B", r"DELETE\n\u001b[2J"]);
    assert_eq!(long[5..], ["400B".to_owned(), "long".repeat(64) + "..."]);
    assert_eq!(accident.grep("1B a")[3..5], ["once".to_owned(), format!("client={0},number={0}", u64::MAX)]);
    let (code, whole) = rsl(&["inspect", dir, "--at", &long[0]]);
    assert!(code == Some(0) && whole.lines().count() == 1 && whole.contains(&"long".repeat(100)), "{whole}");

    let texts = |range: &[&str]| -> Vec<Value> {
        let listed = json(&[&["inspect", dir], range].concat());
        listed["commands"].as_array().unwrap().iter().map(|command| command["text"].clone()).collect()
    };
    assert_eq!(texts(&["--from", &wrong[1], "--until", &long[0]]), ["c", WRONG]);
    assert_eq!(texts(&["--from", &accident.grep("1B b")[0], "--until", &wrong[1]]), ["b"]);
    let (code, said) = rsl(&["inspect", dir, "--at", "9999.0"]);
    assert!(code == Some(1) && said.contains("no command at 9999.0"), "{said}");
}

/// A command that ends every member may be the last one, and a gap must not hide what follows it.
#[test]
fn inspect_lists_what_follows_a_gap_and_what_is_not_proved() {
    let copy = tempfile::tempdir().unwrap();
    let dir = text(copy.path());
    let log = fs::read(kept("non-voting").join("0.log")).unwrap();
    let records = json(&["inspect", text(&kept("non-voting"))])["files"]["0.log"]["messages"].clone();
    let has_requests = |record: &&Value| record["msg"]["numRequests"].as_u64() > Some(0);
    let votes: Vec<&Value> = records.as_array().unwrap().iter().filter(has_requests).collect();
    let (last, number) =
        (votes[votes.len() - 1], |value: &Value| usize::try_from(value.as_u64().unwrap()).unwrap());
    let (offset, decree) = (number(&last["offset"]), &last["msg"]["decree"]);
    fs::write(copy.path().join("0.log"), &log[..number(&votes[1]["offset"])]).unwrap();
    fs::write(copy.path().join(format!("{decree}.log")), &log[offset..][..number(&last["paddedLen"])])
        .unwrap();
    let (code, list) = rsl(&["inspect", dir, "--commands"]);
    assert!(code == Some(1) && list.contains("are not listed"), "{list}");
    let (code, shown) = rsl(&["inspect", dir, "--at", &format!("{decree}.0")]);
    assert!(code == Some(0) && shown.contains("unproved"), "{shown}");
}

fn kept(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(name)
}

/// [V7-72]
#[test]
fn no_tool_gives_a_ported_service_a_witness() {
    let list = "1@127.0.0.1:4000,2@127.0.0.1:4002,3@127.0.0.1:4004/#witness";
    let (old, place) = (kept("non-voting"), tempfile::tempdir().unwrap());
    let (backup, into) = (old.join("5.codex"), text(place.path()));
    for words in [
        &["restore", text(&backup), "--into", into][..],
        &["restore", text(&backup), "--into", into, "--logs", text(&old), "--until", "20"],
        &["recover", text(&old), "--into", into],
        &["convert", text(&old), "--dry-run"],
    ] {
        let (code, said) = rsl(&[words, &["--members", list]].concat());
        assert!(code == Some(1) && said.contains("member 3 is a witness"), "{words:?}: {said}");
    }
    let replicated = kept("../../../rsl-core/tests/directories/agreed/7.codex");
    assert_eq!(rsl(&["restore", text(&replicated), "--into", into, "--members", list]).0, Some(0));
}

#[test]
fn a_ported_service_is_restored_by_decree() {
    let (old, into) = (kept("non-voting"), tempfile::tempdir().unwrap());
    let backup = old.join("5.codex");
    let words = ["restore", text(&backup), "--members", "7@127.0.0.1:4000", "--into", text(into.path())];
    let restore = |until| rsl(&[&words[..], &["--logs", text(&old), "--until", until]].concat());
    for (until, reason) in
        [("2026-03-14 14:02z", "carry no time"), ("5", "before the backup"), ("999", "do not reach")]
    {
        let (code, said) = restore(until);
        assert!(code == Some(1) && said.contains(reason), "{said}");
    }
    assert_eq!(rsl(&[&words[..], &["--until", "20"]].concat()).0, Some(2));
    let (code, said) = restore("20");
    assert!(code == Some(0) && said.contains("before 20.0"), "{said}");
    let new = into.path().join("7");
    assert_eq!(rsl(&["verify", text(&new)]).0, Some(0));
    // The decree of the cut changes to the new members.
    assert_eq!(json(&["inspect", text(&new)])["restart"]["seq"], 20);
}
