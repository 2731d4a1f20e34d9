//! The rules of the submitting side: which writes enter the log, which are answered at once, and which are
//! retried.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use rsl_core_protocol::types::Instant;

use super::batch::{duplicate_outcome, refuse_if_evicted};
use super::{ByteApplication, Core};
use crate::service_data::clients::MAX_CLIENTS;
use crate::service_data::{Fingerprint, Key, Kind, NoAnswer, RequestId, Time};
use crate::shared::{Refused, ServiceState};

/// The maximum number of pending requests of [`Core::submit_numbered`], which are neither executed nor
/// aborted yet. Further callers wait for a slot.
pub const NUMBERED_SLOTS: usize = MAX_CLIENTS;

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

/// The reason why a command cannot be proposed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TooEarly {
    /// The command needs a higher version of the set.
    Version {
        /// The version of the set in this member's applied state.
        version: u32,
        /// No member is known to lack or to forbid the needed version, so waiting may help.
        may_rise: bool,
        /// The lowest `max_set_version` of any member, if that is below the needed version.
        held_at: Option<u32>,
    },
    /// This member has not received the clock readings of a majority.
    Clocks,
    /// The command has a key, and this member cannot tell which of the clocks are wrong.
    ClocksDiffer,
}

/// The result of submitting a numbered request to a member.
#[derive(Debug, PartialEq, Eq)]
pub enum Submission<Answer, Call> {
    /// This member is not the leader.
    NotLeader,
    /// The new leader has not yet executed the requests of earlier leaders. Try again once it has executed
    /// them, or is no longer the leader.
    Recovering,
    /// The request is a duplicate, or may be one, so it is not added to the log.
    Known(Result<Answer, NoAnswer>),
    /// The request was submitted. Holds the return value of the `submit` closure.
    Submitted(Call),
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
        let version = self.version();
        if needs > version {
            let held_at = service.max_set_version().filter(|max| needs > *max);
            let may_rise = held_at.is_none()
                && needs <= self.traits.version
                && service.lowest_version.lock().is_none_or(|lowest| needs <= lowest);
            return Err(TooEarly::Version { version, may_rise, held_at });
        }

        let (own, now) = clocks();
        let wall = own.system();
        if let Some(time) = self.shared_stamp(needs, kind, wall) {
            return Ok((kind, time));
        }
        let clock = service.clock.lock().ok_or(TooEarly::Clocks)?;
        let time = clock.time_for_request(own, now);
        let Kind::Keyed(key) = kind else {
            *self.last_stamp.lock() = Some(LastStamp { time, readings: wall..wall + STAMP_LIFETIME });
            return Ok((kind, time));
        };
        let key = key.written_at(
            time,
            clock.latest(time, now).ok_or(TooEarly::ClocksDiffer)?,
            service.applied.lock().time,
        );
        Ok((Kind::Keyed(key), time))
    }

    /// Creates the idempotency key for a request that is about to be submitted.
    pub fn key(&self, hash: [u64; 2], retention: u64, memory: u64) -> Key {
        Key { hash, retention, memory, turned_back: self.clients().keys.turned_back(), request: None }
    }

    /// The fingerprint that distinguishes a repeat of this command from a different command.
    pub fn fingerprint(&self, command: &[u8]) -> Fingerprint {
        super::state::fingerprint_of::<A>(self.traits)(command)
    }

    /// Calls `submit` if this [`Kind::Numbered`] request may be proposed. The request is identified by its id
    /// and [`fingerprint`](Self::fingerprint). The caller must hold one of the [`NUMBERED_SLOTS`].
    /// `is_leader` must be false while a call of [`end_term`](Self::end_term) is pending, because the core is
    /// then still in an earlier term.
    ///
    /// The leader must not propose a retry from an evicted client, because every member would execute it
    /// again. If the original request was executed here, `clients` detects the retry. Otherwise the original
    /// is still pending and holds a slot. The slot limit then ensures that the client is not evicted before
    /// the retry is executed.
    pub fn submit_numbered<Call>(
        &self,
        (id, fingerprint): (RequestId, Fingerprint),
        is_leader: bool,
        submit: impl FnOnce() -> Call,
    ) -> Submission<A::Answer, Call> {
        if !is_leader {
            return Submission::NotLeader;
        }
        // The lock keeps execution from advancing between the check and the submission.
        let clients = self.clients();
        if !self.is_recovered() {
            return Submission::Recovering;
        }
        if let Some(outcome) = duplicate_outcome(&clients, id, fingerprint) {
            return Submission::Known(outcome);
        }
        if let Some(refusal) = refuse_if_evicted(id, clients.forgotten_up_to(id.client)) {
            return Submission::Known(Err(refusal));
        }
        Submission::Submitted(submit())
    }

    /// Starts a write that will be forwarded to the leader, and returns its retry state. `timeout` covers all
    /// attempts.
    ///
    /// # Errors
    /// When the client was evicted from the table of clients. That must be checked here as well as in
    /// execution, because the members may disagree on which clients were evicted before the first request of
    /// [`Kind::Checked`].
    pub fn begin_forwarding(&self, kind: Kind, timeout: Duration) -> Result<Retries, NoAnswer> {
        if let Kind::Checked(id) = kind
            && let Some(refusal) = refuse_if_evicted(id, self.clients().forgotten_up_to(id.client))
        {
            return Err(refusal);
        }
        Ok(Retries { is_deduplicated: kind != Kind::Command, timeout, may_be_executed: false })
    }
}

impl Kind {
    /// The kind of a write that is forwarded to the leader.
    pub fn forwarded(id: Option<RequestId>) -> Kind {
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
            for kind in [Kind::Command, Kind::Numbered(id), Kind::Checked(id)] {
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
