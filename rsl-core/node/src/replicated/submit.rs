//! The rules of the submitting side: which time a write gets, and which writes are retried.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use rsl_core_protocol::types::Instant;

use super::batch::refuse_if_evicted;
use super::{ByteApplication, Core};
use crate::service_data::{Key, Kind, NoAnswer, RequestId, Time};
use crate::shared::{Refused, ServiceState, TooEarly};

/// Commands that are called within this time may share a timestamp. Computing one for each would add a tenth
/// to the instructions of a write.
const STAMP_LIFETIME: Duration = Duration::from_millis(1);

/// The timestamp that was last computed for a command without a key.
#[derive(Debug)]
pub(super) struct LastStamp {
    time: Time,
    /// The readings of the wall clock that it stands for. Only the clock can tell that it is too old, because
    /// the whole process may have been frozen.
    readings: Range<SystemTime>,
}

/// Identifies one period of this member's leadership. A pending call checks that the term is unchanged,
/// because the member may have lost and regained leadership before the call is polled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(u64);

/// This member's leadership status, as seen by the execution thread.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    is_recovered: AtomicBool,
    /// The number of times that this member has stopped being the leader.
    ended_terms: AtomicU64,
}

impl<A: ByteApplication> Core<A> {
    /// This member's present term as leader, or its next term if it does not lead.
    pub fn term(&self) -> Term {
        Term(self.leadership.ended_terms.load(Ordering::Acquire))
    }

    /// Whether this member leads, and has executed the requests of all earlier leaders.
    pub fn is_recovered(&self) -> bool {
        self.leadership.is_recovered.load(Ordering::Acquire)
    }

    /// Records that this leader has executed the requests of all earlier leaders.
    pub fn recovered(&self) {
        self.leadership.is_recovered.store(true, Ordering::Release);
    }

    /// Records that this member has stopped leading.
    pub fn end_term(&self) {
        self.leadership.is_recovered.store(false, Ordering::Release);
        self.leadership.ended_terms.fetch_add(1, Ordering::Release);
    }

    /// The quick part of [`admit`](Self::admit), which is the usual case under load. Returns the timestamp of
    /// an earlier command, if this one may enter the log with it. `wall` is a reading of the wall clock.
    #[inline]
    pub fn shared_stamp(&self, needs: u32, kind: Kind, wall: SystemTime) -> Option<Time> {
        if needs > self.version() || matches!(kind, Kind::Keyed(_)) {
            return None;
        }
        self.last_stamp.lock().as_ref().filter(|last| last.readings.contains(&wall)).map(|last| last.time)
    }

    /// Checks that a command may enter the log. `needs` is the version of the set that the command requires.
    /// Returns the kind and the time for its request. `clocks` reads the wall clock, and the node's monotonic
    /// clock.
    ///
    /// # Errors
    /// When the command may not enter the log yet. The set's version never decreases, so a command that
    /// passes this check is still valid when it reaches the log [V7-53].
    pub fn admit(
        &self,
        (needs, kind): (u32, Kind),
        service: &ServiceState,
        clocks: impl FnOnce() -> (Time, Instant),
    ) -> Result<(Kind, Time), TooEarly> {
        self.check_version(needs, service)?;
        let (own, now) = clocks();
        let wall = own.system();
        if let Some(time) = self.shared_stamp(needs, kind, wall) {
            return Ok((kind, time));
        }
        let (kind, time) = service.stamp(kind, own, now)?;
        if !matches!(kind, Kind::Keyed(_)) {
            *self.last_stamp.lock() = Some(LastStamp { time, readings: wall..wall + STAMP_LIFETIME });
        }
        Ok((kind, time))
    }

    /// Checks that the set has the version that a command `needs`.
    ///
    /// # Errors
    /// [`TooEarly::Version`].
    pub fn check_version(&self, needs: u32, service: &ServiceState) -> Result<(), TooEarly> {
        service.check_version(needs, self.version(), self.traits.version)
    }

    /// Creates the idempotency key for a request that is about to be submitted.
    pub fn key(&self, hash: [u64; 2], retention: u64, memory: u64) -> Key {
        Key { hash, retention, memory, turned_back: self.clients().keys.turned_back(), request: None }
    }

    /// Makes `key` fail as a new one while the table fills this member's share of its memory. A lower
    /// `Key::memory` would make all members drop stored answers, but with none the request can only be a
    /// repeat [V7-62]. `clocks` is as for [`admit`](Self::admit).
    pub fn within_share(
        &self,
        key: Key,
        service: &ServiceState,
        clocks: impl FnOnce() -> (Time, Instant),
    ) -> Key {
        let Some(share) = service.checks().key_share else { return key };
        if self.clients().keys.memory() < share {
            return key;
        }
        let (own, now) = clocks();
        let time = service.time(own, now).unwrap_or_else(|| service.applied.lock().time);
        if self.clients().keys.fills(share, time) { Key { memory: 0, ..key } } else { key }
    }

    /// The bytes that the answer of a write with `key` may add to a table that has a share of the memory.
    /// [`within_share`](Self::within_share) does not see them while the write is open [V7-62].
    pub fn expected_answer(&self, key: &Key, service: &ServiceState) -> Option<u64> {
        /// The guess before the first answer.
        const LONG_ANSWER: u64 = 16 << 10;
        let may_add = key.memory > 0 && service.checks().key_share.is_some();
        may_add.then(|| self.clients().keys.longest_answer().unwrap_or(LONG_ANSWER))
    }

    /// Warns once when the table has grown well beyond this member's share, as by the writes of other
    /// members.
    pub(super) fn watch_key_share(&self, service: &ServiceState) {
        let Some(share) = service.checks().key_share else { return };
        let memory = self.clients().keys.memory();
        if memory < share {
            self.has_outgrown_share.store(false, Ordering::Relaxed);
        } else if memory > share + share / 4 && !self.has_outgrown_share.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                alert = true,
                see = "docs/RECOVERY.md#the-keys-need-more-memory",
                memory,
                share,
                "the idempotency keys take more than their share of this member's memory limit, so it refuses new \
                 keys: give it more memory, shorten the retention, or set key_memory"
            );
        }
    }

    /// Checks a write before it is submitted.
    ///
    /// # Errors
    /// When its client was evicted from the table of clients. That must be checked here as well as in
    /// execution, because the members may disagree on which clients were evicted before the first request of
    /// [`Kind::Checked`].
    #[inline]
    pub fn check_client(&self, kind: Kind) -> Result<(), NoAnswer> {
        let Kind::Checked(id) = kind else { return Ok(()) };
        refuse_if_evicted(id, self.clients().forgotten_up_to(id.client)).map_or(Ok(()), Err)
    }
}

impl Kind {
    /// The kind of a write without a key.
    pub fn of_write(id: Option<RequestId>) -> Kind {
        id.map_or(Kind::Command, Kind::Checked)
    }
}

/// Why one attempt of a forwarded write has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The local replica aborted the write before any leader accepted it, for instance because the replica
    /// restarts within the same process.
    NotTaken,
    /// The write was refused, for example because the queue is full. It will never be executed.
    Refused,
    /// The write may still be executed.
    Unknown,
}

impl Failure {
    /// Converts the reason why a request was aborted into a `Failure`.
    #[must_use]
    pub const fn of_abort(why: Refused) -> Failure {
        match why {
            Refused::NotForwarded => Failure::NotTaken,
            Refused::QueueFull => Failure::Refused,
            _ => Failure::Unknown,
        }
    }
}

/// The action to take after a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The same request is forwarded again.
    Retry,
    /// The failure is returned to the caller.
    Fail,
    /// The write fails with an unknown outcome, because an earlier attempt may still be executed.
    FailAsUnknown,
}

/// The attempts of one forwarded write.
#[derive(Clone, Debug)]
pub struct Retries {
    /// True if the write has a request number or an idempotency key, so that a retry cannot apply it twice.
    is_deduplicated: bool,
    timeout: Duration,
    may_be_executed: bool,
}

impl Retries {
    /// Begins a write of this kind. `timeout` covers all attempts.
    #[must_use]
    #[inline]
    pub const fn new(kind: Kind, timeout: Duration) -> Retries {
        Retries { is_deduplicated: !matches!(kind, Kind::Command), timeout, may_be_executed: false }
    }

    /// Returns the timeout for the next attempt. `elapsed` is the time since the write began.
    pub const fn time_left(&self, elapsed: Duration) -> Duration {
        self.timeout.saturating_sub(elapsed)
    }

    /// Decides what to do after a failed attempt to forward a write. `elapsed` is the time since the write
    /// began.
    pub fn failed(&mut self, failure: Failure, elapsed: Duration) -> Next {
        let has_time = elapsed < self.timeout;
        match failure {
            Failure::NotTaken if has_time => Next::Retry,
            Failure::Unknown if has_time && self.is_deduplicated => {
                self.may_be_executed = true;
                Next::Retry
            }
            Failure::NotTaken | Failure::Refused if self.may_be_executed => Next::FailAsUnknown,
            Failure::NotTaken | Failure::Refused | Failure::Unknown => Next::Fail,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read, Write};

    use super::*;
    use crate::replicated::{Batch, Snapshot, Store, Traits};
    use crate::shared::{MajorityClock, Offset};

    /// An application that never gets a command.
    struct Idle;

    #[rustfmt::skip]
    impl ByteApplication for Idle {
        type Answer = Vec<u8>;
        fn traits(&mut self) -> Traits { Traits::default() }
        fn loaded(&mut self, _: u32) {}
        fn digest(&self) -> io::Result<u64> { unreachable!() }
        fn apply(&mut self, _: Batch<'_, Vec<u8>>) -> io::Result<()> { unreachable!() }
        fn alarm(&mut self) -> io::Result<Option<Time>> { unreachable!() }
        fn snapshot(&self) -> io::Result<Option<Snapshot>> { unreachable!() }
        fn save(&self, _: &mut dyn Write) -> io::Result<()> { unreachable!() }
        fn load(&mut self, _: &mut dyn Read) -> io::Result<()> { unreachable!() }
        fn as_store(&mut self) -> Option<&mut dyn Store> { None }
    }

    /// One of three members is down, so a slow clock stamps the request. The key must survive the jump of the
    /// set's time when that member returns [V7-62].
    #[test]
    fn a_key_counts_its_retention_from_the_latest_clock() {
        const MINUTE: u64 = 60_000_000;
        let (slow, right, now) = (Time(10 * MINUTE), Time(70 * MINUTE), Instant(0));
        let service = ServiceState::default();
        let clock = MajorityClock::among(vec![Offset::from_reading(slow, now)], 1, 2).unwrap();
        *service.clock.lock() = Some(clock.with_latest(Some(Offset::from_reading(right, now))));
        let core = Core::new(Idle, None, 0);
        let key = core.key([1, 2], MINUTE, 1 << 20);
        assert_eq!(
            core.admit((0, Kind::Keyed(key)), &service, || (right, now)),
            Ok((Kind::Keyed(Key { retention: 61 * MINUTE, ..key }), slow))
        );
    }

    /// Two clocks are a year apart, and nobody can tell which is wrong [V7-51].
    #[test]
    fn a_wrong_clock_refuses_no_command_without_a_key() {
        const YEAR: u64 = 365 * 86_400_000_000;
        let (slow, fast, now) = (Time(YEAR), Time(2 * YEAR), Instant(0));
        let id = RequestId { client: 1, number: 1 };
        for (own, other) in [(slow, fast), (fast, slow)] {
            for kind in [Kind::Command, Kind::Checked(id)] {
                let (core, service) = (Core::new(Idle, None, 0), ServiceState::default());
                let admit = |kind| core.admit((0, kind), &service, || (own, now));
                assert_eq!(admit(kind), Err(TooEarly::Clocks));
                *service.clock.lock() = MajorityClock::among(vec![Offset::from_reading(other, now)], 1, 2);
                assert_eq!(admit(kind), Ok((kind, slow)));
                assert_eq!(admit(Kind::Keyed(core.key([1, 2], YEAR, 1 << 20))), Err(TooEarly::ClocksDiffer));
            }
        }
    }

    /// [V7-51]
    #[test]
    fn commands_share_a_stamp_for_a_millisecond() {
        let (core, service) = (Core::new(Idle, None, 0), ServiceState::default());
        *service.clock.lock() = MajorityClock::among(Vec::new(), 1, 1);
        let stamp = |own| core.admit((0, Kind::Command), &service, || (Time(own), Instant(0))).unwrap().1.0;
        assert_eq!(
            [5000, 5999, 6000, 9_000_000, 8_999_999].map(stamp),
            [5000, 5000, 6000, 9_000_000, 8_999_999]
        );
        assert_eq!(
            core.shared_stamp(1, Kind::Command, Time(9_000_000).system()),
            None,
            "the version is too low"
        );
    }

    #[test]
    fn only_a_numbered_write_is_retried_when_it_may_be_executed() {
        let (early, timeout) = (Duration::ZERO, Duration::from_secs(1));
        let mut plain = Retries { is_deduplicated: false, timeout, may_be_executed: false };
        let mut numbered = Retries { is_deduplicated: true, ..plain };
        for (failure, elapsed, next) in [
            (Failure::NotTaken, early, [Next::Retry, Next::Retry]),
            (Failure::NotTaken, timeout, [Next::Fail, Next::Fail]),
            (Failure::Refused, early, [Next::Fail, Next::Fail]),
            (Failure::Unknown, timeout, [Next::Fail, Next::Fail]),
            (Failure::Unknown, early, [Next::Fail, Next::Retry]),
            (Failure::Refused, early, [Next::Fail, Next::FailAsUnknown]),
            (Failure::NotTaken, timeout, [Next::Fail, Next::FailAsUnknown]),
        ] {
            assert_eq!([plain.failed(failure, elapsed), numbered.failed(failure, elapsed)], next);
        }
    }
}
