//! A legacy program must not start on, or modify, a directory whose acknowledged votes it might
//! miss. A rollback is possible again after a clean shutdown or a completed repair [HARD-57].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rsl_core_protocol::format::{JOURNAL_FILE, LEGACY_GUARD_FILE};

use crate::fixture::{Plan, READY_TIMEOUT, RSL, Set, check_upgrade, is_stable, legacy, ours};

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Asserts that the legacy model refuses the directory of a stopped member, and that `rsl
/// check-upgrade` gives the reason.
fn expect_refusal(set: &mut Set, place: usize, reason: &str) {
    let dir = set.dir(place);
    let before = files(&dir);
    let said = check_upgrade(&dir);
    assert!(
        said.contains("journal.log keeps a legacy replica from starting") && said.contains(reason),
        "{said}"
    );
    assert_eq!(said.matches(LEGACY_GUARD_FILE).count(), 1, "{said}");
    let inspected = Command::new(RSL).arg("inspect").arg(&dir).output().unwrap().stdout;
    let inspected = String::from_utf8(inspected).unwrap();
    assert!(inspected.contains("journal.log keeps a legacy replica from starting"), "{inspected}");
    set.cluster.set_template(place, &legacy());
    assert!(set.cluster.restart(place, READY_TIMEOUT).is_err());
    assert!(files(&dir) == before, "the refused start has changed a file");
    set.cluster.set_template(place, &ours());
}

fn wait_until_it_votes(set: &mut Set, place: usize) {
    set.status_when(place, |status| status["count"] == 40 && is_stable(status));
}

#[test]
fn a_journal_and_its_repair_keep_legacy_out() {
    for damaged in [JOURNAL_FILE, "journal/1.journal"] {
        let mut plan = Plan::new(3, &["--repair-damage"]);
        let dir = plan.hosts[2].dir.clone();
        plan.hosts[2].extra.extend(["--journal".to_owned(), dir.join("journal").display().to_string()]);
        let mut set = plan.start(&ours());
        set.wait_for_settled_primary();
        set.replicate("replicate-random 40 100 5", 40);
        (0..3).for_each(|place| wait_until_it_votes(&mut set, place));
        set.kill_all();
        expect_refusal(&mut set, 2, "only in the journal");

        let mut bytes = fs::read(dir.join(damaged)).unwrap();
        bytes[20] ^= 1;
        fs::write(dir.join(damaged), bytes).unwrap();
        // The other members are down, so the repair cannot finish.
        set.restart(2);
        assert!(dir.join(format!("{damaged}.unreachable")).exists());
        set.unload(2);
        expect_refusal(&mut set, 2, "has not learned all");

        set.restart_all();
        wait_until_it_votes(&mut set, 2);
        set.unload(2);
        let said = check_upgrade(&dir);
        assert!(said.contains("way back     open") && !dir.join(LEGACY_GUARD_FILE).exists(), "{said}");
    }
}
