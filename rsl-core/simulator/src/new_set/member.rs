//! The members of a new set: nodes whose network, disks and applications neither fail nor take time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{FIRST, fails};
use crate::checker::Violation;
use crate::history::History;
use crate::log::SimJournal;
use crate::machine::{Call, Machine};
use crate::plan::{Plan, address, member, node_of};
use crate::service::{Build, Store};
use crate::start::file_settings;
use crate::tools::{NEW, Workstation};
use crate::world::Check;
use rsl_core_node::files::{Files, StoppedTimer};
use rsl_core_node::start::{Start, StartError, Started};
use rsl_core_node::{
    Action, Appended, Due, Environment, NodeEvent, NodeSettings, Notification, Observation, Performed,
    ReplicaNode, Restoring,
};
use rsl_core_protocol::engine::{
    Answer, ConnectionId, Destination, Direction, Engine, Event, Origin, Parameters, PeerLink, Question,
};
use rsl_core_protocol::types::{Decree, Instant, MemberSet, ProtocolVersion, SetId};
use rsl_core_protocol::wire::{Announcement, Message, Vote, VoteContent};
use rsl_core_storage::LogWriter;

/// The time between two turns of a member.
const TICK: Duration = Duration::from_millis(50);

pub(crate) struct Member {
    node: ReplicaNode<Engine>,
    pub(crate) machine: Machine,
    files: Arc<Files>,
    log: LogWriter,
    sockets: Sockets,
    mailbox: Vec<NodeEvent>,
    /// The actions that are still to be performed.
    actions: Vec<Action>,
    announcement: Option<Announcement>,
    outgoing: Vec<(Destination, Bytes)>,
}

struct Sockets {
    now: Instant,
    arrived: Vec<NodeEvent>,
    links: Vec<PeerLink>,
}

impl Environment for Sockets {
    fn receive(&mut self, events: &mut Vec<NodeEvent>) {
        events.append(&mut self.arrived);
    }

    fn now(&self) -> Instant {
        self.now
    }

    fn date(&self) -> Duration {
        self.now.since(Instant(0))
    }

    fn links(&self) -> Vec<PeerLink> {
        self.links.clone()
    }

    fn has_legacy_peers(&self) -> bool {
        false
    }
}

impl Member {
    pub(super) fn start(
        plan: &Plan,
        Workstation { disk, rng, .. }: &mut Workstation,
        own: usize,
        members: &MemberSet,
        store: &Store,
    ) -> Result<Member, StartError> {
        let (now, version, random) = (Instant(0), ProtocolVersion::V6, &mut || rng.bits());
        let start = Start {
            disk,
            working_dir: Path::new(NEW),
            add_member_id: true,
            journal: None,
            node: &members.nodes[own - FIRST],
            version,
            members: Some(members),
            repair_damage: false,
            zeroes_ahead: 0,
            has_identity: true,
            restore: None,
            files: file_settings(plan, own),
            timer: Arc::new(StoppedTimer),
        };
        let (machine, path) = (Machine::new(plan, store, &Build::newest(plan), now), start.data_directory()?);
        let mut target = Restoring::for_start(machine.executor(), &path);
        let mut started =
            start.run::<SimJournal>(|_| unreachable!("it has no journal"), &mut target, random)?;
        if started.resume.is_some_and(|resume| resume.lacks_state()) {
            // All members have the same store.
            return Err(StartError::NoSource);
        }
        machine.state.restored(&started, version);
        let mut engine = Parameters::from(plan.settings.clone());
        (engine.member, engine.version) = (member(own), version);
        // Without fast fail-over, votes are the only signs of a primary.
        engine.heartbeat_interval = engine.heartbeat_interval.min(engine.election_delay / 3);
        let settings = NodeSettings {
            engine,
            pipelining: plan.node.pipelining,
            found_with_pipelining: plan.node.found_with_pipelining,
            accept_all_messages: true,
            scrub_interval: None,
            last_stop: None,
            client_address: None,
            stop_if_answers_differ: false,
        };
        let mut actions = Vec::new();
        let node =
            ReplicaNode::new(Engine::open, settings, &machine.state, &mut started, random, now, &mut actions);
        let links = members.nodes.iter().filter(|peer| peer.id != member(own)).map(|peer| PeerLink {
            ip: peer.ip,
            learn_port: peer.effective_learn_port(),
            member: peer.id,
            connected: true,
            unsent: 0,
            last_send: None,
        });
        let sockets = Sockets { now, arrived: Vec::new(), links: links.collect() };
        let Started { files, log, .. } = started;
        Ok(Member {
            node,
            machine,
            files,
            log,
            sockets,
            mailbox: Vec::new(),
            actions,
            announcement: None,
            outgoing: Vec::new(),
        })
    }

    /// The identity of its set, if that is settled.
    pub(super) fn set(&self) -> Option<SetId> {
        *self.machine.state.set_identity.lock()
    }

    fn turn(&mut self, now: Instant) -> Check {
        self.sockets.now = now;
        self.machine.now.set(now);
        self.perform()?;
        for event in std::mem::take(&mut self.mailbox) {
            self.node.handle(now, event, &mut self.actions);
            self.perform()?;
        }
        self.node.turn(&mut self.sockets, &mut self.actions);
        self.perform()?;
        self.execute();
        Ok(())
    }

    fn perform(&mut self) -> Check {
        let files = &*self.files;
        for action in std::mem::take(&mut self.actions) {
            match action {
                Action::Mark(mark) => mark.write(files).map_err(|why| fails(format!("{why:?}")))?,
                Action::StoreIdentity => self.mailbox.push(NodeEvent::IdentityStored(files.write_identity())),
                Action::Announce(identity) => self.announcement = Some(identity.0),
                Action::Send(to, message) => self
                    .outgoing
                    .push((to, message.encode_announcing(self.announcement.as_ref()).map_err(fails)?)),
                Action::Apply(work) => {
                    self.machine.state.order.lock().submit(&self.machine.state, self.sockets.now, work);
                }
                Action::Ask(question, ask) => {
                    let answer = match ask {
                        Question::CanBecomePrimary => Answer::MayLead(Some(Bytes::new())),
                        Question::AcceptMessage { .. } => Answer::Accept(true),
                    };
                    self.mailbox.push(NodeEvent::Engine(Event::Answered { question, answer }));
                }
                Action::Write { batch, .. } => {
                    let appended = Appended::new(files, &mut self.log, vec![batch]).map_err(fails)?;
                    self.mailbox.push(NodeEvent::Written(
                        self.log.flush().map(|()| appended.finish(files, Duration::ZERO)),
                    ));
                }
                Action::Stop(_) | Action::Observe(Observation::Stranger(_)) => {
                    return Err(fails(format!("a new member comes to {action:?}")));
                }
                // The members have the same files and no clients, so nothing is learned, forwarded or read.
                _ => {}
            }
        }
        Ok(())
    }

    /// Does all that is due in the application.
    fn execute(&self) {
        let (state, executor) = (&self.machine.state, self.machine.executor());
        loop {
            let notifications = state.order.lock().take_due();
            if let Some((due, reached)) = notifications {
                executor.deliver(due);
                state.order.lock().delivered(reached);
            }
            let Due::Step(step) = state.order.lock().next(state) else { return };
            if let Performed::Snapshot(save) = executor.perform(step, &*self.files, self.sockets.now) {
                executor.save_snapshot(*save, &*self.files);
            }
        }
    }

    /// Compares its states with those of the old set. True when it has recovered as primary.
    fn check_calls(&mut self, history: &History, proved: Decree) -> Result<bool, Violation> {
        let mut serves = false;
        for call in self.machine.take_calls() {
            match call {
                Call::Loaded((decree, digest)) | Call::Finished(_, Some((decree, digest)))
                    if decree <= proved =>
                {
                    history.is_state_after(decree, digest).map_err(fails)?
                }
                Call::Notified(Notification::PrimaryRecovered) => serves = true,
                Call::Posted(event, _) => self.mailbox.push(NodeEvent::Engine(event)),
                Call::Stop(reason) => return Err(fails(format!("a new member stops: {reason:?}"))),
                _ => {}
            }
        }
        Ok(serves)
    }
}

/// Runs the set until it has a primary, which must have the history up to `proved`. Returns the time.
pub(super) fn run(
    set: &mut [Member],
    history: &History,
    proved: Decree,
    patience: Duration,
) -> Result<Instant, Violation> {
    let mut now = Instant(0);
    while now < Instant(0) + patience {
        now = now + TICK;
        for own in 0..set.len() {
            set[own].turn(now)?;
            deliver(set, own)?;
            if set[own].check_calls(history, proved)? {
                let executed = set[own].machine.state.progress.executed();
                let text = || format!("it serves with {executed}, and its source had executed {proved}");
                if let Some((stored, _)) = set
                    .iter()
                    .filter_map(|member| member.machine.view())
                    .find(|(at, _)| *at > executed.next())
                {
                    return Err(fails(format!(
                        "it serves with {executed}, and a member has a state of {stored}"
                    )));
                }
                return if executed < proved { Err(fails(text())) } else { Ok(now) };
            }
        }
    }
    let reasons: Vec<_> = set.iter().map(|member| member.node.unready(now)).collect();
    Err(fails(format!("it elects no primary: {reasons:?}")))
}

/// Beyond the fault model: one member gets a request that the others never see, in a vote with a correct checksum. Within seconds of
/// its execution that member must stop, and the others must stay ready [V7-47].
pub(super) fn make_differ(set: &mut [Member], mut now: Instant, request: &[u8], patience: Duration) -> Check {
    let Some(odd) = set.iter().position(|member| !member.node.core().is_primary()) else { return Ok(()) };
    let (until, history) = (now + patience, &History::default());
    let (mut forged, mut executed_at) = (None, None);
    while now < until {
        now = now + TICK;
        for own in 0..set.len() {
            set[own].turn(now)?;
            deliver(set, own)?;
            set[own].check_calls(history, Decree::ZERO)?;
            for event in &mut set[odd].sockets.arrived {
                let NodeEvent::Packet(_, Message::Vote(vote), _) = event else { continue };
                if vote.link().is_some() && forged.is_none() {
                    // The next vote would not fit it, and this set has no transfers.
                    return Ok(());
                } else if vote.decree() == *forged.get_or_insert(vote.decree().next()) {
                    let content = VoteContent {
                        requests: vec![Bytes::copy_from_slice(request)],
                        ..VoteContent::default()
                    };
                    *vote = Vote::new(*vote.header(), &content).map_err(fails)?;
                }
            }
        }
        let has_executed =
            |member: &Member| forged.is_some_and(|decree| member.machine.state.progress.finished() >= decree);
        executed_at = executed_at.or(set.iter().all(has_executed).then_some(now));
        if executed_at.is_some_and(|at| now.since(at) > Duration::from_secs(6)) {
            let stopped: Vec<usize> =
                (0..set.len()).filter(|own| set[*own].machine.state.differs()).collect();
            let unready: Vec<usize> =
                (0..set.len()).filter(|own| set[*own].node.unready(now).is_some()).collect();
            let text = || {
                format!(
                    "member {odd} of a new set differs; {stopped:?} have stopped, {unready:?} are not ready"
                )
            };
            return if stopped == [odd] && unready == [odd] {
                Ok(())
            } else {
                Err(Violation::new("V7-47", text()))
            };
        }
    }
    Err(fails("its members execute nothing"))
}

/// Carries the messages of one member to the others.
fn deliver(set: &mut [Member], own: usize) -> Check {
    for (to, bytes) in std::mem::take(&mut set[own].outgoing) {
        // A connection has the number of the member at its other end.
        let (only, direction) = match to {
            Destination::AllPeers => (None, Direction::Inbound),
            Destination::Peer(peer) => (node_of(peer), Direction::Inbound),
            Destination::Connection(ConnectionId(id)) => (usize::try_from(id).ok(), Direction::Outbound),
        };
        let from = Origin {
            connection: ConnectionId((FIRST + own) as u64),
            direction,
            address: address(FIRST + own),
        };
        let message = Message::decode_packet_payload(&bytes).map_err(fails)?;
        for other in
            (0..set.len()).filter(|other| *other != own && only.is_none_or(|only| only == FIRST + other))
        {
            let announcement = Announcement::find(&message, &bytes).map(Box::new);
            set[other].sockets.arrived.push(NodeEvent::Packet(from, message.clone(), announcement));
        }
    }
    Ok(())
}
