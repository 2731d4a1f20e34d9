//! Writes at any member.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::handle::answer_of;
use super::machine::cookie_of;
use super::request::Kind;
use super::{Replicable, Replicated, RequestId, WriteError};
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
        self.forward(self.request(Kind::Command, command)?, timeout).await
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
        let (request, begun, mut is_open) =
            (self.request(Kind::Checked(id), command)?, Instant::now(), false);
        {
            let clients = self.0.machine.clients.read();
            // The members need not agree on those that were forgotten before the first such request.
            let forgotten = clients.forgotten_up_to(id.client).filter(|up_to| id.number <= *up_to);
            if let Some(up_to) = forgotten {
                return Err(WriteError::Forgotten { up_to });
            }
        }
        loop {
            match self.forward(request.clone(), timeout.saturating_sub(begun.elapsed())).await {
                Err(WriteError::Unknown(_)) if begun.elapsed() < timeout => is_open = true,
                Err(error) if is_open && error.is_not_executed() => {
                    return Err(WriteError::Unknown(self.leader()));
                }
                result => return result,
            }
        }
    }

    async fn forward(&self, request: Bytes, timeout: Duration) -> Result<A::Answer, WriteError> {
        let (begun, machine) = (Instant::now(), &self.0.machine);
        loop {
            let (call, run) = (machine.calls.begin(), machine.progress.borrow().run);
            let left = timeout.saturating_sub(begun.elapsed());
            let Err(refused) = self.0.replica.forward(request.clone(), cookie_of(call.number()), left) else {
                match answer_of(call.await) {
                    // The replica restarts in place.
                    Err(WriteError::NotTaken) if begun.elapsed() < timeout => continue,
                    result => return result,
                }
            };
            call.withdraw();
            if refused != Refused::ShuttingDown || self.has_ended() {
                return Err(self.refusal(refused));
            }
            let _ = self.watch().wait_for(|progress| progress.has_ended || progress.run != run).await;
        }
    }
}
