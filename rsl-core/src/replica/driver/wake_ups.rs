//! Lets a busy secondary wake its execution thread once for several decrees, because a wake-up costs more
//! than a short decree does. While a call, a read or a watcher waits at this member, each decree has its
//! wake-up.

use std::time::Duration;

use crate::types::Instant;

/// The first decree that is queued this long after a wake-up causes the next one.
const WAKE_UP_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct WakeUps {
    next_at: Instant,
    /// Whether decrees are queued for which the thread has not been woken.
    is_postponed: bool,
}

impl WakeUps {
    /// Returns whether to wake the thread for the work that has just been queued.
    pub(super) fn should_wake_for_work(&mut self, now: Instant, is_awaited: bool) -> bool {
        if !is_awaited && now < self.next_at {
            self.is_postponed = true;
            return false;
        }
        self.is_postponed = false;
        self.next_at = now + WAKE_UP_INTERVAL;
        true
    }

    /// Returns whether to wake the thread at the end of a turn. Only a turn that writes to the log
    /// `may_postpone` the wake-up. The end of that write causes another turn, so no timer is needed.
    pub(super) fn should_wake_after_turn(&mut self, may_postpone: bool) -> bool {
        if may_postpone {
            return false;
        }
        std::mem::take(&mut self.is_postponed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_of_decrees_shares_wake_ups_and_its_end_gets_one() {
        let mut wake_ups = WakeUps::default();
        let mut woken = Vec::new();
        for micros in (0..5000).step_by(500) {
            if wake_ups.should_wake_for_work(Instant(micros), false) {
                woken.push(micros);
            }
            assert!(!wake_ups.should_wake_after_turn(true));
        }
        assert_eq!(woken, [0, 2000, 4000]);
        assert!(wake_ups.should_wake_after_turn(false));
        assert!(!wake_ups.should_wake_after_turn(false));
        assert!(wake_ups.should_wake_for_work(Instant(4600), true));
    }
}
