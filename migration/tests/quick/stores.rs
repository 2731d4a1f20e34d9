//! What the tools do with the files of a service whose state is on disk.

#![cfg(unix)]

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use rsl_core::replicated::{
    Batch, DiskApplication, Notes, OnDisk, Snapshot, StoreResult, Until, restore_backup_until,
};
use rsl_core::testing::TestSet;
use rsl_core_storage::{CheckpointReader, OsDisk};
use serde_json::Value;

pub(crate) const RSL: &str = env!("CARGO_BIN_EXE_rsl");
const NEW_MEMBERS: &str = "7@127.0.0.1:4000";

/// A sum in a file. Every transaction is written at once, so after a restart the store is ahead of what the
/// log proves chosen.
struct Sum {
    file: PathBuf,
    kept: (u64, BTreeMap<u32, Vec<u8>>),
}

impl Sum {
    fn open(directory: &Path) -> StoreResult<Sum> {
        let file = directory.join("sum");
        let kept = fs::read(&file).map_or(Ok(Default::default()), |bytes| serde_json::from_slice(&bytes))?;
        Ok(Sum { file, kept })
    }
}

impl DiskApplication for Sum {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, batch: Batch<'_, u64, u64>) -> StoreResult<()> {
        let notes = batch.run(|more, _| {
            self.kept.0 += more;
            StoreResult::Ok(self.kept.0)
        })?;
        self.sync(notes)
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        self.kept.1.extend(notes);
        Ok(fs::write(&self.file, serde_json::to_vec(&self.kept)?)?)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.kept.1.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let sum = self.kept.0;
        Ok(Box::new(move |into| into.write_all(&sum.to_le_bytes())))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        self.kept.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

type Set = TestSet<OnDisk<Sum>>;

pub(crate) fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}

/// The exit code and the output.
pub(crate) fn rsl(words: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(RSL).args(words).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

pub(crate) fn json(words: &[&str]) -> Value {
    serde_json::from_str(&rsl(&[words, &["--json"]].concat()).1).unwrap()
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A directory whose checkpoint of decree 3 points to a store.
fn with_store() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../rsl-core/tests/directories/on-disk/1")
}

/// A directory whose checkpoint of decree 2 holds the state.
fn without_store() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/settled")
}

#[test]
fn inspect_shows_a_pointer_and_that_a_restart_needs_the_store() {
    let (directory, file) = (with_store(), with_store().join("3.codex"));
    let (code, shown) = rsl(&["inspect", text(&file)]);
    assert!(code == Some(0) && shown.contains("only points to a state on disk, at decree "), "{shown}");
    let (code, shown) = rsl(&["inspect", text(&directory)]);
    assert!(code == Some(0) && shown.contains("needs its store"), "{shown}");

    let value = json(&["inspect", text(&directory)]);
    let store = &value["files"]["3.codex"]["checkpoint"]["store"];
    assert!(store["decree"].is_u64() && store.get("set").is_some(), "{store}");
    assert_eq!(value["restart"]["store"], *store);
}

#[test]
fn verify_does_not_pass_a_pointer_as_a_backup() {
    let place = tempfile::tempdir().unwrap();
    let copy = place.path().join("monday");
    fs::copy(with_store().join("3.codex"), &copy).unwrap();
    for file in [copy, with_store().join("3.codex")] {
        let (code, said) = rsl(&["verify", text(&file)]);
        assert!(code == Some(1) && said.contains("holds no state and is no backup"), "{said}");
        let value = json(&["verify", text(&file)]);
        assert!(value["ok"] == false && value["store"]["decree"].is_u64(), "{value}");
    }
}

#[test]
fn verify_passes_a_directory_and_says_that_its_store_is_not_checked() {
    let (code, said) = rsl(&["verify", text(&with_store())]);
    assert!(code == Some(0) && said.contains("store is not checked"), "{said}");
    let value = json(&["verify", text(&with_store())]);
    assert!(value["ok"] == true && value["store"]["decree"].is_u64(), "{value}");
}

#[test]
fn recover_names_the_store_that_new_members_need() {
    let (directory, into) = (with_store(), tempfile::tempdir().unwrap());
    let wanted = format!("Each new member needs a copy of the store that belongs to {}", directory.display());
    let make = ["--members", NEW_MEMBERS, "--into", text(into.path())];
    for options in [&[][..], &[&make[..], &["--dry-run"]].concat(), &make] {
        let (code, said) = rsl(&[&["recover", text(&directory)], options].concat());
        assert!(code == Some(0) && said.contains(&wanted), "{said}");
    }
}

#[test]
fn no_tool_mentions_a_store_where_there_is_none() {
    let (directory, file) = (without_store(), without_store().join("2.codex"));
    for (tool, path) in
        [("inspect", &directory), ("verify", &directory), ("verify", &file), ("recover", &directory)]
    {
        let (code, said) = rsl(&[tool, text(path)]);
        assert!(code == Some(0) && !said.replace(text(path), "").contains("store"), "{tool}: {said}");
    }
}

/// Leaves a checkpoint, then a change of the members and three writes that add up to 14, and stops
/// everything. Returns the set, its last leader and the data directory of that member.
async fn stopped_set() -> (Set, usize, PathBuf) {
    let mut set: Set = TestSet::start_on_disk(3, Sum::open).await;
    set = set.with(|settings| settings.setup(|setup| setup.set("admin", "socket").unwrap())).await;
    set.write(&0).await;
    let leader = set.leader().await;
    set.member(leader).checkpoint().await.unwrap();
    let leaving = set.member(leader).members()[(leader + 1) % 3].id();
    set.member(leader).remove_member(leaving).await.unwrap();
    for more in [2, 4, 8] {
        set.write(&more).await;
    }
    let leader = set.leader().await;
    set.member(leader).read(|_| ()).await.unwrap();
    // The leader goes first, so that no later vote tells it that the last write is chosen.
    for member in 0..3 {
        set.stop((leader + member) % 3).await;
    }
    let directory = set.directory(leader).join("log").join(leader.to_string());
    (set, leader, directory)
}

#[test]
fn a_restarted_survivor_gives_its_backup_without_a_majority() {
    block_on(async {
        let (mut set, survivor, directory) = stopped_set().await;
        let executed = json(&["inspect", text(&directory)])["restart"]["seq"].as_u64().unwrap();
        set.restart(survivor).await;
        let backup = set.directory(survivor).join("backup");
        let (code, said) = rsl(&["backup", text(&directory), text(&backup), "--existing"]);
        assert_eq!(code, Some(0), "{said}");
        assert_eq!(rsl(&["verify", text(&backup)]), (Some(0), String::new()));

        let mut file = CheckpointReader::open(&OsDisk, &backup).unwrap();
        assert!(file.header().executed.0 > executed, "the store was not ahead of the execution");
        let configuration = file.header().configuration.as_ref().unwrap();
        assert_eq!((configuration.number, configuration.members.nodes.len()), (2, 2));
        let mut state = Vec::new();
        file.read_to_end(&mut state).unwrap();
        assert!(state.ends_with(&14_u64.to_le_bytes()));
    });
}

#[test]
fn a_survivor_whose_log_has_lost_a_change_gives_no_backup_with_the_old_members() {
    block_on(async {
        let (mut set, survivor, directory) = stopped_set().await;
        for file in fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()) {
            if file.extension().is_some_and(|extension| extension == "log") {
                fs::remove_file(file).unwrap();
            }
        }
        set.restart(survivor).await;
        let backup = set.directory(survivor).join("backup");
        let (code, said) = rsl(&["backup", text(&directory), text(&backup), "--existing"]);
        assert!(code == Some(1) && said.contains("does not know the members") && !backup.exists(), "{said}");
    });
}

/// The old store has executed the wrong command, so it must not survive the restore [V7-45].
#[test]
fn a_store_is_restored_to_the_moment_before_a_command() {
    block_on(async {
        let mut set: Set = TestSet::start_on_disk(1, Sum::open).await;
        let (place, members) = (set.directory(0), set.member(0).members());
        let (backup, new, old) = (place.join("backup"), place.join("log"), place.join("old"));
        set.write(&1).await;
        set.member(0).backup(&backup).await.unwrap();
        let (_, mut stream) = set.member(0).follow(|_| ()).await.unwrap();
        set.member(0).write_many(&[2, 4, 8]).await.unwrap();
        set.write(&16).await;
        let wrong = stream.next().await.unwrap().position.next();
        drop(stream);
        set.stop(0).await;
        fs::rename(&new, &old).unwrap();
        let (logs, until, id) = (old.join("0"), Until::Position(wrong), members[0].id());
        assert_eq!(restore_backup_until(&backup, &logs, until, &new, id, &members, "").unwrap(), wrong);

        let refusal = set.try_restart(0).await.unwrap_err().to_string();
        assert!(refusal.contains("belongs to another set"), "{refusal}");
        fs::remove_dir_all(place.join("store")).unwrap();
        for sum in [35, 67] {
            set.restart(0).await;
            assert_eq!(set.write(&32).await, sum);
        }
    });
}
