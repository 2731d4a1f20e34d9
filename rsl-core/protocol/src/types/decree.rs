//! Decrees: positions in the replicated history (log indexes).

use std::fmt;

/// A position in the replicated history (log index, slot). The public API calls it a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Decree(pub u64);

impl Decree {
    /// The decree of a replica without a history.
    pub const ZERO: Decree = Decree(0);

    /// The next decree. Saturates at the highest decree.
    #[must_use]
    pub const fn next(self) -> Decree {
        Decree(self.0.saturating_add(1))
    }

    /// The previous decree. Saturates at zero.
    #[must_use]
    pub const fn previous(self) -> Decree {
        Decree(self.0.saturating_sub(1))
    }

    /// Whether `self` is exactly one above `other`. False if `other` is the highest possible decree.
    #[must_use]
    pub const fn follows(self, other: Decree) -> bool {
        match other.0.checked_add(1) {
            Some(next) => next == self.0,
            None => false,
        }
    }
}

impl fmt::Display for Decree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
