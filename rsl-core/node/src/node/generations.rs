//! What the members remember of each other's directories [V7-46].
//!
//! A directory cannot see that it is an old one: that its member has voted from another directory since, or that it is a copy from
//! earlier. The others can. Each directory takes a higher generation when it gets the right to vote, and tells them how far its log
//! reaches. They ignore a member that comes back with less, and tell it so. It then learns before it votes.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::{ConnectionId, Consensus};
use crate::format::{DirectoryRecord, MemberRecord};
use crate::types::{Decree, MemberId};
use crate::wire::{Announcement, Reminder, Standing, Summary};

/// The most connections to refuse. The oldest are dropped first.
const MAX_REFUSED: usize = 256;
/// No history has so many decrees. The next generation must not overflow, whatever a peer says.
const HIGHEST: u64 = 1 << 62;

#[derive(Debug)]
pub(super) struct Generations {
    /// That of this directory, and the most that another member remembers of this member.
    own: u64,
    remembered: Option<(u64, Decree)>,
    /// The newest decree that the directory knew of at the start, until it has got its right to vote back.
    began_with: Decree,
    is_in_doubt: bool,
    /// The other members of the configuration, and what is known of them.
    peers: BTreeSet<MemberId>,
    members: BTreeMap<MemberId, MemberRecord>,
    /// The connections of old directories, with the incarnations of their processes.
    refused: BTreeMap<ConnectionId, u64>,
    /// What the identity file lacks: a generation, or only progress.
    has_new_generation: bool,
    has_progress: bool,
}

impl Generations {
    pub(super) fn new(record: &DirectoryRecord, core: &impl Consensus) -> Generations {
        Generations {
            own: record.generation,
            remembered: None,
            began_with: core.accepted().max(core.has_held()),
            is_in_doubt: core.must_relearn(),
            peers: BTreeSet::new(),
            members: record.members.iter().map(|known| (known.member, *known)).collect(),
            refused: BTreeMap::new(),
            has_new_generation: false,
            has_progress: false,
        }
    }

    pub(super) const fn own(&self) -> u64 {
        self.own
    }

    pub(super) const fn standing(&self) -> Standing {
        if self.is_in_doubt {
            Standing::InDoubt
        } else {
            Standing::Sound { generation: self.own, began_with: self.began_with }
        }
    }

    /// Follows the engine into doubt and out of it. Returns whether the standing has changed.
    pub(super) fn follow(&mut self, core: &impl Consensus) -> bool {
        if core.must_relearn() == self.is_in_doubt {
            return false;
        }
        (self.is_in_doubt, self.began_with) = (!self.is_in_doubt, Decree(u64::MAX));
        // The newest decree is above the generations that nobody has named. A founder has no predecessor to outrank.
        if !self.is_in_doubt && (core.accepted() > Decree::ZERO || self.remembered.is_some()) {
            self.own =
                self.own.max(core.accepted().0).max(self.remembered.unwrap_or_default().0).min(HIGHEST) + 1;
        }
        true
    }

    /// Takes what another member remembers. Returns whether it shows a loss that the directory does not know of.
    pub(super) fn is_outdated_by(&mut self, reminder: &Reminder) -> bool {
        let told = (reminder.generation, reminder.held);
        let is_news = self.remembered < Some(told);
        self.remembered = self.remembered.max(Some(told));
        is_news && (self.own, self.began_with) < told
    }

    pub(super) fn enter(&mut self, peers: BTreeSet<MemberId>) {
        self.members.retain(|member, _| peers.contains(member));
        self.peers = peers;
    }

    /// Takes the announcement of a status message. `is_member`: the sender is in this set, at the address of that member. A copy of
    /// its directory may run elsewhere, and must not outrank it. Returns what the sender has to be told.
    pub(super) fn hear(
        &mut self,
        connection: ConnectionId,
        member: MemberId,
        announcement: Option<&Announcement>,
        is_member: bool,
    ) -> Option<Reminder> {
        let Some((incarnation, standing)) =
            announcement.and_then(|word| Some((word.incarnation, word.standing?)))
        else {
            // Legacy and earlier releases do not keep the generation up.
            self.refused.remove(&connection);
            self.has_new_generation |= is_member && self.members.remove(&member).is_some();
            return None;
        };
        let known = self.members.get(&member).copied();
        let reminder = known.map(|MemberRecord { generation, held, .. }| {
            let mut reminder = Reminder::default();
            (reminder.incarnation, reminder.generation, reminder.held) = (incarnation, generation, held);
            reminder
        });
        if let (Standing::Sound { generation, began_with }, Some(known)) = (standing, known)
            && known.incarnation != incarnation
            && (generation, began_with) < (known.generation, known.held)
        {
            self.refused.insert(connection, incarnation);
            if self.refused.len() > MAX_REFUSED {
                self.refused.pop_first();
            }
            return reminder;
        }
        self.refused.retain(|other, refused| *refused != incarnation && *other != connection);
        let Standing::Sound { generation, .. } = standing else { return reminder };
        if is_member {
            self.raise(MemberRecord { member, generation, held: Decree::ZERO, incarnation });
        }
        None
    }

    pub(super) fn refuses(&self, connection: ConnectionId) -> bool {
        self.refused.contains_key(&connection)
    }

    /// Takes how far the log of a member reaches.
    pub(super) fn note_summary(&mut self, member: MemberId, summary: &Summary) {
        let Summary { generation, held, incarnation, .. } = *summary;
        if held > Decree::ZERO {
            self.raise(MemberRecord { member, generation, held, incarnation });
        }
    }

    fn raise(&mut self, heard: MemberRecord) {
        let known = self.members.get(&heard.member).map(|known| (known.generation, known.held));
        if self.peers.contains(&heard.member)
            && heard.generation <= HIGHEST
            && known < Some((heard.generation, heard.held))
        {
            self.has_new_generation |= heard.generation > known.map_or(0, |(generation, _)| generation);
            self.has_progress |= heard.held > Decree::ZERO;
            self.members.insert(heard.member, heard);
        }
    }

    /// Whether the identity file lacks a generation or, if that `counts`, progress.
    pub(super) const fn is_unwritten(&self, counts_progress: bool) -> bool {
        self.has_new_generation || (self.has_progress && counts_progress)
    }

    pub(super) const fn note_unwritten(&mut self) {
        self.has_new_generation = true;
    }

    pub(super) fn write_into(&mut self, record: &mut DirectoryRecord) {
        let says_something = |known: &&MemberRecord| (known.generation, known.held) > (0, Decree::ZERO);
        record.generation = self.own;
        record.members = self.members.values().filter(says_something).copied().collect();
        (self.has_new_generation, self.has_progress) = (false, false);
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::types::DirectoryId;

    fn member() -> MemberId {
        "2".parse().unwrap()
    }

    /// A directory of generation 5 that has known of decree 100 at its start.
    fn generations(is_in_doubt: bool) -> Generations {
        Generations {
            own: 5,
            remembered: None,
            began_with: Decree(100),
            is_in_doubt,
            peers: [member()].into(),
            members: BTreeMap::new(),
            refused: BTreeMap::new(),
            has_new_generation: false,
            has_progress: false,
        }
    }

    /// Whether a process with this generation is refused.
    fn refuses(own: &mut Generations, incarnation: u64, generation: u64, is_member: bool) -> bool {
        let directory = DirectoryId::from_bytes([1; 16]).unwrap();
        let mut word = Announcement::new(incarnation, directory, Ipv4Addr::LOCALHOST, 1, 2);
        word.standing = Some(Standing::Sound { generation, began_with: Decree(1) });
        own.hear(ConnectionId(incarnation), member(), Some(&word), is_member);
        own.refuses(ConnectionId(incarnation))
    }

    /// [V7-46]
    #[test]
    fn only_the_member_itself_outranks_its_earlier_directories() {
        let mut own = generations(false);
        assert!(!refuses(&mut own, 1, 7, true));
        assert!(refuses(&mut own, 2, 6, true));
        // A copy at another address, and a caller without an announcement.
        assert!(!refuses(&mut own, 3, 90, false));
        own.hear(ConnectionId(4), member(), None, false);
        assert!(!refuses(&mut own, 5, 7, true));
        assert!(refuses(&mut own, 6, 6, true));
    }

    /// An old directory may be damaged too. Repairing the damage is not enough then [V7-46].
    #[test]
    fn a_reminder_counts_once_and_also_in_doubt() {
        for is_in_doubt in [false, true] {
            for (generation, held, is_outdated) in
                [(5, 100, false), (4, 900, false), (5, 101, true), (6, 0, true)]
            {
                let (mut own, mut reminder) = (generations(is_in_doubt), Reminder::default());
                (reminder.generation, reminder.held) = (generation, Decree(held));
                assert_eq!(own.is_outdated_by(&reminder), is_outdated);
                assert!(!own.is_outdated_by(&reminder));
            }
        }
    }
}
