//! The node that runs the model of the legacy library. Like that library, the node has no set identity, does
//! not check senders or files, and does not support `Replicated`. Real services never use this node.

use std::any::TypeId;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::dispatcher::{CoreState, Dispatcher, last_events, log_failed, needs_links};
use super::effects::DeferredEffects;
use super::membership::Lists;
use super::membership::review::{Change, ChangeRefused};
use super::readiness::{self, Absences, Lag};
use super::reports::Reports;
use super::right_to_vote::DirectoryMetadata;
use super::{Action, Environment, NodeEvent, NodeSettings, Sources, first_event, prepare, queries};
use crate::engine::{
    Absence, Answer, Consensus, Direction, Effect, Engine, Event, Parameters, PeerLink, Probe, Question,
    Restart, Role, Status, StopReason, Unready,
};
use crate::shared::NodeState;
use crate::start::Started;
use crate::types::{Instant, MemberId, MemberSet};
use crate::wire::Message;
use crate::wire::admin::{Edit, Findings, Wanted};

fn state_of(core: &dyn Consensus) -> CoreState {
    let Status { promised, passed, .. } = core.status();
    CoreState {
        role: core.role(),
        version: core.version(),
        promised,
        passed,
        is_pipelining: core.is_pipelining(),
    }
}

/// The constructor of a consensus core other than the engine.
#[derive(Clone, Copy, Debug)]
pub struct OtherCore(fn(Parameters, Restart, u64, Instant) -> Box<dyn Consensus>);

impl OtherCore {
    /// Returns the constructor for the consensus core `C`, or `None` if `C` is the regular `Engine`.
    #[must_use]
    pub fn of<C: Consensus + 'static>() -> Option<OtherCore> {
        if TypeId::of::<C>() == TypeId::of::<Engine>() {
            return None;
        }
        Some(OtherCore(|parameters, restart, seed, now| Box::new(C::open(parameters, restart, seed, now))))
    }
}

/// A node that runs an [`OtherCore`] instead of the engine. Its methods are documented on
/// [`ReplicaNode`](super::ReplicaNode), under the same names.
pub struct LegacyNode {
    pub(super) core: Box<dyn Consensus>,
    /// The state of the consensus core after it last ran.
    pub(super) core_state: CoreState,
    settings: NodeSettings,
    dispatcher: Dispatcher,
    /// The events to pass to the consensus core the next time it runs.
    events: Vec<Event>,
    /// If true, the event loop runs again immediately, and passes the state of the connections to the core.
    wants_links: bool,
    /// The replica refuses to become primary before this time.
    abstains_until: Instant,
    metadata: DirectoryMetadata,
    absences: Absences,
    lag: Lag,
    reports: Reports,
}

impl LegacyNode {
    pub(super) fn new<J>(
        OtherCore(open): OtherCore,
        mut settings: NodeSettings,
        state: &Arc<NodeState>,
        started: &mut Started<J>,
        seed: u64,
        now: Instant,
    ) -> LegacyNode {
        let restart = prepare(&mut settings, state, started);
        let core = open(settings.engine.clone(), restart, seed, now);
        LegacyNode {
            core_state: state_of(&*core),
            core,
            dispatcher: Dispatcher::new(&settings.engine, state, &started.files),
            events: first_event(started).into_iter().collect(),
            wants_links: false,
            abstains_until: settings.abstains_until(now),
            metadata: DirectoryMetadata::new(&started.recovered, settings.engine.limits),
            absences: Absences::new(&settings.engine),
            lag: Lag::new(settings.engine.limits),
            reports: Reports::default(),
            settings,
        }
    }

    pub(super) fn handle(&mut self, _: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        self.take(event, actions);
        self.metadata.hold(actions);
    }

    fn take(&mut self, event: NodeEvent, actions: &mut Vec<Action>) {
        self.wants_links |= needs_links(&event);
        self.dispatcher.note_checkpoint(&event);
        match event {
            NodeEvent::Packet(from, message, _) => self.events.push(Event::Message { from, message }),
            NodeEvent::Engine(event) => self.events.push(event),
            NodeEvent::Written(Ok(written)) => {
                self.dispatcher.written(written, &mut self.metadata, &mut self.events, actions);
            }
            NodeEvent::Written(Err(error)) => actions.push(log_failed(&error)),
            // The other events concern features that the legacy library lacks.
            _ => {}
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.dispatcher.is_persisting {
            return None;
        }
        let has_writes = self.metadata.is_due() || self.dispatcher.appends.has_progress();
        if has_writes || self.wants_links || !self.events.is_empty() {
            return Some(Instant(0));
        }
        self.core.deadline().into_iter().chain(self.dispatcher.batch_delay.deadline()).min()
    }

    pub(super) fn turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        if self.dispatcher.is_persisting {
            return environment.now();
        }
        let mut arrived = Vec::new();
        environment.receive(&mut arrived);
        let now = environment.now();
        for event in arrived {
            self.take(event, actions);
        }
        self.dispatcher.note_served_logs(&mut self.events);
        let CoreState { role, is_pipelining, .. } = self.core_state;
        let writes = self.dispatcher.add_requests(now, role, is_pipelining, &mut self.events, actions).writes;
        if !writes.is_empty() {
            self.events.push(Event::Writes(writes));
        }
        if mem::take(&mut self.wants_links) || self.core.deadline().is_some_and(|deadline| deadline <= now) {
            self.events.push(Event::Links(environment.links()));
        }

        let events = mem::take(&mut self.events);
        self.run_core(now, events);
        while self.settings.accept_all_messages
            && let Some(answers) = self.dispatcher.accept_messages()
        {
            self.run_core(now, answers);
        }

        self.dispatcher.publish(now, &self.core_state, &mut self.lag, actions);
        self.metadata.update(self.core.return_mark(), self.core.must_relearn());
        if now >= self.absences.check_at() {
            let unready = if self.core_state.role != Role::Inactive { self.unready(now) } else { None };
            let Dispatcher { state, own, .. } = &self.dispatcher;
            readiness::report(&mut self.absences, state, *own, &self.core.status(), unready, now);
        }
        self.order_effects(now, actions);
        // A member that must relearn its log may also have lost promises.
        let promised = if self.core.must_relearn() { None } else { Some(self.core_state.promised) };
        self.dispatcher.publish_for_copies(promised, || self.core.status());
        now
    }

    /// Answers the status queries of the learn port, and leaves all other events waiting [PROTO-171].
    pub(super) fn paused_turn(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let is_query = |event: &mut Event| match event {
            Event::Message { from, .. } => from.direction == Direction::Learn,
            _ => false,
        };
        let queries: Vec<Event> = self.events.extract_if(.., is_query).collect();
        if !queries.is_empty() {
            self.run_core(now, queries);
            self.order_effects(now, actions);
        }
    }

    pub(super) fn end(&mut self, now: Instant, reason: &StopReason, actions: &mut Vec<Action>) {
        let events = last_events(mem::take(&mut self.events), reason);
        self.run_core(now, events);
        self.dispatcher.end(actions);
    }

    fn run_core(&mut self, now: Instant, events: Vec<Event>) {
        self.core.handle(now, events, &mut self.dispatcher.output);
        self.core_state = state_of(&*self.core);
    }

    fn order_effects(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let mut deferred = DeferredEffects::default();
        let role = self.core_state.role;
        for effect in mem::take(&mut self.dispatcher.output.effects) {
            match &effect {
                Effect::Ask { question, ask: Question::CanBecomePrimary } if now < self.abstains_until => {
                    self.events.push(Event::Answered { question: *question, answer: Answer::MayLead(None) });
                    continue;
                }
                Effect::Peers(_) => self.wants_links = true,
                Effect::Report(report) => self.reports.tell(now, report),
                _ => {}
            }
            self.dispatcher.order_effect(now, effect, role, || self.core.status(), &mut deferred, actions);
        }
        actions.push(Action::Flush);
        self.dispatcher.order_deferred(now, deferred, &mut self.metadata, actions);
    }

    pub(super) fn is_writing(&self) -> bool {
        self.dispatcher.appends.are_pending() || self.metadata.is_unwritten()
    }

    pub(super) const fn holds_messages(&self) -> bool {
        self.metadata.is_unwritten()
    }

    pub(super) const fn takes_messages(&self) -> bool {
        !self.dispatcher.is_persisting
    }

    pub(super) fn unready(&self, now: Instant) -> Option<String> {
        match Unready::of_role(self.core_state.role) {
            Some(why) => Some(why.to_string()),
            None => readiness::lagging(&self.lag, &self.absences, &self.dispatcher.state.progress, now),
        }
    }

    pub(super) fn execution_lag(&self, now: Instant) -> Duration {
        self.lag.waited(now, self.dispatcher.state.progress.finished())
    }

    pub(super) const fn receive_timeout(&self) -> Duration {
        self.settings.engine.receive_timeout
    }

    pub(super) fn findings(&self, _: Instant) -> Findings {
        let mut findings = Findings::default();
        findings.requests = self.dispatcher.state.history.lock().sample();
        findings
    }

    pub(super) fn wanted(&self, _: Instant) -> Wanted {
        Lists::of(&self.dispatcher.state.configuration.lock()).shown(None)
    }

    pub(super) fn questions_for(
        &self,
        now: Instant,
        edit: &Edit,
        is_forced: bool,
    ) -> Result<Change, ChangeRefused> {
        queries::questions_for(self.wanted(now), self.core_state.version, edit, is_forced)
    }

    pub(super) fn state_sources(&self, links: Vec<PeerLink>) -> Vec<SocketAddr> {
        queries::learn_ports(links, self.core_state.promised.member)
    }

    pub(super) fn checkpoint_sources(&self, links: Vec<PeerLink>) -> Sources {
        let Dispatcher { state, own, .. } = &self.dispatcher;
        queries::checkpoint_sources(state, *own, &self.core.status(), self.state_sources(links))
    }

    /// Passes the status replies of the proposed members to the core. Always returns an empty list, because
    /// the legacy library never rejects a proposed member.
    pub(super) fn introduce(&mut self, _: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        queries::add_newcomers(&self.dispatcher.state, probes, &mut self.events);
        Vec::new()
    }

    /// The legacy library introduces nobody, so the list is empty. It is `None` until the core has seen the
    /// replies that `introduce` has queued.
    pub(super) fn introductions(&self) -> Option<Vec<(MemberId, Message)>> {
        let has_answers = self.events.iter().any(|event| matches!(event, Event::Newcomer(_)));
        if has_answers { None } else { Some(Vec::new()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_never_runs_in_the_legacy_node() {
        assert!(OtherCore::of::<Engine>().is_none());
    }
}
