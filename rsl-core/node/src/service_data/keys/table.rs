//! Holds the entries of the idempotency keys, in the order in which they expire.
//!
//! The keys of a batch usually expire at the same time. Their entries lie side by side in *chunks*, and are
//! freed together. So a new key needs no allocation of its own, and no search but that in the [`Index`].

use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::io::{self, Read};
use std::mem::discriminant;
use std::ops::Bound::{Excluded, Included};

use parking_lot::Mutex;

use super::index::{Address, GROUP, Index};
use super::{FirstUse, Hash};
use crate::service_data::SUMMED_ENTRIES;
use crate::service_data::clients::read_bytes;

/// Limits how much a growing chunk moves and leaves unused.
const CHUNK_LEN: u32 = 128;
/// At most this many entries join the `drop_queue` at once. If more expire at the same time, they are a
/// *crowd*, and each further one joins when it comes. That happens while the time of the set stands still.
const MAX_QUEUED_AT_ONCE: u32 = 32 * CHUNK_LEN;
/// An answer of up to this length takes no more room in an entry than a pointer to it.
const SHORT_ANSWER: usize = 22;
/// The memory of an entry without its answer, with its part of the index.
const ENTRY_MEMORY: u64 = 128;
/// After this many shorter answers, a long one counts with about a third of its length.
const RECENT_ANSWERS: u64 = 1024;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) hash: Hash,
    pub(super) first: FirstUse,
    pub(super) answer: Answer,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Lost,
    Short { len: u8, bytes: [u8; SHORT_ANSWER] },
    Long(Box<[u8]>),
}

impl Answer {
    /// Reads a saved answer, whose `length` has preceded it.
    pub(super) fn read(length: u64, from: &mut dyn Read) -> io::Result<Answer> {
        if let Ok(len) = u8::try_from(length)
            && usize::from(len) <= SHORT_ANSWER
        {
            let mut bytes = [0; SHORT_ANSWER];
            from.read_exact(&mut bytes[..len.into()])?;
            return Ok(Answer::Short { len, bytes });
        }
        Ok(read_bytes(length, u64::MAX, from)?.map_or(Answer::Lost, |bytes| Answer::Long(bytes.into())))
    }
}

impl Entry {
    pub(super) fn new(hash: Hash, first: FirstUse, answer: Option<&[u8]>) -> Entry {
        let answer = match answer.map(|answer| (answer, u8::try_from(answer.len()))) {
            None => Answer::Lost,
            Some((answer, Ok(len))) if answer.len() <= SHORT_ANSWER => {
                let mut bytes = [0; SHORT_ANSWER];
                bytes[..answer.len()].copy_from_slice(answer);
                Answer::Short { len, bytes }
            }
            Some((answer, _)) => Answer::Long(answer.into()),
        };
        Entry { hash, first, answer }
    }

    pub(super) fn answer(&self) -> Option<&[u8]> {
        match &self.answer {
            Answer::Lost => None,
            Answer::Short { len, bytes } => Some(&bytes[..usize::from(*len)]),
            Answer::Long(bytes) => Some(bytes),
        }
    }

    /// Reads each field, and so loads the entry into the processor's cache.
    fn prefetch(&self) {
        black_box((self.hash[0], discriminant(&self.first), discriminant(&self.answer)));
    }

    fn answer_len(&self) -> u64 {
        self.answer().map_or(0, |answer| answer.len() as u64)
    }
}

/// When the entries of a chunk expire, and the place of its first entry among all that expire then.
type ChunkId = (u64, u32);

impl Address {
    /// The entry's chunk, and its position there.
    const fn in_chunk(self) -> (ChunkId, usize) {
        let position = self.place % CHUNK_LEN;
        ((self.until, self.place - position), position as usize)
    }
}

fn with_addresses((until, start): ChunkId, chunk: &[Entry]) -> impl Iterator<Item = (Address, &Entry)> {
    chunk.iter().zip(start..).map(move |(entry, place)| (Address { until, place }, entry))
}

#[derive(Debug)]
pub(super) struct Table {
    chunks: BTreeMap<ChunkId, Vec<Entry>>,
    /// `None` in a table that is only loaded and saved.
    index: Option<Index>,
    len: usize,
    answer_bytes: u64,
    /// The expiry, hash and place of entries that have an answer. Answers are dropped in this order. It is
    /// worked out only as far as needed, because most tables never drop one.
    drop_queue: BTreeSet<(u64, Hash, u32)>,
    /// Up to this expiry, `drop_queue` is complete.
    queued_until: Option<u64>,
    /// An expiry, and the memory of the entries up to it. It spares [`Table::live_memory`] a long walk for
    /// each refused key.
    expired: Mutex<Option<(u64, u64)>>,
    /// The length of the longest recent answer. `None` before the first entry.
    pub(super) longest_answer: Option<u64>,
}

impl Default for Table {
    fn default() -> Table {
        Table { index: Some(Index::default()), ..Table::without_index() }
    }
}

impl PartialEq for Table {
    fn eq(&self, other: &Table) -> bool {
        self.len == other.len && self.by_hash().eq(other.by_hash())
    }
}

impl Eq for Table {}

impl Table {
    /// An empty table that needs [`build_index`](Self::build_index) before a search.
    pub(super) const fn without_index() -> Table {
        Table {
            chunks: BTreeMap::new(),
            index: None,
            len: 0,
            answer_bytes: 0,
            drop_queue: BTreeSet::new(),
            queued_until: None,
            expired: Mutex::new(None),
            longest_answer: None,
        }
    }

    pub(super) fn build_index(&mut self, seed: u64) {
        let mut index = Index::new(seed);
        for (address, entry) in self.entries() {
            index.insert(entry.hash, address);
        }
        self.index = Some(index);
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The memory that the table takes.
    pub(super) const fn memory(&self) -> u64 {
        self.len as u64 * ENTRY_MEMORY + self.answer_bytes
    }

    /// The memory that is left when the next new key drops those that have expired at `now`.
    pub(super) fn live_memory(&self, now: u64) -> u64 {
        let expired = &mut *self.expired.lock();
        let (from, counted) = expired.unwrap_or_default();
        // Callers read the clock in any order.
        let now = now.max(from);
        let chunks = self.chunks.range((Excluded((from, u32::MAX)), Included((now, u32::MAX))));
        let more: u64 =
            chunks.flat_map(|(_, chunk)| chunk).map(|entry| ENTRY_MEMORY + entry.answer_len()).sum();
        *expired = Some((now, counted + more));
        self.memory() - counted - more
    }

    fn entries(&self) -> impl Iterator<Item = (Address, &Entry)> {
        self.chunks.iter().flat_map(|(id, chunk)| with_addresses(*id, chunk))
    }

    fn at(&self, address: Address) -> &Entry {
        let (id, position) = address.in_chunk();
        &self.chunks[&id][position]
    }

    /// The entry of a key, and when it expires.
    pub(super) fn get(&self, hash: Hash) -> Option<(u64, &Entry)> {
        let index = self.index.as_ref().expect("a loaded table gets its index before it is searched");
        let address = index.find(hash, |address| self.at(address).hash == hash)?;
        Some((address.until, self.at(address)))
    }

    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = Hash>) {
        if let Some(index) = &self.index {
            index.prefetch(hashes);
        }
    }

    /// All entries in the order of their hashes, each with its expiry.
    pub(super) fn by_hash(&self) -> impl Iterator<Item = (u64, &Entry)> {
        // Half of the hash is copied, so that the sort seldom reads an entry.
        let mut all = Vec::with_capacity(self.len);
        all.extend(self.entries().map(|(address, entry)| (entry.hash[0], address.until, entry)));
        all.sort_unstable_by(|one, other| one.0.cmp(&other.0).then_with(|| one.2.hash.cmp(&other.2.hash)));
        // The entries now come from all over the memory. Their cache misses overlap in a group.
        (0..all.len()).map(move |place| {
            if place % GROUP == 0 {
                all[place..].iter().take(GROUP).for_each(|(_, _, entry)| entry.prefetch());
            }
            let (_, until, entry) = all[place];
            (until, entry)
        })
    }

    /// Adds the entry of a key that the table does not have.
    pub(super) fn insert(&mut self, until: u64, entry: Entry) {
        // Entries are dropped, and lose their answers, only together with an insertion.
        *self.expired.get_mut() = None;
        let earlier = self.longest_answer.unwrap_or_default();
        self.longest_answer = Some(entry.answer_len().max(earlier - earlier.div_ceil(RECENT_ANSWERS)));
        let hash = entry.hash;
        let has_answer = entry.answer().is_some();
        self.len += 1;
        self.answer_bytes += entry.answer_len();
        let place = self.append(until, entry);
        if let Some(index) = &mut self.index {
            index.insert(hash, Address { until, place });
        }
        let is_queued = Some(until) <= self.queued_until;
        if place == MAX_QUEUED_AT_ONCE && !is_queued {
            // The queue is still short now. Later, each of these insertions would miss the cache.
            self.queue_first_entries(until);
        }
        if has_answer && (is_queued || place >= MAX_QUEUED_AT_ONCE) {
            self.drop_queue.insert((until, hash, place));
        }
    }

    /// Whether the entries that expire at `until` are in `drop_queue` while they have an answer.
    fn is_queued(&self, until: u64) -> bool {
        Some(until) <= self.queued_until || self.chunks.contains_key(&(until, MAX_QUEUED_AT_ONCE))
    }

    /// Puts an entry after the others that expire at `until`, and returns its place.
    fn append(&mut self, until: u64, entry: Entry) -> u32 {
        // The last chunk is the usual one, and is found without a search.
        let is_latest = self.chunks.last_key_value().is_some_and(|((last, _), _)| *last <= until);
        let previous = if is_latest {
            self.chunks.iter_mut().next_back()
        } else {
            self.chunks.range_mut(..=(until, u32::MAX)).next_back()
        };
        let Some((&(_, start), chunk)) = previous.filter(|((end, _), _)| *end == until) else {
            self.chunks.insert((until, 0), vec![entry]);
            return 0;
        };
        let place = u32::try_from(start as usize + chunk.len()).expect("no memory holds so many keys");
        if place < start + CHUNK_LEN {
            chunk.push(entry);
        } else {
            // After a full chunk, the next one will probably fill too.
            self.chunks.entry((until, place)).or_insert(Vec::with_capacity(CHUNK_LEN as usize)).push(entry);
        }
        place
    }

    /// Whether at least `count` keys have expired.
    pub(super) fn has_expired(&self, count: usize, now: u64) -> bool {
        let mut expired = 0;
        self.chunks.range(..=(now, u32::MAX)).any(|(_, chunk)| {
            expired += chunk.len();
            expired >= count
        })
    }

    pub(super) fn drop_expired(&mut self, now: u64) {
        let len_before = self.len;
        let mut latest = None;
        while let Some(first) = self.chunks.first_entry().filter(|first| first.key().0 <= now) {
            let ((until, _), chunk) = first.remove_entry();
            latest = Some(until);
            self.len -= chunk.len();
            self.answer_bytes -= chunk.iter().map(Entry::answer_len).sum::<u64>();
        }
        if let (Some(until), Some(index)) = (latest, &mut self.index) {
            index.expire(until, len_before - self.len);
        }
        while self.drop_queue.first().is_some_and(|(until, ..)| *until <= now) {
            self.drop_queue.pop_first();
        }
    }

    /// Drops the answers that expire first, until the rest fit into `limit` bytes. Of those that expire at
    /// the same time, that of the lowest hash goes first.
    pub(super) fn limit_answers(&mut self, limit: u64) {
        while self.answer_bytes > limit {
            let next = self.drop_queue.first().filter(|(until, ..)| Some(*until) <= self.queued_until);
            let Some(&(until, _, place)) = next else {
                self.queue_next_expiry();
                continue;
            };
            self.drop_queue.pop_first();
            let (id, position) = Address { until, place }.in_chunk();
            let entry = &mut self.chunks.get_mut(&id).expect("an expired key is not queued")[position];
            self.answer_bytes -= entry.answer_len();
            entry.answer = Answer::Lost;
        }
    }

    /// Completes `drop_queue` for the next expiry after `queued_until`.
    fn queue_next_expiry(&mut self) {
        let from = self.queued_until.map_or(0, |until| until + 1);
        let (&(until, _), _) = self.chunks.range((from, 0)..).next().expect("an entry has the counted bytes");
        if !self.is_queued(until) {
            self.queue_first_entries(until);
        }
        self.queued_until = Some(until);
    }

    fn queue_first_entries(&mut self, until: u64) {
        let chunks = self.chunks.range((until, 0)..(until, MAX_QUEUED_AT_ONCE));
        let answered = chunks
            .flat_map(|(id, chunk)| with_addresses(*id, chunk))
            .filter(|(_, entry)| entry.answer().is_some())
            .map(|(address, entry)| (until, entry.hash, address.place));
        self.drop_queue.extend(answered);
    }

    pub(super) fn check_invariants(&self) {
        let Some(index) = &self.index else { panic!("the table of a member has its index") };
        index.check_invariants();
        assert!(index.len() == self.len, "each key expires exactly once [V7-62]");
        if let Some((address, entry)) = self.entries().next() {
            let is_due_then = self.get(entry.hash).is_some_and(|(until, _)| until == address.until);
            assert!(is_due_then, "a key expires at the end of its retention [V7-62]");
        }
        if self.len <= SUMMED_ENTRIES {
            assert!(self.entries().count() == self.len, "exactly the stored keys count against the memory");
            let bytes: u64 = self.entries().map(|(_, entry)| entry.answer_len()).sum();
            assert!(self.answer_bytes == bytes, "exactly the stored answers count against the memory");
            let is_queued = |(address, entry): &(Address, &Entry)| {
                entry.answer().is_some() && self.is_queued(address.until)
            };
            let queued = self.entries().filter(is_queued).count();
            assert!(self.drop_queue.len() == queued, "no answer is passed over when answers are dropped");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service_data::KEY_COST;

    fn entry(number: u64) -> Entry {
        Entry::new([number, 0], FirstUse::Command(7.into()), Some(b"yes"))
    }

    /// The other half of `KEY_COST` is for the answers.
    #[test]
    fn an_entry_leaves_room_for_its_cell() {
        assert!(size_of::<Entry>() as u64 + 40 <= KEY_COST / 2, "{}", size_of::<Entry>());
    }

    /// [V7-62]
    #[test]
    fn the_answers_of_a_crowd_are_dropped_in_order_too() {
        let mut table = Table::default();
        let crowd = u64::from(MAX_QUEUED_AT_ONCE) + 100;
        (0..crowd).rev().for_each(|number| table.insert(2, entry(number)));
        table.insert(1, entry(crowd));
        assert_eq!(table.drop_queue.len() as u64, crowd);
        let lost = |table: &Table| -> Vec<u64> {
            table
                .by_hash()
                .filter(|(_, entry)| entry.answer().is_none())
                .map(|(_, entry)| entry.hash[0])
                .collect()
        };
        table.limit_answers(3 * crowd);
        assert_eq!(lost(&table), [crowd]);
        table.limit_answers(3 * (crowd - 200));
        assert_eq!(lost(&table), Vec::from_iter((0..200).chain([crowd])));
    }

    #[test]
    fn a_lasting_key_keeps_no_memory_of_those_around_it() {
        let mut table = Table::default();
        for number in 0..10_000 {
            table.insert(if number % 1000 == 0 { 5000 + number } else { 1 + number / 300 }, entry(number));
        }
        assert!(table.chunks.values().all(|chunk| chunk.capacity() <= CHUNK_LEN as usize));
        table.limit_answers(100);
        table.drop_expired(4999);
        assert_eq!(table.chunks.values().map(Vec::capacity).sum::<usize>(), 10);
        assert_eq!((table.answer_bytes, table.drop_queue.len()), (30, 0));
        table.check_invariants();
    }
}
