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
}

impl Limits {
    /// The limits of every real replica.
    pub const DEFAULT: Limits = Limits { non_members: 64 };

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
