//! Chooses the member to catch up from (the *source*), given the members' status answers [XFER-10].
//!
//! While a replica is behind, the votes that the primary sends wait in a *cache*, because a gap separates
//! them from the log. In order of preference, the replica fetches a log that closes this gap, any other log
//! that is ahead, or a checkpoint. Only an empty member of a `Replicated` tries a checkpoint first. A member
//! that claims to be ahead but cannot supply anything is ignored for a while (`Claims`), and so is one whose
//! last fetch has timed out (`silent.rs`).

use super::distances::{SAME_SITE, is_worth_measuring};
use super::{Learner, MemberStatus, RoundOutcome};
use crate::engine::claims::{Claim, Claims, Subject};
use crate::engine::context::Context;
use crate::engine::effect::Destination;
use crate::engine::emitter::Emitter;
use crate::engine::prng::Prng;
use crate::engine::window::LogWindow;
use crate::types::{Decree, Position, RareBranch};

/// The result of one attempt to choose a source.
enum Choice {
    Made(RoundOutcome),
    /// These members claim to be ahead, but none of them has a usable log or checkpoint.
    NoUsableSource(Vec<MemberStatus>),
}

/// The answers of a status round, divided by whether the replica acts on them.
#[derive(Default)]
struct PartitionedAnswers {
    counted: Vec<MemberStatus>,
    /// The members that claim to be ahead, but have recently failed as a source.
    ignored: Vec<MemberStatus>,
}

/// What to do with a member whose last fetch has timed out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SilentMembers {
    Ignore,
    Count,
}

impl Learner {
    /// Evaluates the status replies, and chooses the member to fetch from. `first_cached` is the decree of
    /// the oldest vote in the cache.
    pub(in crate::engine) fn judge_round(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        prng: &mut Prng,
        claims: &mut Claims,
        window: &LogWindow,
        first_cached: Option<Decree>,
    ) -> RoundOutcome {
        loop {
            let unusable = match self.choose_source(cx, out, prng, claims, window, first_cached) {
                Choice::Made(outcome) => return outcome,
                Choice::NoUsableSource(answers) => answers,
            };
            // Ignore these members for a while, and choose again from the others [HARD-391].
            for answer in unusable {
                if claims.is_paused(cx, answer.member, Subject::Checkpoint) {
                    claims.pause(cx, answer.member, Subject::Position);
                } else {
                    let claim = Claim::Position(answer.newest.position);
                    claims.back_off(cx, out, answer.member, Subject::Position, claim);
                }
            }
        }
    }

    fn choose_source(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        prng: &mut Prng,
        claims: &Claims,
        window: &LogWindow,
        first_cached: Option<Decree>,
    ) -> Choice {
        // The logs of any majority together hold all chosen votes. So this replica need not wait for a member
        // that timed out in a fetch, if the other members that answered form a majority with this
        // replica [XFER-53].
        let mut answers = self.partition_answers(cx, claims, window, SilentMembers::Ignore);
        if !is_majority(cx, &answers.counted) {
            // The majority needs the members that have timed out, so they count after all.
            answers = self.partition_answers(cx, claims, window, SilentMembers::Count);
        } else if answers.ignored.iter().any(|answer| self.avoids(cx, answer.member)) {
            // A majority has answered without a member that timed out, so the wait for others has succeeded.
            self.silent.reset_wait();
        }
        if self.is_fetching() || !is_majority(cx, &answers.counted) {
            return Choice::Made(RoundOutcome::Undecided);
        }

        let own = cx.accepted.position();
        // The first cached decree, if the log lacks it.
        let gap_end = first_cached.filter(|first| *first > own.decree);
        // Prefer the logs that close the whole gap before the cached votes.
        let mut logs = Vec::new();
        if let Some(gap_end) = gap_end {
            let before_cache = Position::new(gap_end.previous(), own.ballot);
            logs = self.logs_ahead_of(cx, window, &answers.counted, before_cache);
        }
        if logs.is_empty() {
            logs = self.logs_ahead_of(cx, window, &answers.counted, own);
        }
        if !logs.is_empty() && self.prefers_checkpoint(cx) {
            // A member that has not answered yet may be the only one with a checkpoint.
            if self.waits_for_answers(cx) {
                return Choice::Made(RoundOutcome::Undecided);
            }
            // Only the members with the whole log count. During an upgrade, any other one may offer a
            // checkpoint that the earlier build cannot load [V7-63] [XFER-62].
            let Some(best) = self.best_checkpoints(cx, out, claims, window, &logs, &logs) else {
                return Choice::Made(RoundOutcome::Undecided);
            };
            if let Some(answer) = prng.choose(&best) {
                return Choice::Made(RoundOutcome::CopyState(answer.source()));
            }
        }
        if !logs.is_empty() {
            return self.choose_log(cx, prng, window, logs);
        }

        // No log has the needed entries, so only a checkpoint can help.
        let ahead: Vec<MemberStatus> =
            answers.counted.iter().copied().filter(|answer| is_ahead_of(cx, window, answer, own)).collect();
        if !ahead.is_empty() {
            let Some(best) = self.best_checkpoints(cx, out, claims, window, &ahead, &answers.counted) else {
                return Choice::Made(RoundOutcome::Undecided);
            };
            if let Some(answer) = prng.choose(&best) {
                return Choice::Made(RoundOutcome::CopyState(answer.source()));
            }
            // No member has a suitable checkpoint. Forget which members' log fetches came back empty, so that
            // a later status round tries those members again [HARD-372].
            self.empty_fetches.clear();
            return Choice::NoUsableSource(ahead);
        }

        // A cached vote that the log lacks shows that a primary is sending votes.
        let primary_is_active = !answers.ignored.is_empty() && gap_end.is_some();
        Choice::Made(RoundOutcome::UpToDate { primary_is_active })
    }

    fn partition_answers(
        &self,
        cx: &Context,
        claims: &Claims,
        window: &LogWindow,
        silent: SilentMembers,
    ) -> PartitionedAnswers {
        let mut answers = PartitionedAnswers::default();
        for answer in self.answers.values() {
            let is_distrusted = !claims.may_act_on(cx, answer.member, Subject::Position);
            let is_avoided = silent == SilentMembers::Ignore && self.avoids(cx, answer.member);
            if window.is_ahead(cx, &answer.newest) && (is_distrusted || is_avoided) {
                answers.ignored.push(*answer);
            } else {
                answers.counted.push(*answer);
            }
        }
        answers
    }

    /// The members that are ahead of `reference`, and still serve the first decree that this replica needs.
    fn logs_ahead_of(
        &self,
        cx: &Context,
        window: &LogWindow,
        answers: &[MemberStatus],
        reference: Position,
    ) -> Vec<MemberStatus> {
        let is_usable = |answer: &MemberStatus| {
            let starts_in_time = answer.log.min_decree_in_log <= first_to_request(cx, window, answer);
            starts_in_time && self.may_have_log(answer.member) && is_ahead_of(cx, window, answer, reference)
        };
        answers.iter().copied().filter(is_usable).collect()
    }

    fn more_answers_may_come(&self, cx: &Context) -> bool {
        self.answers.len() < cx.peers.len()
    }

    /// Whether to put off the choice of a checkpoint, and begins that wait if so. A member that has not
    /// answered yet may have the log, or a newer checkpoint. After loading an older one, this replica would
    /// often have to copy the newer one too [XFER-58].
    fn waits_for_answers(&mut self, cx: &Context) -> bool {
        self.more_answers_may_come(cx) && self.answer_wait.lasts(cx)
    }

    /// Chooses one of the `logs` that have not failed in this round.
    fn choose_log(
        &mut self,
        cx: &Context,
        prng: &mut Prng,
        window: &LogWindow,
        logs: Vec<MemberStatus>,
    ) -> Choice {
        let untried =
            logs.iter().copied().filter(|answer| !self.failed_logs.contains(&answer.member)).collect();
        let Some(mut best) = self.silent.best_or_wait(cx, untried, self.more_answers_may_come(cx)) else {
            return Choice::Made(RoundOutcome::Undecided);
        };
        // All members were asked at once, so a later answer has come a longer way [XFER-61].
        if cx.settings.is_new_service
            && let Some(first_at) = best.iter().map(|answer| answer.at).min()
        {
            best.retain(|answer| answer.at.since(first_at) <= SAME_SITE);
        }
        match prng.choose(&best) {
            Some(answer) => {
                Choice::Made(RoundOutcome::FetchVotes(answer.source(), first_to_request(cx, window, answer)))
            }
            None => Choice::NoUsableSource(logs),
        }
    }

    /// The best checkpoints to copy, if the members that are `ahead` no longer have the log records that this
    /// replica needs. Prefers the newest checkpoint of those members, and otherwise takes one from any member
    /// in `all` [HARD-379]. Returns `None` while the choice waits for more answers.
    fn best_checkpoints(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        claims: &Claims,
        window: &LogWindow,
        ahead: &[MemberStatus],
        all: &[MemberStatus],
    ) -> Option<Vec<MemberStatus>> {
        // A member without a checkpoint reports decree 0.
        let min_decree = window.first_decree_to_fetch(cx).max(Decree(1));
        let is_usable = |answer: &MemberStatus| {
            let has_failed = self.failed_copies.contains(&answer.member)
                || !claims.may_act_on(cx, answer.member, Subject::Checkpoint);
            answer.log.checkpointed_decree >= min_decree && !has_failed
        };
        let chooses_among_ahead = ahead.iter().any(is_usable);
        let pool = if chooses_among_ahead { ahead } else { all };
        let usable = pool.iter().copied().filter(is_usable).collect();

        let mut best = self.silent.best_or_wait(cx, usable, self.more_answers_may_come(cx))?;
        if !best.is_empty() && self.waits_for_answers(cx) {
            return None;
        }
        if chooses_among_ahead {
            best = self.nearest(cx, out, best, ahead)?;
            let newest = best.iter().map(|answer| answer.log.checkpointed_decree).max();
            best.retain(|answer| Some(answer.log.checkpointed_decree) == newest);
        }
        Some(best)
    }

    /// Keeps the nearest of the `sources` whose checkpoint a log of a member that is `ahead` continues.
    /// Returns `None` while their round trips are measured [XFER-61].
    fn nearest(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        sources: Vec<MemberStatus>,
        ahead: &[MemberStatus],
    ) -> Option<Vec<MemberStatus>> {
        let is_continued = |source: &MemberStatus| {
            let next = source.log.checkpointed_decree.next();
            ahead.iter().any(|other| other.log.min_decree_in_log <= next && self.may_have_log(other.member))
        };
        let mut continued: Vec<MemberStatus> = sources.iter().copied().filter(is_continued).collect();
        if continued.len() < 2 || !continued.iter().any(|source| is_worth_measuring(cx, &source.log)) {
            return Some(sources);
        }
        for source in &continued {
            self.distances.ask(cx, out, source.member, Destination::Peer(source.member));
        }
        let members: Vec<_> = continued.iter().map(|source| source.member).collect();
        if !members.iter().all(|member| self.distances.is_known(*member)) && self.pong_wait.lasts(cx) {
            return None;
        }
        continued.retain(|source| !self.distances.is_far(source.member, members.iter().copied()));
        if continued.len() < members.len() {
            RareBranch::FarSourceAvoided.reached();
        }
        Some(continued)
    }
}

/// Whether the voters among `answers` form a majority with this replica.
fn is_majority(cx: &Context, answers: &[MemberStatus]) -> bool {
    answers.iter().filter(|answer| cx.is_voter(answer.member)).count() >= cx.others_needed()
}

/// Whether the member's log is ahead of `reference`, which is either this replica's newest vote or the
/// position before its cached votes.
fn is_ahead_of(cx: &Context, window: &LogWindow, answer: &MemberStatus, reference: Position) -> bool {
    if !cx.accepted.is_linked() && !answer.newest.is_linked {
        return answer.newest.position.is_higher(&reference);
    }
    // A member whose newest vote has a higher ballot may be ahead although its log is shorter. So the length
    // of its log matters only if the fetch must close the gap up to the votes in this replica's cache.
    let must_reach_cache = reference != cx.accepted.position();
    if must_reach_cache && answer.newest.position.decree < reference.decree {
        return false;
    }
    window.is_ahead(cx, &answer.newest)
}

/// Returns the first decree to request from `source`.
fn first_to_request(cx: &Context, window: &LogWindow, source: &MemberStatus) -> Decree {
    let log = &source.log;
    let mut first = window.first_decree_to_fetch(cx);
    if source.newest.is_linked {
        // With pipelining, the source's log may count as newer although it ends at this replica's last
        // committed decree. Do not start fetching beyond the end of that log.
        first = first.min(source.newest.position.decree);
    }

    // The entry of decree 0 is always empty, so the fetch may start at decree 1 if the source lacks only that
    // entry and has no later checkpoint [HARD-397].
    let lacks_only_zero = log.min_decree_in_log == Decree(1) && log.checkpointed_decree == Decree::ZERO;
    if first == Decree::ZERO && lacks_only_zero {
        return Decree(1);
    }

    // If the application keeps its state on disk, prefer fetching log entries to copying a checkpoint. After
    // copying a checkpoint, a member has no usable state until it has also copied the store. If all members
    // that accepted the checkpoint's decree took that path, only the source would have a usable state.
    let has_state_on_disk = cx.settings.stores_state && !cx.lacks_state;
    let continues_own_log = log.min_decree_in_log <= cx.accepted.decree().next();
    if has_state_on_disk && continues_own_log {
        return first.max(log.min_decree_in_log);
    }
    first
}
