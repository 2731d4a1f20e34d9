//! The sources that have gone silent in a transfer. Each of them has cost a receive timeout, so they are asked
//! last [XFER-53].

use super::Answer;
use crate::engine::context::Context;
use crate::types::{Instant, MemberId};

#[derive(Debug, Default)]
pub(super) struct SilentSources {
    /// The members whose last transfer ended in silence, the most recent one last, and until when each is avoided.
    members: Vec<(MemberId, Instant)>,
    /// When the last silent source was added.
    added_at: Option<Instant>,
    /// The last silent source, if its transfer was abandoned for an election before the transfer timed out.
    given_up: Option<MemberId>,
    /// The last source whose transfer was abandoned for an election, even if another transfer from it has begun since.
    spared: Option<MemberId>,
    wait: Wait,
}

/// The wait for a better transfer source. The first answers decide a status round, and a source that went silent in a transfer may answer
/// first. So the learner waits one round for better sources. In the next round, it accepts any source that is as good as the previous
/// round's best.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    /// The best rank among the sources of the last round. A lower rank is better.
    last_round: Option<usize>,
    this_round: Option<usize>,
}

impl SilentSources {
    pub(super) fn add(&mut self, cx: &Context, member: MemberId) {
        self.ask(member);
        // This is enough time for the other members to find the source silent too, and for an election without it.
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
        // The source may have had no time to answer. So when its transfer is abandoned for the first time, it is still preferred to the
        // sources that timed out.
        if self.spared.replace(member) != Some(member) {
            self.members.rotate_right(1);
        }
    }

    /// Whether the invitations of `member` are ignored. That member may be the only inviter. So it is ignored only
    /// after a whole timeout of silence, and only until the other members have had time to invite.
    pub(super) fn ignores(&self, cx: &Context, member: MemberId) -> bool {
        let for_others = 2 * cx.election_delay.max(cx.settings.join_messages_interval);
        let is_recent = self.added_at.is_some_and(|at| cx.now.since(at) < for_others);
        is_recent && self.avoids(cx, member) && self.given_up != Some(member)
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.members.iter().any(|(silent, _)| *silent == member)
    }

    /// Whether this replica avoids fetching votes from `member`, if it can.
    pub(super) fn avoids(&self, cx: &Context, member: MemberId) -> bool {
        self.members.iter().any(|(silent, until)| *silent == member && cx.now < *until)
    }

    /// Removes `member` from the silent sources, because a new transfer from it begins.
    pub(super) fn ask(&mut self, member: MemberId) {
        self.members.retain(|(silent, _)| *silent != member);
        self.given_up.take_if(|known| *known == member);
        self.wait_anew();
    }

    /// Lets the next status round wait for better transfer sources again, because the last wait had a result.
    pub(super) const fn wait_anew(&mut self) {
        self.wait = Wait { last_round: None, this_round: None };
    }

    pub(super) fn start_round(&mut self) {
        self.wait.last_round = self.wait.this_round.take().or(self.wait.last_round);
    }

    /// The best transfer sources among `candidates`: those that have not gone silent, or else the one that went silent longest ago. Returns
    /// `None` if the status round should wait for a better source. `may_come` says that more answers may arrive.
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
