//! The events of a node, the steps of its turn, and when the next turn is due.

use std::mem;
use std::time::Duration;

use super::duties::Turn;
use super::{Action, Environment, Mark, NodeEvent, Observation, ReplicaNode, readiness};
use crate::batch::Written;
use crate::engine::{
    Answer, CheckpointInfo, Command, Concern, Consensus, Direction, Effect, Event, FetchOutcome, Question,
    Role, SaveOutcome, StopReason,
};
use crate::shared::Taken;
use crate::types::{Decree, Instant, MemberId};

/// The longest time that a [bookkeeping](Concern::Bookkeeping) event waits for a turn.
const BOOKKEEPING_DELAY: Duration = Duration::from_millis(5);

/// The decree of the new checkpoint that this event reports.
pub(super) const fn checkpoint_in(event: &Event) -> Option<Decree> {
    match event {
        Event::Saved(SaveOutcome::Done { decree, .. })
        | Event::Command(Command::InstallCheckpoint(CheckpointInfo { decree, .. }))
        | Event::FetchEnded { outcome: FetchOutcome::CheckpointCopied { decree, .. }, .. } => Some(*decree),
        _ => None,
    }
}

impl<C: Consensus> ReplicaNode<C> {
    /// Takes an event. The engine sees it in the next turn.
    pub fn handle(&mut self, now: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        self.take(now, event, actions);
        self.hold(actions);
    }

    /// Has the identity file written first, if the next messages and records depend on its contents.
    pub(super) fn order_identity_mark(&mut self) {
        if self.duties.take_identity_mark() {
            self.cx.marks.order(Mark::Identity);
        }
    }

    pub(super) fn hold(&mut self, actions: &mut Vec<Action>) {
        self.order_identity_mark();
        self.cx.marks.hold(actions);
    }

    fn take(&mut self, now: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        match event {
            NodeEvent::Written(Ok(written)) => return self.written(now, written, actions),
            NodeEvent::Written(Err(error)) => {
                tracing::error!(%error, see = "docs/RECOVERY.md#a-disk-is-full", "the log cannot be written: the replica stops");
                return actions.push(Action::Stop(StopReason::LogFailed(error.to_string())));
            }
            NodeEvent::Resolved(..)
            | NodeEvent::Engine(Event::Closed(_) | Event::HandOver(_) | Event::Traffic(_)) => {
                self.cx.wants_links = true
            }
            // Other replicas may copy the new checkpoint from here on [XFER-27].
            NodeEvent::Engine(ref event) if let Some(decree) = checkpoint_in(event) => {
                self.cx.files.set_checkpoint(decree)
            }
            _ => {}
        }
        self.duties.take(&mut self.cx, now, event, actions);
    }

    /// Releases the messages that have waited for these batches.
    fn written(&mut self, now: Instant, written: Written, actions: &mut Vec<Action>) {
        if let Some((request, written)) = written.members {
            self.is_persisting = false;
            if written {
                self.cx.files.set_checkpoint(request.at);
                *self.cx.state.configuration.lock() = request.configuration.clone();
            }
            self.cx.events.push(Event::MembersPersisted { members: request.configuration.members, written });
        }
        self.cx.marks.written(written.marks);
        written.held.into_iter().for_each(|held| self.duties.note_held(held));
        let Some(through) = written.through else { return };
        let Some(released) = self.appends.written(through, &self.cx.state.progress) else { return };
        self.batch_delay.written(written.took);
        if self.cx.state.stored.is_on() {
            // The next decree may have waited for its vote to be durable.
            actions.push(Action::Apply(Vec::new()));
        }
        actions.extend(released.into_iter().map(|(to, message)| Action::Send(to, message)));
        actions.push(Action::Flush);
        self.cx.events.push(Event::Appended { through });
        self.waiting_since.get_or_insert(now);
    }

    /// The latest time for the next turn. `None` if only an event requires one.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.is_persisting {
            return None;
        }
        let has_work = self.cx.wants_links || self.cx.marks.are_due() || self.appends.has_progress();
        if has_work || self.cx.events.iter().any(|event| self.cx.core.concern(event) != Concern::Bookkeeping)
        {
            return Some(Instant(0));
        }
        let events = self
            .cx
            .events
            .first()
            .map(|_| self.waiting_since.map_or(Instant(0), |at| at + BOOKKEEPING_DELAY));
        let of_duties = self.duties.deadline(&self.cx, self.core_due_at.is_none());
        [events, self.core_due_at, self.batch_delay.deadline(), of_duties].into_iter().flatten().min()
    }

    /// Runs the engine once, over the events so far, the messages that have arrived and the requests that are due. Returns the time
    /// of the turn [PROTO-53].
    pub fn turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        self.run_turn(environment, actions, false)
    }

    /// For the simulator: like [`turn`](Self::turn), but also runs the engine's steps that a short turn skips.
    ///
    /// # Panics
    /// If a skipped step has an effect.
    pub fn checked_turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        self.run_turn(environment, actions, true)
    }

    fn run_turn(
        &mut self,
        environment: &mut impl Environment,
        actions: &mut Vec<Action>,
        is_checked: bool,
    ) -> Instant {
        if self.is_persisting {
            return environment.now();
        }
        let mut arrived = mem::take(&mut self.arrived);
        environment.receive(&mut arrived);
        // Read after receiving: the process may freeze at any moment, and a lease must not begin before its heartbeat has arrived.
        let now = environment.now();
        arrived.drain(..).for_each(|event| self.take(now, event, actions));
        self.arrived = arrived;
        let turn = Turn { now, is_periodic: now >= self.cx.absences.check_at(), environment };
        self.note_served_logs();
        self.duties.begin_turn(&mut self.cx, turn, actions);
        self.add_requests(now, actions);
        match self.concern(turn) {
            Concern::Everything => self.run_core(turn, actions),
            _ if is_checked => self.check_short_turn(turn, actions),
            concern => self.run_steps(concern, turn, actions),
        }
        let appends = |effect: &Effect| matches!(effect, Effect::Append { .. });
        let is_logged = !self.appends.are_pending() && !self.output.effects.iter().any(appends);
        let restart = self.duties.end_turn(&mut self.cx, turn, is_logged, actions);
        self.output.effects.extend(restart.map(Effect::Stop));
        if turn.is_periodic {
            let trouble = self.duties.trouble(&self.cx);
            readiness::check(&mut self.cx, trouble, now);
        }
        self.order_effects(now, actions);
        if self.cx.state.offers_state() {
            *self.cx.state.stored.promised.lock() =
                (!self.cx.core.must_relearn()).then(|| self.cx.core.promised());
        }
        if self.cx.state.progress.lacks_state() {
            *self.cx.state.stored.accepted.lock() = self.cx.core.status().accepted;
        }
        now
    }

    /// Which steps of the engine the waiting events need.
    fn concern(&self, turn: Turn<'_>) -> Concern {
        let is_late = |at: Option<Instant>| at.is_some_and(|at| at <= turn.now);
        let mut concerns = self.cx.events.iter().map(|event| self.cx.core.concern(event));
        let common = concerns.next().filter(|first| concerns.all(|other| other == *first));
        let is_due = turn.is_periodic
            || self.cx.wants_links
            || is_late(self.core_due_at)
            || is_late(self.waiting_since.map(|at| at + BOOKKEEPING_DELAY));
        common.filter(|_| !is_due).unwrap_or(Concern::Everything)
    }

    fn run_steps(&mut self, concern: Concern, turn: Turn<'_>, actions: &mut Vec<Action>) {
        match concern {
            Concern::Bookkeeping => drop(self.waiting_since.get_or_insert(turn.now)),
            Concern::Reads => {
                self.cx.core.handle_reads(turn.now, mem::take(&mut self.cx.events), &mut self.output);
                self.end_core_turn(turn.now, actions);
            }
            Concern::Everything => self.run_core(turn, actions),
        }
    }

    /// Runs a short turn between two full turns. The first full turn handles the timers, so the second must have no effect.
    fn check_short_turn(&mut self, turn: Turn<'_>, actions: &mut Vec<Action>) {
        let events = mem::take(&mut self.cx.events);
        self.run_core(turn, actions);
        self.cx.events = events;
        let concern = self.concern(turn);
        self.run_steps(concern, turn, actions);
        if concern != Concern::Everything {
            let count = self.output.effects.len();
            self.run_core(turn, actions);
            let skipped = &self.output.effects[count..];
            assert!(
                skipped.is_empty(),
                "a turn for {concern:?} has skipped a step with effects: {skipped:?}"
            );
        }
    }

    /// Runs all steps of the engine, and records what they have changed.
    fn run_core(&mut self, turn: Turn<'_>, actions: &mut Vec<Action>) {
        let now = turn.now;
        if mem::take(&mut self.cx.wants_links) || self.core_due_at.is_some_and(|deadline| deadline <= now) {
            self.cx.events.push(Event::Links(turn.environment.links()));
        }
        self.duties.before_engine(&self.cx);
        self.cx.core.handle(now, mem::take(&mut self.cx.events), &mut self.output);
        if self.cx.settings.accept_all_messages || self.duties.accepts_messages() {
            self.accept_messages(now);
        }
        self.end_core_turn(now, actions);
        self.duties.after_engine(&self.cx, turn.is_periodic, actions);
        self.cx.marks.update(&self.cx.core);
    }

    fn end_core_turn(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.cx.events = mem::take(&mut self.output.emptied);
        (self.waiting_since, self.core_due_at) = (None, self.cx.core.deadline());
        self.publish(now, actions);
    }

    /// Tells the engine where the served logs begin, because old logs are deleted in the background [XFER-54].
    fn note_served_logs(&mut self) {
        let first = self.cx.state.stored.is_on().then(|| self.cx.files.index().first_served()).flatten();
        if std::mem::replace(&mut self.serves_from, first) != first {
            self.cx.events.splice(..0, first.map(Event::ServesFrom));
        }
    }

    fn add_requests(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let admission = &self.cx.state.admission;
        let role = self.cx.core.role();
        self.batch_delay.set_pipelining(self.cx.core.is_pipelining() && role == Role::Primary);
        let Taken { commands, forwards, since } = self.batch_delay.take(now, role, admission);
        self.cx.events.extend(commands.into_iter().map(Event::Command));
        actions.extend(since.map(|since| Action::Observe(Observation::Queued(now.since(since)))));
        if !forwards.is_empty() {
            self.cx.events.push(Event::Forward(forwards));
        }
    }

    /// Accepts messages without asking the application. An acknowledgement is then ready as soon as its record is durable.
    fn accept_messages(&mut self, now: Instant) {
        loop {
            let mut answers = Vec::new();
            self.output.effects.retain(|effect| {
                let Effect::Ask { question, ask: Question::AcceptMessage { .. } } = effect else {
                    return true;
                };
                answers.push(Event::Answered { question: *question, answer: Answer::Accept(true) });
                false
            });
            if answers.is_empty() {
                return;
            }
            self.cx.core.handle(now, answers, &mut self.output);
        }
    }

    /// Publishes the result of a turn to other threads. The end of a lease is visible before any message of the turn is sent.
    fn publish(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (progress, was_primary) = (&self.cx.state.progress, self.cx.state.progress.is_leading());
        let role = self.duties.shown_role(&self.cx);
        let lease = self.output.lease.take();
        if lease.is_some() {
            // A reader that sees the lease has to see all that was chosen before it.
            progress.set_passed(self.cx.core.passed());
        }
        progress.set_lease(lease);
        actions.extend(self.output.reads.take().map(|(last, decree)| Action::ReadIndex(last, decree)));
        self.cx.lag.note(now, progress.is_stable(), self.cx.core.passed(), progress.finished());
        progress.set_version(self.cx.core.version());
        progress.set_pipelining(self.cx.core.is_pipelining());
        if progress.set_role(role) {
            tracing::info!(?role, "role");
            let own = self.cx.settings.engine.member;
            if was_primary && self.cx.core.promised().member == own && self.primary == Some(own) {
                // The replica has stepped down by itself, so no successor's vote will correct the hint [PROTO-126].
                self.hint_primary(MemberId::EMPTY, actions);
            }
            actions.push(Action::Observe(Observation::Role(role)));
        }
    }

    /// In place of a turn while the loop is paused: a legacy core still answers the status queries of the learn port [PROTO-171].
    pub fn paused_turn(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let is_query = |event: &mut Event| matches!(event, Event::Message { from, .. } if from.direction == Direction::Learn);
        if self.duties.answers_while_paused() && self.cx.events.iter_mut().any(is_query) {
            self.cx.core.handle(now, self.cx.events.extract_if(.., is_query).collect(), &mut self.output);
            self.core_due_at = self.cx.core.deadline();
            self.order_effects(now, actions);
        }
    }

    /// Ends the engine. The actions only abort the requests that it has accepted [PROTO-168].
    pub fn end(&mut self, now: Instant, reason: &StopReason, actions: &mut Vec<Action>) {
        let mut events = mem::take(&mut self.cx.events);
        events.retain(|event| matches!(event, Event::Command(_)));
        events.push(Event::Command(Command::Stop(reason.clone())));
        self.cx.core.handle(now, events, &mut self.output);
        let applies = self.output.effects.drain(..).filter_map(|effect| match effect {
            Effect::Apply(apply) => Some(apply),
            _ => None,
        });
        actions.push(Action::Apply(applies.collect()));
        self.give_back(actions);
    }
}
