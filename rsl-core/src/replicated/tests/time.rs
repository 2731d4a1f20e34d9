//! The time of the log, and alarms.

use std::time::{SystemTime, UNIX_EPOCH};

use super::*;
use crate::node::replicated::{Kind, Time};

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
    set.member(set.leader().await).submit(old, machine::cookie_of).unwrap().await.map(drop).unwrap();
    assert_eq!(set.same_state(Lease::clone).await.ended, [ended.time.duration_since(UNIX_EPOCH).unwrap()]);
}
