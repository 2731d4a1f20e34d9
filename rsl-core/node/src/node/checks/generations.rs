//! What the members remember of each other's directories [V7-46].
//!
//! A directory cannot tell that it is outdated: that its member has since voted from another directory, or that it is an old copy. The
//! other members can. Each directory takes a higher generation when it gets the right to vote, and reports how far its log reaches. The
//! others refuse a member that returns with a lower generation or a shorter log, and tell it why. It then catches up before it votes.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::{Caller, Consensus};
use crate::format::{DirectoryRecord, MemberRecord};
use crate::types::{Decree, DirectoryId, MemberId};
use crate::wire::{Reminder, Standing};

/// An upper bound for generations, above any real decree. It keeps a peer's value from overflowing the next generation.
const MAX_GENERATION: u64 = 1 << 62;

#[derive(Debug)]
pub(crate) struct Generations {
    /// This directory's generation, and the highest generation and decree that another member remembers of this member.
    own: u64,
    remembered: Option<(u64, Decree)>,
    /// The newest decree that the directory knew of at the start. `u64::MAX` once it has lost or regained the right to vote.
    began_with: Decree,
    is_in_doubt: bool,
    /// The other members of the configuration, and what is known of them.
    peers: BTreeSet<MemberId>,
    members: BTreeMap<MemberId, MemberRecord>,
    /// For each member, the directory that has had its remembered generation in this run.
    directories: BTreeMap<MemberId, DirectoryId>,
    /// What still has to be written to the identity file: a new generation, or only the progress of a member.
    has_new_generation: bool,
    has_progress: bool,
}

impl Generations {
    pub(crate) fn new(record: &DirectoryRecord, core: &impl Consensus) -> Generations {
        Generations {
            own: record.generation,
            remembered: None,
            began_with: core.accepted().max(core.has_held()),
            is_in_doubt: core.must_relearn(),
            peers: BTreeSet::new(),
            members: record.members.iter().map(|known| (known.member, *known)).collect(),
            directories: BTreeMap::new(),
            has_new_generation: false,
            has_progress: false,
        }
    }

    pub(crate) const fn own(&self) -> u64 {
        self.own
    }

    pub(crate) const fn standing(&self) -> Standing {
        if self.is_in_doubt {
            Standing::InDoubt
        } else {
            Standing::Sound { generation: self.own, began_with: self.began_with }
        }
    }

    /// Updates the standing when the engine loses or regains the right to vote. Returns whether the standing has changed.
    pub(crate) fn follow(&mut self, core: &impl Consensus) -> bool {
        if core.must_relearn() == self.is_in_doubt {
            return false;
        }
        (self.is_in_doubt, self.began_with) = (!self.is_in_doubt, Decree(u64::MAX));
        // The newest decree exceeds any earlier generation that no member has reported. A founder has no earlier generation to exceed.
        if !self.is_in_doubt && (core.accepted() > Decree::ZERO || self.remembered.is_some()) {
            self.own = self
                .own
                .max(core.accepted().0)
                .max(self.remembered.unwrap_or_default().0)
                .min(MAX_GENERATION)
                + 1;
        }
        true
    }

    /// Records what another member remembers of this member. Returns whether that reveals a loss that this directory did not know of.
    pub(crate) fn is_outdated_by(&mut self, reminder: &Reminder) -> bool {
        let told = (reminder.generation, reminder.held);
        let is_news = self.remembered < Some(told);
        self.remembered = self.remembered.max(Some(told));
        is_news && (self.own, self.began_with) < told
    }

    pub(crate) fn enter(&mut self, peers: BTreeSet<MemberId>) {
        self.members.retain(|member, _| peers.contains(member));
        self.directories.retain(|member, _| peers.contains(member));
        self.peers = peers;
    }

    /// The generation and the decree that the caller's directory must have at least. A second directory of the same member needs the next
    /// generation, unless the first has generation 0: that is a founder, which may only have lost its identity file.
    pub(crate) fn demand(&self, caller: &Caller) -> Option<(u64, Decree)> {
        let known = self.members.get(&caller.member)?;
        let is_second = self.directories.get(&caller.member).is_some_and(|first| *first != caller.directory);
        Some((known.generation + u64::from(is_second && known.generation > 0), known.held))
    }

    /// Whether the caller has started with a lower generation or a shorter log than is remembered of its member.
    pub(crate) fn is_old(&self, caller: &Caller) -> bool {
        let Some(Standing::Sound { generation, began_with }) = caller.standing else { return false };
        self.members.get(&caller.member).is_some_and(|known| known.incarnation != caller.incarnation)
            && self.demand(caller) > Some((generation, began_with))
    }

    /// Records the caller's generation, and a committed decree that its log holds. The caller must have passed the check at its member's
    /// address: a copy of the directory that runs elsewhere must not raise these values.
    pub(crate) fn remember(&mut self, caller: &Caller, held: Decree) {
        let Some(Standing::Sound { generation, .. }) = caller.standing else { return };
        let Caller { member, incarnation, .. } = *caller;
        let known = self.members.get(&member).map(|known| (known.generation, known.held));
        if !self.peers.contains(&member) || generation > MAX_GENERATION {
            return;
        }
        self.directories.insert(member, caller.directory);
        if known < Some((generation, held)) {
            self.has_new_generation |= generation > known.map_or(0, |(generation, _)| generation);
            self.has_progress |= held > Decree::ZERO;
            self.members.insert(member, MemberRecord { member, generation, held, incarnation });
        }
    }

    /// Forgets a member that runs the legacy library or an early release, because those do not maintain the generation.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.has_new_generation |= self.members.remove(&member).is_some();
    }

    /// Whether the identity file lacks a new generation or, with `counts_progress`, the progress of a member.
    pub(crate) const fn is_unwritten(&self, counts_progress: bool) -> bool {
        self.has_new_generation || (self.has_progress && counts_progress)
    }

    pub(crate) const fn note_unwritten(&mut self) {
        self.has_new_generation = true;
    }

    pub(crate) fn write_into(&mut self, record: &mut DirectoryRecord) {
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
    use crate::wire::Announcement;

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
            directories: BTreeMap::new(),
            has_new_generation: false,
            has_progress: false,
        }
    }

    fn process(incarnation: u64, directory: u8, generation: u64) -> Caller {
        let directory = DirectoryId::from_bytes([directory; 16]).unwrap();
        let mut word = Announcement::new(incarnation, directory, Ipv4Addr::LOCALHOST, 1, 2);
        word.standing = Some(Standing::Sound { generation, began_with: Decree(1) });
        Caller::of(member(), &word)
    }

    /// [V7-46]
    #[test]
    fn a_lower_generation_is_old_and_so_is_a_second_directory_of_the_same() {
        let mut own = generations(false);
        own.remember(&process(1, 1, 7), Decree(1));
        let is_old =
            [(1, 6), (1, 7), (2, 7), (2, 8)].map(|(id, generation)| own.is_old(&process(2, id, generation)));
        assert_eq!(is_old, [true, false, true, false]);
        own.remember(&process(1, 1, 7), Decree(2));
        assert!(own.is_old(&process(2, 1, 7)) && !own.is_old(&process(1, 1, 7)));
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
