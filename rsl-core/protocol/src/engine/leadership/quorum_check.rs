//! Makes a primary step down if a majority no longer replies, or if the primary's log writes hang.
//!
//! As long as the members reply, a stalled primary only stops proposing (see `watch_progress`). It keeps its
//! requests until another primary is elected, because no successor would do better if all disks are slow.

use std::time::Duration;

use super::Leadership;
use crate::engine::context::{Context, RESEND_INTERVAL, Role};
use crate::engine::effect::{AppendSeq, Destination};
use crate::engine::emitter::Emitter;
use crate::engine::proposer::Proposer;
use crate::engine::report::Report;
use crate::types::{Instant, MemberId};
use crate::wire::Named;

/// Whether a primary keeps its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(in crate::engine) enum Tenure {
    Continues,
    StepsDown,
}

/// Tracks how long a primary has waited for replies from a majority, and for its own log writes. Both are
/// checked every second while a vote or a log write is pending.
///
/// Each check adds at most two seconds to the measured waiting time. Otherwise a suspended process would step
/// down as soon as it resumed.
#[derive(Debug, Default)]
pub(super) struct QuorumCheck {
    /// The time of the last check.
    checked_at: Instant,
    /// How long votes have been in flight since a majority last replied.
    majority_wait: Duration,
    /// The members that have replied since `majority_wait` was last reset.
    answered: Vec<MemberId>,
    /// How long the log has been stuck on the same pending write.
    log_wait: Duration,
    /// The oldest pending log write at the time of the last check.
    oldest_write: Option<AppendSeq>,
}

impl QuorumCheck {
    /// Adds the time since the last check to the waits that are still running.
    fn add_waiting_time(&mut self, cx: &Context, proposer: &Proposer) {
        let elapsed = cx.now.since(self.checked_at).min(2 * RESEND_INTERVAL);
        self.checked_at = cx.now;

        let oldest_write = cx.log.first_pending();
        let is_same_write = oldest_write.is_some() && oldest_write == self.oldest_write;
        self.log_wait = if is_same_write { self.log_wait + elapsed } else { Duration::ZERO };
        self.oldest_write = oldest_write;

        if proposer.has_votes_in_flight() {
            self.majority_wait += elapsed;
        } else {
            self.reset_majority_wait();
        }
    }

    /// Restarts the wait for a majority. Called when a majority has replied, or when no reply is needed.
    fn reset_majority_wait(&mut self) {
        self.answered.clear();
        self.majority_wait = Duration::ZERO;
    }
}

impl Leadership {
    /// Restarts the clock of the quorum check when a vote is proposed, unless earlier log writes are still
    /// pending.
    pub(in crate::engine) fn start_quorum_check(&mut self, cx: &Context) {
        if cx.log.all_durable() {
            self.quorum_check.checked_at = cx.now;
        }
    }

    /// Resets the time spent waiting for a majority, so that it does not carry over into the next term.
    pub(in crate::engine) fn reset_quorum_check(&mut self) {
        self.quorum_check.reset_majority_wait();
    }

    /// Records that `member` has replied to this replica. Even a refusal proves that the member is reachable.
    pub(in crate::engine) fn note_response(&mut self, cx: &Context, member: MemberId) {
        if !cx.is_voter(member) {
            return;
        }
        if cx.role != Role::Primary {
            // A primary that has failed records who answers, to tell whether the others can elect a
            // successor without it.
            self.answered_at.retain(|known, _| cx.is_voter(*known));
            if self.failed_at.is_some() {
                self.answered_at.insert(member, cx.now);
            }
            return;
        }
        if !self.quorum_check.answered.contains(&member) {
            self.quorum_check.answered.push(member);
        }
        if self.quorum_check.answered.len() >= cx.others_needed() {
            self.quorum_check.reset_majority_wait();
        }
    }

    pub(in crate::engine) fn quorum_check_at(&self, cx: &Context, proposer: &Proposer) -> Option<Instant> {
        waits_as_primary(cx, proposer).then(|| self.quorum_check.checked_at + RESEND_INTERVAL)
    }

    /// Makes the primary step down if no majority replies, or if a log write hangs, for longer than a
    /// timeout. Before the timeout expires, queries the members that have not replied [HARD-323].
    pub(in crate::engine) fn check_quorum(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        proposer: &Proposer,
    ) -> Tenure {
        if self.quorum_check_at(cx, proposer).is_none_or(|at| cx.now < at) {
            return Tenure::Continues;
        }
        self.quorum_check.add_waiting_time(cx, proposer);

        let QuorumCheck { majority_wait, log_wait, .. } = self.quorum_check;
        let timeout = cx.majority_timeout();
        if majority_wait < timeout && log_wait < timeout {
            if !majority_wait.is_zero() {
                self.query_silent_peers(cx, out);
            }
            return Tenure::Continues;
        }

        if majority_wait >= timeout {
            out.report(Report::MajorityLost(majority_wait));
        } else {
            out.report(Report::LogHangs(log_wait));
        }
        self.yield_to_others(cx);
        Tenure::StepsDown
    }

    /// Sends a status query to the voters that have not replied. Even a busy member, or one with a slow disk,
    /// answers such a query [PROTO-48]. The query is sent without waiting for local log writes, because those
    /// may be hung.
    fn query_silent_peers(&self, cx: &Context, out: &mut Emitter) {
        let query = Named::StatusQuery(cx.own_header(cx.accepted.ballot()));
        let silent = cx.voters().filter(|member| !self.quorum_check.answered.contains(member));
        for to in silent.map(Destination::Peer) {
            out.send_after(to, query.clone(), None);
        }
    }
}

/// Returns true if this primary is waiting for a majority or for a log write. Always false for a sole voter,
/// which never steps down because no other member can take over.
fn waits_as_primary(cx: &Context, proposer: &Proposer) -> bool {
    let waits = proposer.has_votes_in_flight() || !cx.log.all_durable();
    cx.role == Role::Primary && !cx.decides_alone() && waits
}
