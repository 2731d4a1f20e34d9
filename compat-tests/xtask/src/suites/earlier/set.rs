//! The processes of one set. It plays rounds of requests, and notes their answers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::native;
use compat_support::ports::{PortLease, lease, lease_exactly};

use super::member::{Member, Reply, TIMEOUT};
use super::releases::{Release, directory};
use super::services::{Builds, Checkpoints, Ports, Service};

/// Between two attempts of a request.
const PAUSE: Duration = Duration::from_millis(100);
/// The courses of a sample with fixed ports wait for each other.
const PORT_TIMEOUT: Duration = Duration::from_mins(30);
/// How often a set begins, if an election hides the outcome of a write each time.
const ATTEMPTS: u32 = 3;

/// A service, built against one library.
pub(super) struct Program {
    pub(super) library: Release,
    pub(super) command: Command,
}

impl Program {
    fn new_command(&self) -> Command {
        let mut command = Command::new(self.command.get_program());
        command.args(self.command.get_args());
        command.envs(self.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command
    }
}

/// A request and its answer.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    pub(super) stage: String,
    pub(super) request: String,
    pub(super) answer: String,
    /// The library of the member that has answered.
    pub(super) library: Release,
}

/// A correct set may lose its leader during a write. The later answers then cannot be compared.
#[derive(Debug)]
struct UnknownOutcome(String);

impl fmt::Display for UnknownOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a write has no known outcome: {}", self.0)
    }
}

/// Gives `course` an empty directory for its sets, and a new one after an [`UnknownOutcome`]. A failure
/// leaves the files.
pub(super) fn attempt<T>(course: impl Fn(&Path) -> Result<T>) -> Result<T> {
    let mut attempt = 1;
    loop {
        let files = tempfile::Builder::new().prefix("set-").tempdir_in(directory())?;
        match course(files.path()) {
            Ok(result) => return Ok(result),
            Err(error) if error.is::<UnknownOutcome>() && attempt < ATTEMPTS => {
                println!("a set begins again: {error:#}");
                attempt += 1;
            }
            Err(error) => return Err(error.context(format!("in {}", files.keep().display()))),
        }
    }
}

struct Running {
    member: Member,
    library: Release,
}

pub(super) struct Set<'a> {
    service: &'a Service,
    files: &'a Path,
    /// They end before their ports are given back.
    members: Vec<Running>,
    /// One for each member's replica, and then those for HTTP.
    leases: Vec<PortLease>,
    /// The build of the service with which members start.
    pub(super) build: u32,
    /// The `max_set_version` with which members start.
    pub(super) held_version: Option<u32>,
    /// The number of the next round.
    pub(super) round: usize,
    pub(super) exchanges: Vec<Exchange>,
}

impl<'a> Set<'a> {
    pub(super) fn new(service: &'a Service, files: &'a Path) -> Result<Set<'a>> {
        let leases = match service.ports {
            Ports::Leased => lease(2 * service.members)?,
            Ports::Fixed { pairs, .. } => {
                pairs.iter().map(|first| lease_exactly(*first, PORT_TIMEOUT)).collect::<Result<_, _>>()?
            }
        };
        Ok(Set {
            service,
            files,
            members: Vec::new(),
            leases,
            build: 1,
            held_version: None,
            round: 0,
            exchanges: Vec::new(),
        })
    }

    /// Starts all members for the first time. On loopback, the previous release needs no `rsl init`.
    pub(super) fn found(&mut self, program: &Program) -> Result<()> {
        if program.library == Release::Current && !self.service.is_ported {
            let directories = (0..self.service.members).map(|index| self.member_directory(index));
            native::run(Release::Current.tool().arg("init").args(directories))?;
        }
        self.start_all(program)
    }

    /// Kills the members that run, and starts all.
    pub(super) fn start_all(&mut self, program: &Program) -> Result<()> {
        self.members.clear();
        for index in 0..self.service.members {
            self.start(index, program)?;
        }
        Ok(())
    }

    /// Restarts one member after the other, with a round after each.
    pub(super) fn roll(&mut self, program: &Program, direction: &str) -> Result<()> {
        for index in 0..self.service.members {
            let stage = format!("{direction}, member {}", index + 1);
            self.members.remove(index).member.stop().with_context(|| stage.clone())?;
            self.start(index, program)?;
            // The version rises at some moment after the last start. It must not do so during the round,
            // whose answers would then differ from run to run.
            let is_last = index + 1 == self.service.members;
            if is_last && self.service.builds != Builds::One && self.held_version.is_none() {
                self.finish_upgrade(program.library).with_context(|| stage.clone())?;
                self.wait_for_version()?;
            }
            self.play_round(&stage)?;
        }
        Ok(())
    }

    /// All members have this library. The previous release finishes an upgrade by itself.
    fn finish_upgrade(&mut self, library: Release) -> Result<()> {
        if library == Release::Previous {
            return Ok(());
        }
        self.wait_until_level()?;
        native::run(library.tool().arg("finish-upgrade").arg(self.member_directory(0)))
    }

    /// Waits until the set has the version of its build.
    pub(super) fn wait_for_version(&mut self) -> Result<()> {
        let version = self.build.to_string();
        let deadline = Instant::now() + TIMEOUT;
        for index in 0..self.members.len() {
            while self.read(index, "version")? != version {
                pause_until(deadline, || format!("member {} does not get version {version}", index + 1))?;
            }
        }
        Ok(())
    }

    fn start(&mut self, index: usize, program: &Program) -> Result<()> {
        let http_port = match self.service.ports {
            Ports::Leased => self.leases[self.service.members + index].first(),
            Ports::Fixed { http, .. } => http.get(index).copied().unwrap_or_default(),
        };
        let mut command = program.new_command();
        command.args(self.service.arguments(index, self.build, &self.ports(), http_port));
        command.args(self.held_version.map(|version| format!("max_set_version={version}")));
        command.envs(self.service.variables());
        let member = Member::start(command, &self.files_of(index), self.service.interface, http_port)?;
        self.members.insert(index, Running { member, library: program.library });
        Ok(())
    }

    /// The ports of the members' replicas.
    pub(super) fn ports(&self) -> Vec<u16> {
        self.leases[..self.service.members].iter().map(PortLease::first).collect()
    }

    /// The working directory of a member.
    pub(super) fn files_of(&self, index: usize) -> PathBuf {
        self.files.join((index + 1).to_string())
    }

    fn member_directory(&self, index: usize) -> PathBuf {
        self.files_of(index).join(self.service.data).join((index + 1).to_string())
    }

    /// The writes of the next round go to the members in turn. Then every member answers the reads.
    pub(super) fn play_round(&mut self, stage: &str) -> Result<()> {
        let writes = (self.service.writes)(self.round);
        self.wait_until_level().with_context(|| stage.to_owned())?;
        for (number, request) in writes.iter().enumerate() {
            let (index, answer) =
                self.write(self.round + number, request).with_context(|| stage.to_owned())?;
            self.note(stage, index, request, &answer);
        }
        self.wait_until_level().with_context(|| stage.to_owned())?;
        for index in 0..self.members.len() {
            for request in self.service.reads {
                let answer = self.read(index, request).with_context(|| stage.to_owned())?;
                self.note(stage, index, request, &answer);
            }
        }
        self.round += 1;
        Ok(())
    }

    fn note(&mut self, stage: &str, index: usize, request: &str, answer: &str) {
        self.exchanges.push(Exchange {
            stage: stage.to_owned(),
            request: request.to_owned(),
            answer: (self.service.comparable)(answer),
            library: self.members[index].library,
        });
    }

    /// Offers a write to one member after the other, because only the primary of a ported service takes it.
    /// Returns the index of the member that has answered, and the answer.
    fn write(&mut self, mut turn: usize, request: &str) -> Result<(usize, String)> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let index = turn % self.members.len();
            match self.ask(index, request)? {
                Reply::Answer(answer) => return Ok((index, answer)),
                Reply::Unknown(why) => bail!(UnknownOutcome(format!("`{request}`: {why}"))),
                Reply::Refused(why) => pause_until(deadline, || format!("`{request}` is refused: {why}"))?,
            }
            turn += 1;
        }
    }

    /// Repeats a request that changes nothing, until this member answers it.
    fn read(&mut self, index: usize, request: &str) -> Result<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.ask(index, request)? {
                Reply::Answer(answer) => return Ok(answer),
                Reply::Refused(why) | Reply::Unknown(why) => {
                    pause_until(deadline, || format!("member {} fails `{request}`: {why}", index + 1))?;
                }
            }
        }
    }

    fn ask(&mut self, index: usize, request: &str) -> Result<Reply> {
        self.members[index]
            .member
            .ask(request)
            .with_context(|| format!("`{request}` at member {}", index + 1))
    }

    /// Waits until all members serve, and give the same answer to the probe.
    fn wait_until_level(&mut self) -> Result<()> {
        let Some(probe) = self.service.probe else { return Ok(()) };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let answers: BTreeSet<String> =
                (0..self.members.len()).map(|index| self.read(index, probe)).collect::<Result<_>>()?;
            if answers.len() == 1 {
                return Ok(());
            }
            pause_until(deadline, || format!("the members answer `{probe}` with {answers:?}"))?;
        }
    }

    /// Plays a round, and waits until every member has a checkpoint that it did not have before.
    pub(super) fn play_round_and_checkpoint(&mut self, stage: &str) -> Result<()> {
        let before: Vec<_> = (0..self.members.len())
            .map(|index| newest_checkpoint(&self.files_of(index)))
            .collect::<Result<_>>()?;
        self.play_round(stage)?;
        match self.service.checkpoints {
            Checkpoints::Never => return Ok(()),
            Checkpoints::ByTimer => {}
            Checkpoints::OnRequest => drop(self.write(0, "checkpoint").with_context(|| stage.to_owned())?),
        }
        let deadline = Instant::now() + TIMEOUT;
        for (index, before) in before.into_iter().enumerate() {
            while newest_checkpoint(&self.files_of(index))? <= before {
                pause_until(deadline, || format!("{stage}: member {} gets no checkpoint", index + 1))?;
            }
        }
        Ok(())
    }
}

/// Pauses before the next attempt, or fails if the deadline is over.
fn pause_until(deadline: Instant, failure: impl FnOnce() -> String) -> Result<()> {
    ensure!(Instant::now() < deadline, failure());
    thread::sleep(PAUSE);
    Ok(())
}

/// The highest decree of a checkpoint below this directory. That of a new set, which holds no request, is 0.
fn newest_checkpoint(directory: &Path) -> Result<u64> {
    let mut newest = 0;
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir() {
            newest = newest.max(newest_checkpoint(&path)?);
        } else if let Some(Ok(decree)) = name.strip_suffix(".codex").map(str::parse) {
            newest = newest.max(decree);
        }
    }
    Ok(newest)
}
