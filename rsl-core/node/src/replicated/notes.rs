//! The *notes*: the library's own data in the database (*store*) of an application that keeps its state on
//! disk. The application writes them in the same transaction as its commands, so that after a crash they
//! describe exactly the state that has survived.
//!
//! | key | value |
//! |---|---|
//! | 0 | `RSLNOTE1`, the position, the time, the highest key that counts, and what the digests in the log say about the state |
//! | 1 | the rules, the clients of `write_once` and the idempotency keys, as a checkpoint has them |
//! | from 2 | the answers since note 1 was written, one batch per note |

use std::io;

use byteorder::{LE, ReadBytesExt as _};
use rsl_core_storage::StoredPosition;

use crate::service_data::clients::{write_key, write_records};
use crate::service_data::{Clients, DigestRecord, Key, RequestId, Rules, Time, load_head};
use crate::state_check::StoredVerdict;

const HEAD_KEY: u32 = 0;
const TABLE_KEY: u32 = 1;

const MAGIC: &[u8; 8] = b"RSLNOTE1";
/// Replaces `MAGIC` while the state is certainly wrong [V7-58].
const CONTRADICTED: &[u8; 8] = b"RSLNOTE2";
/// The length of the header entry in the store's metadata (key 0), without the `StoredVerdict` at its end.
const HEAD_LEN: usize = MAGIC.len() + StoredPosition::SIZE + 12;
/// The full table of clients in the store is rewritten when the store has `MAX_NOTES` metadata entries, or
/// when the incremental entries together exceed the table's size by `MAX_EXCESS_BYTES`.
const MAX_NOTES: u32 = 4096;
const MAX_EXCESS_BYTES: usize = 64 << 10;

/// The library's metadata, as key-value pairs that the application must store. Each value replaces any
/// earlier value under the same key.
#[derive(Debug, Default)]
#[must_use = "a restart needs them"]
pub struct Notes(Vec<(u32, Vec<u8>)>);

impl IntoIterator for Notes {
    type Item = (u32, Vec<u8>);
    type IntoIter = std::vec::IntoIter<(u32, Vec<u8>)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// Reads one of the library's metadata entries (notes) from the application's store.
pub type ReadNote<'a> = &'a dyn Fn(u32) -> io::Result<Option<Vec<u8>>>;

/// Tracks which of the library's metadata entries (notes) the store has.
#[derive(Debug, Default)]
pub struct Notebook {
    /// The highest key among the valid metadata entries in the store.
    last_key: u32,
    /// The size of note 1, the full table of clients.
    table_len: usize,
    /// The total size of the notes from 2 on.
    increments_len: usize,
    /// The answers of the present batch.
    answers: Vec<u8>,
    /// Note 1 must be written again.
    is_outdated: bool,
    pub(super) verdict: StoredVerdict,
}

/// Reads the header entry (key 0) of the store's metadata. Returns the position, the time, and the highest
/// valid metadata key.
pub fn read_head(note: ReadNote<'_>) -> io::Result<(StoredPosition, Time, u32)> {
    let Some(head) = note(HEAD_KEY)? else { return Ok(Default::default()) };
    let mut head =
        head.strip_prefix(MAGIC).or_else(|| head.strip_prefix(CONTRADICTED)).ok_or_else(unreadable_head)?;
    Ok((StoredPosition::read(&mut head)?, Time(head.read_u64::<LE>()?), head.read_u32::<LE>()?))
}

fn unreadable_head() -> io::Error {
    io::Error::other("note 0 is damaged, or of a later release")
}

/// Reads the `StoredVerdict` at the end of the header entry (key 0) of the store's metadata. The entry may
/// end before that part.
fn read_verdict(head: &[u8]) -> io::Result<StoredVerdict> {
    let verdict = head.get(HEAD_LEN..).unwrap_or_default();
    let (applied_by, tail) = verdict.split_first_chunk().unwrap_or((&[0; 4], &[]));
    // A `DigestRecord` is a multiple of four bytes long. One extra byte means that the state did not match
    // that digest.
    let (record_bytes, mark) = tail.split_at(tail.len() - tail.len() % 4);
    let record = DigestRecord::decode(record_bytes);
    let is_certain = head.starts_with(CONTRADICTED);
    let is_contradicted = is_certain || !mark.is_empty();
    if is_contradicted && record.is_none() {
        return Err(unreadable_head());
    }
    Ok(StoredVerdict { applied_by: u32::from_le_bytes(*applied_by), record, is_contradicted, is_certain })
}

/// Reads the position of a store from its metadata entries. An empty store has no such entries. A header
/// entry (key 0) whose values are all zero marks an unfinished load.
pub(super) fn read_position(note: ReadNote<'_>) -> io::Result<StoredPosition> {
    let head = read_head(note)?;
    let is_loading = head == Default::default() && note(0)?.is_some();
    let (position, ..) = head;
    Ok(if is_loading { StoredPosition::LOADING } else { position })
}

impl Notebook {
    /// Reads all of the library's metadata entries (notes) from a store. `seed` is that of the
    /// [`CoreHost`](super::CoreHost::seed).
    pub fn read(note: ReadNote<'_>, seed: u64) -> io::Result<(Notebook, Time, Rules, Clients)> {
        let (_, time, last_key) = read_head(note)?;
        let verdict = read_verdict(&note(HEAD_KEY)?.unwrap_or_default())?;
        let mut notebook = Notebook { last_key, verdict, ..Notebook::default() };
        let mut clients = Clients::default();
        clients.keys.build_index(seed);
        let mut rules = Rules::default();
        for key in TABLE_KEY..=last_key {
            let bytes = note(key)?.ok_or_else(|| io::Error::other(format!("note {key} is missing")))?;
            let mut unread = &bytes[..];
            if key == TABLE_KEY {
                (rules, clients, _) = load_head(&mut unread)?;
                clients.keys.build_index(seed);
                notebook.table_len = bytes.len();
                continue;
            }
            notebook.increments_len += bytes.len();
            while !unread.is_empty() {
                clients.read_record(&mut unread)?;
            }
        }
        Ok((notebook, time, rules, clients))
    }

    pub(super) fn answered(&mut self, id: RequestId, fingerprint: Option<u64>, answer: Option<&[u8]>) {
        write_records(id, fingerprint, answer, &mut self.answers).expect("memory takes it");
    }

    pub(super) fn keyed(&mut self, key: (Key, u64), time: Time, answer: Option<&[u8]>) {
        write_key(key, time, answer, &mut self.answers).expect("memory takes it");
    }

    /// Forces the next write to store the `Rules` and the full table of clients. Call this after any change
    /// other than a new answer.
    pub(super) const fn rewrite(&mut self) {
        self.is_outdated = true;
    }

    /// The metadata entries that must be written to bring the store up to date.
    pub(super) fn notes(
        &mut self,
        position: StoredPosition,
        time: Time,
        rules: &Rules,
        clients: &Clients,
    ) -> Notes {
        let answers = std::mem::take(&mut self.answers);
        let mut notes = Vec::new();
        // With many idempotency keys, the full table of clients and keys is large. So allow more incremental
        // metadata entries before rewriting that table.
        let are_too_many = self.last_key >= MAX_NOTES && self.last_key as usize >= self.table_len / 1024;
        let are_too_large = self.increments_len + answers.len() > self.table_len + MAX_EXCESS_BYTES;
        let lacks_table = self.last_key < TABLE_KEY;
        let needs_table = lacks_table || are_too_many || are_too_large;
        if self.is_outdated || (needs_table && !answers.is_empty()) {
            let mut table = Vec::new();
            rules
                .save(&mut table)
                .and_then(|()| clients.save(Time::default(), &mut table))
                .expect("memory takes it");
            *self = Notebook {
                last_key: TABLE_KEY,
                table_len: table.len(),
                verdict: self.verdict,
                ..Notebook::default()
            };
            notes.push((TABLE_KEY, table));
        } else if !answers.is_empty() {
            self.last_key += 1;
            self.increments_len += answers.len();
            notes.push((self.last_key, answers));
        }
        notes.push((HEAD_KEY, self.encode_head(position, time)));
        Notes(notes)
    }

    fn encode_head(&self, position: StoredPosition, time: Time) -> Vec<u8> {
        let magic = if self.verdict.is_certain { CONTRADICTED } else { MAGIC };
        let mut head =
            [&magic[..], &position.encode(), &time.0.to_le_bytes(), &self.last_key.to_le_bytes()].concat();
        if self.verdict != StoredVerdict::default() {
            head.extend(self.verdict.applied_by.to_le_bytes());
            head.extend(self.verdict.record.map(DigestRecord::encode).unwrap_or_default());
            if self.verdict.is_contradicted {
                head.push(1);
            }
        }
        head
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.answers.is_empty(), "answers are stored in the transaction of their commands");
        assert!(!self.is_outdated, "new rules are stored in the transaction of their batch");
        let is_compact = self.increments_len <= self.table_len + MAX_EXCESS_BYTES;
        assert!(is_compact, "the notes do not grow without a limit");
        let verdict = self.verdict;
        assert!(
            !verdict.is_contradicted || verdict.record.is_some(),
            "a stored verdict has its digest [V7-58]"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use rsl_core_protocol::types::{Decree, SetId};

    /// The stores of every release hold these bytes.
    #[test]
    fn notes_keep_their_bytes() {
        let numbers = |all: &[u64]| all.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
        let (mut notebook, mut clients) = (Notebook::default(), Clients::default());
        let position = StoredPosition { set: SetId::from_bytes([9; 16]), decree: Decree(5) };
        for (key, start) in [(1_u32, [&b"RSLAPP01"[..], &numbers(&[1])].concat()), (2, Vec::new())] {
            let id = RequestId { client: 7, number: key.into() };
            notebook.answered(id, None, Some(b"yes"));
            clients.answered(id.client, id.number, Some(b"yes".to_vec()));
            let answers = [&start[..], &numbers(&[7, id.number, 3]), b"yes"].concat();
            let head = [&b"RSLNOTE1"[..], &[9; 16], &numbers(&[5, 6]), &key.to_le_bytes()].concat();
            let notes = notebook.notes(position, Time(6), &Rules::default(), &clients);
            assert_eq!(notes.0, [(key, answers), (0, head)]);
        }
    }

    /// A store that contradicts the log has these bytes.
    #[test]
    fn a_stored_verdict_keeps_its_bytes() {
        let (decree, digest) = (4_u64.to_le_bytes(), 5_u64.to_le_bytes());
        let head =
            [&b"RSLNOTE2"[..], &[0; 36], &[2, 0, 0, 0], &decree, &digest, &[3, 0, 0, 0], &[1]].concat();
        let record = Some(DigestRecord { decree: Decree(4), digest: 5, since: 3, ..DigestRecord::default() });
        let verdict = StoredVerdict { applied_by: 2, record, is_contradicted: true, is_certain: true };
        assert_eq!(read_verdict(&head).unwrap(), verdict);
    }

    /// [V7-58]
    #[test]
    fn a_verdict_is_stored_with_the_position() {
        let record = Some(DigestRecord { decree: Decree(4), digest: 5, ..DigestRecord::default() });
        for (verdict, magic) in [
            (StoredVerdict { applied_by: 2, ..StoredVerdict::default() }, MAGIC),
            (StoredVerdict { record, ..StoredVerdict::default() }, MAGIC),
            (StoredVerdict { record, is_contradicted: true, ..StoredVerdict::default() }, MAGIC),
            (StoredVerdict { applied_by: 2, record, is_contradicted: true, is_certain: true }, CONTRADICTED),
        ] {
            let (mut notebook, position) =
                (Notebook { verdict, ..Notebook::default() }, StoredPosition::default());
            notebook.rewrite();
            let store = BTreeMap::from_iter(notebook.notes(
                position,
                Time(6),
                &Rules::default(),
                &Clients::default(),
            ));
            assert!(store[&0].starts_with(magic));
            assert_eq!(Notebook::read(&|key| Ok(store.get(&key).cloned()), 0).unwrap().0.verdict, verdict);
            assert_eq!(read_verdict(&store[&0][..HEAD_LEN]).is_err(), verdict.is_certain);
        }
    }

    #[test]
    fn the_notes_give_the_clients_back_and_stay_small() {
        let (mut store, mut notebook, mut clients) =
            (BTreeMap::new(), Notebook::default(), Clients::default());
        let saved = |clients: &Clients| {
            let mut bytes = Vec::new();
            clients.save(Time(0), &mut bytes).map(|()| bytes).unwrap()
        };
        for number in 1..3000 {
            let (id, answer) = (RequestId { client: number % 7, number }, vec![1; 1000]);
            if number % 3 > 0 {
                notebook.answered(id, None, Some(&answer));
                clients.answered(id.client, id.number, Some(answer));
            }
            let position = StoredPosition { set: None, decree: Decree(number) };
            store.extend(notebook.notes(position, Time(number), &Rules::default(), &clients));
            if number % 100 == 0 {
                let note = |key| Ok(store.get(&key).cloned());
                let (read, time, _, found) = Notebook::read(&note, 0).unwrap();
                assert_eq!(
                    (read_head(&note).unwrap().0, time, saved(&found)),
                    (position, Time(number), saved(&clients))
                );
                notebook = read;
            }
        }
        assert!(store.values().map(Vec::len).sum::<usize>() < 2 * MAX_EXCESS_BYTES);
    }
}
