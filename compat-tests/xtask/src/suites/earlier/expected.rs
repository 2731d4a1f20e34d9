//! The differences from earlier releases that are meant. `docs/internals/TESTING.md` says for each of them
//! where users learn of it.

use super::overload::NONE_IS_BUSY;
use super::releases::{Release, V1_1, V1_3, V1_4};
use super::services::{
    CONVERSIONS, CPP_OVERLOADED, CSHARP_LEDGER, CSHARP_OVERLOADED, CSHARP_SHOP, FIRST_ORDER_AGAIN, IMPORT,
    LOG_HAS_DROPPED_VALUE, RUST_OVERLOADED, RUST_SHOP, SKIPPED_FIELDS, Service,
};
use super::set::Exchange;

/// A difference that the manual names. The check fails if it is absent.
pub(super) struct Expected {
    /// The release that gives the reference.
    from: Release,
    services: &'static [&'static str],
    /// Whether a later library has given the answer that is meant.
    matches: fn(&Exchange) -> bool,
    /// Answers between which the release `from` itself varies from run to run.
    unsteady: &'static [&'static str],
    pub(super) reason: &'static str,
}

pub(super) const STALE_INDEX: Expected = Expected {
    from: V1_1,
    services: &[SKIPPED_FIELDS.name],
    matches: |exchange| exchange.request == "find early" && exchange.answer == "false",
    unsteady: &[],
    reason: "a load of `json_state!` keeps a skipped field from the factory",
};

const STALE_CACHE: Expected = Expected {
    from: V1_1,
    services: &[CSHARP_LEDGER.name],
    matches: |exchange| exchange.request == "cache" && exchange.answer == "stale",
    unsteady: &[],
    reason: "a load of `JsonState` keeps an ignored field of an object that an initializer has made",
};

pub(super) const REORDERED_COMMAND: Expected = Expected {
    from: V1_1,
    services: &[SKIPPED_FIELDS.name, CONVERSIONS.name, CSHARP_LEDGER.name],
    matches: |exchange| exchange.request.ends_with(" bob anna") && exchange.answer.parse::<u64>().is_ok(),
    unsteady: &[],
    reason: "a write with a key takes a command whose list has another order for a repeat",
};

const BUSY_IN_A_STALL: Expected = Expected {
    from: V1_4,
    services: &[RUST_OVERLOADED.name, CPP_OVERLOADED.name, CSHARP_OVERLOADED.name],
    matches: |exchange| exchange.answer == NONE_IS_BUSY,
    unsteady: &[],
    reason: "a member cannot tell whose delay a stalled `apply` is, and sends its writes",
};

const DROPPED_VALUE: Expected = Expected {
    from: V1_3,
    services: &[RUST_SHOP.name, CSHARP_SHOP.name],
    matches: |exchange| {
        exchange.build == 3 && exchange.request == LOG_HAS_DROPPED_VALUE && exchange.answer == "true"
    },
    unsteady: &[],
    reason: "a build with `digest_since_version` raises an alert when it drops a value of a command",
};

const STORED_ANSWER: Expected = Expected {
    from: V1_3,
    services: &[CSHARP_SHOP.name],
    matches: |exchange| {
        exchange.build == 3
            && exchange.request == FIRST_ORDER_AGAIN
            && exchange.answer == "receipt 0 for item0"
    },
    unsteady: &[],
    reason: "a repeat gets its stored answer although that has a removed field",
};

pub(super) const NONE_IS_REFUSED: &str = "no write is refused";

pub(super) const BUSY_BESIDE_IMPORT: Expected = Expected {
    from: V1_4,
    services: &[IMPORT.name],
    matches: |exchange| exchange.answer == NONE_IS_REFUSED,
    unsteady: &[NONE_IS_REFUSED, "some writes are Busy"],
    reason: "an import at another member is no overload",
};

impl Expected {
    pub(super) fn of(service: &Service, old: Release) -> Vec<Expected> {
        let all = [
            STALE_INDEX,
            STALE_CACHE,
            REORDERED_COMMAND,
            BUSY_IN_A_STALL,
            DROPPED_VALUE,
            STORED_ANSWER,
            BUSY_BESIDE_IMPORT,
        ];
        let applies = |expected: &Expected| expected.from == old && expected.services.contains(&service.name);
        all.into_iter().filter(applies).collect()
    }

    /// Whether it explains that this exchange differs from the reference.
    pub(super) fn covers(&self, exchange: &Exchange) -> bool {
        exchange.library != self.from && (self.matches)(exchange)
    }

    /// Whether the earlier release has given two of its unsteady answers, here and in the reference.
    pub(super) fn is_chance(&self, exchange: &Exchange, reference_answer: &str) -> bool {
        exchange.library == self.from
            && [&exchange.answer, reference_answer].iter().all(|answer| self.unsteady.contains(answer))
    }
}
