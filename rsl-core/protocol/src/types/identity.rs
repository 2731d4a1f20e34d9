//! The identities of replica sets and of data directories.

use std::fmt;
use std::str::FromStr;

use super::{Ballot, Decree};

/// Declares an identifier of 16 random bytes, written as 32 hexadecimal digits.
macro_rules! identifier {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; 16]);

        impl $name {
            /// An identifier from its bytes; `None` when all are zero, which stands for "none" in messages
            /// and files.
            #[must_use]
            pub const fn from_bytes(bytes: [u8; 16]) -> Option<$name> {
                if u128::from_le_bytes(bytes) == 0 { None } else { Some($name(bytes)) }
            }

            /// Its bytes.
            #[must_use]
            pub const fn to_bytes(self) -> [u8; 16] {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }

        impl FromStr for $name {
            type Err = IdentifierError;

            fn from_str(text: &str) -> Result<$name, IdentifierError> {
                // `from_str_radix` alone would accept a sign, and fewer digits.
                if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return Err(IdentifierError);
                }
                let number = u128::from_str_radix(text, 16).map_err(|_| IdentifierError)?;
                $name::from_bytes(number.to_be_bytes()).ok_or(IdentifierError)
            }
        }
    };
}

identifier! {
    /// The identity of a replica set, and so of its history. A set that is founded, restored or recovered
    /// gets a new one.
    SetId
}
identifier! {
    /// The id of a data directory. It is chosen at random when the directory is first used. A copy of the
    /// directory has the same id.
    DirectoryId
}

impl SetId {
    /// Derives an identity from two checksums. The same checksums give the same identity on every host.
    #[must_use]
    pub const fn derived(first: u64, second: u64) -> SetId {
        SetId(((first as u128) << 64 | second as u128 | 1).to_be_bytes())
    }

    /// A 64-bit fingerprint of the identity, which fits into a field of a legacy message. It is never 0.
    #[must_use]
    pub fn fingerprint(self) -> u64 {
        let (halves, _) = self.0.as_chunks::<8>();
        halves.iter().fold(0, |sum, half| sum ^ u64::from_le_bytes(*half)).max(1)
    }
}

/// The point at which the history of a recovered set branches off from the history of the original set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The identity of the set from whose history this history has forked.
    pub parent: SetId,
    /// The last decree that the two histories have in common.
    pub decree: Decree,
}

/// The text is not an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an identity is 32 hexadecimal digits, not all of them 0")]
pub struct IdentifierError;

/// An identity that a primary has proposed for its set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetProposal {
    /// The primary's ballot.
    pub ballot: Ballot,
    /// The proposed identity.
    pub set: SetId,
    /// Whether this replica has accepted the proposal. If not, the replica has only heard of the proposal,
    /// and does not count towards the majority that the proposal needs.
    pub accepted: bool,
}

/// What a replica knows about the identity of its set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetClaim {
    /// The identity of the set, once the members have agreed on it. From then on it never changes.
    pub settled: Option<SetId>,
    /// The proposed identity with the highest ballot that this replica has accepted. If the replica has
    /// accepted no proposal, this is the first proposal that it has heard of.
    pub proposal: Option<SetProposal>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An identity is written and read in the same form, and letters may have either case. Any other text is
    /// an error [V7-24].
    #[test]
    fn identities_are_32_hexadecimal_digits() {
        let bytes = *b"\x01\x23\x45\x67\x89\xab\xcd\xef\x00\x00\x00\x00\x00\x00\x00\xff";
        let set = SetId::from_bytes(bytes).unwrap();
        assert_eq!(set.to_string(), "0123456789abcdef00000000000000ff");
        assert_eq!(set.to_string().parse(), Ok(set));
        assert_eq!(set.to_string().to_uppercase().parse(), Ok(set));
        for wrong in
            ["", "12", &"0".repeat(32), &"g".repeat(32), &"1".repeat(33), &format!("+{}", "1".repeat(31))]
        {
            assert_eq!(wrong.parse::<SetId>(), Err(IdentifierError), "{wrong}");
        }
        assert_eq!(DirectoryId::from_bytes([0; 16]), None);
    }
}
