//! The facts that a member announces so that the other members can check it, and the reasons for which a
//! member can be refused [V7-27].

use std::fmt;
use std::ops::Deref;

use bytes::BytesMut;

use super::codec::Reader;
use super::parcel::{Field, bodies};
use super::{DecodeError, checksum};
use crate::types::{Ballot, Decree, MemberId, MemberSet, Node};

bodies! {
    /// A member's configuration, and hashes of its history. This struct is sent after each
    /// [`Announcement`](super::Announcement). No field can be added, because it is also embedded in other
    /// message bodies.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Statement {
        /// The random id of the member's process, as in `Announcement::incarnation`.
        pub incarnation: u64,
        /// The number of the configuration in which the member votes.
        pub configuration: u32,
        /// A hash of the member list of `configuration`.
        pub list: ListHash,
        /// The last configuration in which the member has accepted a log entry, or 0.
        pub voted_in: u32,
        /// True if another member is known to have had log entries or a different member list. In that case
        /// the set may not be new, even if this member's directory is empty.
        pub has_met_history: bool,
        /// A new set was started from the member's directory, and the member has accepted no log entry since
        /// then.
        pub is_founder: bool,
        /// The member is the primary or a secondary in `configuration`. This implies that a majority of that
        /// configuration has answered the member.
        pub has_majority: bool,
        /// Hashes of the member's committed history, taken at a few decrees. Empty if the member has stopped
        /// because it differs from the others [V7-47].
        pub history: HistorySample,
    }

    /// Further facts that a member sends after its [`Statement`]. Fields can be added, because this struct
    /// comes last in the message.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Supplement {
        /// How far the member's log reached when its process started [V7-46].
        pub began_with: Reach,
        /// A bit mask with one bit per founder, ordered by id. A bit is set if that founder is known to have
        /// started. Used only until this member first votes [V7-54].
        pub met: u64,
    }

    /// The extent of a log: its last committed decree, and the decree and ballot of its newest entry [V7-46].
    #[derive(Copy)]
    pub struct Reach {
        /// The last decree that the log's owner knows to be committed.
        pub committed: Decree,
        /// The decree of the log's newest entry.
        pub newest: Decree,
        /// The ballot of the newest entry, encoded as a sortable number (its [rank](Self::rank)).
        pub ballot: u64,
    }

    /// A hash of a list of members: their ids, and whether each votes or is a witness. Addresses and order do
    /// not count, because each machine may have its own names for the others.
    #[derive(Copy)]
    pub struct ListHash {
        sum: u64,
        /// A Bloom filter of the ids, in two halves.
        filter: (u64, u64),
    }
}

impl Reach {
    /// The highest possible value, which describes a log that holds every entry.
    pub const ALL: Reach = Reach { committed: Decree(u64::MAX), newest: Decree(u64::MAX), ballot: u64::MAX };

    /// A number that orders the ballots of a set. The upper half is the ballot's own number, and the lower
    /// half is the index of the ballot's owner among the members.
    #[must_use]
    pub(crate) fn rank(ballot: Ballot, members: &MemberSet) -> u64 {
        let owner_index = members.nodes.iter().filter(|node| node.id < ballot.member).count();
        (u64::from(ballot.id) << 32) | owner_index as u64
    }

    /// Returns true if this log still contains what its member reported earlier: the committed decree `held`,
    /// and a newest entry whose ballot is at least `ballot` (as encoded by `rank`). Comparing lengths is not
    /// enough, because uncommitted entries from an earlier primary can make a stale log arbitrarily long.
    #[must_use]
    pub fn holds(self, held: Decree, ballot: u64) -> bool {
        self.committed >= held || (self.newest >= held && self.ballot >= ballot)
    }
}

impl ListHash {
    /// The hash of these members.
    #[must_use]
    pub fn of(members: &MemberSet) -> ListHash {
        let mut hash = ListHash::default();
        for node in &members.nodes {
            hash.sum = hash.sum.wrapping_add(ListHash::entry(node));
            let (low, high) = bits_of(node.id);
            hash.filter.0 |= low;
            hash.filter.1 |= high;
        }
        hash
    }

    /// One hash for each member, in ascending order. Each hash covers the member's id, and whether the member
    /// votes or is a witness.
    #[must_use]
    pub fn entries(members: &MemberSet) -> Vec<u64> {
        let mut entries: Vec<u64> = members.nodes.iter().map(ListHash::entry).collect();
        entries.sort_unstable();
        entries
    }

    fn entry(node: &Node) -> u64 {
        mix(checksum(node.id.as_bytes()) ^ u64::from(node.is_voting()) ^ (u64::from(node.is_witness()) << 1))
    }

    /// The hash as one number.
    #[must_use]
    pub const fn sum(self) -> u64 {
        self.sum
    }

    /// Whether `member` is probably in the list, according to the Bloom filter. With seven members, about one
    /// in 700 other ids is a false positive.
    #[must_use]
    pub(crate) fn has(self, member: MemberId) -> bool {
        let (low, high) = bits_of(member);
        self.filter.0 & low == low && self.filter.1 & high == high
    }
}

/// Mixes the bits with a step of SplitMix64. The checksum is linear, so two lists of similar ids would
/// otherwise often have equal hashes.
const fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ number >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ number >> 31
}

/// The bits that a member sets in the Bloom filter: two in each half.
fn bits_of(member: MemberId) -> (u64, u64) {
    let hash = mix(checksum(member.as_bytes()));
    // Each group of six bits of the hash selects one of 64 bits.
    let bit = |group: u32| 1 << ((hash >> (6 * group)) & 63);
    (bit(0) | bit(1), bit(2) | bit(3))
}

/// A few decrees in ascending order, each with the hash of the history up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistorySample {
    hashes: [(Decree, u64); HistorySample::MAX],
    len: usize,
}

impl HistorySample {
    /// The maximum number of decrees in a sample.
    pub const MAX: usize = 14;
}

impl FromIterator<(Decree, u64)> for HistorySample {
    /// Keeps the first [`MAX`](Self::MAX) hashes.
    fn from_iter<I: IntoIterator<Item = (Decree, u64)>>(hashes: I) -> HistorySample {
        let mut sample = HistorySample::default();
        for (place, hash) in sample.hashes.iter_mut().zip(hashes) {
            *place = hash;
            sample.len += 1;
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
        for hash in self.iter() {
            hash.put(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match u32::read(from)? {
            count if count as usize > HistorySample::MAX => Err(DecodeError::BadLength(count)),
            count => (0..count).map(|_| Field::read(from)).collect(),
        }
    }
}

/// Why a member refuses the sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Refusal {
    /// A reason that only a later release knows.
    Unknown = 0,
    /// The sender and the receiver have different set identities.
    OtherSet = 1,
    /// The sender has the id of a member, but does not listen at that member's address.
    Elsewhere = 2,
    /// The sender and the receiver have different members in the same configuration.
    OtherMembers = 3,
    /// The sender and the receiver have committed different log entries.
    OtherHistory = 4,
    /// The sender's directory is outdated: the receiver remembers that it once held more data than it holds
    /// now.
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
