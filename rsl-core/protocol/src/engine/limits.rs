//! The capacities of the tables and queues in the engine and the node.
//!
//! Tables that are not listed here need no limit. Each of their entries belongs to a connection, a member, a
//! term or a log file, and is removed with it. A full table never evicts or rejects an entry that a current
//! member needs.

use std::collections::BTreeMap;

/// The capacities of a replica's tables and queues. They are not configurable: every real replica uses
/// [`Limits::DEFAULT`], and the simulator picks smaller values. No limit affects the replicated state or a
/// format, so the members of a set need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum number of entries for non-members in each table. Entries for members do not count towards
    /// the limit.
    pub non_members: usize,
    /// A primary tracks forwarded requests separately for each start of a member's process. This is the
    /// maximum number of starts that it tracks per member in one term. If a member exceeds the limit, the
    /// primary starts a new term.
    pub forwarding_runs: usize,
    /// The maximum size in bytes of a batch of requests that is forwarded to the primary. A batch with only
    /// one request may be larger.
    pub forwarded_bytes: usize,
    /// How many forwarded batches may be on their way to the primary. Further requests wait, and form the
    /// next batch.
    pub forwarded_batches: usize,
    /// The size limit, in bytes, for batching requests into one vote [WIRE-89].
    pub batched_bytes: u64,
    /// The same in a set with a witness, which holds several votes in its small memory [V7-72].
    pub batched_bytes_for_witness: u64,
    /// The size, in bytes, from which a checkpoint is worth the search for its nearest source [XFER-61].
    pub far_copy_bytes: u64,
    /// The maximum number of batches of reads that may wait for their read index to be committed. Further
    /// reads wait for the next batch.
    pub read_rounds: usize,
    /// The maximum number of acknowledgements and promises that may await the application's approval. Beyond
    /// that, the oldest is dropped, like a lost message.
    pub unapproved_answers: usize,
    /// The maximum number of messages that may wait for a log write. The same limit applies separately to the
    /// messages that wait for a write of a small metadata file. Excess messages are dropped, so that a
    /// hanging disk does not fill the memory.
    pub held_messages: usize,
    /// The maximum number of samples that record when the decrees that await execution were committed. Four
    /// samples are taken per second. While the table is full, no sample is added, and new decrees count as
    /// committed at the time of the next sample.
    pub lag_samples: usize,
    /// The number of recent decrees for which the hash of the executed requests is kept, even after their log
    /// file is deleted. For earlier decrees, only a sample of the hashes is kept.
    pub history_hashes: usize,
    /// The number of recent commands for which a checksum of the application's answer is kept, at 16 bytes
    /// each. If members diverge at an older command, the report can name only a range of decrees.
    pub answer_checksums: usize,
}

impl Limits {
    /// The limits that every production replica uses.
    pub const DEFAULT: Limits = Limits {
        non_members: 64,
        forwarding_runs: 1024,
        forwarded_bytes: 1 << 20,
        forwarded_batches: 4,
        batched_bytes: 10 << 20,
        batched_bytes_for_witness: 1 << 20,
        far_copy_bytes: 1 << 20,
        read_rounds: 64,
        unapproved_answers: 64,
        held_messages: 4096,
        lag_samples: 4096,
        history_hashes: 1024,
        answer_checksums: 1 << 18,
    };

    /// Makes room for `key` in `table` by evicting the non-member with the lowest `worth`. Members are never
    /// evicted.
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
        // Several entries may have to go, because a configuration change can turn several members into
        // non-members.
        while table.len() >= self.non_members {
            let non_members = table.iter().filter(|(key, _)| !is_member(**key));
            if non_members.clone().count() < self.non_members {
                return;
            }
            let Some((&evicted, _)) = non_members.min_by_key(|(_, entry)| worth(entry)) else { return };
            table.remove(&evicted);
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::DEFAULT
    }
}
