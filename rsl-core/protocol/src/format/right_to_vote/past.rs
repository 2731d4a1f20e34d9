//! The part of the identity file that records the member's participation in its set [V7-54].

use bytes::{BufMut, BytesMut};

use super::DirectoryRecord;
use super::identity::{MAX_MEMBERS, MAX_SIZE};
use crate::types::{Ballot, Configuration, Decree, MemberId, Position};
use crate::wire::codec::Reader;
use crate::wire::{DecodeError, ListHash};

/// The bits of the first byte of an encoded `Past`.
const HAS_FOUNDED: u8 = 1;
const HAS_MET_HISTORY: u8 = 1 << 1;
const HAS_LOST_IDENTITY: u8 = 1 << 2;
const IS_CLEANED: u8 = 1 << 3;
const RESUMES_PIPELINING: u8 = 1 << 4;
const HAS_HIGHEST_BALLOT: u8 = 1 << 5;
const HAS_RELEASES: u8 = 1 << 6;

/// The bytes that a file may need after the member list, whatever its contents: the number of history hashes,
/// the highest ballot, the number of releases and the file's checksum.
const FIXED_TAIL_SIZE: usize = 8 + 4 + 1 + 8;
/// The encoded size of a decree and its history hash.
const HISTORY_ENTRY_SIZE: usize = 16;

/// A member's record of its participation in the set. It is stored separately, because the logs may be lost
/// or replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Past {
    /// The last configuration in which this member has accepted a log entry, or 0.
    pub voted_in: u32,
    /// The [hashes](crate::wire::ListHash::entries) of the members of configuration `voted_in`, in ascending
    /// order. Empty if the members are unknown.
    pub list: Vec<u64>,
    /// If a new set was started from this directory: the decree and the ballot number of the newest log entry
    /// at that time [V7-54].
    pub founded_at: Option<(Decree, u32)>,
    /// Some member of the configuration is known to have had log entries. So the set is not new, even if a
    /// majority of the members have empty directories.
    pub has_met_history: bool,
    /// The identity file was found damaged, and the member has not obtained a set identity since then.
    pub has_lost_identity: bool,
    /// The logs and checkpoints were found deleted, and the member has not regained its right to vote since
    /// then. Such a member may join another set [V7-55].
    pub is_cleaned: bool,
    /// True if the set has used pipelining, or was created by a tool. A set that is founded from this
    /// directory then resumes pipelining, if its settings allow that [V7-11].
    pub resumes_pipelining: bool,
    /// The number of the highest ballot that this library has logged in the directory. A higher ballot in the
    /// log shows that the legacy library has run there since. `None` if pipelining is in use, because the
    /// legacy library cannot run on such a directory [V7-48].
    pub highest_ballot: Option<u32>,
    /// The feature bits that each other member announced last. [`features_of`](Self::features_of) looks a
    /// member up [V7-103].
    pub releases: Vec<u32>,
    /// Pairs of a decree and the hash of the committed history up to that decree, in ascending order. Hashing
    /// starts at the first listed decree [V7-47].
    pub history: Vec<(Decree, u64)>,
}

impl Past {
    /// Whether a new set was started from this directory, and the member has accepted no log entry since
    /// then.
    #[must_use]
    pub fn is_founder(&self, newest: Position) -> bool {
        self.founded_at == Some((newest.decree, newest.ballot.id))
    }

    /// Records that a new set starts from this directory, whose newest log entry is `newest`.
    pub const fn found(&mut self, newest: Position) {
        self.founded_at = Some((newest.decree, newest.ballot.id));
    }

    /// Updates this `Past` from `newest`, the newest log entry of this member, which must have the right to
    /// vote. `works` says whether the replica participates in elections, and the member list is recorded only
    /// if it does. Returns true if anything has changed and must be persisted.
    pub fn note_vote(&mut self, newest: Position, configuration: &Configuration, works: bool) -> bool {
        let has_voted = newest.ballot != Ballot::EMPTY && !self.is_founder(newest);
        let is_first_vote = has_voted && self.voted_in != configuration.number;
        if is_first_vote {
            self.voted_in = configuration.number;
            self.list.clear();
        }
        // Store the member list of configuration 1 even before this member accepts its first log entry,
        // because it may promise a ballot before then.
        let needs_list = has_voted || configuration.number == 1;
        let has_new_list = works && needs_list && self.list.is_empty();
        if has_new_list {
            self.list = ListHash::entries(&configuration.members);
        }
        is_first_vote || has_new_list
    }

    /// Builds an entry of `releases`: three bytes of the checksum of the member id, and the lowest byte of
    /// `features`.
    #[must_use]
    pub fn release(member: MemberId, features: u64) -> u32 {
        let [a, b, c, ..] = crate::wire::checksum(member.as_bytes()).to_le_bytes();
        u32::from_le_bytes([features.to_le_bytes()[0], a, b, c])
    }

    /// Builds `releases` from the members' features. An entry holds one byte of features, so a member with
    /// higher bits gets a second entry. No second entry is zero, because a zero marks a legacy member. The
    /// second entries come last, because a member's first entry holds its low bits, and a full file drops
    /// the end of the list.
    #[must_use]
    pub fn releases_of(members: impl IntoIterator<Item = (MemberId, u64)>) -> Vec<u32> {
        let mut entries = Vec::new();
        let mut second_entries = Vec::new();
        for (member, features) in members {
            entries.push(Past::release(member, features));
            if features & 0xFF00 != 0 {
                second_entries.push(Past::release(member, features >> 8));
            }
        }
        entries.extend(second_entries);
        entries
    }

    /// The lowest 16 feature bits that `member` has announced. `None` if it was never heard.
    #[must_use]
    pub fn features_of(&self, member: MemberId) -> Option<u64> {
        let member_key = Past::release(member, 0);
        let entries = self.releases.iter().filter(|entry| *entry & !0xFF == member_key);
        let mut feature_bytes = entries.map(|entry| u64::from(entry & 0xFF));
        let low = feature_bytes.next()?;
        let high = feature_bytes.next().unwrap_or(0);
        Some(low | (high << 8))
    }

    /// Whether some member runs the legacy library, that is, it sent no `Announcement` at the last contact.
    /// Always false with pipelining, which legacy members do not support.
    #[must_use]
    pub fn has_legacy_member(&self) -> bool {
        self.highest_ballot.is_some() && self.releases.iter().any(|entry| entry.to_le_bytes()[0] == 0)
    }

    /// Appends the encoded fields, and leaves room in the file for `following` more bytes.
    pub(super) fn put(&self, out: &mut BytesMut, following: usize) {
        let (decree, ballot) = self.founded_at.unwrap_or_default();
        // A list that is too long is stored as unknown.
        let list = if self.list.len() > MAX_MEMBERS { &[][..] } else { &self.list };
        let releases = &self.releases[..self.releases.len().min(MAX_MEMBERS)];
        let bit = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        let flags = bit(HAS_FOUNDED, self.founded_at.is_some())
            | bit(HAS_MET_HISTORY, self.has_met_history)
            | bit(HAS_LOST_IDENTITY, self.has_lost_identity)
            | bit(IS_CLEANED, self.is_cleaned)
            | bit(RESUMES_PIPELINING, self.resumes_pipelining)
            | bit(HAS_HIGHEST_BALLOT, self.highest_ballot.is_some())
            | bit(HAS_RELEASES, !releases.is_empty());

        out.put_u8(flags);
        out.put_u32_le(self.voted_in);
        out.put_u64_le(decree.0);
        out.put_u32_le(ballot);
        out.put_u64_le(list.len() as u64);
        for entry in list.iter() {
            out.put_u64_le(*entry);
        }

        // A long member list leaves too little room for all history hashes. In that case, keep the first hash
        // and the newest ones.
        let reserved = FIXED_TAIL_SIZE + size_of_val(releases) + following;
        let max_hashes = (MAX_SIZE - out.len() - reserved) / HISTORY_ENTRY_SIZE;
        let excess = self.history.len().saturating_sub(max_hashes);
        out.put_u64_le((self.history.len() - excess) as u64);
        for (decree, hash) in self.history.iter().take(1).chain(self.history.iter().skip(1 + excess)) {
            out.put_u64_le(decree.0);
            out.put_u64_le(*hash);
        }

        if let Some(ballot) = self.highest_ballot {
            out.put_u32_le(ballot);
        }
        if let Ok(count @ 1..) = u8::try_from(releases.len()) {
            out.put_u8(count);
            for entry in releases.iter() {
                out.put_u32_le(*entry);
            }
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Past, DecodeError> {
        let flags = from.u8("flags")?;
        let voted_in = from.u32("configuration")?;
        let founded_decree = Decree(from.u64("decree")?);
        let founded_ballot = from.u32("ballot")?;
        let has = |flag: u8| flags & flag != 0;
        let mut past = Past {
            voted_in,
            founded_at: has(HAS_FOUNDED).then_some((founded_decree, founded_ballot)),
            has_met_history: has(HAS_MET_HISTORY),
            has_lost_identity: has(HAS_LOST_IDENTITY),
            is_cleaned: has(IS_CLEANED),
            resumes_pipelining: has(RESUMES_PIPELINING),
            ..Past::default()
        };

        for _ in 0..from.u64("length of the list")? {
            past.list.push(from.u64("member")?);
        }
        for _ in 0..from.u64("number of hashes")? {
            past.history.push((Decree(from.u64("decree")?), from.u64("hash")?));
        }
        if has(HAS_HIGHEST_BALLOT) {
            past.highest_ballot = Some(from.u32("highest ballot")?);
        }
        if has(HAS_RELEASES) {
            for _ in 0..from.u8("releases")? {
                past.releases.push(from.u32("release")?);
            }
        }
        Ok(past)
    }
}

impl DirectoryRecord {
    /// At startup, detects whether an operator has prepared the directory as the beginning of a new set. If
    /// so, records that fact and returns true. This has to be inferred: `ChangeReplicaSet` changes only the
    /// members in a checkpoint, and the legacy utility does not update the identity file.
    pub fn note_prepared(
        &mut self,
        newest: Position,
        configuration: &Configuration,
        checkpoint: Option<Decree>,
    ) -> bool {
        let Some(checkpoint) = checkpoint.filter(|decree| *decree > Decree::ZERO) else { return false };
        let past = &mut self.past;
        let members = &configuration.members;
        // These fields say nothing about the member's part in the old set, so they carry over.
        let carried_over = Past {
            resumes_pipelining: past.resumes_pipelining,
            highest_ballot: past.highest_ballot,
            is_cleaned: past.is_cleaned,
            releases: past.releases.clone(),
            ..Past::default()
        };
        let is_prepared = if *past == carried_over {
            // No participation is recorded. The directory is prepared if it is unused and its log ends at the
            // checkpoint, or if it remembers a member that the checkpoint does not list.
            let is_unused =
                self.members.is_empty() && self.generation == 0 && newest.decree.follows(checkpoint);
            is_unused || self.members.iter().any(|known| !members.contains(known.member))
        } else {
            // Only a tool changes the members without raising the configuration number.
            let has_list = !past.list.is_empty() && past.voted_in == configuration.number;
            has_list && past.list != ListHash::entries(members)
        };
        if is_prepared {
            *past = Past { history: std::mem::take(&mut past.history), ..carried_over };
            past.found(newest);
        }
        is_prepared
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use super::super::identity::with_checksum;
    use super::*;
    use crate::format::{Identity, MemberRecord};
    use crate::types::{DirectoryId, Fork, MemberId, MemberSet, Node, SetId};

    const CHECKPOINT: Option<Decree> = Some(Decree(9));

    fn configuration(number: u32, ids: &[u64]) -> Configuration {
        let node = |id: &u64| Node {
            id: MemberId::from_number(*id),
            ip: Ipv4Addr::LOCALHOST,
            rsl_port: 1,
            learn_port: 2,
            app_port: 0,
            host_name: "".into(),
        };
        let members = Arc::new(MemberSet { nodes: ids.iter().map(node).collect(), ..MemberSet::default() });
        Configuration { number, initial_decree: Decree(1), members }
    }

    fn unused() -> DirectoryRecord {
        let directory = DirectoryId::from_bytes([1; 16]).unwrap();
        Identity::new(directory, MemberId::from_number(1), Ipv4Addr::LOCALHOST, 1, 2).into()
    }

    fn at(decree: u64) -> Position {
        Position::new(Decree(decree), Ballot::new(1, MemberId::from_number(1)))
    }

    /// [V7-54]
    #[test]
    fn a_log_that_ends_at_a_checkpoint_begins_a_set_only_until_the_directory_votes() {
        let (mut record, members) = (unused(), configuration(1, &[1, 2, 3]));
        assert!(!unused().note_prepared(at(11), &members, CHECKPOINT));
        assert!(record.note_prepared(at(10), &members, CHECKPOINT));
        record.past.note_vote(at(10), &members, true);
        assert_eq!((record.past.is_founder(at(10)), record.past.voted_in), (true, 0));
        assert!(
            record.past.note_vote(at(11), &members, true) && !record.past.note_vote(at(12), &members, true)
        );
        assert!(!record.note_prepared(at(13), &members, Some(Decree(12))));
        assert_eq!((record.past.is_founder(at(13)), record.past.voted_in), (false, 1));
    }

    /// [V7-54]
    #[test]
    fn other_members_in_the_same_configuration_are_the_word_of_an_operator() {
        let mut record = unused();
        record.past.note_vote(at(11), &configuration(1, &[1, 2, 3]), true);
        assert!(!record.note_prepared(at(11), &configuration(1, &[3, 2, 1]), CHECKPOINT));
        assert!(!record.note_prepared(at(11), &configuration(2, &[1, 4, 5]), CHECKPOINT));
        assert!(record.note_prepared(at(11), &configuration(1, &[1, 4, 5]), CHECKPOINT));
        assert_eq!((record.past.is_founder(at(11)), record.past.voted_in), (true, 0));
    }

    /// [V7-54]
    #[test]
    fn a_list_with_which_the_directory_has_never_worked_is_not_recorded() {
        let mut past = Past::default();
        assert!(past.note_vote(at(11), &configuration(1, &[1, 2, 9]), false));
        assert_eq!((past.voted_in, past.list.len()), (1, 0));
    }

    /// [V7-103]
    #[test]
    fn a_second_byte_of_features_follows_the_entries_that_earlier_releases_read() {
        let [new, old, unheard] = [1, 2, 3].map(MemberId::from_number);
        let releases = Past::releases_of([(new, 0x1F9), (old, 0xF9)]);
        assert_eq!(releases, [Past::release(new, 0xF9), Past::release(old, 0xF9), Past::release(new, 1)]);
        let past = Past { releases, highest_ballot: Some(1), ..Past::default() };
        assert_eq!([new, old, unheard].map(|id| past.features_of(id)), [Some(0x1F9), Some(0xF9), None]);
        assert!(!past.has_legacy_member());
    }

    /// [V7-48]
    #[test]
    fn an_identity_beside_a_legacy_member_does_not_become_provisional_in_its_file() {
        let mut record = unused();
        record.past.highest_ballot = Some(1);
        record.past.releases = Past::releases_of([(MemberId::from_number(2), 0)]);
        assert!(record.past.has_legacy_member() && !record.is_provisional);
        assert_eq!(DirectoryRecord::decode(&record.encode()).unwrap(), record);
    }

    #[test]
    fn a_file_with_more_entries_than_a_release_writes_is_damaged() {
        let mut record = unused();
        record.past.releases = vec![1; MAX_MEMBERS];
        let full = record.encode();
        assert_eq!(DirectoryRecord::decode(&full).unwrap(), record);

        // The file ends with the number of releases, the releases and the checksum.
        let mut longer = BytesMut::from(&full[..full.len() - 8]);
        longer[full.len() - 8 - 4 * MAX_MEMBERS - 1] += 1;
        longer.put_u32_le(1);
        let error = DirectoryRecord::decode(&with_checksum(longer)).unwrap_err();
        assert!(error.to_string().contains("more entries than any release writes"), "{error}");
    }

    /// A longer file counts as damaged [V7-25].
    #[test]
    fn the_fullest_record_fits_and_keeps_its_first_and_its_newest_hashes() {
        let mut record = unused();
        let known = |id| MemberRecord {
            member: MemberId::from_number(id),
            generation: 1,
            held: Decree(1),
            incarnation: 1,
        };
        (record.members, record.past.list) = ((1..=32).map(known).collect(), (1..=32).collect());
        record.past.history = (0..200).map(|decree| (Decree(decree), decree)).collect();
        record.ballots = record.members.iter().map(|known| (known.member, 7)).collect();
        record.forks = vec![Fork { parent: SetId::from_bytes([2; 16]).unwrap(), decree: Decree(1) }; 16];
        (record.past.releases, record.past.highest_ballot) = (vec![1; 32], Some(7));
        let bytes = record.encode();
        let DirectoryRecord { past: Past { history, .. }, ballots, .. } =
            DirectoryRecord::decode(&bytes).unwrap();
        assert_eq!(ballots, record.ballots);
        assert!(bytes.len() <= MAX_SIZE);
        assert_eq!((history[0], history.last()), ((Decree(0), 0), Some(&(Decree(199), 199))));
    }
}
