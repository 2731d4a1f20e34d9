//! The reasons why a replica refuses a call, with their numbers and names in the legacy API. Also defines the
//! cookies that are handed back to callers.

/// Why a call was refused, or why a request was aborted [API-5] [DEC-16].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[repr(i32)]
#[non_exhaustive]
pub enum Refused {
    /// The replica will not have the requested state in time for the fast read.
    #[error("the replica has not reached the state that this fast read needs")]
    FastReadStale = 1,
    /// This replica is not the primary. An aborted request with this reason may still be executed, but
    /// without its cookie.
    #[error("this replica is not the primary")]
    NotPrimary = 2,
    /// The replica is draining or shutting down.
    #[error("the replica is shutting down")]
    ShuttingDown = 3,
    /// The replica has already seen a primary of an earlier bootstrap.
    #[error("the replica is bootstrapped already")]
    AlreadyBootstrapped = 4,
    /// The bootstrap failed: this node is not in the set, another set was adopted, or the timeout expired.
    #[error("the bootstrap failed (the founders of a new service also need `rsl init DIR`)")]
    BootstrapFailed = 5,
    /// An argument is invalid, for instance an empty request or one above the message limit [DEC-1].
    #[error("invalid parameter")]
    InvalidParameter = 6,
    /// The waiting requests exceed the size limit; try again later [DEC-16].
    #[error("the request queue is full")]
    QueueFull = 100,
    /// No primary has taken a forwarded request in time. It is never executed.
    #[error("no primary has taken the request")]
    NotForwarded = 101,
}

impl Refused {
    /// The number of the legacy `RSLResponseCode`.
    #[must_use]
    pub const fn code(self) -> i32 {
        self as i32
    }

    /// The name of the legacy `RSLResponseCode`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Refused::FastReadStale => "RSLFastReadStale",
            Refused::NotPrimary => "RSLNotPrimary",
            Refused::ShuttingDown => "RSLShuttingDown",
            Refused::AlreadyBootstrapped => "RSLAlreadyBootstrapped",
            Refused::BootstrapFailed => "RSLBootstrapFailed",
            Refused::InvalidParameter => "RSLInvalidParameter",
            Refused::QueueFull => "RSLQueueFull",
            Refused::NotForwarded => "RSLNotForwarded",
        }
    }
}

/// A value that the application submits with a request and gets back when the request is executed or aborted.
/// It never leaves the process, and the library does not interpret it [API-65].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cookie(pub u64);

impl Cookie {
    /// No cookie. The legacy library uses `NULL` for this.
    pub const NONE: Cookie = Cookie(0);
    /// The cookie of a membership change that an operator has requested, rather than the application. No
    /// pointer has this value.
    #[doc(hidden)]
    pub const OPERATOR: Cookie = Cookie(u64::from_le_bytes(*b"RSLADMIN"));

    /// Whether there is no cookie.
    #[must_use]
    pub const fn is_none(self) -> bool {
        self.0 == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers and names match legacy. The new code is outside the legacy range [API-5].
    #[test]
    fn codes_are_those_of_legacy() {
        let all = [
            (Refused::FastReadStale, 1, "RSLFastReadStale"),
            (Refused::NotPrimary, 2, "RSLNotPrimary"),
            (Refused::ShuttingDown, 3, "RSLShuttingDown"),
            (Refused::AlreadyBootstrapped, 4, "RSLAlreadyBootstrapped"),
            (Refused::BootstrapFailed, 5, "RSLBootstrapFailed"),
            (Refused::InvalidParameter, 6, "RSLInvalidParameter"),
            (Refused::QueueFull, 100, "RSLQueueFull"),
        ];
        for (refused, code, name) in all {
            assert_eq!((refused.code(), refused.name()), (code, name));
        }
    }
}
