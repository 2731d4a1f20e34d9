//! Finds the address of an idempotency key's entry by the key's hash.
//!
//! A hash table moves all its cells when it grows or shrinks, and execution waits meanwhile. So the index
//! consists of many small tables, the *shards*.
//!
//! Each access to a large index misses the processor's caches. Such misses overlap if they follow each other
//! closely, so both the searches and the insertions touch the shards in groups.
//!
//! Expiry needs no such access. A cell says when it expires, so it can stay after its entry has gone. It is
//! then *stale*, and searches pass over it. The shards take turns to lose all their stale cells at once.

use std::hash::BuildHasher as _;
use std::hint::black_box;

use foldhash::quality::FixedState;
use hashbrown::HashTable;

use super::Hash;

/// With two million keys, the growth of one shard then takes about 0.1 ms.
const SHARDS: usize = 1024;
/// The number of keys whose accesses overlap.
pub(crate) const GROUP: usize = 32;
/// The index tolerates one stale cell for this many live ones. So in the steady state, a shard has its turn
/// when it has grown by half. Fewer stale cells would save memory, but the live ones would move more often.
const LIVE_PER_STALE: usize = 4;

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

    fn is_live(&self, expired_until: Option<u64>) -> bool {
        Some(self.until) > expired_until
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
    /// The cells up to this expiry are stale.
    expired_until: Option<u64>,
    live: usize,
    stale: usize,
    /// The shard that is the next to lose its stale cells.
    turn: usize,
}

impl Index {
    pub(super) fn new(seed: u64) -> Index {
        Index { seed, ..Index::default() }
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
        let is_wanted =
            |cell: &Cell| cell.tag == tag && cell.is_live(self.expired_until) && has_hash(cell.address());
        let among_newest = self.newest.iter().map(|(_, cell)| cell).find(|cell| is_wanted(cell));
        among_newest.or_else(|| self.shards.get(shard)?.find(table_hash(tag), is_wanted)).map(Cell::address)
    }

    pub(super) fn insert(&mut self, hash: Hash, Address { until, place }: Address) {
        if Some(until) <= self.expired_until {
            // The cell would count as stale. Only a key without any retention can expire so early.
            self.sweep_down_to(0);
            self.expired_until = None;
        }
        self.live += 1;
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

    /// Forgets the keys that expire up to `until`. There are `count` of them.
    pub(super) fn expire(&mut self, until: u64, count: usize) {
        self.expired_until = Some(until);
        self.live -= count;
        self.stale += count;
        // With fewer stale cells than shards, most turns would find none.
        self.sweep_down_to(SHARDS.max(self.live / LIVE_PER_STALE));
    }

    /// Gives the shards their turns until at most `tolerated` cells are stale.
    fn sweep_down_to(&mut self, tolerated: usize) {
        for _ in 0..SHARDS {
            if self.stale <= tolerated {
                return;
            }
            self.move_newest_to_shards();
            self.stale -= sweep(&mut self.shards[self.turn], self.expired_until);
            self.turn = (self.turn + 1) % SHARDS;
        }
        assert!(self.stale <= tolerated, "each stale cell is in a shard");
    }

    /// The number of keys.
    pub(super) const fn len(&self) -> usize {
        self.live
    }

    pub(super) fn check_invariants(&self) {
        let cells = self.shards.iter().map(HashTable::len).sum::<usize>() + self.newest.len();
        assert!(cells == self.live + self.stale, "each cell is counted as live or as stale");
        assert!(self.stale <= SHARDS.max(self.live / LIVE_PER_STALE), "stale cells keep their limit");
    }
}

/// Removes the stale cells of a shard, and returns their number. The live ones move to a new table, which has
/// room until the next turn. Removal in place would leave marks that make the table grow.
fn sweep(shard: &mut HashTable<Cell>, expired_until: Option<u64>) -> usize {
    let live = shard.iter().filter(|cell| cell.is_live(expired_until)).count();
    let stale = shard.len() - live;
    if stale > 0 {
        let old = std::mem::replace(shard, HashTable::with_capacity(live + 2 * live / LIVE_PER_STALE));
        for cell in old.into_iter().filter(|cell| cell.is_live(expired_until)) {
            shard.insert_unique(cell.table_hash(), cell, Cell::table_hash);
        }
    }
    stale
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

    fn bytes(index: &Index) -> usize {
        index.shards.iter().map(HashTable::allocation_size).sum()
    }

    #[test]
    fn no_shard_is_large_and_their_memory_comes_back() {
        let mut index = Index::new(1);
        let address = |place| Address { until: if place < 500 { 2 } else { 1 }, place };
        (0..50_000).for_each(|place| index.insert([place.into(), 0], address(place)));
        assert!(largest_shard(&index) < 120);
        let full = bytes(&index);
        index.expire(1, 49_500);
        assert!(bytes(&index) < full / 5, "{} of {full}", bytes(&index));
        for place in 0..50_000 {
            assert_eq!(index.find([place.into(), 0], |_| true), (place < 500).then(|| address(place)));
        }
    }

    #[test]
    fn stale_cells_do_not_pile_up_while_keys_expire_as_fast_as_they_come() {
        const BATCHES: u64 = 50;
        for batch_len in [700, 1000] {
            let mut index = Index::new(1);
            for until in 0..5 * BATCHES {
                if let Some(oldest) = until.checked_sub(BATCHES) {
                    index.expire(oldest, batch_len as usize);
                    assert!(bytes(&index) < 48 * index.len(), "{} for {}", bytes(&index), index.len());
                }
                (0..batch_len)
                    .for_each(|place| index.insert([place.into(), until], Address { until, place }));
                index.check_invariants();
            }
        }
    }
}
