//! The engine turn; elections, role notification, shutdown and timers (sections 5.6, 12, 13, 17, 19).

use std::time::Duration;

use super::{Asked, LegacyModel, POLL_INTERVAL};
use rsl_core_protocol::engine::{AbortReason, Answer, Apply, Effect, QuestionId, Role, StopReason};
use rsl_core_protocol::types::Instant;

/// The current step of the turn in progress [PROTO-53].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// No turn is in progress.
    Idle,
    Bootstrap,
    Votes,
    /// The number of queued messages left for this turn.
    Messages(usize),
    Roles,
    Timers,
    Joins,
}

impl LegacyModel {
    /// Runs the turn in progress, or a new one, until it ends or has to wait.
    pub(super) fn run(&mut self) {
        if self.step == Step::Idle {
            let is_poll_due = self.last_turn.is_none_or(|last| self.now >= last + POLL_INTERVAL);
            let wants_turn = self.wake || is_poll_due;
            if self.is_waiting() || !wants_turn {
                return;
            }
            self.wake = false;
            self.last_turn = Some(self.now);
            self.heartbeat();
            self.step = Step::Bootstrap;
        }
        while !self.must_pause() && self.step != Step::Idle {
            self.step = match self.step {
                Step::Idle => Step::Idle,
                Step::Bootstrap => {
                    self.advance_bootstrap();
                    if self.role == Role::Inactive {
                        self.check_bootstrap();
                    }
                    if !self.persisting {
                        self.take_batch();
                    }
                    Step::Votes
                }
                Step::Votes => {
                    self.handle_batch();
                    let is_unfinished = !self.batch.is_empty() || self.accepted_in_batch;
                    if is_unfinished { Step::Votes } else { Step::Messages(self.messages.len()) }
                }
                Step::Messages(0) => Step::Roles,
                Step::Messages(remaining) => {
                    if let Some(message) = self.messages.pop_front() {
                        self.dispatch(message);
                    }
                    Step::Messages(remaining - 1)
                }
                Step::Roles => {
                    self.notify_role();
                    Step::Timers
                }
                Step::Timers => {
                    self.handle_timers();
                    Step::Joins
                }
                Step::Joins => {
                    self.send_joins();
                    Step::Idle
                }
            };
        }
    }

    /// Whether the turn must pause. Appends do not pause it, because the effects that depend on
    /// them are held back.
    pub(super) fn must_pause(&self) -> bool {
        let has_ended = self.stopped || self.deadlocked;
        let awaits_result = self.persisting || self.asked.is_some() || self.transfer.is_some();
        has_ended || awaits_result
    }

    pub(super) fn on_answered(&mut self, question: QuestionId, answer: Answer) {
        let Some((expected, _)) = &self.asked else { return };
        if *expected != question {
            return;
        }
        let asked = self.asked.take().map(|(_, asked)| asked);
        match (asked, answer) {
            (Some(Asked::MayLead), Answer::MayLead(cookie)) => self.may_lead(cookie),
            (Some(Asked::AcceptVote(vote)), Answer::Accept(accept)) => self.answer_vote(&vote, accept),
            (Some(Asked::AcceptPrepare(prepare, from)), Answer::Accept(accept)) => {
                self.answer_prepare(&prepare, from, accept);
            }
            _ => self.crash("the answer does not fit the question"),
        }
    }

    /// Notifies the application of a new role. A primary without an outstanding vote proposes the next one
    /// [PROTO-102] [PROTO-127] [PROTO-128].
    fn notify_role(&mut self) {
        if self.role == Role::Primary {
            if self.outstanding.is_some() {
                return;
            }
            if !self.is_primary {
                self.is_primary = true;
                // The vote that the election proposed again is queued for execution before these
                // notifications [PROTO-130].
                self.emit(Effect::Apply(Apply::Status { is_primary: true }));
                self.emit(Effect::Apply(Apply::PrimaryRecovered));
            }
            self.end_transition();
            self.propose_next();
        } else {
            self.demote();
            self.end_transition();
        }
    }

    fn end_transition(&mut self) {
        if self.transitioning {
            self.transitioning = false;
            self.emit(Effect::Apply(Apply::Hold(false)));
        }
    }

    /// Aborts the requests of a former primary, and tells its application that it has stepped down
    /// [PROTO-131].
    pub(super) fn demote(&mut self) {
        if self.is_primary {
            self.is_primary = false;
            self.abort_all(AbortReason::NotPrimary);
            self.emit(Effect::Apply(Apply::Status { is_primary: false }));
        }
    }

    /// Aborts all requests, and stops the replica [PROTO-168].
    pub(super) fn shut_down(&mut self, reason: StopReason) {
        self.shutting_down = true;
        if self.transitioning && self.executed < self.passed {
            // Shutdown waits for execution, and execution waits for promotion [HARD-329].
            self.deadlocked = true;
            return;
        }
        self.abort_all(AbortReason::ShuttingDown);
        self.stop(reason);
    }

    /// Handles the timers for an election, a resend and a checkpoint query [PROTO-115] [PROTO-175]
    /// [PROTO-176].
    fn handle_timers(&mut self) {
        let is_election_due = self.election_at.is_some_and(|time| self.now >= time);
        let wants_election = self.role == Role::Secondary && (is_election_due || self.election_forced);
        if wants_election && self.vote_cache.is_empty() {
            self.start_status_round();
        }

        let has_expired = |time: Option<Instant>| time.is_some_and(|time| self.now > time);
        if has_expired(self.action_at) {
            match self.role {
                Role::Initializing => self.start_status_round(),
                Role::Preparing if has_expired(self.give_up_at) => self.start_status_round(),
                Role::Preparing => {
                    self.resend_prepare();
                    self.action_at = Some(self.now + super::RESEND_INTERVAL);
                }
                Role::Primary => {
                    self.resend_vote();
                    self.action_at = Some(self.now + super::RESEND_INTERVAL);
                }
                Role::Inactive | Role::Secondary => {}
            }
        }

        if self.query_at.is_some_and(|time| self.now > time) {
            if self.role == Role::Primary && self.wanted_copy.is_some() {
                self.query_all();
                self.query_at = Some(self.now + self.settings.checkpoint_query_interval);
            } else {
                self.wanted_copy = None;
                self.query_at = None;
            }
        }
    }

    /// The next time at which a turn has work to do without any input. Legacy runs a turn every 10
    /// ms, but those before this time do nothing.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let is_idle_primary = self.role == Role::Primary && self.outstanding.is_none();
        let can_propose = is_idle_primary && !self.queue.is_empty();
        let has_input = self.wake || self.staged.is_some();
        if has_input || can_propose || self.step != Step::Idle {
            return Some(self.now);
        }
        let election = match self.role {
            Role::Secondary if self.election_forced => Some(self.now),
            Role::Secondary => self.election_at,
            _ => None,
        };
        let heartbeat = is_idle_primary.then_some(self.heartbeat_poll_at);
        let joins = (self.configuration.number > self.defunct.saturating_add(1))
            .then(|| self.joins_sent_at.map_or(self.now, |time| time + self.settings.join_messages_interval));
        let bootstrap = self.bootstrap.as_ref().map(|call| call.resend_at.min(call.deadline));
        // These timers fire only after their deadline, not at it.
        let just_after = |time: Option<Instant>| time.map(|time| time + Duration::from_micros(1));
        let timers =
            [election, just_after(self.action_at), just_after(self.query_at), heartbeat, joins, bootstrap];
        timers.into_iter().flatten().min()
    }

    /// Sends Join periodically, until the previous configuration is known to be retired [PROTO-150].
    fn send_joins(&mut self) {
        if self.configuration.number <= self.defunct.saturating_add(1) {
            return;
        }
        let due =
            self.joins_sent_at.is_none_or(|time| self.now >= time + self.settings.join_messages_interval);
        if due {
            let join = self.join_message();
            self.send_all(join);
            self.joins_sent_at = Some(self.now);
        }
    }
}
