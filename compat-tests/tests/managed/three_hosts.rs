//! One set of three hosts - Rust, C++, C# - through elections, kills, copies and configuration changes.
//!
//! A minute and a half each, and they need mono and its compiler: `cargo xtask nightly` runs them.

use std::time::{Duration, Instant};

use compat_tests::managed::{self, Runtime};
use compat_tests::native;
use libtest_mimic::{Failed, Trial};
use migration::exec_log::{self, History};
use migration::host::ports::{self, PortLease};
use migration::host::{Cluster, HostError, HostSettings, Member, Template};
use migration::tls::make_certificate;
use serde_json::Value;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(90);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);
const STEP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn trials() -> Vec<Trial> {
    let trials = [(3, false, "version_3"), (6, false, "version_6"), (6, true, "with_tls")].map(
        |(version, tls, name)| {
            Trial::test(name, move || three_languages(version, tls)).with_ignored_flag(true)
        },
    );
    let mut trials = Vec::from(trials);
    if cfg!(unix) {
        trials.push(Trial::test("sigterm", sigterm).with_ignored_flag(true));
    }
    trials
}

/// Trial: each host is killed under load, copies a checkpoint of another one, leads, drops a member and takes
/// it back. All execute the same history.
fn three_languages(version: u16, tls: bool) -> Result<(), Failed> {
    let dir = tempfile::Builder::new().prefix("rsl-three-").tempdir()?;
    let mut set = Set::start(version, tls, dir.path())?;
    set.load(1000)?;
    for place in 0..3 {
        // The answer of a primary that dies does not come.
        let primary = set.primary()?;
        set.cluster.control(primary)?.send("replicate-random 2000 100 64", ANSWER_TIMEOUT)?;
        set.cluster.kill(place);
        if primary != place {
            set.cluster.control(primary)?.receive(ANSWER_TIMEOUT)?;
        }
        set.load(100)?;
        set.cluster.restart(place, READY_TIMEOUT)?;
        set.settle()?;
    }
    set.checkpoint()?;
    for place in 0..3 {
        set.copy(place)?;
    }
    for place in 0..3 {
        set.lead(place)?;
        let dropped = (place + 1) % 3;
        set.change(&[place, (place + 2) % 3])?;
        set.until("the dropped member to be inactive", |set| {
            Ok(set.status(dropped).is_some_and(|status| status["state"] == "PaxosInactive"))
        })?;
        set.load(100)?;
        set.change(&[0, 1, 2])?;
        set.load(100)?;
    }
    set.settle()?;
    set.judge()
}

/// Trial: each host unloads on SIGTERM, and ends with 0.
fn sigterm() -> Result<(), Failed> {
    let dir = tempfile::Builder::new().prefix("rsl-three-").tempdir()?;
    let mut set = Set::start(6, false, dir.path())?;
    for place in 0..3 {
        let host = set.cluster.host(place);
        let (pid, events) = (host.pid().ok_or("it does not run")?, host.settings().events());
        native::run(std::process::Command::new("kill").arg(pid.to_string()))?;
        // The cluster starts a host again only after the exit code 0.
        set.until("the host to end", |set| Ok(set.cluster.host(place).pid() != Some(pid)))?;
        if !std::fs::read_to_string(&events)?.contains("ShutDown") {
            return Err(format!("no ShutDown in {}", events.display()).into());
        }
    }
    Ok(())
}

struct Set {
    cluster: Cluster,
    members: Vec<Member>,
    /// Held so that nobody else takes the ports.
    _ports: Vec<PortLease>,
}

impl Set {
    fn start(version: u16, tls: bool, dir: &std::path::Path) -> Result<Set, Failed> {
        managed::build_framework(false)?;
        let cpp = native::build_programs(false)?.swap_remove(0);
        let rust = native::rsl()?;
        let contract = "--id {id} --dir {dir} --version {version} --members {members} --self {self} \
                        --control {control} --events {events} --execlog {execlog}";
        let cpp = Template::parse(&format!("'{}' {contract}", cpp.display()))?;
        let csharp = Template::parse(&Runtime::mono().host_template())?;
        let mut template = Template::rsl_replica(&rust).mixed_with(vec![cpp, csharp]);
        if tls {
            let certificates = dir.join("certificates");
            let thumbprint = make_certificate(&certificates)?;
            template = template.with_tls(&thumbprint, &certificates);
        }
        let leases = ports::lease(6)?;
        let members: Vec<Member> = leases[..3]
            .iter()
            .zip(101..)
            .map(|(lease, id)| Member::on_loopback(id.to_string(), lease.first()))
            .collect();
        let mut all = Vec::new();
        for (member, control) in members.iter().zip(&leases[3..]) {
            let own = dir.join(format!("r{}", member.id));
            std::fs::create_dir_all(&own)?;
            all.push(HostSettings {
                member: member.clone(),
                dir: own,
                version,
                members: members.clone(),
                control_port: control.first(),
                log_dir: dir.to_owned(),
                extra: Vec::new(),
            });
        }
        Ok(Set { cluster: Cluster::start(&template, all, READY_TIMEOUT)?, members, _ports: leases })
    }

    fn status(&mut self, place: usize) -> Option<Value> {
        self.cluster.host(place).pid()?;
        self.cluster.status(place).ok()
    }

    fn primary(&mut self) -> Result<usize, Failed> {
        self.cluster.wait_primary(ELECTION_TIMEOUT, || false)?.ok_or_else(|| "no primary".into())
    }

    fn ask(&mut self, place: usize, command: &str) -> Result<Value, HostError> {
        let answer = self.cluster.control(place).and_then(|control| control.ask(command, ANSWER_TIMEOUT));
        if answer.is_err() {
            self.cluster.disconnect(place);
        }
        answer
    }

    /// Has requests executed, by whoever is primary; those of one that lost its office are not counted.
    fn load(&mut self, count: u64) -> Result<(), Failed> {
        let mut left = count;
        self.until("requests to be executed", |set| {
            let primary = set.primary()?;
            let answer = set.ask(primary, &format!("replicate-random {left} 100 64"));
            left = left.saturating_sub(answer.ok().and_then(|a| a["executed"].as_u64()).unwrap_or_default());
            Ok(left == 0)
        })
    }

    /// Waits until all have executed the same.
    fn settle(&mut self) -> Result<(), Failed> {
        self.until("all to have executed the same", |set| {
            let states: Vec<Value> = (0..3).filter_map(|place| set.status(place)).collect();
            let same = |key: &str| states.iter().all(|status| status[key] == states[0][key]);
            Ok(states.len() == 3
                && states.iter().any(|status| status["isPrimary"] == true && status["recovered"] == true)
                && same("count")
                && same("hash"))
        })
    }

    /// A checkpoint of all three.
    fn checkpoint(&mut self) -> Result<(), Failed> {
        let mut at = None;
        self.until("a checkpoint to be asked for", |set| {
            let primary = set.primary()?;
            // One that has just lost its office does not execute it.
            let answer = set.ask(primary, "checkpoint").ok().filter(|answer| answer["executed"] == 1);
            at = answer.and_then(|answer| answer["seq"].as_u64());
            Ok(at.is_some())
        })?;
        self.until("a checkpoint of all", |set| {
            Ok((0..3).all(|place| {
                set.status(place).is_some_and(|status| status["checkpointedDecree"].as_u64() >= at)
            }))
        })
    }

    /// One copies the checkpoint of another.
    fn copy(&mut self, place: usize) -> Result<(), Failed> {
        let copied = |status: &Value| status["copied"].as_u64().unwrap_or_default();
        let before = copied(&self.ask(place, "status")?);
        let answer = self.ask(place, "copystate 7")?;
        if answer["rc"] != "RSLSuccess" {
            return Err(format!("copystate of {place} answered {answer}").into());
        }
        let mut last = Value::Null;
        self.until("a copied checkpoint", |set| {
            let status = set.status(place).unwrap_or_default();
            last = status["lastCopied"].clone();
            Ok(copied(&status) > before && last != "")
        })?;
        // Nothing or 0 where no other had one.
        let decree = last.as_str().and_then(|text| text.parse().ok()).or(last.as_u64());
        if decree.unwrap_or(0) == 0 { Err(format!("{place} copied decree {last}").into()) } else { Ok(()) }
    }

    /// Makes one the primary.
    fn lead(&mut self, place: usize) -> Result<(), Failed> {
        let mut asked: Option<Instant> = None;
        self.until("the promoted one to be primary", |set| {
            if set.primary()? == place {
                return Ok(true);
            }
            // Asking is easily lost [HARD-332].
            if asked.is_none_or(|at| at.elapsed() > Duration::from_secs(2)) {
                asked = Some(Instant::now());
                set.ask(place, "promote")?;
            }
            Ok(false)
        })
    }

    /// Changes the configuration and waits until every new member works in it.
    fn change(&mut self, to: &[usize]) -> Result<(), Failed> {
        let primary = self.primary()?;
        let number = |status: &Value| status["configNumber"].as_u64().unwrap_or_default();
        let wanted = number(&self.ask(primary, "status")?) + 1;
        let list: Vec<Member> = to.iter().map(|place| self.members[*place].clone()).collect();
        let command = format!("changeconfig {}", Member::list(&list));
        let mut asked: Option<Instant> = None;
        self.until("the new configuration", |set| {
            let all: Vec<Value> = to.iter().map(|place| set.status(*place).unwrap_or_default()).collect();
            // A primary that has just lost its office refuses, or does not bring it to an end: the next one
            // is asked.
            let arrived = all.iter().any(|status| number(status) >= wanted);
            if !arrived && asked.is_none_or(|at| at.elapsed() > Duration::from_secs(15)) {
                let primary = set.primary()?;
                let answer = set.ask(primary, &command)?;
                asked = (answer["rc"] == "RSLSuccess").then(Instant::now);
            }
            Ok(all.iter().all(|status| {
                number(status) >= wanted && status["state"].as_str().is_some_and(|s| s.starts_with("Stable"))
            }))
        })
    }

    fn until(
        &mut self,
        what: &str,
        mut done: impl FnMut(&mut Self) -> Result<bool, Failed>,
    ) -> Result<(), Failed> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            if done(self)? {
                return Ok(());
            }
            self.cluster.watch()?;
            if Instant::now() >= deadline {
                let states: Vec<String> = (0..3).map(|place| format!("{:?}", self.status(place))).collect();
                return Err(format!("waited in vain for {what}: {}", states.join("; ")).into());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// One history in all exec logs, and no request twice.
    fn judge(&mut self) -> Result<(), Failed> {
        let mut history = History::default();
        for host in self.cluster.hosts() {
            let rows = exec_log::parse(&std::fs::read_to_string(host.settings().exec_log())?)?;
            if rows.is_empty() {
                return Err(format!("{} has executed nothing", host.id()).into());
            }
            history.add(host.id(), &rows)?;
        }
        // 1000, 3 times 100 after a kill, 6 times 100 in changed sets, a checkpoint.
        if history.len() < 1000 + 300 + 600 + 1 {
            return Err(format!("only {} requests were executed", history.len()).into());
        }
        Ok(())
    }
}
