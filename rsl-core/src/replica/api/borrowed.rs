//! Methods that submit a request or a read from a borrowed buffer. The replica checks its limits before it
//! copies a large buffer.

use std::time::Duration;

use bytes::Bytes;

use super::handle::Replica;
use crate::replica::shared::{Cookie, Grouping, Refused};
use crate::types::Decree;

/// Requests up to this size are copied before the limits are checked. A wasted copy costs less than locking
/// the queue twice for every request.
const SMALL: usize = 64 << 10;

/// Copies `request`. A large request is first checked with `admits`. Returns `QueueFull` if there is no
/// memory for the copy.
fn copy(request: &[u8], admits: impl FnOnce() -> Result<(), Refused>) -> Result<Bytes, Refused> {
    if request.len() > SMALL {
        admits()?;
    }
    let mut copy = Vec::new();
    copy.try_reserve_exact(request.len()).map_err(|_| Refused::QueueFull)?;
    copy.extend_from_slice(request);
    Ok(copy.into())
}

impl Replica {
    /// Like [`copy`], and counts a refusal for the metrics.
    fn copy_write(
        &self,
        request: &[u8],
        admits: impl FnOnce() -> Result<(), Refused>,
    ) -> Result<Bytes, Refused> {
        copy(request, admits).inspect_err(|why| self.shared().counters.write_refused(*why))
    }

    /// [`replicate`](Self::replicate) with a copy of `request`. A large request that is refused is not
    /// copied.
    ///
    /// # Errors
    /// As `replicate`; `QueueFull` also when there is no memory for the copy.
    pub fn replicate_copy(&self, request: &[u8], cookie: Cookie, grouping: Grouping) -> Result<(), Refused> {
        self.replicate(
            self.copy_write(request, || self.shared().request_queue.admits(request.len() as u64))?,
            cookie,
            grouping,
        )
    }

    /// [`forward`](Self::forward) with a copy of `request`. A large request that is refused is not copied.
    ///
    /// # Errors
    /// As `forward`; `QueueFull` also when there is no memory for the copy.
    pub fn forward_copy(&self, request: &[u8], cookie: Cookie, timeout: Duration) -> Result<(), Refused> {
        self.forward(
            self.copy_write(request, || self.shared().request_queue.admits_forward(request.len() as u64))?,
            cookie,
            timeout,
        )
    }

    /// [`fast_read`](Self::fast_read) with a copy of `request`. A large request that is refused is not
    /// copied.
    ///
    /// # Errors
    /// As `fast_read`; `QueueFull` also when there is no memory for the copy.
    pub fn fast_read_copy(
        &self,
        at: Decree,
        request: &[u8],
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let admits = || {
            let shared = self.shared();
            let at = if shared.is_early_read()? { Decree::ZERO } else { at };
            shared.reads.admits(at, request.len(), timeout)
        };
        self.fast_read(at, copy(request, admits)?, cookie, timeout)
    }

    /// [`consistent_read`](Self::consistent_read) with a copy of `request`. A large request that is refused
    /// is not copied.
    ///
    /// # Errors
    /// As `consistent_read`; `QueueFull` also when there is no memory for the copy.
    pub fn consistent_read_copy(
        &self,
        request: &[u8],
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let admits = || self.shared().reads.admits(Decree::ZERO, request.len(), timeout);
        self.consistent_read(copy(request, admits)?, cookie, timeout)
    }
}
