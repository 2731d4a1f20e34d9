//! Calls that work on any member. Where possible, they involve only the local replica.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::handle::Replica;
use super::timer;
use crate::engine::{RequestToken, Write};
use crate::replica::shared::{Cookie, Refused, Shared};

impl Shared {
    /// Queues a request to be forwarded to the primary, and wakes the event loop if necessary.
    pub(crate) fn forward_until(
        &self,
        payload: Bytes,
        cookie: Cookie,
        until: Instant,
    ) -> Result<(), Refused> {
        self.forward(Write { payload, token: RequestToken(cookie.0), until: self.clock.at(until) })
            .inspect_err(|why| self.counters.write_refused(*why))?;
        if self.request_queue.is_due() {
            self.mailbox.wake_for_requests();
        }
        Ok(())
    }
}

impl Replica {
    /// Submits a request on any member. It goes to the primary over the set's own connections, and waits
    /// through elections for up to `timeout`. It is executed once at most. The primary must not be a legacy
    /// member. Never blocks.
    ///
    /// After `Ok`, exactly one callback of this replica returns the cookie: `execute`, or `abort_request`
    /// with
    ///
    /// | reason | the request |
    /// |---|---|
    /// | `NotForwarded`, `QueueFull` | is never executed |
    /// | `NotPrimary`, `ShuttingDown` | may be executed without its cookie |
    ///
    /// Both callbacks wait for the callbacks of earlier decrees, so a slow application may get the cookie
    /// back after `timeout`.
    ///
    /// # Errors
    /// `InvalidParameter` when the request is empty or above the message limit, `QueueFull`, `ShuttingDown`,
    /// or `NotForwarded` while the replica copies a state on disk. Then no callback gets the cookie.
    pub fn forward(
        &self,
        request: impl Into<Bytes>,
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let shared = self.shared();
        if !shared.accepts_reads() {
            return Err(Refused::ShuttingDown);
        }
        shared.forward_until(request.into(), cookie, timer::deadline(timeout))
    }

    /// Returns true if the local state is known to contain every write that was acknowledged before this
    /// call. The call does not query other members, so only a primary with a
    /// [lease](crate::replica::Setup::read_lease) can return true. Without a lease, use
    /// [`when_current`](Self::when_current).
    #[must_use]
    pub fn is_current(&self) -> bool {
        let shared = self.shared();
        shared.progress.is_current(|| shared.clock.now())
    }

    /// Stops only this replica, because its application cannot continue. The replica executes no further
    /// request, and no read sees the effects of the current log entry. Call this method inside the failing
    /// callback, and then return from the callback as usual. The other replicas continue. After a restart,
    /// this replica executes the decree again.
    pub fn fail(&self, reason: impl Into<String>) {
        self.shared().fail(reason.into());
    }

    /// Whether the application has [failed](Self::fail).
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.shared().failure().is_some()
    }
}
