//! The calls that ask a replica for its progress, its role and its members.

use std::sync::Arc;

use super::Replica;
use crate::engine::{Role, Status};
use crate::replica::shared::{Life, LoopMessage, PeerHealth, Stats};
use crate::types::{Decree, MemberId, MemberSet, Node, SetId};

impl Replica {
    /// The last executed decree. Inside `execute`, the decree that is being executed [API-103].
    #[must_use]
    pub fn current_sequence_number(&self) -> Decree {
        self.shared().progress.executed()
    }

    /// The last decree that this replica knows to be chosen.
    #[must_use]
    pub fn highest_passed_sequence_number(&self) -> Decree {
        self.shared().progress.passed()
    }

    /// Whether this replica is primary, as the application sees it. The value becomes true just before
    /// `notify_status(true)`. It becomes false just before the pending requests are aborted, which precedes
    /// `notify_status(false)`. No lease backs this value, so another primary may already exist [PROTO-125].
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.shared().request_queue.is_open()
    }

    /// Returns true if the replica is primary, and no notification about an earlier loss of leadership is
    /// still pending.
    #[cfg(feature = "replicated")]
    pub(crate) fn is_primary_as_told(&self) -> bool {
        self.shared().is_primary_as_told()
    }

    /// Whether the replica is running in the role of primary or secondary [API-88].
    #[must_use]
    pub fn is_in_stable_state(&self) -> bool {
        self.shared().is_running() && self.shared().progress.is_stable()
    }

    /// Whether the set runs protocol version 7, which allows several log entries to be in flight at once.
    #[must_use]
    pub fn is_pipelining(&self) -> bool {
        self.shared().progress.is_pipelining()
    }

    /// Whether a chosen decree waits for execution or is being executed [PROTO-138].
    #[must_use]
    pub fn is_any_request_pending_execution(&self) -> bool {
        self.shared().is_running() && self.shared().progress.is_pending()
    }

    /// Returns the member that owns the newest accepted ballot, with its effective learn port. That member
    /// may no longer be primary [API-104].
    #[must_use]
    pub fn current_primary(&self) -> Option<Node> {
        let node = self.shared().current_primary.lock().clone()?;
        Some(Node { learn_port: node.effective_learn_port(), ..node })
    }

    /// The member that leads the set, as far as this replica knows: itself, or the primary that it follows.
    /// `None` while there is an election.
    #[must_use]
    pub fn leader(&self) -> Option<Node> {
        let shared = self.shared();
        if self.is_primary() {
            return Some(shared.node.clone());
        }
        let is_following = shared.is_running() && shared.progress.role() == Role::Secondary;
        let primary = self.current_primary()?;
        if is_following && primary.id != shared.node.id { Some(primary) } else { None }
    }

    /// Returns the configuration as of the last executed decree, and its number. The number is 0 until the
    /// set has been bootstrapped [API-93].
    #[must_use]
    pub fn configuration(&self) -> (u32, Arc<MemberSet>) {
        let shared = self.shared();
        let configuration = shared.configuration.lock();
        let members = &configuration.members;
        // Hide the record of an unfinished change, which the library keeps in the configuration cookie.
        let is_legacy_model = shared.models_legacy.get().is_some();
        if !is_legacy_model && let Some(without_wish) = members.without_wish() {
            return (configuration.number, Arc::new(without_wish));
        }
        (configuration.number, Arc::clone(members))
    }

    /// The identity of the replica set. All members have the same identity, and no other set shares it.
    /// Returns `None` until a majority has agreed on the identity, which cannot happen while the set has a
    /// legacy member [V7-26].
    #[must_use]
    pub fn set_identity(&self) -> Option<SetId> {
        *self.shared().set_identity.lock()
    }

    /// The id and the address of this replica.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the engine's status, or `None` if the replica has not started. After the replica has ended,
    /// returns its final status.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        match self.shared().life() {
            Life::Starting | Life::Reloaded => None,
            // If the loop does not answer, the replica may have ended meanwhile.
            Life::Running => self.ask(LoopMessage::Status).or_else(|| match self.shared().life() {
                Life::Ended { last, .. } => last.map(|status| *status),
                Life::Starting | Life::Running | Life::Reloaded => None,
            }),
            Life::Ended { last, .. } => last.map(|status| *status),
        }
    }

    /// On a primary: the health of the peers in the order of the configuration, then of this replica. Empty
    /// on other replicas [API-28] [HARD-523].
    #[must_use]
    pub fn replicas_information(&self) -> Vec<PeerHealth> {
        if !self.shared().is_running() {
            return Vec::new();
        }
        self.ask(LoopMessage::Health).unwrap_or_default()
    }

    /// On a primary: the health of one member, which may be this replica [API-28].
    #[must_use]
    pub fn replica_information(&self, member: MemberId) -> Option<PeerHealth> {
        self.replicas_information().into_iter().find(|health| health.member == member)
    }

    /// Returns how much each counter has changed since the previous call [API-29].
    #[must_use]
    pub fn take_stats(&self) -> Stats {
        self.shared().counters.snapshot(self.shared().clock.now(), self.shared().progress.executed())
    }
}
