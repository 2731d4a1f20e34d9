//! `rsl bench` as a process.

use std::process::Command;

use serde_json::Value;

use crate::fixture::RSL;

/// Runs a short measurement with further options, and returns its output. The figures depend on the machine's
/// load, so the tests ask only for one answer. The measurement outlasts an election, and the timeout a stall.
fn overload(options: &[&str]) -> String {
    let short = "bench --overload 50 --capacity 20 --warm-up 0 --seconds 6 --timeout 60s";
    let output = Command::new(RSL).args(short.split(' ')).args(options).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn an_overload_is_listed_and_drawn() {
    let directory = tempfile::tempdir().unwrap();
    let picture = directory.path().join("overload.svg");
    let table = overload(&["--svg", picture.to_str().unwrap()]);
    let row = table.lines().find(|row| row.starts_with("| 10 ")).expect(&table);
    // The last column has the median latency of the answered writes, or `-` if there are none.
    let latency = row.trim_end_matches('|').rsplit('|').next().unwrap();
    assert!(latency.trim().parse::<u64>().is_ok(), "{table}");
    assert!(std::fs::read_to_string(picture).unwrap().contains("offered writes per second"));
}

#[test]
fn an_overload_is_printed_as_json() {
    let outcome: Value = serde_json::from_str(&overload(&["--json"])).unwrap();
    assert_eq!(outcome["offered_per_s"], 10.0);
    let answered = outcome["answered_per_s"].as_f64().unwrap();
    assert!(answered > 0.0 && answered <= 10.0, "{outcome}");
}
