//! A legacy program must not start on, or modify, a directory whose acknowledged votes it might
//! miss. A rollback is possible again after a clean shutdown or a completed repair [HARD-57].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use migration::host::{Cluster, HostSettings, Template};
use rsl_core::format::{JOURNAL_FILE, LEGACY_GUARD_FILE};
use test_support::until_ok;

const RSL: &str = env!("CARGO_BIN_EXE_rsl");
const PATIENCE: Duration = Duration::from_secs(60);

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn check_upgrade(dir: &Path) -> String {
    String::from_utf8(Command::new(RSL).arg("check-upgrade").arg(dir).output().unwrap().stdout).unwrap()
}

/// Asserts that the legacy model refuses the directory of a stopped member, and that `rsl
/// check-upgrade` gives the reason.
fn expect_refusal(cluster: &mut Cluster, place: usize, reason: &str) {
    let dir = cluster.host(place).settings().dir.clone();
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
    cluster.set_template(place, &Template::rsl_legacy_model(Path::new(RSL)));
    assert!(cluster.restart(place, PATIENCE).is_err());
    assert!(files(&dir) == before, "the refused start has changed a file");
    cluster.set_template(place, &Template::rsl_replica(Path::new(RSL)));
}

fn wait_until_it_votes(cluster: &mut Cluster, place: usize) {
    until_ok(|| {
        let status = cluster.status(place).unwrap();
        if status["count"] == 40 && status["state"].as_str().unwrap().starts_with("Stable") {
            return Ok(());
        }
        Err(status)
    });
}

fn end_in_order(cluster: &mut Cluster, place: usize) {
    // The answer may not arrive.
    let _ = cluster.control(place).unwrap().ask("unload", PATIENCE);
    assert!(cluster.stop(place, PATIENCE));
}

#[test]
fn a_journal_and_its_repair_keep_legacy_out() {
    for damaged in [JOURNAL_FILE, "journal/1.journal"] {
        let base = tempfile::tempdir().unwrap();
        let (mut all, _leases) =
            HostSettings::three_on_loopback(base.path(), 6, &["--repair-damage"]).unwrap();
        let dir = all[2].dir.clone();
        all[2].extra.extend(["--journal".to_owned(), dir.join("journal").display().to_string()]);
        let mut cluster = Cluster::start(&Template::rsl_replica(Path::new(RSL)), all, PATIENCE).unwrap();
        let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        let answer = cluster.control(primary).unwrap().ask("replicate-random 40 100 5", PATIENCE).unwrap();
        assert_eq!(answer["executed"], 40);
        (0..3).for_each(|place| wait_until_it_votes(&mut cluster, place));
        (0..3).for_each(|place| cluster.kill(place));
        expect_refusal(&mut cluster, 2, "only in the journal");

        let mut bytes = fs::read(dir.join(damaged)).unwrap();
        bytes[20] ^= 1;
        fs::write(dir.join(damaged), bytes).unwrap();
        // The other members are down, so the repair cannot finish.
        cluster.restart(2, PATIENCE).unwrap();
        assert!(dir.join(format!("{damaged}.unreachable")).exists());
        end_in_order(&mut cluster, 2);
        expect_refusal(&mut cluster, 2, "has not learned all");

        (0..3).for_each(|place| cluster.restart(place, PATIENCE).unwrap());
        wait_until_it_votes(&mut cluster, 2);
        end_in_order(&mut cluster, 2);
        let said = check_upgrade(&dir);
        assert!(said.contains("way back     open") && !dir.join(LEGACY_GUARD_FILE).exists(), "{said}");
    }
}
