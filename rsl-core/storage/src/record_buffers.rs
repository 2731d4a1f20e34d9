//! The bytes of one write, kept in several buffers so that a long vote is not copied.

use bytes::Bytes;

use crate::format::Record;
use crate::wire::EncodeError;

/// A write of at least this many bytes is faster if it bypasses the page cache.
pub(crate) const MIN_UNCACHED_WRITE: usize = 128 * 1024;

/// A sequence of encoded log records, held in one or more buffers.
#[derive(Debug, Default)]
pub(crate) struct RecordBuffers {
    /// The long votes, each with the offset in `copied` at which it must be inserted.
    long_votes: Vec<(usize, Bytes)>,
    long_votes_len: usize,
    /// All records that are not in `long_votes`, and all padding.
    copied: Vec<u8>,
}

impl RecordBuffers {
    pub(crate) const fn len(&self) -> usize {
        self.long_votes_len + self.copied.len()
    }

    /// Returns the number of bytes that stay allocated after [`clear`](Self::clear).
    pub(crate) const fn capacity(&self) -> usize {
        self.copied.capacity()
    }

    pub(crate) fn clear(&mut self) {
        self.long_votes.clear();
        self.long_votes_len = 0;
        self.copied.clear();
    }

    pub(crate) fn push(&mut self, record: &Record) -> Result<(), EncodeError> {
        match record {
            Record::Vote(vote) if vote.encoded().len() >= MIN_UNCACHED_WRITE => {
                let padding = (vote.encoded().len() as u64..record.padded_len()).count();
                self.long_votes.push((self.copied.len(), vote.encoded().clone()));
                self.long_votes_len += vote.encoded().len();
                self.copied.resize(self.copied.len() + padding, 0);
                Ok(())
            }
            _ => record.append_to(&mut self.copied),
        }
    }

    pub(crate) fn extend(&mut self, next: &RecordBuffers) {
        self.long_votes
            .extend(next.long_votes.iter().map(|(offset, vote)| (self.copied.len() + offset, vote.clone())));
        self.long_votes_len += next.long_votes_len;
        self.copied.extend_from_slice(&next.copied);
    }

    /// All bytes, if they are in a single buffer.
    pub(crate) fn as_single_slice(&self) -> Option<&[u8]> {
        self.long_votes.is_empty().then_some(&self.copied)
    }

    pub(crate) fn slices(&self) -> Vec<&[u8]> {
        let mut slices = Vec::with_capacity(2 * self.long_votes.len() + 1);
        let mut start = 0;
        for (offset, vote) in &self.long_votes {
            slices.extend([&self.copied[start..*offset], &vote[..]]);
            start = *offset;
        }
        slices.push(&self.copied[start..]);
        slices
    }
}

/// Cuts the bytes of `parts` into pieces of `length` bytes. The last one may be shorter, and none is empty.
pub(crate) fn pieces<'a>(parts: &[&'a [u8]], length: usize) -> impl Iterator<Item = Vec<&'a [u8]>> {
    let mut parts = parts.iter().copied().filter(|part| !part.is_empty());
    // The end of a part that did not fit into the previous piece.
    let mut carried_over = None;
    std::iter::from_fn(move || {
        let mut piece = Vec::new();
        let mut free = length;
        while free > 0
            && let Some(part) = carried_over.take().or_else(|| parts.next())
        {
            let (taken, excess) = part.split_at(free.min(part.len()));
            piece.push(taken);
            free -= taken.len();
            if !excess.is_empty() {
                carried_over = Some(excess);
            }
        }
        if piece.is_empty() { None } else { Some(piece) }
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
        for lengths in [
            [5, MIN_UNCACHED_WRITE],
            [MIN_UNCACHED_WRITE + 1, 2 * MIN_UNCACHED_WRITE],
            [MIN_UNCACHED_WRITE, 600],
        ] {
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
        assert_eq!((all.len(), all.as_single_slice()), (expected.len(), None));
        for length in [512, MIN_UNCACHED_WRITE, expected.len(), expected.len() + 1] {
            assert!(pieces(&all.slices(), length).map(|piece| piece.concat()).eq(expected.chunks(length)));
        }
    }
}
