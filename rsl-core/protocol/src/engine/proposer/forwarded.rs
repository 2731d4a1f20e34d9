//! Handles, on the primary, the batches of requests that other members have
//! [forwarded](crate::engine::forwarding). Batches are accepted in order and at most once, and a batch is
//! never split across votes.

use std::collections::BTreeMap;

use super::queue::encoded_len;
use super::{Proposer, envelope_len};
use crate::engine::context::Context;
use crate::types::MemberId;
use crate::wire::{BatchId, Forward, Named, Placement};

/// The size in bytes from which the primary confirms receipt of a forwarded batch immediately. Without that
/// confirmation, the sender would resend a large batch that is still waiting in the primary's queue.
const LONG_BATCH: u64 = 64 << 10;

/// Deduplicates forwarded batches. Holds the last batch number for each member and run (process lifetime).
/// Entries are kept for the whole term, because otherwise a delayed duplicate of a run's first batch would be
/// accepted again.
#[derive(Debug, Default)]
pub(super) struct Taken(BTreeMap<(MemberId, u64), Run>);

#[derive(Clone, Copy, Debug, Default)]
struct Run {
    last: u64,
    /// Bit `i` is set if batch number `last - i` was refused. This is remembered because the sender resends
    /// the batch if the refusal message is lost.
    refused: u64,
}

/// The place of a forwarded batch in a vote.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Share {
    pub(in crate::engine) member: MemberId,
    pub(in crate::engine) id: BatchId,
    /// The index, within the vote, of the batch's first request.
    pub(in crate::engine) first: u32,
}

impl Proposer {
    pub(in crate::engine) fn takes_writes(&self, cx: &Context) -> bool {
        self.leads(cx) && !self.draining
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
        let last = |(&(_, run), taken): (&(MemberId, u64), &Run)| {
            let queued = self.queue.shares().find(|share| (share.member, share.id.run) == (member, run));
            BatchId { run, number: queued.map_or(taken.last, |share| share.id.number - 1) }
        };
        self.taken.0.range((member, 0)..=(member, u64::MAX)).map(last).collect()
    }

    /// Returns true if the primary already tracks forwarded batches from this process of `member`, or has
    /// room to track one more process in this term. `run` is the id of the process.
    pub(in crate::engine) fn has_room_for_run(&self, cx: &Context, member: MemberId, run: u64) -> bool {
        let Taken(taken) = &self.taken;
        taken.contains_key(&(member, run))
            || taken.range((member, 0)..=(member, u64::MAX)).count() < cx.settings.limits.forwarding_runs
    }

    /// Queues a forwarded batch if it is the next in its sender's sequence. Returns a reply if the sender
    /// needs one immediately.
    pub(in crate::engine) fn on_forward(
        &mut self,
        cx: &Context,
        member: MemberId,
        batch: Forward,
    ) -> Option<Named> {
        let Forward { id, requests } = batch;
        let Taken(taken) = &self.taken;
        let key = (member, id.run);
        let Run { last, refused } = taken.get(&key).copied().unwrap_or_default();
        // A duplicate is refused again if it was refused before, and is otherwise only confirmed.
        if id.number <= last {
            if last - id.number < u64::BITS.into() && refused >> (last - id.number) & 1 == 1 {
                return Some(Named::ForwardRefused(cx.term_header(), id));
            }
            return Some(Named::ForwardRepeated(cx.term_header(), BatchId { number: last, ..id }));
        }
        // A batch that cannot be taken now gets no reply, so its sender repeats it.
        if id.number > last + 1 || !self.takes_writes(cx) {
            return None;
        }
        let envelope = envelope_len(cx.version, &self.cookie);
        let len: u64 = requests.iter().map(encoded_len).sum();
        let queued = self.queue.len();
        // The primary's own requests are exempt from this limit, because they were already limited on
        // submission.
        let is_full = queued > 0 && queued + len > cx.settings.max_cache_len && member != cx.settings.member;
        let is_refused = is_full || envelope + len > cx.vote_limit;
        self.taken.0.insert(key, Run { last: id.number, refused: refused << 1 | u64::from(is_refused) });
        if is_refused {
            return Some(Named::ForwardRefused(cx.term_header(), id));
        }
        self.queue.push_batch((member, id), requests, envelope, self.batch_limit(cx));
        (len >= LONG_BATCH && member != cx.settings.member)
            .then(|| Named::ForwardRepeated(cx.term_header(), id))
    }
}
