//! Lets a primary track how many decrees each member has applied. This matters because a successor must apply
//! all committed decrees before it leads.
//!
//! If the primary's own application hangs or falls behind, the primary hands over to a member that has
//! applied more.
//!
//! If every secondary is more than an election delay behind, the primary throttles writes. It proposes one
//! vote for every two decrees that the most advanced secondary applies. Once that secondary has nearly caught
//! up, the limit rises to two votes per applied decree. The limit is removed when it no longer delays any
//! request.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::context::Context;
use crate::types::{Decree, Instant, MemberId, RareBranch};

/// While writes are throttled, each proposed vote costs the primary this many credits.
const VOTE_COST: u64 = 2;
/// The credits that the primary earns for each decree that the pace-setting secondary executes, while that
/// secondary is far behind.
const CREDIT_WHEN_FAR: u64 = 1;
/// The same, once it has nearly caught up.
const CREDIT_WHEN_NEAR: u64 = 4;

/// The state of write throttling. One secondary sets the pace: each decree that it applies earns the primary
/// credit for further proposals.
#[derive(Clone, Copy, Debug)]
pub(super) struct Throttle {
    member: MemberId,
    /// Whether the member has nearly caught up.
    is_near: bool,
    credit: u64,
}

impl Throttle {
    /// Throttles the writes for a member that is far behind.
    pub(super) const fn new(member: MemberId) -> Throttle {
        Throttle { member, is_near: false, credit: 0 }
    }

    pub(super) const fn earn(&mut self, decrees: u64) {
        let earned = decrees.saturating_mul(if self.is_near { CREDIT_WHEN_NEAR } else { CREDIT_WHEN_FAR });
        self.credit = self.credit.saturating_add(earned);
    }

    pub(super) const fn spend(&mut self) {
        self.credit = self.credit.saturating_sub(VOTE_COST);
    }

    pub(super) const fn holds_requests(self) -> bool {
        self.credit < VOTE_COST
    }
}

/// The execution progress of one member.
#[derive(Clone, Copy, Debug, Default)]
struct Execution {
    executed: Decree,
    /// The last time at which the member applied a decree or was idle.
    progress_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    taken_at: Instant,
    decree: Decree,
}

/// The recent values of a rising decree, oldest first. One sample is taken at each heartbeat.
#[derive(Debug, Default)]
struct Samples(VecDeque<Sample>);

impl Samples {
    /// Adds a sample. Keeps the samples that are younger than `max_age`, plus one older sample.
    fn add(&mut self, now: Instant, decree: Decree, max_age: Duration) {
        self.0.push_back(Sample { taken_at: now, decree });
        while self.0.get(1).is_some_and(|second| now.since(second.taken_at) >= max_age) {
            self.0.pop_front();
        }
    }

    /// The value of the newest sample that has at least this `age`.
    fn as_of(&self, now: Instant, age: Duration) -> Option<Decree> {
        let sample = self.0.iter().rfind(|sample| now.since(sample.taken_at) >= age)?;
        Some(sample.decree)
    }

    fn oldest(&self) -> Option<Decree> {
        self.0.front().map(|sample| sample.decree)
    }
}

/// What a primary knows about the execution progress of the members, during one term.
#[derive(Debug, Default)]
pub(super) struct Pace {
    own: Execution,
    /// Whether this primary had decrees left to execute after the last call of the engine.
    was_busy: bool,
    /// The execution progress of each voting member that has reported its last executed decree.
    members: BTreeMap<MemberId, Execution>,
    /// The primary's last applied decree, during the last election delay.
    applied: Samples,
    /// The last committed decree, during the last majority timeout.
    committed: Samples,
    /// The member that was last asked to take over because this primary applies decrees too slowly.
    last_asked: Option<MemberId>,
    /// The state of write throttling, or `None` if writes are not throttled.
    throttle: Option<Throttle>,
}

impl Pace {
    /// Returns true if this primary's execution is stalled while another member is ahead. A member is assumed
    /// to be ahead if it still acknowledges votes but has stopped reporting its progress in this term. Each
    /// call also records this primary's own progress.
    pub(super) fn is_stuck_behind_member(
        &mut self,
        cx: &Context,
        answers_heartbeats: impl Fn(MemberId) -> bool,
    ) -> bool {
        if !self.was_busy || cx.executed != self.own.executed {
            self.own = Execution { executed: cx.executed, progress_at: cx.now };
        }
        self.was_busy = !cx.execution_is_idle();
        if !self.own_execution_is_stuck(cx) {
            return false;
        }
        self.members.iter().any(|(member, execution)| {
            let may_be_ahead = cx.has_recent_ack(*member) && !answers_heartbeats(*member);
            execution.executed > cx.executed || may_be_ahead
        })
    }

    /// Returns true if this primary has decrees to apply, but has applied none for a whole majority timeout.
    pub(super) fn own_execution_is_stuck(&self, cx: &Context) -> bool {
        cx.settings.watches_execution
            && self.was_busy
            && cx.now.since(self.own.progress_at) >= cx.majority_timeout()
    }

    /// Returns true if `member` has applied nearly as many decrees as this primary, according to its last
    /// report.
    pub(super) fn is_near(&self, member: MemberId) -> bool {
        let Some(execution) = self.members.get(&member) else { return false };
        execution.executed >= self.applied.oldest().unwrap_or(Decree::ZERO)
    }

    /// Returns a member that should take over because this primary applies decrees too slowly. That is the
    /// case if committed decrees have stayed unapplied here for `majority_timeout`, and the member has
    /// applied them. Members are tried round-robin, because a member's application may decline to
    /// lead [V7-57]. Called at each heartbeat.
    pub(super) fn better_primary(&mut self, cx: &Context) -> Option<MemberId> {
        let timeout = cx.majority_timeout();
        self.committed.add(cx.now, cx.passed, timeout);
        let committed_long_ago = self.committed.as_of(cx.now, timeout)?;
        if cx.executed >= committed_long_ago {
            return None;
        }

        // The successor must be well ahead. A member that is nearly as slow as this primary would hand the
        // leadership back.
        let required = self.committed.as_of(cx.now, timeout / 2)?;
        let mut candidates = self
            .members
            .iter()
            .filter(|(member, execution)| execution.executed >= required && cx.has_recent_ack(**member))
            .map(|(member, _)| *member);
        let next_in_turn = candidates.clone().find(|member| Some(*member) > self.last_asked);
        let successor = next_in_turn.or_else(|| candidates.next())?;

        self.last_asked = Some(successor);
        // Start measuring afresh, so that the next member is asked only after another timeout.
        self.committed.0.clear();
        Some(successor)
    }

    /// Records the last executed decree that a member reports in its answer to a heartbeat.
    pub(super) fn on_report(&mut self, cx: &Context, member: MemberId, executed: Option<Decree>) {
        let is_tracked = cx.settings.watches_execution && cx.is_voter(member);
        let executed = match executed {
            Some(executed) if is_tracked => executed,
            Some(_) | None => {
                self.members.remove(&member);
                return;
            }
        };
        // A first report shows no progress yet.
        let known = self.members.entry(member).or_insert(Execution { executed, progress_at: Instant(0) });
        if executed > known.executed {
            if let Some(throttle) = &mut self.throttle
                && throttle.member == member
            {
                throttle.earn(executed.0 - known.executed.0);
            }
            *known = Execution { executed, progress_at: cx.now };
        }
    }

    /// Decides at each heartbeat whether to throttle writes.
    pub(super) fn review(&mut self, cx: &Context) {
        self.applied.add(cx.now, cx.executed, cx.election_delay);
        // A member is near if it has applied what this primary had applied an election delay ago.
        let near_from = self.applied.as_of(cx.now, cx.election_delay).unwrap_or(Decree::ZERO);
        let was_holding = self.holds_requests();
        // Throttling ends, unless it is renewed below.
        let unspent = self.throttle.take().map_or(0, |throttle| throttle.credit);
        if cx.excuses_lag {
            return;
        }

        let Some((member, executed)) = self.pace_setter(cx, near_from) else { return };
        let is_near = executed >= near_from;
        // Keep throttling while requests are still held back. Releasing them all at once would put the
        // lagging member far behind again.
        if !is_near || was_holding {
            RareBranch::Throttled.reached();
            // Credit does not pile up across heartbeats. A near member always allows one vote.
            let credit = if is_near { VOTE_COST } else { unspent.min(VOTE_COST) };
            self.throttle = Some(Throttle { member, is_near, credit });
        }
    }

    /// Returns the most advanced full voter and its last executed decree. Returns `None` if a voter's
    /// progress is unknown, because that voter may be nearly up to date. A voter whose execution hangs is
    /// ignored, because waiting for it would stop the set.
    fn pace_setter(&self, cx: &Context, near_from: Decree) -> Option<(MemberId, Decree)> {
        let mut best = None;
        for member in cx.full_voters().filter(|member| cx.has_recent_ack(*member)) {
            let Execution { executed, progress_at } = *self.members.get(&member)?;
            let hangs = executed < near_from && cx.now.since(progress_at) >= cx.majority_timeout();
            if !hangs && best.is_none_or(|(_, best_executed)| executed >= best_executed) {
                best = Some((member, executed));
            }
        }
        best
    }

    pub(super) const fn stop_throttling(&mut self) {
        self.throttle = None;
    }

    pub(super) const fn is_throttling(&self) -> bool {
        self.throttle.is_some()
    }

    /// Whether queued requests have to wait.
    pub(super) fn holds_requests(&self) -> bool {
        self.throttle.is_some_and(Throttle::holds_requests)
    }

    /// While writes are throttled, charges the cost of proposing one queued vote against the primary's
    /// credit.
    pub(super) const fn charge_for_vote(&mut self) {
        if let Some(throttle) = &mut self.throttle {
            throttle.spend();
        }
    }
}
