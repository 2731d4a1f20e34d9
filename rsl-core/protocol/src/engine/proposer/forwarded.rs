//! Handles, on the primary, the batches of requests that other members have
//! [forwarded](crate::engine::forwarding). Batches are accepted in order and at most once, and a batch is
//! never split across votes.

use std::collections::BTreeMap;

use super::Proposer;
use super::held::HeldBatch;
use super::queue::{encoded_len, envelope_len};
use crate::engine::context::Context;
use crate::engine::settings::CreditFor;
use crate::types::MemberId;
use crate::wire::{BatchId, Forward, Named, Placement};

/// The size in bytes from which the primary confirms receipt of a forwarded batch immediately. Without that
/// confirmation, the sender would resend a large batch that is still waiting in the primary's queue.
const LONG_BATCH: u64 = 64 << 10;

/// Deduplicates forwarded batches, for each member and run (process lifetime). Entries are kept for the whole
/// term, because otherwise a delayed duplicate of a run's first batch would be accepted again.
#[derive(Debug, Default)]
pub(super) struct ReceivedBatches {
    by_member_and_run: BTreeMap<(MemberId, u64), RunHistory>,
}

impl ReceivedBatches {
    /// The id and the history of each run of `member`.
    fn runs_of(&self, member: MemberId) -> impl Iterator<Item = (u64, &RunHistory)> {
        let entries = self.by_member_and_run.range((member, 0)..=(member, u64::MAX));
        entries.map(|(&(_, run), history)| (run, history))
    }

    /// Remembers that a batch which was received earlier is refused.
    pub(super) fn refuse(&mut self, member: MemberId, id: BatchId) {
        if let Some(history) = self.by_member_and_run.get_mut(&(member, id.run)) {
            let age = u32::try_from(history.last_number - id.number).unwrap_or(u32::MAX);
            history.refused_bits |= 1_u64.unbounded_shl(age);
        }
    }
}

/// The batches that one run has forwarded in this term. They are numbered from 1.
#[derive(Clone, Copy, Debug, Default)]
struct RunHistory {
    last_number: u64,
    /// Bit `i` is set if batch `last_number - i` was refused. This is remembered because the sender resends
    /// the batch if the refusal message is lost.
    refused_bits: u64,
}

impl RunHistory {
    /// Whether the batch `number`, which was received before, is remembered as refused.
    fn was_refused(self, number: u64) -> bool {
        let age = self.last_number - number;
        age < u64::BITS.into() && (self.refused_bits >> age) & 1 == 1
    }

    /// The history after one more batch.
    fn with_next(self, is_refused: bool) -> RunHistory {
        RunHistory {
            last_number: self.last_number + 1,
            refused_bits: (self.refused_bits << 1) | u64::from(is_refused),
        }
    }
}

/// The place of a forwarded batch in a vote.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct BatchInVote {
    pub(in crate::engine) member: MemberId,
    pub(in crate::engine) id: BatchId,
    /// The index, within the vote, of the batch's first request.
    pub(in crate::engine) first_index: u32,
}

impl Proposer {
    pub(in crate::engine) fn takes_writes(&self, cx: &Context) -> bool {
        self.leads(cx) && !self.draining
    }

    pub(in crate::engine) fn queued_len(&self) -> u64 {
        self.queue.len() + self.held.batch_bytes()
    }

    /// While writes are throttled, the bytes that may be admitted for one vote. The present
    /// average would shrink to one request, and such votes waste a narrow link.
    pub(in crate::engine) fn throttled_batch_len(&self, cx: &Context) -> Option<u64> {
        self.is_throttled
            .then(|| self.unthrottled_vote_len.saturating_sub(envelope_len(cx.version, &self.cookie)))
    }

    /// Keeps a placement for a resend. A member stops forwarding when `forwarded_batches` are unconfirmed,
    /// so it has received the placements before that many.
    pub(in crate::engine) fn note_placement(&mut self, cx: &Context, member: MemberId, placement: Placement) {
        let placements = self.placements.entry(member).or_default();
        if placements.len() >= cx.settings.limits.forwarded_batches {
            placements.pop_front();
        }
        placements.push_back(placement);
    }

    /// The placements that `member` may not have received, oldest first.
    pub(in crate::engine) fn unacknowledged_placements(
        &self,
        member: MemberId,
    ) -> impl Iterator<Item = &Placement> {
        let acknowledged = self.acks.get(&member).copied().unwrap_or_default();
        self.placements
            .get(&member)
            .into_iter()
            .flatten()
            .filter(move |placement| placement.decree > acknowledged)
    }

    /// For each process of `member` that has forwarded batches, returns the id of the last batch that this
    /// primary may have proposed. The primary has proposed no later batch from that process.
    pub(in crate::engine) fn last_proposed(&self, member: MemberId) -> Vec<BatchId> {
        let mut last_proposed = Vec::new();
        for (run, history) in self.received_batches.runs_of(member) {
            let queued = self.queue.forwarded_batches().filter(|batch| batch.member == member);
            let held = self.held.lanes.get(&member).into_iter().flat_map(|lane| &lane.batches);
            let mut unproposed = queued.map(|batch| batch.id).chain(held.map(|batch| batch.id));
            let number = match unproposed.find(|id| id.run == run) {
                Some(id) => id.number - 1,
                None => history.last_number,
            };
            last_proposed.push(BatchId { run, number });
        }
        last_proposed
    }

    /// Returns true if the primary already tracks forwarded batches from this process of `member`, or has
    /// room to track one more process in this term. `run` is the id of the process.
    pub(in crate::engine) fn has_room_for_run(&self, cx: &Context, member: MemberId, run: u64) -> bool {
        self.received_batches.by_member_and_run.contains_key(&(member, run))
            || self.received_batches.runs_of(member).count() < cx.settings.limits.forwarding_runs
    }

    /// Queues a forwarded batch if it is the next in its sender's sequence. Returns a reply if the sender
    /// needs one immediately.
    pub(in crate::engine) fn on_forward(
        &mut self,
        cx: &Context,
        member: MemberId,
        batch: Forward,
    ) -> Option<Named> {
        let Forward { id, requests, timing } = batch;
        let key = (member, id.run);
        let history = self.received_batches.by_member_and_run.get(&key).copied().unwrap_or_default();
        // A duplicate is refused again if it was refused before, and is otherwise only confirmed.
        if id.number <= history.last_number {
            if history.was_refused(id.number) {
                return Some(Named::ForwardRefused(cx.term_header(), id));
            }
            let last_received = BatchId { number: history.last_number, ..id };
            return Some(Named::ForwardRepeated(cx.term_header(), last_received));
        }
        // A batch that cannot be taken now gets no reply, so its sender repeats it.
        let follows_a_gap = id.number > history.last_number + 1;
        if follows_a_gap || !self.takes_writes(cx) {
            return None;
        }

        let envelope = envelope_len(cx.version, &self.cookie);
        let batch_len: u64 = requests.iter().map(encoded_len).sum();
        let queued_len = self.queued_len();
        let overflows_queue = queued_len > 0 && queued_len + batch_len > cx.settings.max_cache_len;
        let exceeds_one_vote = envelope + batch_len > cx.vote_limit;
        // The primary's own requests are exempt from the queue's limit, because they were already limited on
        // submission.
        let is_from_peer = member != cx.settings.member;
        let is_refused = (overflows_queue && is_from_peer) || exceeds_one_vote;
        self.received_batches.by_member_and_run.insert(key, history.with_next(is_refused));
        if is_refused {
            return Some(Named::ForwardRefused(cx.term_header(), id));
        }

        if is_from_peer && cx.settings.credit != CreditFor::Nothing {
            // The admission places, confirms or refuses the batch in this turn.
            let batch = HeldBatch::new(cx, id, requests, batch_len, timing);
            self.held.lanes.entry(member).or_default().push(batch);
            return None;
        }
        self.queue.push_batch(member, id, requests, envelope, self.batch_limit(cx));
        // `ForwardRepeated` also serves as the early confirmation of a long batch.
        let needs_confirmation = batch_len >= LONG_BATCH && is_from_peer;
        if needs_confirmation { Some(Named::ForwardRepeated(cx.term_header(), id)) } else { None }
    }
}
