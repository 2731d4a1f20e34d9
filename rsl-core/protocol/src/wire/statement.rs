//! What a member announces about itself so that the other members can check it, and their reasons for refusing a member [V7-27].

use std::fmt;
use std::ops::Deref;

use bytes::BytesMut;

use super::codec::Reader;
use super::parcel::{Field, bodies};
use super::{DecodeError, checksum};
use crate::types::{Ballot, Decree, MemberId, MemberSet, Node};

bodies! {
    /// The configuration and the history of a member. It follows each [`Announcement`](super::Announcement), and is
    /// embedded in other bodies, so no field can be added.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Statement {
        /// The incarnation (the random number of the process) in the member's announcement.
        pub incarnation: u64,
        /// The number of the configuration in which the member votes.
        pub configuration: u32,
        /// The members of that configuration.
        pub list: ListHash,
        /// The last configuration in which its directory has accepted a log entry as a member, or 0.
        pub voted_in: u32,
        /// Another member in the list has had a history or another list, so this member's empty directory is no sign of
        /// a new set.
        pub has_met_history: bool,
        /// The member's directory was made the starting state of a new set, and has accepted nothing since then.
        pub is_founder: bool,
        /// The member is the primary or a secondary of that configuration, so a majority of that configuration has
        /// answered it.
        pub has_majority: bool,
        /// The hash of the member's committed history after some decrees. Empty if the member has stopped because it
        /// differs from the others [V7-47].
        pub history: HistorySample,
    }

    /// What a member states after its [`Statement`]. It ends the message, so fields can be added.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Supplement {
        /// How far the member's log reached when its process started [V7-46].
        pub began_with: Reach,
        /// Until the member has voted: the founders that it knows to have been started, one bit for each in the order
        /// of the ids [V7-54].
        pub met: u64,
    }

    /// How far a log reaches [V7-46].
    #[derive(Copy)]
    pub struct Reach {
        /// The last decree that the log's owner knows to be committed.
        pub committed: Decree,
        /// The decree of its newest entry.
        pub newest: Decree,
        /// The [rank](Self::rank) of the ballot of that entry.
        pub ballot: u64,
    }

    /// A hash of a list of members: their ids, and whether each of them votes. Addresses and order do not count,
    /// because each machine may have its own names for the others.
    #[derive(Copy)]
    pub struct ListHash {
        sum: u64,
        /// A Bloom filter of the ids, in two halves.
        filter: (u64, u64),
    }
}

impl Reach {
    /// A log that holds everything.
    pub const ALL: Reach = Reach { committed: Decree(u64::MAX), newest: Decree(u64::MAX), ballot: u64::MAX };

    /// A number that orders the ballots of a set. The upper half is the ballot's own number, and the lower half is the index of the
    /// ballot's owner among the members.
    #[must_use]
    pub fn rank(ballot: Ballot, members: &MemberSet) -> u64 {
        u64::from(ballot.id) << 32
            | members.nodes.iter().filter(|node| node.id < ballot.member).count() as u64
    }

    /// Whether this may be the same log that once held the committed decree `held`, while its newest entry had a ballot
    /// of rank `ballot`. The length alone does not tell, because an uncommitted tail from an earlier primary may reach
    /// beyond any decree.
    #[must_use]
    pub fn holds(self, held: Decree, ballot: u64) -> bool {
        self.committed >= held || (self.newest >= held && self.ballot >= ballot)
    }
}

impl ListHash {
    /// The hash of these members.
    #[must_use]
    pub fn of(members: &MemberSet) -> ListHash {
        let add = |ListHash { sum, filter: (low, high) }, node: &Node| {
            let (own_low, own_high) = bits_of(node.id);
            ListHash {
                sum: sum.wrapping_add(ListHash::entry(node)),
                filter: (low | own_low, high | own_high),
            }
        };
        members.nodes.iter().fold(ListHash::default(), add)
    }

    /// A hash for each member, of its id and of whether it votes, in ascending order.
    #[must_use]
    pub fn entries(members: &MemberSet) -> Vec<u64> {
        let mut entries: Vec<u64> = members.nodes.iter().map(ListHash::entry).collect();
        entries.sort_unstable();
        entries
    }

    fn entry(node: &Node) -> u64 {
        spread(checksum(node.id.as_bytes()) ^ u64::from(node.is_voting()))
    }

    /// The hash as one number.
    #[must_use]
    pub const fn sum(self) -> u64 {
        self.sum
    }

    /// Whether the list has `member`. With seven members, about one in 700 other ids is a false positive.
    #[must_use]
    pub fn has(self, member: MemberId) -> bool {
        let (low, high) = bits_of(member);
        self.filter.0 & low == low && self.filter.1 & high == high
    }
}

/// Mixes the bits with a step of SplitMix64. The checksum is linear, so two lists of similar ids would otherwise often have equal hashes.
const fn spread(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ number >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ number >> 31
}

fn bits_of(member: MemberId) -> (u64, u64) {
    let hash = spread(checksum(member.as_bytes()));
    let bit = |place: u32| 1 << (hash >> (6 * place) & 63);
    (bit(0) | bit(1), bit(2) | bit(3))
}

/// A few decrees in ascending order, each with the hash of the history up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistorySample {
    hashes: [(Decree, u64); HistorySample::MAX],
    len: usize,
}

impl HistorySample {
    /// The most decrees in a sample.
    pub const MAX: usize = 14;
}

impl FromIterator<(Decree, u64)> for HistorySample {
    /// Keeps the first [`MAX`](Self::MAX) hashes.
    fn from_iter<I: IntoIterator<Item = (Decree, u64)>>(hashes: I) -> HistorySample {
        let mut sample = HistorySample::default();
        for (place, hash) in sample.hashes.iter_mut().zip(hashes) {
            (*place, sample.len) = (hash, sample.len + 1);
        }
        sample
    }
}

impl Deref for HistorySample {
    type Target = [(Decree, u64)];

    fn deref(&self) -> &[(Decree, u64)] {
        &self.hashes[..self.len]
    }
}

impl Field for HistorySample {
    fn size(&self) -> usize {
        size_of::<u64>() + self.iter().map(Field::size).sum::<usize>()
    }

    fn put(&self, out: &mut BytesMut) {
        (self.len as u64).put(out);
        self.iter().for_each(|hash| hash.put(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match u32::read(from)? {
            count if count as usize > HistorySample::MAX => Err(DecodeError::BadLength(count)),
            count => (0..count).map(|_| Field::read(from)).collect(),
        }
    }
}

/// Why a member does not count the sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Refusal {
    /// A reason of a later release.
    Unknown = 0,
    /// The sender and the receiver have different set identities.
    OtherSet = 1,
    /// The sender has the id of a member, but does not listen at that member's address.
    Elsewhere = 2,
    /// The sender and the receiver have different members in the same configuration.
    OtherMembers = 3,
    /// The sender and the receiver have committed different log entries.
    OtherHistory = 4,
    /// The receiver remembers that the sender's directory held more than it holds now.
    OldDirectory = 5,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::Unknown => "its own log says why",
            Refusal::OtherSet => "the two belong to different sets (see docs/RECOVERY.md#a-member-of-another-set)",
            Refusal::Elsewhere => {
                "it knows this member id at another address (see docs/RECOVERY.md#a-member-has-moved)"
            }
            Refusal::OtherMembers => {
                "the two have different lists of members (see docs/RECOVERY.md#the-lists-of-members-differ)"
            }
            Refusal::OtherHistory => {
                "the two have committed different log entries (see docs/RECOVERY.md#members-that-differ)"
            }
            Refusal::OldDirectory => {
                "it remembers more of this member than the directory has (see docs/RECOVERY.md#an-old-directory)"
            }
        })
    }
}

impl Field for Refusal {
    fn size(&self) -> usize {
        size_of::<u64>()
    }

    fn put(&self, out: &mut BytesMut) {
        (*self as u64).put(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match u64::read(from)? {
            1 => Refusal::OtherSet,
            2 => Refusal::Elsewhere,
            3 => Refusal::OtherMembers,
            4 => Refusal::OtherHistory,
            5 => Refusal::OldDirectory,
            _ => Refusal::Unknown,
        })
    }
}
