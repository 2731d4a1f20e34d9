//! The sources that have gone silent in a transfer. Each has cost a receive timeout, so it is asked last [XFER-53].

use super::Answer;
use crate::engine::context::Context;
use crate::types::{Instant, MemberId};

#[derive(Debug, Default)]
pub(super) struct SilentSources {
    /// Those whose last transfer has ended so, the latest last, and until when each is avoided.
    members: Vec<(MemberId, Instant)>,
    /// When the last one was added.
    added_at: Option<Instant>,
    /// The last one, if it was only given up for an election, before its timeout.
    given_up: Option<MemberId>,
    /// The last one that was given up so, even if it has been asked since.
    spared: Option<MemberId>,
    wait: Wait,
}

/// A round is decided by its first answers, and a silent source may well be the quickest to answer. So it waits for the others once,
/// and the next round waits for the best source that has answered then.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    /// The best rank among the candidates of each round.
    last_round: Option<usize>,
    this_round: Option<usize>,
}

impl SilentSources {
    pub(super) fn add(&mut self, cx: &Context, member: MemberId) {
        self.ask(member);
        // Time enough for the other members to find it silent too, and for an election without it.
        let until = cx.now + cx.settings.receive_timeout + 2 * cx.election_delay;
        // Otherwise two silent sources would take turns.
        self.members.iter_mut().filter(|(_, known)| cx.now < *known).for_each(|(_, known)| *known = until);
        self.members.push((member, until));
        self.added_at = Some(cx.now);
        // Inviters need not be members.
        let is_other = |(silent, _): &(MemberId, Instant)| !cx.peers.contains_key(silent);
        let others = self.members.iter().filter(|known| is_other(known)).count();
        let excess = others.saturating_sub(cx.settings.limits.non_members);
        self.members.extract_if(.., |known| is_other(known)).take(excess).for_each(drop);
    }

    pub(super) fn give_up(&mut self, cx: &Context, member: MemberId) {
        self.add(cx, member);
        self.given_up = Some(member);
        // It may have had no time to answer, so once it comes before those that have had a whole timeout.
        if self.spared.replace(member) != Some(member) {
            self.members.rotate_right(1);
        }
    }

    /// Whether the invitations of that member are ignored. It may be the only inviter, so only a whole timeout counts, and only
    /// until the others have had time to invite.
    pub(super) fn ignores(&self, cx: &Context, member: MemberId) -> bool {
        let for_others = 2 * cx.election_delay.max(cx.settings.join_messages_interval);
        let is_recent = self.added_at.is_some_and(|at| cx.now.since(at) < for_others);
        is_recent && self.avoids(cx, member) && self.given_up != Some(member)
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.members.iter().any(|(silent, _)| *silent == member)
    }

    /// Whether this replica does without the votes of that member, if it can.
    pub(super) fn avoids(&self, cx: &Context, member: MemberId) -> bool {
        self.members.iter().any(|(silent, until)| *silent == member && cx.now < *until)
    }

    /// A transfer from this member begins.
    pub(super) fn ask(&mut self, member: MemberId) {
        self.members.retain(|(silent, _)| *silent != member);
        self.given_up.take_if(|known| *known == member);
        self.wait_anew();
    }

    /// The round has not waited in vain.
    pub(super) const fn wait_anew(&mut self) {
        self.wait = Wait { last_round: None, this_round: None };
    }

    pub(super) fn start_round(&mut self) {
        self.wait.last_round = self.wait.this_round.take().or(self.wait.last_round);
    }

    /// The candidates that were not silent, or else the one whose silence is the oldest. `None`: wait, because more answers
    /// `may_come`.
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
