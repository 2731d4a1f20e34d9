//! Implements the application's alarm: at the requested time, the leader submits a request that carries only
//! a timestamp.

use std::time::Duration;

use bytes::Bytes;

use crate::service_data::{Kind, Time};

/// The longest pause between two polls. The pause is limited because the wall clock may be adjusted during
/// it.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between retries of an alarm request. It does not apply when the application sets a
/// new alarm time.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The application's alarm: the deadline for its next batch, and the time of its last batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alarm {
    /// The deadline by which the application wants its next batch.
    pub at: Option<Time>,
    pub(super) reached: Time,
}

impl Alarm {
    /// Replaces the alarm with `newer`. Returns true if the alarm time has changed, so that
    /// [`poll`](Self::poll) must be called at once.
    #[must_use]
    pub fn update(&mut self, newer: Alarm) -> bool {
        std::mem::replace(self, newer).at != newer.at
    }

    /// Returns the request to submit, if any, and the pause before the next poll. A new leader polls at once.
    /// If the request is refused or lost, a later poll returns another request. `now` is [the time for a
    /// request](crate::shared::ServiceState::time).
    pub fn poll(&self, now: Option<Time>, is_leader: bool) -> (Option<Bytes>, Duration) {
        let Some(now) = now else {
            return (None, if is_leader { RETRY_INTERVAL } else { MAX_POLL_INTERVAL });
        };
        let at = if is_leader { self.at } else { None };
        match at {
            Some(at) if at <= now.max(self.reached) => {
                // Back off while the alarm is overdue: if a save or a digest has paused execution, further
                // requests would only pile up in the log.
                let overdue = Duration::from_micros(now.0.saturating_sub(at.max(self.reached).0));
                (Some(Kind::Alarm.bare(Some(now))), (overdue / 2).clamp(RETRY_INTERVAL, MAX_POLL_INTERVAL))
            }
            Some(at) => (None, MAX_POLL_INTERVAL.min(Duration::from_micros(at.0 - now.0))),
            None => (None, MAX_POLL_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_submits_when_its_clock_or_the_log_has_reached_the_alarm() {
        let mut alarm = Alarm::default();
        let due = |now| (Some(Kind::Alarm.bare(Some(Time(now)))), RETRY_INTERVAL);
        assert!(alarm.update(Alarm { at: Some(Time(10)), reached: Time(1) }));
        assert_eq!(alarm.poll(Some(Time(7)), true), (None, Duration::from_micros(3)));
        assert_eq!(alarm.poll(Some(Time(10)), true), due(10));
        assert_eq!(alarm.poll(Some(Time(600_010)), true).1, 3 * RETRY_INTERVAL);
        assert_eq!(alarm.poll(Some(Time(10)), false), (None, MAX_POLL_INTERVAL));
        assert!(!alarm.update(Alarm { reached: Time(10), ..alarm }));
        assert_eq!(alarm.poll(Some(Time(7)), true), due(7));
    }
}
