//! Compares the documented API of `rsl-core` with that of the previous release, by `cargo-semver-checks`.

use std::fs;

use anyhow::{Result, ensure};
use compat_support::native::root;

use super::releases::{PREVIOUS_COMMIT, Release};
use crate::base::prerequisites;
use crate::base::steps::Outcome;

/// Fails at a break, unless the major version has risen. Then it fails only at a missing type that the
/// changelog does not name. It lists the other breaks, and has no verdict on them.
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
        let unlisted = unlisted_types(&text, &fs::read_to_string(root().join("CHANGELOG.md"))?);
        ensure!(unlisted.is_empty(), "these types are gone, and CHANGELOG.md has no step: {unlisted:?}");
        println!("a major release may have these breaks, if CHANGELOG.md has the step for each");
        return Ok(Outcome::skipped());
    }
    Ok(Outcome::check(output.status.success()))
}

/// The types that the tool's report misses, and that the newest section of the changelog does not name.
fn unlisted_types<'a>(report: &'a str, changelog: &str) -> Vec<&'a str> {
    let newest = changelog.split("\n## ").nth(1).unwrap_or_default();
    // Every second part is code, in backticks.
    let code = newest.split('`').skip(1).step_by(2);
    let names: Vec<_> = code.flat_map(|code| code.split(|c: char| !c.is_alphanumeric())).collect();
    let missing = report.lines().filter_map(|line| {
        let (kind, path) = line.trim().split_once(", previously in file")?.0.split_once(' ')?;
        ["enum", "struct", "trait", "union"].contains(&kind).then_some(path)
    });
    missing.filter(|path| !names.contains(&path.rsplit("::").next().unwrap_or(path))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_type_needs_a_step_in_the_newest_release() {
        let report = "Failed in:
  struct rsl_core::replica::Named, previously in file src/a.rs:1
  struct rsl_core::replica::Name, previously in file src/a.rs:2
  enum rsl_core::replica::Earlier, previously in file src/a.rs:3
  variant Error::Gone, previously in file src/a.rs:4";
        let changelog = "# Changelog\n## 3.0.0\nName no `replica::Named`.\n## 2.0.0\n`Earlier` is new.";
        assert_eq!(
            unlisted_types(report, changelog),
            ["rsl_core::replica::Name", "rsl_core::replica::Earlier"]
        );
    }
}
