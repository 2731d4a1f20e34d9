//! Access to the replica that underlies a `Replicated`.

use std::time::Duration;

use crate::replica::{PeerHealth, Replica, Stats, Status};
use crate::types::SetId;

/// A handle for the status, counters and settings of the replica. It cannot submit raw requests, because the
/// members of a [`Replicated`](super::Replicated) could not decode them.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaControl<'a>(pub(super) &'a Replica);

impl ReplicaControl<'_> {
    /// See [`Replica::status`].
    #[must_use]
    pub fn status(self) -> Option<Status> {
        self.0.status()
    }

    /// See [`Replica::take_stats`].
    #[must_use]
    pub fn take_stats(self) -> Stats {
        self.0.take_stats()
    }

    /// See [`Replica::replicas_information`].
    #[must_use]
    pub fn replicas_information(self) -> Vec<PeerHealth> {
        self.0.replicas_information()
    }

    /// See [`Replica::set_identity`].
    #[must_use]
    pub fn set_identity(self) -> Option<SetId> {
        self.0.set_identity()
    }

    /// See [`Replica::attempt_promotion`].
    pub fn attempt_promotion(self) {
        self.0.attempt_promotion();
    }

    /// See [`Replica::change_election_delay`].
    pub fn change_election_delay(self, delay: Duration) {
        self.0.change_election_delay(delay);
    }

    /// Stops the replica; see [`Replica::unload`]. To hand over the leadership first, call
    /// [`Replicated::shutdown`](super::Replicated::shutdown) instead.
    pub fn unload(self) {
        self.0.unload();
    }
}
