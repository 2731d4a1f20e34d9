//! Lets a busy secondary wake its execution thread once for several decrees, because a wake-up costs more
//! than a short decree does. While a call, a read or a watcher waits at this member, each decree has its
//! wake-up.

use std::time::Duration;

use crate::types::Instant;

/// The first decree that is queued this long after a wake-up causes the next one.
const INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct WakeUps {
    next_at: Instant,
    /// Whether decrees are queued for which the thread has not been woken.
    is_owed: bool,
}

impl WakeUps {
    /// Returns whether to wake the thread for the work that has just been queued.
    pub(super) fn is_due_for_work(&mut self, now: Instant, is_awaited: bool) -> bool {
        self.is_owed = !is_awaited && now < self.next_at;
        if !self.is_owed {
            self.next_at = now + INTERVAL;
        }
        !self.is_owed
    }

    /// Returns whether to wake the thread at the end of a turn. `may_wait` requires that the turn writes to
    /// the log. The end of that write causes another turn, so no timer is needed.
    pub(super) fn is_due_after_turn(&mut self, may_wait: bool) -> bool {
        !may_wait && std::mem::take(&mut self.is_owed)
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
            if wake_ups.is_due_for_work(Instant(micros), false) {
                woken.push(micros);
            }
            assert!(!wake_ups.is_due_after_turn(true));
        }
        assert_eq!(woken, [0, 2000, 4000]);
        assert!(wake_ups.is_due_after_turn(false));
        assert!(!wake_ups.is_due_after_turn(false));
        assert!(wake_ups.is_due_for_work(Instant(4600), true));
    }
}
