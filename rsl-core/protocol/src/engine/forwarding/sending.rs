//! Turns the waiting requests into batches and sends them, as far as the [window](super::window) allows.

use std::mem;
use std::time::Duration;

use bytes::Bytes;

use super::{Batch, Fate, Forwarder, Timed};
use crate::engine::context::{Context, Role};
use crate::engine::credit::{Head, Load, queue_time_for};
use crate::engine::effect::Destination;
use crate::engine::emitter::Emitter;
use crate::engine::proposer::Proposer;
use crate::engine::settings::CreditFor;
use crate::types::{Instant, RareBranch};
use crate::wire::{BatchId, BatchTiming, Forward, Named};

/// The bytes that each request adds to the size of a batch, beside its payload.
const REQUEST_OVERHEAD: usize = 8;

impl Forwarder {
    /// The batches that have no place in the log yet.
    fn unsettled(&self) -> impl Iterator<Item = &Batch> {
        self.sent.range(self.settled_through + 1..).map(|(_, batch)| batch)
    }

    /// Whether `run` may send another batch. A primary with credit admits its own ones later in the turn.
    pub(super) fn has_room(&self, cx: &Context) -> bool {
        let limit = cx.settings.limits.forwarded_batches;
        match cx.settings.credit {
            CreditFor::Nothing => self.unconfirmed().count() < limit,
            CreditFor::Writes | CreditFor::AllRequests => {
                cx.role != Role::Primary && self.unsettled().count() < limit
            }
        }
    }

    /// When a write would need over half its timeout, even if it were admitted at once.
    fn pressed_at(&self, cx: &Context, write: &Timed) -> Instant {
        let timeout = write.timeout();
        write.since + (timeout / 2).saturating_sub(self.lateness.lag(cx).max(queue_time_for(timeout)))
    }

    /// The first request that is not sent, with its number.
    pub(in crate::engine) fn first_waiting(&self, cx: &Context) -> Option<(Head, u64)> {
        let first = self.waiting.front()?;
        let pressed_at = self.pressed_at(cx, first);
        let head =
            Head { member: cx.settings.member, since: first.since, pressed_at, timeout: first.timeout() };
        Some((head, first.number))
    }

    /// The time that a write must have left when the primary admits it.
    fn time_needed(&self, cx: &Context, write: &Timed) -> Duration {
        let is_held_at_primary = self.unsettled().any(Batch::is_confirmed);
        self.lateness.time_needed(cx, write.timeout(), self.is_held || is_held_at_primary)
    }

    /// Whether a waiting write can no longer be in time.
    fn is_late(&self, cx: &Context, write: &Timed) -> bool {
        let mut needed = self.time_needed(cx, write);
        if self.is_held && !needed.is_zero() && cx.role != Role::Primary {
            // Its batch will also wait at the primary, which cannot refuse a part of it.
            needed += self.window.wait_at_primary();
        }
        write.until < cx.now + needed
    }

    fn refuse(&mut self, cx: &Context, write: Timed) {
        self.lateness.on_failure(cx.now);
        self.returned.push(write.with_fate(Fate::Busy));
    }

    /// Refuses the first requests as long as they are late.
    fn refuse_late(&mut self, cx: &Context) {
        while let Some(first) = self.waiting.front() {
            self.lateness.on_waiting(cx, cx.now.since(first.since), first.timeout());
            if !self.is_late(cx, first) {
                return;
            }
            let late = self.waiting.pop_front().expect("it is the first");
            self.refuse(cx, late);
        }
    }

    /// Refuses late requests until the first `count` are in time. A write with a long timeout may hide them
    /// from `refuse_late`.
    #[cold]
    fn refuse_late_among(&mut self, cx: &Context, count: u64) {
        let mut in_time = Vec::new();
        while (in_time.len() as u64) < count
            && let Some(write) = self.waiting.pop_front()
        {
            if self.is_late(cx, &write) { self.refuse(cx, write) } else { in_time.push(write) }
        }
        for write in in_time.into_iter().rev() {
            self.waiting.push_front(write);
        }
    }

    /// Sends the waiting requests in their order, as far as there is room for them.
    pub(super) fn send_waiting(&mut self, cx: &Context, out: &mut Emitter, proposer: &mut Proposer) {
        let needs_credit = cx.settings.credit != CreditFor::Nothing;
        if needs_credit {
            self.refuse_late(cx);
        }
        while let Some(first) = self.waiting.front()
            && self.has_room(cx)
        {
            let room = if needs_credit { self.window.portion(cx, first.timeout()) } else { Load::UNLIMITED };
            self.send_next(cx, out, proposer, room, u64::MAX);
        }
        if !needs_credit || cx.role == Role::Primary {
            return;
        }
        // All places of a full window may have been lost. The place of one more write settles them.
        if self.has_waiting() && cx.now >= self.resend_at && self.unconfirmed().next().is_none() {
            self.send_next(cx, out, proposer, Load::default(), u64::MAX);
        }
        self.is_held = self.has_waiting();
        if self.is_held {
            RareBranch::WritesHeld.reached();
        }
    }

    /// Sends one batch, with the requests that fit into `room` and have a number below `end`. It has at least
    /// the first one that is not late.
    pub(in crate::engine) fn send_next(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        proposer: &mut Proposer,
        room: Load,
        end: u64,
    ) -> Load {
        // A batch is never split across votes.
        let bytes = (cx.settings.limits.forwarded_bytes as u64).min(cx.vote_limit / 2);
        let room = room.at_most(Load { bytes, ..Load::UNLIMITED });
        let mut load = self.next_load(cx, room, end);
        if cx.settings.credit != CreditFor::Nothing && self.lateness.is_strained(cx.now) {
            self.refuse_late_among(cx, load.count);
            load = self.next_load(cx, room.at_most(Load { count: load.count, ..Load::UNLIMITED }), end);
        }
        if load.count == 0 {
            return load;
        }
        let number = self.make_batch(cx, load);
        self.send_batch(cx, out, proposer, number);
        load
    }

    fn next_load(&self, cx: &Context, room: Load, end: u64) -> Load {
        let candidates = self.waiting.iter().take_while(|write| write.number < end);
        room.fill(
            cx.apply_time.per_own_command,
            candidates.map(|write| REQUEST_OVERHEAD + write.payload.len()),
        )
    }

    /// Moves the oldest waiting requests, which make up `load`, into a new batch. Returns its number.
    fn make_batch(&mut self, cx: &Context, load: Load) -> u64 {
        let count = usize::try_from(load.count).expect("that many wait");
        let is_scheduled_by_peer = cx.role != Role::Primary && cx.settings.credit != CreditFor::Nothing;
        let timing = is_scheduled_by_peer.then(|| self.timing(cx, count, load.work));
        let writes: Vec<_> = self.waiting.drain(..count).map(Some).collect();
        let payloads: Vec<Bytes> = writes.iter().flatten().map(|write| write.payload.clone()).collect();
        let unconfirmed_bytes: u64 = self.unconfirmed().map(|number| self.sent[&number].bytes).sum();
        let batch = Batch {
            writes,
            payloads,
            checksums: Vec::new(),
            committed_before_send: cx.passed,
            sent_at: cx.now,
            unconfirmed_bytes: unconfirmed_bytes + load.bytes,
            bytes: load.bytes,
            timing,
            confirmed_at: None,
            was_resent: false,
            place: None,
        };
        self.last_number += 1;
        self.sent.insert(self.last_number, batch);
        self.last_number
    }

    /// Describes the first `count` waiting requests for the primary.
    fn timing(&self, cx: &Context, count: usize, work: Duration) -> BatchTiming {
        let first = &self.waiting[0];
        let (mut earliest, mut latest) = (first, first);
        for write in self.waiting.range(..count) {
            if write.until < earliest.until {
                earliest = write;
            } else if write.until > latest.until {
                latest = write;
            }
        }
        BatchTiming {
            waited: cx.now.since(first.since),
            pressed_in: self.pressed_at(cx, earliest).since(cx.now),
            late_in: latest.until.since(cx.now + self.time_needed(cx, latest)),
            timeout: earliest.timeout(),
            work,
            fills_window: self.unsettled().count() + 1 >= cx.settings.limits.forwarded_batches,
        }
    }

    /// Sends the unconfirmed batches again, oldest first, if the resend timer has expired.
    pub(super) fn resend_if_due(&mut self, cx: &Context, out: &mut Emitter, proposer: &mut Proposer) {
        // A batch is not sent again while a long message is being transmitted between this replica and the
        // primary.
        if !mem::take(&mut self.was_reset)
            && let Some(primary) = cx.peers.get(&cx.promised.member)
            && let Some(progress_at) = primary.long_message_progress_at
        {
            self.resend_at = self.resend_at.max(progress_at + cx.election_delay);
        }
        if cx.now < self.resend_at {
            return;
        }
        let newest_first: Vec<u64> = self.unconfirmed().collect();
        for number in newest_first.into_iter().rev() {
            if let Some(batch) = self.sent.get_mut(&number) {
                batch.was_resent = true;
            }
            self.send_batch(cx, out, proposer, number);
        }
    }

    fn send_batch(&mut self, cx: &Context, out: &mut Emitter, proposer: &mut Proposer, number: u64) {
        let Some(batch) = self.sent.get(&number) else { return };
        let elapsed = cx.now.since(batch.sent_at);
        let timing = batch.timing.map(|timing| BatchTiming {
            waited: timing.waited + elapsed,
            pressed_in: timing.pressed_in.saturating_sub(elapsed),
            late_in: timing.late_in.saturating_sub(elapsed),
            ..timing
        });
        let forward =
            Forward { id: BatchId { run: cx.run, number }, requests: batch.payloads.clone(), timing };
        // The resend timer runs for the oldest unconfirmed batch.
        let oldest_unconfirmed = self.unconfirmed().last();
        if oldest_unconfirmed == Some(number) {
            self.resend_at = cx.now + cx.election_delay;
        }
        if cx.role == Role::Primary {
            // A primary hands the batch to its own proposer, so the batch cannot be lost.
            self.confirm_through(cx, number);
            if let Some(receipt) = proposer.on_forward(cx, cx.settings.member, forward) {
                self.on_receipt(cx, receipt);
            }
        } else {
            out.send(cx, Destination::Peer(cx.promised.member), Named::Forward(cx.term_header(), forward));
        }
    }

    /// Learns from a batch that is committed at its place.
    pub(super) fn measure(&mut self, cx: &Context, number: u64) {
        let batch = &self.sent[&number];
        let (Some(confirmed_at), Some(place)) = (batch.confirmed_at, batch.place) else { return };
        // The wait for credit at the primary lies between these two parts.
        self.lateness.on_own_commit(confirmed_at.since(batch.sent_at) + cx.now.since(place.known_at));
        self.window.on_committed(cx, batch.writes.len() as u64);
    }
}
