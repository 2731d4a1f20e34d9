//! Checks what a witness proposes, and what it holds when it votes [V7-72] [V7-73].

use std::collections::BTreeSet;
use std::path::Path;

use super::checker::Violation;
use super::history::value_of;
use crate::world::process::DIRECTORY;
use crate::world::{Check, World};
use rsl_core_node::Action;
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::{Message, Vote};
use rsl_core_storage::Listing;

/// The decrees and values that full members have proposed.
pub(crate) type Proposals = BTreeSet<(Decree, u64)>;

impl World<'_> {
    /// Whether a machine runs `rsl witness`.
    pub(crate) fn is_witness(&self, node: usize) -> bool {
        self.network.addresses.of(node).is_witness()
    }

    /// Checks that a witness proposes only empty entries, apart from those of earlier primaries.
    pub(crate) fn check_proposal(&mut self, node: usize, vote: &Vote) -> Check {
        let is_empty = vote.request_count() == 0 && vote.reconfiguration().is_none();
        if is_empty || self.plan.sites.witnesses.is_empty() || self.history_may_fork() {
            return Ok(());
        }
        let is_new = self.proposals.insert((vote.decree(), value_of(vote)));
        if is_new && self.is_witness(node) {
            let text = format!("node {node} is a witness, and proposes an entry in {}", vote.decree());
            return Err(Violation::new("V7-73", text));
        }
        Ok(())
    }

    /// Checks that a witness acknowledges a vote only while its files give the whole state: a checkpoint and
    /// the log after it, or the log from its beginning.
    pub(crate) fn check_files_of_witness(&self, node: usize, actions: &[Action]) -> Check {
        let is_acknowledgement =
            |action: &Action| matches!(action, Action::Send(_, Message::VoteAccepted(_)));
        if !self.is_witness(node) || !actions.iter().any(is_acknowledgement) {
            return Ok(());
        }
        let machine = &self.nodes[node];
        if machine.slips.has_deleted_files() || machine.disk.has_been_harmed() {
            return Ok(());
        }
        // A directory that has been moved away shows no files.
        let files = Listing::read(&machine.disk, Path::new(DIRECTORY)).unwrap_or_default();
        // A checkpoint also holds the entry after its decree.
        let first_needed = files.checkpoints.last().map_or(1, |newest| newest.0 + 2);
        match files.logs.first() {
            Some(first) if first.0 > first_needed => {
                let text = format!("node {node} is a witness, and votes without the entries before {first}");
                Err(Violation::new("V7-72", text))
            }
            _ => Ok(()),
        }
    }
}
