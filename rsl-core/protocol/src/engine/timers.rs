//! The timers of each role, and when the engine needs its next turn.

use std::time::Duration;

use super::Parameters;
use super::core::{Engine, Role};
use super::prng::Prng;
use crate::types::Instant;

/// How often the primary or candidate checks whether to resend its vote or Prepare [PROTO-106].
pub(super) const RESEND_INTERVAL: Duration = Duration::from_secs(1);

impl Engine {
    /// Runs the timers of the current role [PROTO-115] [PROTO-175] [PROTO-176].
    pub(super) fn run_timers(&mut self) {
        if self.stopped {
            return;
        }
        if self.role == Role::Secondary && self.acceptor.cache.is_empty() {
            // A learned re-proposal does not set this timer, and a higher promise may keep out all later votes [PROTO-117].
            self.election.at.get_or_insert(self.now + self.silence());
        }
        self.renew_promotion();
        let resend_due = is_due(self.proposer.resend_at, self.now);
        match self.role {
            Role::Initializing if is_due(self.election.status_round_at, self.now) => self.initialize(),
            Role::Secondary if self.election_is_due() && self.acceptor.cache.is_empty() => self.initialize(),
            Role::Preparing => self.run_candidate_timers(resend_due),
            Role::Primary => {
                self.check_leadership();
                if self.role == Role::Primary && resend_due {
                    self.run_resend_timer();
                }
            }
            Role::Inactive | Role::Initializing | Role::Secondary => {}
        }
        self.run_checkpoint_timer();
        self.run_bootstrap_timer();
    }

    pub(super) fn election_is_due(&self) -> bool {
        self.election.is_forced || is_due(self.election.at, self.now)
    }

    /// The latest time for the next turn, even without input.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.stopped {
            return None;
        }
        if self.has_work() {
            return Some(self.now);
        }
        let by_role = match self.role {
            // The cached votes are handled before an election starts.
            Role::Secondary if self.has_log_backlog() && !self.acceptor.cache.is_empty() => None,
            Role::Secondary => {
                let again = self.election.promotion.as_ref().map(|promotion| promotion.again_at);
                self.election.at.into_iter().chain(again).min()
            }
            Role::Preparing => self.election.candidate.as_ref().and_then(|candidate| candidate.retry_at),
            Role::Primary => {
                let heartbeat = self.heartbeat_at().filter(|_| !self.has_log_backlog());
                self.leadership_deadline().into_iter().chain(heartbeat).min()
            }
            Role::Inactive | Role::Initializing => None,
        };
        let invite = self.invites_members().then_some(self.membership.invite_at);
        let timers = [
            self.election.status_round_at,
            self.proposer.resend_at,
            self.checkpoints.deadline(),
            self.bootstrap_deadline(),
            self.laggards.deadline(),
            self.handover.deadline(),
            self.subscription_deadline(),
            self.pulses_deadline(),
            self.forwarding_deadline(),
        ];
        [by_role, invite, self.reads_deadline(), self.loss_deadline()]
            .into_iter()
            .chain(timers)
            .flatten()
            .min()
    }

    /// This turn left work for another turn, which has to follow at once.
    fn has_work(&self) -> bool {
        let accepts = !self.has_log_backlog();
        let demotion = self.role != Role::Primary && self.proposer.is_primary && !self.remains_primary();
        demotion
            || self.handover.wanted.is_some()
            || self.forwarding_can_continue()
            || match self.role {
                Role::Primary => {
                    accepts
                        && self.proposer.is_primary
                        && self.has_room()
                        && !self.proposer.queue.is_empty()
                        && !self.handover.holds_requests()
                }
                Role::Secondary if self.acceptor.cache.is_empty() => self.election.is_forced,
                Role::Secondary | Role::Preparing if !accepts => false,
                Role::Secondary => true,
                Role::Preparing => !self.acceptor.cache.is_empty(),
                Role::Inactive => self.is_member() || self.wants_members_persisted(),
                Role::Initializing => false,
            }
    }
}

pub(super) fn is_due(deadline: Option<Instant>, now: Instant) -> bool {
    deadline.is_some_and(|deadline| now >= deadline)
}

pub(super) fn randomized_election_delay(settings: &Parameters, delay: Duration, prng: &mut Prng) -> Duration {
    prng.randomize_duration(delay, settings.election_randomize_percent, settings.max_election_randomize)
}
