//! Deduplicates numbered requests by remembering each client's last request.
//!
//! The table of clients is limited. Of an evicted (*forgotten*) client, only an upper bound of its request
//! numbers remains. A request up to that bound may be a duplicate, and is refused.
//!
//! A stored checkpoint may lack some of those bounds, so members can disagree about them. At the first
//! `Kind::Checked` request in the log, every member therefore moves its bounds to `Clients::earlier` and
//! begins an empty list. Execution uses only the new list, and a leader checks both before it proposes.
//!
//! All releases must agree on which logged requests are executed. So [`Clients::find`], [`Forgotten`] and the
//! two limits on clients must never change. The rest of this file affects only the replies, and which
//! requests a leader proposes.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use byteorder::{LE, ReadBytesExt as _, WriteBytesExt as _};

use super::SUMMED_ENTRIES;
use super::keys::{Keys, ReadKeys, read_request_hash};
use super::{Fingerprint, Key, KeyedCommand, RequestHash, RequestId, Time};

/// The maximum number of remembered clients. The client that has been silent longest is forgotten first.
pub(crate) const MAX_CLIENTS: usize = 10_000;
/// The maximum size of all remembered answers. The oldest answers are dropped first.
const MAX_ANSWER_BYTES: usize = 16 << 20;
/// The maximum number of evicted clients whose last request number is kept.
const MAX_FORGOTTEN: usize = 1_000_000;
/// This value in a checkpoint's length field means that the answer is unknown.
const UNKNOWN_ANSWER: u64 = u64::MAX;
/// This value in the length field marks the record of an idempotency key in a store's metadata.
const KEY_RECORD: u64 = u64::MAX - 1;
/// Replaces `KEY_RECORD` if a [`RequestHash`] follows.
const KEY_WITH_REQUEST_RECORD: u64 = u64::MAX - 2;

/// The first bytes of a checkpoint if no client has been evicted. Every release can read this format.
const MAGIC: &[u8; 8] = b"RSLAPP01";
/// Replaces `MAGIC` in a checkpoint that lists the evicted clients after the remembered clients.
const MAGIC_FORGOTTEN: &[u8; 8] = b"RSLAPP02";
/// Begins the checkpoint section that holds the time of the set and `Clients::earlier`, if either exists.
/// This section precedes `MAGIC` or `MAGIC_FORGOTTEN`.
const MAGIC_TIME: &[u8; 8] = b"RSLAPP03";
/// Begins the checkpoint section with the idempotency keys, if the set has ever had such a key. This section
/// precedes the time and the clients.
const MAGIC_KEYS: &[u8; 8] = b"RSLAPP05";
/// Replaces `MAGIC_KEYS` if any key has ever had a [`RequestHash`].
const MAGIC_KEYS_WITH_REQUESTS: &[u8; 8] = b"RSLAPP07";

#[derive(Debug, Clone, PartialEq, Eq)]
struct Client {
    /// The number of the client's last request.
    number: u64,
    /// The encoded answer to the client's last request. `None` if the answer cannot be encoded, or was
    /// dropped.
    answer: Option<Box<[u8]>>,
    /// The fingerprint of the last request's command. `None` if this client's entry was saved by an earlier
    /// release, or into a checkpoint that had no room for it.
    fingerprint: Option<Fingerprint>,
    /// The value of the counter `Clients::requests` at the client's last request. It orders the clients by
    /// last use.
    last_use: u64,
}

impl Client {
    fn answer_len(&self) -> usize {
        self.answer.as_ref().map_or(0, |answer| answer.len())
    }
}

/// The clients of `write_once` and the idempotency keys, which are a part of the replicated state.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Clients {
    clients: BTreeMap<u64, Client>,
    /// The client ids, ordered by how recently each client made a request.
    by_use: BTreeMap<u64, u64>,
    /// Counts the requests, to give each client its place in `by_use`.
    requests: u64,
    answer_bytes: usize,
    /// No answer bytes are kept for clients whose `last_use` is below this value.
    answers_from: u64,
    /// The clients that were evicted since the first `Kind::Checked` request, or all if there was none yet.
    forgotten: Forgotten,
    /// The clients that were evicted before the first `Kind::Checked` request. Execution must not depend on
    /// this field, because it can differ between members: a checkpoint without the bounds leaves it
    /// incomplete.
    earlier: Option<Forgotten>,
    pub(crate) keys: Keys,
}

/// For each evicted client, an upper bound of the request numbers that it has used.
#[derive(Debug, Default, PartialEq, Eq)]
struct Forgotten {
    /// The last request number of each evicted client, if that number is above `floor`.
    last: BTreeMap<u64, u64>,
    /// An upper bound for the request numbers of evicted clients that are missing from `last`. The bound also
    /// applies to new clients, because they cannot be told apart from those evicted clients.
    floor: Option<u64>,
}

impl Forgotten {
    fn up_to(&self, client: u64) -> Option<u64> {
        self.last.get(&client).copied().or(self.floor)
    }

    fn add(&mut self, client: u64, number: u64) {
        if self.up_to(client) < Some(number) {
            self.last.insert(client, number);
        }
        if self.last.len() > MAX_FORGOTTEN {
            // Drop the half of the clients with the lowest request numbers. That keeps `floor` low, and makes
            // this clean-up rare.
            let mut numbers: Vec<u64> = self.last.values().copied().collect();
            let floor = *numbers.select_nth_unstable(MAX_FORGOTTEN / 2).1;
            self.last.retain(|_, number| *number > floor);
            self.floor = Some(floor);
            tracing::warn!(
                floor,
                "too many clients of write_once: a new one has to number its requests above this floor"
            );
        }
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_u8(self.floor.is_some().into())?;
        into.write_u64::<LE>(self.floor.unwrap_or_default())?;
        into.write_u64::<LE>(self.last.len() as u64)?;
        for (client, number) in &self.last {
            into.write_u64::<LE>(*client)?;
            into.write_u64::<LE>(*number)?;
        }
        Ok(())
    }

    fn load(from: &mut dyn Read) -> io::Result<Forgotten> {
        let has_floor = from.read_u8()? != 0;
        let floor = from.read_u64::<LE>()?;
        let floor = has_floor.then_some(floor);
        let mut forgotten = Forgotten { last: BTreeMap::new(), floor };
        let count = from.read_u64::<LE>()?;
        if count > MAX_FORGOTTEN as u64 {
            return Err(io::Error::other(format!("{count} clients, at most {MAX_FORGOTTEN} are kept")));
        }
        for _ in 0..count {
            forgotten.add(from.read_u64::<LE>()?, from.read_u64::<LE>()?);
        }
        Ok(forgotten)
    }
}

/// What is known about a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Known<'a> {
    New,
    /// The request was executed. Its answer may be unknown.
    Answered(Option<&'a [u8]>),
    /// A later request of the same client was already executed.
    Outdated,
}

impl Clients {
    /// Decides whether a request in the log is executed. A request from a client that was evicted from the
    /// table counts as new.
    pub(crate) fn find(&self, client: u64, number: u64) -> Known<'_> {
        match self.clients.get(&client) {
            Some(known) if known.number == number => Known::Answered(known.answer.as_deref()),
            Some(known) if known.number > number => Known::Outdated,
            _ => Known::New,
        }
    }

    /// Checks that a request with the client's last number has the same command as the first one. Only equal
    /// stored hashes show that. The other hashes merely choose the error [V7-61].
    pub(crate) fn check_repeat(&self, client: u64, repeat: Fingerprint) -> Result<(), NoAnswer> {
        match self.clients.get(&client).and_then(|known| known.fingerprint) {
            Some(first) if first.stored == repeat.stored => Ok(()),
            Some(first) if first.contradicts(repeat) => Err(NoAnswer::OtherCommand),
            Some(_) | None => Err(NoAnswer::MaybeOtherCommand),
        }
    }

    /// Sets the fingerprint of the client's last request.
    pub(crate) fn set_fingerprint(&mut self, client: u64, fingerprint: Option<Fingerprint>) {
        if let Some(known) = self.clients.get_mut(&client) {
            known.fingerprint = fingerprint;
        }
    }

    /// Reads one record of the metadata in a store, which is about a client or an idempotency key.
    pub(crate) fn read_record(&mut self, from: &mut dyn Read) -> io::Result<()> {
        match read_record_head(from)? {
            [first, second, KEY_RECORD] => self.read_key([first, second], None, from),
            [first, second, KEY_WITH_REQUEST_RECORD] => {
                let request = read_request_hash(from)?;
                self.read_key([first, second], Some(request), from)
            }
            head => self.read_answer(head, from),
        }
    }

    /// Reads the rest of a client's record. If two consecutive records have the same client and number, the
    /// first holds the fingerprint, and the second the answer.
    fn read_answer(&mut self, [client, number, length]: [u64; 3], from: &mut dyn Read) -> io::Result<()> {
        // A stored answer may exceed `MAX_ANSWER_BYTES`. Keeping one byte more than that limit is enough to
        // detect such an answer.
        let answer = read_bytes(length, MAX_ANSWER_BYTES as u64 + 1, from)?;
        let fingerprint = match self.find(client, number) {
            Known::Answered(Some(earlier)) => earlier.try_into().ok().map(u64::from_le_bytes).map(Into::into),
            _ => None,
        };
        self.answered(client, number, answer);
        self.set_fingerprint(client, fingerprint);
        Ok(())
    }

    /// Reads the rest of what [`write_key`] has written, after the two hashes.
    fn read_key(
        &mut self,
        hash: [u64; 2],
        request: Option<RequestHash>,
        from: &mut dyn Read,
    ) -> io::Result<()> {
        let mut numbers = [0; 5];
        from.read_u64_into::<LE>(&mut numbers)?;
        let [retention, memory, fingerprint, time, length] = numbers;
        let turned_back = self.keys.turned_back();
        let key = Key { hash, retention, memory, turned_back, request };
        let time = Time(time);
        let answer = read_bytes(length, u64::MAX, from)?;
        // Whether a request is applied does not depend on its command.
        let any_command = KeyedCommand { bytes: &[], fingerprint_of: Fingerprint::of };
        if self.keys.find((key, any_command), time, time).is_some() {
            return Err(io::Error::other("the note of an idempotency key does not fit the earlier ones"));
        }
        self.keys.remember((key, fingerprint.into()), time, answer.as_deref());
        Ok(())
    }

    /// Returns the highest request number that `client` may have used before it was evicted. Returns `None`
    /// if the client is still in the table.
    pub(crate) fn forgotten_up_to(&self, client: u64) -> Option<u64> {
        let earlier = self.earlier.as_ref().and_then(|earlier| earlier.up_to(client));
        if self.clients.contains_key(&client) { None } else { self.forgotten.up_to(client).max(earlier) }
    }

    /// Starts tracking evicted clients in a way that is identical at all members. Returns false if that
    /// tracking has already started.
    pub(crate) fn begin_checking(&mut self) -> bool {
        let is_first = self.earlier.is_none();
        if is_first {
            self.earlier = Some(std::mem::take(&mut self.forgotten));
        }
        is_first
    }

    /// Like [`forgotten_up_to`](Self::forgotten_up_to), but considers only the clients that were evicted
    /// since `begin_checking`. All members agree on those evictions.
    ///
    /// Execution checks a request against this bound even if the leader has checked it already, because the
    /// client may have been evicted in between.
    pub(crate) fn agreed_forgotten(&self, client: u64) -> Option<u64> {
        if self.earlier.is_some() && !self.clients.contains_key(&client) {
            self.forgotten.up_to(client)
        } else {
            None
        }
    }

    /// Records a client's last request, and evicts the oldest client and answers if a limit is exceeded.
    pub(crate) fn answered(&mut self, client: u64, number: u64, answer: Option<Vec<u8>>) {
        let answer = answer.filter(|answer| answer.len() <= MAX_ANSWER_BYTES).map(Vec::into_boxed_slice);
        self.requests += 1;
        let known = Client { number, answer, fingerprint: None, last_use: self.requests };
        self.answer_bytes += known.answer_len();
        self.by_use.insert(known.last_use, client);
        if let Some(before) = self.clients.insert(client, known) {
            self.by_use.remove(&before.last_use);
            self.answer_bytes -= before.answer_len();
        }
        if self.clients.len() > MAX_CLIENTS
            && let Some((_, client)) = self.by_use.pop_first()
            && let Some(evicted) = self.clients.remove(&client)
        {
            self.answer_bytes -= evicted.answer_len();
            self.forgotten.add(client, evicted.number);
        }
        while self.answer_bytes > MAX_ANSWER_BYTES
            && let Some((last_use, client)) = self.by_use.range(self.answers_from..).next()
            && let Some(oldest) = self.clients.get_mut(client)
        {
            self.answers_from = last_use + 1;
            self.answer_bytes -= oldest.answer_len();
            oldest.answer.take_if(|answer| !answer.is_empty());
        }
    }

    /// Writes the table of clients, the idempotency keys and `time`. In a checkpoint, they precede the
    /// application's state.
    pub fn save(&self, time: Time, into: &mut dyn Write) -> io::Result<()> {
        if self.keys.is_on() {
            let magic = if self.keys.has_request_hashes() { MAGIC_KEYS_WITH_REQUESTS } else { MAGIC_KEYS };
            into.write_all(magic)?;
            self.keys.save(into)?;
        }
        if time != Time::default() || self.earlier.is_some() {
            into.write_all(MAGIC_TIME)?;
            into.write_u64::<LE>(time.0)?;
            into.write_u8(self.earlier.is_some().into())?;
            if let Some(earlier) = &self.earlier {
                earlier.save(into)?;
            }
        }
        let has_forgotten = self.forgotten != Forgotten::default();
        into.write_all(if has_forgotten { MAGIC_FORGOTTEN } else { MAGIC })?;
        // Release 2.0.0 reads at most `MAX_CLIENTS` entries from this table, and a client's fingerprint needs
        // an entry in addition to its answer. So the oldest fingerprints may have to be left out.
        let fingerprints = self.clients.values().filter(|known| known.fingerprint.is_some()).count();
        let mut left_out = (self.clients.len() + fingerprints).saturating_sub(MAX_CLIENTS);
        into.write_u64::<LE>((self.clients.len() + fingerprints - left_out) as u64)?;
        for client in self.by_use.values() {
            let known = &self.clients[client];
            let mut fingerprint = known.fingerprint;
            if left_out > 0 && fingerprint.is_some() {
                fingerprint = None;
                left_out -= 1;
            }
            write_records(
                RequestId { client: *client, number: known.number },
                fingerprint.map(|fingerprint| fingerprint.stored),
                known.answer.as_deref(),
                into,
            )?;
        }
        if has_forgotten { self.forgotten.save(into) } else { Ok(()) }
    }

    /// Reads the table of clients and the time of the set from the beginning of a checkpoint. The
    /// application's state follows them.
    pub fn load(from: &mut dyn Read) -> io::Result<(Clients, Time)> {
        Clients::load_with(Keys::load, from)
    }

    /// Like [`load`](Self::load), with the function that reads the keys.
    pub(super) fn load_with(read_keys: ReadKeys, from: &mut dyn Read) -> io::Result<(Clients, Time)> {
        let mut magic = [0; 8];
        let mut clients = Clients::default();
        let mut time = Time::default();
        from.read_exact(&mut magic)?;
        if magic == *MAGIC_KEYS || magic == *MAGIC_KEYS_WITH_REQUESTS {
            clients.keys = read_keys(from, magic == *MAGIC_KEYS_WITH_REQUESTS)?;
            from.read_exact(&mut magic)?;
        }
        if magic == *MAGIC_TIME {
            time = Time(from.read_u64::<LE>()?);
            if from.read_u8()? != 0 {
                clients.earlier = Some(Forgotten::load(from)?);
            }
            from.read_exact(&mut magic)?;
        }
        if magic != *MAGIC && magic != *MAGIC_FORGOTTEN {
            return Err(io::Error::other(
                "the checkpoint was written by another kind of service, or by a later release",
            ));
        }
        // Any number of records is read, so that a later release can save every fingerprint. The count
        // reserves no memory, and a wrong one fails at the end of the bytes.
        for _ in 0..from.read_u64::<LE>()? {
            clients.read_answer(read_record_head(from)?, from)?;
            // A member that forgot a client here would execute that client's repeat a second time.
            if !clients.forgotten.last.is_empty() {
                return Err(io::Error::other(format!("more than {MAX_CLIENTS} clients are remembered")));
            }
        }
        if magic == *MAGIC_FORGOTTEN {
            clients.forgotten = Forgotten::load(from)?;
        }
        Ok((clients, time))
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.clients.len() <= MAX_CLIENTS, "every release remembers the same number of clients");
        assert!(
            self.by_use.len() == self.clients.len(),
            "each client has one place in the order of eviction"
        );
        if let Some((last_use, client)) = self.by_use.first_key_value() {
            let is_oldest = self.clients.get(client).is_some_and(|known| known.last_use == *last_use);
            assert!(is_oldest, "the client that has been silent longest is forgotten next");
        }
        assert!(self.answer_bytes <= MAX_ANSWER_BYTES, "the stored answers keep their limit");
        if self.clients.len() <= SUMMED_ENTRIES {
            let bytes: usize = self.clients.values().map(Client::answer_len).sum();
            assert!(self.answer_bytes == bytes, "exactly the stored answers count against that limit");
        }
        assert!(self.forgotten.last.len() <= MAX_FORGOTTEN, "the forgotten clients keep their limit");
        self.keys.check_invariants();
    }
}

/// Reads the three numbers with which every record begins.
fn read_record_head(from: &mut dyn Read) -> io::Result<[u64; 3]> {
    let mut head = [0; 3];
    from.read_u64_into::<LE>(&mut head)?;
    Ok(head)
}

/// Writes the command's fingerprint, if any, and then its answer, each preceded by the request id. An earlier
/// release reads both as answers to that request, and keeps the second.
pub(crate) fn write_records(
    id: RequestId,
    fingerprint: Option<u64>,
    answer: Option<&[u8]>,
    into: &mut dyn Write,
) -> io::Result<()> {
    let mut write_record = |bytes: Option<&[u8]>| {
        into.write_all([id.client, id.number].map(u64::to_le_bytes).as_flattened())?;
        write_bytes(bytes, into)
    };
    if let Some(fingerprint) = fingerprint {
        write_record(Some(&fingerprint.to_le_bytes()))?;
    }
    write_record(answer)
}

/// Encodes an idempotency key for the metadata in a store. `time` is the time of the batch that applied the
/// key's request.
pub(crate) fn write_key(
    (Key { hash: [first, second], retention, memory, request, .. }, fingerprint): (Key, u64),
    time: Time,
    answer: Option<&[u8]>,
    into: &mut dyn Write,
) -> io::Result<()> {
    let marker = if request.is_some() { KEY_WITH_REQUEST_RECORD } else { KEY_RECORD };
    into.write_all([first, second, marker].map(u64::to_le_bytes).as_flattened())?;
    if let Some(request) = request {
        into.write_all(&request)?;
    }
    into.write_all([retention, memory, fingerprint, time.0].map(u64::to_le_bytes).as_flattened())?;
    write_bytes(answer, into)
}

/// Writes the length of an answer, followed by its bytes.
pub(crate) fn write_bytes(bytes: Option<&[u8]>, into: &mut dyn Write) -> io::Result<()> {
    into.write_u64::<LE>(bytes.map_or(UNKNOWN_ANSWER, |bytes| bytes.len() as u64))?;
    into.write_all(bytes.unwrap_or_default())
}

/// Reads an answer of this length, and keeps at most `limit` bytes of it.
pub(crate) fn read_bytes(length: u64, limit: u64, from: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    if length == UNKNOWN_ANSWER {
        return Ok(None);
    }
    // The buffer grows as bytes arrive, so that a wrong length reserves no memory.
    let mut bytes = from.take(length);
    let mut answer = Vec::with_capacity(length.min(4096) as usize);
    (&mut bytes).take(limit).read_to_end(&mut answer)?;
    if bytes.limit() > 0 {
        io::copy(&mut bytes, &mut io::sink())?;
    }
    if bytes.limit() > 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(Some(answer)) }
}

/// Why a request with a request number or an idempotency key is neither applied nor answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// A later request of the same client was executed.
    Outdated,
    /// The request was executed or skipped before, and its answer is not available.
    Lost,
    /// The request number or idempotency key was already used for a different command.
    OtherCommand,
    /// The request number was already used, and nothing shows whether for this command or for another.
    MaybeOtherCommand,
    /// The idempotency key is new, and the table of keys is full.
    KeysFull,
    /// The request is older than the retention period of its idempotency key, so it may be a duplicate.
    KeyExpired,
    /// The client was evicted from the table of clients, so the request may be a duplicate.
    Forgotten {
        /// The highest request number that the client may have used.
        up_to: u64,
    },
}

#[cfg(test)]
mod tests;
