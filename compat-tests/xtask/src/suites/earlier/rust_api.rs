//! Compares the documented API of `rsl-core` with that of 1.5.0, by `cargo-semver-checks`.

use anyhow::Result;

use super::releases::{PREVIOUS_COMMIT, Release};
use crate::base::prerequisites;
use crate::base::steps::Outcome;

/// Fails at a break, unless the major version has risen. Then it lists the breaks, and has no verdict.
pub(crate) fn compare_rust_api() -> Result<Outcome> {
    let mut check = prerequisites::cargo_tool("semver-checks", "0.52.0")?;
    // The feature `sim` is outside of the promise in docs/GUARANTEES.md. For a major release, the tool would
    // look for nothing.
    check.args(["--package", "rsl-core", "--default-features", "--release-type", "minor"]);
    let output = check.args(["--color", "never", "--baseline-rev", PREVIOUS_COMMIT]).output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    print!("{text}");
    let may_break = !Release::Previous.to_string().starts_with(concat!(env!("CARGO_PKG_VERSION_MAJOR"), "."));
    if may_break && text.contains("requires new major version") {
        println!("a major release may have these breaks, if CHANGELOG.md has the step for each");
        return Ok(Outcome::skipped());
    }
    Ok(Outcome::check(output.status.success()))
}
