//! A test controls the time, with a set and without one.

use std::panic::catch_unwind;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::replicated::{Application, Applying, Timed};
use crate::testing::TestSet;

const HOUR: Duration = Duration::from_hours(1);
const TIMEOUT: Duration = Duration::from_secs(60);

/// A lease of an hour. Each command renews it, and returns the time of the set.
#[derive(Default, Serialize, Deserialize)]
struct Lease {
    ends: Option<SystemTime>,
    renewals: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Stamp(SystemTime);
crate::json_codec!(Stamp);

impl Application for Lease {
    type Command = ();
    type Answer = Stamp;

    fn apply(&mut self, (): ()) -> Stamp {
        let now = Applying::current().unwrap().time;
        self.ends = Some(now + HOUR);
        self.renewals += 1;
        Stamp(now)
    }

    fn timed(&mut self) -> Option<&mut dyn Timed> {
        Some(self)
    }

    crate::serde_state!(Lease);
}

impl Timed for Lease {
    fn advance(&mut self, now: SystemTime) {
        self.ends.take_if(|ends| *ends <= now);
    }

    fn alarm(&self) -> Option<SystemTime> {
        self.ends
    }
}

async fn is_held(set: &TestSet<Lease>) -> bool {
    set.same_state(|lease| lease.ends.is_some()).await
}

/// The lead of a timestamp over the machine's clock, rounded to hours.
fn hours_ahead(stamp: &Stamp) -> u64 {
    (stamp.0 + HOUR / 2).duration_since(SystemTime::now()).unwrap().as_secs() / 3600
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_of_an_hour_ends_without_a_write_or_an_election() {
    for count in [1, 3] {
        let set = TestSet::start(count, Lease::default).await;
        set.write(&()).await;
        let leader = set.leader().await;
        set.advance_time(HOUR / 2).await;
        assert!(is_held(&set).await);
        set.advance_time(HOUR / 2).await;
        assert!(!is_held(&set).await);
        assert_eq!(set.leader().await, leader);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_at_any_member_has_the_new_time_and_another_set_keeps_its_own() {
    let set = TestSet::start(3, Lease::default).await;
    for (member, hours) in [(0, 48), (1, 96), (2, 144)] {
        set.advance_time(48 * HOUR).await;
        assert_eq!(hours_ahead(&set.member(member).write_anywhere(&(), TIMEOUT).await.unwrap()), hours);
    }
    assert_eq!(hours_ahead(&TestSet::start(1, Lease::default).await.write(&()).await), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_expires_by_the_advanced_time() {
    let set = TestSet::start(3, Lease::default).await;
    for (hours, renewals) in [(0, 1), (47, 1), (2, 2), (47, 2), (2, 3)] {
        set.advance_time(hours * HOUR).await;
        set.member(1).write_idempotent("key", "", 48 * HOUR, &(), TIMEOUT).await.unwrap();
        assert_eq!(set.same_state(|lease| lease.renewals).await, renewals);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_advances_beside_a_stopped_or_cut_off_member_and_in_an_outage() {
    let mut set = TestSet::start(3, Lease::default).await;
    set.write(&()).await;
    set.partition(&[set.leader().await]);
    set.advance_time(HOUR).await;
    assert!(!is_held(&set).await);
    set.heal();

    set.write(&()).await;
    set.stop(0).await;
    set.advance_time(HOUR).await;
    assert!(!is_held(&set).await);

    set.stop(1).await;
    set.advance_time(HOUR).await;
    set.restart(0).await;
    assert_eq!(hours_ahead(&set.write(&()).await), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sound_application_passes_shake_at_an_advanced_time() {
    let mut set = TestSet::start(3, Lease::default).await;
    set.advance_time(HOUR).await;
    assert_eq!(set.shake(1, 1, |_| (), |lease| (lease.ends, lease.renewals)).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_more_than_a_century_is_refused() {
    let set = TestSet::start(1, Lease::default).await;
    let century = 100 * 365 * 24 * HOUR;
    assert!(set.try_advance_time(century).await);
    assert!(!set.try_advance_time(century).await);
    assert!(!set.try_advance_time(Duration::MAX).await);
    assert_eq!(hours_ahead(&set.write(&()).await), 100 * 365 * 24);
}

#[test]
fn a_unit_test_applies_a_command_in_a_context_of_its_own() {
    let time = SystemTime::UNIX_EPOCH + HOUR;
    let mut lease = Lease::default();
    assert_eq!(Applying::at(time).run(|| lease.apply(())), Stamp(time));

    let mut outer = Applying::at(time);
    outer.version = 2;
    outer.position = "17.3".parse().unwrap();
    outer.run(|| {
        catch_unwind(|| Applying::at(time + HOUR).run(|| panic!("a command fails"))).unwrap_err();
        assert_eq!(Applying::current(), Some(outer));
    });
    assert_eq!(Applying::current(), None);
}
