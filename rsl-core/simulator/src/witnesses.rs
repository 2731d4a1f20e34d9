//! Who could know that a directory has lost data. The simulator tracks this from the messages that it delivers.
//!
//! A loss is injected whether or not anybody could know. While a row of "What nobody can detect" in `docs/GUARANTEES.md` applies, a broken
//! rule only ends the run and is counted. This excuse ends when the member has been in doubt and has caught up.

use std::collections::BTreeMap;

use super::network::End;
use super::plan::member;
use super::slips::record_of;
use super::soundness::{Soundness, nodes_of};
use super::world::World;
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::{Kind, Message, Named};

/// What the others have been told of the directory of one node.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// For each other node: its run that received the last summary, when that was, and the generation and decree in the summary.
    told: BTreeMap<usize, (End, Instant, (u64, Decree))>,
    /// The directory is an old one that has not been in doubt yet: its configuration, its generation and its last decree.
    old: Option<(u32, (u64, Decree))>,
    is_undetectable: bool,
}

impl World<'_> {
    pub(super) fn note_report(&mut self, from: End, to: End, message: &Message) {
        if message.kind() == Kind::Summary
            && let Named::Summary(_, summary) = Named::from(message.clone())
        {
            let witnesses = &mut self.nodes[from.node].witnesses;
            let known =
                witnesses.told.get(&to.node).map(|(.., has)| *has).filter(|_| witnesses.old.is_some());
            // The summaries of an old directory cannot reveal that it is old, so they only update the time.
            let has =
                known.or(witnesses.old.map(|(_, has)| has)).unwrap_or((summary.generation, summary.held));
            let run = witnesses.told.get(&to.node).filter(|_| known.is_some()).map_or(to, |(run, ..)| *run);
            witnesses.told.insert(to.node, (run, self.now, has));
        }
    }

    /// Whether a summary of one node has reached another one since this time.
    pub(super) fn has_reported(&self, node: usize, to: usize, since: Instant) -> bool {
        self.nodes[node].witnesses.told.get(&to).is_some_and(|(_, at, _)| *at >= since)
    }

    /// Records that the node runs on an old directory, with this configuration, generation and last decree.
    pub(super) fn note_old_directory(&mut self, node: usize, configuration: u32, has: (u64, Decree)) {
        self.account_for_hidden_loss(node);
        if self.is_mixed_up() {
            return;
        }
        self.nodes[node].witnesses.old = Some((configuration, has));
        self.review_witnesses();
    }

    /// Records that the node has lost its history, and that no other member shows that there was one. In a run that is mixed up,
    /// the account of `belonging.rs` decides that.
    pub(super) fn note_unwitnessed_loss(&mut self, node: usize) {
        self.nodes[node].witnesses.is_undetectable |= !self.is_mixed_up();
    }

    /// After a start or a loss, marks each old directory as undetectable unless all other members remember a newer one.
    pub(super) fn review_witnesses(&mut self) {
        let configurations = || self.checker.history.configurations();
        let is_unnoticed = |node: usize| {
            let witnesses = &self.nodes[node].witnesses;
            let Some((first, has)) = witnesses.old else { return false };
            let knows = |other: usize| {
                let known = &self.nodes[other];
                let stored = record_of(&known.disk).into_iter().flat_map(|record| record.members);
                let is_peer = self.end(other).is_some_and(|end| self.peer_at(end, node).is_some());
                let is_told =
                    |(run, _, told): &(End, Instant, _)| self.end(other) == Some(*run) && *told > has;
                (is_peer && witnesses.told.get(&other).is_some_and(is_told))
                    || stored
                        .filter(|known| known.member == member(node))
                        .any(|known| (known.generation, known.held) > has)
            };
            let mut lists = configurations()
                .filter(|(number, ..)| *number >= first)
                .map(|(.., members)| nodes_of(members));
            lists.any(|nodes| {
                nodes.contains(&node)
                    && (nodes.len() == 1 || !nodes.iter().all(|other| *other == node || knows(*other)))
            })
        };
        for node in (0..self.nodes.len()).filter(|node| is_unnoticed(*node)).collect::<Vec<_>>() {
            self.nodes[node].witnesses.is_undetectable = true;
        }
    }

    /// After a turn, ends the excuse for an old directory. Once it is in doubt, it votes again only after a proper admission.
    pub(super) fn watch_witnesses(&mut self, node: usize) {
        let known = &mut self.nodes[node];
        if known.process.as_ref().is_some_and(|run| run.must_relearn()) {
            known.witnesses.old = None;
        } else if known.soundness == Soundness::Sound && known.witnesses.old.is_none() {
            known.witnesses.is_undetectable = false;
        }
    }

    pub(super) fn has_undetectable_fault(&self) -> bool {
        self.nodes.iter().any(|node| node.witnesses.is_undetectable)
    }
}
