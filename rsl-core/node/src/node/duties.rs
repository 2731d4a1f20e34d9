//! The hooks for what a node does beyond the legacy library. The defaults behave like that library, so its model runs in the same node.

use std::fmt::Debug;
use std::net::SocketAddrV4;

use super::context::Context;
use super::wishes::Lists;
use super::{Action, Environment, NodeEvent, Order, ServiceStatus, Wish};
use crate::engine::{ConnectionId, Consensus, Effect, Event, PeerLink, Role, StopReason};
use crate::types::{Decree, DirectoryId, Instant, MemberId};
use crate::wire::admin::{Findings, Wanted};

/// The time and the environment of one turn.
#[derive(Clone, Copy)]
pub(crate) struct Turn<'a> {
    pub(crate) now: Instant,
    /// The turn also does the periodic work, which is due about once a second.
    pub(crate) is_periodic: bool,
    pub(crate) environment: &'a dyn Environment,
}

/// What is wrong with this replica.
#[derive(Debug, Default)]
pub(crate) struct Trouble {
    /// How this replica differs from other members, unless a majority agrees with it.
    pub(crate) difference: Option<String>,
    pub(crate) has_other_history: bool,
    pub(crate) has_lost_files: bool,
    /// A reason for not being ready that already has its own message in the diagnostic log.
    pub(crate) reported: Option<String>,
    /// Reasons for not being ready. The first takes precedence over the engine's reasons, and the second applies only without them.
    pub(crate) awaited_identity: Option<String>,
    pub(crate) awaited_confirmation: Option<String>,
}

#[rustfmt::skip]
pub(crate) trait Duties<C: Consensus>: Debug + Send {
    /// Takes an event other than the end of a write.
    fn take(&mut self, cx: &mut Context<C>, _: Instant, event: NodeEvent, _: &mut Vec<Action>) {
        match event {
            NodeEvent::Packet(from, message, _) => cx.events.push(Event::Message { from, message }),
            NodeEvent::Engine(event) => cx.events.push(event),
            _ => {}
        }
    }
    /// Records that the log holds this committed decree durably.
    fn note_held(&mut self, _: Decree) {}
    /// The latest time for the next turn. `is_idle`: the engine has no timer.
    fn deadline(&self, _: &Context<C>, _is_idle: bool) -> Option<Instant> { None }

    /// The first steps of a turn. They add events for the engine.
    fn begin_turn(&mut self, _: &mut Context<C>, _: Turn<'_>, _: &mut Vec<Action>) {}
    /// Inspects the events just before a full run of the engine.
    fn before_engine(&mut self, _: &Context<C>) {}
    /// Whether messages are accepted without a question to the application.
    fn accepts_messages(&self) -> bool { false }
    /// The role as other threads see it.
    fn shown_role(&self, cx: &Context<C>) -> Role { cx.core.role() }
    /// Records what the steps of the engine have changed.
    fn after_engine(&mut self, _: &Context<C>, _is_periodic: bool, _: &mut Vec<Action>) {}
    /// The last steps before the effects. `is_logged`: every record is durable. Returns the reason if the replica has to restart.
    fn end_turn(&mut self, _: &mut Context<C>, _: Turn<'_>, _is_logged: bool, _: &mut Vec<Action>) -> Option<StopReason> { None }
    /// Inspects an effect before it becomes an action, and may change or drop it.
    fn review(&mut self, _: &mut Context<C>, _: Instant, effect: Effect, _: &mut Vec<Action>) -> Option<Effect> { Some(effect) }
    /// Runs after the messages of a turn are flushed, and before the application gets its decrees.
    fn before_execution(&mut self, _: &Context<C>, _: &mut Vec<Action>) {}
    /// Whether the identity file has to be written before the next message or record.
    fn take_identity_mark(&mut self) -> bool { false }
    /// Whether a paused loop answers the status queries of the learn port [PROTO-171].
    fn answers_while_paused(&self) -> bool { true }

    fn trouble(&self, _: &Context<C>) -> Trouble { Trouble::default() }
    /// The features that a member announced last.
    fn features_of(&self, _: MemberId) -> Option<u64> { None }
    /// The directory with which a member has last run at its address.
    fn directory_of(&self, _: MemberId) -> Option<DirectoryId> { None }
    fn known_connections(&self) -> Vec<ConnectionId> { Vec::new() }
    /// Whether a checkpoint may be copied from this peer.
    fn is_source(&self, _: MemberId) -> bool { true }
    /// Narrows the peers that may be asked for a state on disk. Returns the learn ports of further sources.
    fn state_sources(&mut self, _: &Context<C>, _: &mut Vec<PeerLink>) -> Vec<SocketAddrV4> { Vec::new() }
    fn add_findings(&self, _: &Context<C>, _: Instant, _: &mut Findings) {}
    fn service_status(&self, _: &Context<C>, _: Instant) -> Option<ServiceStatus> { None }
    fn take_order(&mut self, _: &mut Context<C>, _: Instant, _: Order) -> Result<(), String> { Err(NO_SERVICE.to_owned()) }
    fn take_wish(&mut self, _: Instant, _: Wish) {}
    fn has_open_wishes(&self) -> bool { false }
    fn wanted(&self, cx: &Context<C>, _: Instant) -> Wanted { Lists::of(&cx.state.configuration.lock()).shown(None) }
}

/// The refusal of an order that needs a `Replicated`.
pub(crate) const NO_SERVICE: &str = "its service does not run on `Replicated`";

/// The duties of a core that models the legacy library: only the defaults.
#[derive(Debug)]
pub(crate) struct LegacyDuties;

impl<C: Consensus> Duties<C> for LegacyDuties {}
