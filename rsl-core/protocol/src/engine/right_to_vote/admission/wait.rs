//! The conditions that a replica waits for before it may vote, if its directory may have lost data. Each
//! condition has a description for the operator.

use std::fmt;

use crate::types::{Decree, MemberId};

/// Why a replica does not vote. Its data directory is empty, or is known to have lost data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wait {
    /// The replica is not a member of the newest configuration that it has caught up to.
    Membership,
    /// The replica is catching up, or is waiting to hear from other members.
    Learning,
    /// The set seems to be new, and too few founders have answered.
    Founders {
        /// The founders that have not answered.
        silent: Vec<MemberId>,
    },
    /// The set seems to be new, and no operator has confirmed that with `rsl init`.
    Mark {
        /// The command line that marks this replica's directory.
        command: String,
    },
    /// The set seems to be new, but another directory probably has this member's history.
    NearbyHistory {
        /// That directory.
        path: String,
    },
    /// The replica was about to found a new set, but a member of an existing set has contacted it.
    OtherSet,
    /// One of the listed members has a different list of members than this replica.
    OtherMembers,
    /// No primary answers the replica, so it needs an answer from every other member.
    Answers {
        /// The members that have not answered.
        silent: Vec<MemberId>,
    },
    /// Too few members have complete logs. A majority may have lost data, so even the members with complete
    /// logs may lack committed entries.
    SoundMembers {
        /// The other members that may have lost data.
        lost: Vec<MemberId>,
    },
    /// The replica's files show that it has lost a decree, and no member has supplied that decree yet.
    History {
        /// The decree that the replica once held.
        decree: Decree,
    },
    /// The replica is waiting for its newest vote, a membership change, to be committed.
    Change,
}

impl Wait {
    /// Returns true if this wait is a normal part of every new member's startup.
    #[must_use]
    pub const fn ends_by_itself(&self) -> bool {
        matches!(self, Wait::Membership | Wait::Learning)
    }

    /// Returns the runbook entry that tells the operator what to do about this wait.
    const fn entry(&self) -> &'static str {
        match self {
            Wait::Membership => "docs/RECOVERY.md#a-replica-is-not-a-member",
            Wait::Learning => "docs/RECOVERY.md#a-member-falls-behind",
            Wait::Founders { .. } => "docs/RECOVERY.md#a-new-set-does-not-begin",
            Wait::Mark { .. } => "docs/RECOVERY.md#a-member-asks-for-rsl-init",
            Wait::NearbyHistory { .. } => "docs/RECOVERY.md#an-empty-set-beside-a-history",
            Wait::OtherSet => "docs/RECOVERY.md#a-replica-would-begin-a-second-set",
            Wait::OtherMembers => "docs/RECOVERY.md#the-lists-of-members-differ",
            Wait::Answers { .. } => "docs/RECOVERY.md#a-replica-waits-for-other-members",
            Wait::SoundMembers { .. } => "docs/RECOVERY.md#too-many-members-have-lost-data",
            Wait::History { .. } => "docs/RECOVERY.md#log-entries-are-missing",
            Wait::Change => "docs/RECOVERY.md#a-change-of-the-members-is-undecided",
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list =
            |members: &[MemberId]| members.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Wait::Membership => f.write_str("it is not a member, or knows no members"),
            Wait::Learning => f.write_str("it catches up with the others"),
            Wait::Founders { silent } => write!(
                f,
                "it waits for the other founders of its set: {}. Start these members. A restored set needs all founders, and \
                 so does a new set with wait_for_all_founders. Any other new set needs at least a majority",
                list(silent)
            ),
            Wait::Mark { command } => write!(
                f,
                "its directory is empty. If the set is new, run `{command}` here, and the same at the other founders. Never do \
                 that if the set has existed: check this member's volume, path and id, and start the members that have the data"
            ),
            Wait::NearbyHistory { path } => write!(
                f,
                "its directory is empty, but {path} has a history. Stop this member. If its id has changed, start it with its \
                 earlier id. If that directory lies one level too deep, put it in the place of the member's whole directory. \
                 If it is another member's, mount the right volume. A new set needs a data directory without it"
            ),
            Wait::OtherSet => f.write_str(
                "it was started to begin a new set, but a member of an existing set has contacted it; start it without a list of \
                 members, or with the present members of that set",
            ),
            Wait::OtherMembers => f.write_str(
                "a member in its list has another list. To begin a new set, start all members with the same list, and with release \
                 3.0.0 or later if it has a witness; to join an existing set, have that set add this member",
            ),
            Wait::Answers { silent } => write!(
                f,
                "its directory is new or has lost data, so it has to hear from a primary that works without it, or from every other \
                 member; it waits for {}",
                list(silent)
            ),
            Wait::SoundMembers { lost } if lost.is_empty() => {
                f.write_str("its directory has lost data, and there is no other member to copy the data from")
            }
            Wait::SoundMembers { lost } => write!(
                f,
                "its directory is new or has lost data, and the same is true of these members: {}. Acknowledged requests may be \
                 missing at all members",
                list(lost)
            ),
            Wait::History { decree } => write!(
                f,
                "its directory once held the log up to decree {decree}, and no other member has delivered all of those entries"
            ),
            Wait::Change => f.write_str(
                "its directory is new or has lost data, and a change of the members is undecided; a majority of members with complete \
                 logs has to decide the change first",
            ),
        }?;
        let last_resort = match self {
            Wait::Membership
            | Wait::Learning
            | Wait::Founders { .. }
            | Wait::Mark { .. }
            | Wait::NearbyHistory { .. }
            | Wait::OtherSet
            | Wait::OtherMembers => "",
            Wait::Answers { .. } | Wait::SoundMembers { .. } | Wait::History { .. } | Wait::Change => {
                "; as a last resort, `rsl vouch DIR` lets it vote as it is"
            }
        };
        write!(f, " (see {}{last_resort})", self.entry())
    }
}
