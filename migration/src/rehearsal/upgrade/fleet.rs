//! The replicas of a rehearsal: their processes, the load on them, and helpers that wait for
//! conditions.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rsl_core::net::learn::{LearnTimeouts, status_with};
use rsl_core::replica::Tls;
use rsl_core::types::ProtocolVersion;
use rsl_core::wire::{Header, Message};
use serde_json::Value;

use super::checks::{Check, Findings};
use super::directory::Directory;
use super::ledger::Ledger;
use super::plan::{Plan, Side};
use super::plan_check::FIRST_WITHOUT_LIST;
use super::sampler::Sampler;
use super::view::Board;
use crate::hosts::host::ports::{self, PortLease};
use crate::hosts::host::{Cluster, HostError, HostSettings, Member, Network, Template, private};
use crate::rehearsal::client::{Load, Traffic};
use crate::rehearsal::demo::report::{INACTIVE, Replica};

/// The argument that starts a host without a member list.
const WITHOUT_LIST: &str = "--new-api";
const READY: Duration = Duration::from_secs(60);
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
pub(super) struct Seat {
    pub(super) side: Side,
    pub(super) version: u16,
    /// Its process should be down, or has not been started yet.
    pub(super) away: bool,
}

/// The record of one process start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Move {
    pub(super) at: Instant,
    pub(super) place: usize,
    pub(super) side: Side,
    pub(super) version: u16,
}

/// The replicas, the load on them, and the problems found so far. A `place` is a zero-based index:
/// the replica's number minus one.
pub(super) struct Fleet<'a> {
    pub(super) cluster: Cluster,
    pub(super) hosts: &'a Hosts,
    interrupted: &'a AtomicBool,
    pub(super) seats: Vec<Seat>,
    /// The places of the members of the current configuration.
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
    pub(super) board: Arc<Board>,
    pub(super) moves: Vec<Move>,
    pub(super) problems: Findings,
    /// How long a replica is down while its program is replaced.
    pub(super) swap_time: Duration,
    /// The number of requests that must be served to complete a step that changed something.
    pub(super) served: u64,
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
        match status_with(member.learn_address(), &query, timeouts, tls) {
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
        board: Arc<Board>,
        interrupted: &'a AtomicBool,
    ) -> Result<Fleet<'a>, String> {
        let logs = dir.join("logs");
        fs::create_dir_all(&logs).map_err(|error| format!("{}: {error}", logs.display()))?;
        // Each replica has three leases: `control` for its control port, `data` for the ports that it listens
        // on, and `before` for those of its proxy.
        let leases = ports::lease(3 * plan.replicas).map_err(text)?;
        let (control, data) = leases.split_at(plan.replicas);
        let (data, before) = data.split_at(plan.replicas);
        let named = |leases: &[PortLease]| -> Vec<Member> {
            let named = (101..).zip(leases);
            named.map(|(id, lease)| Member::on_loopback(id.to_string(), lease.first())).collect()
        };
        let all = named(data);
        let mut advertised = all.clone();
        let mut network = None;
        if plan.disturbs_links() {
            advertised = named(before);
            let proxies = network.insert(Network::with_tls(hosts.tls.clone()));
            for (shown, real) in advertised.iter().zip(&all) {
                proxies.add(shown, real).map_err(text)?;
            }
        }
        let members: Vec<usize> = plan.first_members().iter().map(|number| number - 1).collect();
        let listed: Vec<Member> = members.iter().map(|place| advertised[*place].clone()).collect();
        let mut fleet = Fleet {
            cluster: Cluster::start(&hosts.old, Vec::new(), READY).map_err(text)?,
            hosts,
            interrupted,
            seats: Vec::with_capacity(plan.replicas),
            members,
            traffic: Traffic::start(load),
            sampler: Sampler::default(),
            directories: Vec::new(),
            ledger: Ledger::default(),
            network,
            advertised,
            board,
            moves: Vec::new(),
            problems: Findings::default(),
            swap_time: Duration::from_secs(plan.swap_seconds),
            served: plan.served,
            _leases: Vec::new(),
        };
        for (place, (member, lease)) in all.iter().zip(control).enumerate() {
            let own = dir.join(format!("r{}", member.id));
            fs::create_dir_all(&own).map_err(|error| format!("{}: {error}", own.display()))?;
            let mut extra = plan.arguments.clone();
            let outside = !fleet.members.contains(&place);
            let waits = outside && plan.version < FIRST_WITHOUT_LIST;
            if outside && !waits {
                extra.push(WITHOUT_LIST.to_owned());
            }
            let settings = HostSettings {
                member: member.clone(),
                dir: own,
                version: plan.version,
                // A replica that is not a member yet still needs its own entry.
                members: if outside { vec![fleet.advertised[place].clone()] } else { listed.clone() },
                control_port: lease.first(),
                log_dir: logs.clone(),
                extra,
            };
            let side = plan.first_host(place + 1);
            fleet.cluster.add(hosts.of(side), settings);
            fleet.seats.push(Seat { side, version: plan.version, away: true });
            if !waits {
                fleet.launch(place).map_err(|error| {
                    let hint = if fleet.network.is_some() {
                        "; the plan disturbs links: a host has to listen on the ports of {self}, whatever {members} says"
                    } else {
                        ""
                    };
                    format!("{side} host: {error}{hint}")
                })?;
                if hosts.tls.is_enabled() && !outside {
                    check_tls(member, &hosts.tls).map_err(|error| format!("{side} host: {error}"))?;
                }
            }
            fleet.traffic.add(&member.id, lease.first());
            fleet.sampler.add(&member.id, lease.first());
        }
        fleet._leases = leases;
        Ok(fleet)
    }

    pub(super) fn id(&self, place: usize) -> &str {
        self.cluster.host(place).id()
    }

    /// The replica's name in reports: its number and id.
    pub(super) fn name(&self, place: usize) -> String {
        format!("{} ({})", place + 1, self.id(place))
    }

    pub(super) fn dir(&self, place: usize) -> PathBuf {
        self.cluster.host(place).settings().dir.clone()
    }

    /// Formats a member list for control commands.
    pub(super) fn list(&self, places: &[usize]) -> String {
        let members = places.iter().map(|place| self.advertised[*place].clone());
        Member::list(&members.collect::<Vec<_>>())
    }

    /// Sends a command to a replica and returns the answer.
    pub(super) fn ask(&mut self, place: usize, command: &str) -> Result<Value, String> {
        let answer = self.cluster.control(place).and_then(|control| control.ask(command, STEP_TIMEOUT));
        if answer.is_err() {
            self.cluster.disconnect(place);
        }
        answer.map_err(text)
    }

    /// A replica's status, or `None` if it is down or does not answer.
    pub(super) fn status(&mut self, place: usize) -> Option<Value> {
        if self.seats[place].away { None } else { self.cluster.status(place).ok() }
    }

    /// Queries and parses a replica's status.
    pub(super) fn replica(&mut self, place: usize) -> Result<Replica, String> {
        let status = self.cluster.status(place).map_err(text)?;
        Replica::read(&status, &self.dir(place))
    }

    /// The current serving primary, if there is one.
    pub(super) fn primary_now(&mut self) -> Option<usize> {
        let running = (0..self.seats.len()).filter(|place| !self.seats[*place].away);
        self.cluster.primary_among(running)
    }

    /// Waits for a serving primary.
    pub(super) fn primary(&mut self) -> Result<usize, String> {
        let mut found = None;
        self.until("a primary", STEP_TIMEOUT, |fleet| {
            found = fleet.primary_now();
            Ok(found.is_some())
        })?;
        found.ok_or_else(|| "no primary".to_owned())
    }

    /// Polls until `done` returns true, supervising the processes and the load meanwhile.
    pub(super) fn until(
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
            self.watch()?;
            if done(self)? {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let states: Vec<String> = (0..self.seats.len()).map(|place| self.shown(place)).collect();
                return Err(format!("waited {} s for {what}; {}", limit.as_secs(), states.join(", ")));
            }
            std::thread::sleep(STEP_POLL_INTERVAL);
        }
    }

    /// Restarts hosts that exited with code 0. Fails if a host exited otherwise, or the load
    /// stopped.
    fn watch(&mut self) -> Result<(), String> {
        self.cluster.watch().map_err(text)?;
        self.traffic.failure().map_or(Ok(()), |why| Err(format!("load: {why}")))
    }

    /// Describes a replica's state for an error message.
    fn shown(&mut self, place: usize) -> String {
        let name = self.name(place);
        match self.status(place) {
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
        if self.traffic.is_resting() {
            return self.primary().map(drop);
        }
        let wanted = self.traffic.acknowledged() + requests;
        self.until("requests to be served", STEP_TIMEOUT, |fleet| Ok(fleet.traffic.acknowledged() >= wanted))
    }

    /// Whether a replica was ever started.
    pub(super) fn has_run(&self, place: usize) -> bool {
        self.moves.iter().any(|start| start.place == place)
    }

    /// Starts the replicas in `set` that have never run. Their member list has all current and
    /// joining members.
    pub(super) fn admit(&mut self, set: &[usize]) -> Result<(), String> {
        let waiting: Vec<usize> = set.iter().copied().filter(|place| !self.has_run(*place)).collect();
        let known = self.members.iter().chain(&waiting);
        let list: Vec<Member> = known.map(|place| self.advertised[*place].clone()).collect();
        for place in waiting {
            self.cluster.settings_mut(place).members.clone_from(&list);
            self.launch(place)?;
        }
        Ok(())
    }

    /// Starts these replicas as a new set.
    pub(super) fn begin_anew(&mut self, set: Vec<usize>) -> Result<(), String> {
        let list: Vec<Member> = set.iter().map(|place| self.advertised[*place].clone()).collect();
        for place in &set {
            let settings = self.cluster.settings_mut(*place);
            settings.members.clone_from(&list);
            settings.extra.retain(|argument| argument != WITHOUT_LIST);
        }
        self.members.clone_from(&set);
        set.into_iter().try_for_each(|place| self.launch(place))
    }

    /// Starts the process and waits for READY.
    pub(super) fn launch(&mut self, place: usize) -> Result<(), String> {
        self.note_start(place);
        self.cluster.restart(place, READY).map_err(text)?;
        self.seats[place].away = false;
        Ok(())
    }

    fn note_start(&mut self, place: usize) {
        let Seat { side, version, .. } = self.seats[place];
        self.moves.push(Move { at: Instant::now(), place, side, version });
        self.board.seat(place, self.id(place), side, version);
    }

    /// Waits until a replica has executed everything that the others had executed when the wait
    /// began. A non-member only has to answer.
    pub(super) fn caught_up(&mut self, place: usize) -> Result<(), String> {
        self.caught_up_within(place, STEP_TIMEOUT)
    }

    pub(super) fn caught_up_within(&mut self, place: usize, limit: Duration) -> Result<(), String> {
        let others = (0..self.seats.len()).filter(|other| *other != place);
        let others: Vec<usize> = others.collect();
        let reached = others.into_iter().filter_map(|other| self.status(other));
        let reached = reached.map(|status| number(&status, "seq")).max().unwrap_or_default();
        let is_member = self.members.contains(&place);
        let what = format!("replica {} to be up to date", self.name(place));
        self.until(&what, limit, |fleet| {
            let Some(status) = fleet.status(place) else { return Ok(false) };
            let state = status["state"].as_str().unwrap_or_default();
            let works = state == "StablePrimary" || state == "StableSecondary";
            Ok(!is_member || works && number(&status, "seq") >= reached)
        })
    }

    /// Waits until the running members agree, one of them is primary, and non-members are inactive.
    /// Returns the members' states.
    pub(super) fn settle(&mut self) -> Result<Vec<(usize, Replica)>, String> {
        let mut settled = Vec::new();
        self.until("the members to agree", STEP_TIMEOUT, |fleet| {
            let running: Vec<usize> =
                fleet.members.iter().copied().filter(|place| !fleet.seats[*place].away).collect();
            let mut all = Vec::with_capacity(running.len());
            for place in running {
                let Ok(replica) = fleet.replica(place) else { return Ok(false) };
                all.push((place, replica));
            }
            let count = all.iter().map(|(_, replica)| replica.count).max().unwrap_or_default();
            let agree = all.iter().all(|(_, replica)| replica.count == count);
            let led = all.iter().any(|(_, replica)| replica.primary);
            settled = all;
            Ok(agree && led)
        })?;
        self.leave((0..self.seats.len()).collect())?;
        Ok(settled)
    }

    /// Waits until every running non-member in `places` is inactive.
    pub(super) fn leave(&mut self, mut places: Vec<usize>) -> Result<(), String> {
        places.retain(|place| !self.members.contains(place) && !self.seats[*place].away);
        places.into_iter().try_for_each(|place| {
            let what = format!("replica {} outside the set to be inactive", self.name(place));
            self.until(&what, STEP_TIMEOUT, |fleet| {
                let Ok(replica) = fleet.replica(place) else { return Ok(false) };
                if replica.has_left && replica.state != INACTIVE {
                    let side = fleet.seats[place].side;
                    let what = format!(
                        "that a removed replica is inactive: the {side} host shows only that it is not stable"
                    );
                    fleet.problems.omit(Check::Course, what);
                }
                Ok(replica.has_left)
            })
        })
    }
}
