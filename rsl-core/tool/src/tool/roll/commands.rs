//! The operator of `rsl roll`: the goal from the command line, and the commands that a shell runs.

use std::io;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::course::{Begun, Operator};
use super::lock::Lock;
use super::view::Member;
use crate::common::output;

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// When a member is done. It must meet every part that is given.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "The goal (by default, the release of this tool)")]
pub(super) struct Goal {
    /// A member is done when it runs this release of the library, such as 3.0.0, or `legacy`.
    #[arg(long, value_name = "RELEASE", value_parser = release)]
    release: Option<String>,
    /// A member is done when it runs this version of your service. A witness has none, and counts as done.
    #[arg(long, value_name = "N")]
    service_version: Option<u32>,
    /// A member is done when this command exits with 0, and not done when it exits with 1. It gets the same
    /// variables as --run, and should examine the running process.
    #[arg(long, value_name = "COMMAND", value_parser = command)]
    done: Option<String>,
}

fn release(text: &str) -> Result<String, String> {
    let text = text.trim().to_lowercase();
    let numbers: Vec<&str> = text.split('.').collect();
    let is_number = numbers.len() == 3 && numbers.iter().all(|number| number.parse::<u32>().is_ok());
    if is_number || text == "legacy" {
        Ok(text)
    } else {
        Err("expected is `legacy`, or a release such as 3.0.0".to_owned())
    }
}

/// An unset shell variable gives an empty command, which would succeed.
pub(super) fn command(text: &str) -> Result<String, String> {
    if text.trim().is_empty() { Err("it is empty".to_owned()) } else { Ok(text.to_owned()) }
}

impl Goal {
    fn release(&self) -> Option<&str> {
        let has_other_goal = self.service_version.is_some() || self.done.is_some();
        self.release.as_deref().or((!has_other_goal).then_some(env!("CARGO_PKG_VERSION")))
    }

    pub(super) fn text(&self) -> String {
        let parts = [
            self.release().map(|release| format!("release {release}")),
            self.service_version.map(|version| format!("service version {version}")),
            self.done.as_ref().map(|_| "the check of --done".to_owned()),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" and ")
    }
}

pub(super) struct Commands<'a> {
    pub(super) goal: &'a Goal,
    pub(super) run: &'a str,
    pub(super) timeout: Duration,
    /// `None` once it is left to a command that hangs.
    pub(super) lock: Option<Lock>,
    pub(super) shows_progress: bool,
}

impl Operator for Commands<'_> {
    fn is_done(&mut self, member: &Member) -> Result<bool, String> {
        let id = &member.id;
        let program = member.program.as_ref();
        if let Some(wanted) = self.goal.release()
            && program.is_none_or(|program| program.release.split(' ').next() != Some(wanted))
        {
            return Ok(false);
        }
        if let Some(wanted) = self.goal.service_version.filter(|_| !member.is_witness) {
            let version = program.and_then(|program| program.service_version);
            if version.is_none() && member.fault.is_none() {
                return Err(format!("member {id} is a ported service, which has no version: use --done"));
            }
            if version != Some(wanted) {
                return Ok(false);
            }
        }

        let Some(line) = &self.goal.done else { return Ok(true) };
        let failed = |why| format!("--done for member {id}: {why}");
        let mut child = start(line, member, Stdio::null()).map_err(failed)?;
        let Some(status) = wait(&mut child, self.timeout).map_err(failed)? else {
            // It may have ended this very moment.
            let _ = child.kill();
            return Err(failed("it does not end".to_owned()));
        };
        match status.code() {
            Some(0) => Ok(true),
            Some(1) => Ok(false),
            _ => Err(failed(format!("it has ended with {status}, and only 0 and 1 are answers"))),
        }
    }

    fn restart(&mut self, member: &Member) -> Result<(), String> {
        let failed = |why| format!("the command for member {}: {why}", member.id);
        let lock = self.lock.as_ref().ok_or("only a roll that holds the lock restarts a member")?;
        lock.record(Some(&Begun::of(member)))?;
        let input = lock.share().map_err(|error| failed(error.to_string()))?;
        let mut child = start(self.run, member, input).map_err(failed)?;
        match wait(&mut child, self.timeout).map_err(failed)? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(failed(format!("it has ended with {status}"))),
            None => {
                // Killing it could leave the member half replaced.
                self.lock = None;
                let (time, process) = (humantime::format_duration(self.timeout), child.id());
                Err(failed(format!("it still runs after {time}, as process {process}, and keeps the lock")))
            }
        }
    }

    fn pause(&mut self, time: Duration) -> Result<(), String> {
        std::thread::sleep(time);
        Ok(())
    }

    fn report(&mut self, line: &str) {
        if self.shows_progress {
            output::print_error(line);
        }
    }
}

/// Whether a shell would leave this text alone. Ids and hosts come from the network, and `ssh` and `cmd`
/// interpret even the value of a variable.
fn is_plain(text: &str) -> bool {
    !text.starts_with('-') && text.chars().all(|letter| letter.is_alphanumeric() || "-_.:+@".contains(letter))
}

fn start(line: &str, member: &Member, input: Stdio) -> Result<Child, String> {
    let mut command = shell(line);
    for (name, value) in [("MEMBER_ID", member.id.trim()), ("MEMBER_HOST", &member.host)] {
        if !is_plain(value) {
            return Err(format!("{name} would be {value:?}, which a shell might interpret"));
        }
        command.env(name, value);
    }
    // Standard output is for the result.
    command.stdin(input).stdout(io::stderr()).spawn().map_err(|error| format!("no shell starts: {error}"))
}

#[cfg(unix)]
fn shell(line: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]);
    shell
}

#[cfg(windows)]
fn shell(line: &str) -> Command {
    let mut shell = Command::new("cmd");
    // With /S, cmd removes the outer quotes and no others.
    std::os::windows::process::CommandExt::raw_arg(&mut shell, format!("/D /S /C \"{line}\""));
    shell
}

/// `None` if the process still runs after `limit`.
fn wait(child: &mut Child, limit: Duration) -> Result<Option<ExitStatus>, String> {
    let began = Instant::now();
    loop {
        let status = child.try_wait().map_err(|error| error.to_string())?;
        if status.is_some() || began.elapsed() >= limit {
            return Ok(status);
        }
        std::thread::sleep(EXIT_POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_gets_only_plain_ids_and_hosts() {
        for text in ["1", "store-0.store", "fe80::1", "Zürich_2"] {
            assert!(is_plain(text), "{text}");
        }
        for text in ["1;id", "$(id)", "a&b", "%PATH%", "a b", "-oProxyCommand", "a\nb", "'"] {
            let member = Member { id: text.to_owned(), ..Member::default() };
            assert!(start("exit 0", &member, Stdio::null()).unwrap_err().starts_with("MEMBER_ID"), "{text}");
        }
    }
}
