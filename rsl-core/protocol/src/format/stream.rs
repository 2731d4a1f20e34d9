//! Reads the log records that a member sends in answer to a `FetchVotes` request. The rules are stricter than
//! for a log on disk [WIRE-39] [XFER-22].

use std::io::{self, Read};

use bytes::Bytes;

use super::record::{PAGE, Record, RecordError, record_head, round_to_page};

/// A record's buffer grows by this many bytes at a time [HARD-360].
const GROWTH: u64 = 64 * 1024;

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
/// record size.
#[derive(Debug)]
pub struct RecordStream<R> {
    reader: R,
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
    pub const fn new(reader: R, cap: u64) -> RecordStream<R> {
        RecordStream { reader, cap, offset: 0, ended: false }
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
        let mut buffer = Vec::new();
        self.fill(&mut buffer, PAGE)?;
        if buffer.is_empty() {
            return Ok(None);
        }
        if (buffer.len() as u64) < PAGE {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let page = Bytes::from(buffer);
        let (raw, _) = record_head(&page)?;
        if u64::from(raw.length) > self.cap {
            return Err(StreamError::TooLong(raw.length));
        }
        let padded = round_to_page(u64::from(raw.length));
        let mut buffer = Vec::from(page);
        while (buffer.len() as u64) < padded {
            let before = buffer.len() as u64;
            let wanted = (padded - before).min(GROWTH);
            self.fill(&mut buffer, wanted)?;
            if (buffer.len() as u64) < before + wanted {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        let record = Record::decode(&buffer.into())?;
        self.offset += padded;
        Ok(Some(record))
    }

    /// Reads up to `wanted` bytes, and fewer only at the end of the stream.
    fn fill(&mut self, buffer: &mut Vec<u8>, wanted: u64) -> io::Result<()> {
        (&mut self.reader).take(wanted).read_to_end(buffer)?;
        Ok(())
    }
}
