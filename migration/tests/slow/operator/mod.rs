//! What an operator types: the forms of values, warnings about mistakes, changes of members, TLS by settings,
//! and backups.

#![cfg(unix)]

mod beside_legacy;
mod leadership;
mod members;
mod moves;

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::Path;
use std::process::Command;

use migration::host::ports;
use migration::host::{Host, HostSettings, Member};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rsl_core_net::admin::{self, Way};
use rsl_core_net::tls::Thumbprint;
use rsl_core_protocol::wire::admin::{Answer, Edit, Request};
use rsl_core_storage::{OsDisk, read_record};
use serde_json::Value;
use test_support::until_ok;

use crate::fixture::{
    ANSWER_TIMEOUT, Plan, READY_TIMEOUT, RSL, Set, check_upgrade, has_line, legacy, newest_file, newest_log,
    ours,
};

const CHECKPOINT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/directories/settled/2.codex");

/// The output of a command, as an error if the command has failed.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn rsl(words: &[&str]) -> Result<String, String> {
    output(Command::new(RSL).args(words))
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

impl Set {
    /// Starts members 101, 102 and so on. `extra` gets the base directory and a member's id.
    fn start(count: usize, extra: impl Fn(&Path, &str) -> Vec<String>) -> Set {
        let mut plan = Plan::new(count, &["--new-service"]);
        for settings in &mut plan.hosts {
            settings.extra.extend(extra(&settings.log_dir, &settings.member.id));
            settings.extra.extend(["--trace".to_owned(), format!("{}.trace", text(&settings.dir))]);
        }
        let mut set = plan.start(&ours());
        set.write();
        set
    }

    fn with(count: usize, extra: &[&str]) -> Set {
        Set::start(count, |_, _| extra.iter().map(|word| (*word).to_owned()).collect())
    }

    /// Has one request acknowledged, and returns the place of the primary.
    fn write(&mut self) -> usize {
        self.replicate_with_retries("replicate 11", 1)
    }

    /// Waits for a line with all these parts in the log of any member.
    fn logs(&self, parts: &[&str]) {
        until_ok(|| {
            let read = |host: &Host| fs::read_to_string(self.path(&format!("{}.trace", host.id()))).unwrap();
            let all: String = self.cluster.hosts().iter().map(read).collect();
            if has_line(&all, parts) { Ok(()) } else { Err(format!("no line has {parts:?}")) }
        });
    }
}

/// [DEC-32]
#[test]
fn a_holder_of_the_secret_administers_a_new_service_unless_admin_is_set() {
    let place = tempfile::tempdir().unwrap();
    let secret = place.path().join("secret");
    test_support::write_private(&secret, "0123456789abcdef".repeat(4)).unwrap();
    let flag = format!("--secret-file={}", text(&secret));
    let checkpoint = |extra: &[&str]| {
        let set = Set::with(1, &[&[&*flag], extra].concat());
        // Only the network is left, as on another machine.
        fs::remove_file(set.dir(0).join("admin.sock")).unwrap();
        rsl(&["checkpoint", &set.members[0].learn_address().to_string(), &flag])
    };
    checkpoint(&[]).unwrap();
    assert_has(&checkpoint(&["--admin=socket"]).unwrap_err(), "takes commands only through its socket");
}

#[test]
fn the_tool_administers_a_set_with_a_certificate_for_each_member() {
    let place = tempfile::tempdir().unwrap();
    let named = |name: &str| {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters
    };
    let mut root = named("authority");
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
    let issue = |holder: &str, uri: String| {
        let (key, mut parameters) = (KeyPair::generate().unwrap(), named("store"));
        parameters.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
        let certificate = parameters.signed_by(&key, &authority).unwrap();
        fs::create_dir(place.path().join(holder)).unwrap();
        test_support::write_private(
            place.path().join(holder).join("own.pem"),
            certificate.pem() + &key.serialize_pem() + &authority.pem(),
        )
        .unwrap();
        Thumbprint::sha1(certificate.der()).to_string()
    };
    let members = ["101", "102", "103"].map(|id| issue(id, format!("rsl:member:{id}")));
    let operator = issue("operator", "rsl:admin".to_owned());
    let digits = Thumbprint::sha256(authority.der()).to_string().to_uppercase();
    let bytes: Vec<&str> = (0..32).map(|byte| &digits[2 * byte..][..2]).collect();
    let issuer = format!("sha256 Fingerprint={}", bytes.join(":"));
    let source = |holder: &str| format!("dir:{}", text(&place.path().join(holder)));
    let set = Set::start(3, |_, id| {
        let words = [
            "--admin=tls",
            "--tls-member-names",
            "--tls-subjects=store",
            "--tls-issuers",
            &issuer,
            "--tls-certificates",
            &source(id),
        ];
        words.map(str::to_owned).into()
    });
    let backup = |holder: &str| {
        let mut command = Command::new(RSL);
        command.arg("backup").env("RSL_TLS_CERTIFICATES", source(holder));
        command
    };
    let arguments = [set.members[0].address.to_string(), text(&set.path("backup")).to_owned()];
    let by_subject = |holder| {
        output(
            backup(holder).args(&arguments).env("RSL_TLS_SUBJECTS", "store").args(["--tls-issuers", &issuer]),
        )
    };
    by_subject("operator").unwrap();
    set.logs(&[
        "administration accepted",
        &format!("127.0.0.1 with certificate {operator} of \"store\" asks to take a backup"),
    ]);
    assert_has(&by_subject("102").unwrap_err(), "URI:rsl:admin");
    set.logs(&["WARN", "administration refused", &members[1]]);
    let all = format!("{operator},{}", members.join(", "));
    output(backup("operator").args(["--ssl-thumbs", &all, "--ssl-validate-ca"]).args(&arguments)).unwrap();
    assert_has(
        &output(backup("operator").args(&arguments).args(["--ssl-thumbs", ""])).unwrap_err(),
        "is empty",
    );
}

#[test]
fn a_backup_is_private_and_replaces_no_file_of_a_replica() {
    let set = Set::start(1, |base, _| {
        ["--admin=socket", "--journal", text(&base.join("journal"))].map(str::to_owned).into()
    });
    let (own, file) = (set.path("101"), set.path("backup"));
    let backup = |file: &Path| rsl(&["backup", text(&own), text(file)]);
    backup(&file).unwrap();
    assert_eq!(mode(&file), 0o600);
    // Only root can give it away.
    let _ = chown(&file, Some(65534), Some(65534));
    let owner = file.metadata().unwrap().uid();
    for (earlier, renewed) in [(0o640, 0o640), (0o400, 0o400), (0o644, 0o600)] {
        fs::set_permissions(&file, Permissions::from_mode(earlier)).unwrap();
        backup(&file).unwrap();
        assert_eq!((mode(&file), file.metadata().unwrap().uid()), (renewed, owner));
    }

    symlink(own.join("identity.dat"), set.path("link")).unwrap();
    fs::create_dir(set.path("101.store")).unwrap();
    fs::write(set.path("101.store/database"), "rows").unwrap();
    let listed = [&own, &set.path("journal")].map(|directory| directory.read_dir().unwrap());
    let files = listed.into_iter().flatten().map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    let others = ["link", "101/999.codex", "101/vouched", "101/../101/7.LOG", "101.store/database"]
        .map(|name| set.path(name));
    for path in files.chain(others).collect::<Vec<_>>() {
        assert_has(&backup(&path).unwrap_err(), "a replica uses this file");
    }
    for _ in 0..2 {
        backup(&own.join("monday.backup")).unwrap();
        backup(&set.path("20260101.codex")).unwrap();
    }
}

#[test]
fn a_restore_is_private_and_stays_below_its_directory() {
    let base = tempfile::tempdir().unwrap();
    let into = base.path().join("into");
    let restore = |members: &str| rsl(&["restore", CHECKPOINT, "--members", members, "--into", text(&into)]);
    for id in ["../x", "a/../../x", "..\\x", "..", ".", "/"] {
        assert_has(
            &restore(&format!("1@localhost:4000,{id}@localhost:4002")).unwrap_err(),
            "cannot be the name of a directory",
        );
    }
    assert_eq!(base.path().read_dir().unwrap().count(), 0);

    fs::create_dir_all(into.join("2")).unwrap();
    fs::create_dir(base.path().join("outside")).unwrap();
    symlink("../outside", into.join("3")).unwrap();
    assert_has(&restore("3@localhost:4000").unwrap_err(), "leads out of --into");
    assert_has(&restore("1@localhost:4000, 2@127.0.0.1:4001").unwrap(), "warning: ports overlap: port 4001");
    for own in ["1", "2"].map(|id| into.join(id)) {
        let modes: Vec<u32> = own.read_dir().unwrap().map(|file| mode(&file.unwrap().path())).collect();
        assert_eq!((mode(&own), modes), (0o700, vec![0o600; 4]));
    }
}

#[test]
fn all_that_a_restore_or_a_recovery_makes_belongs_to_the_owner_of_its_directory() {
    let base = tempfile::tempdir().unwrap();
    let [into, linked] = ["into", "into/linked"].map(|name| base.path().join(name));
    for directory in [&into, &linked] {
        fs::create_dir(directory).unwrap();
        // Only root can give it away.
        let _ = chown(directory, Some(65534), Some(65534));
    }
    symlink("linked", into.join("2")).unwrap();
    let (logs, members) =
        (text(Path::new(CHECKPOINT).parent().unwrap()), "1@localhost:4000,2@localhost:4002");
    rsl(&[
        "restore",
        CHECKPOINT,
        "--logs",
        logs,
        "--until",
        "4",
        "--members",
        members,
        "--into",
        text(&into),
    ])
    .unwrap();
    let owner = |path: &Path| path.metadata().map(|found| (found.uid(), found.gid())).unwrap();
    for own in [into.join("1"), linked] {
        assert_eq!((owner(&own), mode(&own)), (owner(&into), 0o700));
        assert!(["Temp", "rsl.lock", "rsl.owner", "identity.dat"].iter().all(|name| own.join(name).exists()));
        for path in own.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
            assert_eq!(owner(&path), owner(&into), "{path:?}");
            assert!(path.is_dir() || mode(&path) == 0o600, "{path:?}");
        }
    }
    let recovered = into.join("recovered");
    rsl(&["recover", text(&into.join("1")), "--members", "5@localhost:4000", "--into", text(&recovered)])
        .unwrap();
    for path in recovered.join("5").read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        assert_eq!([owner(&path), owner(&recovered.join("5"))], [owner(&into); 2], "{path:?}");
    }
}

#[test]
fn an_id_keeps_the_spaces_that_both_its_options_have() {
    let lease = ports::lease(1).unwrap();
    for (own, used) in [(" a", " a"), ("a", "a")] {
        let data = tempfile::tempdir().unwrap();
        let own = format!("{own}@127.0.0.1:{}", lease[0].first());
        // This socket ends the start after the directory is opened.
        let socket = data.path().join("s".repeat(120));
        let start = ["replica", "--version=6", "--member-id-in-working-dir=on", "--id", " a", "--self", &own];
        let said = rsl(&[&start[..], &["--dir", text(data.path()), "--admin", text(&socket)]].concat());
        assert_has(&said.unwrap_err(), "the path is too long for a socket");
        let names: Vec<_> = data.path().read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, [used]);
    }
}

/// A journal may be in a directory whose name is `off`.
#[test]
fn a_journal_that_is_turned_off_still_gives_its_records_back() {
    let mut set = Set::start(1, |base, _| vec![format!("--journal={}", text(&base.join("off")))]);
    let count = set.cluster.status(0).unwrap()["count"].clone();
    assert_eq!(count, 1);
    set.cluster.kill(0);
    // The power has failed, and only the journal was synced.
    fs::write(set.path("101/0.log"), "").unwrap();
    set.cluster.settings_mut(0).extra = ["--new-service", "--journal", "Off"].map(str::to_owned).into();
    set.restart(0);
    set.write();
    assert_eq!(set.cluster.status(0).unwrap()["count"], 2);
    assert!(!set.path("101/journal.dat").exists());
}

#[test]
fn mistakes_get_a_message_that_names_the_cause() {
    let set = Set::with(1, &["--admin", "tls"]);
    set.logs(&["WARN", "admin is tls, but TLS is off"]);
    let address = format!("localhost:{}", set.members[0].learn_address().port());
    let status = output(Command::new(RSL).env("RSL_TLS_PASWORD", "secret").args([
        "status",
        &address,
        "--timeout",
        "10s",
    ]))
    .unwrap();
    assert_has(&status, "\"RSL_TLS_PASWORD\" is ignored");
    assert!(!status.contains("secret"));
    assert_has(&rsl(&["checkpoint", &address]).unwrap_err(), "needs TLS");
    set.logs(&["administration refused", "127.0.0.1 without TLS"]);

    let lease = ports::lease(1).unwrap();
    let members = format!("1@localhost:{},2@localhost:{}", lease[0].first(), lease[0].first() + 1);
    let (data, socket) = (set.path("data"), set.path(&"s".repeat(120)));
    let start = [
        "replica",
        "--version=6",
        "--id",
        "1 ",
        "--members",
        &members,
        "--dir",
        text(&data),
        "--admin",
        text(&socket),
    ];
    let said = output(Command::new(RSL).env("RSL_TLS_SUBJECTS", "store").args(start)).unwrap_err();
    assert_has(&said, "RSL_TLS_SUBJECTS is ignored and TLS is off");
    assert_has(&said, "has spaces around it");
    assert_has(&said, "the path is too long for a socket");
    assert!(!said.contains("on the learn port"), "{said}");
}

/// The script runs against a `kubectl` that keeps each pod's revision and readiness in a file.
#[test]
fn a_rollout_never_takes_a_second_member() {
    const KUBECTL: &str = r#"#!/bin/bash
        case "$*" in
            'get statefulset'*) echo "default 3 1 1 new" ;;
            'get pods'*) for pod in store-?; do echo "$pod $(cat "$pod")"; done ;;
            exec*) [[ ! -e lagging ]] ;;
            'create --raw'*) pod=$(basename "$(dirname "$3")"); cat >/dev/null; echo -n "$pod " >>evicted; echo "new $STARTS" >"$pod" ;;
            'delete pod'*) grep -q False "$3" && echo -n "$3 " >>evicted && echo "new $STARTS" >"$3" ;;
            *) exit 2 ;;
        esac"#;
    let rollout = |ready: [&str; 3], starts: &str, is_lagging: bool| {
        let place = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| fs::write(place.path().join(name), content).unwrap();
        write("kubectl", KUBECTL);
        write("evicted", "");
        write(if is_lagging { "lagging" } else { "level" }, "");
        (0..3).for_each(|pod| write(&format!("store-{pod}"), &format!("old {}", ready[pod])));
        let mut script = Command::new("bash");
        script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../rsl-core/examples/http-store/deploy/rollout.sh"));
        script.current_dir(place.path()).envs([
            ("KUBECTL", "bash kubectl"),
            ("STARTS", starts),
            ("PATIENCE", "0"),
        ]);
        (output(&mut script).is_ok(), fs::read_to_string(place.path().join("evicted")).unwrap())
    };
    assert_eq!(rollout(["True"; 3], "True", false), (true, "store-0 store-1 store-2 ".to_owned()));
    assert_eq!(
        rollout(["True", "False", "True"], "True", false),
        (true, "store-1 store-0 store-2 ".to_owned())
    );
    assert_eq!(
        rollout(["True"; 3], "False", false),
        (false, "store-0 ".to_owned()),
        "the new image does not work"
    );
    assert_eq!(rollout(["True"; 3], "True", true), (false, String::new()), "the set says no");
}
