//! The sources that have gone silent in a transfer. Each of them has cost a receive timeout, so they are asked
//! last [XFER-53].

use super::Answer;
use crate::engine::context::Context;
use crate::types::{Instant, MemberId};

#[derive(Debug, Default)]
pub(super) struct SilentSources {
    /// The members that stopped responding during their last transfer, oldest first. Each member is avoided until the given time.
    members: Vec<(MemberId, Instant)>,
    /// When the last silent source was added.
    added_at: Option<Instant>,
    /// The most recently added source. Set only if an election cancelled its transfer before the timeout.
    given_up: Option<MemberId>,
    /// The source of the last transfer that an election cancelled. It stays set when a new transfer from that source starts.
    spared: Option<MemberId>,
    wait: Wait,
}

/// Tracks the wait for a better source to fetch from. A status round acts on the first replies, which may come from a source that timed out
/// earlier. The learner therefore waits one round for a better source. In the next round, it accepts any source that ranks as well as the
/// previous round's best.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    /// The best rank among the sources of the last round. A lower rank is better.
    last_round: Option<usize>,
    this_round: Option<usize>,
}

impl SilentSources {
    pub(super) fn add(&mut self, cx: &Context, member: MemberId) {
        self.ask(member);
        // Avoid the source for long enough that the other members can time out on it too, and then elect a primary without it.
        let until = cx.now + cx.settings.receive_timeout + 2 * cx.election_delay;
        // Extend the time for which the earlier silent sources are avoided. Otherwise this replica would alternate between two silent
        // sources.
        self.members.iter_mut().filter(|(_, known)| cx.now < *known).for_each(|(_, known)| *known = until);
        self.members.push((member, until));
        self.added_at = Some(cx.now);
        // A source that has sent an invitation may be a non-member, so limit the number of entries for non-members.
        let is_other = |(silent, _): &(MemberId, Instant)| !cx.peers.contains_key(silent);
        let others = self.members.iter().filter(|known| is_other(known)).count();
        let excess = others.saturating_sub(cx.settings.limits.non_members);
        self.members.extract_if(.., |known| is_other(known)).take(excess).for_each(drop);
    }

    pub(super) fn give_up(&mut self, cx: &Context, member: MemberId) {
        self.add(cx, member);
        self.given_up = Some(member);
        // The transfer may have been cancelled before the source could reply. So on the first cancellation, rank the source above those
        // that timed out.
        if self.spared.replace(member) != Some(member) {
            self.members.rotate_right(1);
        }
    }

    /// Returns true if invitations from `member` are currently ignored. This requires a transfer from `member` to have timed out. It lasts
    /// only until other members have had time to invite, because `member` may be the only inviter.
    pub(super) fn ignores(&self, cx: &Context, member: MemberId) -> bool {
        let for_others = 2 * cx.election_delay.max(cx.settings.join_messages_interval);
        let is_recent = self.added_at.is_some_and(|at| cx.now.since(at) < for_others);
        is_recent && self.avoids(cx, member) && self.given_up != Some(member)
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.members.iter().any(|(silent, _)| *silent == member)
    }

    /// Returns true if other sources are currently preferred to `member`.
    pub(super) fn avoids(&self, cx: &Context, member: MemberId) -> bool {
        self.members.iter().any(|(silent, until)| *silent == member && cx.now < *until)
    }

    /// Removes `member` from the silent sources, because a new transfer from it begins.
    pub(super) fn ask(&mut self, member: MemberId) {
        self.members.retain(|(silent, _)| *silent != member);
        self.given_up.take_if(|known| *known == member);
        self.wait_anew();
    }

    /// Resets the wait after it has succeeded, so that the next status round may again wait for a better source.
    pub(super) const fn wait_anew(&mut self) {
        self.wait = Wait { last_round: None, this_round: None };
    }

    pub(super) fn start_round(&mut self) {
        self.wait.last_round = self.wait.this_round.take().or(self.wait.last_round);
    }

    /// Returns the `candidates` that have not timed out in a transfer or, if all have, the one with the oldest timeout. Returns `None` if
    /// the status round should wait for a better source. `may_come` is true if more replies may arrive.
    pub(super) fn best(&mut self, mut candidates: Vec<Answer>, may_come: bool) -> Option<Vec<Answer>> {
        let rank = |answer: &Answer| self.members.iter().position(|(silent, _)| *silent == answer.member);
        let best = candidates.iter().map(rank).min().flatten();
        candidates.retain(|answer| rank(answer) == best);
        if may_come && best > self.wait.last_round {
            self.wait.this_round = best;
            return None;
        }
        Some(candidates)
    }
}
