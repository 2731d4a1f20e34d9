//! One iteration (turn) of a node's event loop: handles the events, runs the engine, and computes the next
//! deadline.

use std::mem;
use std::time::Duration;

use super::context::Turn;
use super::dispatcher::{CoreState, last_events, log_failed, needs_links};
use super::effects::DeferredEffects;
use super::{Action, Environment, MetadataWrite, NodeEvent, ReplicaNode, readiness};
use crate::engine::{Concern, Effect, Event, StopReason};
use crate::types::Instant;

/// The longest time that a [bookkeeping](Concern::Bookkeeping) event waits for the next iteration of the
/// event loop.
const BOOKKEEPING_DELAY: Duration = Duration::from_millis(5);

impl ReplicaNode {
    /// Accepts an event. The engine sees it in the next iteration of the event loop.
    pub fn handle(&mut self, now: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        self.take(now, event, actions);
        self.hold(actions);
    }

    /// Schedules a write of the set's identity file, if the next messages and log writes depend on that file.
    /// They then wait until the file is written.
    fn order_identity_write(&mut self) {
        if mem::take(&mut self.member.identity.is_urgent) {
            self.cx.metadata.order(MetadataWrite::Identity);
        }
    }

    /// Holds back the actions that must wait for a write of metadata, and releases those whose wait is over.
    pub(super) fn hold(&mut self, actions: &mut Vec<Action>) {
        self.order_identity_write();
        self.cx.metadata.hold(actions);
    }

    fn take(&mut self, now: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        match event {
            NodeEvent::Written(Ok(written)) => {
                if let Some(held) = written.held {
                    self.member.summaries.held = held;
                }
                if self.dispatcher.written(written, &mut self.cx.metadata, &mut self.cx.events, actions) {
                    self.waiting_since.get_or_insert(now);
                }
            }
            NodeEvent::Written(Err(error)) => actions.push(log_failed(&error)),
            _ => {
                self.cx.wants_links |= needs_links(&event);
                self.dispatcher.note_checkpoint(&event);
                self.member.take(&mut self.cx, now, event, actions);
            }
        }
    }

    /// The deadline for the next iteration of the event loop. `None` if the loop need not run until an event
    /// arrives.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.dispatcher.is_persisting {
            return None;
        }
        let has_work =
            self.cx.wants_links || self.cx.metadata.is_due() || self.dispatcher.appends.has_progress();
        let is_urgent = |event| self.cx.core.concern(event) != Concern::Bookkeeping;
        if has_work || self.cx.events.iter().any(is_urgent) {
            return Some(Instant(0));
        }
        let of_events = if self.cx.events.is_empty() {
            None
        } else {
            Some(self.waiting_since.map_or(Instant(0), |since| since + BOOKKEEPING_DELAY))
        };
        let of_member = self.member.deadline(&self.cx, self.core_due_at.is_none());
        let of_writes = Instant::earliest([self.dispatcher.batch_delay.deadline(), self.waits.deadline()]);
        Instant::earliest([of_events, self.core_due_at, of_writes, of_member])
    }

    /// Runs the engine once, over the pending events, the received messages and the requests that are due.
    /// Returns the clock reading that this iteration has used [PROTO-53].
    pub fn turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        let checks_skipped_steps = false;
        self.run_turn(environment, actions, checks_skipped_steps)
    }

    /// For the simulator: like [`turn`](Self::turn), but also runs the engine steps that `turn` would skip as
    /// unnecessary.
    ///
    /// # Panics
    /// If a skipped step has an effect.
    pub(crate) fn checked_turn(
        &mut self,
        environment: &mut impl Environment,
        actions: &mut Vec<Action>,
    ) -> Instant {
        let checks_skipped_steps = true;
        self.run_turn(environment, actions, checks_skipped_steps)
    }

    fn run_turn(
        &mut self,
        environment: &mut impl Environment,
        actions: &mut Vec<Action>,
        checks_skipped_steps: bool,
    ) -> Instant {
        if self.dispatcher.is_persisting {
            return environment.now();
        }
        let mut arrived = mem::take(&mut self.arrived);
        environment.receive(&mut arrived);
        // Read the clock only after receiving the messages. The process may freeze at any moment, so an
        // earlier reading could date a lease from before the arrival of the heartbeat that began it.
        let now = environment.now();
        for event in arrived.drain(..) {
            self.take(now, event, actions);
        }
        self.arrived = arrived;

        // Add the node's own events and the client requests, and run the engine.
        let turn = Turn { now, is_periodic: now >= self.cx.absences.check_at(), environment };
        self.dispatcher.note_served_logs(&mut self.cx.events);
        self.member.begin_turn(&mut self.cx, turn, actions);
        self.add_apply_time();
        let core = &self.cx.core;
        let writes = self.dispatcher.add_requests(
            now,
            core.role(),
            core.is_pipelining(),
            &mut self.cx.events,
            actions,
        );
        self.waits.pass(&mut self.cx, turn, writes, &mut self.dispatcher.output.returned);
        match self.concern(turn) {
            Concern::Everything => self.run_core(turn, actions),
            _ if checks_skipped_steps => self.check_short_turn(turn, actions),
            concern => self.run_steps(concern, turn, actions),
        }

        // Let the member's parts react to the result, and turn the engine's effects into actions.
        let is_append = |effect: &Effect| matches!(effect, Effect::Append { .. });
        let is_logged =
            !self.dispatcher.appends.are_pending() && !self.dispatcher.output.effects.iter().any(is_append);
        let restart = self.member.end_turn(&mut self.cx, turn, is_logged, actions);
        if let Some(reason) = restart {
            self.dispatcher.output.effects.push(Effect::Stop(reason));
        }
        if turn.is_periodic {
            let trouble = self.member.trouble(&self.cx);
            readiness::check(&mut self.cx, trouble, now);
        }
        self.order_effects(now, actions);
        let core = &self.cx.core;
        self.dispatcher.publish_for_copies((!core.must_relearn()).then(|| core.promised()), || core.status());
        now
    }

    /// Tells the engine what the application's work has cost, before the news of the decrees that it was for.
    fn add_apply_time(&mut self) {
        let totals = self.cx.state.service.apply_totals.lock();
        if mem::replace(&mut self.time_in_apply, totals.all()) != totals.all() {
            self.cx.events.insert(0, Event::ApplyTime(totals.report()));
        }
    }

    /// Returns which parts of the engine must run to handle the pending events. Steps are skipped only if all
    /// events have the same concern, and no timer is due.
    fn concern(&self, turn: Turn<'_>) -> Concern {
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= turn.now);
        let bookkeeping_due_at = self.waiting_since.map(|since| since + BOOKKEEPING_DELAY);
        let is_timer_due = turn.is_periodic || has_passed(self.core_due_at) || has_passed(bookkeeping_due_at);
        if is_timer_due || self.cx.wants_links {
            return Concern::Everything;
        }
        let mut concerns = self.cx.events.iter().map(|event| self.cx.core.concern(event));
        let Some(first) = concerns.next() else { return Concern::Everything };
        if concerns.all(|other| other == first) { first } else { Concern::Everything }
    }

    fn run_steps(&mut self, concern: Concern, turn: Turn<'_>, actions: &mut Vec<Action>) {
        match concern {
            Concern::Bookkeeping => {
                self.waiting_since.get_or_insert(turn.now);
            }
            Concern::Reads => {
                self.cx.core.handle_reads(
                    turn.now,
                    mem::take(&mut self.cx.events),
                    &mut self.dispatcher.output,
                );
                self.end_core_turn(turn.now, actions);
            }
            Concern::Everything => self.run_core(turn, actions),
        }
    }

    /// Checks that a shortened iteration of the event loop, which skips some engine steps, misses no work.
    /// First a full iteration handles the timers. Then the shortened iteration runs. Finally another full
    /// iteration runs, and must have no effect.
    fn check_short_turn(&mut self, turn: Turn<'_>, actions: &mut Vec<Action>) {
        let events = mem::take(&mut self.cx.events);
        self.run_core(turn, actions);
        self.cx.events = events;
        let concern = self.concern(turn);
        self.run_steps(concern, turn, actions);
        if concern != Concern::Everything {
            let count = self.dispatcher.output.effects.len();
            self.run_core(turn, actions);
            let skipped = &self.dispatcher.output.effects[count..];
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
        self.member.before_engine(&self.cx);
        self.cx.core.handle(now, mem::take(&mut self.cx.events), &mut self.dispatcher.output);
        // During a repair, such as skipping a command, accept the peers' messages without asking the
        // application. The application has no state then, and its thread is busy copying another member's
        // state.
        if self.cx.settings.accept_all_messages || self.member.service.votes_without_state() {
            while let Some(answers) = self.dispatcher.accept_messages() {
                self.cx.core.handle(now, answers, &mut self.dispatcher.output);
            }
        }
        self.end_core_turn(now, actions);
        self.member.identity.update(&self.cx.core, turn.is_periodic, actions);
        self.cx.metadata.update(self.cx.core.return_mark(), self.cx.core.must_relearn());
    }

    fn end_core_turn(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.cx.events = mem::take(&mut self.dispatcher.output.emptied);
        self.waiting_since = None;
        self.core_due_at = self.cx.core.deadline();
        let core = &self.cx.core;
        self.cx.state.progress.set_held(core.holds_own_writes(), core.awaits_credit());
        let shown = CoreState {
            role: self.member.shown_role(&self.cx),
            version: core.version(),
            promised: core.promised(),
            passed: core.passed(),
            is_pipelining: core.is_pipelining(),
        };
        self.dispatcher.publish(now, &shown, &mut self.cx.lag, actions);
    }

    fn order_effects(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let mut deferred = DeferredEffects::default();
        let mut effects = mem::take(&mut self.dispatcher.output.effects);
        for mut effect in effects.drain(..) {
            let is_kept = self.member.review(&mut self.cx, now, &mut effect, actions);
            if is_kept {
                let core = &self.cx.core;
                self.dispatcher.order_effect(
                    now,
                    effect,
                    core.role(),
                    || core.status(),
                    &mut deferred,
                    actions,
                );
            }
        }
        self.dispatcher.output.effects = effects;
        actions.push(Action::Flush);
        self.member.service.hold_execution(&self.cx, actions);
        self.order_identity_write();
        self.dispatcher.order_deferred(now, deferred, &mut self.cx.metadata, actions);
    }

    /// Stops the engine. The only actions that this adds to `actions` are aborts of the requests that the
    /// engine has accepted [PROTO-168].
    pub fn end(&mut self, now: Instant, reason: &StopReason, actions: &mut Vec<Action>) {
        let events = last_events(mem::take(&mut self.cx.events), reason);
        self.cx.core.handle(now, events, &mut self.dispatcher.output);
        self.waits.end(&mut self.dispatcher.output.returned);
        self.dispatcher.end(actions);
    }
}
