//! `rsl backup` and `rsl archive` at a set whose saves fail, or whose digests all differ.

#![cfg(unix)]

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use rsl_core::replicated::{Application, StateDigest, StoreResult, restore_backup};
use rsl_core::testing::TestSet;
use rsl_core_storage::{CheckpointReader, Listing, OsDisk};

use crate::stores::{RSL, block_on, json, rsl, text};

#[derive(Default)]
struct Sum {
    total: u64,
    /// Differs from one object to the next if the digest is unstable.
    seed: u64,
    /// How many more saves fail in the whole set.
    failures: Arc<AtomicU64>,
}

impl Application for Sum {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        self.total += more;
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        // The library also saves an empty object, to see whether objects share their data.
        if self.total > 0 && self.failures.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok() {
            return Err(io::Error::other("no memory"));
        }
        into.write_all(&self.total.to_le_bytes())
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        self.total = u64::from_le_bytes(bytes);
        Ok(())
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }
}

impl StateDigest for Sum {
    fn digest(&self) -> StoreResult<u64> {
        Ok(self.total * (self.seed + 1))
    }
}

/// Returns a set with the sum 5, and the member directory of its leader.
async fn start(create: impl Fn() -> Sum + Clone + Send + Sync + 'static) -> (TestSet<Sum>, PathBuf) {
    let set = TestSet::start(3, create).await;
    let set = set.with(|settings| settings.setup(|setup| setup.set("admin", "socket").unwrap())).await;
    let leader = set.leader().await;
    set.write(&5).await;
    let directory = set.directory(leader).join("log").join(leader.to_string());
    (set, directory)
}

/// [XFER-57]
#[test]
fn a_backup_turns_to_another_member_when_a_save_fails() {
    block_on(async {
        let failures = Arc::new(AtomicU64::new(0));
        let shared = Arc::clone(&failures);
        let (set, directory) = start(move || Sum { failures: Arc::clone(&shared), ..Sum::default() }).await;
        failures.store(1, SeqCst);
        let file = set.directory(0).join("backup");
        // The member itself tries again only after a minute.
        let (code, said) = rsl(&["backup", text(&directory), text(&file), "--timeout", "24s"]);
        assert_eq!(code, Some(0), "{said}");
        assert!(said.contains("does not get on with its checkpoint"), "{said}");
        assert_eq!(rsl(&["verify", text(&file)]), (Some(0), String::new()));
    });
}

#[test]
fn an_archiver_says_that_its_checkpoint_does_not_come() {
    block_on(async {
        let failures = Arc::new(AtomicU64::new(0));
        let shared = Arc::clone(&failures);
        let (set, directory) = start(move || Sum { failures: Arc::clone(&shared), ..Sum::default() }).await;
        failures.store(u64::MAX, SeqCst);
        let list = json(&["member", "list", text(&directory)]);
        let address = list["members"][0]["address"].as_str().unwrap();
        let said = set.directory(0).join("said");
        let mut command = Command::new(RSL);
        command.args(["archive", address, text(&set.directory(0).join("archive"))]);
        let mut archiver = command.stderr(fs::File::create(&said).unwrap()).spawn().unwrap();

        let warns = |_| {
            std::thread::sleep(std::time::Duration::from_secs(1));
            fs::read_to_string(&said).unwrap().contains("RECOVERY.md#checkpoints-fail")
        };
        let has_warned = (0..120).any(warns);
        archiver.kill().and_then(|()| archiver.wait()).unwrap();
        assert!(has_warned, "{}", fs::read_to_string(&said).unwrap());
    });
}

/// [XFER-57]
#[test]
fn an_unchecked_backup_is_marked_and_replaces_nothing() {
    block_on(async {
        static SEEDS: AtomicU64 = AtomicU64::new(0);
        let (set, directory) = start(|| Sum { seed: SEEDS.fetch_add(1, SeqCst), ..Sum::default() }).await;
        let file = set.directory(0).join("backup");
        let backup = ["backup", text(&directory), text(&file), "--unchecked"];
        let written = json(&backup);
        assert_eq!(written["unchecked"], true, "{written}");
        assert_eq!(Listing::read(&OsDisk, &directory).unwrap().checkpoints, []);
        let mut state = Vec::new();
        CheckpointReader::open(&OsDisk, &file).unwrap().read_to_end(&mut state).unwrap();
        assert!(state.ends_with(&5_u64.to_le_bytes()));

        assert_eq!(json(&["verify", text(&file)])["unchecked"], true);
        let into = set.directory(0).join("restored");
        let restored =
            json(&["restore", text(&file), "--members", "7@127.0.0.1:4000", "--into", text(&into)]);
        assert_eq!(restored["unchecked"], true, "{restored}");

        fs::write(&file, "an earlier backup").unwrap();
        let (code, said) = rsl(&backup);
        assert!(code == Some(1) && said.contains("replaces no file"), "{said}");
        assert_eq!(fs::read_to_string(&file).unwrap(), "an earlier backup");
    });
}

/// [XFER-57]
#[test]
fn a_kept_unchecked_backup_has_its_mark_and_its_state() {
    block_on(async {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/unchecked.backup");
        let verified = json(&["verify", text(&file)]);
        assert!(verified["ok"] == true && verified["unchecked"] == true, "{verified}");

        let mut set = TestSet::start(1, Sum::default).await;
        let members = set.member(set.leader().await).members();
        set.stop(0).await;
        let directory = set.directory(0).join("log");
        fs::remove_dir_all(&directory).unwrap();
        restore_backup(&file, &directory, members[0].id(), &members).unwrap();
        set.restart(0).await;
        set.leader().await;
        assert_eq!(set.same_state(|sum| sum.total).await, 5);
    });
}

/// [HARD-70]
#[test]
fn the_tools_name_an_unfinished_restore_and_its_repeat_finishes_it() {
    let place = tempfile::tempdir().unwrap();
    let backup = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/unchecked.backup");
    let run = |words: &[&str]| {
        let mut command = std::process::Command::new(crate::fixture::RSL);
        let output = command.args(words).current_dir(&place).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let members = "1@127.0.0.1:4000,2@127.0.0.1:4002";
    let restore = ["restore", backup.to_str().unwrap(), "--members", members, "--into", "new"];
    assert!(run(&restore).0);
    // The command has ended between the removals of its two marks.
    fs::write(place.path().join("new/2/restoring"), "").unwrap();
    for tool in ["inspect", "verify"] {
        let (succeeds, printed) = run(&[tool, "new/2"]);
        assert!(!succeeds && printed.contains("a restore into this directory has not finished"), "{printed}");
    }
    assert!(run(&restore).0);
    assert!(run(&["inspect", "new/2"]).0);
    assert!(run(&restore).1.contains("is not empty"));
}
