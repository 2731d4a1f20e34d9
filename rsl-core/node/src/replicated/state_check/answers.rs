//! Encodes the answers of a batch, and keeps a checksum of each for the comparison with the other
//! members [V7-49].

use std::panic::{AssertUnwindSafe, catch_unwind};

use rsl_core_protocol::wire::checksum;

use crate::replicated::Answer;
use crate::state_check::Applied;

/// The largest buffers, in bytes, that the next batch reuses for its answers.
const MAX_REUSED_SIZE: usize = 256 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// The answers of the current batch. Streams of applied commands get them afterwards.
    batch: Encoded,
    /// The index of each applied command in the present batch, with the checksum of its answer.
    checksums: Vec<(u32, u64)>,
    /// True if the application has panicked while encoding an answer. That is tolerated, because a service
    /// needs encoded answers only to reply to duplicate requests.
    is_broken: bool,
}

/// The encoded answers of one batch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Encoded {
    bytes: Vec<u8>,
    /// For each command whose answer could be encoded: its index, and where the answer ends in `bytes`.
    ends: Vec<(u32, usize)>,
}

impl Encoded {
    pub(crate) fn get(&self, index: u32) -> Option<&[u8]> {
        let place = self.ends.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        let (_, end) = self.ends[place];
        let start = self.ends[..place].last().map_or(0, |(_, previous_end)| *previous_end);
        Some(&self.bytes[start..end])
    }

    pub(crate) const fn size(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<(u32, usize)>()
    }
}

impl Answers {
    /// Encodes the answer to the command at `index`, records its checksum, and returns the encoded bytes.
    pub(crate) fn add(&mut self, index: u32, answer: &impl Answer) -> Result<&[u8], String> {
        if self.is_broken {
            return Err("its encoder has panicked".to_owned());
        }
        let Encoded { bytes, ends } = &mut self.batch;
        let begin = ends.last().map_or(0, |(_, end)| *end);
        // An encoder that has failed may have left a partial answer.
        bytes.truncate(begin);
        let Ok(encoded) = catch_unwind(AssertUnwindSafe(|| answer.encode(bytes))) else {
            tracing::warn!(
                "the encoder of the answers has panicked, so they are neither compared nor repeated any more"
            );
            self.is_broken = true;
            return Err("its encoder has panicked".to_owned());
        };
        self.checksums.push((index, if encoded.is_ok() { checksum(&bytes[begin..]) } else { 0 }));
        encoded.map_err(|error| error.to_string())?;
        ends.push((index, bytes.len()));
        Ok(&bytes[begin..])
    }

    /// Ends a batch, and returns its encoded answers.
    pub(crate) fn take(&mut self) -> Encoded {
        if self.batch.size() > MAX_REUSED_SIZE {
            return std::mem::take(&mut self.batch);
        }
        // One copy is cheaper than growing new buffers step by step, and has no spare room to be kept.
        let copy = self.batch.clone();
        self.batch.bytes.clear();
        self.batch.ends.clear();
        copy
    }

    /// Adds the answer checksums of the batch of `applied.decree` to the running checksums that the members
    /// compare.
    pub(crate) fn publish(&mut self, applied: &mut Applied) {
        let decree = applied.decree;
        for (index, checksum) in &mut self.checksums {
            // The same answers in another order give another checksum.
            let factor = (decree.0 << 32 | u64::from(*index) << 1 | 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            *checksum = (*checksum ^ *checksum >> 29).wrapping_mul(factor);
            applied.answers_of_decree = applied.answers_of_decree.wrapping_add(*checksum);
        }
        let upper_halves = self.checksums.iter().map(|(index, mixed)| (*index, (mixed >> 32) as u32));
        applied.command_checksums.add(decree, upper_halves);
        self.checksums.clear();
        applied.lacks_answers = self.is_broken;
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_batch_keeps_only_its_own_answers() {
        let mut answers = Answers::default();
        for length in [100, 3, 2 * MAX_REUSED_SIZE, 5] {
            let answer = vec![7_u8; length];
            answers.add(1, &answer).unwrap();
            let encoded = answers.take();
            assert_eq!((encoded.get(0), encoded.get(1)), (None, Some(&answer[..])));
            assert!(encoded.size() < length + 100, "a stream keeps no room of an earlier batch");
            assert!(answers.batch.size() <= MAX_REUSED_SIZE);
        }
    }
}
