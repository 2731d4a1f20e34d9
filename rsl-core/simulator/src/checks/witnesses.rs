//! Decides whether a set could have detected that a member's directory has lost data.
//!
//! An old copy of a directory looks intact. Only a *witness* can expose it: another member that remembers a
//! newer `Summary` from it. The simulator tracks the witnesses from the messages that it delivers.
//!
//! If some majority has no witness, no implementation could be safe, so the run is excused. After an
//! operator's mistake that can fork the history, `faults/belonging/account.rs` decides this instead.

use std::collections::BTreeMap;

use super::excuses::Excuse;
use super::soundness::{Soundness, nodes_of, voters_of};
use crate::faults::slips::record_of;
use crate::plan::member;
use crate::world::World;
use crate::world::network::ProcessId;
use rsl_core_protocol::types::{Decree, Instant, MemberSet};
use rsl_core_protocol::wire::{Kind, Message, Named};

/// How far a directory has come. An old copy has less than the directory from which it was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DirectoryProgress {
    pub(crate) generation: u64,
    pub(crate) last_decree: Decree,
}

/// The last summary that has reached another node.
#[derive(Clone, Copy, Debug)]
struct ReceivedSummary {
    receiver: ProcessId,
    received_at: Instant,
    progress: DirectoryProgress,
}

#[derive(Clone, Copy, Debug)]
struct OldDirectory {
    configuration: u32,
    progress: DirectoryProgress,
}

/// What the others have been told of the directory of one node.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    /// By the node that has received them.
    summaries: BTreeMap<usize, ReceivedSummary>,
    /// Set while the node runs on an old directory and has not noticed that.
    old: Option<OldDirectory>,
    /// Too few members could notice that the directory is old.
    is_unnoticed: bool,
    /// The directory has lost its history, and too few members show that there was one.
    is_blind: bool,
}

impl World<'_> {
    /// If `message` is a summary, records what its receiver now knows about the sender's directory.
    pub(crate) fn note_report(&mut self, from: ProcessId, to: ProcessId, message: &Message) {
        if message.kind() != Kind::Summary {
            return;
        }
        let Named::Summary(_, summary) = Named::from(message.clone()) else { return };
        let witnesses = &mut self.nodes[from.node].witnesses;
        let received_at = self.now;
        // The summaries of an old directory cannot reveal that it is old, so they only update the time.
        let received = match (witnesses.old, witnesses.summaries.get(&to.node)) {
            (Some(_), Some(earlier)) => ReceivedSummary { received_at, ..*earlier },
            (Some(old), None) => ReceivedSummary { receiver: to, received_at, progress: old.progress },
            (None, _) => {
                let progress =
                    DirectoryProgress { generation: summary.generation, last_decree: summary.held };
                ReceivedSummary { receiver: to, received_at, progress }
            }
        };
        witnesses.summaries.insert(to.node, received);
    }

    /// Whether a summary of one node has reached another one since this time.
    pub(crate) fn has_reported(&self, node: usize, to: usize, since: Instant) -> bool {
        self.nodes[node].witnesses.summaries.get(&to).is_some_and(|summary| summary.received_at >= since)
    }

    /// Records that the node runs on an old directory.
    pub(crate) fn note_old_directory(
        &mut self,
        node: usize,
        configuration: u32,
        progress: DirectoryProgress,
    ) {
        self.account_for_hidden_loss(node);
        if self.history_may_fork() {
            return;
        }
        self.nodes[node].witnesses.old = Some(OldDirectory { configuration, progress });
        self.review_witnesses();
    }

    /// Records that the node has lost its history, and that no other member shows that there was one.
    pub(crate) fn note_unwitnessed_loss(&mut self, node: usize) {
        self.nodes[node].witnesses.is_blind = true;
    }

    /// Whether `other` remembers that the node's directory was once beyond `progress`.
    fn remembers_more(&self, other: usize, node: usize, progress: DirectoryProgress) -> bool {
        if let Some(summary) = self.nodes[node].witnesses.summaries.get(&other) {
            let is_in_memory = self.pid_of(other) == Some(summary.receiver)
                && self.peer_at(summary.receiver, node).is_some();
            if is_in_memory && summary.progress > progress {
                return true;
            }
        }
        let Some(identity_file) = record_of(&self.nodes[other].disk) else { return false };
        identity_file.members.iter().any(|entry| {
            let stored = DirectoryProgress { generation: entry.generation, last_decree: entry.held };
            entry.member == member(node) && stored > progress
        })
    }

    /// Whether the node has an old directory, and some majority has no member that remembers a newer one.
    fn has_too_few_witnesses(&self, node: usize) -> bool {
        let Some(old) = self.nodes[node].witnesses.old else { return false };
        let is_witness = |other: usize| other != node && self.remembers_more(other, node, old.progress);
        let is_reachable = |other: usize| {
            self.pid_of(other).is_some()
                && self.network.passes(other, node, self.now)
                && self.network.passes(node, other, self.now)
        };
        let lacks_witnesses = |members: &MemberSet| {
            let voters = voters_of(members);
            if voters == [node] {
                // The only voter relies on a non-voting member.
                return !nodes_of(members).into_iter().any(|other| is_witness(other) && is_reachable(other));
            }
            if !voters.contains(&node) {
                return false;
            }
            let unaware = voters.iter().filter(|voter| !is_witness(**voter)).count();
            unaware > voters.len() / 2
        };
        let mut configurations = self.checker.history.configurations();
        configurations.any(|(number, _, members)| number >= old.configuration && lacks_witnesses(members))
    }

    /// After a start or a loss, finds the old directories that too few members would notice.
    pub(crate) fn review_witnesses(&mut self) {
        for node in 0..self.nodes.len() {
            if self.has_too_few_witnesses(node) {
                self.nodes[node].witnesses.is_unnoticed = true;
            }
        }
    }

    /// After a turn, ends the excuses of a loss that is over. That includes a loss that the member has
    /// noticed, because it then catches up before it votes.
    pub(crate) fn watch_witnesses(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        let has_noticed = machine.process.as_ref().is_some_and(|process| process.must_relearn());
        if has_noticed || self.checker.has_outgrown_loss(node) {
            machine.witnesses.old = None;
        }
        let is_sound = machine.soundness == Soundness::Sound && !has_noticed;
        if is_sound && machine.witnesses.old.is_none() {
            machine.witnesses.is_unnoticed = false;
            machine.witnesses.is_blind = false;
        }
    }

    /// The excuses for losses that nobody could detect, and that are not over.
    pub(crate) fn excuses_for_losses(&self) -> Vec<Excuse> {
        let mut open = Vec::new();
        if self.history_may_fork() {
            return open;
        }
        if self.nodes.iter().any(|node| node.witnesses.is_unnoticed) {
            open.extend([Excuse::OldDirectory, Excuse::MisledElection]);
        }
        if self.nodes.iter().any(|node| node.witnesses.is_blind) {
            open.push(Excuse::BlindFounders);
        }
        open
    }
}
