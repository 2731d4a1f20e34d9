//! Holds the writes whose callers have found the set's version too low, or too few clocks known, and sets
//! their time when they may enter the log [V7-51] [V7-53].
//!
//! The wait for the clocks is short, so later writes wait for it too, and keep their order. A wait for a
//! version or for a wrong clock may be long, so such a write steps aside.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use crate::engine::{Event, Fate, Write};
use crate::node::context::{Context, Turn};
use crate::service_data::{Request, Time};
use crate::shared::{Early, TooEarly, Writes};
use crate::types::{Instant, RareBranch};

/// How long a write without a timeout waits. A new leader needs a round of messages to learn the version or
/// the time.
const WAIT_AT_LEADER: Duration = Duration::from_secs(3);
/// The time between two looks at the waiting writes is at least this, and grows with their number.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const CHECK_INTERVAL_PER_CALL: Duration = Duration::from_micros(2);

/// The writes of one call.
#[derive(Debug)]
struct Call {
    writes: Vec<Write>,
    /// `None` if the writes have their time, and wait only for earlier ones.
    early: Option<Arc<Early>>,
    until: Instant,
}

impl Call {
    fn new(writes: Vec<Write>, early: Option<Arc<Early>>, now: Instant) -> Call {
        let until = writes.first().and_then(|write| write.until).unwrap_or(now + WAIT_AT_LEADER);
        Call { writes, early, until }
    }

    /// Sets the time of the writes. They are all of one kind, so the first one fails if any does.
    fn stamp(&mut self, cx: &Context, turn: Turn<'_>) -> Result<(), TooEarly> {
        let Some(early) = &self.early else { return Ok(()) };
        let own = Time::since_1970(turn.environment.date());
        for write in &mut self.writes {
            let request = Request::read(&write.payload);
            let (kind, time) = cx.state.service.stamp(request.kind, own, turn.environment.now())?;
            let mut stamped = BytesMut::with_capacity(write.payload.len());
            kind.write_head(Some(time), &mut stamped);
            stamped.extend_from_slice(request.command);
            write.payload = stamped.freeze();
            early.stamped.get_or_init(|| write.payload.clone());
        }
        RareBranch::StampedByNode.reached();
        Ok(())
    }

    fn fail(self, returned: &mut Vec<(Write, Fate)>) {
        returned.extend(self.writes.into_iter().map(|write| (write, Fate::NotTaken)));
    }
}

/// Splits the writes from the queue into calls.
fn calls_of(Writes { writes, early }: Writes, now: Instant) -> impl Iterator<Item = Call> {
    let mut writes = writes.into_iter().enumerate();
    let mut early = early.into_iter().peekable();
    std::iter::from_fn(move || {
        let (index, first) = writes.next()?;
        let mut of_call = vec![first];
        let mark = early.next_if(|(range, _)| range.start == index).map(|(range, mark)| {
            of_call.extend(writes.by_ref().take(range.len() - 1).map(|(_, write)| write));
            mark
        });
        Some(Call::new(of_call, mark, now))
    })
}

#[derive(Debug, Default)]
pub(in crate::node) struct Waits {
    in_order: VecDeque<Call>,
    aside: Vec<Call>,
    /// The version of the set when the writes were last looked at.
    version: u32,
    /// Set while writes wait.
    check_at: Option<Instant>,
}

impl Waits {
    pub(in crate::node) const fn deadline(&self) -> Option<Instant> {
        self.check_at
    }

    /// Passes the writes that need not wait to the engine, and moves those that fail to `returned`.
    #[inline]
    pub(in crate::node) fn pass(
        &mut self,
        cx: &mut Context,
        turn: Turn<'_>,
        new: Writes,
        returned: &mut Vec<(Write, Fate)>,
    ) {
        let is_usual = self.check_at.is_none() && new.early.is_empty();
        let ready = if is_usual { new.writes } else { self.sort(cx, turn, new, returned) };
        if !ready.is_empty() {
            cx.events.push(Event::Writes(ready));
        }
    }

    /// Returns the writes that are ready.
    #[cold]
    fn sort(
        &mut self,
        cx: &Context,
        turn: Turn<'_>,
        new: Writes,
        returned: &mut Vec<(Write, Fate)>,
    ) -> Vec<Write> {
        let service = &cx.state.service;
        let version = service.applied.lock().rules.version;
        let has_news = mem::replace(&mut self.version, version) != version
            || (!self.in_order.is_empty() && service.clock.lock().is_some());
        let mut earlier = Vec::new();
        if has_news || self.check_at.is_some_and(|at| at <= turn.now) {
            earlier.extend(self.aside.drain(..).chain(self.in_order.drain(..)));
            self.check_at = None;
        }

        let own_version = service.traits.get().map_or(0, |traits| traits.version);
        let mut ready = Vec::new();
        for mut call in earlier.into_iter().chain(calls_of(new, turn.now)) {
            let is_for_leader = call.writes.iter().any(|write| write.until.is_none());
            let is_over = turn.now >= call.until || (is_for_leader && !cx.state.request_queue.is_open());
            let needs_version = call.early.as_ref().map_or(0, |early| early.needs_version);
            let outcome = service.check_version(needs_version, version, own_version).and_then(|()| {
                if self.in_order.is_empty() { call.stamp(cx, turn) } else { Err(TooEarly::Clocks) }
            });
            match outcome {
                Ok(()) => ready.append(&mut call.writes),
                Err(TooEarly::Version { may_rise: false, .. }) => call.fail(returned),
                Err(_) if is_over => call.fail(returned),
                Err(TooEarly::Clocks) => self.in_order.push_back(call),
                Err(TooEarly::Version { .. } | TooEarly::ClocksDiffer) => self.aside.push(call),
            }
        }

        let count = u32::try_from(self.in_order.len() + self.aside.len()).unwrap_or(u32::MAX);
        let next_check_at = turn.now + CHECK_INTERVAL.max(CHECK_INTERVAL_PER_CALL * count);
        self.check_at = (count > 0).then(|| self.check_at.unwrap_or(next_check_at));
        ready
    }

    /// Fails all waiting writes, because the replica ends.
    pub(in crate::node) fn end(&mut self, returned: &mut Vec<(Write, Fate)>) {
        for call in self.aside.drain(..).chain(self.in_order.drain(..)) {
            call.fail(returned);
        }
        self.check_at = None;
    }
}
