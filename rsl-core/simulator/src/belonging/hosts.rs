//! The machines, their processes, and the clients, which write at any process that admits requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::account::Loss;
use super::histories::State;
use super::network::Link;
use super::scenario::{Scenario, Step};
use super::{Driver, Event};
use crate::app::SAVE;
use crate::checker::Violation;
use crate::disk::{Crash, SimDisk};
use crate::machine::Call;
use crate::member::{Errand, Launch, Member};
use crate::plan::{Defaults, member, member_set, node};
use crate::process::DIRECTORY;
use crate::service::{Store, payload_of, with_payload};
use crate::world::Check;
use rsl_core_node::replicated::Kind;
use rsl_core_node::{Action, Cookie, Grouping, NodeEvent, Observation};
use rsl_core_protocol::engine::{ConnectionId, Destination, Event as EngineEvent, FetchId, Role, StopReason};
use rsl_core_protocol::types::{Configuration, Decree, Instant, MemberId, MemberSet, Node};
use rsl_core_storage::Disk;

/// How the requests of the clients of each set begin.
const REQUEST_PREFIXES: [&str; 2] = ["first ", "second "];
/// The time of a write or a step of the application, and the shortest pause between two turns.
const STEP_TIME: Duration = Duration::from_millis(1);

/// One process on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RunId {
    pub(super) host: usize,
    number: u64,
}

pub(super) struct Run {
    pub(super) id: RunId,
    pub(super) member: Member,
    pub(super) links: BTreeMap<MemberId, Link>,
    pub(super) fetches: BTreeSet<FetchId>,
    wakes_at: Option<Instant>,
}

pub(super) struct Host {
    pub(super) node: Node,
    /// 0 for the first set, and 1 for the second.
    pub(super) set: usize,
    pub(super) disk: SimDisk,
    /// The list of members for the host's next start.
    pub(super) list: Option<Arc<MemberSet>>,
    /// The operator wants the host to run.
    pub(super) is_used: bool,
    pub(super) run: Option<Run>,
    pub(super) isolated_until: Instant,
    /// The state and the last executed decree of the host's latest process, and the last decree in its log.
    pub(super) state: State,
    pub(super) executed: Decree,
    pub(super) accepted: Decree,
    pub(super) configuration: Option<Configuration>,
    /// What the host's directory has lost, and when.
    pub(super) loss: Option<(Loss, Instant)>,
    /// A state that the set has acknowledged since that loss. The loss is over once the host has that state and is ready.
    pub(super) awaits: Option<State>,
    /// When the host first participated in an election since its last loss.
    pub(super) worked_at: Option<Instant>,
}

pub(super) fn empty_disk() -> SimDisk {
    SimDisk::with_directory(Path::new(DIRECTORY))
}

pub(super) const fn address_of(node: &Node) -> SocketAddrV4 {
    SocketAddrV4::new(node.ip, node.rsl_port)
}

impl Host {
    fn new(node: Node, set: usize, list: Option<Arc<MemberSet>>) -> Host {
        Host {
            node,
            set,
            disk: empty_disk(),
            is_used: list.is_some(),
            list,
            run: None,
            isolated_until: Instant(0),
            state: State::default(),
            executed: Decree::ZERO,
            accepted: Decree::ZERO,
            configuration: None,
            loss: Some((Loss::EMPTY, Instant(0))),
            awaits: None,
            worked_at: None,
        }
    }

    pub(super) fn all_of(scenario: &Scenario) -> Vec<Host> {
        let founders = member_set(0..scenario.founders);
        let first =
            |host| Host::new(node(host), 0, (host < scenario.founders).then(|| Arc::clone(&founders)));
        let mut hosts: Vec<Host> = (0..=scenario.twin()).map(first).collect();
        if let Some(second) = &scenario.second_set {
            let stranger = |place: u8| {
                let number = (second.victim + usize::from(place)) % scenario.founders.max(second.size);
                let id = member(if second.has_same_ids { number } else { number + 20 });
                let ip = if place == 0 { node(second.victim).ip } else { Ipv4Addr::new(10, 0, 1, place) };
                Node { id, ip, ..node(0) }
            };
            let nodes = (0..).take(second.size).map(stranger).collect();
            let list = Arc::new(MemberSet { nodes, cookie: founders.cookie.clone() });
            hosts.extend(list.nodes.iter().map(|node| Host::new(node.clone(), 1, Some(Arc::clone(&list)))));
        }
        hosts
    }

    pub(super) fn member(&self) -> Option<&Member> {
        self.run.as_ref().map(|run| &run.member)
    }

    pub(super) fn admits_requests(&self) -> bool {
        self.member().is_some_and(|member| member.machine.state.admission.is_open())
    }

    pub(super) fn is_ready(&self, now: Instant) -> bool {
        self.member()
            .is_some_and(|member| !member.machine.state.differs() && member.node.unready(now).is_none())
    }

    pub(super) const fn position(&self) -> (State, Decree) {
        (self.state, self.executed)
    }
}

impl Driver<'_> {
    pub(super) fn run_of(&mut self, id: RunId) -> Option<&mut Run> {
        self.hosts[id.host].run.as_mut().filter(|run| run.id == id)
    }

    /// Starts the process of a host, if the host is meant to run and its address is free.
    pub(super) fn start(&mut self, host: usize) -> Check {
        let (known, scenario) = (&self.hosts[host], self.scenario);
        if !known.is_used
            || known.run.is_some()
            || self.listener(host, |node| address_of(node) == address_of(&known.node)).is_some()
        {
            return Ok(());
        }
        let disk: Arc<dyn Disk> = Arc::new(known.disk.clone());
        let launch = Launch {
            plan: &scenario.plan,
            disk: &disk,
            working_dir: Path::new(DIRECTORY),
            node: &known.node,
            members: known.list.as_deref(),
            store: &Store::default(),
            engine: scenario.engine(),
            accept_all_messages: scenario.defaults == Defaults::New,
            now: self.now,
        };
        let member = match Member::start(launch, &mut self.rng) {
            Ok(member) => member,
            Err(error) => return self.refused(host, &error),
        };
        self.counts.starts += 1;
        self.note(host, || "starts".to_owned());
        self.account_for_start(host);
        let (id, known) = (RunId { host, number: self.counts.starts }, &mut self.hosts[host]);
        known.state = State::default();
        known.run = Some(Run {
            id,
            member,
            links: BTreeMap::new(),
            fetches: BTreeSet::new(),
            wakes_at: Some(self.now),
        });
        self.take_calls(id)?;
        self.turn(id)
    }

    /// Ends the process of a host. Returns whether it had one.
    pub(super) fn kill(&mut self, host: usize) -> bool {
        let Some(run) = self.hosts[host].run.take() else { return false };
        let crash = if self.rng.chance(300) { Crash::Power } else { Crash::Kill };
        self.hosts[host].disk.crash(crash, &mut self.rng);
        drop(run);
        self.counts.crashes += 1;
        self.note(host, || format!("ends: {crash:?}"));
        self.cut(host);
        true
    }

    /// Plans a turn, unless an earlier one is planned.
    pub(super) fn wake(&mut self, id: RunId, pause: Duration) {
        let at = self.now + pause;
        if let Some(run) = self.run_of(id).filter(|run| run.wakes_at.is_none_or(|planned| planned > at)) {
            run.wakes_at = Some(at);
            self.after(pause, Event::Turn(id));
        }
    }

    /// Delivers an event to the sockets of a process.
    pub(super) fn arrive(&mut self, id: RunId, event: NodeEvent) {
        if let Some(run) = self.run_of(id) {
            run.member.sockets.arrived.push(event);
            self.wake(id, STEP_TIME);
        }
    }

    /// Gives the loop of a process an event from one of its other threads.
    pub(super) fn give(&mut self, id: RunId, event: EngineEvent) {
        if let Some(run) = self.run_of(id) {
            run.member.mailbox.push(NodeEvent::Engine(event));
            self.wake(id, STEP_TIME);
        }
    }

    pub(super) fn turn(&mut self, id: RunId) -> Check {
        let now = self.now;
        self.hosts[id.host].disk.set_now(now.since(Instant(0)));
        let Some(run) = self.run_of(id).filter(|run| run.wakes_at == Some(now)) else { return Ok(()) };
        run.wakes_at = None;
        run.show_links();
        run.member.turn(now)?;
        let errands = std::mem::take(&mut run.member.errands);
        self.counts.turns += 1;
        self.take_calls(id)?;
        for (index, errand) in errands.iter().enumerate() {
            match errand {
                Errand::Send(to, _) if is_dropped(*to, &errands[index..]) => {}
                Errand::Send(to, bytes) => self.send(id, *to, bytes),
                Errand::Other(action) => self.perform(id, action)?,
            }
        }
        if let Some(run) = self.run_of(id) {
            let next = if run.member.mailbox.is_empty() { run.member.node.deadline() } else { Some(now) };
            next.into_iter().for_each(|next| self.wake(id, next.max(now + STEP_TIME).since(now)));
        }
        Ok(())
    }

    fn perform(&mut self, id: RunId, action: &Action) -> Check {
        let Some(run) = self.run_of(id) else { return Ok(()) };
        if let Action::Peers(configuration) = action {
            self.set_peers(id, configuration);
        } else if let Action::Disconnect(ConnectionId(connection)) = action {
            self.disconnect(id, *connection);
        } else if let Action::Redial(peer) = action {
            let connection = run.links.get(peer).and_then(|link| link.connection);
            connection.into_iter().for_each(|connection| self.close(connection));
        } else if let Action::Fetch(fetch, from, request, kind) = action {
            run.fetches.insert(*fetch);
            self.fetch(id, *fetch, *from, request, *kind)?;
        } else if let Action::CancelFetch(fetch) = action {
            run.fetches.remove(fetch);
        } else if let Action::CleanUp = action {
            run.member.files.clean_up();
        } else if let Action::Observe(Observation::Role(role)) = action {
            self.note(id.host, || format!("is {role:?}"));
            if matches!(role, Role::Preparing | Role::Secondary | Role::Primary) {
                self.account_for_election(id.host);
            }
        } else if let Action::Stop(reason) = action {
            self.stop(id.host, reason)?;
        }
        Ok(())
    }

    fn stop(&mut self, host: usize, reason: &StopReason) -> Check {
        if *reason != StopReason::CheckpointCopied {
            return Err(Violation::new("needless stop", format!("host {host} stops: {reason:?}")));
        }
        self.counts.reloads += 1;
        let run = self.hosts[host].run.take();
        self.hosts[host].disk.crash(Crash::Kill, &mut self.rng);
        drop(run);
        self.cut(host);
        let takes = self.rng.millis(10, 200);
        self.after(takes, Event::Step(Step::Start(host)));
        Ok(())
    }

    /// Records and checks the calls of a process to its application.
    fn take_calls(&mut self, id: RunId) -> Check {
        let (host, mut answers) = (id.host, 0);
        let Some(run) = self.run_of(id) else { return Ok(()) };
        let (calls, node) = (run.member.machine.take_calls(), Arc::clone(&run.member.machine.state));
        let accepted = run.member.node.core().status().accepted.decree;
        let known = &mut self.hosts[host];
        (known.executed, known.accepted) = (node.progress.executed(), accepted);
        known.configuration = Some(node.configuration.lock().clone());
        for call in calls {
            match call {
                Call::Loaded((decree, digest)) => {
                    self.hosts[host].state = self.histories.find(digest).ok_or_else(|| {
                        Violation::new(
                            "unknown state",
                            format!("host {host} loads a state of {decree} that nobody had"),
                        )
                    })?;
                }
                Call::Answered(_, cookies, _) => {
                    answers = cookies.iter().filter(|cookie| !cookie.is_none()).count()
                }
                Call::Finished(vote, Some((_, digest))) => {
                    let is_of = |client: &str| {
                        let begins = |request: &[u8]| request.starts_with(client.as_bytes());
                        vote.request_slices().any(|request| begins(request) || begins(payload_of(request)))
                    };
                    let state = &mut self.hosts[host].state;
                    *state = self.histories.after(*state, vote.decree(), digest, REQUEST_PREFIXES.map(is_of));
                    if std::mem::take(&mut answers) > 0 {
                        self.acknowledged(host, vote.decree())?;
                    }
                }
                Call::Posted(event, _) => self.give(id, event),
                Call::Stop(reason) => return self.stop(host, &reason),
                Call::Finished(_, None) | Call::Notified(_) => {}
            }
        }
        self.check_set(host)
    }

    pub(super) fn client(&mut self) {
        let pause = self.rng.between(STEP_TIME, self.scenario.plan.load * 2);
        self.after(pause, Event::Client);
        for host in 0..self.hosts.len() {
            if self.now >= self.quiet_until && self.hosts[host].admits_requests() {
                self.counts.requests += 1;
                let payload = format!("{}{}", REQUEST_PREFIXES[self.hosts[host].set], self.counts.requests);
                self.submit(host, Kind::Command, payload.as_bytes(), Cookie(self.counts.requests));
            }
        }
    }

    pub(super) fn ask_for_checkpoint(&mut self, host: usize) {
        self.counts.requests += 1;
        let payload = [&SAVE[..], &self.counts.requests.to_le_bytes()].concat();
        self.submit(host, Kind::Checkpoint, &payload, Cookie::NONE);
    }

    fn submit(&mut self, host: usize, kind: Kind, payload: &[u8], cookie: Cookie) {
        let Some(Run { id, member, .. }) = &self.hosts[host].run else { return };
        let head = if member.machine.service().is_some() { kind.bare(None) } else { Bytes::new() };
        if member
            .machine
            .state
            .admission
            .submit(with_payload(&head, payload), cookie, Grouping::Batched)
            .is_ok()
        {
            self.wake(*id, STEP_TIME);
        }
    }

    /// Adds the state of every process to the log.
    pub(super) fn explain_hosts(&mut self) {
        let (hosts, now) = (&self.hosts, self.now);
        let describe = |(index, host): (usize, &Host)| {
            let (unready, set) = (host.member()?.node.unready(now), host.member()?.set());
            let members = host.configuration.as_ref().map(|now| (now.number, now.members.nodes.len()));
            let Host { state, executed, loss, .. } = host;
            Some(format!(
                "host {index}: {state:?} at {executed}, configuration and size {members:?}, {set:?}, {loss:?}, unready: {unready:?}"
            ))
        };
        self.trace.explain(|| hosts.iter().enumerate().filter_map(describe).collect());
    }
}

/// Whether a later errand closes the message's connection before the message is flushed.
fn is_dropped(to: Destination, next: &[Errand]) -> bool {
    let actions = next.iter().filter_map(|errand| match errand {
        Errand::Send(..) => None,
        Errand::Other(action) => Some(&**action),
    });
    let mut unflushed = actions.take_while(|action| !matches!(action, Action::Flush));
    unflushed
        .any(|action| matches!(action, Action::Disconnect(closed) if to == Destination::Connection(*closed)))
}
