//! Keeps writes in their order while they wait for the clocks of a majority [V7-51].
//!
//! A caller may begin many writes without awaiting them. Each write that has to wait takes a *place*, and so
//! does each new write while any place is taken. Only the first place may submit its request.
//!
//! A fair lock would not do. Its holder is a future of the application, which may never be polled again, and
//! would then stop all writes of the member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A write that has not asked for its turn for this long is passed over. One that is polled asks far more
/// often.
const PATIENCE: Duration = Duration::from_secs(1);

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
}

struct Waiter {
    turn: Arc<Notify>,
    asked_at: Instant,
}

/// The place of a write in the line. The write drops it once its request is queued, or when it gives up.
pub(super) struct Place<'a> {
    gate: &'a Gate,
    number: u64,
    turn: Arc<Notify>,
    asked_at: Option<Instant>,
}

impl Gate {
    #[inline]
    pub(super) fn is_occupied(&self) -> bool {
        self.is_occupied.load(Ordering::Acquire)
    }

    /// Takes the last place. It is boxed, so that it does not enlarge the future of every write.
    pub(super) fn join(&self, now: Instant) -> Box<Place<'_>> {
        let line = &mut *self.line.lock();
        let place = Place { gate: self, number: line.next_number, turn: Arc::default(), asked_at: None };
        line.next_number += 1;
        place.enter(line, now);
        Box::new(place)
    }
}

impl Place<'_> {
    fn enter(&self, line: &mut Line, now: Instant) {
        line.waiters.insert(self.number, Waiter { turn: Arc::clone(&self.turn), asked_at: now });
        self.gate.is_occupied.store(true, Ordering::Release);
    }

    /// Whether this write may submit its request. A write that was passed over returns to its place.
    pub(super) fn ask_for_turn(&mut self, now: Instant) -> bool {
        // Judge the others by the previous question. After a pause of the whole process, they need a moment
        // to ask again.
        let previous = self.asked_at.replace(now);
        let line = &mut *self.gate.line.lock();
        self.enter(line, now);
        while let Some(first) = line.waiters.first_entry()
            && *first.key() != self.number
        {
            if previous.is_none_or(|previous| first.get().asked_at + PATIENCE > previous) {
                return false;
            }
            first.remove();
        }
        true
    }

    /// Waits until it may be worth asking again.
    pub(super) async fn woken(&self) {
        self.turn.notified().await;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut line = self.gate.line.lock();
        line.waiters.remove(&self.number);
        self.gate.is_occupied.store(!line.waiters.is_empty(), Ordering::Release);
        let Some((&first, next)) = line.waiters.first_key_value() else { return };
        if first < self.number {
            return;
        }
        // Wake each of the others once too. An executor can then pass them all in one round. At one write for
        // each round, new writes could keep the gate occupied for ever.
        let others = line.waiters.range(line.woken_below.max(first + 1)..).map(|(_, waiter)| waiter);
        let turns: Vec<_> =
            std::iter::once(next).chain(others).map(|waiter| Arc::clone(&waiter.turn)).collect();
        line.woken_below = line.next_number;
        // A waker may drop its task, and with it another place.
        drop(line);
        for turn in turns {
            turn.notify_one();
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

    #[test]
    fn the_first_place_wakes_the_next_and_each_other_only_once() {
        let (gate, now) = (Gate::default(), Instant::now());
        let [first, second, mut third, mut fourth, cancelled] = [now; 5].map(|now| gate.join(now));
        drop(cancelled);
        assert!(!is_woken(&second));
        drop(first);
        assert_eq!([&second, &third, &fourth].map(|place| is_woken(place)), [true; 3]);
        drop(second);
        assert_eq!([is_woken(&third), is_woken(&fourth)], [true, false]);
        assert_eq!([third.ask_for_turn(now), fourth.ask_for_turn(now)], [true, false]);
        drop((third, fourth));
        assert!(!gate.is_occupied());
    }

    #[test]
    fn a_pause_of_the_process_keeps_the_order() {
        let (gate, now) = (Gate::default(), Instant::now());
        let (mut first, mut second) = (gate.join(now), gate.join(now));
        let later = now + 10 * PATIENCE;
        assert!(!second.ask_for_turn(now));
        assert!(!second.ask_for_turn(later));
        assert!(!gate.join(later).ask_for_turn(later));
        assert!(first.ask_for_turn(later));
        assert!(!second.ask_for_turn(later));
    }
}
