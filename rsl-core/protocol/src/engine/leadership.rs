//! When a primary steps down by itself: a majority no longer answers, or its log hangs.

use std::collections::BTreeSet;
use std::time::Duration;

use super::core::{Engine, Role};
use super::effect::{AppendSeq, Destination, Effect};
use super::log_book::AcceptorState;
use super::report::Report;
use super::timers::RESEND_INTERVAL;
use crate::types::{Instant, MemberId};
use crate::wire::Message;

/// The log hangs if a record waits longer than this for stable storage. No election starts meanwhile.
const LOG_HANG_TIME: Duration = Duration::from_secs(1);

/// What a primary knows about its majority and its log. It checks both every second while a vote or a log
/// record waits.
///
/// Each check counts at most two seconds. Otherwise a process that was suspended would step down when it
/// resumes.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// How long to wait before stepping down; `None`: the election delay.
    pub(super) limit: Option<Duration>,
    /// The time of the last check.
    checked_at: Instant,
    /// How long a vote has waited without any answer of a majority.
    unanswered: Duration,
    /// The members that have answered in that time.
    answered: BTreeSet<MemberId>,
    /// How long the same log record has been the first one that is not durable.
    hanging: Duration,
    /// The first record that was not durable at the last check.
    hangs_at: Option<AppendSeq>,
}

impl Leadership {
    /// A vote is proposed, and nothing waited before it: the time starts here.
    pub(super) const fn begin(&mut self, now: Instant) {
        self.checked_at = now;
    }

    /// A majority has answered, or this replica is not primary.
    pub(super) fn majority_answered(&mut self) {
        self.answered.clear();
        self.unanswered = Duration::ZERO;
    }
}

impl Engine {
    /// A member has answered a message of this replica. Even a refusal proves that it is reachable.
    pub(super) fn note_response(&mut self, member: MemberId) {
        if self.role != Role::Primary || !self.is_voter(member) {
            return;
        }
        self.proposer.leadership.answered.insert(member);
        if self.proposer.leadership.answered.len() >= self.others_needed() {
            self.proposer.leadership.majority_answered();
        }
    }

    /// Whether this primary waits for a majority or for its log. A sole member does not step down: no other
    /// member can take over.
    fn waits_as_primary(&self) -> bool {
        let waits = !self.proposer.outstanding.is_empty() || !self.log.all_durable();
        self.role == Role::Primary && !self.decides_alone() && waits
    }

    pub(super) fn leadership_deadline(&self) -> Option<Instant> {
        self.waits_as_primary().then(|| self.proposer.leadership.checked_at + RESEND_INTERVAL)
    }

    /// Steps down without a majority, or with a log that hangs. Queries the silent members before that
    /// [HARD-323].
    pub(super) fn check_leadership(&mut self) {
        if self.leadership_deadline().is_none_or(|at| self.now < at) {
            return;
        }
        let passed = self.now.since(self.proposer.leadership.checked_at).min(2 * RESEND_INTERVAL);
        let hangs_at = self.log.first_pending().map(|(seq, _)| seq);
        let leadership = &mut self.proposer.leadership;
        leadership.checked_at = self.now;
        let same = hangs_at.is_some() && hangs_at == leadership.hangs_at;
        leadership.hanging = if same { leadership.hanging + passed } else { Duration::ZERO };
        leadership.hangs_at = hangs_at;
        if !self.proposer.outstanding.is_empty() {
            leadership.unanswered += passed;
        } else {
            leadership.majority_answered();
        }
        // At least two checks: one lost packet is no reason to step down.
        let (unanswered, hanging) = (leadership.unanswered, leadership.hanging);
        let limit = leadership.limit.unwrap_or(self.election.delay);
        let limit = limit.min(self.settings.vote_max_outstanding_interval).max(2 * RESEND_INTERVAL);
        if unanswered >= limit {
            self.report(Report::MajorityLost(unanswered));
            self.initialize();
        } else if hanging >= limit {
            self.report(Report::LogHangs(hanging));
            self.initialize();
        } else if !unanswered.is_zero() {
            self.query_silent_peers();
        }
    }

    /// Sends a status query to the silent members. A member answers it even if it is busy or its disk is slow
    /// [PROTO-48]. The query does not wait for this replica's log, which may be what hangs.
    fn query_silent_peers(&mut self) {
        let query = Message::StatusQuery(self.own_header(self.accepted.ballot()));
        let silent = self.voters().filter(|member| !self.proposer.leadership.answered.contains(member));
        for to in silent.map(Destination::Peer).collect::<Vec<_>>() {
            self.out.push(Effect::Send { to, message: query.clone(), after: None });
        }
    }

    /// What this replica has accepted and promised.
    pub(super) fn acceptor_state(&self) -> AcceptorState {
        AcceptorState {
            newest: self.newest(),
            configuration: self.configuration.number,
            promised: self.promised,
        }
    }

    /// What this replica has accepted and promised durably.
    pub(super) fn durable_acceptor_state(&self) -> AcceptorState {
        self.log.durable_acceptor_state().unwrap_or_else(|| self.acceptor_state())
    }

    /// The first log record has waited so long for the disk that nothing should start that needs the log.
    pub(super) fn log_hangs(&self) -> bool {
        self.log.first_pending().is_some_and(|(_, since)| self.now.since(since) >= LOG_HANG_TIME)
    }

    /// The replica accepts and proposes no vote until its log has caught up. Otherwise the waiting records
    /// would fill the memory, or a checkpoint that is due would never find the vote after its state durable
    /// [XFER-34].
    pub(super) fn has_log_backlog(&self) -> bool {
        self.log.pending_len() > self.settings.max_cache_len || self.save_waits_for_log()
    }
}
