//! Reads a log file record by record, and distinguishes an incomplete write at the end of the file from
//! corruption [STOR-29] [STOR-30].

use std::io;

use bytes::Bytes;

use super::read_ahead::{ReadAhead, WINDOW, is_zero};
use super::record::{PAGE, PAGE_LEN, Record, RecordError, RecordId, record_head, round_to_page};
use crate::wire::Header;
use crate::wire::codec::CookieLimit;

/// Bytes that can be read at any offset, such as a file or a slice.
pub trait ReadAt {
    /// Number of bytes.
    ///
    /// # Errors
    /// If the device reports an I/O error.
    fn size(&self) -> io::Result<u64>;

    /// Reads into `into` from `offset`. Returns fewer bytes than requested only at the end.
    ///
    /// # Errors
    /// If the device reports an I/O error.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize>;
}

impl ReadAt for [u8] {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..)).unwrap_or_default();
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }
}

/// What follows the last valid record of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tail {
    /// The file ends directly after the last record.
    Clean,
    /// The rest of the file is all zeroes, and is at least one page long.
    Zeros,
    /// Between 1 and 511 bytes, less than a page, follow the last record. A legacy replica crashes on such a
    /// log [HARD-33].
    PartialPage {
        /// The number of bytes after the last valid record.
        length: u64,
    },
    /// A write was interrupted, so the file ends inside a record. In a file that was preallocated with
    /// zeroes, this also covers a damaged record that contains a page of zeroes.
    Torn(TailRecord),
    /// A write was interrupted, so the page after the last valid record is all zeroes, but other data follows
    /// that page. This occurs only in a log file that was filled with zeroes in advance.
    Headless,
    /// A complete record with a wrong checksum, followed only by zeroes. Either a write was interrupted, or
    /// an acknowledged record is damaged [HARD-34].
    Damaged(TailRecord),
}

/// The rejected record at the end of a log, as its first page describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailRecord {
    /// The record's header, which has not been verified.
    pub header: Header,
    /// The kind of the record.
    pub id: RecordId,
    /// The record's length field.
    pub length: u32,
}

/// Describes how an undamaged log ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The end of the last valid record. The next append starts there.
    pub offset: u64,
    /// What follows the last valid record.
    pub tail: Tail,
    /// The size of the file.
    pub size: u64,
}

/// Damage before the end of a log, or a read error. The scanner reads nothing after it.
#[derive(Debug, thiserror::Error)]
#[error("offset {offset}: {reason}")]
pub struct LogFault {
    /// The offset of the damaged record.
    pub offset: u64,
    /// The kind of damage.
    pub reason: FaultReason,
}

/// What is wrong with a log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FaultReason {
    /// The bytes at this offset are not a valid record, and more data follows them.
    #[error(transparent)]
    Record(RecordError),
    /// The device failed.
    #[error("reading failed: {0}")]
    Io(#[source] io::Error),
}

/// The result of one step of scanning a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A record.
    Record {
        /// The offset of the record.
        offset: u64,
        /// The record.
        record: Record,
    },
    /// The end of the log.
    End(LogEnd),
}

/// Reads the records of a log in order.
#[derive(Debug)]
pub struct LogScanner<'a, S: ?Sized> {
    source: &'a S,
    size: u64,
    /// The offset of the next record.
    next_offset: u64,
    ahead: ReadAhead,
    /// Whether the records point into the bytes that were read ahead.
    shares_memory: bool,
    /// Whether the log file was filled with zeroes in advance. `None` counts as false until the scanner reads
    /// a linked (pipelined) vote.
    preallocated: Option<bool>,
}

impl<'a, S: ReadAt + ?Sized> LogScanner<'a, S> {
    /// Creates a scanner at the beginning of a log, and reads the size of the log.
    ///
    /// # Errors
    /// If the size cannot be read.
    pub fn new(source: &'a S) -> io::Result<LogScanner<'a, S>> {
        let size = source.size()?;
        Ok(LogScanner {
            source,
            size,
            next_offset: 0,
            ahead: ReadAhead::up_to(size),
            shares_memory: false,
            preallocated: None,
        })
    }

    /// Creates a scanner that starts at `offset` and stops at `end`. `offset` must be the start of a log
    /// record.
    #[must_use]
    pub const fn within(source: &'a S, offset: u64, end: u64) -> LogScanner<'a, S> {
        LogScanner {
            source,
            size: end,
            next_offset: offset,
            ahead: ReadAhead::up_to(end),
            shares_memory: false,
            preallocated: Some(false),
        }
    }

    /// Sets whether the log file was filled with zeroes in advance. If so, any pages of the last record may
    /// be missing after an interrupted write, even the first page. By default, a scan of a whole log assumes
    /// a zero-filled file once it has read a linked (pipelined) vote [DEC-20].
    #[must_use]
    pub const fn over_zeroes(mut self, yes: bool) -> LogScanner<'a, S> {
        self.preallocated = Some(yes);
        self
    }

    /// Spares the copy of each record, for a caller that keeps none for long. A record then holds on to all
    /// bytes that were read with it.
    #[must_use]
    pub const fn without_copies(mut self) -> LogScanner<'a, S> {
        self.shares_memory = true;
        self
    }

    /// The offset of the next record.
    #[must_use]
    pub const fn offset(&self) -> u64 {
        self.next_offset
    }

    /// Returns the next record or the end of the log. After the end or a fault, it returns the same result
    /// again.
    ///
    /// # Errors
    /// If the log is damaged before its last record.
    pub fn step(&mut self) -> Result<Step, LogFault> {
        let offset = self.next_offset;
        self.read_record().map_err(|reason| LogFault { offset, reason })
    }

    fn read_record(&mut self) -> Result<Step, FaultReason> {
        let offset = self.next_offset;
        let remaining = self.size.saturating_sub(offset);
        if remaining == 0 {
            return Ok(self.end(Tail::Clean));
        }
        if remaining < PAGE {
            return Ok(self.end(Tail::PartialPage { length: remaining }));
        }

        let page = self.read_bytes(offset, PAGE).map_err(FaultReason::Io)?;
        let (raw, id) = match record_head(&page) {
            Ok(head) => head,
            Err(error @ RecordError::Header(_)) => return self.end_without_header(&page, error),
            Err(error) => return Err(FaultReason::Record(error)),
        };
        // The next read can then reuse the memory.
        drop(page);
        let padded = round_to_page(u64::from(raw.length));
        let tail = TailRecord { header: raw.header, id, length: raw.length };
        // The length is compared in 64 bits, before anything of that length is allocated [HARD-37].
        if padded > remaining {
            return Ok(self.end(Tail::Torn(tail)));
        }

        let bytes = self.record_bytes(offset, raw.length).map_err(FaultReason::Io)?;
        match Record::decode_behind(&raw, id, &bytes, CookieLimit::OwnLog) {
            Ok(record) => {
                self.next_offset = offset + padded;
                if matches!(&record, Record::Vote(vote) if vote.is_linked()) {
                    self.preallocated.get_or_insert(true);
                }
                Ok(Step::Record { offset, record })
            }
            Err(error @ RecordError::BadChecksum { .. }) => {
                let is_last_record = self.is_zero_from(offset + padded).map_err(FaultReason::Io)?;
                if !is_last_record {
                    return Err(FaultReason::Record(error));
                }
                let lacks_a_page = self.is_preallocated() && bytes.chunks(PAGE_LEN).any(is_zero);
                Ok(self.end(if lacks_a_page { Tail::Torn(tail) } else { Tail::Damaged(tail) }))
            }
            Err(error) => Err(FaultReason::Record(error)),
        }
    }

    /// Decides whether `page`, which should start a record but has no header, is the end of the log or
    /// damage.
    fn end_without_header(&mut self, page: &[u8], error: RecordError) -> Result<Step, FaultReason> {
        if self.is_zero_from(self.next_offset).map_err(FaultReason::Io)? {
            Ok(self.end(Tail::Zeros))
        } else if self.is_preallocated() && is_zero(page) {
            Ok(self.end(Tail::Headless))
        } else {
            Err(FaultReason::Record(error))
        }
    }

    fn is_preallocated(&self) -> bool {
        self.preallocated == Some(true)
    }

    /// Calls `each` with every complete record from `offset` on that starts at a page boundary, and with that
    /// record's offset. Other bytes between the records are skipped.
    ///
    /// # Errors
    /// If the device reports an I/O error.
    pub fn records_from(&mut self, offset: u64, mut each: impl FnMut(u64, &Record)) -> io::Result<()> {
        let visit = |at, record: &Record| {
            each(at, record);
            None::<()>
        };
        self.find_from(offset, visit).map(drop)
    }

    /// Like [`LogScanner::records_from`], but stops as soon as `each` returns `Some`.
    pub fn find_from<T>(
        &mut self,
        offset: u64,
        mut each: impl FnMut(u64, &Record) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let mut page_offset = offset;
        while self.size.saturating_sub(page_offset) >= PAGE {
            let Some((record, padded_len)) = self.intact_record_at(page_offset)? else {
                page_offset += PAGE;
                continue;
            };
            if let Some(found) = each(page_offset, &record) {
                return Ok(Some(found));
            }
            page_offset += padded_len;
        }
        Ok(None)
    }

    /// The complete and valid record that starts at `offset`, if there is one, and its length with padding.
    fn intact_record_at(&mut self, offset: u64) -> io::Result<Option<(Record, u64)>> {
        let page = self.read_bytes(offset, PAGE)?;
        let Ok((raw, _)) = record_head(&page) else { return Ok(None) };
        let padded_len = round_to_page(u64::from(raw.length));
        if padded_len > self.size - offset {
            return Ok(None);
        }
        let bytes = self.record_bytes(offset, raw.length)?;
        Ok(Record::decode_own(&bytes).ok().map(|record| (record, padded_len)))
    }

    fn end(&self, tail: Tail) -> Step {
        Step::End(LogEnd { offset: self.next_offset, tail, size: self.size })
    }

    /// The `length` bytes at `offset`, which must be inside the file.
    fn read_bytes(&mut self, offset: u64, length: u64) -> io::Result<Bytes> {
        self.ahead.read(self.source, offset..offset + length)
    }

    /// Like [`read_bytes`](Self::read_bytes), for a record that the caller gets.
    fn record_bytes(&mut self, offset: u64, length: u32) -> io::Result<Bytes> {
        let bytes = self.read_bytes(offset, length.into())?;
        let has_own_memory = bytes.len() > WINDOW;
        Ok(if self.shares_memory || has_own_memory { bytes } else { Bytes::copy_from_slice(&bytes) })
    }

    /// Whether the log holds only zeroes from `offset` on. Also true if the log ends at `offset`.
    fn is_zero_from(&mut self, offset: u64) -> io::Result<bool> {
        self.ahead.is_zero(self.source, offset..self.size)
    }
}

/// Fills `into`, or fails with `UnexpectedEof`.
///
/// # Errors
/// If the device reports an I/O error, or if the bytes end early.
pub fn read_exact_at<S: ReadAt + ?Sized>(source: &S, offset: u64, into: &mut [u8]) -> io::Result<()> {
    if source.read_at(offset, into)? == into.len() {
        Ok(())
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
