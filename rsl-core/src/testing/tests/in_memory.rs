//! The mistakes of a state in memory.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Read, Write};
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::{seconds, shake_tests};
use crate::replicated::{Application, Codec, Snapshot, Timed};
use crate::runtime::random;
use crate::testing::{Flaw, TestSet};

#[derive(Clone, Copy, PartialEq)]
enum Variant {
    Sound,
    WithoutTime,
    /// Sound: the alarm is early until a load computes it anew.
    EarlyAlarm,
    /// Sound: it takes a lock of tokio as a thread outside of the runtime may.
    BlockingLock,
    Random,
    HashOrder,
    ClockInSeconds,
    ExpiresByClock,
    RandomAnswer,
    ClockInAnswer,
    Panics,
    LosesSum,
    /// The view does not show the count, but later sums depend on it.
    LosesCount,
    SnapshotLosesLeases,
    LazySnapshot,
    LockingSnapshot,
    LosesAlarm,
}

/// A sum, the number of commands, and the ends of leases in seconds.
type Data = (u64, u64, BTreeMap<u64, u64>);

struct Leases {
    variant: Variant,
    data: Arc<Mutex<Data>>,
    now: u64,
    alarm: Option<u64>,
    /// Ends when a `LockingSnapshot` is written.
    snapshot: Mutex<Option<mpsc::Receiver<()>>>,
}

/// Its encoding varies, although its value does not.
struct Numbers(HashSet<u64>);

crate::json_codec!(Vec<u64>);

impl Codec for Numbers {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        Vec::from_iter(self.0.iter().copied()).encode(into)
    }

    fn decode(bytes: &[u8]) -> io::Result<Numbers> {
        Ok(Numbers(Vec::<u64>::decode(bytes)?.into_iter().collect()))
    }
}

impl Leases {
    fn new(variant: Variant) -> Leases {
        Leases { variant, data: Arc::default(), now: 0, alarm: None, snapshot: Mutex::default() }
    }

    fn first_end(&self) -> Option<u64> {
        self.data.lock().2.values().min().copied()
    }

    fn view(&self) -> (u64, BTreeMap<u64, u64>) {
        let (sum, _, leases) = self.data.lock().clone();
        (sum, leases)
    }
}

impl Application for Leases {
    type Command = u64;
    type Answer = Numbers;

    fn apply(&mut self, number: u64) -> Numbers {
        self.snapshot.get_mut().take().into_iter().flatten().for_each(drop);
        assert!(self.variant != Variant::Panics || !number.is_multiple_of(5), "an invalid command");
        if self.variant == Variant::BlockingLock {
            drop(tokio::sync::Mutex::new(()).blocking_lock());
        }
        let (sum, count, leases) = &mut *self.data.lock();
        leases.insert(number % 16, self.now + 3600 + number % 60);
        let mut answer: HashSet<u64> = leases.keys().copied().collect();
        *count += 1;
        *sum = sum.wrapping_add(number.wrapping_mul(*count));
        if self.variant == Variant::Random {
            *sum ^= random();
        } else if self.variant == Variant::HashOrder {
            *sum ^= answer.iter().next().unwrap();
        } else if self.variant == Variant::ClockInSeconds {
            *sum = seconds(SystemTime::now());
        } else if self.variant == Variant::RandomAnswer {
            answer = HashSet::from([random()]);
        } else if self.variant == Variant::ClockInAnswer {
            answer = HashSet::from([seconds(SystemTime::now())]);
        }
        self.alarm = leases.values().min().copied();
        if self.variant == Variant::EarlyAlarm {
            self.alarm = Some(self.now + 1800);
        }
        Numbers(answer)
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        let (sum, count, leases) = &*self.data.lock();
        let kept = |number: &u64, loss| if self.variant == loss { 0 } else { *number };
        let data = (kept(sum, Variant::LosesSum), kept(count, Variant::LosesCount), leases);
        Ok(serde_json::to_writer(into, &data)?)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        *self.data.lock() = serde_json::from_reader(from)?;
        self.alarm = self.first_end().filter(|_| self.variant != Variant::LosesAlarm);
        Ok(())
    }

    fn snapshot(&self) -> Option<Snapshot> {
        let mut data = Arc::new(Mutex::new(self.data.lock().clone()));
        let (unwritten, written) = mpsc::channel();
        if self.variant == Variant::LazySnapshot {
            data = Arc::clone(&self.data);
        } else if self.variant == Variant::SnapshotLosesLeases {
            data.lock().2.clear();
        } else if self.variant == Variant::LockingSnapshot {
            *self.snapshot.lock() = Some(written);
        } else if self.variant == Variant::WithoutTime {
            return None;
        }
        Some(Box::new(move |into| {
            drop(unwritten);
            Ok(serde_json::to_writer(into, &*data.lock())?)
        }))
    }

    fn timed(&mut self) -> Option<&mut dyn Timed> {
        (self.variant != Variant::WithoutTime).then_some(self)
    }
}

impl Timed for Leases {
    fn advance(&mut self, now: SystemTime) {
        assert!(seconds(now) >= self.now, "the time goes back");
        self.now = seconds(now);
        let now = if self.variant == Variant::ExpiresByClock { seconds(SystemTime::now()) } else { self.now };
        self.data.lock().2.retain(|_, end| *end > now);
        self.alarm = self.first_end();
    }

    fn alarm(&self) -> Option<SystemTime> {
        self.alarm.map(|end| UNIX_EPOCH + Duration::from_secs(end))
    }
}

async fn shaken(variant: Variant) -> Result<(), Flaw> {
    let faults = if variant == Variant::Sound { 8 } else { 0 };
    TestSet::start(3, move || Leases::new(variant))
        .await
        .shake(1, faults, |number| number, Leases::view)
        .await
}

shake_tests! {
    a_sound_application_passes: Sound => Ok(()),
    one_without_time_and_snapshots_passes: WithoutTime => Ok(()),
    an_early_alarm_need_not_be_restored: EarlyAlarm => Ok(()),
    apply_may_block_its_thread: BlockingLock => Ok(()),
    a_random_state: Random, "with seed 1" => Err(Flaw::NotDeterministic(_)),
    the_order_of_a_hash_table: HashOrder => Err(Flaw::NotDeterministic(_)),
    a_clock_in_seconds: ClockInSeconds, "clock" => Err(Flaw::NotDeterministic(_)),
    a_deadline_that_is_compared_with_the_clock: ExpiresByClock, "clock" => Err(Flaw::NotDeterministic(_)),
    a_random_answer: RandomAnswer => Err(Flaw::AnswersDiffer(_)),
    a_clock_in_an_answer: ClockInAnswer, "clock" => Err(Flaw::AnswersDiffer(_)),
    a_panic_at_an_invalid_command: Panics, "an invalid command" => Err(Flaw::ApplyFails(_)),
    a_save_that_loses_a_part: LosesSum, "comes back as (0, " => Err(Flaw::LoadDiffers(_)),
    a_save_that_loses_a_hidden_part: LosesCount, "after a restart" => Err(Flaw::LoadDiffers(_)),
    a_snapshot_that_loses_a_part: SnapshotLosesLeases, "from a snapshot" => Err(Flaw::LoadDiffers(_)),
    a_snapshot_that_shares_the_state: LazySnapshot => Err(Flaw::SnapshotSeesLaterCommands(_)),
    a_snapshot_that_holds_a_lock: LockingSnapshot => Err(Flaw::SnapshotBlocks(_)),
    a_load_that_forgets_the_alarm: LosesAlarm => Err(Flaw::AlarmLost(_)),
}

#[tokio::test]
async fn a_shake_can_be_spawned_and_the_set_applies_each_command_once() {
    let shake = async {
        let (mut set, mut made) = (TestSet::start(3, || Leases::new(Variant::Sound)).await, 0);
        let command = |number| {
            made += 1;
            number
        };
        assert_eq!(set.shake(1, 1, command, Leases::view).await, Ok(()));
        assert_eq!(set.same_state(|leases| leases.data.lock().1).await, made);
    };
    tokio::spawn(shake).await.unwrap();
}
