//! Remembers the idempotency keys of recent requests, so that a request that is repeated within its key's
//! retention period is executed only once [V7-62].
//!
//! Given the same log, every release must execute the same requests, so whether [`Keys::find`] finds
//! something must never change. That does not depend on the answers or the fingerprints, which may differ
//! between the builds of a service.

mod index;
mod table;

use std::io::{self, Read, Write};

use byteorder::{LE, ReadBytesExt as _, WriteBytesExt as _};
use rsl_core_protocol::wire::checksum;

pub(crate) use self::index::GROUP as PREFETCHED_KEYS;
use self::table::{Answer, Entry, Table};
use super::clients::write_bytes;
use super::{Fingerprint, Key, NoAnswer, RequestHash, Time};

/// The number of bytes that each idempotency key counts against `Key::memory`. Half of that limit is reserved
/// for the answers.
pub const KEY_COST: u64 = 256;

type Hash = [u64; 2];

impl Key {
    /// Adjusts the idempotency key so that a slow clock cannot make it expire early. `written` is the
    /// request's timestamp, `latest` is the latest plausible time, and `time_of_set` is the time of the set.
    /// The request counts as written at `latest`.
    ///
    /// The table measures retention by the time of the set, which jumps forward when a majority has
    /// correct clocks again. So the retention is extended by the amount that the time of the set may be
    /// behind.
    pub(crate) fn written_at(self, written: Time, latest: Time, time_of_set: Time) -> Key {
        // The time of the set at which the request is expected to be applied, so that its retention begins.
        let start = time_of_set.min(latest).max(written);
        Key {
            retention: self.retention.saturating_add(latest.0.saturating_sub(start.0)),
            turned_back: self.turned_back.saturating_add(start.0 - written.0),
            ..self
        }
    }
}

/// The command of a request with a key. Its fingerprint takes long to compute, and is seldom needed.
#[derive(Clone, Copy)]
pub(crate) struct KeyedCommand<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) fingerprint_of: fn(&[u8]) -> Fingerprint,
}

impl KeyedCommand<'_> {
    fn fingerprint(self) -> Fingerprint {
        (self.fingerprint_of)(self.bytes)
    }

    /// What the table keeps of this command if it is the first under `key`. Beside a request hash, that only
    /// decides about a repeat without one, so the checksum of the bytes is enough.
    pub(crate) fn to_keep(self, key: Key) -> Fingerprint {
        if key.request.is_some() { checksum(self.bytes).into() } else { self.fingerprint() }
    }
}

/// What the table keeps of the first request under a key.
#[derive(Debug, PartialEq, Eq)]
enum FirstUse {
    /// `command` is the checksum of the command's bytes, or its stored fingerprint if a release before 2.0.0
    /// has saved the key.
    Request {
        hash: RequestHash,
        command: u64,
    },
    Command(Fingerprint),
}

impl FirstUse {
    const fn new(request: Option<RequestHash>, command: Fingerprint) -> FirstUse {
        match request {
            Some(hash) => FirstUse::Request { hash, command: command.stored },
            None => FirstUse::Command(command),
        }
    }

    /// Whether a later use of the key is another request. The commands count only if a hash is missing,
    /// because a true retry may have another command, for instance with a new random id.
    fn contradicts(&self, request: Option<RequestHash>, later: KeyedCommand<'_>) -> bool {
        match (self, request) {
            (FirstUse::Request { hash, .. }, Some(later_hash)) => *hash != later_hash,
            (FirstUse::Request { command, .. }, None) => {
                *command != checksum(later.bytes) && *command != later.fingerprint().stored
            }
            (FirstUse::Command(first), _) => first.contradicts(later.fingerprint()),
        }
    }
}

/// [`Keys::load`] or [`Keys::skip`].
pub(super) type ReadKeys = fn(&mut dyn Read, bool) -> io::Result<Keys>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    /// Its times are those of the key table's own clock.
    table: Table,
    /// How many microseconds the key table's clock is ahead of the time of the set. The two differ once an
    /// operator has set the time of the set back.
    ahead: u64,
    /// True once the set has applied a request with an idempotency key. Until then, a checkpoint has no
    /// table of keys.
    is_on: bool,
    /// True once the set has applied a request with a [`RequestHash`]. Until then, the table is saved without
    /// a place for those hashes.
    has_request_hashes: bool,
}

impl Keys {
    /// Makes a loaded table ready for [`find`](Self::find). Clients must not be able to guess `seed`.
    pub(crate) fn build_index(&mut self, seed: u64) {
        self.table.build_index(seed);
    }

    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    pub(crate) const fn has_request_hashes(&self) -> bool {
        self.has_request_hashes
    }

    /// The memory that the table takes.
    pub(crate) const fn memory(&self) -> u64 {
        self.table.memory()
    }

    /// The length of the longest recent answer, if the table has had one.
    pub(crate) const fn longest_answer(&self) -> Option<u64> {
        self.table.longest_answer
    }

    /// Whether the keys that have not expired at `time` take at least `share` bytes.
    pub(crate) fn fills(&self, share: u64, time: Time) -> bool {
        self.table.live_memory(self.clock(time)) >= share
    }

    pub(crate) const fn turned_back(&self) -> u64 {
        self.ahead
    }

    const fn clock(&self, time: Time) -> u64 {
        time.0.saturating_add(self.ahead)
    }

    /// Adjusts the table when the time of the set is moved back by `by` microseconds. Each idempotency key
    /// keeps its remaining lifetime.
    pub(crate) const fn turn_back(&mut self, by: u64) {
        if self.is_on {
            self.ahead = self.ahead.saturating_add(by);
        }
    }

    /// Makes [`find`](Self::find) quicker for the first [`PREFETCHED_KEYS`] of these keys.
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = Key>) {
        self.table.prefetch(keys.map(|key| key.hash));
    }

    /// Returns `None` if the request must be applied, and otherwise its stored answer or an error. `written`
    /// is the request's timestamp, and `time` is the time of its batch.
    pub(crate) fn find(
        &self,
        (key, command): (Key, KeyedCommand<'_>),
        written: Time,
        time: Time,
    ) -> Option<Result<&[u8], NoAnswer>> {
        let now = self.clock(time);
        let written = written.0.saturating_add(key.turned_back);
        if let Some((until, entry)) = self.table.get(key.hash)
            && now < until
        {
            if entry.first.contradicts(key.request, command) {
                return Some(Err(NoAnswer::OtherCommand));
            }
            return Some(entry.answer().ok_or(NoAnswer::Lost));
        }
        // An earlier copy of the request may have been applied, and its key may have expired since.
        if written.saturating_add(key.retention) <= now {
            return Some(Err(NoAnswer::KeyExpired));
        }
        if self.is_full(key, now) {
            return Some(Err(NoAnswer::KeysFull));
        }
        None
    }

    /// Whether one more key would exceed the limit, even after the expired keys are dropped.
    fn is_full(&self, key: Key, now: u64) -> bool {
        let max_keys = usize::try_from(key.memory / KEY_COST).unwrap_or(usize::MAX);
        let excess = (self.table.len() + 1).saturating_sub(max_keys);
        excess > 0 && !self.table.has_expired(excess, now)
    }

    /// Stores the key and the answer of a new request, and drops the expired keys. [`find`](Self::find) must
    /// have returned `None` for the request.
    pub(crate) fn remember(
        &mut self,
        (key, fingerprint): (Key, Fingerprint),
        time: Time,
        answer: Option<&[u8]>,
    ) {
        let now = self.clock(time);
        self.table.drop_expired(now);
        self.is_on = true;
        self.has_request_hashes |= key.request.is_some();

        // Answers may use half of the memory. Beyond that, those that expire first are dropped, but their
        // keys stay.
        let max_answer_bytes = key.memory / 2;
        let answer = answer.filter(|answer| answer.len() as u64 <= max_answer_bytes);
        let entry = Entry::new(key.hash, FirstUse::new(key.request, fingerprint), answer);
        self.table.insert(now.saturating_add(key.retention), entry);
        self.table.limit_answers(max_answer_bytes);
    }

    pub(crate) fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_u64::<LE>(self.ahead)?;
        into.write_u64::<LE>(self.table.len() as u64)?;
        for (until, entry) in self.table.by_hash() {
            let (command, request) = match &entry.first {
                FirstUse::Request { hash, command } => (*command, Some(hash)),
                FirstUse::Command(fingerprint) => (fingerprint.stored, None),
            };
            let numbers = [entry.hash[0], entry.hash[1], until, command];
            into.write_all(numbers.map(u64::to_le_bytes).as_flattened())?;
            write_bytes(entry.answer(), into)?;
            if self.has_request_hashes {
                into.write_u8(request.is_some().into())?;
            }
            if let Some(request) = request {
                into.write_all(request)?;
            }
        }
        Ok(())
    }

    /// Reads a table. Only a member searches it, and calls [`build_index`](Self::build_index) first.
    pub(crate) fn load(from: &mut dyn Read, has_request_hashes: bool) -> io::Result<Keys> {
        let ahead = from.read_u64::<LE>()?;
        let mut table = Table::without_index();
        read_entries(from, has_request_hashes, |until, entry| table.insert(until, entry))?;
        Ok(Keys { table, ahead, is_on: true, has_request_hashes })
    }

    /// Reads and checks a table like [`load`](Self::load), but returns an empty one.
    pub(crate) fn skip(from: &mut dyn Read, has_request_hashes: bool) -> io::Result<Keys> {
        let _ahead = from.read_u64::<LE>()?;
        read_entries(from, has_request_hashes, |_, _| {})?;
        Ok(Keys::default())
    }

    pub(super) fn check_invariants(&self) {
        self.table.check_invariants();
        let is_unused = self.table.len() == 0 && self.ahead == 0;
        assert!(self.is_on || is_unused, "a checkpoint has the keys [V7-62]");
    }
}

/// Reads the entries of a saved table, and gives each to `take` with its expiry.
fn read_entries(
    from: &mut dyn Read,
    has_request_hashes: bool,
    mut take: impl FnMut(u64, Entry),
) -> io::Result<()> {
    let mut previous = None;
    for _ in 0..from.read_u64::<LE>()? {
        let mut numbers = [0; 5];
        from.read_u64_into::<LE>(&mut numbers)?;
        let [first, second, until, fingerprint, length] = numbers;
        let hash = [first, second];
        if previous >= Some(hash) {
            return Err(io::Error::other("the idempotency keys are not in order"));
        }
        previous = Some(hash);
        let answer = Answer::read(length, from)?;
        let has_request = has_request_hashes && from.read_u8()? != 0;
        let request = if has_request { Some(read_request_hash(from)?) } else { None };
        take(until, Entry { hash, first: FirstUse::new(request, fingerprint.into()), answer });
    }
    Ok(())
}

pub(crate) fn read_request_hash(from: &mut dyn Read) -> io::Result<RequestHash> {
    let mut hash = RequestHash::default();
    from.read_exact(&mut hash)?;
    Ok(hash)
}

#[cfg(test)]
mod tests;
