//! Advances the time of a test's set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{TestSet, WAIT_POLL_INTERVAL, WAIT_TIMEOUT, wait};
use crate::node::replicated::Time;
use crate::replicated::{Member, Replicable, Replicated};
use crate::settings::WallClock;

/// The clocks of all three languages can show a time that is this far ahead.
const MAX_OFFSET: Duration = Duration::from_hours(100 * 366 * 24);

/// The wall clock that all members of a set read.
#[derive(Default)]
pub(super) struct TestClock {
    /// The lead over the machine's clock, in microseconds.
    offset: Arc<AtomicU64>,
    /// What the clock showed after its last jump.
    jumped_to: Mutex<Time>,
}

impl TestClock {
    pub(super) fn for_member(&self) -> WallClock {
        WallClock { offset: Some(Arc::clone(&self.offset)) }
    }

    /// Returns the new time, or `None` if that would be too far ahead.
    fn jump(&self, by: Duration) -> Option<Time> {
        let mut jumped_to = self.jumped_to.lock();
        let offset = Duration::from_micros(self.offset.load(Ordering::Relaxed)).checked_add(by);
        let offset = offset.filter(|offset| *offset <= MAX_OFFSET)?;
        self.offset.store(offset.as_nanos().div_ceil(1000).try_into().ok()?, Ordering::Relaxed);
        *jumped_to = Time::reaching(self.for_member().now());
        Some(*jumped_to)
    }

    /// False while `member` distrusts its own clock, because the others have not yet reported the last jump.
    pub(super) fn is_known_to<A: Replicable>(&self, member: &Replicated<A>) -> bool {
        !member.stamps_before(*self.jumped_to.lock())
    }
}

impl<A: Replicable> TestSet<A> {
    /// Moves the wall clock of all members ahead in one jump, so that leases and idempotency keys expire
    /// without a wait. Timeouts and elections keep the real time, and so do other sets.
    ///
    /// If an [alarm](crate::replicated::Timed::alarm) becomes due, the call returns when the set has applied
    /// the new time. Otherwise the state learns it with the next command. While no majority runs, the call
    /// returns at once, and the set then finds that its outage has lasted so long.
    ///
    /// # Panics
    /// When the clock would be more than a century ahead.
    pub async fn advance_time(&self, by: Duration) {
        assert!(self.try_advance_time(by).await, "the time of a test can be a century ahead at most");
    }

    /// For the C ABI: like `advance_time`, but returns false if the clock would be too far ahead.
    #[doc(hidden)]
    pub async fn try_advance_time(&self, by: Duration) -> bool {
        let Some(time) = self.clock.jump(by) else { return false };
        if 2 * self.connected().count() > self.members.len() {
            self.spread_time().await;
            self.wait_for_alarm(time).await;
        }
        true
    }

    /// Waits until a write at any connected member carries the new time, and then wakes the alarms.
    async fn spread_time(&self) {
        // A member that the test has removed from the set receives no further readings.
        let listed: Vec<_> = self.member(self.leader().await).members().iter().map(Member::id).collect();
        let is_listed = |member: &usize| listed.contains(&self.members[*member].id());
        let members = || self.connected().filter(is_listed).map(|member| self.member(member));
        wait("the new time", || members().all(|member| self.clock.is_known_to(member)).then_some(())).await;
        for member in members() {
            member.wake_alarm();
        }
    }

    async fn wait_for_alarm(&self, time: Time) {
        let end = Instant::now() + WAIT_TIMEOUT;
        loop {
            let awaits_alarm = self.member(self.leader().await).awaits_alarm(time).await;
            if !awaits_alarm.unwrap_or_else(|error| panic!("the leader cannot read: {error}")) {
                return;
            }
            assert!(Instant::now() < end, "waited in vain for the alarm");
            tokio::time::sleep(WAIT_POLL_INTERVAL).await;
        }
    }
}
