//! What all parts of a node read, and where they leave their input for the engine.

use std::sync::Arc;

use super::NodeSettings;
use super::readiness::{Absences, Lag};
use super::reports::Reports;
use super::right_to_vote::Marks;
use crate::engine::{Event, StopReason};
use crate::files::Files;
use crate::format::Promise;
use crate::shared::NodeState;
use crate::start::Started;
use crate::types::{Instant, MemberSet};

#[derive(Debug)]
pub(crate) struct Context<C> {
    pub(super) core: C,
    pub(super) settings: NodeSettings,
    pub(super) state: Arc<NodeState>,
    pub(super) files: Arc<Files>,
    /// The members that vote on the next decree. Empty until the engine has entered a configuration.
    pub(super) members: Arc<MemberSet>,
    /// The events for the engine's next turn.
    pub(super) events: Vec<Event>,
    /// The next turn is due at once, and passes the state of the connections to the engine.
    pub(super) wants_links: bool,
    /// Until this time the replica leaves elections to the other members [HARD-321].
    pub(super) abstains_until: Instant,
    pub(super) marks: Marks,
    pub(super) absences: Absences,
    pub(super) lag: Lag,
    pub(super) reports: Reports,
}

impl<C> Context<C> {
    pub(super) fn new<J>(
        core: C,
        settings: NodeSettings,
        state: &Arc<NodeState>,
        started: &Started<J>,
        now: Instant,
    ) -> Context<C> {
        let own_address = settings.client_address.clone().map(|address| (settings.engine.member, address));
        state.client_addresses.lock().extend(own_address);
        Context {
            core,
            state: Arc::clone(state),
            files: Arc::clone(&started.files),
            members: Arc::default(),
            events: Vec::new(),
            wants_links: false,
            abstains_until: match settings.last_stop {
                Some(StopReason::Relinquished) => now + settings.engine.election_delay,
                _ => now,
            },
            marks: Marks::new(
                started.recovered.relearn.filter(|mark| Promise::lost_in(*mark).is_some()),
                settings.engine.limits,
            ),
            absences: Absences::new(&settings.engine),
            lag: Lag::new(settings.engine.limits),
            reports: Reports::default(),
            settings,
        }
    }
}
