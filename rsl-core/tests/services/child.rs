//! Gives a test a process of its own.

#![cfg(feature = "testing")]

use std::process::Command;

/// Runs `body` in a child process with these variables. Returns the child's standard error, and `None` in the
/// child itself.
pub(crate) fn in_child(variables: &[(&str, &str)], body: impl Future<Output = ()>) -> Option<String> {
    const IS_CHILD: &str = "RSL_TEST_IS_CHILD";
    if std::env::var_os(IS_CHILD).is_some() {
        tokio::runtime::Runtime::new().unwrap().block_on(body);
        return None;
    }
    let name = std::thread::current().name().unwrap().to_owned();
    // A program for another processor starts only through its emulator.
    let runner = std::env::var("RSL_TEST_RUNNER").unwrap_or_default();
    let mut words = runner.split_whitespace().map(Into::into).chain([std::env::current_exe().unwrap()]);
    let mut child = Command::new(words.next().unwrap());
    child.args(words).args(["--exact", &name]).env(IS_CHILD, "1").envs(variables.iter().copied());
    let output = child.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    Some(String::from_utf8(output.stderr).unwrap())
}
