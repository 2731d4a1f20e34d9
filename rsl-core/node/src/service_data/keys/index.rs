//! Finds the address of an idempotency key's entry by the key's hash.
//!
//! A hash table moves all its cells when it grows or shrinks, and execution waits meanwhile. So the index
//! consists of many small tables, the *shards*.
//!
//! Each access to a large index misses the processor's caches. Such misses overlap if they follow each other
//! closely, so both the searches and the insertions touch the shards in groups.

use std::hash::BuildHasher as _;
use std::hint::black_box;

use foldhash::quality::FixedState;
use hashbrown::HashTable;

use super::Hash;

/// With two million keys, the growth of one shard then takes about 0.1 ms.
const SHARDS: usize = 1024;
/// The number of keys whose accesses overlap.
pub(crate) const GROUP: usize = 32;
/// A shard shrinks when it has more than this many buckets for each cell.
const MAX_BUCKETS_PER_CELL: usize = 8;

/// Where an entry is: the `place` among all entries that expire at `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) until: u64,
    pub(super) place: u32,
}

/// An `Address` and a part of the seeded hash, so that a shard moves its cells without reading the entries.
#[derive(Clone, Copy, Debug)]
struct Cell {
    until: u64,
    place: u32,
    tag: u32,
}

impl Cell {
    const fn address(&self) -> Address {
        Address { until: self.until, place: self.place }
    }

    fn table_hash(&self) -> u64 {
        table_hash(self.tag)
    }
}

/// A `HashTable` uses the lowest and the highest bits of a hash.
fn table_hash(tag: u32) -> u64 {
    u64::from(tag) << 32 | u64::from(tag)
}

/// The shard for a random number. The first shard gets twice as many keys as the last one. Equal shards would
/// all grow within a few batches.
fn shard_of(random: u16) -> usize {
    // For x from 0 to 1, the slope of (2x + x^2) / 3 doubles.
    let x = usize::from(random);
    ((2 * x + ((x * x) >> 16)) / 3 * SHARDS) >> 16
}

#[derive(Debug, Default)]
pub(super) struct Index {
    /// Clients choose the keys. Without the seed, they could search for keys that pile up in one place. No
    /// result depends on it, so each member has its own.
    seed: u64,
    /// Empty until the first key comes.
    shards: Vec<HashTable<Cell>>,
    /// Fewer than `GROUP` new cells, each with the shard that it has not joined yet.
    newest: Vec<(usize, Cell)>,
}

impl Index {
    pub(super) const fn new(seed: u64) -> Index {
        Index { seed, shards: Vec::new(), newest: Vec::new() }
    }

    /// The shard and the tag of a key.
    fn locate(&self, hash: Hash) -> (usize, u32) {
        let whole = u128::from(hash[0]) << 64 | u128::from(hash[1]);
        let [low, high, _, _, tag @ ..] = FixedState::with_seed(self.seed).hash_one(whole).to_le_bytes();
        (shard_of(u16::from_le_bytes([low, high])), u32::from_le_bytes(tag))
    }

    /// Loads the memory that the searches for the first `GROUP` of these keys will read.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = Hash>) {
        let mut places = [None; GROUP];
        for (place, hash) in places.iter_mut().zip(hashes) {
            let (shard, tag) = self.locate(hash);
            *place = self.shards.get(shard).map(|shard| (shard, tag));
        }
        for (shard, tag) in places.into_iter().flatten() {
            black_box(shard.find(table_hash(tag), |cell| cell.tag == tag));
        }
    }

    /// The address of the key with this hash. `has_hash` says whether the entry at an address is that key's.
    pub(super) fn find(&self, hash: Hash, has_hash: impl Fn(Address) -> bool) -> Option<Address> {
        let (shard, tag) = self.locate(hash);
        let is_wanted = |cell: &Cell| cell.tag == tag && has_hash(cell.address());
        let among_newest = self.newest.iter().map(|(_, cell)| cell).find(|cell| is_wanted(cell));
        among_newest.or_else(|| self.shards.get(shard)?.find(table_hash(tag), is_wanted)).map(Cell::address)
    }

    pub(super) fn insert(&mut self, hash: Hash, Address { until, place }: Address) {
        let (shard, tag) = self.locate(hash);
        self.newest.push((shard, Cell { until, place, tag }));
        if self.newest.len() == GROUP {
            self.move_newest_to_shards();
        }
    }

    fn move_newest_to_shards(&mut self) {
        self.shards.resize_with(SHARDS, HashTable::new);
        for (shard, cell) in self.newest.drain(..) {
            self.shards[shard].insert_unique(cell.table_hash(), cell, Cell::table_hash);
        }
    }

    pub(super) fn remove(&mut self, hash: Hash, address: Address) {
        self.move_newest_to_shards();
        let (shard, tag) = self.locate(hash);
        let shard = &mut self.shards[shard];
        let cell = shard.find_entry(table_hash(tag), |cell| cell.address() == address);
        cell.expect("each entry has a cell").remove();
        if shard.num_buckets() > MAX_BUCKETS_PER_CELL * (shard.len() + 1) {
            shard.shrink_to(2 * shard.len(), Cell::table_hash);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(HashTable::len).sum::<usize>() + self.newest.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn address(place: u32) -> Address {
        Address { until: 1, place }
    }

    fn largest_shard(index: &Index) -> usize {
        index.shards.iter().map(HashTable::len).max().unwrap()
    }

    #[test]
    fn keys_that_pile_up_under_one_seed_spread_under_another() {
        let mut indexes = [1, 2].map(Index::new);
        let hashes = (0..).map(|number| [number, 0]).filter(|hash| Index::new(1).locate(*hash).0 == 0);
        for (place, hash) in (0..200).zip(hashes) {
            indexes.iter_mut().for_each(|index| index.insert(hash, address(place)));
        }
        indexes.iter_mut().for_each(Index::move_newest_to_shards);
        let [known_seed, other_seed] = indexes.each_ref().map(largest_shard);
        assert_eq!(known_seed, 200);
        assert!(other_seed < 10, "{other_seed}");
    }

    /// Execution waits while a shard grows.
    #[test]
    fn the_shards_grow_at_different_times() {
        let mut index = Index::new(1);
        let buckets = |index: &Index| Vec::from_iter(index.shards.iter().map(HashTable::num_buckets));
        let mut most_grown = 0;
        for batch in 0..125 {
            let before = buckets(&index);
            (batch * 4000..(batch + 1) * 4000)
                .for_each(|place| index.insert([place.into(), 0], address(place)));
            if batch >= 60 {
                let grown = before.iter().zip(buckets(&index)).filter(|(before, now)| *before != now);
                most_grown = most_grown.max(grown.count());
            }
        }
        // Of equal shards, about 80 would grow in one batch.
        assert!(most_grown < 45, "{most_grown}");
    }

    #[test]
    fn no_shard_is_large_and_their_memory_comes_back() {
        let mut index = Index::new(1);
        let bytes = |index: &Index| index.shards.iter().map(HashTable::allocation_size).sum::<usize>();
        (0..50_000).for_each(|place| index.insert([place.into(), 0], address(place)));
        assert!(largest_shard(&index) < 120);
        let full = bytes(&index);
        (500..50_000).for_each(|place| index.remove([place.into(), 0], address(place)));
        assert!(bytes(&index) < full / 5, "{} of {full}", bytes(&index));
        for place in 0..500 {
            assert_eq!(index.find([place.into(), 0], |_| true), Some(address(place)));
        }
    }
}
