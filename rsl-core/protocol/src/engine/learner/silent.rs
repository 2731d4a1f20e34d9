//! Makes a replica that catches up prefer the members that have not failed it in an earlier fetch [XFER-53].
//!
//! The replica asks all members for their status (a *status round*), and fetches from one that is ahead (the
//! *source*). A source is *silent* if the last fetch from it timed out, or was cancelled for an election. A
//! member with a hung disk, for example, answers status queries at once but sends no log. If the replica
//! always chose the quickest answer, it would never catch up.
//!
//! The silent sources therefore form a queue, and a member's *rank* is its index there. A lower rank is
//! better, and a member outside the queue (rank `None`) is best. If A and then B have timed out, the replica
//! prefers C, then A, then B.

use std::time::Duration;

use super::MemberStatus;
use crate::engine::context::Context;
use crate::types::{Instant, MemberId};

/// After a transfer has timed out, the replica waits at least this long for a better source. The first status
/// rounds can be shorter than one write to a disk, and asking the same source again may cost another timeout.
const MIN_WAIT: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
struct SilentSource {
    member: MemberId,
    avoided_until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct SilentSources {
    /// The silent sources, best rank first.
    queue: Vec<SilentSource>,
    /// When a member was last added to the queue.
    added_at: Option<Instant>,
    /// The last source whose fetch was cancelled for an election.
    last_cancelled: Option<MemberId>,
    wait: Wait,
}

/// Limits the wait for a better source. Suppose that only the silent source B has answered so far. The
/// replica then lets this status round pass, because C may still answer. If C does not, the replica accepts
/// B, or any better source, in the next round.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    /// The best rank that was on offer in the previous status round, and in the current one.
    last_round: Option<usize>,
    this_round: Option<usize>,
}

impl SilentSources {
    /// Puts `member` at the back of the queue, because a fetch from it has timed out.
    pub(super) fn add(&mut self, cx: &Context, member: MemberId) {
        self.remove(member);
        // Avoid the source for long enough that the other members can time out on it too, and then elect a
        // primary without it.
        let avoided_until = cx.now + cx.settings.receive_timeout + 2 * cx.election_delay;
        // Extend the time for all other members that are still avoided. Otherwise this replica would
        // alternate between two unresponsive members.
        for source in &mut self.queue {
            if cx.now < source.avoided_until {
                source.avoided_until = avoided_until;
            }
        }
        self.queue.push(SilentSource { member, avoided_until });
        self.added_at = Some(cx.now);

        // This replica may also fetch from a non-member that has invited it to join a configuration. Limit
        // the number of entries for such non-members.
        let is_non_member = |source: &SilentSource| !cx.peers.contains_key(&source.member);
        let non_members = self.queue.iter().filter(|source| is_non_member(source)).count();
        for _ in cx.settings.limits.non_members..non_members {
            if let Some(index) = self.queue.iter().position(is_non_member) {
                self.queue.remove(index);
            }
        }
    }

    /// Like `add`, for a source whose fetch was cancelled for an election.
    pub(super) fn add_cancelled(&mut self, cx: &Context, member: MemberId) {
        self.add(cx, member);
        // `member` may just have had no time to reply, so it moves to the front of the queue. After a second
        // cancellation in a row, it stays at the back.
        if self.last_cancelled != Some(member) {
            self.queue.rotate_right(1);
        }
        self.last_cancelled = Some(member);
    }

    /// Whether to ignore an invitation (Join message) from `member`, which would start another fetch from it.
    /// The other members get a chance to invite this replica first, or to finish their election. That wait is
    /// short, because `member` may be the only one that invites it.
    pub(super) fn ignores_invitation_from(&self, cx: &Context, member: MemberId) -> bool {
        let wait_for_others = 2 * cx.election_delay.max(cx.settings.join_messages_interval);
        let is_recent = self.added_at.is_some_and(|at| cx.now.since(at) < wait_for_others);
        is_recent && self.avoids(cx, member)
    }

    pub(super) fn contains(&self, member: MemberId) -> bool {
        self.queue.iter().any(|source| source.member == member)
    }

    /// Returns true if this replica avoids fetching from `member`, because a recent fetch from that member
    /// timed out or was cancelled by an election.
    pub(super) fn avoids(&self, cx: &Context, member: MemberId) -> bool {
        self.queue.iter().any(|source| source.member == member && cx.now < source.avoided_until)
    }

    /// Removes `member` from the queue, because a new fetch from it begins.
    pub(super) fn remove(&mut self, member: MemberId) {
        self.queue.retain(|source| source.member != member);
        self.reset_wait();
    }

    /// Resets the wait for a better member to fetch from, after that wait has succeeded. The next round of
    /// status queries may then wait again.
    pub(super) const fn reset_wait(&mut self) {
        self.wait = Wait { last_round: None, this_round: None };
    }

    pub(super) fn start_round(&mut self) {
        if let Some(rank) = self.wait.this_round.take() {
            self.wait.last_round = Some(rank);
        }
    }

    /// Returns the `candidates` with the best rank, or `None` if the caller should wait for a better source.
    /// `more_may_answer` is true if more status replies may arrive.
    pub(super) fn best_or_wait(
        &mut self,
        cx: &Context,
        mut candidates: Vec<MemberStatus>,
        more_may_answer: bool,
    ) -> Option<Vec<MemberStatus>> {
        let rank =
            |answer: &MemberStatus| self.queue.iter().position(|source| source.member == answer.member);
        let best_rank = candidates.iter().map(rank).min().flatten();
        candidates.retain(|answer| rank(answer) == best_rank);

        // The replica waits one round for each worsening of the offer, and at least `MIN_WAIT` before it
        // returns to a silent source.
        let is_worse_than_last_round = best_rank > self.wait.last_round;
        let is_too_early = best_rank.is_some() && self.added_at.is_some_and(|at| cx.now.since(at) < MIN_WAIT);
        if more_may_answer && (is_worse_than_last_round || is_too_early) {
            self.wait.this_round = best_rank;
            return None;
        }
        Some(candidates)
    }
}
