//! `rsl bench` as a process.

use std::process::Command;

use serde_json::Value;

use crate::fixture::RSL;

/// The figures depend on the machine's load, so this checks only that the run works.
#[test]
fn an_overload_is_measured_and_drawn() {
    let directory = tempfile::tempdir().unwrap();
    let picture = directory.path().join("overload.svg");
    let mut command = Command::new(RSL);
    command.args("bench --overload 50 --capacity 20 --warm-up 0 --seconds 1 --json --svg".split(' '));
    let output = command.arg(&picture).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let outcome: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(outcome["offered_per_s"], 10.0);
    assert!(outcome["answered_per_s"].as_f64().unwrap() <= 10.0, "{outcome}");
    assert!(std::fs::read_to_string(picture).unwrap().contains("offered writes per second"));
}
