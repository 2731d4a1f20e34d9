//! What waits at a primary for [credit](crate::engine::credit): the requests that only this primary may
//! propose, and the batches that other members have forwarded. None of them is in a vote yet [V7-68].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::engine::context::Context;
use crate::engine::credit::{DEFAULT_TIMEOUT, Head, Load, QUEUE_TIME, work_of};
use crate::engine::effect::{AbortReason, Apply};
use crate::engine::emitter::Emitter;
use crate::engine::handover::Cause;
use crate::engine::input::{Command, Request};
use crate::engine::settings::CreditFor;
use crate::types::{Instant, MemberId};
use crate::wire::{BatchId, BatchTiming};

/// The longest time for which the end of a term waits for the requests that were submitted before it.
pub const MAX_DRAIN: Duration = Duration::from_secs(10);
/// No stated time counts for more, so that a peer cannot cause an overflow.
const MAX_STATED: Duration = Duration::from_hours(24);
/// The number of requests for which an empty queue keeps its memory.
const RETAINED_REQUESTS: usize = 16 << 10;

/// A request that ends with this term unless it is proposed.
#[derive(Debug)]
pub(in crate::engine) struct OwnRequest {
    pub(in crate::engine) request: Request,
    pub(in crate::engine) since: Instant,
    /// Its place among all writes of this member.
    pub(in crate::engine) number: u64,
}

/// An order that ends the term.
#[derive(Debug)]
pub(in crate::engine) enum TermEnd {
    /// A change of the members, or giving up the leadership.
    Command(Command),
    HandOver(MemberId, Cause),
}

#[derive(Debug)]
struct DelayedEnd {
    end: TermEnd,
    /// The number of the last request before it.
    after: u64,
    until: Instant,
}

#[derive(Debug)]
pub(super) struct HeldBatch {
    pub(super) id: BatchId,
    pub(super) requests: Vec<Bytes>,
    pub(super) load: Load,
    since: Instant,
    pressed_at: Instant,
    /// When none of its writes can be in time any more. `None` if the sender does not say so.
    refuse_at: Option<Instant>,
    timeout: Duration,
    fills_window: bool,
    pub(super) is_confirmed: bool,
}

impl HeldBatch {
    pub(super) fn new(
        cx: &Context,
        id: BatchId,
        requests: Vec<Bytes>,
        bytes: u64,
        timing: Option<BatchTiming>,
    ) -> Self {
        let count = requests.len() as u64;
        let unstated = BatchTiming {
            pressed_in: DEFAULT_TIMEOUT / 2,
            timeout: DEFAULT_TIMEOUT,
            work: work_of(cx.apply_time.per_command, count),
            ..BatchTiming::default()
        };
        let stated = timing.unwrap_or(unstated);
        HeldBatch {
            id,
            requests,
            load: Load { work: stated.work.min(MAX_STATED), count, bytes },
            since: cx.now - stated.waited.min(MAX_STATED),
            pressed_at: cx.now + stated.pressed_in.min(MAX_STATED),
            refuse_at: timing.map(|timing| cx.now + timing.late_in.min(MAX_STATED)),
            timeout: stated.timeout,
            fills_window: stated.fills_window,
            is_confirmed: false,
        }
    }
}

/// The writes that a member could not send because its window was full. They are on their way now.
#[derive(Clone, Copy, Debug)]
struct Expected {
    /// They are no older than this.
    since: Instant,
    /// Set when other writes first wait for them.
    awaited_until: Option<Instant>,
}

/// The held batches of one member, in their order.
#[derive(Debug, Default)]
pub(super) struct Lane {
    pub(super) batches: VecDeque<HeldBatch>,
    expected: Option<Expected>,
}

impl Lane {
    pub(super) fn push(&mut self, batch: HeldBatch) {
        self.expected = None;
        self.batches.push_back(batch);
    }

    pub(super) fn pop(&mut self) -> Option<HeldBatch> {
        let batch = self.batches.pop_front()?;
        let expects_more = batch.fills_window && self.batches.is_empty();
        self.expected = expects_more.then_some(Expected { since: batch.since, awaited_until: None });
        Some(batch)
    }

    pub(super) fn pop_late(&mut self, now: Instant) -> Option<HeldBatch> {
        self.batches.pop_front_if(|batch| batch.refuse_at.is_some_and(|at| at < now))
    }

    fn head(&self, member: MemberId) -> Option<Head> {
        let first = self.batches.front()?;
        let pressed_at = self.batches.iter().map(|batch| batch.pressed_at).min()?;
        Some(Head { member, since: first.since, pressed_at, timeout: first.timeout })
    }
}

#[derive(Debug, Default)]
pub(in crate::engine) struct Held {
    pub(super) own: VecDeque<OwnRequest>,
    ends: VecDeque<DelayedEnd>,
    pub(super) lanes: BTreeMap<MemberId, Lane>,
}

impl Held {
    pub(in crate::engine) fn first_own(&self) -> Option<&OwnRequest> {
        self.own.front()
    }

    pub(in crate::engine) fn has_batches(&self) -> bool {
        self.lanes.values().any(|lane| !lane.batches.is_empty())
    }

    pub(super) fn batch_bytes(&self) -> u64 {
        self.lanes.values().flat_map(|lane| &lane.batches).map(|batch| batch.load.bytes).sum()
    }

    /// The first held batch of each other member.
    pub(in crate::engine) fn heads(&self) -> impl Iterator<Item = Head> {
        self.lanes.iter().filter_map(|(member, lane)| lane.head(*member))
    }

    /// Whether a write from the time `since` has to wait for much older ones that are on their way. Otherwise
    /// a long command would overtake each window of a member that has a backlog.
    pub(in crate::engine) fn awaits_older(
        &mut self,
        now: Instant,
        since: Instant,
        round_trip_to: impl Fn(MemberId) -> Duration,
    ) -> bool {
        let mut awaits = false;
        for (member, lane) in &mut self.lanes {
            let Some(expected) = &mut lane.expected else { continue };
            let way = round_trip_to(*member) + QUEUE_TIME / 2;
            if expected.since + way < since {
                awaits |= now < *expected.awaited_until.get_or_insert(now + way);
            }
        }
        awaits
    }

    /// Puts off `end` until the present requests are admitted. Returns it if none waits.
    pub(in crate::engine) fn delay(&mut self, cx: &Context, end: TermEnd) -> Option<TermEnd> {
        let Some(last) = self.own.back() else { return Some(end) };
        // A handover is ordered again and again, which must not prolong its wait.
        let is_handover = |end: &TermEnd| matches!(end, TermEnd::HandOver(..));
        match self.ends.iter_mut().find(|earlier| is_handover(&earlier.end) && is_handover(&end)) {
            Some(_) if matches!(end, TermEnd::HandOver(_, Cause::Automatic)) => {}
            Some(earlier) => earlier.end = end,
            None => self.ends.push_back(DelayedEnd { end, after: last.number, until: cx.now + MAX_DRAIN }),
        }
        None
    }

    /// The number of the first write that may not be admitted yet, because it follows the end of the term.
    pub(in crate::engine) fn first_after_end(&self) -> u64 {
        self.ends.front().map_or(u64::MAX, |end| end.after + 1)
    }

    /// Takes the next order whose wait is over.
    pub(in crate::engine) fn take_due_end(&mut self, now: Instant) -> Option<TermEnd> {
        let first = self.own.front().map_or(u64::MAX, |own| own.number);
        self.ends.pop_front_if(|end| first > end.after || now >= end.until).map(|delayed| delayed.end)
    }

    pub(super) fn release_memory(&mut self) {
        if self.own.is_empty() {
            self.own.shrink_to(RETAINED_REQUESTS);
        }
    }

    /// Aborts the own requests. A ported service knows only the `reason`s of the legacy library.
    pub(in crate::engine) fn abort_own(&mut self, cx: &Context, out: &mut Emitter, reason: AbortReason) {
        let reason =
            if cx.settings.credit == CreditFor::AllRequests { reason } else { AbortReason::NotTaken };
        for own in self.own.drain(..) {
            out.apply(Apply::Abort { token: own.request.token, reason });
        }
        self.release_memory();
    }

    /// Aborts the own requests, and the orders that wait for them.
    pub(super) fn abort(&mut self, cx: &Context, out: &mut Emitter, reason: AbortReason) {
        self.abort_own(cx, out, reason);
        for delayed in self.ends.drain(..) {
            if let TermEnd::Command(command) = delayed.end {
                out.refuse(command, reason);
            }
        }
    }
}
