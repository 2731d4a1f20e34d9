//! The call that makes an upgrade of the service final [V7-81].

use std::time::{Duration, Instant};

use super::handle::run_blocking;
use super::{Replicable, Replicated, WriteError};
use crate::node::Order;
use crate::replica::shared::LoopMessage;

/// The pause between two repeats of the order.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl<A: Replicable> Replicated<A> {
    /// Raises the version of the set to that of this build, as `rsl finish-upgrade` does. Call it at any
    /// member, when all run the new build. **No earlier build starts afterwards.** The version rises once
    /// every member has answered, and has matched a logged digest. If the set has the version already, the
    /// call does nothing.
    ///
    /// # Errors
    /// [`WriteError::TooEarly`] when another member has an earlier build, or any a lower `max_set_version`.
    /// [`WriteError::Unknown`] after the timeout, as when a member is down. The version can then still rise
    /// for three seconds.
    pub async fn finish_upgrade(&self, timeout: Duration) -> Result<(), WriteError> {
        let begun = Instant::now();
        let needs = self.inner.machine.core.own_version();
        while self.version() < needs {
            if self.has_ended() {
                return Err(WriteError::Stopped);
            } else if begun.elapsed() >= timeout {
                return Err(WriteError::Unknown(self.leader()));
            }
            let replica = self.inner.replica.clone();
            let order = move || {
                let answer = replica.ask(|done| LoopMessage::Order(Order::FinishUpgrade, done));
                std::thread::sleep(POLL_INTERVAL);
                answer
            };
            let answer = run_blocking(order).await.map_err(|_| WriteError::Busy)?;
            if let Some(Err(_)) = answer
                && let Some((WriteError::TooEarly { version, held_at, .. }, _)) = self.lack_of_version(needs)
            {
                // It is no longer the order that the set waits for.
                return Err(WriteError::TooEarly { needs, version, held_at, is_pending: false });
            }
        }
        Ok(())
    }
}
