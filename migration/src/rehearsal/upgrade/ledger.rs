//! Checks that a decided decree has the same value in every replica's log, and never changes.

use std::collections::BTreeMap;

use rsl_core::types::{Decree, MemberSet};
use rsl_core_protocol::format;
use rsl_core_protocol::wire::{Checksum, Vote};
use rsl_tool::tool::inspect::checkpoint::CheckpointView;
use rsl_tool::tool::inspect::log::{Body, Entry, Found};
use rsl_tool::tool::inspect::survey::Show;

/// Maps each decree in one directory to the hash of its last vote's value.
#[derive(Debug, Default)]
pub(super) struct Votes(BTreeMap<u64, u64>);

impl Votes {
    /// Keeps only the decrees that a restart would execute, because the directory shows those as
    /// decided.
    pub(super) fn keep_decided(&mut self, after: u64, through: u64) {
        self.0.retain(|decree, _| (after + 1..=through).contains(decree));
    }

    #[cfg(test)]
    pub(super) fn of(votes: &[(u64, u64)]) -> Votes {
        Votes(votes.iter().copied().collect())
    }
}

/// Collects the votes while a directory is surveyed, and ignores all else.
impl Show for Votes {
    fn log(&mut self, _: &str, _: u64) -> std::io::Result<()> {
        Ok(())
    }
    fn entry(&mut self, entry: &Entry) -> std::io::Result<()> {
        if let Found::Record(record) = &entry.found
            && let Body::Decoded(format::Record::Vote(vote)) = &record.body
        {
            let Decree(decree) = vote.decree();
            self.0.insert(decree, value_hash(vote));
        }
        Ok(())
    }
    fn log_end(&mut self) -> std::io::Result<()> {
        Ok(())
    }
    fn checkpoint(&mut self, _: &str, _: &CheckpointView) -> std::io::Result<()> {
        Ok(())
    }
    fn defunct(&mut self, _: &str, _: &[u8], _: u32) -> std::io::Result<()> {
        Ok(())
    }
    fn temp(&mut self, _: &str, _: &[String]) -> std::io::Result<()> {
        Ok(())
    }
}

/// Hashes a vote's value, that is, its requests or members. The ballot and version do not affect
/// the hash.
fn value_hash(vote: &Vote) -> u64 {
    let mut sum = Checksum::new();
    if let Some(set) = vote.reconfiguration() {
        hash_members(&mut sum, set);
    }
    for request in vote.requests() {
        sum.update(&(request.len() as u64).to_le_bytes());
        sum.update(&request);
    }
    sum.value()
}

fn hash_members(sum: &mut Checksum, set: &MemberSet) {
    for node in &set.nodes {
        sum.update(node.id.to_string().as_bytes());
        sum.update(&node.ip.octets());
        sum.update(&node.rsl_port.to_le_bytes());
    }
    sum.update(&set.cookie);
}

/// The value of a decree, as the first directory that had it shows it.
#[derive(Debug)]
struct Decided {
    hash: u64,
    replica: String,
}

/// The decided values seen so far in all directories.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Keyed by decree.
    decided: BTreeMap<u64, Decided>,
    /// The last executed decree of each replica, by index, as of its latest examination.
    reached: BTreeMap<usize, u64>,
}

impl Ledger {
    /// The number of decrees known to be decided.
    pub(super) fn len(&self) -> usize {
        self.decided.len()
    }

    /// Forgets a replica's progress after its files were deliberately removed or damaged, because
    /// they may now end earlier.
    pub(super) fn forget(&mut self, index: usize) {
        self.reached.remove(&index);
    }

    /// Compares a directory with everything seen before, and returns the contradictions.
    pub(super) fn add(&mut self, index: usize, name: &str, votes: Votes, executed: u64) -> Vec<String> {
        let mut problems = Vec::new();
        let before = self.reached.insert(index, executed).unwrap_or_default();
        if executed < before {
            problems.push(format!("it ends at decided decree {executed}, and ended at {before} earlier"));
        }
        for (decree, hash) in votes.0 {
            let first =
                self.decided.entry(decree).or_insert_with(|| Decided { hash, replica: name.to_owned() });
            if first.hash != hash {
                problems
                    .push(format!("decree {decree} has another value in the directory of {}", first.replica));
                break;
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A decided decree has the same value in every directory, before and after a swap [PROTO-10].
    #[test]
    fn a_decided_decree_never_changes() {
        let mut ledger = Ledger::default();
        assert!(ledger.add(0, "101", Votes::of(&[(2, 7), (3, 8)]), 3).is_empty());
        assert!(ledger.add(1, "102", Votes::of(&[(3, 8), (4, 9)]), 4).is_empty());
        let changed = ledger.add(0, "101", Votes::of(&[(3, 8), (4, 1)]), 4);
        assert!(
            changed.len() == 1 && changed[0].contains("decree 4") && changed[0].contains("102"),
            "{changed:?}"
        );
        let shorter = ledger.add(1, "102", Votes::of(&[(3, 8)]), 3);
        assert!(shorter.len() == 1 && shorter[0].contains("ended at 4 earlier"), "{shorter:?}");
        ledger.forget(1);
        assert!(ledger.add(1, "102", Votes::default(), 0).is_empty());
        assert_eq!(ledger.len(), 3);
    }

    #[test]
    fn only_what_a_restart_executes_counts_as_decided() {
        let mut votes = Votes::of(&[(1, 1), (2, 2), (3, 3), (4, 4)]);
        votes.keep_decided(1, 3);
        assert_eq!(votes.0.into_keys().collect::<Vec<_>>(), [2, 3]);
    }
}
