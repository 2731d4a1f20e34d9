//! Remembers the idempotency keys of recent requests, so that a request that is repeated within its key's
//! retention period is executed only once [V7-62].
//!
//! Given the same log, every release must execute the same requests, so [`Keys::find`] must never change. Its
//! decision does not depend on the answers, whose bytes may differ between the builds of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

use byteorder::{LE, ReadBytesExt as _, WriteBytesExt as _};

use super::SUMMED_ENTRIES;
use super::clients::{read_bytes, write_bytes};
use super::{Fingerprint, Key, NoAnswer, RequestHash, Time};

/// The number of bytes that each idempotency key counts against `Key::memory`. Half of that limit is reserved
/// for the answers.
pub const KEY_COST: u64 = 256;

type Hash = [u64; 2];
/// An idempotency key's expiry time, by the key table's own clock, followed by the key's hash.
type Expiry = (u64, Hash);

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

/// What the table keeps of the first request under a key.
#[derive(Debug, PartialEq, Eq)]
struct FirstUse {
    /// When the key expires.
    until: u64,
    command: Fingerprint,
    /// It is boxed, so that the keys without one take less memory.
    request: Option<Box<RequestHash>>,
}

impl FirstUse {
    /// Whether a later use of the key is another request. The commands count only if a hash is missing,
    /// because a true retry may have another command, for instance with a new random id.
    fn contradicts(&self, request: Option<RequestHash>, command: Fingerprint) -> bool {
        match (self.request.as_deref(), request) {
            (Some(first), Some(later)) => *first != later,
            _ => self.command.contradicts(command),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    known: BTreeMap<Hash, FirstUse>,
    /// The keys that have a stored answer, ordered by expiry. All other keys of `known` are in `unanswered`.
    answered: BTreeMap<Expiry, Box<[u8]>>,
    unanswered: BTreeSet<Expiry>,
    answer_bytes: u64,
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
    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    pub(crate) const fn has_request_hashes(&self) -> bool {
        self.has_request_hashes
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

    /// Returns `None` if the request must be applied, and otherwise its stored answer or an error. `written`
    /// is the request's timestamp, and `time` is the time of its batch.
    pub(crate) fn find(
        &self,
        (key, fingerprint): (Key, Fingerprint),
        written: Time,
        time: Time,
    ) -> Option<Result<&[u8], NoAnswer>> {
        let now = self.clock(time);
        let written = written.0.saturating_add(key.turned_back);
        if let Some(first) = self.known.get(&key.hash)
            && now < first.until
        {
            if first.contradicts(key.request, fingerprint) {
                return Some(Err(NoAnswer::OtherCommand));
            }
            let answer = self.answered.get(&(first.until, key.hash));
            return Some(answer.map(|answer| &**answer).ok_or(NoAnswer::Lost));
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
        let excess = (self.known.len() + 1).saturating_sub(max_keys);
        if excess == 0 {
            return false;
        }
        // Count the expired keys, but no more than are needed to make room.
        let until_now = ..=(now, [u64::MAX; 2]);
        let expired =
            self.answered.range(until_now).map(|(expiry, _)| expiry).chain(self.unanswered.range(until_now));
        expired.take(excess).count() < excess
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
        self.drop_expired(now);

        // Answers may use half of the memory. Beyond that, those that expire first are dropped, but their
        // keys stay.
        let max_answer_bytes = key.memory / 2;
        let answer = answer.filter(|answer| answer.len() as u64 <= max_answer_bytes).map(Box::from);
        let until = now.saturating_add(key.retention);
        let request = key.request.map(Box::new);
        self.insert(key.hash, FirstUse { until, command: fingerprint, request }, answer);
        while self.answer_bytes > max_answer_bytes
            && let Some((expiry, answer)) = self.answered.pop_first()
        {
            self.answer_bytes -= answer.len() as u64;
            self.unanswered.insert(expiry);
        }
    }

    fn drop_expired(&mut self, now: u64) {
        while let Some(first) = self.answered.first_entry().filter(|first| first.key().0 <= now) {
            let ((_, hash), answer) = first.remove_entry();
            self.answer_bytes -= answer.len() as u64;
            self.known.remove(&hash);
        }
        while let Some((_, hash)) = self.unanswered.first().copied().filter(|(until, _)| *until <= now) {
            self.unanswered.pop_first();
            self.known.remove(&hash);
        }
    }

    fn insert(&mut self, hash: Hash, first: FirstUse, answer: Option<Box<[u8]>>) {
        let expiry = (first.until, hash);
        self.is_on = true;
        self.has_request_hashes |= first.request.is_some();
        self.known.insert(hash, first);
        match answer {
            Some(answer) => {
                self.answer_bytes += answer.len() as u64;
                self.answered.insert(expiry, answer);
            }
            None => {
                self.unanswered.insert(expiry);
            }
        }
    }

    pub(crate) fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_u64::<LE>(self.ahead)?;
        into.write_u64::<LE>(self.known.len() as u64)?;
        for (hash, first) in &self.known {
            let numbers = [hash[0], hash[1], first.until, first.command.stored];
            into.write_all(numbers.map(u64::to_le_bytes).as_flattened())?;
            write_bytes(self.answered.get(&(first.until, *hash)).map(|answer| &**answer), into)?;
            if self.has_request_hashes {
                into.write_u8(first.request.is_some().into())?;
            }
            if let Some(request) = first.request.as_deref() {
                into.write_all(request)?;
            }
        }
        Ok(())
    }

    pub(crate) fn load(from: &mut dyn Read, has_request_hashes: bool) -> io::Result<Keys> {
        let mut keys =
            Keys { ahead: from.read_u64::<LE>()?, is_on: true, has_request_hashes, ..Keys::default() };
        for _ in 0..from.read_u64::<LE>()? {
            let mut numbers = [0; 5];
            from.read_u64_into::<LE>(&mut numbers)?;
            let [first, second, until, fingerprint, length] = numbers;
            if keys.known.last_key_value().is_some_and(|(last, _)| *last >= [first, second]) {
                return Err(io::Error::other("the idempotency keys are not in order"));
            }
            let answer = read_bytes(length, u64::MAX, from)?.map(Vec::into_boxed_slice);
            let has_request = has_request_hashes && from.read_u8()? != 0;
            let request = if has_request { Some(Box::new(read_request_hash(from)?)) } else { None };
            keys.insert([first, second], FirstUse { until, command: fingerprint.into(), request }, answer);
        }
        Ok(keys)
    }

    pub(super) fn check_invariants(&self) {
        let expiries = self.answered.len() + self.unanswered.len();
        assert!(self.known.len() == expiries, "each key expires exactly once [V7-62]");
        for (until, hash) in self.answered.keys().next().into_iter().chain(self.unanswered.first()) {
            let is_due_then = self.known.get(hash).is_some_and(|first| first.until == *until);
            assert!(is_due_then, "a key expires at the end of its retention [V7-62]");
        }
        assert!(
            self.is_on || (self.known.is_empty() && self.ahead == 0),
            "a checkpoint has the keys [V7-62]"
        );
        if self.answered.len() <= SUMMED_ENTRIES {
            let bytes: u64 = self.answered.values().map(|answer| answer.len() as u64).sum();
            assert!(self.answer_bytes == bytes, "exactly the stored answers count against the memory");
        }
    }
}

pub(crate) fn read_request_hash(from: &mut dyn Read) -> io::Result<RequestHash> {
    let mut hash = RequestHash::default();
    from.read_exact(&mut hash)?;
    Ok(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key with a retention of 10 microseconds, in a table for two keys.
    fn key(number: u64) -> (Key, Fingerprint) {
        (
            Key { hash: [number, 0], retention: 10, memory: 2 * KEY_COST, turned_back: 0, request: None },
            7.into(),
        )
    }

    /// [V7-62]
    #[test]
    fn a_key_lasts_for_its_retention_and_a_full_table_says_so() {
        let mut keys = Keys::default();
        keys.remember(key(1), Time(100), Some(b"one"));
        keys.remember(key(2), Time(105), None);
        for (request, written, time, outcome) in [
            (key(1), 100, 109, Some(Ok(&b"one"[..]))),
            ((key(1).0, 8.into()), 109, 109, Some(Err(NoAnswer::OtherCommand))),
            (key(2), 109, 109, Some(Err(NoAnswer::Lost))),
            (key(3), 109, 109, Some(Err(NoAnswer::KeysFull))),
            (key(3), 110, 110, None),
            (key(1), 100, 110, Some(Err(NoAnswer::KeyExpired))),
            (key(1), 101, 110, None),
        ] {
            assert_eq!(keys.find(request, Time(written), Time(time)), outcome, "{request:?} at {time}");
        }
        keys.remember(key(1), Time(115), Some(b"again"));
        assert_eq!((keys.known.len(), keys.unanswered.len(), keys.answer_bytes), (1, 0, 5));
    }

    /// [V7-62]
    #[test]
    fn the_commands_count_only_if_a_request_has_no_hash() {
        let with = |request: Option<u8>| Key { request: request.map(|byte| [byte; 32]), ..key(1).0 };
        // Whether the later request is a repeat if it has the same command, and if it has another one.
        for (first, later, is_repeat) in [
            (Some(1), Some(1), [true, true]),
            (Some(1), Some(2), [false, false]),
            (Some(1), None, [true, false]),
            (None, Some(1), [true, false]),
        ] {
            let mut keys = Keys::default();
            keys.remember((with(first), 7.into()), Time(1), Some(b"one"));
            let found = [7, 8].map(|command| keys.find((with(later), command.into()), Time(2), Time(2)));
            let due =
                is_repeat.map(|is| Some(if is { Ok(&b"one"[..]) } else { Err(NoAnswer::OtherCommand) }));
            assert_eq!(found, due, "{first:?}, then {later:?}");
        }
    }

    /// The form of the saved table does not depend on which keys have expired.
    #[test]
    fn request_hashes_stay_in_use_when_the_last_one_has_expired() {
        let hashed = Key { request: Some([9; 32]), ..key(2).0 };
        let mut keys = Keys::default();
        keys.remember(key(1), Time(1), None);
        assert!(keys.is_on() && !keys.has_request_hashes());
        for (request, time) in [((hashed, 7.into()), 2), (key(3), 100)] {
            keys.remember(request, Time(time), Some(b"yes"));
            assert!(keys.has_request_hashes());
            let mut saved = Vec::new();
            keys.save(&mut saved).unwrap();
            assert_eq!(Keys::load(&mut &saved[..], true).unwrap(), keys);
            for length in 0..saved.len() {
                Keys::load(&mut &saved[..length], true).unwrap_err();
            }
        }
    }

    /// The right time is 1000, and the request has the time of a slow clock [V7-62].
    #[test]
    fn a_slow_clock_neither_ends_nor_prolongs_a_key() {
        for time_of_set in [0, 100, 500, 1000] {
            let (mut keys, written) = (Keys::default(), Time(100));
            let request = (key(1).0.written_at(written, Time(1000), Time(time_of_set)), 7.into());
            let time = written.max(Time(time_of_set));
            assert_eq!(keys.find(request, written, time), None, "{time_of_set}");
            keys.remember(request, time, Some(b"one"));
            assert_eq!(keys.find(key(1), Time(1009), Time(1009)), Some(Ok(&b"one"[..])), "{time_of_set}");
            assert_eq!(keys.find(key(1), Time(1010), Time(1010)), None, "{time_of_set}");
            assert_eq!(
                keys.find(request, written, Time(1010)),
                Some(Err(NoAnswer::KeyExpired)),
                "{time_of_set}"
            );
        }
        // If the time is certain, the key stays as it is.
        for time_of_set in [0, 100, 9000] {
            assert_eq!(key(1).0.written_at(Time(100), Time(100), Time(time_of_set)), key(1).0);
        }
    }

    #[test]
    fn a_reset_of_the_time_neither_ends_nor_prolongs_a_key() {
        let mut keys = Keys::default();
        keys.remember(key(1), Time(1000), Some(b"one"));
        keys.turn_back(1005 - 50);
        let later = (Key { turned_back: keys.turned_back(), ..key(1).0 }, 7.into());
        assert_eq!(keys.find(later, Time(54), Time(54)), Some(Ok(&b"one"[..])));
        assert_eq!(keys.find(later, Time(55), Time(55)), None);
        // A late copy of the first request carries its old time, which makes the key expire.
        assert_eq!(keys.find(key(1), Time(1000), Time(1000)), Some(Err(NoAnswer::KeyExpired)));
    }

    #[test]
    fn answers_make_room_in_the_order_of_their_end_and_keys_keep_their_bytes() {
        let mut keys = Keys::default();
        keys.remember(key(2), Time(1), Some(&[0; 254]));
        keys.remember(key(1), Time(2), Some(b"one"));
        let numbers = |all: &[u64]| all.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
        let bytes =
            [&numbers(&[0, 2, 1, 0, 12, 7, 3])[..], b"one", &numbers(&[2, 0, 11, 7, u64::MAX])].concat();
        let mut saved = Vec::new();
        keys.save(&mut saved).unwrap();
        assert_eq!((&saved, Keys::load(&mut &bytes[..], false).unwrap()), (&bytes, keys));
        for length in 0..bytes.len() {
            Keys::load(&mut &bytes[..length], false).unwrap_err();
        }
    }
}
