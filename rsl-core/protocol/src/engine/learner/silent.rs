//! Makes a replica that catches up prefer the members that have not failed it in an earlier fetch [XFER-53].
//!
//! The replica asks all members for their status (a *status round*), and fetches from one that is ahead (the
//! *source*). A source is *silent* if the last fetch from it timed out, or was cancelled for an election. A
//! member with a hung disk, for example, answers status queries at once but sends no log. If the replica
//! always chose the quickest answer, it would never catch up.
//!
//! The silent sources therefore form a queue, which gives each member a [`Rank`]. If A and then B have timed
//! out, the replica prefers C, then A, then B.

use std::time::Duration;

use super::MemberStatus;
use crate::engine::context::Context;
use crate::types::{Instant, MemberId};

/// After a fetch has timed out, the replica waits at least this long for a better source. The first status
/// rounds can be shorter than one write to a disk, and asking the same source again may cost another timeout.
const MIN_WAIT: Duration = Duration::from_millis(250);

/// How good a member is as a source. A lower rank is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    #[default]
    NotSilent,
    /// The member's index in the queue of silent sources.
    Silent(usize),
}

#[derive(Clone, Copy, Debug)]
struct SilentSource {
    member: MemberId,
    /// Until this time, a status round that has a majority without this member ignores that it is ahead.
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
    wait: WaitForBetter,
}

/// Limits the wait for a better source. Suppose that only the silent source B has answered so far. The
/// replica then lets this status round pass, because C may still answer. If C does not, the replica accepts
/// B, or any better source, in the next round.
#[derive(Clone, Copy, Debug, Default)]
struct WaitForBetter {
    /// The best rank on offer in the last round that the replica has let pass. It accepts that rank now.
    accepted: Rank,
    /// The best rank on offer in this round, if the replica has declined it. Otherwise `NotSilent`.
    declined: Rank,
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
        self.limit_non_members(cx);
    }

    /// Drops the first non-members from the queue if it has too many. A non-member becomes a source by
    /// inviting this replica to join a configuration.
    fn limit_non_members(&mut self, cx: &Context) {
        let is_non_member = |source: &SilentSource| !cx.peers.contains_key(&source.member);
        let non_members = self.queue.iter().filter(|source| is_non_member(source)).count();
        let excess = non_members.saturating_sub(cx.settings.limits.non_members);
        for _ in 0..excess {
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
    /// short, because `member` may be the only one that invites it. It repeats for each avoided source of a
    /// better rank, so that the quickest inviter does not get every turn.
    pub(super) fn ignores_invitation_from(&self, cx: &Context, member: MemberId) -> bool {
        let wait_for_others = 2 * cx.election_delay.max(cx.settings.join_messages_interval);
        let better = self.queue.iter().take_while(|source| source.member != member);
        let wait = better
            .filter(|source| cx.now < source.avoided_until)
            .fold(wait_for_others, |wait, _| wait + wait_for_others);
        let is_recent = self.added_at.is_some_and(|at| cx.now.since(at) < wait);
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

    /// Ends the wait for a better source. The next status round may then wait again.
    pub(super) const fn reset_wait(&mut self) {
        self.wait = WaitForBetter { accepted: Rank::NotSilent, declined: Rank::NotSilent };
    }

    pub(super) fn start_round(&mut self) {
        if self.wait.declined != Rank::NotSilent {
            self.wait = WaitForBetter { accepted: self.wait.declined, declined: Rank::NotSilent };
        }
    }

    fn rank(&self, member: MemberId) -> Rank {
        self.queue.iter().position(|source| source.member == member).map_or(Rank::NotSilent, Rank::Silent)
    }

    /// Returns the `candidates` with the best rank, or `None` if the caller should wait for a better source.
    /// `more_may_answer` is true if more status replies may arrive.
    pub(super) fn best_or_wait(
        &mut self,
        cx: &Context,
        mut candidates: Vec<MemberStatus>,
        more_may_answer: bool,
    ) -> Option<Vec<MemberStatus>> {
        let best_rank = candidates.iter().map(|answer| self.rank(answer.member)).min().unwrap_or_default();
        candidates.retain(|answer| self.rank(answer.member) == best_rank);

        // The replica waits one round for each worsening of the offer, and at least `MIN_WAIT` before it
        // returns to a silent source.
        let is_worse_than_accepted = best_rank > self.wait.accepted;
        let has_just_timed_out = self.added_at.is_some_and(|at| cx.now.since(at) < MIN_WAIT);
        let is_too_early = best_rank != Rank::NotSilent && has_just_timed_out;
        if more_may_answer && (is_worse_than_accepted || is_too_early) {
            self.wait.declined = best_rank;
            return None;
        }
        Some(candidates)
    }
}
