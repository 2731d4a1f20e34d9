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
use crate::world::network::End;
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::{Kind, Message, Named};

/// What the others have been told of the directory of one node.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    /// For each other node: its run that received the last summary, when that was, and the generation and
    /// decree in the summary.
    told: BTreeMap<usize, (End, Instant, (u64, Decree))>,
    /// Set while the node runs on an old directory and has not noticed that. Holds the directory's
    /// configuration, its generation and its last decree.
    old: Option<(u32, (u64, Decree))>,
    /// Too few members could notice that the directory is old.
    is_unnoticed: bool,
    /// The directory has lost its history, and too few members show that there was one.
    is_blind: bool,
}

impl World<'_> {
    /// If `message` is a summary, records what its receiver now knows about the sender's directory.
    pub(crate) fn note_report(&mut self, from: End, to: End, message: &Message) {
        if message.kind() == Kind::Summary
            && let Named::Summary(_, summary) = Named::from(message.clone())
        {
            let witnesses = &mut self.nodes[from.node].witnesses;
            let known = if witnesses.old.is_some() {
                witnesses.told.get(&to.node).map(|(.., has)| *has)
            } else {
                None
            };
            // The summaries of an old directory cannot reveal that it is old, so they only update the time.
            let has =
                known.or(witnesses.old.map(|(_, has)| has)).unwrap_or((summary.generation, summary.held));
            let run = witnesses.told.get(&to.node).filter(|_| known.is_some()).map_or(to, |(run, ..)| *run);
            witnesses.told.insert(to.node, (run, self.now, has));
        }
    }

    /// Whether a summary of one node has reached another one since this time.
    pub(crate) fn has_reported(&self, node: usize, to: usize, since: Instant) -> bool {
        self.nodes[node].witnesses.told.get(&to).is_some_and(|(_, at, _)| *at >= since)
    }

    /// Records that the node runs on an old directory, with this configuration, generation and last decree.
    pub(crate) fn note_old_directory(&mut self, node: usize, configuration: u32, has: (u64, Decree)) {
        self.account_for_hidden_loss(node);
        if self.is_mixed_up() {
            return;
        }
        self.nodes[node].witnesses.old = Some((configuration, has));
        self.review_witnesses();
    }

    /// Records that the node has lost its history, and that no other member shows that there was one.
    pub(crate) fn note_unwitnessed_loss(&mut self, node: usize) {
        self.nodes[node].witnesses.is_blind = true;
    }

    /// Whether `other` remembers that the node's directory once had more than this generation and decree.
    fn remembers_more(&self, other: usize, node: usize, has: (u64, Decree)) -> bool {
        // Either the process that received the summary is still running, or its identity file has the values.
        let is_told = |(run, _, told): &(End, Instant, _)| {
            self.end(other) == Some(*run) && self.peer_at(*run, node).is_some() && *told > has
        };
        if self.nodes[node].witnesses.told.get(&other).is_some_and(is_told) {
            return true;
        }
        let mut stored = record_of(&self.nodes[other].disk).into_iter().flat_map(|record| record.members);
        stored.any(|known| known.member == member(node) && (known.generation, known.held) > has)
    }

    /// Whether the node has an old directory, and some majority has no member that remembers a newer one.
    fn has_too_few_witnesses(&self, node: usize) -> bool {
        let Some((first, has)) = self.nodes[node].witnesses.old else { return false };
        let knows = |other: usize| other != node && self.remembers_more(other, node, has);
        let answers = |other: usize| {
            self.end(other).is_some()
                && self.network.passes(other, node, self.now)
                && self.network.passes(node, other, self.now)
        };
        let mut later = self.checker.history.configurations().filter(|(number, ..)| *number >= first);
        later.any(|(.., members)| {
            let voters = voters_of(members);
            if voters == [node] {
                // The only voter relies on a non-voting member.
                return !nodes_of(members).into_iter().any(|other| knows(other) && answers(other));
            }
            voters.contains(&node) && voters.iter().filter(|voter| !knows(**voter)).count() > voters.len() / 2
        })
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
        let known = &mut self.nodes[node];
        let is_in_doubt = known.process.as_ref().is_some_and(|run| run.must_relearn());
        if known.witnesses.old.is_some() && (is_in_doubt || self.checker.has_outgrown_loss(node)) {
            known.witnesses.old = None;
        }
        if !is_in_doubt && known.soundness == Soundness::Sound && known.witnesses.old.is_none() {
            known.witnesses.is_unnoticed = false;
            known.witnesses.is_blind = false;
        }
    }

    /// The excuses for losses that nobody could detect, and that are not over.
    pub(crate) fn excuses_for_losses(&self) -> Vec<Excuse> {
        let mut open = Vec::new();
        if self.is_mixed_up() {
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
