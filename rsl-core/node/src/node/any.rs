//! Lets one driver run the engine's node or the legacy node. This file only forwards calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::membership::review::{Change, ChangeRefused};
use super::service::NO_SERVICE;
use super::{
    Action, Environment, LegacyNode, NodeEvent, NodeSettings, Order, OtherCore, ReplicaNode, ServiceStatus,
    Sources, Wish,
};
use crate::engine::{Absence, ConnectionId, Engine, PeerLink, Probe, Role, Status, StopReason};
use crate::shared::NodeState;
use crate::start::Started;
use crate::types::{Ballot, Decree, Instant, MemberId, MemberSet};
use crate::wire::Message;
use crate::wire::admin::{Edit, Findings, Wanted};

/// The node that a driver runs.
pub enum AnyNode {
    /// The regular node, which all services run.
    Engine(Box<ReplicaNode>),
    /// The node for comparisons with the legacy library.
    Legacy(Box<LegacyNode>),
}

macro_rules! either {
    ($any:expr, $node:ident => $call:expr) => {
        match $any {
            AnyNode::Engine($node) => $call,
            AnyNode::Legacy($node) => $call,
        }
    };
}

impl AnyNode {
    /// Like [`ReplicaNode::new`], but makes a legacy node if another core is given.
    pub fn new<J>(
        other_core: Option<OtherCore>,
        settings: NodeSettings,
        state: &Arc<NodeState>,
        started: &mut Started<J>,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
        actions: &mut Vec<Action>,
    ) -> AnyNode {
        match other_core {
            None => {
                AnyNode::Engine(Box::new(ReplicaNode::new(settings, state, started, random, now, actions)))
            }
            Some(core) => {
                AnyNode::Legacy(Box::new(LegacyNode::new(core, settings, state, started, random(), now)))
            }
        }
    }

    /// Whether another core runs in place of the engine.
    pub const fn is_legacy(&self) -> bool {
        matches!(self, AnyNode::Legacy(_))
    }

    /// The engine, or `None` for a legacy node.
    pub fn engine(&self) -> Option<&Engine> {
        match self {
            AnyNode::Engine(node) => Some(node.core()),
            AnyNode::Legacy(_) => None,
        }
    }

    /// Runs instead of `turn` while the loop is paused. Only a legacy node still answers status queries
    /// then [PROTO-171].
    pub fn paused_turn(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if let AnyNode::Legacy(node) = self {
            node.paused_turn(now, actions);
        }
    }
}

#[expect(missing_docs, reason = "`ReplicaNode` and `Engine` explain the same names")]
impl AnyNode {
    pub fn handle(&mut self, now: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        either!(self, node => node.handle(now, event, actions))
    }

    pub fn deadline(&self) -> Option<Instant> {
        either!(self, node => node.deadline())
    }

    pub fn turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        either!(self, node => node.turn(environment, actions))
    }

    pub fn end(&mut self, now: Instant, reason: &StopReason, actions: &mut Vec<Action>) {
        either!(self, node => node.end(now, reason, actions))
    }

    pub fn is_writing(&self) -> bool {
        either!(self, node => node.is_writing())
    }

    pub fn holds_messages(&self) -> bool {
        either!(self, node => node.holds_messages())
    }

    pub fn takes_messages(&self) -> bool {
        either!(self, node => node.takes_messages())
    }

    pub fn unready(&self, now: Instant) -> Option<String> {
        either!(self, node => node.unready(now))
    }

    pub fn execution_lag(&self, now: Instant) -> Duration {
        either!(self, node => node.execution_lag(now))
    }

    pub fn receive_timeout(&self) -> Duration {
        either!(self, node => node.receive_timeout())
    }

    pub fn findings(&self, now: Instant) -> Findings {
        either!(self, node => node.findings(now))
    }

    pub fn wanted(&self, now: Instant) -> Wanted {
        either!(self, node => node.wanted(now))
    }

    pub fn questions_for(&self, now: Instant, edit: &Edit, is_forced: bool) -> Result<Change, ChangeRefused> {
        either!(self, node => node.questions_for(now, edit, is_forced))
    }

    pub fn state_sources(&mut self, links: Vec<PeerLink>) -> Vec<SocketAddr> {
        either!(self, node => node.state_sources(links))
    }

    pub fn checkpoint_sources(&self, links: Vec<PeerLink>) -> Sources {
        either!(self, node => node.checkpoint_sources(links))
    }

    pub fn introduce(&mut self, members: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        either!(self, node => node.introduce(members, probes))
    }

    pub fn introductions(&self) -> Option<Vec<(MemberId, Message)>> {
        either!(self, node => node.introductions())
    }

    pub fn status(&self) -> Status {
        match self {
            AnyNode::Engine(node) => node.core().status(),
            AnyNode::Legacy(node) => node.core.status(),
        }
    }

    pub fn role(&self) -> Role {
        match self {
            AnyNode::Engine(node) => node.core().role(),
            AnyNode::Legacy(node) => node.core_state.role,
        }
    }

    pub fn is_primary(&self) -> bool {
        match self {
            AnyNode::Engine(node) => node.core().is_primary(),
            AnyNode::Legacy(node) => node.core.is_primary(),
        }
    }

    pub fn promised(&self) -> Ballot {
        match self {
            AnyNode::Engine(node) => node.core().promised(),
            AnyNode::Legacy(node) => node.core_state.promised,
        }
    }

    pub fn passed(&self) -> Decree {
        match self {
            AnyNode::Engine(node) => node.core().passed(),
            AnyNode::Legacy(node) => node.core_state.passed,
        }
    }

    pub fn accepted(&self) -> Decree {
        match self {
            AnyNode::Engine(node) => node.core().accepted(),
            AnyNode::Legacy(node) => node.core.status().accepted.decree,
        }
    }

    pub fn is_pipelining(&self) -> bool {
        match self {
            AnyNode::Engine(node) => node.core().is_pipelining(),
            AnyNode::Legacy(node) => node.core_state.is_pipelining,
        }
    }

    // A legacy node lacks the features below.

    pub fn checked_turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        match self {
            AnyNode::Engine(node) => node.checked_turn(environment, actions),
            AnyNode::Legacy(node) => node.turn(environment, actions),
        }
    }

    #[doc(hidden)]
    pub fn check_invariants(&mut self, now: Instant, actions: &[Action]) {
        if let AnyNode::Engine(node) = self {
            node.check_invariants(now, actions);
        }
    }

    pub fn known_connections(&self) -> Vec<ConnectionId> {
        match self {
            AnyNode::Engine(node) => node.known_connections(),
            AnyNode::Legacy(_) => Vec::new(),
        }
    }

    pub fn difference(&self) -> Option<String> {
        match self {
            AnyNode::Engine(node) => node.difference(),
            AnyNode::Legacy(_) => None,
        }
    }

    pub fn service_status(&self, now: Instant) -> Option<ServiceStatus> {
        match self {
            AnyNode::Engine(node) => node.service_status(now),
            AnyNode::Legacy(_) => None,
        }
    }

    pub fn obey(&mut self, now: Instant, order: Order) -> Result<(), String> {
        match self {
            AnyNode::Engine(node) => node.obey(now, order),
            AnyNode::Legacy(_) => Err(NO_SERVICE.to_owned()),
        }
    }

    pub fn wish(&mut self, now: Instant, wish: Wish) {
        if let AnyNode::Engine(node) = self {
            node.wish(now, wish);
        }
    }

    pub fn has_open_wishes(&self) -> bool {
        matches!(self, AnyNode::Engine(node) if node.has_open_wishes())
    }

    pub fn has_other_history(&self) -> bool {
        matches!(self, AnyNode::Engine(node) if node.has_other_history())
    }

    pub fn has_lost_files(&self) -> bool {
        matches!(self, AnyNode::Engine(node) if node.has_lost_files())
    }
}
