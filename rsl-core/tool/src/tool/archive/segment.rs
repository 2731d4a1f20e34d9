//! The format of a segment: a header, and then one chosen vote for each decree (docs/spec/archive.md).

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use rsl_core::types::{Decree, SetId};
use rsl_core_node::replicated::Time;
use rsl_core_protocol::format::{ReadAhead, is_zero, read_exact_at};
use rsl_core_protocol::wire::{Vote, checksum};
use rsl_core_storage::{Disk, DiskFile, OpenMode};

use super::names::segment_name;

const MAGIC: &[u8; 8] = b"RSLSEG01";
const HEADER_LEN: usize = 64;
/// The bytes before each vote.
const HEAD_LEN: usize = 28;
/// Follows the time after a vote. An entry that ended with a zero would pass for an interrupted write if it
/// were damaged.
const CAUGHT_UP: u8 = 1;

/// How far a segment reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    /// The decree in the segment's name.
    pub(super) first: Decree,
    pub(super) last: Decree,
    /// The offset after the entry of `last`.
    pub(super) len: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) set: SetId,
    pub(super) first: Decree,
    /// The segment before this one. That tells a gap from a file that is missing or cut.
    pub(super) previous: Option<Extent>,
}

impl Header {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_slice(MAGIC);
        out.put_slice(&self.set.to_bytes());
        out.put_u64_le(self.first.0);
        for number in
            self.previous.map_or([0; 3], |previous| [previous.first.0, previous.last.0, previous.len])
        {
            out.put_u64_le(number);
        }
        out.put_u64_le(checksum(&out[start..]));
    }

    fn decode(bytes: &[u8; HEADER_LEN]) -> Option<Header> {
        let (set, mut fields) = verified(bytes)?.strip_prefix(MAGIC)?.split_first_chunk()?;
        let first = Decree(fields.get_u64_le());
        let previous = Extent {
            first: Decree(fields.get_u64_le()),
            last: Decree(fields.get_u64_le()),
            len: fields.get_u64_le(),
        };
        let previous = (previous.first > Decree::ZERO).then_some(previous);
        let is_in_order = previous.is_none_or(|previous| (previous.first..first).contains(&previous.last));
        is_in_order.then_some(Header { set: SetId::from_bytes(*set)?, first, previous })
    }
}

/// Returns the bytes before the checksum that ends them, if it is right.
fn verified(bytes: &[u8]) -> Option<&[u8]> {
    let (fields, sum) = bytes.split_last_chunk()?;
    (checksum(fields) == u64::from_le_bytes(*sum)).then_some(fields)
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// When the archiver got the proof, by its own clock.
    pub(super) received: Time,
    /// When the archiver was last caught up without this vote, so its requests were acknowledged later. It is
    /// stored after the vote, where release 1.5.0 ignores it [WIRE-85].
    pub(super) caught_up: Option<Time>,
    pub(super) vote: Vote,
}

impl Entry {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_bytes(0, HEAD_LEN);
        out.put_slice(self.vote.encoded());
        let has_room = u32::try_from(self.vote.encoded().len() + size_of::<u64>() + 1).is_ok();
        if let Some(time) = self.caught_up.filter(|_| has_room) {
            out.put_u64_le(time.0);
            out.put_u8(CAUGHT_UP);
        }

        let (head, body) = out[start..].split_at_mut(HEAD_LEN);
        let (fields, sum) = head.split_last_chunk_mut().expect("the head ends with a checksum");
        let mut rest = &mut *fields;
        rest.put_u32_le(u32::try_from(body.len()).expect("a message has a length of 32 bits"));
        rest.put_u64_le(self.received.0);
        // The vote's own checksum leaves out its version.
        rest.put_u64_le(checksum(body));
        *sum = checksum(fields).to_le_bytes();
    }
}

/// Why a segment cannot be read further.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    /// A sentence that names the file.
    pub(super) text: String,
    /// The system has failed, which says nothing about the stored bytes.
    pub(super) may_pass: bool,
}

impl Fault {
    pub(super) fn damage(first: Decree, why: impl Display) -> Fault {
        Fault { text: format!("{}: {why}", segment_name(first)), may_pass: false }
    }
}

impl From<Fault> for String {
    fn from(fault: Fault) -> String {
        fault.text
    }
}

/// Reads the entries of a segment in order. Their votes point into the piece of the file that was read.
pub(super) struct Reader {
    pub(super) header: Header,
    file: Arc<dyn DiskFile>,
    ahead: ReadAhead,
    /// The size that the file had when it was opened. The archiver may be appending.
    size: u64,
    /// The offset and the decree of the next entry.
    offset: u64,
    decree: Decree,
}

impl Reader {
    pub(super) fn open(disk: &dyn Disk, dir: &Path, first: Decree) -> Result<Reader, Fault> {
        let name = segment_name(first);
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Fault::damage(first, "it is cut inside its header"),
            _ => Fault { may_pass: true, ..Fault::damage(first, error) },
        };
        let file = disk.open(&dir.join(&name), OpenMode::Read).map_err(failed)?;
        let size = file.size().map_err(failed)?;
        let mut bytes = [0; HEADER_LEN];
        read_exact_at(&*file, 0, &mut bytes).map_err(failed)?;
        let header = Header::decode(&bytes).ok_or_else(|| Fault::damage(first, "its header is damaged"))?;
        if header.first != first {
            return Err(Fault::damage(
                first,
                format_args!("it has the contents of {}", segment_name(header.first)),
            ));
        }
        Ok(Reader {
            header,
            file,
            ahead: ReadAhead::up_to(size),
            size,
            offset: HEADER_LEN as u64,
            decree: first,
        })
    }

    /// The part that has been read.
    pub(super) fn extent(&self) -> Option<Extent> {
        let first = self.header.first;
        (self.decree > first).then(|| Extent { first, last: self.decree.previous(), len: self.offset })
    }

    /// Returns `None` at the end of the file, and at a write that was interrupted. Only the next segment or
    /// the index can tell whether the file should go on.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>, Fault> {
        self.read_entry().map_err(|error| {
            let why = format!("decree {}, at offset {}: {error}", self.decree, self.offset);
            Fault { may_pass: error.raw_os_error().is_some(), ..Fault::damage(self.header.first, why) }
        })
    }

    fn read_entry(&mut self) -> io::Result<Option<Entry>> {
        let body_start = self.offset + HEAD_LEN as u64;
        if body_start > self.size {
            return Ok(None);
        }
        let head = self.ahead.read(&*self.file, self.offset..body_start)?;
        let Some(mut fields) = verified(&head).filter(|_| !is_zero(&head)) else {
            return self.end_at_damage(&head, body_start);
        };
        let end = body_start + u64::from(fields.get_u32_le());
        let received = Time(fields.get_u64_le());
        let expected = fields.get_u64_le();
        if end > self.size {
            return Ok(None);
        }
        // The next read can then reuse the memory.
        drop(head);
        let bytes = self.ahead.read(&*self.file, body_start..end)?;
        if checksum(&bytes) != expected {
            return self.end_at_damage(&bytes, end);
        }
        let vote = Vote::decode_own(&bytes).map_err(io::Error::other)?;
        let caught_up = match bytes[vote.encoded().len()..].split_first_chunk() {
            Some((time, [CAUGHT_UP, ..])) => Some(Time(u64::from_le_bytes(*time))),
            _ => None,
        };
        if vote.decree() != self.decree {
            return Err(io::Error::other(format!("the entry has decree {}", vote.decree())));
        }
        self.offset = end;
        self.decree = self.decree.next();
        Ok(Some(Entry { received, caught_up, vote }))
    }

    /// After a power failure, some file systems show zeroes in place of the last writes. Any other wrong
    /// `bytes`, which end at the offset `end`, are damage.
    fn end_at_damage(&mut self, bytes: &[u8], end: u64) -> io::Result<Option<Entry>> {
        let is_interrupted = bytes.last() == Some(&0) && self.ahead.is_zero(&*self.file, end..self.size)?;
        if is_interrupted { Ok(None) } else { Err(io::Error::other("the entry is damaged")) }
    }
}
