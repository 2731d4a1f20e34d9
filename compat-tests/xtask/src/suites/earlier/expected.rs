//! The differences from release 1.5.0 that are meant. Each is the cure of a helper that only 1.5.0 has.

use super::releases::Release;
use super::services::{CONVERSIONS, CSHARP_LEDGER, SKIPPED_FIELDS, Service};
use super::set::Exchange;

/// The check fails if it is absent.
pub(super) struct Expected {
    services: &'static [&'static str],
    /// Whether this library has given the answer that is meant.
    matches: fn(&Exchange) -> bool,
    pub(super) reason: &'static str,
}

pub(super) const FRESH_INDEX: Expected = Expected {
    services: &[SKIPPED_FIELDS.name],
    matches: |exchange| exchange.request == "find early" && exchange.answer == "true",
    reason: "`serde_state!` resets a skipped field, which `json_state!` leaves stale",
};

pub(super) const REORDERED_REQUEST: Expected = Expected {
    services: &[SKIPPED_FIELDS.name, CONVERSIONS.name, CSHARP_LEDGER.name],
    matches: |exchange| exchange.request.ends_with(" bob anna") && exchange.answer == "another command",
    reason: "`write_idempotent` refuses a list in another order, which `write_with_key` takes for a repeat",
};

impl Expected {
    pub(super) fn of(service: &Service) -> Vec<Expected> {
        let applies = |expected: &Expected| expected.services.contains(&service.name);
        [FRESH_INDEX, REORDERED_REQUEST].into_iter().filter(applies).collect()
    }

    /// Whether it explains that this exchange differs from the reference.
    pub(super) fn covers(&self, exchange: &Exchange) -> bool {
        exchange.library == Release::Current && (self.matches)(exchange)
    }
}
