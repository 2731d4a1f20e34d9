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
    /// That of this directory, and the highest one that another member remembers of this member.
    own: u64,
    remembered: Option<u64>,
    /// The newest decree at the start, until the directory has been in doubt.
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
            began_with: core.accepted(),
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
            self.own = self.own.max(core.accepted().0).max(self.remembered.unwrap_or(0)).min(HIGHEST) + 1;
        }
        true
    }

    /// Takes what another member remembers. Returns whether it shows a loss that the directory does not know of.
    pub(super) fn is_outdated_by(&mut self, reminder: &Reminder) -> bool {
        self.remembered = self.remembered.max(Some(reminder.generation));
        !self.is_in_doubt && (self.own, self.began_with) < (reminder.generation, reminder.held)
    }

    pub(super) fn enter(&mut self, peers: BTreeSet<MemberId>) {
        self.members.retain(|member, _| peers.contains(member));
        self.peers = peers;
    }

    /// Takes the announcement of a status message. `is_of_set`: it has the identity of this replica's set. Returns what the sender has
    /// to be told.
    pub(super) fn hear(
        &mut self,
        connection: ConnectionId,
        member: MemberId,
        announcement: Option<&Announcement>,
        is_of_set: bool,
    ) -> Option<Reminder> {
        let Some((incarnation, standing)) =
            announcement.and_then(|word| Some((word.incarnation, word.standing?)))
        else {
            // Legacy and earlier releases do not keep the generation up.
            self.refused.remove(&connection);
            self.has_new_generation |= self.members.remove(&member).is_some();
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
        if is_of_set {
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
