//! Calls that work on any member. Where possible, they involve only the local replica.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::handle::Replica;
use super::timer;
use crate::engine::{RequestToken, Write};
use crate::node::Early;
use crate::replica::shared::{Cookie, Refused, Shared};

impl Shared {
    /// Queues a write. Without a deadline, only a primary accepts it.
    #[inline]
    pub(crate) fn submit_write(
        &self,
        payload: Bytes,
        Cookie(token): Cookie,
        until: Option<Instant>,
        early: Option<Arc<Early>>,
    ) -> Result<(), Refused> {
        let until = until.map(|until| self.clock.at(until));
        self.note_submission(self.write(Write { payload, token: RequestToken(token), until }, early))
    }

    /// Queues all of these writes at a primary, or none.
    pub(crate) fn submit_writes(
        &self,
        requests: Vec<(Bytes, Cookie)>,
        early: Option<Arc<Early>>,
    ) -> Result<(), Refused> {
        self.note_submission(self.request_queue.write_all(requests, early))
    }

    /// Counts a refusal, or wakes the event loop if necessary.
    #[inline]
    pub(super) fn note_submission(&self, outcome: Result<(), Refused>) -> Result<(), Refused> {
        outcome.inspect_err(|why| self.counters.write_refused(*why))?;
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
        shared.submit_write(request.into(), cookie, Some(timer::deadline(timeout)), None)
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
