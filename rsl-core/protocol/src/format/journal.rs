//! The journal that many replicas of a process share, and the file in a data directory that names that
//! journal.
//!
//! A journal file consists of blocks. Each block is written and synced as a whole, starts at a page boundary,
//! and contains what several replicas have written to their logs.

use bytes::{BufMut, Bytes, BytesMut};

use super::{PAGE, round_to_page};
use crate::types::Decree;
use crate::wire::codec::Reader;
use crate::wire::{Checksum, DecodeError, checksum};

const BLOCK_MAGIC: &[u8; 4] = b"RSLJ";
/// The size of a block's header: the magic, the length of the block without padding, the number of the
/// journal file, and a checksum.
const BLOCK_HEADER: usize = 24;
const MARK_MAGIC: &[u8; 8] = b"RSLJMARK";

/// Identifies one run of a replica, from its start to its stop, in a journal. Each run gets a new key, so
/// that the replica never mistakes entries of an earlier run for current entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JournalKey(pub [u8; 16]);

/// Bytes that a replica has written to one of its logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// Identifies the replica that wrote the entry. The replica gets a new key at each start.
    pub key: JournalKey,
    /// The decree in the name of the log file.
    pub log: Decree,
    /// The offset in the log file at which `bytes` was written.
    pub offset: u64,
    /// The bytes, which are whole records. An entry without bytes means that the replica has stopped cleanly.
    pub bytes: Bytes,
}

/// The id of the journal that a file belongs to: the upper half of the file's number. The id is 0 in the
/// first journal format, which has no `FileNote` entries.
pub const fn journal_id(number: u64) -> u64 {
    number >> 32
}

/// Metadata about a journal file and its neighbours, which recovery uses to detect a missing or truncated
/// file. The metadata is stored as a journal entry with empty `bytes`. That is also the form of a clean
/// shutdown, of a replica that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileNote {
    /// This file has at least this many bytes.
    Size(u64),
    /// This file continues the journal file `number`, whose blocks end at offset `end`.
    Follows {
        /// The number of the earlier journal file.
        number: u64,
        /// The offset at which the blocks of the earlier file end.
        end: u64,
    },
    /// Every log with records in the given journal file has been synced. The value is the number of that
    /// journal file.
    Released(u64),
    /// A newer journal file exists.
    Continued,
}

impl FileNote {
    const SIZE: JournalKey = JournalKey(*b"RSLJ size       ");
    const FOLLOWS: JournalKey = JournalKey(*b"RSLJ follows    ");
    const RELEASED: JournalKey = JournalKey(*b"RSLJ released   ");
    const CONTINUED: JournalKey = JournalKey(*b"RSLJ continued  ");

    /// Decodes `entry` as a `FileNote`. `None` if the entry belongs to a replica.
    pub const fn of(entry: &JournalEntry) -> Option<FileNote> {
        match entry.key {
            FileNote::SIZE => Some(FileNote::Size(entry.offset)),
            FileNote::FOLLOWS => Some(FileNote::Follows { number: entry.log.0, end: entry.offset }),
            FileNote::RELEASED => Some(FileNote::Released(entry.log.0)),
            FileNote::CONTINUED => Some(FileNote::Continued),
            _ => None,
        }
    }
}

/// A journal block that is being built. The buffer is reused for the next block.
#[derive(Debug)]
pub struct JournalBlock(Vec<u8>);

impl Default for JournalBlock {
    fn default() -> Self {
        JournalBlock(vec![0; BLOCK_HEADER])
    }
}

impl JournalBlock {
    /// Whether there is no entry.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.len() == BLOCK_HEADER
    }

    /// Adds an entry.
    pub fn add(&mut self, key: JournalKey, log: Decree, offset: u64, bytes: &[u8]) {
        self.0.put_slice(&key.0);
        self.0.put_u64_le(log.0);
        self.0.put_u64_le(offset);
        self.0.put_u64_le(bytes.len() as u64);
        self.0.put_slice(bytes);
    }

    /// Adds a [`FileNote`] to the block.
    pub fn note(&mut self, note: FileNote) {
        let (key, number, offset) = match note {
            FileNote::Size(size) => (FileNote::SIZE, 0, size),
            FileNote::Follows { number, end } => (FileNote::FOLLOWS, number, end),
            FileNote::Released(number) => (FileNote::RELEASED, number, 0),
            FileNote::Continued => (FileNote::CONTINUED, 0, 0),
        };
        self.add(key, Decree(number), offset, &[]);
    }

    /// Completes the block for the journal file `number`, and returns the encoded block.
    ///
    /// # Panics
    /// If the block has 4 GiB or more. The limits for votes in flight keep a block far smaller.
    pub fn finish(&mut self, number: u64) -> &[u8] {
        let length = u32::try_from(self.0.len()).expect("a block is below 4 GiB");
        let mut header = &mut self.0[..BLOCK_HEADER];
        header.put_slice(BLOCK_MAGIC);
        header.put_u32_le(length);
        header.put_u64_le(number);
        header.put_u64_le(0);
        let sum = checksum(&self.0);
        self.0[BLOCK_HEADER - 8..BLOCK_HEADER].copy_from_slice(&sum.to_le_bytes());
        let padded = usize::try_from(round_to_page(self.0.len() as u64)).expect("it is in memory");
        self.0.resize(padded, 0);
        &self.0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.0.truncate(BLOCK_HEADER);
    }

    /// The length of the block that starts with these bytes, and the number of its journal file. `None` if no
    /// block starts here.
    #[must_use]
    pub fn read_head(bytes: &[u8]) -> Option<(u64, u64)> {
        let rest = bytes.strip_prefix(BLOCK_MAGIC)?;
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let length = u32::from_le_bytes(*length);
        let number = u64::from_le_bytes(*rest.first_chunk::<8>()?);
        (length as usize >= BLOCK_HEADER).then_some((length.into(), number))
    }

    /// Decodes the entries of a block whose padding has been removed. The entries share `bytes`.
    ///
    /// # Errors
    /// If the block is incomplete or damaged.
    pub fn decode(bytes: &Bytes) -> Result<Vec<JournalEntry>, DecodeError> {
        let mut reader = Reader::new(bytes);
        reader.skip("block header", BLOCK_HEADER as u64 - 8)?;
        let found = reader.u64("checksum")?;
        let mut expected = Checksum::new();
        expected.update(&bytes[..BLOCK_HEADER - 8]);
        expected.update(&[0; 8]);
        expected.update(&bytes[BLOCK_HEADER..]);
        let expected = expected.value();
        if expected != found {
            return Err(DecodeError::BadChecksum { expected, found });
        }
        let mut entries = Vec::new();
        while reader.offset() < bytes.len() {
            let key = JournalKey(reader.array("key")?);
            let log = Decree(reader.u64("log")?);
            let offset = reader.u64("offset")?;
            let length = reader.u64("length")?;
            let start = reader.offset();
            reader.skip("bytes", length)?;
            entries.push(JournalEntry { key, log, offset, bytes: bytes.slice(start..reader.offset()) });
        }
        Ok(entries)
    }
}

/// The contents of `journal.dat`. It points to the journal that may hold the member's newest log records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalMark {
    /// The key that the replica's entries have in the journal.
    pub key: JournalKey,
    /// The number of the journal file that was current when the replica started. Earlier files contain no
    /// entry with `key`.
    pub since: u64,
    /// The directory of the journal.
    pub journal: String,
}

impl JournalMark {
    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_slice(MARK_MAGIC);
        out.put_slice(&self.key.0);
        out.put_u64_le(self.since);
        out.put_u64_le(self.journal.len() as u64);
        out.put_slice(self.journal.as_bytes());
        let sum = checksum(&out);
        out.put_u64_le(sum);
        out.freeze()
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn decode(bytes: &Bytes) -> Result<JournalMark, DecodeError> {
        let mut reader = Reader::new(bytes);
        let magic = reader.array::<8>("magic")?;
        let key = JournalKey(reader.array("key")?);
        let since = reader.u64("since")?;
        let length = reader.u64("length of the path")?;
        let journal = String::from_utf8_lossy(&reader.take("path", length)?).into_owned();
        let expected = checksum(&bytes[..reader.offset()]);
        let found = reader.u64("checksum")?;
        if magic != *MARK_MAGIC || expected != found {
            return Err(DecodeError::BadChecksum { expected, found });
        }
        Ok(JournalMark { key, since, journal })
    }
}

/// Blocks start at multiples of this.
pub const BLOCK_ALIGNMENT: u64 = PAGE;
