//! Finds the commit that is being built, so that an operator can tell which repairs a member has.

use std::path::Path;
use std::process::Command;

const DIGITS: usize = 8;

/// What git says, if it runs and knows the checkout.
fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// The commit that Cargo has recorded in a packaged crate.
fn of_package() -> Option<String> {
    let text = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(text.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn of_checkout() -> Option<String> {
    // Other profiles get no commit, or each new commit would recompile the library and all its tests.
    if std::env::var("PROFILE").ok()? != "release" {
        return None;
    }
    // A copy inside another repository must not take that one's commit.
    git(&["rev-parse", "--show-prefix"]).filter(|prefix| prefix == "rsl-core/")?;
    // The reflog changes whenever HEAD moves. Watch it only if it exists, or Cargo would rebuild every time.
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|path| Path::new(path).exists());
    moves.into_iter().for_each(|path| println!("cargo::rerun-if-changed={path}"));
    git(&["rev-parse", "HEAD"])
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = of_package().or_else(of_checkout);
    let commit = commit.as_deref().and_then(|commit| commit.get(..DIGITS)).unwrap_or("unknown");
    println!("cargo::rustc-env=BUILT_COMMIT={commit}");
}
