//! The format of a digest in the log [V7-58].

use crate::types::Decree;

/// Why a digest is in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Basis {
    /// A majority of the voters has this digest, and no running voter with an older build has a different
    /// digest. Beside a witness, it is enough that no running full voter opposes it [V7-74].
    #[default]
    Majority,
    /// The digest comes from a voter that runs the given version of the service, and a newer build disagrees
    /// with it. Neither digest is declared correct, but members with newer builds report that they are not
    /// ready.
    OlderBuild(u32),
    /// The digest comes from the member whose state an operator has chosen as correct.
    Operator,
    /// The full voters beside a witness have different digests, and none has a majority. The record judges
    /// nobody, but keeps a member that is later alone from declaring its own digest correct [V7-74].
    Tie,
}

impl Basis {
    /// Whether the digest is declared correct.
    #[must_use]
    pub const fn decides(self) -> bool {
        matches!(self, Basis::Majority | Basis::Operator)
    }
}

/// A digest in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DigestRecord {
    /// The digest is of the state after this decree.
    pub decree: Decree,
    /// The digest.
    pub digest: u64,
    /// The oldest version of the service that computes this digest, or the version of the set if that is
    /// higher.
    pub since: u32,
    /// See [`Traits::digest_scheme`](crate::replicated::Traits::digest_scheme).
    pub scheme: u32,
    /// Why the digest is in the log.
    pub basis: Basis,
}

impl DigestRecord {
    /// The length of the short encoding of a `DigestRecord`. It is used if `basis` is `Basis::Majority` and
    /// `scheme` is 0.
    const SHORT: usize = 20;

    pub(crate) fn encode(self) -> Vec<u8> {
        let (basis, version) = match self.basis {
            Basis::Majority => (0, 0),
            Basis::OlderBuild(version) => (1, version),
            Basis::Operator => (2, 0),
            Basis::Tie => (3, 0),
        };
        let mut bytes = [self.decree.0, self.digest].map(u64::to_le_bytes).concat();
        bytes.extend([self.since, self.scheme, basis, version].map(u32::to_le_bytes).as_flattened());
        if (self.scheme, basis) == (0, 0) {
            bytes.truncate(DigestRecord::SHORT);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<DigestRecord> {
        let (decree, rest) = bytes.split_first_chunk()?;
        let (digest, rest) = rest.split_first_chunk()?;
        let [since, scheme, basis, version] = match rest.as_chunks() {
            (&[since], []) => [since, [0; 4], [0; 4], [0; 4]],
            (&[since, scheme, basis, version], []) => [since, scheme, basis, version],
            _ => return None,
        }
        .map(u32::from_le_bytes);
        let basis = match basis {
            0 => Basis::Majority,
            1 => Basis::OlderBuild(version),
            2 => Basis::Operator,
            3 => Basis::Tie,
            _ => return None,
        };
        let decree = Decree(u64::from_le_bytes(*decree));
        let digest = u64::from_le_bytes(*digest);
        Some(DigestRecord { decree, digest, since, scheme, basis })
    }
}
