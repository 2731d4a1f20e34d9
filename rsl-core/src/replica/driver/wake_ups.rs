//! Lets a busy secondary wake its execution thread once for several decrees, because a wake-up costs more
//! than a short decree does. That wake-up follows the acknowledgement of a write, so that it delays no
//! commit. While a call, a read or a watcher waits at this member, each decree has its wake-up at once.

use std::time::Duration;

use crate::types::Instant;

/// The first decree that is queued this long after a wake-up causes the next one.
const WAKE_UP_INTERVAL: Duration = Duration::from_millis(2);
/// A decree of this many requests is worth a wake-up of its own. It is then executed while the next one is
/// synced.
pub(super) const LONG_DECREE: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct WakeUps {
    next_at: Instant,
    queued: Queued,
}

/// The decrees for which the thread has not been woken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Queued {
    #[default]
    Nothing,
    /// They wait for further decrees.
    Postponed,
    /// They wait only for the end of the present write.
    Due,
}

impl WakeUps {
    /// Returns whether to wake the thread for the work that has just been queued.
    pub(super) fn should_wake_for_work(&mut self, now: Instant, is_awaited: bool) -> bool {
        if !is_awaited && now < self.next_at {
            if self.queued == Queued::Nothing {
                self.queued = Queued::Postponed;
            }
            return false;
        }
        self.next_at = now + WAKE_UP_INTERVAL;
        // If decrees are still due from the last interval, the disk is slow, and they must not wait for it.
        let should_wake = is_awaited || self.queued == Queued::Due;
        self.queued = if should_wake { Queued::Nothing } else { Queued::Due };
        should_wake
    }

    /// Returns whether to wake the thread now that a write has been acknowledged.
    pub(super) fn should_wake_after_write(&mut self) -> bool {
        let is_due = self.queued == Queued::Due;
        if is_due {
            self.queued = Queued::Nothing;
        }
        is_due
    }

    /// Returns whether to wake the thread at the end of a turn. Only a turn that writes to the log
    /// `may_postpone` the wake-up. The end of that write causes another turn, so no timer is needed.
    pub(super) fn should_wake_after_turn(&mut self, may_postpone: bool) -> bool {
        !may_postpone && std::mem::take(&mut self.queued) != Queued::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues a decree every 500 us, and returns the times of the wake-ups before and after a write.
    fn stream(wake_ups: &mut WakeUps, writes_end: bool) -> (Vec<u64>, Vec<u64>) {
        let mut before = Vec::new();
        let mut after = Vec::new();
        for micros in (0..7000).step_by(500) {
            if wake_ups.should_wake_for_work(Instant(micros), false) {
                before.push(micros);
            }
            assert!(!wake_ups.should_wake_after_turn(true));
            if writes_end && wake_ups.should_wake_after_write() {
                after.push(micros);
            }
        }
        (before, after)
    }

    #[test]
    fn a_stream_of_decrees_shares_wake_ups_and_its_end_gets_one() {
        let mut wake_ups = WakeUps::default();
        assert_eq!(stream(&mut wake_ups, true), (vec![], vec![0, 2000, 4000, 6000]));
        assert!(wake_ups.should_wake_after_turn(false));
        assert!(!wake_ups.should_wake_after_turn(false));
        assert!(wake_ups.should_wake_for_work(Instant(6600), true));
    }

    #[test]
    fn decrees_do_not_wait_for_a_write_that_hangs() {
        assert_eq!(stream(&mut WakeUps::default(), false), (vec![2000, 6000], vec![]));
    }
}
