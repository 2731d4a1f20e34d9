//! What a directory that may have lost something waits for, in words for the operator.

use std::fmt;

use crate::types::{Decree, MemberId};

/// Why a replica does not vote. Its directory is empty, or it is known to lack something.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wait {
    /// It is no member of the configuration that it has reached.
    Membership,
    /// It learns from the others, or listens for them.
    Learning,
    /// The set seems to be new, and too few founders have answered.
    Founders {
        /// Those that have not.
        silent: Vec<MemberId>,
    },
    /// It would found a set, but a member of an existing set calls it.
    OtherSet,
    /// No primary answers it, so it needs an answer from every other member.
    Answers {
        /// Those that have not answered.
        silent: Vec<MemberId>,
    },
    /// A majority may have lost something, so the sound members need not have all that was chosen.
    SoundMembers {
        /// The other members that may have lost something.
        lost: Vec<MemberId>,
    },
    /// Its files prove a decree that no member has delivered.
    History {
        /// That decree.
        decree: Decree,
    },
    /// The newest vote changes the members, and is not decided yet.
    Change,
}

impl Wait {
    /// Whether the wait is part of every start of a new member.
    #[must_use]
    pub const fn ends_by_itself(&self) -> bool {
        matches!(self, Wait::Membership | Wait::Learning)
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list =
            |members: &[MemberId]| members.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Wait::Membership => return f.write_str("it is not a member, or knows no members"),
            Wait::Learning => return f.write_str("it catches up with the others"),
            Wait::Founders { silent } => {
                return write!(f, "it waits for the other founders of its set: {}", list(silent));
            }
            Wait::OtherSet => f.write_str(
                "it would found a set, but a member of an existing set has called it; start it with the members of that set",
            ),
            Wait::Answers { silent } => write!(
                f,
                "its directory is new or has lost something, so it needs a primary that serves without it, or an answer from every other member; it waits for {}",
                list(silent)
            ),
            Wait::SoundMembers { lost } if lost.is_empty() => {
                f.write_str("its directory has lost something, and there is no other member to learn it from")
            }
            Wait::SoundMembers { lost } => write!(
                f,
                "its directory is new or has lost something, and so are those of {}: acknowledged requests may be missing at all \
                 members",
                list(lost)
            ),
            Wait::History { decree } => {
                write!(f, "its directory has held decree {decree}, and no member has delivered the history up to there")
            }
            Wait::Change => f.write_str(
                "its directory is new or has lost something, and a majority of sound members has to decide a change of members first",
            ),
        }?;
        f.write_str(" (see docs/RECOVERY.md; `rsl vouch DIR` lets it vote as it is)")
    }
}
