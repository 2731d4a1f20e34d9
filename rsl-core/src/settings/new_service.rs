//! The default settings for new services. A value that the program has chosen overrides them.

use std::time::Duration;

use super::table::Row;
use super::{ALL, Config, Setting};

/// Where the values come from. Each field has one bit for each row of the settings table.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub(super) struct NewDefaults {
    /// The value is a default for new services, not the program's choice.
    applied: u128,
    /// The program or its environment has set the value, even if it equals a default.
    chosen: u128,
}

const _: () = assert!(ALL.len() <= u128::BITS as usize);

/// The settings whose defaults for new services make writes or fail-overs faster without changing the
/// contract of any callback. Add a setting only if it meets both conditions. Protocol version 7 is not in the
/// list, because a set cannot downgrade from it.
pub(super) const FAST_DEFAULTS: [Row; 7] = [
    Row::new_leader_grace_period,
    Row::heartbeat_interval,
    Row::election_delay,
    Row::vote_retry_interval,
    Row::checkpoint_query_interval,
    Row::fast_failover,
    Row::zeroed_log,
];

/// All values compare as equal. Two configurations with the same settings are then equal, whether or not
/// those settings are defaults.
impl PartialEq for NewDefaults {
    fn eq(&self, _: &NewDefaults) -> bool {
        true
    }
}

impl NewDefaults {
    const fn contains(self, row: Row) -> bool {
        self.applied & (1 << row as usize) != 0
    }
}

impl Config {
    /// Applies the new-service defaults to the settings that `is_wanted` selects. A setting is skipped if the
    /// program has already changed it from the default for ported services.
    pub(super) fn for_new_service(&mut self, is_wanted: impl Fn(&Setting) -> bool) {
        for (row, setting) in ALL.iter().enumerate().filter(|(_, setting)| is_wanted(setting)) {
            let Some(value) = setting.for_new_services else { continue };
            let with_value = |value: &str| {
                let mut config = self.clone();
                assert!(
                    (setting.store)(&mut config, value.as_ref(), None).is_ok(),
                    "the table has valid defaults"
                );
                config
            };
            // The setting still has its old default if storing that default changes nothing.
            if with_value(setting.default) == *self {
                *self = with_value(value);
                self.new_defaults.applied |= 1 << row;
            }
        }
        self.respect_chosen_election_delay();
    }

    /// Whether the setting in this row of the settings table still has its default value for new services.
    pub(super) const fn has_new_default(&self, row: usize) -> bool {
        self.new_defaults.applied & (1 << row) != 0
    }

    /// Records that the program has chosen a value for the setting in this row of the settings table.
    pub(super) const fn note_choice(&mut self, row: usize) {
        self.new_defaults.applied &= !(1 << row);
        self.new_defaults.chosen |= 1 << row;
        self.respect_chosen_election_delay();
    }

    /// Copies from `other` whether the value in this row is a default or the program's choice.
    #[cfg(feature = "replicated")]
    pub(super) const fn copy_origin(&mut self, other: &Config, row: Row) {
        let bit = 1 << row as usize;
        self.new_defaults.applied = (self.new_defaults.applied & !bit) | (other.new_defaults.applied & bit);
        self.new_defaults.chosen = (self.new_defaults.chosen & !bit) | (other.new_defaults.chosen & bit);
        self.respect_chosen_election_delay();
    }

    /// Whether the program or its environment has set the setting in this row.
    pub(super) const fn is_chosen(&self, row: Row) -> bool {
        self.new_defaults.chosen & (1 << row as usize) != 0
    }

    /// Sets the defaults in which a `Replicated` differs from other new services, unless the program has
    /// chosen.
    #[cfg(feature = "replicated")]
    pub(crate) const fn for_replicated(&mut self) {
        self.wait_for_all_founders |= !self.is_chosen(Row::wait_for_all_founders);
        self.step_down_in_place |= !self.is_chosen(Row::step_down_in_place);
        self.reload_in_place |= !self.is_chosen(Row::reload_in_place);
        // Only a service with callbacks sends that message, and its set is of no use to a `Replicated`.
        self.remote_bootstrap &= self.is_chosen(Row::remote_bootstrap);
    }

    /// Keeps `fast_failover` off by default if the program has set its own election delay. Such a program may
    /// base leases on that delay, and fast fail-over can elect a primary before the delay has passed.
    const fn respect_chosen_election_delay(&mut self) {
        if self.is_fast_failover_a_default() {
            self.fast_failover = self.new_defaults.contains(Row::election_delay);
        }
    }

    /// Whether `fast_failover` comes from the defaults of new services.
    pub(crate) const fn is_fast_failover_a_default(&self) -> bool {
        self.new_defaults.contains(Row::fast_failover)
    }

    /// Returns the effective heartbeat interval, which is the longest pause between two log entries. Without
    /// fast fail-over, the default interval for new services is capped at a third of the election delay,
    /// because log entries may then be the only sign that the primary is alive.
    pub(super) const fn heartbeat_interval_in_use(&self) -> Duration {
        let is_capped = !self.fast_failover && self.new_defaults.contains(Row::heartbeat_interval);
        match self.election_delay.checked_div(3) {
            Some(third) if is_capped && third.as_nanos() < self.heartbeat_interval.as_nanos() => third,
            Some(_) | None => self.heartbeat_interval,
        }
    }

    /// The result of `heartbeat_interval_in_use` after the program has changed the election delay of the
    /// running replica.
    pub(crate) fn heartbeat_interval_with_delay(&self, election_delay: Duration) -> Duration {
        let mut changed = Config { election_delay, ..self.clone() };
        changed.note_choice(Row::election_delay as usize);
        changed.heartbeat_interval_in_use()
    }
}
