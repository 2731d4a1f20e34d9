//! The replicas of a rehearsal: their processes, the load on them, and helpers that wait for
//! conditions.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rsl_core::replica::Tls;
use rsl_core::types::ProtocolVersion;
use rsl_core_net::learn::{LearnTimeouts, status_with};
use rsl_core_protocol::wire::{Header, Message};
use serde_json::Value;

use super::checks::{Check, Findings};
use super::directory::Directory;
use super::ledger::Ledger;
use super::plan::{Plan, Side};
use super::plan_check::FIRST_WITHOUT_LIST;
use super::sampler::Sampler;
use super::view::Progress;
use crate::hosts::host::ports::{self, PortLease};
use crate::hosts::host::{Cluster, HostError, HostSettings, Member, Network, Template, private};
use crate::rehearsal::client::{Load, Traffic};
use crate::rehearsal::demo::report::{INACTIVE, Replica};

/// The argument that starts a host without a member list.
const WITHOUT_LIST: &str = "--new-api";
/// The member id of replica 1. The others count up from it.
const FIRST_MEMBER_ID: u32 = 101;
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a host that is ready may take to answer over TLS.
const TLS_TIMEOUT: Duration = Duration::from_secs(5);
/// The default timeout for every wait in a step.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const STEP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The old and the new host program.
#[derive(Clone, Debug)]
pub(super) struct Hosts {
    pub(super) old: Template,
    pub(super) new: Template,
    /// The old and the new command, as shown in reports.
    pub(super) commands: [String; 2],
    /// The TLS settings that both use between replicas.
    pub(super) tls: Tls,
}

impl Hosts {
    pub(super) fn of(&self, side: Side) -> &Template {
        match side {
            Side::Old => &self.old,
            Side::New => &self.new,
        }
    }
}

/// The intended state of one replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaSpec {
    pub(super) side: Side,
    pub(super) version: u16,
    /// Its process should be down, or has not been started yet.
    pub(super) is_down: bool,
}

/// The record of one process start.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProcessStart {
    pub(super) at: Instant,
    pub(super) index: usize,
    pub(super) side: Side,
    pub(super) version: u16,
}

/// The replicas, the load on them, and the problems found so far. An `index` is the replica's number minus
/// one.
pub(super) struct Fleet<'a> {
    pub(super) cluster: Cluster,
    pub(super) hosts: &'a Hosts,
    interrupted: &'a AtomicBool,
    /// One for each replica, by index.
    pub(super) specs: Vec<ReplicaSpec>,
    /// The indexes of the members of the current configuration.
    pub(super) members: Vec<usize>,
    pub(super) traffic: Traffic,
    pub(super) sampler: Sampler,
    pub(super) directories: Vec<Directory>,
    /// The decided values found in the directories.
    pub(super) ledger: Ledger,
    /// The proxies between the replicas, where the plan needs them.
    pub(super) network: Option<Network>,
    /// The addresses at which the replicas reach each other. With proxies, these are the proxies'
    /// ports.
    advertised: Vec<Member>,
    /// The progress shown in the live terminal view.
    pub(super) progress: Arc<Progress>,
    /// Every start of a process so far.
    pub(super) starts: Vec<ProcessStart>,
    pub(super) problems: Findings,
    /// How long a replica is down while its program is replaced.
    pub(super) swap_time: Duration,
    /// The number of requests that must be served to complete a step that changed something.
    pub(super) requests_per_step: u64,
    /// Held to keep the ports reserved.
    _leases: Vec<PortLease>,
}

pub(super) fn text(error: HostError) -> String {
    error.to_string()
}

pub(super) fn number(status: &Value, field: &str) -> u64 {
    status[field].as_u64().unwrap_or_default()
}

/// Fails if a host that has just started does not answer over TLS. No later step could tell why the set has
/// no primary.
fn check_tls(member: &Member, tls: &Tls) -> Result<(), String> {
    let query = Message::StatusQuery(Header::anonymous(ProtocolVersion::V1));
    let timeouts = LearnTimeouts { connect: TLS_TIMEOUT, send: TLS_TIMEOUT, receive: TLS_TIMEOUT };
    let begun = Instant::now();
    loop {
        match status_with(member.learn_address().into(), &query, timeouts, tls) {
            Ok(_) => return Ok(()),
            // Its learn port may open a moment after READY.
            Err(_) if begun.elapsed() < TLS_TIMEOUT => std::thread::sleep(STEP_POLL_INTERVAL),
            Err(error) => {
                return Err(format!(
                    "replica {} does not answer over TLS: {error}. The legacy library takes its certificate only from the \
                     certificate store of the machine: install one there, and pass it as a PEM file with --certificate",
                    member.id
                ));
            }
        }
    }
}

impl<'a> Fleet<'a> {
    /// Starts the replicas of a plan, each in an empty directory under `dir`. Before version 4,
    /// replicas that are not initial members start only when they are [admitted](Self::admit).
    pub(super) fn start(
        plan: &Plan,
        hosts: &'a Hosts,
        load: Load,
        dir: &Path,
        progress: Arc<Progress>,
        interrupted: &'a AtomicBool,
    ) -> Result<Fleet<'a>, String> {
        let logs = dir.join("logs");
        fs::create_dir_all(&logs).map_err(|error| format!("{}: {error}", logs.display()))?;
        // Each replica has three leases: one for its control port, one for the ports that it listens
        // on, and one for those of its proxy.
        let leases = ports::lease(3 * plan.replicas).map_err(text)?;
        let (control_leases, other_leases) = leases.split_at(plan.replicas);
        let (replica_leases, proxy_leases) = other_leases.split_at(plan.replicas);
        let members_at = |leases: &[PortLease]| -> Vec<Member> {
            let numbered = (FIRST_MEMBER_ID..).zip(leases);
            numbered.map(|(id, lease)| Member::on_loopback(id.to_string(), lease.first())).collect()
        };
        let listening = members_at(replica_leases);
        let (advertised, network) = if plan.disturbs_links() {
            let proxies = members_at(proxy_leases);
            let mut network = Network::with_tls(hosts.tls.clone());
            for (proxy, replica) in proxies.iter().zip(&listening) {
                network.add(proxy, replica).map_err(text)?;
            }
            (proxies, Some(network))
        } else {
            (listening.clone(), None)
        };

        let members: Vec<usize> = plan.first_members().iter().map(|number| number - 1).collect();
        let listed: Vec<Member> = members.iter().map(|index| advertised[*index].clone()).collect();
        // The cluster begins without hosts. The loop below adds them.
        let mut fleet = Fleet {
            cluster: Cluster::start(&hosts.old, Vec::new(), READY_TIMEOUT).map_err(text)?,
            hosts,
            interrupted,
            specs: Vec::with_capacity(plan.replicas),
            members,
            traffic: Traffic::start(load),
            sampler: Sampler::default(),
            directories: Vec::new(),
            ledger: Ledger::default(),
            network,
            advertised,
            progress,
            starts: Vec::new(),
            problems: Findings::default(),
            swap_time: Duration::from_secs(plan.swap_seconds),
            requests_per_step: plan.served,
            _leases: Vec::new(),
        };

        for (index, (member, control_lease)) in listening.iter().zip(control_leases).enumerate() {
            let directory = dir.join(format!("r{}", member.id));
            fs::create_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
            let mut extra = plan.arguments.clone();
            let is_outside = !fleet.members.contains(&index);
            let starts_when_admitted = is_outside && plan.version < FIRST_WITHOUT_LIST;
            if is_outside && !starts_when_admitted {
                extra.push(WITHOUT_LIST.to_owned());
            }
            let settings = HostSettings {
                member: member.clone(),
                dir: directory,
                version: plan.version,
                // A replica that is not a member yet still needs its own entry.
                members: if is_outside { vec![fleet.advertised[index].clone()] } else { listed.clone() },
                control_port: control_lease.first(),
                log_dir: logs.clone(),
                extra,
            };

            let side = plan.first_host(index + 1);
            fleet.cluster.add(hosts.of(side), settings);
            fleet.specs.push(ReplicaSpec { side, version: plan.version, is_down: true });
            if !starts_when_admitted {
                fleet.launch_first_time(index)?;
                if hosts.tls.is_enabled() && !is_outside {
                    check_tls(member, &hosts.tls).map_err(|error| format!("{side} host: {error}"))?;
                }
            }
            fleet.traffic.add(&member.id, control_lease.first());
            fleet.sampler.add(&member.id, control_lease.first());
        }
        fleet._leases = leases;
        Ok(fleet)
    }

    /// Like `launch`, but the error says which host has failed, and what it may have got wrong.
    fn launch_first_time(&mut self, index: usize) -> Result<(), String> {
        let Err(error) = self.launch(index) else { return Ok(()) };
        let side = self.specs[index].side;
        let hint = if self.network.is_some() {
            "; the plan disturbs links: a host has to listen on the ports of {self}, whatever {members} says"
        } else {
            ""
        };
        Err(format!("{side} host: {error}{hint}"))
    }

    pub(super) fn id(&self, index: usize) -> &str {
        self.cluster.host(index).id()
    }

    /// The replica's name in reports: its number and id.
    pub(super) fn name(&self, index: usize) -> String {
        format!("{} ({})", index + 1, self.id(index))
    }

    pub(super) fn dir(&self, index: usize) -> PathBuf {
        self.cluster.host(index).settings().dir.clone()
    }

    /// Formats a member list for control commands.
    pub(super) fn list(&self, indexes: &[usize]) -> String {
        let members = indexes.iter().map(|index| self.advertised[*index].clone());
        Member::list(&members.collect::<Vec<_>>())
    }

    /// Sends a command to a replica and returns the answer.
    pub(super) fn ask(&mut self, index: usize, command: &str) -> Result<Value, String> {
        let answer = self.cluster.control(index).and_then(|control| control.ask(command, STEP_TIMEOUT));
        if answer.is_err() {
            self.cluster.disconnect(index);
        }
        answer.map_err(text)
    }

    /// A replica's status, or `None` if it is down or does not answer.
    pub(super) fn status(&mut self, index: usize) -> Option<Value> {
        if self.specs[index].is_down { None } else { self.cluster.status(index).ok() }
    }

    /// Queries and parses a replica's status.
    pub(super) fn replica(&mut self, index: usize) -> Result<Replica, String> {
        let status = self.cluster.status(index).map_err(text)?;
        Replica::read(&status, &self.dir(index))
    }

    /// The members whose processes should be running.
    pub(super) fn running_members(&self) -> Vec<usize> {
        self.members.iter().copied().filter(|index| !self.specs[*index].is_down).collect()
    }

    /// The current serving primary, if there is one.
    pub(super) fn primary_now(&mut self) -> Option<usize> {
        let running = (0..self.specs.len()).filter(|index| !self.specs[*index].is_down);
        self.cluster.primary_among(running)
    }

    /// Waits for a serving primary.
    pub(super) fn primary(&mut self) -> Result<usize, String> {
        let mut found = None;
        self.wait_until("a primary", STEP_TIMEOUT, |fleet| {
            found = fleet.primary_now();
            Ok(found.is_some())
        })?;
        found.ok_or_else(|| "no primary".to_owned())
    }

    /// Polls until `done` returns true, supervising the processes and the load meanwhile.
    pub(super) fn wait_until(
        &mut self,
        what: &str,
        limit: Duration,
        mut done: impl FnMut(&mut Self) -> Result<bool, String>,
    ) -> Result<(), String> {
        let deadline = Instant::now() + limit;
        loop {
            if self.interrupted.load(Ordering::Relaxed) {
                return Err("interrupted".to_owned());
            }
            self.supervise()?;
            if done(self)? {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let states: Vec<String> = (0..self.specs.len()).map(|index| self.describe(index)).collect();
                return Err(format!("waited {} s for {what}; {}", limit.as_secs(), states.join(", ")));
            }
            std::thread::sleep(STEP_POLL_INTERVAL);
        }
    }

    /// Restarts hosts that exited with code 0. Fails if a host exited otherwise, or the load
    /// stopped.
    fn supervise(&mut self) -> Result<(), String> {
        self.cluster.watch().map_err(text)?;
        self.traffic.failure().map_or(Ok(()), |why| Err(format!("load: {why}")))
    }

    /// Describes a replica's state for an error message.
    fn describe(&mut self, index: usize) -> String {
        let name = self.name(index);
        match self.status(index) {
            Some(status) => format!(
                "{name} is {} at decree {}, configuration {}",
                status["state"].as_str().unwrap_or("in no state"),
                status["seq"],
                private::configuration(&status)
            ),
            None => format!("{name} does not answer"),
        }
    }

    /// Waits until the set has served `requests` more requests. While the load is paused, waits
    /// only for a primary.
    pub(super) fn serve(&mut self, requests: u64) -> Result<(), String> {
        if self.traffic.is_paused() {
            return self.primary().map(drop);
        }
        let wanted = self.traffic.acknowledged() + requests;
        self.wait_until("requests to be served", STEP_TIMEOUT, |fleet| {
            Ok(fleet.traffic.acknowledged() >= wanted)
        })
    }

    /// Whether a replica was ever started.
    pub(super) fn has_run(&self, index: usize) -> bool {
        self.starts.iter().any(|start| start.index == index)
    }

    /// Starts the replicas in `set` that have never run. Their member list has all current and
    /// joining members.
    pub(super) fn admit(&mut self, set: &[usize]) -> Result<(), String> {
        let waiting: Vec<usize> = set.iter().copied().filter(|index| !self.has_run(*index)).collect();
        let known = self.members.iter().chain(&waiting);
        let list: Vec<Member> = known.map(|index| self.advertised[*index].clone()).collect();
        for index in waiting {
            self.cluster.settings_mut(index).members.clone_from(&list);
            self.launch(index)?;
        }
        Ok(())
    }

    /// Starts these replicas as a new set.
    pub(super) fn begin_anew(&mut self, set: Vec<usize>) -> Result<(), String> {
        let list: Vec<Member> = set.iter().map(|index| self.advertised[*index].clone()).collect();
        for index in &set {
            let settings = self.cluster.settings_mut(*index);
            settings.members.clone_from(&list);
            settings.extra.retain(|argument| argument != WITHOUT_LIST);
        }
        self.members.clone_from(&set);
        for index in set {
            self.launch(index)?;
        }
        Ok(())
    }

    /// Starts the process and waits for READY.
    pub(super) fn launch(&mut self, index: usize) -> Result<(), String> {
        self.note_start(index);
        self.cluster.restart(index, READY_TIMEOUT).map_err(text)?;
        self.specs[index].is_down = false;
        Ok(())
    }

    fn note_start(&mut self, index: usize) {
        let ReplicaSpec { side, version, .. } = self.specs[index];
        self.starts.push(ProcessStart { at: Instant::now(), index, side, version });
        self.progress.note_start(index, self.id(index), side, version);
    }

    /// Waits until a replica has executed everything that the others had executed when the wait
    /// began. A non-member only has to answer.
    pub(super) fn wait_caught_up(&mut self, index: usize) -> Result<(), String> {
        self.wait_caught_up_within(index, STEP_TIMEOUT)
    }

    pub(super) fn wait_caught_up_within(&mut self, index: usize, limit: Duration) -> Result<(), String> {
        let mut highest_executed = 0;
        for other in 0..self.specs.len() {
            if other != index
                && let Some(status) = self.status(other)
            {
                highest_executed = highest_executed.max(number(&status, "seq"));
            }
        }

        let is_member = self.members.contains(&index);
        let what = format!("replica {} to be up to date", self.name(index));
        self.wait_until(&what, limit, |fleet| {
            let Some(status) = fleet.status(index) else { return Ok(false) };
            let state = status["state"].as_str().unwrap_or_default();
            let is_stable = state == "StablePrimary" || state == "StableSecondary";
            let is_up_to_date = is_stable && number(&status, "seq") >= highest_executed;
            Ok(is_up_to_date || !is_member)
        })
    }

    /// Waits until the running members agree, one of them is primary, and non-members are inactive.
    /// Returns the members' states.
    pub(super) fn settle(&mut self) -> Result<Vec<(usize, Replica)>, String> {
        let mut settled = Vec::new();
        self.wait_until("the members to agree", STEP_TIMEOUT, |fleet| {
            let mut states = Vec::new();
            for index in fleet.running_members() {
                let Ok(replica) = fleet.replica(index) else { return Ok(false) };
                states.push((index, replica));
            }
            let most_executed = states.iter().map(|(_, replica)| replica.count).max().unwrap_or_default();
            let all_agree = states.iter().all(|(_, replica)| replica.count == most_executed);
            let has_primary = states.iter().any(|(_, replica)| replica.primary);
            settled = states;
            Ok(all_agree && has_primary)
        })?;
        self.wait_inactive((0..self.specs.len()).collect())?;
        Ok(settled)
    }

    /// Waits until every running non-member in `indexes` is inactive.
    pub(super) fn wait_inactive(&mut self, mut indexes: Vec<usize>) -> Result<(), String> {
        indexes.retain(|index| !self.members.contains(index) && !self.specs[*index].is_down);
        for index in indexes {
            let what = format!("replica {} outside the set to be inactive", self.name(index));
            self.wait_until(&what, STEP_TIMEOUT, |fleet| {
                let Ok(replica) = fleet.replica(index) else { return Ok(false) };
                // Some hosts cannot report inactivity. The report then lists this check as not made.
                if replica.has_left && replica.state != INACTIVE {
                    let side = fleet.specs[index].side;
                    let unchecked = format!(
                        "that a removed replica is inactive: the {side} host shows only that it is not stable"
                    );
                    fleet.problems.omit(Check::Course, unchecked);
                }
                Ok(replica.has_left)
            })?;
        }
        Ok(())
    }
}
