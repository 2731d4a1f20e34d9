//! Writes that can be submitted at any member, and not only at the leader.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::calls::with_deadline;
use super::handle::answer_of;
use super::machine::timed_cookie;
use super::{Replicable, Replicated, RequestId, WriteError};
use crate::node::replicated::{Failure, Kind, Next};
use crate::replica::{Cookie, Refused, timer};

/// The extra time that a write waits after its timeout. In this time, the replica can still report that no
/// leader has accepted the write.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(250);
/// The pause between two polls of a replica that restores its state.
const RESTORE_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl<A: Replicable> Replicated<A> {
    /// Like [`write`](Self::write), but can be called on any member. The command is forwarded to the leader
    /// over the connections between the members. During an election, the call waits for a new leader. The
    /// command is applied at most once. The answer is returned after this member has applied the command, so
    /// even [`read_local`](Self::read_local) then sees its effect. The call always returns within `timeout`
    /// plus a quarter of a second.
    ///
    /// # Errors
    /// After [`WriteError::NotTaken`] or [`WriteError::Busy`], the command is never applied.
    /// [`WriteError::Unknown`] means that the timeout expired while a leader had the command, or before this
    /// member had applied it. That error is also returned if the leader failed after proposing the command.
    pub async fn write_anywhere(
        &self,
        command: &A::Command,
        timeout: Duration,
    ) -> Result<A::Answer, WriteError> {
        self.forward(Kind::Command, command, timeout).await
    }

    /// Like [`write_once`](Self::write_once), but can be called on any member. The request is retried
    /// automatically while its outcome is unknown, so a leader failure only delays the call.
    ///
    /// # Errors
    /// The errors of `write_once` and of `write_anywhere`.
    pub async fn write_once_anywhere(
        &self,
        id: RequestId,
        command: &A::Command,
        timeout: Duration,
    ) -> Result<A::Answer, WriteError> {
        self.forward(Kind::Checked(id), command, timeout).await
    }

    /// Forwards a command to the leader, and repeats it as long as its kind and the timeout allow.
    pub(super) async fn forward(
        &self,
        kind: Kind,
        command: &A::Command,
        timeout: Duration,
    ) -> Result<A::Answer, WriteError> {
        let begun = Instant::now();
        let until = timer::deadline_after(begun, timeout);
        // This holds the command's bytes of `queue_limit` until the call returns.
        let mut reservation = None;
        let (request, mut place) =
            self.encode_request(kind, command, Some(until), &mut reservation, None).await?;
        let mut retries =
            self.inner.machine.core.begin_forwarding(kind, timeout).map_err(WriteError::unanswered)?;

        loop {
            let call = self.inner.machine.calls.begin_until(until + REFUSAL_TIMEOUT);
            let submitted = self.submit_for_forwarding(&request, timed_cookie(call.number()), until);
            drop(place.take());

            // Return a final result. Otherwise classify the failure, so that `retries` can judge it.
            let (failure, error) = match submitted {
                Ok(()) => {
                    let result = match call.answer_or_timeout().await {
                        Some(outcome) => answer_of(outcome),
                        None => Err(WriteError::Unknown(self.leader())),
                    };
                    match result {
                        Err(error @ WriteError::NotTaken) => (Failure::NotTaken, error),
                        Err(error @ WriteError::Unknown(_)) => (Failure::Unknown, error),
                        Err(error) if error.is_not_executed() => (Failure::Refused, error),
                        result => return result,
                    }
                }
                // The replica is restarting in place, so pause before the next attempt.
                Err(Refused::ShuttingDown) if !self.is_ending() => {
                    call.withdraw();
                    let poll_at = until.min(Instant::now() + RESTORE_POLL_INTERVAL);
                    // This rare wait is boxed. Otherwise it would enlarge the future of every call, which
                    // wastes processor cache.
                    Box::pin(with_deadline(poll_at, std::future::pending::<()>())).await;
                    (Failure::NotTaken, WriteError::NotTaken)
                }
                Err(refused) => {
                    call.withdraw();
                    (Failure::Refused, self.refusal(refused))
                }
            };

            match retries.failed(failure, begun.elapsed()) {
                Next::Retry => {}
                Next::Fail => return Err(error),
                Next::FailAsUnknown => return Err(WriteError::Unknown(self.leader())),
            }
        }
    }

    /// Submits only to a running replica. One that is restoring its state would hold the request until the
    /// restore ends, so the call could not report `NotTaken` at its timeout.
    fn submit_for_forwarding(&self, request: &Bytes, cookie: Cookie, until: Instant) -> Result<(), Refused> {
        let shared = self.inner.replica.shared();
        if !shared.is_running() || self.inner.machine.is_closing() {
            return Err(Refused::ShuttingDown);
        }
        shared.forward_until(request.clone(), cookie, until)
    }
}
