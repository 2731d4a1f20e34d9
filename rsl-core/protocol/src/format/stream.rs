//! Reads the log records that a member sends in answer to a `FetchVotes` request. The rules are stricter than
//! for a log on disk [WIRE-39] [XFER-22].

use std::io::{self, Read};

use bytes::{Bytes, BytesMut};

use super::record::{PAGE_LEN, Record, RecordError, record_head, round_to_page};
use crate::wire::codec::CookieLimit;

/// The greatest size of a buffer that several records share. That of a longer record grows by this many bytes
/// at a time [HARD-360].
const GROWTH: usize = 64 * 1024;

/// Why a transfer failed. The records before the failure remain valid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The connection failed, or ended inside a record (`UnexpectedEof`).
    #[error("the stream broke: {0}")]
    Io(#[from] io::Error),
    /// A record is invalid or damaged.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A record is longer than the limit.
    #[error("a record of {0} bytes is longer than allowed")]
    TooLong(u32),
}

/// Reads the log records that another member sends. The buffer grows as bytes arrive, up to the maximum
/// record size. The reader needs no buffer of its own.
#[derive(Debug)]
pub struct RecordStream<R> {
    reader: R,
    /// Begins with the next record. Its first `filled` bytes have arrived.
    buffer: BytesMut,
    filled: usize,
    /// The longest record that is accepted.
    cap: u64,
    /// The length of all complete records so far, with padding.
    offset: u64,
    /// The stream has ended or failed.
    ended: bool,
}

impl<R: Read> RecordStream<R> {
    /// Creates a stream that reads log records of at most `cap` bytes from `reader`. `cap` should be well
    /// above the message limit, because legacy logs can contain larger votes [HARD-360] [HARD-558].
    pub fn new(reader: R, cap: u64) -> RecordStream<R> {
        RecordStream { reader, buffer: BytesMut::new(), filled: 0, cap, offset: 0, ended: false }
    }

    /// The length of all complete records so far, with padding.
    #[must_use]
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next log record, or `None` at the end of the stream and after an error.
    ///
    /// # Errors
    /// If reading fails, or the stream contains anything but a valid record. Any error ends the transfer.
    pub fn next_record(&mut self) -> Result<Option<Record>, StreamError> {
        if self.ended {
            return Ok(None);
        }
        let result = self.read_record();
        self.ended = !matches!(result, Ok(Some(_)));
        result
    }

    fn read_record(&mut self) -> Result<Option<Record>, StreamError> {
        if !self.fill(PAGE_LEN)? {
            return if self.filled == 0 { Ok(None) } else { Err(cut_off()) };
        }
        let (raw, id) = record_head(&Bytes::copy_from_slice(&self.buffer[..PAGE_LEN]))?;
        let too_long = || StreamError::TooLong(raw.length);
        if u64::from(raw.length) > self.cap {
            return Err(too_long());
        }
        let padded = usize::try_from(round_to_page(u64::from(raw.length))).map_err(|_| too_long())?;
        if !self.fill(padded)? {
            return Err(cut_off());
        }
        let bytes = self.buffer.split_to(padded).freeze();
        self.filled -= padded;
        let record = Record::decode_behind(&raw, id, &bytes, CookieLimit::Enforced)?;
        self.offset += padded as u64;
        Ok(Some(record))
    }

    /// Reads until the buffer has `wanted` bytes. Returns false if the stream ends before.
    fn fill(&mut self, wanted: usize) -> io::Result<bool> {
        while self.filled < wanted {
            if self.filled == self.buffer.len() {
                self.grow(wanted);
            }
            match self.reader.read(&mut self.buffer[self.filled..]) {
                Ok(0) => return Ok(false),
                Ok(count) => self.filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn grow(&mut self, wanted: usize) {
        if wanted > GROWTH {
            // The buffer ends with the record. Otherwise the next one would keep all of it alive.
            self.buffer.resize(wanted.min(self.filled + GROWTH), 0);
            return;
        }
        // A short transfer gets short buffers, because its last record may be kept for long.
        let received = usize::try_from(self.offset).unwrap_or(GROWTH);
        let length = received.clamp(wanted, GROWTH);
        let mut buffer = BytesMut::with_capacity(length);
        buffer.extend_from_slice(&self.buffer);
        buffer.resize(length, 0);
        self.buffer = buffer;
    }
}

fn cut_off() -> StreamError {
    io::Error::from(io::ErrorKind::UnexpectedEof).into()
}
