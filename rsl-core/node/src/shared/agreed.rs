//! The digests that the members have agreed on in the log, and whether this member's state reproduces them [V7-58].

use crate::types::Decree;

/// A digest that members have agreed on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AgreedDigest {
    /// The digest is of the state after this decree.
    pub decree: Decree,
    /// The digest.
    pub digest: u64,
    /// The lowest version of the service among the members that had it.
    pub version: u32,
}

impl AgreedDigest {
    /// Whether this record supersedes `earlier`: it has a later decree, or the same decree and comes from an older build.
    pub(crate) fn replaces(self, earlier: AgreedDigest) -> bool {
        self.decree > earlier.decree || (self.decree == earlier.decree && self.version < earlier.version)
    }
}

/// How the state compares with the agreed digests since it was loaded.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    /// The newest agreed digest that was executed, whether or not it binds this build.
    pub(crate) newest: AgreedDigest,
    /// The newest agreed digest that binds this build. A start reads ahead to find it, so that the replay takes only that digest.
    pub(crate) expected: AgreedDigest,
    /// The newest decree at which the state has matched the agreed digest, or was not bound by it.
    pub(crate) reproduced: Decree,
    /// The agreed digest that the state has failed to match.
    pub(crate) refuted: Option<AgreedDigest>,
}

impl Agreement {
    /// Records an agreed digest from the log. The state may not have reached its decree yet.
    pub(crate) fn expect(&mut self, agreed: AgreedDigest) {
        if agreed.replaces(self.expected) {
            self.expected = agreed;
        }
    }

    /// Compares a digest of this member's state with the expected one.
    pub(crate) fn compare(&mut self, decree: Decree, digest: u64) {
        if (decree, digest) == (self.expected.decree, self.expected.digest) {
            self.reproduced = self.reproduced.max(decree);
        } else if decree == self.expected.decree {
            self.refuted.get_or_insert(self.expected);
        }
    }
}
