//! The programs that `cargo xtask test` needs besides Rust, and their installation.

use std::ffi::OsStr;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::managed::Sdk;
use compat_support::{consent, native};

use crate::base::cargo::cargo;
use crate::base::sources::root;
use crate::base::steps::{Outcome, Steps};

/// A program, and the packages of Debian and Ubuntu that bring it.
pub(crate) type Need = (&'static str, &'static str);

/// clang also brings libclang, with which the RDMA crate generates its bindings.
pub(crate) const CLANG: Need = ("clang++-19", "clang-19");
pub(crate) const MINGW: Need = ("x86_64-w64-mingw32-g++-posix", "g++-mingw-w64-x86-64-posix");
pub(crate) const VALGRIND: Need = ("valgrind", "valgrind libc6-dbg");
pub(crate) const CMAKE: [Need; 2] = [("cmake", "cmake"), ("make", "make")];

/// Everything that a step or a test of `cargo xtask test` starts, except what every Debian has (`sh`, `bash`,
/// `sed`, `ldd`, coreutils).
const FOR_TESTS: &[Need] = &[
    ("cc", "gcc libc6-dev"),
    ("c++", "g++"),
    ("nm", "binutils"),
    CLANG,
    MINGW,
    CMAKE[0],
    CMAKE[1],
    ("pkg-config", "pkg-config"),
    ("openssl", "openssl"),
    ("protoc", "protobuf-compiler libprotobuf-dev"),
    ("kill", "procps"),
    ("curl", "curl"),
    ("mcs", "mono-mcs"),
    ("mono", "mono-runtime"),
    // Stands for the reference assemblies of .NET Framework, which are in the same package.
    ("sn", "mono-devel"),
];

static SDK: LazyLock<Result<Sdk>> = LazyLock::new(Sdk::get);

/// Installs what `cargo xtask test` needs. Cargo checks Rust itself (`rust-version`). Before a run of all
/// steps this includes the .NET SDK, so that no question waits in the middle of the run.
pub(crate) fn for_tests(runs_all: bool) -> Result<()> {
    install(FOR_TESTS)?;
    if runs_all {
        LazyLock::force(&SDK);
    }
    rust_components()
}

/// Runs a step of `cargo xtask test` that needs the .NET SDK, which is installed for the first such step.
/// Where none can be had the step is skipped, and the summary says what to install.
pub(crate) fn with_dotnet(steps: &mut Steps, name: &str, step: impl FnOnce(&Sdk) -> Result<Outcome>) {
    if steps.includes(name) {
        match &*SDK {
            Ok(sdk) => steps.run(name, || step(sdk)),
            Err(error) => steps.skip(name, &format!("{error:#}")),
        }
    }
}

/// Installs the programs that are missing. Where it may not or cannot, the error names the line to type.
pub(crate) fn install(needs: &[Need]) -> Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    install_with(needs, &path, consent::to_install)
}

/// `path` is where programs are looked for, the package manager too.
fn install_with(needs: &[Need], path: &OsStr, is_allowed: fn(&str) -> bool) -> Result<()> {
    let absent = missing(needs, path);
    if absent.is_empty() {
        return Ok(());
    }
    let programs = absent.iter().map(|(program, _)| *program).collect::<Vec<_>>().join(", ");
    let packages = absent.iter().map(|(_, packages)| *packages).collect::<Vec<_>>().join(" ");
    let line = format!("apt-get update && apt-get install -y --no-install-recommends {packages}");
    let advice = |why: &str| format!("missing: {programs}. {why}:\n    {line}\n");
    if !is_program("apt-get", path) {
        bail!(advice("Install them with the package manager of this system. On Debian and Ubuntu it is"));
    }
    let Some(as_root) = way_to_root(path) else {
        bail!(advice("This user may not install packages. Type as root"));
    };
    ensure!(
        is_allowed(&format!("{packages} with apt-get")),
        advice("The installation was declined. Type as root")
    );
    println!("installing {packages}");
    let apt_get = |arguments: &str| {
        let words = format!(
            "{as_root} env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=500 {arguments}"
        );
        succeeds(command(&words, path).stdout(Stdio::null()))
    };
    // One unreachable source fails the update, although the others may have the packages. The installation
    // decides.
    apt_get("update");
    ensure!(
        apt_get(&format!("install -y --no-install-recommends {packages}")),
        advice("The installation failed. Type as root")
    );
    match missing(needs, path).first() {
        Some((program, packages)) => bail!("{packages} is installed, but {program} is not in PATH"),
        None => Ok(()),
    }
}

fn missing(needs: &[Need], path: &OsStr) -> Vec<Need> {
    needs.iter().copied().filter(|(program, _)| !is_program(program, path)).collect()
}

fn is_program(name: &str, path: &OsStr) -> bool {
    std::env::split_paths(path).any(|directory| directory.join(name).is_file())
}

/// The words in front of a command that run it as root, if that needs no password.
fn way_to_root(path: &OsStr) -> Option<&'static str> {
    if command("id -u", path).output().is_ok_and(|output| output.stdout == b"0\n") {
        return Some("");
    }
    succeeds(command("sudo -n true", path).stderr(Stdio::null())).then_some("sudo -n")
}

fn command(words: &str, path: &OsStr) -> Command {
    let mut words = words.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).env("PATH", path).stdin(Stdio::null());
    command
}

fn succeeds(command: &mut Command) -> bool {
    command.status().is_ok_and(|status| status.success())
}

/// The checker of Prometheus' rules. If it is missing, it is unpacked from Debian's package into the target
/// directory, because an installation of that package would start the server.
pub(crate) fn promtool() -> Result<Command> {
    let path = &std::env::var_os("PATH").unwrap_or_default();
    if is_program("promtool", path) {
        return Ok(Command::new("promtool"));
    }
    let place = native::target().join("promtool");
    let program = place.join("usr/bin/promtool");
    if program.is_file() {
        return Ok(Command::new(program));
    }

    let advice = "missing: promtool. Install the package `promtool` or `prometheus` of this system";
    ensure!(is_program("apt-get", path) && consent::to_install("promtool with apt-get"), advice);
    println!("unpacking promtool");
    if let Some(as_root) = way_to_root(path) {
        succeeds(&mut command(&format!("{as_root} apt-get -qq update"), path));
    }
    std::fs::create_dir_all(native::target())?;
    let stage = tempfile::tempdir_in(native::target())?;
    let download = |package| {
        let mut apt_get = command(&format!("apt-get -qq download {package}"), path);
        succeeds(apt_get.current_dir(&stage).stderr(Stdio::null()))
    };
    // From Debian 13 on, the tool has a package of its own.
    ensure!(download("promtool") || download("prometheus"), advice);
    let package = std::fs::read_dir(&stage)?.next().context(advice)??.path();
    let files = stage.path().join("files");
    ensure!(succeeds(command("dpkg-deb --extract", path).arg(package).arg(&files)), advice);
    std::fs::rename(files, place)?;
    Ok(Command::new(program))
}

/// Adds rustfmt and clippy, which the minimal profile of rustup leaves out.
fn rust_components() -> Result<()> {
    for (tool, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        if cargo().args([tool, "--version"]).output().is_ok_and(|output| output.status.success()) {
            continue;
        }
        let advice = || format!("missing: {component}. Type:\n    rustup component add {component}\n");
        ensure!(consent::to_install(&format!("{component} with rustup")), advice());
        println!("installing {component}");
        let mut rustup = Command::new("rustup");
        let added = rustup.args(["component", "add", component]).current_dir(root()).status();
        ensure!(added.with_context(advice)?.success(), advice());
    }
    Ok(())
}

/// The command `cargo NAME` of the crate `cargo-NAME`. If it is missing, this version is compiled and
/// installed first.
pub(crate) fn cargo_tool(name: &str, version: &str) -> Result<Command> {
    let mut tool = cargo();
    tool.arg(name);
    if !succeeds(cargo().args([name, "--version"]).stdout(Stdio::null()).stderr(Stdio::null())) {
        let package = format!("cargo-{name}@{version}");
        let advice = || format!("missing: cargo-{name}. Type:\n    cargo install --locked {package}\n");
        ensure!(consent::to_install(&format!("{package} with cargo")), advice());
        println!("installing {package}");
        ensure!(succeeds(cargo().args(["install", "--quiet", "--locked", &package])), advice());
    }
    Ok(tool)
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    const NEEDS: [Need; 3] = [("there", "a"), ("absent", "b b-dev"), ("also-absent", "c")];
    const LINE: &str = "\n    apt-get update && apt-get install -y --no-install-recommends b b-dev c\n";
    /// An `apt-get` that installs both programs if it is asked for their packages.
    const APT_GET: &str = r#"case "$*" in *" install "*" b b-dev c") : >"$PATH/absent"; : >"$PATH/also-absent";; *) exit 1;; esac"#;

    /// Installs on a machine whose only programs are these scripts.
    fn install_on(scripts: &[(&str, &str)]) -> Result<()> {
        ask_and_install_on(scripts, |_| true)
    }

    fn ask_and_install_on(scripts: &[(&str, &str)], is_allowed: fn(&str) -> bool) -> Result<()> {
        let machine = tempfile::tempdir().unwrap();
        symlink("/usr/bin/env", machine.path().join("env")).unwrap();
        for (name, script) in [&[("there", "")], scripts].concat() {
            // A child writes the file: one that this process has open for writing cannot be executed while
            // another test forks.
            let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$2" && chmod +x "$2""#;
            let file = machine.path().join(name);
            assert!(succeeds(Command::new("sh").args(["-c", write, "sh", script]).arg(file)));
        }
        install_with(&NEEDS, machine.path().as_os_str(), is_allowed)?;
        assert!(fs::exists(machine.path().join("absent")).unwrap());
        Ok(())
    }

    #[test]
    fn missing_programs_are_installed_by_root_or_through_sudo() {
        install_on(&[("absent", ""), ("also-absent", "")]).unwrap();
        install_on(&[("id", "echo 0"), ("apt-get", APT_GET)]).unwrap();
        let sudo = r#"shift; [ "$1" = true ] || "$@""#;
        install_on(&[("id", "echo 1000"), ("sudo", sudo), ("apt-get", APT_GET)]).unwrap();
    }

    #[test]
    fn who_cannot_install_is_told_the_line() {
        for (scripts, why) in [
            (&[("id", "echo 1000"), ("apt-get", APT_GET)][..], "may not install"),
            (&[("id", "echo 1000"), ("sudo", "exit 1"), ("apt-get", APT_GET)], "may not install"),
            (&[("id", "echo 0")], "package manager of this system"),
            (&[("id", "echo 0"), ("apt-get", "exit 100")], "installation failed"),
        ] {
            let error = install_on(scripts).unwrap_err().to_string();
            assert!(error.starts_with("missing: absent, also-absent."), "{error}");
            assert!(error.contains(why) && error.ends_with(LINE), "{error}");
        }
    }

    #[test]
    fn the_user_is_asked_for_missing_programs_only_and_may_decline() {
        ask_and_install_on(&[("absent", ""), ("also-absent", "")], |what| panic!("it asks for {what}"))
            .unwrap();
        let declines = |what: &str| what != "b b-dev c with apt-get";
        let error =
            ask_and_install_on(&[("id", "echo 0"), ("apt-get", APT_GET)], declines).unwrap_err().to_string();
        assert!(error.contains("declined") && error.ends_with(LINE), "{error}");
    }

    #[test]
    fn an_installation_without_the_program_fails() {
        let error = install_on(&[("id", "echo 0"), ("apt-get", "exit 0")]).unwrap_err();
        assert_eq!(error.to_string(), "b b-dev is installed, but absent is not in PATH");
    }
}
