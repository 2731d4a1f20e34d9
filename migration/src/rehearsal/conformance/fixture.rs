//! Starts the hosts for a case and waits for the states that it needs.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::checks::{Failure, ensure};
use crate::hosts::exec_log::{self, Row};
use crate::hosts::host::ports::{self, PortLease};
use crate::hosts::host::{Control, Host, HostError, HostSettings, Member, Template, private};

/// The timeout for operations that take milliseconds on an idle machine.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for elections and checkpoints, which wait for timers set by the contract's test
/// defaults.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// The host template, protocol version and directory of one case.
pub(crate) struct Fixture {
    template: Template,
    version: u16,
    dir: PathBuf,
    /// What the case could not check, because the host lacks optional fields.
    omissions: RefCell<Vec<String>>,
}

/// The hosts of a set, with a control connection to each.
pub(crate) struct Set {
    pub(crate) hosts: Vec<Running>,
    _leases: Vec<PortLease>,
}

/// A host that has printed READY.
pub(crate) struct Running {
    pub(crate) host: Host,
    pub(crate) control: Control,
}

impl Fixture {
    pub(crate) fn new(template: Template, version: u16, dir: &Path) -> Self {
        Self { template, version, dir: dir.to_owned(), omissions: RefCell::default() }
    }

    /// Notes a check that could not be made.
    pub(crate) fn omit(&self, what: impl Into<String>) {
        self.omissions.borrow_mut().push(what.into());
    }

    pub(crate) fn into_omissions(self) -> Vec<String> {
        self.omissions.into_inner()
    }

    pub(crate) fn version(&self) -> u16 {
        self.version
    }

    /// Returns the settings for a set of `count` members, and creates their directories.
    pub(crate) fn settings(
        &self,
        count: usize,
        extra: &[&str],
    ) -> Result<(Vec<HostSettings>, Vec<PortLease>), Failure> {
        // Below version 4 ids are numbers.
        let ids =
            if self.version < 4 { ["101", "102", "103"] } else { ["alpha", "bravo-2", "charlie.member_3"] };
        let leases = ports::lease(2 * count)?;
        let members: Vec<Member> =
            (0..count).map(|index| Member::on_loopback(ids[index], leases[index].first())).collect();
        let mut all = Vec::with_capacity(count);
        for (index, member) in members.iter().enumerate() {
            let dir = self.dir.join(format!("r{}", member.id));
            std::fs::create_dir_all(&dir)?;
            all.push(HostSettings {
                member: member.clone(),
                dir,
                version: self.version,
                members: members.clone(),
                control_port: leases[count + index].first(),
                log_dir: self.dir.clone(),
                extra: extra.iter().map(|argument| (*argument).to_owned()).collect(),
            });
        }
        Ok((all, leases))
    }

    /// Returns the settings for a single-member set.
    pub(crate) fn single_member_settings(
        &self,
        extra: &[&str],
    ) -> Result<(HostSettings, Vec<PortLease>), Failure> {
        let (mut all, leases) = self.settings(1, extra)?;
        Ok((all.remove(0), leases))
    }

    /// Runs a host that is expected to exit on its own. Returns its exit status and output.
    pub(crate) fn run_to_end(&self, settings: HostSettings) -> Result<(ExitStatus, String), Failure> {
        let output = settings.output();
        let mut host = Host::start(&self.template, settings)?;
        let status = host.wait_exit(SHORT_TIMEOUT);
        if status.is_some() {
            // The host is not ready, but this call waits until all its output is in the log.
            let _ = host.wait_ready(SHORT_TIMEOUT);
        }
        host.kill();
        let printed = std::fs::read_to_string(output)?;
        let status = status
            .ok_or_else(|| Failure::broken(format!("the host is still running; it printed: {printed}")))?;
        Ok((status, printed))
    }

    /// Runs a host until it is ready. Returns its exit status if it ends before that.
    pub(crate) fn ready_or_exit(&self, settings: HostSettings) -> Result<Option<ExitStatus>, Failure> {
        match Host::start(&self.template, settings)?.wait_ready(SHORT_TIMEOUT) {
            Ok(()) => Ok(None),
            Err(HostError::Ended { status, .. }) => Ok(Some(status)),
            Err(error) => Err(error.into()),
        }
    }

    /// Starts one host with these settings and waits until it answers.
    pub(crate) fn start(&self, settings: HostSettings) -> Result<Running, Failure> {
        Running::from(Host::start(&self.template, settings)?)
    }

    /// Starts a single-member set and waits until the member is primary.
    pub(crate) fn start_single_member(&self, extra: &[&str]) -> Result<Set, Failure> {
        let mut set = self.set(1, extra)?;
        set.hosts[0].wait("it is the recovered primary", LONG_TIMEOUT, is_recovered_primary)?;
        Ok(set)
    }

    /// Starts a set and waits until every host has printed READY.
    pub(crate) fn set(&self, count: usize, extra: &[&str]) -> Result<Set, Failure> {
        let (all, leases) = self.settings(count, extra)?;
        let started: Result<Vec<Host>, _> =
            all.into_iter().map(|settings| Host::start(&self.template, settings)).collect();
        let hosts: Result<Vec<Running>, Failure> = started?.into_iter().map(Running::from).collect();
        Ok(Set { hosts: hosts?, _leases: leases })
    }
}

pub(crate) fn is_recovered_primary(status: &Value) -> bool {
    status["isPrimary"] == true && status["recovered"] == true
}

/// Whether a replica is stable under the ballot of `primary_status`, or is inactive because it is not a
/// member yet.
fn follows(status: &Value, primary_status: &Value) -> bool {
    if status["state"] == "PaxosInactive" {
        return true;
    }
    let is_stable = status["state"] == "StablePrimary" || status["state"] == "StableSecondary";
    // A host that reports no ballot is compared by the primary that it names.
    let compared_field =
        if private::ballot(primary_status).is_some() { "maxBallot" } else { "currentPrimary" };
    is_stable && status[compared_field] == primary_status[compared_field]
}

impl Set {
    /// Groups hosts that were started individually. The caller keeps the port leases.
    pub(crate) fn of(hosts: Vec<Running>) -> Self {
        Self { hosts, _leases: Vec::new() }
    }

    /// The first host.
    pub(crate) fn first(&mut self) -> &mut Running {
        &mut self.hosts[0]
    }

    /// Waits until one host is the recovered primary and all other running hosts follow it, so that
    /// none is about to depose it. Returns its index.
    pub(crate) fn wait_primary(&mut self) -> Result<usize, Failure> {
        // The same primary must be seen in this many polls, because a member that has just started can look
        // like a follower while its election timer is due [PROTO-117].
        const REQUIRED_POLLS: u32 = 15;
        let mut previous_primary = None;
        let mut polls_in_a_row = 0;
        let deadline = Instant::now() + LONG_TIMEOUT;
        while Instant::now() < deadline {
            let mut statuses = Vec::with_capacity(self.hosts.len());
            for (index, running) in self.hosts.iter_mut().enumerate() {
                if running.host.pid().is_some() {
                    statuses.push((index, running.status()?));
                }
            }
            let leads = |primary_status: &Value| {
                is_recovered_primary(primary_status)
                    && statuses.iter().all(|(_, status)| follows(status, primary_status))
            };
            let primary = statuses.iter().find(|(_, status)| leads(status)).map(|(index, _)| *index);
            polls_in_a_row = if primary == previous_primary { polls_in_a_row + 1 } else { 1 };
            previous_primary = primary;
            if polls_in_a_row >= REQUIRED_POLLS
                && let Some(index) = primary
            {
                return Ok(index);
            }
            pause();
        }
        Err(Failure::broken("the members did not agree on a recovered primary"))
    }
}

impl Running {
    fn from(mut host: Host) -> Result<Self, Failure> {
        host.wait_ready(SHORT_TIMEOUT)?;
        let control = host.control(SHORT_TIMEOUT)?;
        Ok(Self { host, control })
    }

    /// Sends a command and returns the answer.
    pub(crate) fn ask(&mut self, command: &str) -> Result<Value, Failure> {
        Ok(self.control.ask(command, SHORT_TIMEOUT)?)
    }

    /// The answer to `status`.
    pub(crate) fn status(&mut self) -> Result<Value, Failure> {
        self.ask("status")
    }

    /// Polls the status until `wanted` accepts it, and returns that status.
    pub(crate) fn wait(
        &mut self,
        what: &str,
        limit: Duration,
        wanted: impl Fn(&Value) -> bool,
    ) -> Result<Value, Failure> {
        let deadline = Instant::now() + limit;
        loop {
            let status = self.status()?;
            if wanted(&status) {
                return Ok(status);
            }
            ensure(Instant::now() < deadline, || format!("not in {limit:?}: {what}; status {status}"))?;
            pause();
        }
    }

    /// Waits until the newest checkpoint has a decree that `wanted` accepts.
    pub(crate) fn wait_checkpoint(&mut self, wanted: impl Fn(u64) -> bool) -> Result<Value, Failure> {
        let dir = self.host.settings().dir.clone();
        // A file has its name before the library knows of it. `lastSaved` is set afterwards.
        self.wait("the checkpoint is taken", LONG_TIMEOUT, |status| {
            let is_known =
                private::field(status, "checkpointedDecree").is_some() || status["lastSaved"] != "";
            is_known && wanted(private::checkpoint(status, &dir))
        })
    }

    /// Starts the process again, with the same arguments, and connects.
    pub(crate) fn restart(&mut self) -> Result<(), Failure> {
        self.host.restart()?;
        self.host.wait_ready(SHORT_TIMEOUT)?;
        self.control = self.host.control(SHORT_TIMEOUT)?;
        Ok(())
    }

    /// Waits until the exec log has at least `rows` rows, and returns them all. A host may answer
    /// just before it writes the log.
    pub(crate) fn exec_log(&self, rows: usize) -> Result<Vec<Row>, Failure> {
        let path = self.host.settings().exec_log();
        let deadline = Instant::now() + SHORT_TIMEOUT;
        loop {
            let text = std::fs::read_to_string(&path)?;
            let found = exec_log::parse(&text).map_err(|why| Failure::broken(format!("exec log: {why}")))?;
            if found.len() >= rows {
                return Ok(found);
            }
            ensure(Instant::now() < deadline, || {
                format!("{} rows in the exec log, expected {rows}", found.len())
            })?;
            pause();
        }
    }
}

/// Sleeps for one polling interval.
pub(crate) fn pause() {
    std::thread::sleep(Duration::from_millis(20));
}
