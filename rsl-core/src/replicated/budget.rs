//! Keeps the total size of a member's pending writes within its `queue_limit`.
//!
//! The replica counts a request only while it is queued. A write holds memory for longer, because it may wait
//! for the set's version, the set's time or a restart, and then for its caller to take the answer. So each
//! write reserves its bytes before it waits, and releases them when it returns. A single command learns its
//! length by being encoded, whereas the commands of `write_many` are measured before any of them is copied.
//!
//! A write uses more memory than `queue_limit` counts for it, and a small one far more. So in a process with
//! a memory limit, the writes must also fit into a second allowance, which counts what they really cost.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use super::request::too_large;
use super::{Codec, WriteError};
use crate::node::RequestQueue;

/// The memory that an open call uses beyond its commands. The costs are those of the costliest language, as
/// `docs/spec/security.md` lists them.
const COST_OF_CALL: u64 = 1280;
/// The memory that each command of a call uses beyond its bytes.
const COST_OF_COMMAND: u64 = 320;
/// A command's bytes are in the call of a binding, in the request, and in the log entry.
const COPIES_OF_COMMAND: u64 = 3;
/// The answer of a key is in the call, in the table of keys, and in the proof of a checkpoint.
const COPIES_OF_ANSWER: u64 = 3;

/// A number of bytes that calls share. A sole call always fits.
#[derive(Debug)]
struct Allowance {
    reserved: AtomicU64,
    limit: u64,
}

impl Allowance {
    const fn new(limit: u64) -> Allowance {
        Allowance { reserved: AtomicU64::new(0), limit }
    }

    /// The reserved total with `bytes` more, or `None` if they do not fit.
    #[inline]
    const fn total_with(&self, reserved: u64, bytes: u64) -> Option<u64> {
        let total = reserved + bytes;
        if reserved == 0 || total <= self.limit { Some(total) } else { None }
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.total_with(self.reserved.load(Ordering::Relaxed), bytes).is_some()
    }

    #[inline]
    fn take(&self, bytes: u64) -> bool {
        let add = |reserved| self.total_with(reserved, bytes);
        self.reserved.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    #[inline]
    fn release(&self, bytes: u64) {
        self.reserved.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// What a call needs of each allowance.
#[derive(Clone, Copy, Debug)]
struct Size {
    queued: u64,
    memory: u64,
}

impl Size {
    const EMPTY_CALL: Size = Size { queued: 0, memory: COST_OF_CALL };

    #[inline]
    const fn with_command(self, length: u64) -> Size {
        Size {
            queued: self.queued + RequestQueue::size_of(length),
            memory: self.memory + COST_OF_COMMAND + COPIES_OF_COMMAND * length,
        }
    }
}

/// The number of bytes that the pending writes of a member may occupy.
#[derive(Debug)]
pub struct Budget {
    queued: Allowance,
    memory: Option<Allowance>,
    pub(super) longest_command: u64,
}

/// The bytes that one call has reserved. Dropping the reservation returns them to the budget.
#[derive(Debug)]
#[must_use]
pub(super) struct Reservation<'a> {
    budget: &'a Budget,
    size: Size,
}

impl Reservation<'_> {
    /// Also reserves the memory for a stored answer of this length, if there is room.
    pub(super) fn add_answer(&mut self, length: u64) -> bool {
        let Some(memory) = &self.budget.memory else { return true };
        // Without its earlier part, a sole call still counts as one.
        memory.release(self.size.memory);
        let wanted = std::mem::take(&mut self.size.memory) + COPIES_OF_ANSWER * length;
        let fits = memory.take(wanted);
        if fits {
            self.size.memory = wanted;
        }
        fits
    }
}

impl Drop for Reservation<'_> {
    #[inline]
    fn drop(&mut self) {
        self.budget.queued.release(self.size.queued);
        if let Some(memory) = &self.budget.memory {
            memory.release(self.size.memory);
        }
    }
}

/// A writer that counts the bytes of a command and discards them.
struct ByteCounter {
    count: u64,
    limit: u64,
}

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.count += bytes.len() as u64;
        if self.count > self.limit { Err(too_large()) } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Budget {
    pub(super) const fn new(limit: u64, longest_command: u64) -> Budget {
        Budget { queued: Allowance::new(limit), memory: None, longest_command }
    }

    /// Also limits the memory that the open calls really use.
    pub(super) fn within_memory(self, limit: Option<u64>) -> Budget {
        Budget { memory: limit.map(Allowance::new), ..self }
    }

    /// Returns the maximum number of bytes that one call may reserve. This can exceed `limit`, because the
    /// longest allowed command must fit when no other call is pending.
    #[must_use]
    pub fn largest_call(&self) -> u64 {
        self.queued.limit.max(RequestQueue::size_of(self.longest_command))
    }

    /// The bytes that a call has to reserve for commands of these lengths.
    fn size_of(&self, lengths: impl IntoIterator<Item = io::Result<u64>>) -> Result<Size, WriteError> {
        let mut size = Size::EMPTY_CALL;
        let largest_call = self.largest_call();
        for length in lengths {
            let length = length.map_err(WriteError::Invalid)?;
            if length > self.longest_command {
                return Err(WriteError::Invalid(too_large()));
            }
            size = size.with_command(length);
            if size.queued > largest_call {
                let why = format!(
                    "the commands of one call may count {largest_call} bytes: split them, or raise queue_limit"
                );
                return Err(WriteError::Invalid(io::Error::other(why)));
            }
        }
        Ok(size)
    }

    /// Checks whether a call with commands of these lengths would fit into the budget now.
    ///
    /// # Errors
    /// [`WriteError::Busy`], or [`WriteError::Invalid`] if the call can never fit.
    pub fn check(&self, lengths: impl IntoIterator<Item = u64>) -> Result<(), WriteError> {
        let size = self.size_of(lengths.into_iter().map(Ok))?;
        let has_memory = self.memory.as_ref().is_none_or(|memory| memory.has_room(size.memory));
        if has_memory && self.queued.has_room(size.queued) { Ok(()) } else { Err(WriteError::Busy) }
    }

    /// Reserves the bytes that these commands need from the memory budget.
    pub(super) fn take<'a, C: Codec>(
        &self,
        commands: impl IntoIterator<Item = &'a C>,
    ) -> Result<Reservation<'_>, WriteError> {
        let measure = |command: &C| {
            let mut counter = ByteCounter { count: 0, limit: self.longest_command };
            command.encode(&mut counter).map(|()| counter.count)
        };
        self.take_size(self.size_of(commands.into_iter().map(measure))?).ok_or(WriteError::Busy)
    }

    /// Reserves the bytes for a single command of at most `longest_command` bytes, if there is room.
    #[inline]
    pub(super) fn take_length(&self, length: u64) -> Option<Reservation<'_>> {
        self.take_size(Size::EMPTY_CALL.with_command(length))
    }

    #[inline]
    fn take_size(&self, size: Size) -> Option<Reservation<'_>> {
        if !self.queued.take(size.queued) {
            return None;
        }
        if let Some(memory) = &self.memory
            && !memory.take(size.memory)
        {
            self.queued.release(size.queued);
            return None;
        }
        Some(Reservation { budget: self, size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-62]
    #[test]
    fn the_answers_of_open_writes_count_as_memory() {
        let budget = Budget::new(1 << 20, 1000).within_memory(Some(100_000));
        let call = |answer| budget.take_length(10).and_then(|mut it| it.add_answer(answer).then_some(it));
        assert!(call(1 << 30).is_some(), "a sole call always fits");
        let open: Vec<_> = std::iter::from_fn(|| call(10_000)).take(100).collect();
        assert_eq!(open.len(), 3);
        drop(open);
        assert_eq!(budget.memory.as_ref().unwrap().reserved.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn calls_share_the_limit_and_a_lone_one_may_be_as_large_as_a_command() {
        let (budget, short, long) = (Budget::new(200, 1000), vec![0_u8; 36], vec![0_u8; 1000]);
        let shares = [budget.take([&short]).unwrap(), budget.take([&short]).unwrap()];
        assert!(matches!(budget.take([&()]), Err(WriteError::Busy)));
        assert!(matches!(budget.check([0]), Err(WriteError::Busy)));
        drop(shares);
        drop(budget.take([&long]).unwrap());
        drop(budget.take([&short; 10]).unwrap());
        assert!(matches!(budget.take([&vec![0_u8; 1001]]), Err(WriteError::Invalid(_))));
        assert!(matches!(budget.take(std::iter::repeat(&short)), Err(WriteError::Invalid(_))));
        assert!(matches!(budget.check([u64::MAX]), Err(WriteError::Invalid(_))));
        assert_eq!(budget.queued.reserved.load(Ordering::Relaxed), 0);
    }

    /// [DEC-16]
    #[test]
    fn a_memory_limit_bounds_what_the_open_calls_really_use() {
        let budget = Budget::new(1 << 20, 1000).within_memory(Some(1 << 20));
        let fill = |commands: usize| -> Vec<Reservation<'_>> {
            std::iter::from_fn(|| budget.take(std::iter::repeat_n(&(), commands)).ok()).collect()
        };
        let open = fill(1);
        assert_eq!(open.len(), 655);
        assert!(matches!(budget.check([0]), Err(WriteError::Busy)));
        drop(open);
        assert_eq!(fill(100).len(), 31);
        let long = vec![0_u8; 1000];
        let open: Vec<_> = std::iter::from_fn(|| budget.take([&long]).ok()).collect();
        assert_eq!(open.len(), 227);
        drop(open);
        assert_eq!(fill(10_000).len(), 1, "a sole call always fits");
        assert_eq!(budget.queued.reserved.load(Ordering::Relaxed), 0);
        assert_eq!(budget.memory.unwrap().reserved.load(Ordering::Relaxed), 0);
    }
}
