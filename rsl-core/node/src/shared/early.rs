//! Why a command cannot enter the log yet, and the rules that its caller and the node both go by [V7-51]
//! [V7-53] [V7-82].

use std::sync::OnceLock;

use bytes::Bytes;

use super::ServiceState;
use crate::service_data::{Kind, Time};
use crate::types::Instant;

/// The reason why a command cannot be proposed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TooEarly {
    /// The command needs a higher version of the set.
    Version {
        /// The version of the set in this member's applied state.
        version: u32,
        /// No member is known to lack or to forbid the needed version, so waiting may help.
        may_rise: bool,
        /// The lowest `max_set_version` of any member, if that is below the needed version.
        held_at: Option<u32>,
        /// The version rises only when an operator finishes the upgrade.
        is_pending: bool,
    },
    /// This member has not received the clock readings of a majority.
    Clocks,
    /// The command has a key, and this member cannot tell which of the clocks are wrong.
    ClocksDiffer,
}

/// Marks the writes of a call that was [too early](TooEarly). The node holds them, and sets their time.
#[derive(Debug)]
pub struct Early {
    /// The version of the set that the writes wait for.
    pub needs_version: u32,
    pub(crate) stamped: OnceLock<Bytes>,
}

impl Early {
    /// The mark for writes that need this version.
    #[must_use]
    pub const fn new(needs_version: u32) -> Early {
        Early { needs_version, stamped: OnceLock::new() }
    }

    /// The first request as the node has passed it on. A retry must have the same bytes, because a later time
    /// could apply the command again after its key has expired.
    pub fn stamped(&self) -> Option<&Bytes> {
        self.stamped.get()
    }
}

impl ServiceState {
    /// Checks that a set with `version` may apply a command that `needs` one. This build has version `own`.
    pub(crate) fn check_version(&self, needs: u32, version: u32, own: u32) -> Result<(), TooEarly> {
        if needs <= version {
            return Ok(());
        }
        let held_at = self.max_set_version().filter(|max| needs > *max);
        let is_pending = needs <= own && self.is_upgrade_pending();
        let may_rise = held_at.is_none()
            && !is_pending
            && needs <= own
            && self.lowest_version.lock().is_none_or(|lowest| needs <= lowest);
        Err(TooEarly::Version { version, may_rise, held_at, is_pending })
    }

    /// Returns the kind and the time for a new request. `own` is the local wall-clock time at `now`.
    pub(crate) fn stamp(&self, kind: Kind, own: Time, now: Instant) -> Result<(Kind, Time), TooEarly> {
        let clock = self.clock.lock().ok_or(TooEarly::Clocks)?;
        let time = clock.time_for_request(own, now);
        let Kind::Keyed(key) = kind else { return Ok((kind, time)) };
        let latest = clock.latest(time, now).ok_or(TooEarly::ClocksDiffer)?;
        Ok((Kind::Keyed(key.written_at(time, latest, self.applied.lock().time)), time))
    }
}
