//! What the faults do to a running set with a witness, and what they ask of it.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::ballast::Ballast;
use super::disk::Disk;
use super::layout::{HOME, Layout, WITNESS};
use crate::suites::containers::load::Load;
use crate::suites::containers::stack::{Member, Stack};
use crate::suites::containers::{docker, output_of, until};

/// The members must have deleted a log file when the state has been replaced so many times.
const MAX_REPLACEMENTS: usize = 8;
/// So many large writes go between two looks at the log files.
const BURST: usize = 4;

pub(super) struct Set<'a> {
    pub(super) layout: Layout,
    pub(super) stack: &'a Stack,
    pub(super) load: &'a Load<'a>,
    pub(super) disk: Option<&'a Disk>,
    pub(super) ballast: Ballast,
    /// The limit for the return of the lead, from when the home member is ready.
    pub(super) return_time: Duration,
    /// The highest resident memory of any run of the witness, in KiB.
    pub(super) witness_peak: u64,
}

impl Set<'_> {
    fn containers(&self, members: &[Member]) -> Result<Vec<String>> {
        members.iter().map(|member| self.stack.container(*member)).collect()
    }

    fn inspect(&self, member: Member, field: &str) -> Result<String> {
        docker(&["inspect", &format!("--format={{{{{field}}}}}"), &self.stack.container(member)?])
    }

    fn shell(&self, member: Member, script: &str) -> Result<String> {
        docker(&["exec", &self.stack.container(member)?, "sh", "-c", script])
    }

    /// How often Docker has restarted the member since the check has started it.
    pub(super) fn restarts(&self, member: Member) -> Result<u32> {
        Ok(self.inspect(member, ".RestartCount")?.parse()?)
    }

    /// Fails if one of these members has ended by itself or for lack of memory, which a restart would hide.
    pub(super) fn check_processes(&mut self, members: &[Member]) -> Result<()> {
        for member in members {
            ensure!(self.restarts(*member)? == 0, "member {member} has ended, and was restarted");
        }
        if members.contains(&WITNESS) {
            let script = "while read name kib _; do [ $name != VmHWM: ] || echo $kib; done </proc/1/status";
            let peak: u64 = self.shell(WITNESS, script)?.parse()?;
            self.witness_peak = self.witness_peak.max(peak);
        }
        Ok(())
    }

    pub(super) fn kill(&mut self, members: &[Member]) -> Result<()> {
        self.check_processes(members)?;
        output_of(Command::new("docker").arg("kill").args(self.containers(members)?)).map(drop)
    }

    /// Starts the same containers again, which is much quicker than Compose.
    pub(super) fn revive(&self, members: &[Member]) -> Result<()> {
        output_of(Command::new("docker").arg("start").args(self.containers(members)?))?;
        members.iter().try_for_each(|member| self.stack.find_address(*member))
    }

    /// Removes these members with their volumes.
    pub(super) fn destroy(&mut self, members: &[Member]) -> Result<()> {
        self.kill(members)?;
        for member in members {
            docker(&["rm", "--force", &self.stack.container(*member)?])?;
            docker(&["volume", "rm", &self.stack.volume(*member)])?;
        }
        self.disk.filter(|_| members.contains(&WITNESS)).map_or(Ok(()), Disk::wipe)
    }

    /// Changes the packet filter inside the member's container. The words are separated by spaces.
    pub(super) fn filter(&self, member: Member, words: &str) -> Result<()> {
        let process = self.inspect(member, ".State.Pid")?;
        let mut command = Command::new("nsenter");
        output_of(command.args(["--net", "--target", &process, "iptables"]).args(words.split(' '))).map(drop)
    }

    pub(super) fn await_ready(&self, members: &[Member]) -> Result<()> {
        members.iter().try_for_each(|member| {
            until(&format!("member {member} is ready"), || self.stack.probe(*member, "readyz").expect(200))
                .map(drop)
        })
    }

    /// Waits until the home member leads, and all members are ready and serve.
    pub(super) fn await_whole(&self) -> Result<()> {
        self.await_ready(&[HOME])?;
        let ready_at = Instant::now();
        until("the lead is at home", || {
            let status = self.stack.get(HOME, "status").body;
            ensure!(status.contains(r#""leads":true"#), "{status}");
            Ok(())
        })?;
        let took = ready_at.elapsed();
        println!("  the home member leads {took:.1?} after it is ready");
        ensure!(took <= self.return_time, "the lead must return within {:?}", self.return_time);
        self.await_ready(&self.layout.members())?;
        self.load.progress(&self.layout.full_members())
    }

    /// The last decree that the member has applied.
    pub(super) fn decree(&self, member: Member) -> Result<u64> {
        until("the decree is known", || self.metric(member, "rsl_decree", r#"state="executed""#))
    }

    pub(super) fn metric(&self, member: Member, name: &str, label: &str) -> Result<u64> {
        let metrics = self.stack.probe(member, "metrics").expect(200)?;
        let has_name = |line: &&str| line.split(['{', ' ']).next() == Some(name);
        let line = metrics.lines().filter(has_name).find(|line| line.contains(label));
        let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        value.with_context(|| format!("member {member} has no whole number for {name}"))
    }

    /// The decree in the name of the member's oldest file with this ending.
    pub(super) fn oldest_file(&self, member: Member, ending: &str) -> Result<u64> {
        let names = self.shell(member, &format!("cd data/{member} && echo *{ending}"))?;
        let decrees = names.split(' ').filter_map(|name| name.strip_suffix(ending)?.parse().ok());
        decrees.min().with_context(|| format!("member {member} has the files {names}"))
    }

    pub(super) fn write_ballast(&mut self, member: Member, count: usize) -> Result<()> {
        self.ballast.write(self.stack, member, count)
    }

    /// Writes at this site until neither it nor the witness has any of today's log entries.
    pub(super) fn outrun_retention(&mut self, site: &[Member]) -> Result<()> {
        self.load.progress(site)?;
        let newest = self.decree(site[0])?;
        let keepers = [site, &[WITNESS]].concat();
        let check = |set: &Self| {
            keepers.iter().try_for_each(|member| {
                let log_start = set.oldest_file(*member, ".log")?;
                ensure!(log_start > newest, "member {member} still has decree {newest}");
                Ok(())
            })
        };
        for _ in 0..MAX_REPLACEMENTS * self.ballast.keys / BURST {
            if check(self).is_ok() {
                break;
            }
            self.write_ballast(site[0], BURST)?;
        }
        until("the old logs are deleted", || check(self))
    }
}
