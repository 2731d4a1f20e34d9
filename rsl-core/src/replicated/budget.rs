//! Keeps the total size of a member's pending writes within its `queue_limit`.
//!
//! The replica counts a request only while it is queued. A write holds memory for longer, because it may wait
//! for the set's version, the set's time or a restart, and then for its caller to take the answer. So each
//! write reserves its bytes before it copies anything, and releases them when it returns.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use super::request::too_large;
use super::{Codec, WriteError};
use crate::node::RequestQueue;

/// The number of bytes that the pending writes of a member may occupy.
#[derive(Debug)]
pub struct Budget {
    reserved: AtomicU64,
    limit: u64,
    pub(super) longest_command: u64,
}

/// The bytes that one call has reserved. Dropping the reservation returns them to the budget.
#[derive(Debug)]
#[must_use]
pub(super) struct Reservation<'a> {
    budget: &'a Budget,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    #[inline]
    fn drop(&mut self) {
        self.budget.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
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
        Budget { reserved: AtomicU64::new(0), limit, longest_command }
    }

    /// Returns the maximum number of bytes that one call may reserve. This can exceed `limit`, because the
    /// longest allowed command must fit when no other call is pending.
    #[must_use]
    pub fn largest_call(&self) -> u64 {
        self.limit.max(RequestQueue::size_of(self.longest_command))
    }

    /// The bytes that a call has to reserve for commands of these lengths.
    fn size_of(&self, lengths: impl IntoIterator<Item = io::Result<u64>>) -> Result<u64, WriteError> {
        let mut size = 0;
        let largest_call = self.largest_call();
        for length in lengths {
            let length = length.map_err(WriteError::Invalid)?;
            if length > self.longest_command {
                return Err(WriteError::Invalid(too_large()));
            }
            size += RequestQueue::size_of(length);
            if size > largest_call {
                let why = format!(
                    "the commands of one call may count {largest_call} bytes: split them, or raise queue_limit"
                );
                return Err(WriteError::Invalid(io::Error::other(why)));
            }
        }
        Ok(size)
    }

    /// The reserved total with `size` more bytes, or `None` if they do not fit. A sole call always fits.
    fn total_with(&self, reserved: u64, size: u64) -> Option<u64> {
        let total = reserved + size;
        if reserved == 0 || total <= self.limit { Some(total) } else { None }
    }

    /// Checks whether a call with commands of these lengths would fit into the budget now.
    ///
    /// # Errors
    /// [`WriteError::Busy`], or [`WriteError::Invalid`] if the call can never fit.
    pub fn check(&self, lengths: impl IntoIterator<Item = u64>) -> Result<(), WriteError> {
        let size = self.size_of(lengths.into_iter().map(Ok))?;
        match self.total_with(self.reserved.load(Ordering::Relaxed), size) {
            Some(_) => Ok(()),
            None => Err(WriteError::Busy),
        }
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
        let size = self.size_of(commands.into_iter().map(measure))?;
        let add = |reserved| self.total_with(reserved, size);
        match self.reserved.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            Ok(_) => Ok(Reservation { budget: self, bytes: size }),
            Err(_) => Err(WriteError::Busy),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(budget.reserved.load(Ordering::Relaxed), 0);
    }
}
