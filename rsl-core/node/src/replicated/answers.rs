//! Encodes the answers of a batch, and keeps a checksum of each for the comparison with the other members [V7-49].

use std::panic::{AssertUnwindSafe, catch_unwind};

use rsl_core_protocol::wire::checksum;

use super::{Answer, Position};
use crate::shared::Applied;

/// The buffer is given back after a longer answer.
const KEPT_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Answers {
    /// The last answer.
    bytes: Vec<u8>,
    /// The index of each applied command in the present batch, with the checksum of its answer.
    checksums: Vec<(u32, u64)>,
    /// The application's encoder has panicked. One that never repeats an answer may never have had a working one.
    is_broken: bool,
}

impl Answers {
    /// Notes the answer to a command. Returns its bytes.
    pub(super) fn add(&mut self, index: u32, answer: &impl Answer) -> Result<&[u8], String> {
        if self.is_broken {
            return Err("its encoder has panicked".to_owned());
        }
        self.bytes.clear();
        let Ok(encoded) = catch_unwind(AssertUnwindSafe(|| answer.encode(&mut self.bytes))) else {
            tracing::warn!(
                "the encoder of the answers has panicked, so they are neither compared nor repeated any more"
            );
            self.is_broken = true;
            return Err("its encoder has panicked".to_owned());
        };
        self.checksums.push((index, if encoded.is_ok() { checksum(&self.bytes) } else { 0 }));
        encoded.map(|()| &self.bytes[..]).map_err(|error| error.to_string())
    }

    /// Adds the batch of `applied.decree` to what the members compare.
    pub(super) fn publish(&mut self, applied: &mut Applied) {
        for (index, checksum) in self.checksums.drain(..) {
            // The same answers in another order give another sum.
            let mixed = (checksum ^ checksum >> 29).wrapping_mul(
                (applied.decree.0 << 32 | u64::from(index) << 1 | 1).wrapping_mul(0x9E37_79B9_7F4A_7C15),
            );
            applied.of_decree = applied.of_decree.wrapping_add(mixed);
            applied.trail.add(Position { decree: applied.decree, index }, (mixed >> 32) as u32);
        }
        applied.lacks_answers = self.is_broken;
        if self.bytes.capacity() > KEPT_BYTES {
            self.bytes = Vec::new();
        }
    }
}
