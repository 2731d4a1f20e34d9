//! The C++ host as a team builds it against its legacy library: with the public API alone, and so without the
//! private fields.

#![cfg(unix)]

use std::process::Command;
use std::sync::OnceLock;

use compat_tests::native;
use serde_json::{Value, json};

fn host() -> &'static str {
    static TEMPLATE: OnceLock<String> = OnceLock::new();
    TEMPLATE.get_or_init(|| {
        format!(
            "{} --id {{id}} --dir {{dir}} --version {{version}} --members {{members}} --self {{self}} \
             --control {{control}} --events {{events}} --execlog {{execlog}}",
            native::build_legacy_api_host().unwrap().display()
        )
    })
}

/// Returns the report of a command that must succeed.
fn rsl(words: &[&str]) -> Value {
    let output = Command::new(native::rsl().unwrap()).args(words).arg("--json").output().unwrap();
    let (printed, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{words:?}: {printed}{errors}");
    serde_json::from_str(&printed).unwrap()
}

#[test]
fn it_conforms_and_the_missing_fields_are_named() {
    let report = rsl(&["conformance", "--host", host()]);
    assert_eq!(report["skipped"], 0, "{report}");
    let cases = report["cases"].as_array().unwrap();
    let status = cases.iter().find(|case| case["name"] == "status has every field").unwrap();
    assert!(status["not_checked"].to_string().contains("maxBallot"), "{status}");
}

#[test]
fn it_is_the_old_host_of_a_rehearsal_and_its_ballot_is_not_checked() {
    let report = rsl(&["upgrade", "classic-3-rollback", "--old", host()]);
    let checks = report["checks"].as_array().unwrap();
    let promises = checks.iter().find(|check| check["check"] == "nothing-forgotten").unwrap();
    assert_eq!(promises["not_checked"], json!(["the ballot after a start: the old host reports none"]));
}

/// These plans wait for a configuration, for a version, and for the successor of a primary that still claims
/// its role.
#[test]
fn plans_do_not_wait_for_private_fields() {
    for plan in ["replica-sets", "versions", "partitioned-primary"] {
        rsl(&["upgrade", plan, "--old", host()]);
    }
}
