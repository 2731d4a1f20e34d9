//! Process tests of sets with TLS: the tools that start one, and which clients can query it.

#![cfg(unix)]

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use migration::host::ports;
use migration::host::{Host, HostSettings, Member, Template};
use migration::tls::make_certificate;
use serde_json::Value;

const LONG: Duration = Duration::from_secs(60);

fn rsl(arguments: &[&str], certificates: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rsl"));
    command.env("RSL_TLS_CERTS", certificates).args(arguments).output().unwrap()
}

/// A set that shares a certificate loses nothing when its primary is killed, and copies a
/// checkpoint [TLS-3] [WIRE-43] [WIRE-44].
#[test]
fn a_set_with_tls_survives_a_kill() {
    let output = rsl(&["demo", "--tls", "--json", "--requests", "400"], Path::new("/nowhere"));
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success() && result["ok"] == true && result["kills"] == 1, "{result}");
}

/// Only a client with the certificate can query the replica. A start without a usable certificate
/// exits with the host contract's code [TLS-7].
#[test]
fn a_replica_answers_its_own_kind_only() {
    let dir = tempfile::tempdir().unwrap();
    let (own, foreign) = (dir.path().join("own"), dir.path().join("foreign"));
    let (thumbprint, other) = (make_certificate(&own).unwrap(), make_certificate(&foreign).unwrap());
    let leases = ports::lease(2).unwrap();
    let member = Member::on_loopback("101", leases[0].first());
    let (members, learn_port) = (vec![member.clone()], member.learn_address().to_string());
    let template = Template::rsl_replica(Path::new(env!("CARGO_BIN_EXE_rsl"))).with_tls(&thumbprint, &own);
    let settings = HostSettings {
        member,
        dir: dir.path().join("r101"),
        version: 6,
        members,
        control_port: leases[1].first(),
        log_dir: dir.path().to_owned(),
        extra: Vec::new(),
    };
    let mut host = Host::start(&template, settings).unwrap();
    host.wait_ready(LONG).unwrap();
    let ask = |certificates: &Path, options: &[&str]| {
        let output = rsl(&[&["status", "--json", &learn_port], options].concat(), certificates);
        output.status.success()
    };
    assert!(ask(&own, &["--ssl-thumbs", &thumbprint]));
    assert!(!ask(&own, &[]), "without TLS");
    let both = format!("{other},{thumbprint}");
    assert!(!ask(&foreign, &["--ssl-thumbs", &both]), "with another certificate");

    let start = ["replica", "--id", "1", "--version", "6", "--dir", "x", "--new-api", "--ssl-thumbs"];
    for thumbprint in [&other[..], "no thumbprint"] {
        let refused = rsl(&[&start[..], &[thumbprint]].concat(), &own);
        assert_eq!(refused.status.code(), Some(6), "{refused:?}");
    }
}

/// The legacy library finds no certificate that is not installed on its machine, and then runs without TLS.
#[test]
fn a_rehearsal_takes_a_given_certificate_and_names_a_host_that_lacks_it() {
    let dir = tempfile::tempdir().unwrap();
    make_certificate(dir.path()).unwrap();
    let (file, program) = (dir.path().join("rsl.pem"), env!("CARGO_BIN_EXE_rsl"));
    let rehearse =
        |more: &[&str]| rsl(&[&["upgrade", "classic-3", "--tls"], more].concat(), Path::new("/nowhere"));
    let given = rehearse(&["--certificate", file.to_str().unwrap()]);
    assert!(given.status.success(), "{given:?}");

    let without_tls = format!(
        "sh -c 'exec \"$0\" replica --id $1 --dir $2 --version $3 --members $4 --control $5' {program} \
         {{id}} {{dir}} {{version}} {{members}} {{control}} {{execlog}}"
    );
    let refused = rehearse(&["--old", &without_tls, "--dir", dir.path().join("kept").to_str().unwrap()]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(said.contains("does not answer over TLS") && said.contains("--certificate"), "{refused:?}");
}
