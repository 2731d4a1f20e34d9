//! The time of the log, and alarms.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::*;
use crate::node::replicated::{Kind, Time};
use crate::replica::ByteSize;

/// A lease of so many milliseconds as the command says.
#[derive(Debug, Default, Clone, PartialEq)]
struct Lease {
    now: Duration,
    ends: Option<Duration>,
    ended: Vec<Duration>,
}

impl Application for Lease {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, millis: u64) {
        self.ends = Some(self.now + Duration::from_millis(millis));
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        serde_json::to_writer(into, &(self.now, self.ends, &self.ended)).map_err(io::Error::other)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        (self.now, self.ends, self.ended) = serde_json::from_reader(from)?;
        Ok(())
    }

    fn timed(&mut self) -> Option<&mut dyn Timed> {
        Some(self)
    }
}

impl Timed for Lease {
    fn advance(&mut self, now: SystemTime) {
        let now = now.duration_since(UNIX_EPOCH).unwrap();
        assert!(now >= self.now, "time never goes back");
        self.now = now;
        self.ended.extend(self.ends.take_if(|ends| *ends <= now).map(|_| now));
    }

    fn alarm(&self) -> Option<SystemTime> {
        self.ends.map(|ends| UNIX_EPOCH + ends)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ends_by_itself_also_under_another_leader() {
    let mut set = TestSet::start(3, Lease::default).await;
    let begun = SystemTime::now();
    set.write(&1000).await;
    let leader = set.leader().await;
    set.stop(leader).await;
    let mut stream = set.member((leader + 1) % 3).stream(Position::default());
    let (taken, ended) = (stream.next().await.unwrap(), stream.next().await.unwrap());
    assert_eq!((taken.command, ended.command), (Some(1000), None));
    assert!(taken.time >= begun && ended.time >= taken.time + Duration::from_secs(1));
    drop(stream);

    // A checkpoint keeps the time: a request of a member whose clock is far behind does not set it back.
    set.member(set.leader().await).checkpoint().await.unwrap();
    for member in 0..3 {
        set.restart(member).await;
    }
    let old = super::encode(Kind::Command, Some(Time(1)), &3_600_000_u64, u64::MAX, true).unwrap();
    set.member(set.leader().await).submit(old).unwrap().await.map(drop).unwrap();
    assert_eq!(set.same_state(Lease::clone).await.ended, [ended.time.duration_since(UNIX_EPOCH).unwrap()]);
}

/// The repeat comes from a member whose clock is ahead, so the leader never submits the alarm.
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_shows_an_alarm_that_a_repeated_write_has_reached() {
    const HOUR: u64 = 3_600_000;
    let set = TestSet::start(1, Lease::default).await;
    let (member, id) = (set.member(set.leader().await), RequestId { client: 1, number: 1 });
    let mut stream = member.stream(Position::default());
    let begun = SystemTime::now();
    for minutes in [0, 30, 90, 120] {
        let time = Time::reaching(begun + Duration::from_mins(minutes));
        let request = super::encode(Kind::Numbered(id), Some(time), &HOUR, u64::MAX, true).unwrap();
        member.submit(request).unwrap().await.map(drop).unwrap();
    }
    set.write(&(2 * HOUR)).await;
    let mut updates = Vec::new();
    while updates.last().is_none_or(|(command, _)| *command != Some(2 * HOUR)) {
        let applied = stream.next().await.unwrap();
        updates.push((applied.command, applied.time.duration_since(begun).unwrap().as_secs() / 60));
    }
    assert_eq!(updates, [(Some(HOUR), 0), (None, 90), (Some(2 * HOUR), 120)]);
}

/// A state without `Timed`. It answers with the time of the command.
#[derive(Default, Serialize, Deserialize)]
struct Untimed(Vec<SystemTime>);

impl Application for Untimed {
    type Command = Vec<u8>;
    type Answer = u64;

    fn apply(&mut self, _: Vec<u8>) -> u64 {
        let time = Applying::current().unwrap().time;
        self.0.push(time);
        Time::reaching(time).0
    }

    crate::serde_state!(Untimed);
}

/// Asserts that `write` is stamped while it is called.
async fn assert_stamped(write: impl Future<Output = Result<u64, WriteError>>) {
    let begun = Time::reaching(SystemTime::now());
    let time = Time(write.await.unwrap());
    assert!((begun..=Time::reaching(SystemTime::now())).contains(&time), "{time:?} after {begun:?}");
}

/// [V7-51]
#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_write_carries_the_time() {
    let mut set = TestSet::start(3, Untimed::default).await;
    let at = set.leader().await;
    let other = (at + 1) % 3;
    let (command, id) = (Vec::new(), |number| RequestId { client: 1, number });
    let leader = set.member(at);
    assert_stamped(leader.write(&command)).await;
    assert_stamped(leader.write_once(id(1), &command)).await;
    assert_stamped(async { Ok(leader.write_many(&[Vec::new(), Vec::new()]).await?[0]) }).await;
    assert_stamped(leader.write_idempotent("key", "", TEST_TIMEOUT, &command, TEST_TIMEOUT)).await;
    assert_stamped(leader.write_anywhere(&command, TEST_TIMEOUT)).await;

    // A member that has just started waits for the clocks of the others.
    set.restart(other).await;
    assert_stamped(set.member(other).write_once_anywhere(id(2), &command, TEST_TIMEOUT)).await;
    assert_eq!(set.same_state(|state| state.0.clone()).await.len(), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_of_the_largest_size_has_room_for_its_stamp() {
    let small = |settings: Settings| settings.config(|config| config.max_message_size(ByteSize::mib(1)));
    let set = TestSet::start(2, Untimed::default).await.with(small).await;
    let (at, command) = (set.leader().await, vec![7; 1 << 20]);
    assert_stamped(set.member(at).write(&command)).await;
    let id = RequestId { client: 1, number: 1 };
    assert_stamped(set.member(1 - at).write_once_anywhere(id, &command, TEST_TIMEOUT)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_fails_if_timed_would_never_be_called() {
    #[derive(Default, Serialize, Deserialize)]
    struct Forgetful(u64);
    impl Application for Forgetful {
        type Command = ();
        type Answer = ();
        fn apply(&mut self, (): ()) {}
        crate::serde_state!(Forgetful);
    }
    impl Timed for Forgetful {
        fn advance(&mut self, _: SystemTime) {}
        fn alarm(&self) -> Option<SystemTime> {
            None
        }
    }
    let directory = crate::net::tls::fixture::Place::new();
    let settings = founder(&directory.0, "1", &members(1)).unwrap();
    let Err(error @ StartFailure::TimedIsNotCalled(_)) =
        Replicated::start(settings, Forgetful::default).await
    else {
        panic!("the start is not refused for that reason");
    };
    let names = "Forgetful` implements `Timed`, but its `Application::timed` returns `None`";
    assert!(error.to_string().contains(names), "{error}");
}
