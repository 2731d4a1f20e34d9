//! The capacities of the tables and queues in the engine and the node.
//!
//! A table without an entry here has no limit of its own, because each entry ends with its owner: a connection, a member of the
//! configuration, a term or a log file. A full table never drops or locks out what a present member needs.

use std::collections::BTreeMap;

/// How much a replica remembers. These are no settings: every replica ships with [`Limits::DEFAULT`], and the simulator draws
/// smaller ones. None of them shapes the replicated state or a format, so the members of a set need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The entries that one table has for replicas outside the configuration. Members have their places besides.
    pub non_members: usize,
    /// The runs of one member whose forwarded batches a primary tells apart in one term. A further run makes it begin a new term.
    pub forwarding_runs: usize,
    /// The bytes of a forwarded batch, unless it is one request.
    pub forwarded_bytes: usize,
    /// The forwarded batches that may be on their way. Further requests gather meanwhile.
    pub forwarded_batches: usize,
    /// The bytes of a vote that requests are batched into [WIRE-89].
    pub batched_bytes: u64,
    /// The rounds of consistent reads whose decree has not passed yet. Further reads wait for the next round.
    pub read_rounds: usize,
    /// The answers that wait for the application's consent. Beyond that the oldest is dropped, like a lost message.
    pub unapproved_answers: usize,
    /// The messages that wait for the log, and those that wait for a small file. More are dropped like lost messages, so that a
    /// hanging disk does not fill the memory.
    pub held_messages: usize,
    /// The times at which unexecuted decrees were chosen, four for each second. Later decrees get the time of the next free mark.
    pub lag_marks: usize,
    /// The newest decrees whose hash of the history is kept even if their log is deleted. Of earlier ones only samples remain.
    pub history_hashes: usize,
    /// The newest commands whose answers are told apart, in 16 bytes each. An earlier difference is narrowed to a range of decrees.
    pub answer_checksums: usize,
}

impl Limits {
    /// The limits of every real replica.
    pub const DEFAULT: Limits = Limits {
        non_members: 64,
        forwarding_runs: 1024,
        forwarded_bytes: 1 << 20,
        forwarded_batches: 4,
        batched_bytes: 10 << 20,
        read_rounds: 64,
        unapproved_answers: 64,
        held_messages: 4096,
        lag_marks: 4096,
        history_hashes: 1024,
        answer_checksums: 1 << 18,
    };

    /// Makes room for `key` in a table. Drops the entry of a non-member with the lowest `worth`, and never one of a member.
    pub fn make_room<K: Copy + Ord, V, W: Ord>(
        &self,
        table: &mut BTreeMap<K, V>,
        key: K,
        is_member: impl Fn(K) -> bool,
        worth: impl Fn(&V) -> W,
    ) {
        if is_member(key) || table.contains_key(&key) {
            return;
        }
        // A change of the members can turn several entries into those of non-members.
        while table.len() >= self.non_members {
            let others = table.iter().filter(|(key, _)| !is_member(**key));
            let is_full = others.clone().count() >= self.non_members;
            let least = others.min_by_key(|(_, entry)| worth(entry)).map(|(key, _)| *key);
            let Some(least) = least.filter(|_| is_full) else { return };
            table.remove(&least);
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::DEFAULT
    }
}
