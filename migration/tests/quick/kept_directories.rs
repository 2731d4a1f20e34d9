//! Every later version must fully open the directories in `directories/`, which earlier versions of
//! this library wrote.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use migration::inspect::inspect_json;
use migration::inspect::restart::Members;
use rsl_core_protocol::format::Record;
use rsl_core_storage::{OsDisk, Takeover, read_record};
use serde_json::Value;
use test_support::until_ok;

use crate::fixture::{Plan, RSL, Set, check_upgrade, ours};

/// The set and directory ids in `settled/identity.dat`.
const SET: &str = "270358b7c52e880b69be0aa7165bfb90";
const DIRECTORY: &str = "53d3eddd29e8f33cf079398213e3dc48";
/// State hash of the seven requests in `first-release` and in `settled`.
const HASH: &str = "23e0539a376a0fb2";

/// A copy of a kept directory. The original stays as it is.
fn copy(name: &str, base: &Path) -> PathBuf {
    let to = base.join(name);
    copy_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(name), &to);
    to
}

fn copy_all(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (from, to) = (entry.as_ref().unwrap().path(), to.join(entry.unwrap().file_name()));
        if from.is_dir() { copy_all(&from, &to) } else { fs::write(to, fs::read(from).unwrap()).unwrap() }
    }
}

fn inspected(dir: &Path) -> Value {
    let (sound, out) = inspect_json(dir, &Members::Assumed, Vec::new()).unwrap();
    let value: Value = serde_json::from_slice(&out).unwrap();
    assert!(sound, "{}", value["problems"]);
    value
}

/// Starts the first of `ids` on a directory. Nothing listens on the other members' ports.
fn start(dir: PathBuf, log_dir: &Path, ids: &[&str]) -> Set {
    let mut plan = Plan::with_ids(log_dir, ids, &[]);
    plan.hosts[0].dir = dir;
    plan.start_first(1, &ours())
}

/// The directory has neither an identity nor a progress file, and its log ends with zeroes.
#[test]
fn a_directory_of_the_first_release_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("first-release", base.path());
    inspected(&dir);
    let mut set = start(dir, base.path(), &["101"]);
    assert_eq!(set.wait_for_primary(), 0);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], HASH);
    let answer = set.ask(0, "replicate 61");
    assert_eq!(answer["executed"], 1, "{answer}");
}

/// The sole member of a set restarts with its state, its identity and its set's identity, and
/// serves [V7-25].
#[test]
fn a_directory_with_an_identity_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("settled", base.path());
    let before = inspected(&dir);
    let identity = &before["identity"];
    assert_eq!((&identity["state"], &identity["memberId"]), (&"settled".into(), &"101".into()));
    assert_eq!(identity["set"], SET);
    assert_eq!(identity["directory"], DIRECTORY);
    let mut set = start(dir.clone(), base.path(), &["101"]);
    assert_eq!(set.wait_for_primary(), 0);
    let status = set.status_when(0, |status| status["count"] == 7);
    assert_eq!(status["hash"], HASH);
    let answer = set.ask(0, "replicate 61");
    assert_eq!(answer["executed"], 1, "{answer}");
    set.stop(0);
    let after = inspected(&dir);
    for field in ["state", "set", "settledAt", "directory", "memberId"] {
        assert_eq!(after["identity"][field], identity[field], "{field}");
    }
}

#[test]
fn an_ipv6_address_closes_the_way_back() {
    let base = tempfile::tempdir().unwrap();
    for (name, has_ipv6) in [("settled", false), ("non-voting", true)] {
        let said = check_upgrade(&copy(name, base.path()));
        assert_eq!(said.contains("no way back  member 102 has an IPv6 address"), has_ipv6, "{said}");
        assert_eq!(said.contains("way back     closed"), has_ipv6, "{said}");
    }
}

/// The directory opens with its full state, and its progress file still detects a truncated log
/// [HARD-398].
#[test]
fn a_directory_with_a_progress_file_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("progress", base.path());
    let mut set = start(dir.clone(), base.path(), &["101"]);
    assert_eq!(set.wait_for_primary(), 0);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "a1e768233c4c3f50");
    set.cluster.kill(0);
    fs::remove_dir_all(&dir).unwrap();
    let dir = copy("progress", base.path());
    fs::File::options().write(true).open(dir.join("0.log")).unwrap().set_len(5 * 512).unwrap();
    set.restart(0);
    assert!(dir.join("promise.dat").exists(), "the start marks the directory");
}

/// A replica restores its state from a log with version 7 votes, and keeps pipelining without the
/// option [V7-21].
#[test]
fn a_directory_with_several_votes_in_flight_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("pipelining", base.path());
    inspected(&dir);
    let mut set = start(dir.clone(), base.path(), &["101"]);
    assert_eq!(set.wait_for_primary(), 0);
    let status = set.status_when(0, |status| status["count"] == 7);
    assert_eq!(status["hash"], "b325be44c8748cde");
    let answer = set.ask(0, "replicate 61");
    assert_eq!(answer["executed"], 1, "{answer}");
    set.stop(0);
    let after = inspected(&dir);
    let files = after["files"].as_object().expect("files by name");
    let messages = files.values().rev().find_map(|file| file["messages"].as_array()).expect("a log");
    // Zeroes may follow the last record.
    let last = messages.iter().rev().find_map(|entry| entry.get("msg")).expect("a record");
    assert_eq!(last["version"], 7, "{after}");
}

/// [V7-21] The log continues after the checkpoint of another member.
#[test]
fn a_directory_with_the_mark_of_a_copied_checkpoint_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("copied", base.path());
    inspected(&dir);
    let mut set = start(dir.clone(), base.path(), &["101", "102", "103"]);
    assert_eq!(set.status_when(0, |status| status["count"] == 8)["hash"], "18af93f9d93fadda");
    assert!(dir.join("11.copied").exists());
}

/// The directory knows its parent set, its generation and those of the other members, and that this library
/// had it last [V7-46] [V7-48].
#[test]
fn a_directory_with_generations_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("generations", base.path());
    // Git keeps no empty directory.
    fs::create_dir(dir.join("Temp/rsl.signed")).unwrap();
    inspected(&dir);
    let record = read_record(&OsDisk, &dir).unwrap().unwrap();
    assert!(record.generation > 0 && record.forks.len() == 1 && record.members.len() == 1, "{record:?}");
    assert_eq!(Takeover::find(&OsDisk, &dir).unwrap(), []);
    let mut set = start(dir.clone(), base.path(), &["201"]);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "ddc524f1cdff4951");
    assert_eq!(read_record(&OsDisk, &dir).unwrap().unwrap().lineage(), record.lineage());
}

/// The hash of the history continues after the checkpoint, and the directory knows that it has
/// voted [V7-47] [V7-54].
#[test]
fn a_directory_with_a_past_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("past", base.path());
    inspected(&dir);
    let past = read_record(&OsDisk, &dir).unwrap().unwrap().past;
    assert!(past.voted_in == 1 && past.list.len() == 1 && past.history.len() > 2, "{past:?}");
    let mut set = start(dir.clone(), base.path(), &["101"]);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "c49e12d527c44d9c");
    assert!(read_record(&OsDisk, &dir).unwrap().unwrap().past.history.starts_with(&past.history[..3]));
}

/// The directory has come from the legacy library, and its hashes are bound to its checkpoint [V7-48].
#[test]
fn a_directory_with_a_provisional_identity_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("provisional", base.path());
    inspected(&dir);
    let record = read_record(&OsDisk, &dir).unwrap().unwrap();
    assert!(record.is_provisional && record.checkpoint != 0, "{record:?}");
    assert_eq!(Takeover::find(&OsDisk, &dir).unwrap(), []);
    let mut set = start(dir.clone(), base.path(), &["101"]);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "c49e12d527c44d9c");
    assert_eq!(read_record(&OsDisk, &dir).unwrap().unwrap().lineage(), record.lineage());
}

/// The directory tells the ballots of this library from those of a legacy program [V7-48].
#[test]
fn a_directory_with_its_highest_ballot_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("ballot", base.path());
    inspected(&dir);
    let ballot = || read_record(&OsDisk, &dir).unwrap().unwrap().past.highest_ballot.unwrap();
    let before = ballot();
    assert_eq!(Takeover::find(&OsDisk, &dir).unwrap(), []);
    let mut set = start(dir.clone(), base.path(), &["101"]);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "a1e768233c4c3f50");
    until_ok(|| if ballot() > before { Ok(()) } else { Err("the ballot of its election is not noted") });
}

/// The host name carries an IPv6 address and the mark of a non-voting member. The only voter leads without
/// that member.
#[test]
fn a_directory_with_a_non_voting_member_opens() {
    // From the newer checkpoint, and from the log after the older one.
    for lost in [None, Some("30.codex")] {
        let base = tempfile::tempdir().unwrap();
        let dir = copy("non-voting", base.path());
        lost.into_iter().for_each(|name| fs::remove_file(dir.join(name)).unwrap());
        let found = inspected(&dir);
        let other = &found["restart"]["configuration"]["memberSet"]["members"][1];
        assert_eq!((&other["ip"], &other["host"]), (&"0.0.0.0".into(), &"::1#non-voting".into()));
        let check = Command::new(RSL).arg("check-upgrade").arg(&dir).output().unwrap();
        assert!(String::from_utf8(check.stdout).unwrap().contains("the set has non-voting members"));
        let guard = dir.join("journal.log");
        // It listens on IPv4 only, so it never calls the other member.
        let mut set = start(dir, base.path(), &["101"]);
        assert_eq!(set.wait_for_primary(), 0);
        let status = set.status_when(0, |status| status["count"] == 7);
        assert_eq!((&status["hash"], &status["configNumber"]), (&"b325be44c8748cde".into(), &2.into()));
        assert!(guard.exists(), "a legacy program would count that member");
        let answer = set.ask(0, "replicate 61");
        assert_eq!(answer["executed"], 1, "{answer}");
    }
}

/// The primary continues with the change that was unfinished when it stopped [V7-56].
#[test]
fn a_directory_with_wanted_members_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("wish", base.path());
    inspected(&dir);
    let mut set = start(dir, base.path(), &["101"]);
    assert_eq!(set.wait_for_primary(), 0);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "6e2a22b0c7c7e6e8");
    let member = set.members[0].address.to_string();
    let listed = Command::new(RSL).args(["member", "list", "--json", &member]).output();
    let listed: Value = serde_json::from_slice(&listed.unwrap().stdout).unwrap();
    let votes = |list: &str| listed[list][1]["voting"].as_bool();
    assert_eq!((votes("members"), votes("wanted")), (Some(false), Some(true)), "{listed}");
}

/// A cancellation removes the member that the wish has added [V7-56] [V7-91].
#[test]
fn a_directory_whose_wish_has_added_a_member_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("added", base.path());
    inspected(&dir);
    let mut plan = Plan::with_ids(base.path(), &["101"], &["--admin"]);
    plan.hosts[0].dir = dir;
    let mut set = plan.start(&ours());
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "8c262729d319d222");
    let member = set.members[0].address.to_string();
    let cancelled = Command::new(RSL).args(["member", "cancel", &member]).output().unwrap();
    assert!(cancelled.status.success(), "{cancelled:?}");
    let listed = Command::new(RSL).args(["member", "list", "--json", &member]).output();
    let listed: Value = serde_json::from_slice(&listed.unwrap().stdout).unwrap();
    assert_eq!(listed["members"].as_array().unwrap().len(), 1, "{listed}");
}

/// The wish still says that the second voter was a standby, so a cancellation can take its vote back.
#[test]
fn a_directory_with_an_early_vote_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("early-vote", base.path());
    inspected(&dir);
    let last_change = bytes::Bytes::from(fs::read(dir.join("0.log")).unwrap()).slice(11264..11776);
    let Record::Vote(vote) = Record::decode_own(&last_change).unwrap() else { panic!("it is no vote") };
    let members = vote.reconfiguration().unwrap();
    assert_eq!(members.voters().count(), 2);
    let before = members.before_wish(4).unwrap();
    assert_eq!((before.nodes.len(), before.voters().count()), (2, 1));
    let mut set = start(dir, base.path(), &["101"]);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "d9323e199a9b451b");
}

/// After a power failure, the newest records are only in the journal. The replica finds it without
/// the `--journal` option.
#[test]
fn a_directory_with_a_journal_opens() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("journal", base.path());
    let mut set = start(dir.clone(), base.path(), &["101"]);
    let status = set.status_when(0, |status| status["count"] == 7);
    assert_eq!(status["hash"], "b325be44c8748cde");
    set.stop(0);
    inspected(&dir);
    assert!(!dir.join("journal.dat").exists());
}

/// A copy of `journal-with-notes`. Its journal file is stored without the trailing zeroes, so this
/// restores them.
fn journal_with_notes(base: &Path) -> PathBuf {
    let dir = copy("journal-with-notes", base);
    fs::File::options().write(true).open(dir.join("shared/1.journal")).unwrap().set_len(32 << 20).unwrap();
    dir
}

#[test]
fn a_directory_whose_journal_has_notes_opens() {
    let base = tempfile::tempdir().unwrap();
    let mut set = start(journal_with_notes(base.path()), base.path(), &["101"]);
    assert_eq!(set.status_when(0, |status| status["count"] == 7)["hash"], "a1e768233c4c3f50");
}

/// No tool treats the logs as the whole history while the journal has more records or is missing.
#[test]
fn tools_do_not_overlook_a_journal() {
    for is_gone in [false, true] {
        let base = tempfile::tempdir().unwrap();
        let dir = journal_with_notes(base.path());
        if is_gone {
            fs::remove_file(dir.join("shared/1.journal")).unwrap();
        }
        let rsl = |words: &str| {
            let output = Command::new(RSL).args(words.split(' ')).arg(&dir).output().unwrap();
            (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
        };
        for tool in ["verify", "check-upgrade", "recover", "convert --truncate"] {
            let (ok, said) = rsl(tool);
            let expected = if is_gone { "the files of the last run are missing" } else { "--leave-journal" };
            assert!(!ok && said.contains(expected), "{tool}: {said}");
        }
        assert_eq!(rsl("convert --leave-journal").0, !is_gone);
        assert_eq!(rsl("recover").1.contains("accepted decree 9"), !is_gone);
    }
}

/// A member returned with an empty disk and stopped before it had heard from all others. After a
/// restart it still waits for them (HARD-395), and keeps the mark that records this.
#[test]
fn a_directory_of_a_returning_member_still_waits() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("returning", base.path());
    let before = inspected(&dir);
    assert_eq!(
        (&before["restart"]["returning"], &before["identity"]["state"]),
        (&true.into(), &"proposed".into())
    );
    let mark = fs::read(dir.join("promise.dat")).unwrap();
    let mut set = start(dir.clone(), base.path(), &["102", "101", "103"]);
    let status = set.status_when(0, |status| status["state"] == "Initializing");
    assert_eq!(status["count"], 4, "it has what it had learned: {status}");
    set.stop(0);
    assert_eq!(inspected(&dir)["restart"]["returning"], true);
    assert_eq!(fs::read(dir.join("promise.dat")).unwrap(), mark);
}

/// Its files are complete, so only the mark tells that the restore has not ended [HARD-70].
#[test]
fn a_directory_of_an_unfinished_restore_is_recognized() {
    let base = tempfile::tempdir().unwrap();
    let dir = copy("restoring", base.path());
    let (sound, out) = inspect_json(&dir, &Members::Assumed, Vec::new()).unwrap();
    let report = String::from_utf8(out).unwrap();
    assert!(!sound && report.contains("a restore into this directory has not finished"), "{report}");
    fs::remove_file(dir.join("restoring")).unwrap();
    inspected(&dir);
}

/// [V7-69]
#[test]
fn a_marked_directory_begins_a_set() {
    let base = tempfile::tempdir().unwrap();
    let mut plan = Plan::with_ids(base.path(), &["101"], &["--new-service"]);
    plan.hosts[0].dir = copy("founder", base.path());
    plan.unmarked().start(&ours()).replicate_with_retries("replicate 11", 1);
}
