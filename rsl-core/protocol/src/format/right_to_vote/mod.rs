//! The files that record whether a member may vote. `engine/right_to_vote/mod.rs` describes all conditions
//! for voting.

mod identity;
mod past;
mod progress;
mod promise;

use std::collections::BTreeSet;

pub use self::identity::{DirectoryRecord, Identity, IdentityError, Lineage, MemberRecord, Subject};
pub use self::past::Past;
pub use self::progress::{PROGRESS_FILE, Progress, VOUCH_FILE};
pub use self::promise::{Promise, PromiseError};

/// The empty file with which `rsl init` lets a member begin a set from the empty state [V7-69].
pub const FOUNDER_FILE: &str = "founder";

impl DirectoryRecord {
    /// Describes the first invariant that this record breaks, if any. No release writes a record that breaks
    /// an invariant [V7-25].
    #[must_use]
    pub fn broken_invariant(&self) -> Option<&'static str> {
        let members: BTreeSet<_> = self.members.iter().map(|known| known.member).collect();
        let invariants = [
            (members.len() == self.members.len(), "it remembers a member twice"),
            (self.past.list.is_sorted(), "its list is out of order"),
            (self.past.history.is_sorted_by_key(|(decree, _)| *decree), "its hashes are out of order"),
            (self.differs.is_none_or(|(first, last)| first <= last), "its difference ends before it begins"),
            (
                self.is_provisional || self.checkpoint == 0,
                "it is bound to a checkpoint, and is not provisional",
            ),
        ];
        invariants.into_iter().find_map(|(holds, broken)| (!holds).then_some(broken))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::types::{Decree, DirectoryId, MemberId};

    /// [V7-25]
    #[test]
    fn a_file_that_breaks_an_invariant_is_damaged() {
        const KNOWN: MemberRecord =
            MemberRecord { member: MemberId::EMPTY, generation: 1, held: Decree(1), incarnation: 1 };
        let breaks: [fn(&mut DirectoryRecord); 5] = [
            |record| record.members = vec![KNOWN; 2],
            |record| record.past.list = vec![2, 1],
            |record| record.past.history = vec![(Decree(2), 0), (Decree(1), 0)],
            |record| record.differs = Some((Decree(2), Decree(1))),
            |record| record.checkpoint = 1,
        ];
        for change in breaks {
            let directory = DirectoryId::from_bytes([1; 16]).unwrap();
            let mut record: DirectoryRecord =
                Identity::new(directory, MemberId::from_number(1), Ipv4Addr::LOCALHOST, 1, 2).into();
            assert_eq!(record.broken_invariant(), None);
            change(&mut record);
            assert!(
                matches!(DirectoryRecord::decode(&record.encode()), Err(IdentityError::Invariant(_))),
                "{record:?}"
            );
        }
    }
}
