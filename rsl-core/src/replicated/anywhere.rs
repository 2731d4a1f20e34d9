//! Writes at any member.

use std::time::{Duration, Instant};

use super::handle::answer_of;
use super::machine::cookie_of;
use super::{Replicable, Replicated, RequestId, WriteError};
use crate::node::replicated::{Failure, Kind, Next};
use crate::replica::Refused;

impl<A: Replicable> Replicated<A> {
    /// Like [`write`](Self::write), at any member. The command goes to the leader over the set's own connections, and waits through
    /// elections for up to `timeout`. It is applied once at most, and the answer comes when this member has applied it: even
    /// [`read_local`](Self::read_local) sees it then. All members must run this release or a later one.
    ///
    /// # Errors
    /// [`WriteError::NotTaken`] and [`WriteError::Busy`]: it is never applied. [`WriteError::Unknown`]: the time was over while a
    /// leader had it, or that leader has failed after proposing it.
    pub async fn write_anywhere(
        &self,
        command: &A::Command,
        timeout: Duration,
    ) -> Result<A::Answer, WriteError> {
        self.forward(None, command, timeout).await
    }

    /// Like [`write_once`](Self::write_once), at any member. It repeats the request by itself while the outcome is unknown, so the
    /// failure of a leader only delays it.
    ///
    /// # Errors
    /// Those of both.
    pub async fn write_once_anywhere(
        &self,
        id: RequestId,
        command: &A::Command,
        timeout: Duration,
    ) -> Result<A::Answer, WriteError> {
        self.forward(Some(id), command, timeout).await
    }

    async fn forward(
        &self,
        id: Option<RequestId>,
        command: &A::Command,
        timeout: Duration,
    ) -> Result<A::Answer, WriteError> {
        let machine = &self.0.machine;
        let (request, begun) = (self.request(Kind::forwarded(id), command)?, Instant::now());
        let mut retries = machine.core.begin_forwarding(id, timeout).map_err(WriteError::unanswered)?;
        loop {
            let (call, run) = (machine.calls.begin(), machine.progress.borrow().run);
            let (cookie, left) = (cookie_of(call.number()), retries.time_left(begun.elapsed()));
            let (failure, error) = match self.0.replica.forward(request.clone(), cookie, left) {
                Ok(()) => match answer_of(call.await) {
                    Err(error @ WriteError::NotTaken) => (Failure::NotTaken, error),
                    Err(error @ WriteError::Unknown(_)) => (Failure::Unknown, error),
                    Err(error) if error.is_not_executed() => (Failure::Refused, error),
                    result => return result,
                },
                // The replica restarts in place.
                Err(Refused::ShuttingDown) if !self.has_ended() => {
                    call.withdraw();
                    let _ = self.watch().wait_for(|progress| progress.has_ended || progress.run != run).await;
                    continue;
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
}
