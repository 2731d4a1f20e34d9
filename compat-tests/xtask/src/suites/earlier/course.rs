//! Takes a set of processes through a checkpoint, a restart, and a rolling upgrade and back, and notes its
//! answers. A service with several builds is rolled out build by build before the way back.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::ports::{PortLease, lease, lease_exactly};

use super::member::{Member, Reply, TIMEOUT};
use super::releases::{Release, directory};
use super::services::{Checkpoints, Ports, Service};

/// Between two attempts of a request.
const PAUSE: Duration = Duration::from_millis(100);
/// The courses of a sample with fixed ports wait for each other.
const PORT_TIMEOUT: Duration = Duration::from_mins(30);
/// How often a course begins, if an election hides the outcome of a write each time.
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
    /// The build of the service at that member.
    pub(super) build: u32,
}

/// A correct set may lose its leader during a write. The later answers then cannot be compared.
#[derive(Debug)]
struct UnknownOutcome(String);

impl fmt::Display for UnknownOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a write has no known outcome: {}", self.0)
    }
}

/// Runs a set that begins with the program `old`, is upgraded to `new`, and goes back. A failure leaves the
/// members' files.
pub(super) fn run(service: &Service, old: &Program, new: &Program) -> Result<Vec<Exchange>> {
    let mut attempt = 1;
    loop {
        let files = tempfile::Builder::new().prefix("set-").tempdir_in(directory())?;
        let result = Set::new(service, files.path()).and_then(|set| set.run(old, new));
        match result {
            Ok(exchanges) => return Ok(exchanges),
            Err(error) if error.is::<UnknownOutcome>() && attempt < ATTEMPTS => {
                println!("a set begins again: {error:#}");
                attempt += 1;
            }
            Err(error) => {
                let course = format!("from {} to {} and back", old.library.name, new.library.name);
                return Err(error.context(format!("{course}, in {}", files.keep().display())));
            }
        }
    }
}

struct Running {
    member: Member,
    library: Release,
    build: u32,
}

struct Set<'a> {
    service: &'a Service,
    files: &'a Path,
    /// They end before their ports are given back.
    members: Vec<Running>,
    /// One for each member's replica, and then those for HTTP.
    leases: Vec<PortLease>,
    /// The build of the service with which members start.
    build: u32,
    round: usize,
    exchanges: Vec<Exchange>,
}

impl<'a> Set<'a> {
    fn new(service: &'a Service, files: &'a Path) -> Result<Set<'a>> {
        let leases = match service.ports {
            Ports::Leased => lease(2 * service.members)?,
            Ports::Fixed { pairs, .. } => {
                pairs.iter().map(|first| lease_exactly(*first, PORT_TIMEOUT)).collect::<Result<_, _>>()?
            }
        };
        Ok(Set { service, files, members: Vec::new(), leases, build: 1, round: 0, exchanges: Vec::new() })
    }

    fn run(mut self, old: &Program, new: &Program) -> Result<Vec<Exchange>> {
        self.start_all(old)?;
        self.play_round_and_checkpoint("at the start")?;
        self.play_round("after the checkpoint")?;

        self.members.clear();
        self.start_all(old)?;
        self.play_round("after a crash of all members")?;

        self.roll(new, "upgrade")?;
        self.roll_out_builds(new)?;
        // The way back must load what the new library has saved.
        self.play_round_and_checkpoint("after the upgrade")?;
        self.roll(old, "way back")?;
        Ok(self.exchanges)
    }

    fn start_all(&mut self, program: &Program) -> Result<()> {
        for index in 0..self.service.members {
            self.start(index, program)?;
        }
        Ok(())
    }

    fn roll(&mut self, program: &Program, direction: &str) -> Result<()> {
        for index in 0..self.service.members {
            let stage = format!("{direction}, member {}", index + 1);
            self.members.remove(index).member.stop().with_context(|| stage.clone())?;
            self.start(index, program)?;
            self.play_round(&stage)?;
        }
        Ok(())
    }

    /// Each build is rolled out when the set has the version of the one before.
    fn roll_out_builds(&mut self, program: &Program) -> Result<()> {
        let Some(last_build) = self.service.last_build else { return Ok(()) };
        self.wait_for_version()?;
        while self.build < last_build {
            self.build += 1;
            self.roll(program, &format!("build {}", self.build))?;
            self.wait_for_version()?;
        }
        Ok(())
    }

    fn wait_for_version(&mut self) -> Result<()> {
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
        let count = self.service.members;
        let replica_ports: Vec<u16> = self.leases[..count].iter().map(PortLease::first).collect();
        let http_port = match self.service.ports {
            Ports::Leased => self.leases[count + index].first(),
            Ports::Fixed { http, .. } => http.get(index).copied().unwrap_or_default(),
        };
        let mut command = program.new_command();
        command.args(self.service.arguments(index, self.build, &replica_ports, http_port));
        command.envs(self.service.variables());
        let member = Member::start(command, &self.files_of(index), self.service.interface, http_port)?;
        self.members.insert(index, Running { member, library: program.library, build: self.build });
        Ok(())
    }

    fn files_of(&self, index: usize) -> PathBuf {
        self.files.join((index + 1).to_string())
    }

    /// The writes of the next round go to the members in turn. Then every member answers the reads.
    fn play_round(&mut self, stage: &str) -> Result<()> {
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
            build: self.members[index].build,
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
    fn play_round_and_checkpoint(&mut self, stage: &str) -> Result<()> {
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
