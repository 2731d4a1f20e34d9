//! Checks the set's *identity*, the random id that tells it from other sets. All replicas of this library
//! must agree on one, even beside legacy replicas, and none may reject another as foreign [V7-26] [V7-27].

use std::path::Path;
use std::time::Duration;

use super::checker::Violation;
use super::excuses::Excuse;
use super::soundness::nodes_of;
use crate::world::network::ProcessId;
use crate::world::process::DIRECTORY;
use crate::world::{Check, Event, Phase, World};
use rsl_core_node::NodeEvent;
use rsl_core_protocol::types::SetId;
use rsl_core_storage::read_identity;

/// The pause between two attempts to connect to a member that has announced itself.
pub(crate) const REDIAL_INTERVAL: Duration = Duration::from_millis(200);

impl World<'_> {
    /// After a wipe or damage: notes if a majority lacks the identity of the set, and so may agree on another
    /// one.
    pub(crate) fn note_identity_loss(&mut self) {
        self.identity_is_lost |= !self.meets_every_majority(|node| self.knows_identity(node));
    }

    pub(crate) fn knows_identity(&self, node: usize) -> bool {
        !self.is_legacy(node) && self.stored_identity(node).is_some()
    }

    fn stored_identity(&self, node: usize) -> Option<SetId> {
        read_identity(&self.nodes[node].disk, Path::new(DIRECTORY)).ok()??.claim.settled
    }

    /// Connects a replica of this library to a peer, and retries until its greeting is sent.
    pub(crate) fn greet(&mut self, pid: ProcessId, node: usize) {
        let is_peer = self.peer_at(pid, node).is_some();
        let has_greeting = self.process(pid).is_some_and(|process| process.identity.is_some());
        if !is_peer || !has_greeting {
            return;
        }
        let is_sent = self.connect(pid, node);
        if !is_sent {
            self.after(REDIAL_INTERVAL, Event::Greet(pid, node));
        }
    }

    /// Writes the identity file.
    pub(crate) fn store_identity(&mut self, pid: ProcessId) {
        let Some(process) = self.process(pid) else { return };
        process.mailbox.push(NodeEvent::IdentityStored(process.files.write_identity()));
        self.wake_soon(pid);
    }

    /// Compares the identity that a node announces with that of the others.
    pub(crate) fn check_identity(&mut self, node: usize, settled: Option<SetId>) -> Check {
        let Some(set) = settled else {
            return Ok(());
        };
        if self.is_restored(node) || self.history_may_fork() {
            return Ok(());
        }
        self.counts.settled += 1;
        let first_identity = *self.set_identity.get_or_insert(set);
        if set != first_identity {
            if !self.identity_is_lost {
                return Err(Violation::new(
                    "V7-26",
                    format!("node {node} settles on another identity than others"),
                ));
            }
            // The members now belong to different sets, which is beyond the fault model.
            self.excuse(Excuse::NewIdentity, "V7-26");
            self.phase = Phase::Done;
        } else if self.identity_is_lost && !self.plan.has_legacy() {
            // In a set without legacy members, the loss is over once all have stored the identity again.
            let mut members =
                self.checker.history.configurations().flat_map(|(.., members)| nodes_of(members));
            self.identity_is_lost = members.any(|other| self.stored_identity(other) != Some(set));
        }
        Ok(())
    }

    /// Checks that the set has an identity before it acknowledges a request. A set with legacy members is
    /// exempt.
    pub(crate) fn check_identity_is_known(&self) -> Check {
        if self.history_may_fork() || self.plan.has_legacy() {
            return Ok(());
        }
        if self.checker.acknowledged() > 0 && self.set_identity.is_none() {
            return Err(Violation::new(
                "V7-26",
                "a request is acknowledged in a history without an identity",
            ));
        }
        Ok(())
    }
}
