//! The context that all parts of a node share. It also collects their events for the engine.

use std::sync::Arc;

use super::readiness::{Absences, Lag};
use super::reports::Reports;
use super::right_to_vote::DirectoryMetadata;
use super::{Environment, NodeSettings};
use crate::engine::{Engine, Event, FoundingSigns};
use crate::files::Files;
use crate::shared::NodeState;
use crate::start::Started;
use crate::types::{Instant, MemberSet};

/// The time and the environment of one turn, which is one iteration of the event loop.
#[derive(Clone, Copy)]
pub(crate) struct Turn<'a> {
    pub(crate) now: Instant,
    /// True if this iteration of the event loop also does the periodic work, which is due about once a
    /// second.
    pub(crate) is_periodic: bool,
    pub(crate) environment: &'a dyn Environment,
}

#[derive(Debug)]
pub(crate) struct Context {
    pub(super) core: Engine,
    pub(super) settings: NodeSettings,
    pub(super) state: Arc<NodeState>,
    pub(super) files: Arc<Files>,
    /// The members that vote on the next decree. Empty until the engine has entered a configuration.
    pub(super) members: Arc<MemberSet>,
    /// The events to pass to the engine the next time it runs.
    pub(super) events: Vec<Event>,
    /// If true, the event loop runs again immediately, and passes the state of the connections to the engine.
    pub(super) wants_links: bool,
    /// The replica does not try to become primary before this time [HARD-321].
    pub(super) abstains_until: Instant,
    pub(super) metadata: DirectoryMetadata,
    /// The result of the start, or of the last check of the directory.
    pub(super) founding_signs: FoundingSigns,
    pub(super) absences: Absences,
    pub(super) lag: Lag,
    pub(super) reports: Reports,
}

impl Context {
    pub(super) fn new<J>(
        core: Engine,
        settings: NodeSettings,
        state: &Arc<NodeState>,
        started: &Started<J>,
        now: Instant,
    ) -> Context {
        Context {
            core,
            state: Arc::clone(state),
            files: Arc::clone(&started.files),
            members: Arc::default(),
            events: Vec::new(),
            wants_links: false,
            abstains_until: settings.abstains_until(now),
            metadata: DirectoryMetadata::new(&started.recovered, settings.engine.limits),
            founding_signs: FoundingSigns::default(),
            absences: Absences::new(&settings.engine),
            lag: Lag::new(settings.engine.limits),
            reports: Reports::default(),
            settings,
        }
    }

    /// The number of the newest configuration that the engine has reached.
    pub(super) fn configuration_number(&self) -> u32 {
        let (_, number) = self.core.reached();
        number
    }
}
