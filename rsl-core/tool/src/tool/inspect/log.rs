//! Iterates over a whole log file, even a damaged one. Yields every record and every range of bytes
//! that is not a record, with one piece of the file in memory at a time.
//!
//! Unlike a replica, it continues at the next intact record after damage, so that an operator sees
//! everything.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rsl_core_protocol::format::{
    self, PAGE, PAGE_LEN, ReadAhead, RecordId, is_zero, record_head, round_to_page,
};
use rsl_core_protocol::wire::{
    CHECKSUM_FROM, Checksum, DecodeError, MessageId, RawHeader, Vote, message_checksum, string_id_fields,
};
use rsl_core_storage::{Disk as _, DiskFile, OpenMode, ToolDisk};

/// Records longer than this many bytes are checksummed but not decoded.
const MAX_DECODED_LEN: u64 = 256 << 20;
/// The read size in bytes for long ranges. A multiple of [`PAGE`].
const READ_SIZE: u64 = 1 << 20;

/// A contiguous range of a log file.
#[derive(Debug)]
pub struct Entry {
    /// Its offset in the file.
    pub offset: u64,
    /// Its length in bytes.
    pub len: u64,
    /// Whether it extends to the end of the file.
    pub to_end: bool,
    /// Its contents.
    pub found: Found,
}

impl Entry {
    /// Where the next entry starts.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.offset + self.len
    }
}

/// The contents of a range of a log file.
#[derive(Debug)]
pub enum Found {
    /// A complete record: a header and as many bytes as the header specifies.
    Record(Box<Record>),
    /// A header whose length goes beyond the end of the file: the record was cut off, or its length is
    /// damaged.
    Torn {
        /// The header.
        raw: RawHeader,
        /// The size in bytes that the record would have.
        needed: u64,
    },
    /// At least one page of bytes that are all zero.
    Zeros,
    /// Bytes that are neither a record nor all zero.
    Garbage {
        /// Why the first page does not decode as a header.
        error: DecodeError,
    },
    /// Less than a page, at the end of the file.
    Fragment {
        /// Whether all of it is zero.
        zero: bool,
    },
}

/// A record with its header.
#[derive(Debug)]
pub struct Record {
    /// The header.
    pub raw: RawHeader,
    /// The number of its protocol version.
    pub version: u16,
    /// Whether the checksum is valid.
    pub checksum: ChecksumState,
    /// What follows the header.
    pub body: Body,
    /// Whether the padding after the message, up to the next page, is zero.
    pub padding_zero: bool,
    /// The number of non-zero bytes after the terminators of 64-byte ids. Those bytes are undefined
    /// [STOR-34].
    pub garbage_in_ids: u64,
}

/// The message of a record.
#[derive(Debug)]
pub enum Body {
    /// The decoded message.
    Decoded(format::Record),
    /// A type of message that does not belong in a log [STOR-11].
    WrongKind,
    /// The fields do not decode.
    Malformed(DecodeError),
    /// Too large to decode here. Only its checksum was checked.
    NotListed,
}

/// The result of checking a checksum field [STOR-12].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumState {
    /// It matches the data.
    Ok,
    /// It does not match the data.
    Bad,
    /// It is zero: the writer did not fill it in.
    Zero,
}

impl ChecksumState {
    /// The state of a stored checksum.
    #[must_use]
    pub fn of(stored: u64, computed: u64) -> ChecksumState {
        match stored {
            _ if stored == computed => ChecksumState::Ok,
            0 => ChecksumState::Zero,
            _ => ChecksumState::Bad,
        }
    }

    /// `ok`, `bad` or `zero`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            ChecksumState::Ok => "ok",
            ChecksumState::Bad => "bad",
            ChecksumState::Zero => "zero",
        }
    }
}

/// The entries of a log file, in order.
pub struct LogWalker {
    file: Arc<dyn DiskFile>,
    ahead: ReadAhead,
    size: u64,
    offset: u64,
}

impl std::fmt::Debug for LogWalker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWalker")
            .field("size", &self.size)
            .field("offset", &self.offset)
            .finish_non_exhaustive()
    }
}

impl LogWalker {
    /// Opens a log for reading; nothing is ever written.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<LogWalker> {
        LogWalker::new(ToolDisk::InPlace.open(path, OpenMode::Read)?)
    }

    fn new(file: Arc<dyn DiskFile>) -> io::Result<LogWalker> {
        let size = file.size()?;
        Ok(LogWalker { file, ahead: ReadAhead::up_to(size), size, offset: 0 })
    }

    /// Size of the file in bytes.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.size
    }

    fn read(&mut self, range: Range<u64>) -> io::Result<Bytes> {
        self.ahead.read(&*self.file, range)
    }

    /// Reports an error only from the entry's own bytes. A read ahead may reach into a bad sector, and every
    /// further one would fail there too.
    fn entry_before_bad_sector(&mut self) -> io::Result<Entry> {
        self.entry().or_else(|_| {
            self.ahead = ReadAhead::up_to(0);
            self.entry()
        })
    }

    fn entry(&mut self) -> io::Result<Entry> {
        let offset = self.offset;
        let (end, found) = self.parse_entry(offset)?;
        Ok(Entry { offset, len: end - offset, to_end: end == self.size, found })
    }

    /// Parses the entry at `offset`, which must be inside the file. Returns its end offset and
    /// contents.
    fn parse_entry(&mut self, offset: u64) -> io::Result<(u64, Found)> {
        let bytes_to_end = self.size - offset;
        if bytes_to_end < PAGE {
            let zero = is_zero(&self.read(offset..self.size)?);
            return Ok((self.size, Found::Fragment { zero }));
        }
        let page = self.read(offset..offset + PAGE)?;
        let raw = match RawHeader::decode(&page) {
            Ok(raw) => raw,
            Err(error) => {
                let end = self.next_record(offset + PAGE)?;
                let zero = self.ahead.is_zero(&*self.file, offset..end)?;
                return Ok((end, if zero { Found::Zeros } else { Found::Garbage { error } }));
            }
        };
        let needed = round_to_page(raw.length.into());
        if needed > bytes_to_end {
            return Ok((self.next_record(offset + PAGE)?, Found::Torn { raw, needed }));
        }
        let version = Vote::version_number(&page, &raw.header);
        // The next read can then reuse the memory.
        drop(page);
        let record = self.record(offset, raw, version)?;
        Ok((offset + needed, Found::Record(Box::new(record))))
    }

    /// Parses the record at `offset`, which must lie entirely within the file.
    fn record(&mut self, offset: u64, raw: RawHeader, version: u16) -> io::Result<Record> {
        let end = offset + u64::from(raw.length);
        let padding = end..offset + round_to_page(raw.length.into());
        let (computed, body, garbage_in_ids) = if u64::from(raw.length) > MAX_DECODED_LEN {
            (self.checksum(offset + CHECKSUM_FROM as u64..end)?, Body::NotListed, 0)
        } else {
            let bytes = self.read(offset..end)?;
            (message_checksum(&bytes), decode(&bytes, &raw), count_garbage_in_ids(&bytes, &raw))
        };
        let checksum = ChecksumState::of(raw.header.checksum, computed);
        let padding_zero = self.ahead.is_zero(&*self.file, padding)?;
        Ok(Record { raw, version, checksum, body, padding_zero, garbage_in_ids })
    }

    fn checksum(&mut self, mut range: Range<u64>) -> io::Result<u64> {
        let mut sum = Checksum::new();
        while !range.is_empty() {
            let end = (range.start + READ_SIZE).min(range.end);
            sum.update(&self.read(range.start..end)?);
            range.start = end;
        }
        Ok(sum.value())
    }

    /// The offset of the first complete record with a valid checksum at or after `from`, or the end
    /// of the file.
    fn next_record(&mut self, from: u64) -> io::Result<u64> {
        let mut position = from;
        while position + PAGE <= self.size {
            let piece = self.read(position..(position + READ_SIZE).min(self.size))?;
            for page_start in (0..piece.len() / PAGE_LEN).map(|page| page * PAGE_LEN) {
                let page = piece.slice(page_start..page_start + PAGE_LEN);
                let offset = position + page_start as u64;
                if let Ok((raw, _)) = record_head(&page)
                    && round_to_page(raw.length.into()) <= self.size - offset
                {
                    let checksummed = offset + CHECKSUM_FROM as u64..offset + u64::from(raw.length);
                    if self.checksum(checksummed)? == raw.header.checksum {
                        return Ok(offset);
                    }
                }
            }
            position += (piece.len() / PAGE_LEN * PAGE_LEN) as u64;
        }
        Ok(self.size)
    }
}

impl Iterator for LogWalker {
    type Item = io::Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.offset == self.size {
            return None;
        }
        let entry = self.entry_before_bad_sector();
        // An I/O error ends the iteration.
        self.offset = entry.as_ref().map_or(self.size, Entry::end);
        Some(entry)
    }
}

fn decode(message: &Bytes, raw: &RawHeader) -> Body {
    let Some(id) = RecordId::of(raw.id) else { return Body::WrongKind };
    format::Record::decode_unverified(raw, id, message).map_or_else(Body::Malformed, Body::Decoded)
}

/// Counts the non-zero bytes after the terminators of the 64-byte ids in a message.
#[must_use]
pub fn count_garbage_in_ids(message: &Bytes, raw: &RawHeader) -> u64 {
    string_id_fields(message, raw).iter().map(|id| nonzero_after_terminator(id)).sum()
}

fn nonzero_after_terminator(id: &[u8]) -> u64 {
    let rest = &id[id.iter().position(|&byte| byte == 0).unwrap_or(id.len())..];
    if is_zero(rest) { 0 } else { rest.iter().filter(|&&byte| byte != 0).count() as u64 }
}

impl Entry {
    /// Describes what is wrong with this entry. Returns `None` for a valid record, whatever its
    /// padding.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        Some(match &self.found {
            Found::Record(record) => return record.problem(),
            Found::Torn { raw, needed } => format!(
                "the file ends inside the record {} {} (length {}): the record takes {needed} bytes, {} are there",
                kind(raw.id),
                raw.header.position(),
                raw.length,
                self.len
            ),
            Found::Zeros => format!("{} zero bytes", self.len),
            Found::Garbage { error } => format!("{} bytes that are no record: {error}", self.len),
            Found::Fragment { zero: true } => format!("{} zero bytes, less than a page", self.len),
            Found::Fragment { zero: false } => format!("{} bytes, less than a page", self.len),
        })
    }
}

impl Record {
    fn problem(&self) -> Option<String> {
        let what = kind(self.raw.id);
        let position = self.raw.header.position();
        match (&self.body, self.checksum) {
            (Body::WrongKind, _) => Some(format!("{what} {position} does not belong in a log")),
            (_, ChecksumState::Zero) => Some(format!("{what} {position} has no checksum")),
            (_, ChecksumState::Bad) => Some(format!("{what} {position} has a wrong checksum")),
            (Body::Malformed(error), ChecksumState::Ok) => {
                Some(format!("{what} {position} is malformed: {error}"))
            }
            (Body::Decoded(_) | Body::NotListed, ChecksumState::Ok) => None,
        }
    }
}

/// The name of the message id.
#[must_use]
pub fn kind(id: u16) -> String {
    MessageId::from_number(id).map_or_else(|| format!("message id {id}"), |id| format!("{id:?}"))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use rsl_core::types::{Ballot, Decree, MemberId, ProtocolVersion};
    use rsl_core_protocol::format::ReadAt;
    use rsl_core_protocol::wire::Header;

    use super::*;

    /// A file that counts its reads.
    #[derive(Default)]
    struct TestFile {
        bytes: Vec<u8>,
        bad_sector: Option<u64>,
        reads: AtomicU32,
    }

    impl ReadAt for TestFile {
        fn size(&self) -> io::Result<u64> {
            self.bytes[..].size()
        }

        fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
            self.reads.fetch_add(1, Ordering::Relaxed);
            if self.bad_sector.is_some_and(|bad| (offset..offset + into.len() as u64).contains(&bad)) {
                return Err(io::Error::other("a bad sector"));
            }
            self.bytes[..].read_at(offset, into)
        }
    }

    impl DiskFile for TestFile {
        fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
            unreachable!("a walker only reads")
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!("a walker only reads")
        }

        fn reserve(&self, _: u64) {}

        fn sync(&self) -> io::Result<()> {
            unreachable!("a walker only reads")
        }
    }

    /// A log of `count` records of one page each.
    fn log(count: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        for decree in (1..=count).map(Decree) {
            let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), decree, 1, Ballot::EMPTY);
            let vote = Vote::of_requests(header, [&b"request"[..]].into_iter()).unwrap();
            format::Record::Vote(vote).append_to(&mut bytes).unwrap();
        }
        bytes
    }

    fn walk(file: TestFile) -> (Arc<TestFile>, LogWalker) {
        let file = Arc::new(file);
        (Arc::clone(&file), LogWalker::new(file).unwrap())
    }

    fn is_intact_record(entry: &io::Result<Entry>) -> bool {
        entry.as_ref().is_ok_and(|entry| matches!(entry.found, Found::Record(_)) && entry.problem().is_none())
    }

    #[test]
    fn a_log_of_short_records_takes_few_reads() {
        let (file, entries) = walk(TestFile { bytes: log(2048), ..TestFile::default() });
        assert_eq!(entries.filter(is_intact_record).count(), 2048);
        assert_eq!(file.reads.load(Ordering::Relaxed), 4);
    }

    #[test]
    fn the_records_before_a_bad_sector_are_listed() {
        let bad_sector = Some(100 * PAGE);
        let (_, entries) = walk(TestFile { bytes: log(2048), bad_sector, ..TestFile::default() });
        let entries: Vec<_> = entries.collect();
        let (last, before) = entries.split_last().unwrap();
        assert_eq!(before.iter().filter(|entry| is_intact_record(entry)).count(), 100);
        assert_eq!(last.as_ref().unwrap_err().to_string(), "a bad sector");
    }
}
