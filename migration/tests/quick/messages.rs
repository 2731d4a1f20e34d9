//! What the tools say about backups and journals: the cause, and the next step.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use migration::host::ports::{self, PortLease};
use migration::host::{Host, HostSettings, Member, Template};

const RSL: &str = env!("CARGO_BIN_EXE_rsl");
const LONG: Duration = Duration::from_secs(60);
/// A directory with a checkpoint and a log.
const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/directories/settled");

/// The exit code and the output.
fn rsl(command: &str, path: &Path) -> (Option<i32>, String) {
    let output = Command::new(RSL).arg(command).arg(path).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Starts a sole member on `base/data`.
fn start(base: &Path, leases: &[PortLease], extra: &[&str]) -> Host {
    let member = Member::on_loopback("1", leases[0].first());
    let settings = HostSettings {
        member: member.clone(),
        dir: base.join("data"),
        version: 6,
        members: vec![member],
        control_port: leases[1].first(),
        log_dir: base.to_owned(),
        extra: extra.iter().map(|word| (*word).to_owned()).collect(),
    };
    Host::start(&Template::rsl_replica(Path::new(RSL)), settings).unwrap()
}

#[test]
fn a_backup_is_recognised_under_any_name() {
    let dir = tempfile::tempdir().unwrap();
    for (kept, sign) in [("2.codex", "next vote"), ("0.log", "Prepare")] {
        let bytes = fs::read(Path::new(KEPT).join(kept)).unwrap();
        for name in ["backup", "monday.bak", "20260101.codex", "backup.log"] {
            let path = dir.path().join(name);
            fs::write(&path, &bytes).unwrap();
            assert_eq!(rsl("verify", &path), (Some(0), String::new()), "{kept} as {name}");
            let (code, text) = rsl("inspect", &path);
            assert!(code == Some(0) && text.contains(sign), "{kept} as {name}: {text}");
            let mut damaged = bytes.clone();
            *damaged.last_mut().unwrap() ^= 1;
            damaged[600] ^= 1;
            fs::write(&path, damaged).unwrap();
            assert_eq!(rsl("verify", &path).0, Some(1), "{kept} as {name}");
            fs::remove_file(&path).unwrap();
        }
    }
    fs::write(dir.path().join("notes"), "text\n".repeat(500)).unwrap();
    let (code, text) = rsl("verify", &dir.path().join("notes"));
    assert!(code == Some(2) && text.contains("contents"), "{text}");
    // In a working directory the name counts, because a replica reads it.
    fs::copy(Path::new(KEPT).join("0.log"), dir.path().join("0.log")).unwrap();
    fs::copy(Path::new(KEPT).join("2.codex"), dir.path().join("7.codex")).unwrap();
    assert_eq!(rsl("verify", &dir.path().join("7.codex")).0, Some(1));
}

#[test]
fn a_restored_backup_is_not_reported_as_a_loss() {
    let (base, leases) = (tempfile::tempdir().unwrap(), ports::lease(3).unwrap());
    let data = base.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::copy(Path::new(KEPT).join("2.codex"), data.join("2.codex")).unwrap();
    let members =
        Member::list(&[1, 2].map(|id| Member::on_loopback(id.to_string(), leases[2 * id - 2].first())));
    let converted =
        Command::new(RSL).arg("convert").arg(&data).args(["--members", &members]).output().unwrap();
    assert!(converted.status.success(), "{converted:?}");
    let first_words = |run: &str| {
        // The checkpoint alone is what `restore_backup` leaves.
        for name in ["progress.dat", "promise.dat", "3.log"] {
            drop(fs::remove_file(data.join(name)));
        }
        let trace = base.path().join(run);
        let mut host = start(base.path(), &leases, &["--trace", trace.to_str().unwrap()]);
        host.wait_ready(LONG).unwrap();
        // The process ends without an answer.
        drop(host.control(LONG).unwrap().ask("unload", LONG));
        host.wait_exit(LONG).unwrap();
        fs::read_to_string(&trace).unwrap()
    };
    let text = first_words("first");
    assert!(text.contains("restored backup") && !text.contains("log files are missing"), "{text}");
    // A replica has run here, so logs that are gone are a loss.
    let text = first_words("second");
    assert!(text.contains("log files are missing") && !text.contains("restored backup"), "{text}");
}

#[test]
fn trouble_with_the_journal_is_named() {
    let (base, leases) = (tempfile::tempdir().unwrap(), ports::lease(4).unwrap());
    let journal = base.path().join("journal");
    let option = ["--journal", journal.to_str().unwrap()];
    let refusal = |base: &Path, extra: &[&str]| {
        let said = start(base, &leases[2..], extra).wait_ready(LONG).unwrap_err().to_string();
        assert!(said.contains("Failed to open journal") && !said.contains("data directory:"), "{said}");
        said
    };
    fs::write(&journal, "").unwrap();
    assert!(refusal(base.path(), &option).contains("mounted"));
    fs::remove_file(&journal).unwrap();

    let mut host = start(base.path(), &leases, &option);
    host.wait_ready(LONG).unwrap();
    let other = tempfile::tempdir().unwrap();
    assert!(refusal(other.path(), &option).contains("a journal of its own"));
    host.kill();

    fs::remove_dir_all(&journal).unwrap();
    assert!(refusal(base.path(), &[]).contains("RECOVERY.md"));
}
