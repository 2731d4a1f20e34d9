//! Runs tests over the golden data: recordings of what legacy replicas wrote and sent. They are not part of
//! the repository.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, ensure};
use libtest_mimic::{Arguments, Failed, Trial};

use crate::native::root;

/// Names the directory of the recordings. A relative path begins at the top of the repository.
pub const VARIABLE: &str = "RSL_GOLDEN_DIR";

/// What a run without the recordings says, once.
pub const LEFT_OUT: &str =
    "RSL_GOLDEN_DIR is not set, so nothing is compared with recordings of legacy replicas";

const PARTS: [&str; 8] = [
    "messages",
    "captures",
    "probes",
    "disk",
    "corruption",
    "codex_edges",
    "checksums.json",
    "malformed.jsonl",
];

/// A test over the directory of the recordings.
pub type Test = fn(&Path) -> Result<(), Failed>;

/// The directory of the recordings, or `None` if [`VARIABLE`] is unset or empty.
///
/// # Errors
/// When the variable names a directory that lacks a part of them.
pub fn dir() -> Result<Option<PathBuf>> {
    std::env::var_os(VARIABLE).filter(|dir| !dir.is_empty()).map(|dir| complete(root().join(dir))).transpose()
}

fn complete(dir: PathBuf) -> Result<PathBuf> {
    let missing: Vec<_> = PARTS.into_iter().filter(|part| !dir.join(part).exists()).collect();
    ensure!(missing.is_empty(), "{VARIABLE} names {}, which lacks {}", dir.display(), missing.join(", "));
    Ok(dir)
}

/// The name of a subject, and the function that makes its trials from the directory of the recordings.
pub type Subject = (&'static str, fn(&Path) -> Vec<Trial>);

/// The `main` of a test program whose trials need the recordings. Without them it has no trial.
pub fn run(arguments: &Arguments, subjects: &[Subject]) -> ExitCode {
    let failure = |why: String| Trial::test("the_recordings_are_there", || Err(why.into()));
    let mut all = Vec::new();
    match dir() {
        Ok(None) => {}
        Ok(Some(dir)) => {
            for &(name, trials_in) in subjects {
                let mut trials = trials_in(&dir);
                if trials.is_empty() {
                    trials.push(failure("no recording was found".to_owned()));
                }
                all.extend(trials.into_iter().map(|trial| trial.with_kind(name)));
            }
        }
        Err(error) => all.push(failure(error.to_string())),
    }
    libtest_mimic::run(arguments, all).exit_code()
}

/// A trial for each test, which gets this directory.
#[must_use]
pub fn trials(dir: &Path, tests: &[(&str, Test)]) -> Vec<Trial> {
    let trial = |&(name, test): &(&str, Test)| {
        let dir = dir.to_owned();
        Trial::test(name, move || test(&dir))
    };
    tests.iter().map(trial).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_part_of_the_recordings_is_named() {
        let dir = tempfile::tempdir().unwrap();
        PARTS[1..].iter().for_each(|part| std::fs::write(dir.path().join(part), "").unwrap());
        let error = complete(dir.path().to_owned()).unwrap_err().to_string();
        assert!(error.ends_with("which lacks messages"), "{error}");
        std::fs::create_dir(dir.path().join("messages")).unwrap();
        assert_eq!(complete(dir.path().to_owned()).unwrap(), dir.path());
    }
}
