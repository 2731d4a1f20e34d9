//! Decides when the loop polls for a moment before it sleeps. Waking a processor takes about as long as a
//! message or a request that is already on its way, and a loop that sleeps loses its processor's caches.
//!
//! Polling costs processor time, so the loop polls only for what it expects, and only if that came soon the
//! last time.

use std::time::Duration;

use crate::types::Instant;

/// A poll takes this long only if its thread was preempted, so other threads need the processor.
const PREEMPTED: Duration = Duration::from_millis(1);
/// The longest time without polling after that. The whole process may have been frozen for minutes.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The limits of the polling for one kind of input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// How long the loop polls.
    length: Duration,
    /// If the input takes longer than this, the loop does not poll for the next one.
    soon: Duration,
    /// After it was preempted, the loop does not poll for this many times as long as it had to wait.
    backoff: u32,
}

/// The next message of a consistent read, which needs no disk.
pub(super) const READS: Limits =
    Limits { length: Duration::from_micros(100), soon: Duration::from_millis(1), backoff: 4 };

/// The next requests of the clients that a commit has just answered. Polling saves only a small part of a
/// write's time, so the loop stops at the first failure, and yields for long to other threads.
pub(super) const REQUESTS: Limits =
    Limits { length: Duration::from_micros(150), soon: Duration::from_micros(150), backoff: 100 };

/// Whether the loop should poll for the clients of a decree with so many requests. Many clients need the
/// processor themselves. If the poll delayed them, they would miss the next vote, and split into two groups
/// that take turns.
pub(super) const fn has_few_clients(requests: u32) -> bool {
    matches!(requests, 1..64)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Input {
    Unexpected,
    /// The loop has not begun to wait for it.
    Expected,
    AwaitedSince(Instant),
}

#[derive(Debug)]
pub(super) struct BriefPoll {
    limits: Limits,
    input: Input,
    came_soon: bool,
    paused_until: Instant,
}

impl BriefPoll {
    pub(super) const fn new(limits: Limits) -> BriefPoll {
        BriefPoll { limits, input: Input::Unexpected, came_soon: false, paused_until: Instant(0) }
    }

    pub(super) const fn expect(&mut self) {
        // If the last input is still awaited, it has not come at all.
        self.came_soon &= !matches!(self.input, Input::AwaitedSince(_));
        self.input = Input::Expected;
    }

    /// Notes that the loop begins a wait, and returns until when it should poll.
    pub(super) fn begin_wait(&mut self, now: Instant) -> Option<Instant> {
        if self.input == Input::Expected {
            self.input = Input::AwaitedSince(now);
        }
        let Input::AwaitedSince(since) = self.input else { return None };
        let until = since + self.limits.length;
        (self.came_soon && self.paused_until <= now && now < until).then_some(until)
    }

    /// Notes that the loop has polled from `begun` until `now`.
    pub(super) fn polled(&mut self, begun: Instant, now: Instant) {
        let took = now.since(begun);
        if took > PREEMPTED {
            self.paused_until = now + (took * self.limits.backoff).min(LONGEST_PAUSE);
        }
    }

    /// Notes that the input is here.
    pub(super) fn arrived(&mut self, now: Instant) {
        if let Input::AwaitedSince(since) = std::mem::replace(&mut self.input, Input::Unexpected) {
            self.came_soon = now.since(since) < self.limits.soon;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects an input at `from`, which arrives `after` microseconds. Returns until when the loop polls.
    fn wait(poll: &mut BriefPoll, from: u64, after: u64) -> Option<u64> {
        poll.expect();
        let until = poll.begin_wait(Instant(from));
        poll.arrived(Instant(from + after));
        until.map(|until| until.0)
    }

    #[test]
    fn the_loop_polls_only_after_an_input_that_came_soon() {
        let mut poll = BriefPoll::new(REQUESTS);
        assert_eq!(wait(&mut poll, 1000, 60), None);
        assert_eq!(wait(&mut poll, 2000, 400), Some(2150));
        assert_eq!(wait(&mut poll, 3000, 60), None);
        assert_eq!(poll.begin_wait(Instant(3500)), None, "nothing is expected");
        assert_eq!(wait(&mut poll, 4000, 60), Some(4150));
    }

    /// The late answer of a member ends a wait, but the clients are still expected.
    #[test]
    fn other_input_does_not_extend_the_poll() {
        let mut poll = BriefPoll::new(REQUESTS);
        wait(&mut poll, 0, 60);
        poll.expect();
        let waits = [1000, 1100, 1150, 9000].map(|now| poll.begin_wait(Instant(now)));
        assert_eq!(waits, [Some(Instant(1150)), Some(Instant(1150)), None, None]);
        assert_eq!(wait(&mut poll, 10_000, 60), None, "they have not come");
    }

    #[test]
    fn a_loop_that_was_preempted_leaves_the_processor_to_others() {
        let mut poll = BriefPoll::new(REQUESTS);
        wait(&mut poll, 0, 60);
        poll.polled(Instant(100), Instant(250));
        assert_eq!(wait(&mut poll, 500, 60), Some(650));
        poll.polled(Instant(1000), Instant(4000));
        assert_eq!(wait(&mut poll, 303_000, 60), None);
        assert_eq!(wait(&mut poll, 304_000, 60), Some(304_150));
        poll.polled(Instant(400_000), Instant(60_000_000));
        assert_eq!(wait(&mut poll, 61_000_000, 60), Some(61_000_150), "a freeze pauses it for a second");
    }
}
