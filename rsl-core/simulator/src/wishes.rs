//! The operator gives any member the list of wanted members (a *wish*). The nodes take all steps towards that list [V7-56].

use std::time::Duration;

use super::disk::Crash;
use super::plan::{member, node_of};
use super::world::{Event, World};
use rsl_core_node::{Wish, WishState};
use rsl_core_protocol::types::{MemberSet, Node};
use rsl_core_protocol::wire::Announcement;
use rsl_core_protocol::wire::admin::Edit;

impl World<'_> {
    /// Gives the wanted members to a running member, as a whole list or as the one addition or removal that leads to it.
    pub(super) fn wish_for(&mut self, present: &MemberSet, wanted: MemberSet) {
        let running: Vec<_> = present.nodes.iter().filter_map(|node| self.end(node_of(node.id)?)).collect();
        let added: Vec<&Node> = wanted.nodes.iter().filter(|node| !present.contains(node.id)).collect();
        // The driver refuses a wish whose new members do not answer.
        let features = |node: &&Node| {
            let place = node_of(node.id).filter(|place| self.end(*place).is_some())?;
            let own = Announcement::LINKS | Announcement::OPERATIONS | Announcement::WISHES;
            Some((member(place), if self.is_legacy(place) { 0 } else { own }))
        };
        let Some(newcomers) =
            added.iter().map(features).collect::<Option<Vec<_>>>().filter(|_| !running.is_empty())
        else {
            return;
        };
        let left: Vec<&Node> = present.nodes.iter().filter(|node| !wanted.contains(node.id)).collect();
        let edit = match (&added[..], &left[..]) {
            ([node], []) if self.rng.chance(500) => Edit::Add(Node::clone(node)),
            ([], [node]) if self.rng.chance(500) => Edit::Remove(node.id),
            _ => Edit::Set(wanted.nodes.clone()),
        };
        let (end, now) = (self.rng.pick(&running), self.now);
        self.trace.note(now, &[44, end.node as u64], || format!("node {} gets the wish {edit:?}", end.node));
        // The caller gives up after this many progress reports, or never.
        let mut looks = if self.rng.chance(300) { self.rng.below(200) } else { u64::MAX };
        let watch = Box::new(move |_: &WishState| {
            looks = looks.saturating_sub(1);
            looks > 0
        });
        if let Some(process) = self.process(end) {
            let wish = Wish { edit, cookie: None, is_repeated: false, is_forced: false, newcomers, watch };
            process.node.wish(process.clock.shows(now), wish);
        }
        self.wake_soon(end);
        for _ in 0..self.rng.below(3) {
            let pause = self.rng.any_scale(Duration::from_secs(3));
            self.after(pause, Event::InterruptWish);
        }
    }

    /// Kills the primary, perhaps between two steps of a wish.
    pub(super) fn interrupt_wish(&mut self) {
        if let Some(primary) = self.open().last().filter(|_| !self.is_healed()) {
            let pause = self.rng.any_scale(Duration::from_secs(3));
            self.crash(primary.node, Crash::Kill, pause);
        }
    }

    /// Whether a wish is still open although all wanted members could work.
    pub(super) fn owes_wish(&self, primary: usize) -> bool {
        let Some(process) = &self.nodes[primary].process else { return false };
        let can_work = |node: &Node| {
            node_of(node.id).is_some_and(|node| !self.nodes[node].is_stranded && Some(node) != self.plan.liar)
        };
        let state = process.node.wanted(process.clock.shows(self.now));
        let all_work = state.members.nodes.iter().all(can_work);
        all_work && (state.wanted.is_some() || self.has_waiting_caller())
    }

    /// Whether a caller still waits for its wish at a member. Removed replicas do not count, because they may never learn of their removal.
    fn has_waiting_caller(&self) -> bool {
        let members = self.checker.history.members();
        let waits = |(place, node): (usize, &super::world::Node)| {
            members.contains(&member(place))
                && node.process.as_ref().is_some_and(|process| process.node.has_open_wishes())
        };
        self.nodes.iter().enumerate().any(waits)
    }
}
