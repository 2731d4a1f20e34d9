//! The recipes of `docs/SERVICES.md`: a state that uses the time, a field with a new type, and a corrected
//! `apply`.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use test_support::Wait;

use crate as rsl_core;
use crate::replicated::{Application, Applying, Timed};
use crate::testing::{Flaw, TestSet};

const TIMEOUT: Duration = Duration::from_secs(60);

#[rustfmt::skip]
mod timed {
    use super::*;

    /// The times at which the holds end.
    #[derive(Default, Serialize, Deserialize)]
    struct Holds(BTreeSet<SystemTime>);

    impl Application for Holds {
        type Command = u64;
        type Answer = ();
        fn apply(&mut self, seconds: u64) {
            let now = Applying::current().expect("inside apply").time;
            self.0.insert(now + Duration::from_secs(seconds.min(3600)));
        }
        fn timed(&mut self) -> Option<&mut dyn Timed> { Some(self) }
        rsl_core::serde_state!(Holds);
    }

    impl Timed for Holds {
        fn advance(&mut self, now: SystemTime) { self.0.retain(|end| *end > now); }
        fn alarm(&self) -> Option<SystemTime> { self.0.first().copied() }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn holds_have_the_present_time_and_end_without_a_write() {
        let set = TestSet::start(1, Holds::default).await;
        let hour = Duration::from_secs(3600);
        for key in [None, Some("key"), None] {
            let before = SystemTime::now() - Duration::from_micros(1);
            match key {
                Some(key) => set.member(0).write_idempotent(key, "", hour, &3600, TIMEOUT).await.unwrap(),
                None => set.write(&3600).await,
            }
            let end = set.member(0).read(|holds| *holds.0.last().unwrap()).await.unwrap();
            assert!((before..=SystemTime::now()).contains(&(end - hour)), "{end:?} after {before:?}");
        }
        set.write(&1).await;
        let mut wait = Wait::begin();
        while set.member(0).read_local(|holds| holds.0.len()) != Ok(3) {
            tokio::time::sleep(wait.next_pause("the short hold does not end")).await;
        }
    }
}

mod first {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Price {
        euros: u32,
    }
    rsl_core::json_codec!(Price);

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Till {
        sales: Vec<Price>,
        tax: u64,
    }

    impl Application for Till {
        type Command = Price;
        type Answer = ();

        fn apply(&mut self, price: Price) {
            self.tax += u64::from(price.euros) * 100 / 6;
            self.sales.push(price);
        }

        fn service_version(&self) -> u32 {
            1
        }

        rsl_core::serde_state!(Till);
    }

    pub(super) fn price(random: u64) -> Price {
        Price { euros: u32::try_from(random % 50).unwrap() }
    }

    pub(super) fn view(till: &Till) -> String {
        let cents: Vec<u64> = till.sales.iter().map(|price| u64::from(price.euros) * 100).collect();
        format!("{cents:?} {}", till.tax)
    }
}

#[rustfmt::skip]
mod second {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Price {
        euros: u32,
        #[serde(default)] // New. It takes the place of `euros` where it is present.
        cents: Option<u64>,
    }
    rsl_core::json_codec!(Price);

    impl Price {
        fn in_cents(&self) -> u64 { self.cents.unwrap_or(u64::from(self.euros) * 100) }
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Till {
        sales: Vec<Price>,
        tax: u64,
        #[serde(skip)]
        set_version: u32,
    }

    impl Application for Till {
        type Command = Price;
        type Answer = ();
        fn apply(&mut self, price: Price) {
            let divisor = if self.set_version >= 2 { 5 } else { 6 }; // Version 1 has the bug.
            self.tax += price.in_cents() / divisor;
            self.sales.push(price);
        }
        fn service_version(&self) -> u32 { 2 }
        fn required_version(price: &Price) -> u32 { if price.cents.is_some() { 2 } else { 0 } }
        fn use_set_version(&mut self, version: u32) { self.set_version = version; }
        rsl_core::serde_state!(Till);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn both_builds_agree_until_the_rise_and_the_changes_count_after_it() -> Result<(), Flaw> {
        let directory = tempfile::tempdir().unwrap();
        let file = |name| directory.path().join(name);
        let price = |random| Price { euros: 7, cents: (random % 2 == 0).then_some(random % 5000) };
        let view = |till: &Till| format!("{:?} {}", till.sales.iter().map(Price::in_cents).collect::<Vec<_>>(), till.tax);
        let old = TestSet::start(1, first::Till::default).await;
        let new = TestSet::start(1, Till::default).await;
        old.record_history_with(file("1"), 1, 7, first::price, first::view)?;
        new.check_history_with(file("1"), view)?;
        new.record_history_with(file("2-in-1"), 1, 7, price, view)?;
        old.check_history_with(file("2-in-1"), first::view)?;

        new.write(&Price { euros: 0, cents: Some(250) }).await;
        new.write(&Price { euros: 3, cents: None }).await;
        assert_eq!(new.member(0).read(view).await.unwrap(), "[250, 300] 110");
        Ok(())
    }
}
