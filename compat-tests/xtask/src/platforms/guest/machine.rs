//! A virtual machine that runs a part of `cargo xtask guest`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::guest::Role;
use compat_support::native;

use crate::base::cargo::built_binary;
use crate::base::sources::root;

/// Builds what runs in the machines.
fn program_inside() -> Result<PathBuf> {
    native::run(native::cargo().args(["build", "--quiet", "--bin", "in_guest"]).args(native::AS_FOR_TESTS))?;
    Ok(built_binary("debug", "in_guest"))
}

/// A copy of a program that an emulated machine can load quickly.
pub(super) fn without_symbols(program: &Path) -> Result<PathBuf> {
    let copy = built_binary("guest", &program.file_name().context("a program")?.to_string_lossy());
    fs::create_dir_all(copy.parent().context("a folder")?)?;
    let status = Command::new("strip").arg("-o").arg(&copy).arg(program).status().context("strip")?;
    ensure!(status.success(), "{} cannot be made smaller", program.display());
    Ok(copy)
}

/// Builds the library that stands for the removal of an RDMA card. Returns the variable that loads it.
fn preload_removed_card() -> Result<String> {
    let library = built_binary("guest", "removed_card.so");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(root().join("compat-tests/c/removed_card.c"));
    ensure!(compiler.status().context("cc")?.success(), "{} cannot be built", library.display());
    Ok(format!("LD_PRELOAD={}", library.display()))
}

/// A running machine. Dropped, it loses its power.
pub(super) struct Guest {
    name: &'static str,
    machine: Child,
    lines: Receiver<String>,
    /// For errors.
    last: Vec<String>,
}

impl Guest {
    /// Boots a machine, in the network of both at place `network`, and runs a part there.
    pub(super) fn start(name: &'static str, network: Option<u8>, role: &Role) -> Result<Guest> {
        let mut command = Command::new(root().join("compat-tests/toolchain/guest.sh"));
        command
            .args([name, "env", "RSL_LOG=info,rsl_core_net=debug"])
            .args(matches!(role, Role::Removal { .. }).then(preload_removed_card).transpose()?)
            .arg(without_symbols(&program_inside()?)?)
            .args(role.arguments());
        command.env("GUEST_NETWORK", network.map(|place| place.to_string()).unwrap_or_default());
        let mut machine = command.stdout(Stdio::piped()).spawn().context("starting the virtual machine")?;
        let output = BufReader::new(machine.stdout.take().context("its output")?);
        let (send, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in output.split(b'\n').map_while(Result::ok) {
                // The firmware leaves the beginning of a line.
                let line = String::from_utf8_lossy(&line);
                let line = line.rsplit('\u{1b}').next().unwrap_or_default().trim_end();
                if send.send(line.trim_start_matches("[2J").to_owned()).is_err() {
                    return;
                }
            }
        });
        Ok(Guest { name, machine, lines, last: Vec::new() })
    }

    /// The rest of the next line that begins with these words.
    pub(super) fn line(&mut self, words: &str, patience: Duration) -> Result<String> {
        let end = Instant::now() + patience;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) if line.starts_with(words) => return Ok(line),
                Ok(line) => self.last.push(line),
                Err(error) => {
                    let last = self.last.split_off(self.last.len().saturating_sub(40)).join("\n");
                    bail!("machine {}: no line {words} ({error}); its last lines:\n{last}", self.name);
                }
            }
        }
    }

    /// The number in the next line that begins with this word.
    pub(super) fn number(&mut self, word: &str, patience: Duration) -> Result<u64> {
        let line = self.line(word, patience)?;
        line[word.len()..].trim().parse().with_context(|| line.clone())
    }

    /// The last such number within this time.
    pub(super) fn watch(&mut self, word: &str, time: Duration) -> Result<Option<u64>> {
        let end = Instant::now() + time;
        let mut last = None;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    if let Some(number) = line.strip_prefix(word) {
                        last = Some(number.trim().parse()?);
                    }
                }
                Err(RecvTimeoutError::Timeout) => return Ok(last),
                Err(error) => bail!("machine {}: {error}", self.name),
            }
        }
    }

    /// Everything that it has printed since the last line that was asked for.
    pub(super) fn rest(&mut self) -> String {
        self.lines.try_iter().collect::<Vec<String>>().join("\n")
    }

    /// The machine ends at once.
    pub(super) fn take_power(mut self) {
        self.end();
    }

    fn end(&mut self) {
        if self.machine.kill().is_ok() {
            // Nobody else waits for it.
            let _ = self.machine.wait();
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.end();
    }
}
