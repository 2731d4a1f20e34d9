//! The digests that the members have agreed on in the log, and whether this member's state has them too [V7-58].

use crate::types::Decree;

/// A digest that members have agreed on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AgreedDigest {
    /// It is that of the state after this decree.
    pub decree: Decree,
    /// The digest.
    pub digest: u64,
    /// The lowest version of the service among the members that had it.
    pub version: u32,
}

impl AgreedDigest {
    /// Whether it says more than an earlier one. The word of an older build counts even after that of newer ones.
    pub(crate) fn replaces(self, earlier: AgreedDigest) -> bool {
        self.decree > earlier.decree || (self.decree == earlier.decree && self.version < earlier.version)
    }
}

/// What a state has made of the agreed digests since it was loaded.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    /// The newest one that was executed, whether or not it binds this build.
    pub(crate) newest: AgreedDigest,
    /// The newest one that binds this build. A start reads it ahead, so that its replay takes only that digest.
    pub(crate) expected: AgreedDigest,
    /// The newest decree at which the state has had the agreed digest, or was not bound by it.
    pub(crate) reproduced: Decree,
    /// The one that the state has not had.
    pub(crate) refuted: Option<AgreedDigest>,
}

impl Agreement {
    /// Takes a digest from the log, which may still be ahead of the state.
    pub(crate) fn expect(&mut self, agreed: AgreedDigest) {
        if agreed.replaces(self.expected) {
            self.expected = agreed;
        }
    }

    /// Takes a digest of the own state.
    pub(crate) fn compare(&mut self, decree: Decree, digest: u64) {
        if (decree, digest) == (self.expected.decree, self.expected.digest) {
            self.reproduced = self.reproduced.max(decree);
        } else if decree == self.expected.decree {
            self.refuted.get_or_insert(self.expected);
        }
    }
}
