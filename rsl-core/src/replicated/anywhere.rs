//! Writes that can be submitted at any member, and not only at the leader.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::budget::Reservation;
use super::calls::{AnswerFuture, with_deadline};
use super::handle::answer_of;
use super::machine::{Outcome, cookie_of};
use super::{Replicable, Replicated, RequestId, WriteError};
use crate::node::Early;
use crate::node::replicated::{Failure, Kind, Next, Retries};
use crate::replica::{Refused, timer};

/// The extra time that a write waits after its timeout. In this time, the replica can still report that no
/// leader has accepted the write.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(250);
/// The pause between two polls of a replica that restores its state.
const RESTORE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A write that was handed to the replica. It has all that a further attempt needs.
struct Forwarded<'a, Answer> {
    /// The call of the latest attempt, or why the replica has refused it.
    attempt: Result<AnswerFuture<'a, Outcome<Answer>>, Refused>,
    /// Holds the command's bytes of `queue_limit` until the call returns.
    _reservation: Option<Reservation<'a>>,
    request: Bytes,
    /// Set until the node has given the request its time.
    early: Option<Arc<Early>>,
    begun: Instant,
    until: Instant,
    retries: Retries,
}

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

    /// Forwards a command to the leader, and repeats it as long as its kind and the timeout allow. The write
    /// begins before the first poll, so that the future need not hold the arguments.
    pub(super) fn forward(
        &self,
        kind: Kind,
        command: &A::Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<A::Answer, WriteError>> {
        let begun = Instant::now();
        let until = timer::deadline_after(begun, timeout);
        let mut reservation = None;
        let write = self.encode_request(kind, command, &mut reservation).map(|(request, early)| {
            let attempt = self.attempt(&request, early.as_ref(), until);
            let retries = Retries::new(kind, timeout);
            Forwarded { attempt, _reservation: reservation, request, early, begun, until, retries }
        });
        // The error is large and rare, and would enlarge the future of every call.
        let mut write = write.map_err(Box::new);
        async move {
            match write {
                Ok(ref mut write) => self.await_forwarded(write).await,
                Err(error) => Err(*error),
            }
        }
    }

    /// Waits for the outcome of a write, and repeats the write as long as its `retries` allow.
    async fn await_forwarded<'a>(
        &'a self,
        write: &mut Forwarded<'a, A::Answer>,
    ) -> Result<A::Answer, WriteError> {
        loop {
            // Return a final result. Otherwise classify the failure, so that `retries` can judge it.
            let (failure, error) = match &mut write.attempt {
                Ok(call) => {
                    let result = match poll_fn(move |context| call.poll_answer_or_timeout(context)).await {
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
                    let poll_at = write.until.min(Instant::now() + RESTORE_POLL_INTERVAL);
                    Box::pin(with_deadline(poll_at, pending::<()>())).await;
                    (Failure::NotTaken, WriteError::NotTaken)
                }
                Err(refused) => (Failure::Refused, self.refusal(*refused)),
            };

            if let Some(stamped) = write.early.as_ref().and_then(|early| early.stamped()) {
                (write.request, write.early) = (stamped.clone(), None);
            }
            let next = write.retries.failed(failure, write.begun.elapsed());
            if let Some(early) = write.early.as_ref().filter(|_| failure == Failure::NotTaken)
                && let Some((error, may_rise)) = self.lack_of_version(early.needs_version)
                && (next == Next::Fail || !may_rise)
            {
                return Err(error);
            }
            match next {
                Next::Retry => {
                    write.attempt = self.attempt(&write.request, write.early.as_ref(), write.until)
                }
                Next::Fail => return Err(error),
                Next::FailAsUnknown => return Err(WriteError::Unknown(self.leader())),
            }
        }
    }

    /// Registers a call, and hands its request to the replica.
    fn attempt(
        &self,
        request: &Bytes,
        early: Option<&Arc<Early>>,
        until: Instant,
    ) -> Result<AnswerFuture<'_, Outcome<A::Answer>>, Refused> {
        let call = self.inner.machine.calls.begin_until(until + REFUSAL_TIMEOUT);
        let shared = self.inner.replica.shared();
        // A replica that is restoring its state would hold the request until the restore ends, so the call
        // could not report `NotTaken` at its timeout.
        let submitted = if shared.is_running() && !self.inner.machine.is_closing() {
            shared.submit_write(request.clone(), cookie_of(call.number()), Some(until), early.cloned())
        } else {
            Err(Refused::ShuttingDown)
        };
        if let Err(refused) = submitted {
            call.withdraw();
            return Err(refused);
        }
        Ok(call)
    }
}
