//! A light replica: the production start, node, files and execution, with a disk and an application that neither fail nor take time.
//!
//! The run of a new set handles everything that leaves the process.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::checker::Violation;
use crate::log::SimJournal;
use crate::machine::Machine;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::service::{Build, Store};
use crate::start::file_settings;
use crate::world::Check;
use rsl_core_node::files::{Files, StoppedTimer, look};
use rsl_core_node::start::{Start, StartError, Started};
use rsl_core_node::{
    Action, Appended, Due, Environment, NodeEvent, NodeSettings, Performed, ReplicaNode, Restoring,
    SnapshotSave,
};
use rsl_core_protocol::engine::{Answer, Destination, Engine, Event, Parameters, PeerLink, Question};
use rsl_core_protocol::types::{Instant, MemberSet, Node, ProtocolVersion, SetId};
use rsl_core_protocol::wire::{Announcement, Message};
use rsl_core_storage::{Disk, LogWriter};

/// What a start needs.
pub(crate) struct Launch<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) working_dir: &'a Path,
    pub(crate) node: &'a Node,
    pub(crate) members: Option<&'a MemberSet>,
    pub(crate) store: &'a Store,
    /// The start overwrites the member id, the version and the learn port in these parameters.
    pub(crate) engine: Parameters,
    pub(crate) accept_all_messages: bool,
    pub(crate) now: Instant,
}

/// Work that a member hands to its driver.
pub(crate) enum Errand {
    /// An encoded message, which includes the announcement that was current when it was sent.
    Send(Destination, Bytes),
    Other(Box<Action>),
}

pub(crate) struct Member {
    pub(crate) node: ReplicaNode<Engine>,
    pub(crate) machine: Machine,
    pub(crate) files: Arc<Files>,
    log: LogWriter,
    /// A checkpoint that waits for an agreed digest.
    save: Option<Box<SnapshotSave>>,
    pub(crate) sockets: Sockets,
    pub(crate) mailbox: Vec<NodeEvent>,
    /// The actions that are still to be performed.
    actions: Vec<Action>,
    /// The announcement and the greeting.
    identity: Option<(Announcement, Message)>,
    pub(crate) errands: Vec<Errand>,
}

pub(crate) struct Sockets {
    now: Instant,
    pub(crate) arrived: Vec<NodeEvent>,
    pub(crate) links: Vec<PeerLink>,
    pub(crate) has_legacy_peers: bool,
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
        self.has_legacy_peers
    }
}

fn fails(text: impl std::fmt::Display) -> Violation {
    Violation::new("member", text.to_string())
}

impl Member {
    pub(crate) fn start(launch: Launch<'_>, rng: &mut Rng) -> Result<Member, StartError> {
        let Launch { plan, disk, working_dir, node, members, store, mut engine, accept_all_messages, now } =
            launch;
        let (version, random) = (ProtocolVersion::V6, &mut || rng.bits());
        let start = Start {
            disk,
            working_dir,
            add_member_id: true,
            journal: None,
            node,
            version,
            members,
            repair_damage: false,
            zeroes_ahead: 0,
            has_identity: true,
            restore: None,
            is_restart: false,
            files: file_settings(plan, node.id),
            timer: Arc::new(StoppedTimer),
        };
        let (machine, path) = (Machine::new(plan, store, &Build::newest(plan), now), start.data_directory()?);
        let mut target = Restoring::for_start(machine.executor(), &path);
        let mut started =
            start.run::<SimJournal>(|_| unreachable!("it has no journal"), &mut target, random)?;
        if started.resume.is_some_and(|resume| resume.lacks_state()) {
            // The member would have to copy a state, and neither driver simulates that.
            return Err(StartError::NoSource);
        }
        machine.state.restored(&started, version);
        (engine.member, engine.version, engine.learn_port) = (node.id, version, node.effective_learn_port());
        let settings = NodeSettings {
            engine,
            pipelining: plan.node.pipelining,
            found_with_pipelining: plan.node.found_with_pipelining,
            accept_all_messages,
            scrub_interval: None,
            last_stop: None,
            client_address: None,
            stop_if_answers_differ: false,
        };
        let mut actions = Vec::new();
        let node =
            ReplicaNode::new(Engine::open, settings, &machine.state, &mut started, random, now, &mut actions);
        let Started { files, log, .. } = started;
        Ok(Member {
            node,
            machine,
            files,
            log,
            save: None,
            sockets: Sockets { now, arrived: Vec::new(), links: Vec::new(), has_legacy_peers: false },
            mailbox: Vec::new(),
            actions,
            identity: None,
            errands: Vec::new(),
        })
    }

    /// The identity of the member's set, once that is settled.
    pub(crate) fn set(&self) -> Option<SetId> {
        *self.machine.state.set_identity.lock()
    }

    /// The first message on a connection that the member opens.
    pub(crate) fn greeting(&self) -> Option<Bytes> {
        let (announcement, greeting) = self.identity.as_ref()?;
        greeting.encode_announcing(Some(announcement)).ok()
    }

    pub(crate) fn turn(&mut self, now: Instant) -> Check {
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
                Action::Look => self.mailbox.push(NodeEvent::Looked(Some(look(files, &self.machine.state)))),
                Action::StoreIdentity => self.mailbox.push(NodeEvent::IdentityStored(files.write_identity())),
                Action::Announce(identity) => self.identity = Some(*identity),
                Action::Send(to, message) => {
                    let announcement = self.identity.as_ref().map(|(announcement, _)| announcement);
                    self.errands
                        .push(Errand::Send(to, message.encode_announcing(announcement).map_err(fails)?));
                }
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
                Action::Peers(_)
                | Action::Disconnect(_)
                | Action::Redial(_)
                | Action::Flush
                | Action::Fetch(..)
                | Action::CancelFetch(_)
                | Action::CleanUp
                | Action::Observe(_)
                | Action::Stop(_) => self.errands.push(Errand::Other(Box::new(action))),
                // Nobody forwards, reads, bootstraps or scrubs, and all addresses are numbers.
                Action::GiveBack(_)
                | Action::ReadIndex(..)
                | Action::BootstrapEnded(..)
                | Action::Scrub
                | Action::Resolve => {}
            }
        }
        Ok(())
    }

    /// Runs all saves, notifications and execution steps that are due.
    fn execute(&mut self) {
        let (state, executor) = (&self.machine.state, self.machine.executor());
        loop {
            self.save = self.save.take().and_then(|save| executor.save_snapshot(*save, &*self.files));
            let notifications = state.order.lock().take_due();
            if let Some((due, reached)) = notifications {
                executor.deliver(due);
                state.order.lock().delivered(reached);
            }
            let Due::Step(step) = state.order.lock().next(state) else { return };
            if let Performed::Snapshot(save) = executor.perform(step, &*self.files, self.sockets.now) {
                self.save = Some(save);
            }
        }
    }
}
