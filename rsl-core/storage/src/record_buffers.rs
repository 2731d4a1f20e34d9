//! The bytes of one write, kept in several buffers so that a long vote is not copied.

use bytes::Bytes;

use crate::format::Record;
use crate::wire::EncodeError;

/// A write of at least this many bytes is faster if it bypasses the page cache.
pub(crate) const UNCACHED: usize = 128 * 1024;

/// A sequence of encoded log records, held in one or more buffers.
#[derive(Debug, Default)]
pub(crate) struct RecordBuffers {
    /// The long votes, each with the offset in `rest` at which it must be inserted.
    long: Vec<(usize, Bytes)>,
    long_len: usize,
    /// All records that are not in `long`, and all padding.
    rest: Vec<u8>,
}

impl RecordBuffers {
    pub(crate) const fn len(&self) -> usize {
        self.long_len + self.rest.len()
    }

    /// Returns the number of bytes that stay allocated after [`clear`](Self::clear).
    pub(crate) const fn capacity(&self) -> usize {
        self.rest.capacity()
    }

    pub(crate) fn clear(&mut self) {
        self.long.clear();
        self.long_len = 0;
        self.rest.clear();
    }

    pub(crate) fn push(&mut self, record: &Record) -> Result<(), EncodeError> {
        match record {
            Record::Vote(vote) if vote.encoded().len() >= UNCACHED => {
                let padding = (vote.encoded().len() as u64..record.padded_len()).count();
                self.long.push((self.rest.len(), vote.encoded().clone()));
                self.long_len += vote.encoded().len();
                self.rest.resize(self.rest.len() + padding, 0);
                Ok(())
            }
            _ => record.append_to(&mut self.rest),
        }
    }

    pub(crate) fn extend(&mut self, next: &RecordBuffers) {
        self.long.extend(next.long.iter().map(|(at, vote)| (self.rest.len() + at, vote.clone())));
        self.long_len += next.long_len;
        self.rest.extend_from_slice(&next.rest);
    }

    /// All bytes, if they are in a single buffer.
    pub(crate) fn whole(&self) -> Option<&[u8]> {
        self.long.is_empty().then_some(&self.rest)
    }

    pub(crate) fn slices(&self) -> Vec<&[u8]> {
        let mut slices = Vec::with_capacity(2 * self.long.len() + 1);
        let mut done = 0;
        for (at, vote) in &self.long {
            slices.extend([&self.rest[done..*at], &vote[..]]);
            done = *at;
        }
        slices.push(&self.rest[done..]);
        slices
    }
}

/// Cuts the bytes of `parts` into pieces of `length` bytes. The last one may be shorter, and none is empty.
pub(crate) fn pieces<'a>(parts: &[&'a [u8]], length: usize) -> impl Iterator<Item = Vec<&'a [u8]>> {
    let mut parts = parts.iter().copied().filter(|part| !part.is_empty());
    let mut left = None;
    std::iter::from_fn(move || {
        let mut piece = Vec::new();
        let mut room = length;
        while room > 0
            && let Some(part) = left.take().or_else(|| parts.next())
        {
            let (taken, rest) = part.split_at(room.min(part.len()));
            piece.push(taken);
            room -= taken.len();
            left = Some(rest).filter(|rest| !rest.is_empty());
        }
        Some(piece).filter(|piece| !piece.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Ballot, Decree, MemberId, ProtocolVersion};
    use crate::wire::{Header, Vote, VoteContent};

    #[test]
    fn parts_hold_the_same_bytes_as_one_buffer() {
        let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(1), 1, Ballot::EMPTY);
        let (mut all, mut expected) = (RecordBuffers::default(), Vec::new());
        for lengths in [[5, UNCACHED], [UNCACHED + 1, 2 * UNCACHED], [UNCACHED, 600]] {
            let mut parts = RecordBuffers::default();
            for (byte, length) in (1..).zip(lengths) {
                let content =
                    VoteContent { requests: vec![vec![byte; length].into()], ..VoteContent::default() };
                let record = Record::Vote(Vote::new(header, &content).unwrap());
                parts.push(&record).unwrap();
                record.append_to(&mut expected).unwrap();
            }
            all.extend(&parts);
        }
        assert_eq!((all.len(), all.whole()), (expected.len(), None));
        for length in [512, UNCACHED, expected.len(), expected.len() + 1] {
            assert!(pieces(&all.slices(), length).map(|piece| piece.concat()).eq(expected.chunks(length)));
        }
    }
}
