//! Keeps writes in their order while they wait for the clocks of a majority [V7-51].
//!
//! A caller may begin many writes without awaiting them. Each write that has to wait takes a *place*, and so
//! does each new write while any place is taken. Only the first place may submit its request, and only it
//! polls. The others sleep until they are woken, so that a backlog costs a few polls for each write.
//!
//! A fair lock would not do. Its holder is a future of the application, which may never be polled again, and
//! would then stop all writes of the member. So one timer watches the first place. If that is silent, a *roll
//! call* wakes all places, and those at the front that do not answer are passed over together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::replica::timer::Timer;

/// Silence is counted in ticks, so that a pause of the whole process counts as only one.
const TICK: Duration = Duration::from_millis(100);
/// The ticks of silence until the roll call. A first place that is polled asks far more often.
const ROLL_CALL: u32 = 5;
/// The ticks of silence until the roll call ends.
const PATIENCE: u32 = ROLL_CALL + 10;

#[derive(Default)]
pub(super) struct Gate {
    /// Whether any place is taken. The usual write reads only this.
    is_occupied: AtomicBool,
    line: Mutex<Line>,
}

#[derive(Default)]
struct Line {
    waiters: BTreeMap<u64, Waiter>,
    next_number: u64,
    /// The places with lower numbers have been woken once.
    woken_below: u64,
    /// The timer of the next tick.
    watch: Option<Timer>,
    /// The ticks since the first place has asked for its turn or has changed.
    silence: u32,
    /// Whether any place has asked for its turn since the roll call.
    is_wanted: bool,
    /// Whether the member was the leader when a write last looked.
    leads: bool,
}

struct Waiter {
    turn: Arc<Notify>,
    /// Whether the answer to a roll call is outstanding.
    is_missing: bool,
}

/// The place of a write in the line. The write drops it once its request is queued, or when it gives up.
pub(super) struct Place<'a> {
    gate: &'a Arc<Gate>,
    number: u64,
    turn: Arc<Notify>,
}

/// Wakes the first place, and all from the number `others` on.
fn wake(line: MutexGuard<'_, Line>, others: u64) {
    let Some((&first, next)) = line.waiters.first_key_value() else { return };
    let others = line.waiters.range(others.max(first + 1)..).map(|(_, waiter)| waiter);
    let turns: Vec<_> = std::iter::once(next).chain(others).map(|waiter| Arc::clone(&waiter.turn)).collect();
    // A waker may drop its task, and with it another place.
    drop(line);
    for turn in turns {
        turn.notify_one();
    }
}

impl Gate {
    #[inline]
    pub(super) fn is_occupied(&self) -> bool {
        self.is_occupied.load(Ordering::Acquire)
    }

    /// Takes the last place. It is boxed, so that it does not enlarge the future of every write.
    pub(super) fn join(self: &Arc<Self>) -> Box<Place<'_>> {
        let line = &mut *self.line.lock();
        let place = Place { gate: self, number: line.next_number, turn: Arc::default() };
        line.next_number += 1;
        place.enter(line);
        Box::new(place)
    }

    /// Wakes all places when the member has lost the lead. Some writes end then, but the first may not.
    pub(super) fn note_lead(&self, leads: bool) {
        let mut line = self.line.lock();
        if std::mem::replace(&mut line.leads, leads) && !leads {
            wake(line, 0);
        }
    }

    fn next_tick(self: &Arc<Self>) -> Timer {
        let gate = Arc::downgrade(self);
        Timer::start(Instant::now() + TICK, move || {
            let Some(gate) = gate.upgrade() else { return };
            let mut line = gate.line.lock();
            line.watch = gate.is_occupied().then(|| gate.next_tick());
            drop(line);
            gate.tick();
        })
    }

    fn tick(&self) {
        let mut line = self.line.lock();
        // If no place is polled, the executor is blocked. Once it runs again, all get a tick to answer.
        if line.waiters.is_empty() || (line.silence == PATIENCE - 2 && !line.is_wanted) {
            return;
        }
        line.silence += 1;
        if line.silence == ROLL_CALL {
            line.is_wanted = false;
            for waiter in line.waiters.values_mut() {
                waiter.is_missing = true;
            }
            wake(line, 0);
        } else if line.silence == PATIENCE {
            while let Some(first) = line.waiters.first_entry()
                && first.get().is_missing
            {
                first.remove();
            }
            self.hand_over(line);
        }
    }

    /// Gives the turn to the place that has become the first.
    fn hand_over(&self, mut line: MutexGuard<'_, Line>) {
        self.is_occupied.store(!line.waiters.is_empty(), Ordering::Release);
        line.silence = 0;
        // Wake each of the others once too. An executor can then pass them all in one round. At one write for
        // each round, new writes could keep the gate occupied for ever.
        let others = line.woken_below;
        line.woken_below = line.next_number;
        wake(line, others);
    }
}

impl Line {
    fn has_place_before(&self, number: u64) -> bool {
        self.waiters.first_key_value().is_some_and(|(&first, _)| first < number)
    }
}

impl Place<'_> {
    fn enter(&self, line: &mut Line) {
        line.waiters.insert(self.number, Waiter { turn: Arc::clone(&self.turn), is_missing: false });
        self.gate.is_occupied.store(true, Ordering::Release);
        line.watch.get_or_insert_with(|| self.gate.next_tick());
    }

    /// Whether this write may submit its request. If so, it has to ask again soon or leave. Otherwise it may
    /// sleep until it is [woken](Self::woken). A write that was passed over returns to its place.
    pub(super) fn ask_for_turn(&self) -> bool {
        let line = &mut *self.gate.line.lock();
        self.enter(line);
        line.is_wanted = true;
        let is_first = !line.has_place_before(self.number);
        if is_first {
            line.silence = 0;
        }
        is_first
    }

    /// Waits until it may be worth asking again.
    pub(super) async fn woken(&self) {
        self.turn.notified().await;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut line = self.gate.line.lock();
        if line.waiters.remove(&self.number).is_some() && !line.has_place_before(self.number) {
            self.gate.hand_over(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    fn is_woken(place: &Place<'_>) -> bool {
        std::pin::pin!(place.woken()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// A gate that ticks only when the test says so.
    fn gate() -> Arc<Gate> {
        let gate = Arc::new(Gate::default());
        gate.line.lock().watch = Some(Timer::start(Instant::now() + Duration::from_secs(3600), || ()));
        gate
    }

    fn tick(gate: &Gate, times: u32) {
        (0..times).for_each(|_| gate.tick());
    }

    #[test]
    fn the_first_place_wakes_the_next_and_each_other_only_once() {
        let gate = gate();
        let [first, second, third, fourth, cancelled] = [(); 5].map(|()| gate.join());
        drop(cancelled);
        assert!(!is_woken(&second));
        drop(first);
        assert_eq!([&second, &third, &fourth].map(|place| is_woken(place)), [true; 3]);
        drop(second);
        assert_eq!([is_woken(&third), is_woken(&fourth)], [true, false]);
        assert_eq!([third.ask_for_turn(), fourth.ask_for_turn()], [true, false]);
        drop((third, fourth));
        assert!(!gate.is_occupied());
    }

    #[test]
    fn places_that_are_not_polled_are_passed_over_together() {
        let gate = gate();
        let [first, _second, _third, polled] = [(); 4].map(|()| gate.join());
        tick(&gate, ROLL_CALL);
        assert!(is_woken(&polled) && !polled.ask_for_turn());
        tick(&gate, PATIENCE - ROLL_CALL - 1);
        assert!(!is_woken(&polled));
        tick(&gate, 1);
        assert!(is_woken(&polled) && polled.ask_for_turn());
        assert_eq!([first.ask_for_turn(), polled.ask_for_turn()], [true, false]);
    }

    #[test]
    fn a_blocked_executor_keeps_the_order() {
        let gate = gate();
        let (first, second) = (gate.join(), gate.join());
        tick(&gate, 10 * PATIENCE);
        assert!(!second.ask_for_turn());
        tick(&gate, 1);
        assert!(!second.ask_for_turn());
        assert!(first.ask_for_turn());
        tick(&gate, 1);
        assert!(!second.ask_for_turn());
    }

    #[test]
    fn a_lost_lead_wakes_each_place_once() {
        let gate = gate();
        let (_first, second) = (gate.join(), gate.join());
        let woken = [false, true, false, false].map(|leads| {
            gate.note_lead(leads);
            is_woken(&second)
        });
        assert_eq!(woken, [false, false, true, false]);
    }
}
