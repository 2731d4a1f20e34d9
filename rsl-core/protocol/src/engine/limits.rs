//! The capacities of the tables and queues in the engine and the node.
//!
//! A table that is not listed here needs no limit of its own, because each of its entries ends with its owner: a
//! connection, a member of the configuration, a term or a log file. A full table never drops or locks out what a
//! present member needs.

use std::collections::BTreeMap;

/// The capacities of a replica's tables and queues. They are not configurable: every real replica uses [`Limits::DEFAULT`], and the
/// simulator picks smaller values. No limit affects the replicated state or a format, so the members of a set need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum number of entries for non-members in each table. Entries for members do not count towards the limit.
    pub non_members: usize,
    /// The maximum number of runs (process lifetimes) per member that a primary tracks for forwarding in one term. If a member exceeds the
    /// limit, the primary starts a new term.
    pub forwarding_runs: usize,
    /// The most bytes in a forwarded batch, unless the batch is a single request.
    pub forwarded_bytes: usize,
    /// How many forwarded batches may be on their way to the primary. Further requests wait, and form the next batch.
    pub forwarded_batches: usize,
    /// The most bytes in a vote that requests are batched into [WIRE-89].
    pub batched_bytes: u64,
    /// The maximum number of read rounds that may wait for their read index to be committed. Further reads wait for the next round.
    pub read_rounds: usize,
    /// How many answers may wait for the application's consent. Beyond that the oldest is dropped, like a lost message.
    pub unapproved_answers: usize,
    /// The maximum number of messages that may wait for a log write. The same limit applies separately to writes of small files. Excess
    /// messages are dropped, so that a hanging disk does not fill the memory.
    pub held_messages: usize,
    /// The maximum number of commit times that are kept for decrees that are not applied yet. Four samples are taken per second. While the
    /// table is full, new decrees get the time of the next sample that fits.
    pub lag_samples: usize,
    /// The number of recent decrees whose history hash is kept, even if their log is deleted. For earlier decrees, only samples remain.
    pub history_hashes: usize,
    /// The number of recent commands whose answer checksums are kept, at 16 bytes each. If members diverge at an older command, only a
    /// range of decrees can be reported.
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
        lag_samples: 4096,
        history_hashes: 1024,
        answer_checksums: 1 << 18,
    };

    /// Makes room for `key` in `table` by evicting the non-member with the lowest `worth`. Members are never evicted.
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
        // Several entries may have to go, because a configuration change can turn several members into non-members.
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
