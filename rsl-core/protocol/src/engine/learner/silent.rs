//! Tracks the members that stopped responding while this replica was fetching from them. They are tried last,
//! because each has already wasted a receive timeout [XFER-53].

use std::time::Duration;

use super::MemberStatus;
use crate::engine::context::Context;
use crate::types::{Instant, MemberId};

/// After a transfer has timed out, the replica waits at least this long for a better source. The first status
/// rounds can be shorter than one write to a disk, and asking the same source again may cost another timeout.
const MIN_WAIT: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct SilentSources {
    /// The members that stopped responding during their last transfer, oldest first. Each member is avoided
    /// until the given time.
    members: Vec<(MemberId, Instant)>,
    /// When a member was last added to `members` because it stopped responding during a fetch.
    added_at: Option<Instant>,
    /// The source most recently added to `members`. Set only if it was added because an election cancelled
    /// its transfer, rather than because of a timeout.
    given_up: Option<MemberId>,
    /// The member whose fetch was most recently cancelled by an election. Unlike `given_up`, this field stays
    /// set when a new fetch from that member starts.
    spared: Option<MemberId>,
    wait: Wait,
}

/// Tracks the wait for a better member to fetch from. The source is chosen from the first replies to a round
/// of status queries, and those replies may come from members that timed out in an earlier fetch. The replica
/// then waits one round for a better source. In the next round, it accepts any source that is at least as
/// good as the best of the previous round.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    /// The best rank among the members that this replica could have fetched from in the last round of status
    /// queries. A lower rank is better.
    last_round: Option<usize>,
    this_round: Option<usize>,
}

impl SilentSources {
    pub(super) fn add(&mut self, cx: &Context, member: MemberId) {
        self.ask(member);
        // Avoid the source for long enough that the other members can time out on it too, and then elect a
        // primary without it.
        let until = cx.now + cx.settings.receive_timeout + 2 * cx.election_delay;
        // Extend the time to `until` for all other members that are still avoided. Otherwise this replica
        // would alternate between two unresponsive members.
        for (_, known) in self.members.iter_mut().filter(|(_, known)| cx.now < *known) {
            *known = until;
        }
        self.members.push((member, until));
        self.added_at = Some(cx.now);
        // This replica may also fetch from a non-member that has invited it to join a configuration. Limit
        // the number of entries for such non-members.
        let is_other = |(silent, _): &(MemberId, Instant)| !cx.peers.contains_key(silent);
        let others = self.members.iter().filter(|known| is_other(known)).count();
        let excess = others.saturating_sub(cx.settings.limits.non_members);
        self.members.extract_if(.., |known| is_other(known)).take(excess).for_each(drop);
    }

    pub(super) fn give_up(&mut self, cx: &Context, member: MemberId) {
        self.add(cx, member);
        self.given_up = Some(member);
        // The fetch may have been cancelled before `member` could reply. So after its first cancellation,
        // `member` is still preferred to the members that timed out.
        if self.spared.replace(member) != Some(member) {
            self.members.rotate_right(1);
        }
    }

    /// Returns true if invitations from `member` are ignored because a transfer from it timed out. They are
    /// ignored only until other members have had time to send invitations, because `member` may be the only
    /// one that sends any.
    pub(super) fn ignores(&self, cx: &Context, member: MemberId) -> bool {
        let for_others = 2 * cx.election_delay.max(cx.settings.join_messages_interval);
        let is_recent = self.added_at.is_some_and(|at| cx.now.since(at) < for_others);
        is_recent && self.avoids(cx, member) && self.given_up != Some(member)
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.members.iter().any(|(silent, _)| *silent == member)
    }

    /// Returns true if this replica avoids fetching from `member`, because a recent fetch from that member
    /// timed out or was cancelled by an election.
    pub(super) fn avoids(&self, cx: &Context, member: MemberId) -> bool {
        self.members.iter().any(|(silent, until)| *silent == member && cx.now < *until)
    }

    /// Removes `member` from the list of members that timed out during a fetch, because a new fetch from it
    /// begins.
    pub(super) fn ask(&mut self, member: MemberId) {
        self.members.retain(|(silent, _)| *silent != member);
        self.given_up.take_if(|known| *known == member);
        self.wait_anew();
    }

    /// Resets the wait for a better member to fetch from, after that wait has succeeded. The next round of
    /// status queries may then wait again.
    pub(super) const fn wait_anew(&mut self) {
        self.wait = Wait { last_round: None, this_round: None };
    }

    pub(super) fn start_round(&mut self) {
        self.wait.last_round = self.wait.this_round.take().or(self.wait.last_round);
    }

    /// Selects the members to fetch from. Returns the `candidates` that have not timed out in an earlier
    /// fetch. If all have timed out, returns the one whose timeout is oldest. Returns `None` if the caller
    /// should wait for a better source. `may_come` is true if more status replies may arrive.
    pub(super) fn best(
        &mut self,
        cx: &Context,
        mut candidates: Vec<MemberStatus>,
        may_come: bool,
    ) -> Option<Vec<MemberStatus>> {
        let rank =
            |answer: &MemberStatus| self.members.iter().position(|(silent, _)| *silent == answer.member);
        let best = candidates.iter().map(rank).min().flatten();
        candidates.retain(|answer| rank(answer) == best);
        let is_early = best.is_some() && self.added_at.is_some_and(|at| cx.now.since(at) < MIN_WAIT);
        if may_come && (best > self.wait.last_round || is_early) {
            self.wait.this_round = best;
            return None;
        }
        Some(candidates)
    }
}
