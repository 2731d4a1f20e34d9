//! Simulates an operator who changes the members in a single step. Where the set cannot tell a new directory
//! from a wiped one, the operator also allows it to vote, as `rsl vouch` does.
//!
//! The primary first asks the added members for their status, and reviews the answers. It then sends each new
//! directory an *introduction*, which lets it vote in the next configuration, and proposes the change.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::addresses::learn_address;
use super::app::SAVE;
use super::network::End;
use super::process::{DIRECTORY, Process};
use super::{Check, Event, Phase, World};
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::{Soundness, nodes_of};
use crate::plan::{member, member_set, node_at, node_of};
use rsl_core_node::{Cookie, NodeEvent};
use rsl_core_protocol::engine::{ConnectionId, Direction, Engine, Event as EngineEvent, Origin, Probe};
use rsl_core_protocol::types::{Ballot, Decree, Instant, MemberId, MemberSet};
use rsl_core_protocol::wire::{Announcement, Message, Named, StatusResponse};
use rsl_core_storage::tools::vouch;

/// A question to an added member uses this connection number plus the index of its change.
const FIRST_QUESTION_CONNECTION: u64 = 1 << 62;
/// How long a change waits for its introductions, and how often it checks for them.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A change of members that the operator has asked a primary for.
#[derive(Debug)]
pub(crate) struct Change {
    primary: End,
    pub(crate) proposal: rsl_core_node::Change,
    /// The nodes that were asked, and those that were down.
    asked: Vec<usize>,
    down: Vec<usize>,
    /// The number of the configuration that the change would begin.
    configuration: u32,
    /// The answers of the added members.
    answers: Vec<(End, (StatusResponse, Option<Announcement>))>,
    /// The answers that the primary has reviewed, and the time since which it has waited for the
    /// introductions.
    reviewed: Option<(Vec<Probe>, Instant)>,
    /// The introductions have been sent.
    has_introduced: bool,
    /// The token of the request, once the change is submitted.
    token: Option<u64>,
    /// The primary that proposed the change has executed it.
    is_done: bool,
    /// The nodes that have answered and, without a restart in between, got this primary's introduction or
    /// invitation.
    told: BTreeSet<usize>,
}

/// The sender and configuration of each invitation among a turn's inputs that names the invited run.
/// Invitations without a run do not count: they go to all members, and may arrive without the named one.
pub(crate) fn invitations(inputs: &[NodeEvent]) -> Vec<(usize, u32)> {
    let invitation = |input: &NodeEvent| match input {
        NodeEvent::Packet(from, Message::Join(join), _) if join.known_run() != 0 => {
            Some((node_at(from.address), join.header.configuration))
        }
        _ => None,
    };
    inputs.iter().filter_map(invitation).collect()
}

impl World<'_> {
    /// The operator makes `wanted` the members, or else adds, removes or replaces one.
    pub(crate) fn reconfigure(&mut self, wanted: Option<Vec<usize>>) {
        let mut open = self.open();
        if self.is_mixed_up() {
            open.retain(|end| Some(end.node) == self.primary());
        }
        if open.is_empty() {
            return;
        }
        let primary = self.rng.pick(&open);
        let Some(process) = self.process(primary) else { return };
        let status = process.node.status();
        let executed = process.state.configuration.lock().clone();
        // Legacy members take no checkpoint for a new member by themselves [PROTO-152].
        if self.plan.models.contains(&true) && status.log_range.checkpointed_decree == Decree::ZERO {
            self.submit_special(SAVE, &[]);
            return;
        }
        let present = nodes_of(&executed.members);
        let members = wanted.unwrap_or_else(|| self.one_step_from(&present));
        if status.configuration != executed.number || !self.can_follow(&members) {
            return;
        }
        self.put_to_use(&members);
        let mut members = self.with_roles(&members);
        let links = self.links(primary);
        for node in &mut members.nodes {
            node.ip = executed.members.get(node.id).map_or(node.ip, |known| known.ip);
        }
        // Most changes take several steps instead, which `wishes.rs` simulates.
        if !self.is_legacy(primary.node) && self.rng.chance(600) {
            return self.wish_for(&executed.members, &members);
        }
        let check = if self.plan.checks_changes {
            self.rng.pick(&[rsl_core_node::Check::Majority, rsl_core_node::Check::Newcomers])
        } else {
            rsl_core_node::Check::Nothing
        };
        let Some(process) = self.process(primary) else { return };
        let present = (executed.number, Arc::clone(&executed.members));
        let proposal =
            rsl_core_node::Change::new(&process.state, present, members, check).expect("the set is valid");
        let connected = || links.iter().filter(|link| link.connected).map(|link| link.member).collect();
        let asked = proposal.to_ask(member(primary.node), connected).into_iter();
        let asked: Vec<usize> = asked.filter_map(|node| node_of(node.id)).collect();
        let down = (0..self.nodes.len()).filter(|node| self.end(*node).is_none()).collect();
        for &node in &asked {
            self.ask_member(
                self.changes.len(),
                primary,
                node,
                Engine::question_for_newcomers(status.version),
            );
        }
        let patience = self.rng.any_scale(Duration::from_secs(1)) + Duration::from_millis(1);
        self.after(patience, Event::Change(self.changes.len()));
        let configuration = status.configuration + 1;
        let answers = Vec::new();
        let told = BTreeSet::new();
        self.changes.push(Change {
            primary,
            proposal,
            asked,
            down,
            configuration,
            answers,
            reviewed: None,
            has_introduced: false,
            token: None,
            is_done: false,
            told,
        });
    }

    /// The primary sends a question for the change with this index to the learn port of a node.
    fn ask_member(&mut self, index: usize, primary: End, node: usize, message: Message) {
        let connection = ConnectionId(FIRST_QUESTION_CONNECTION + index as u64);
        self.ask_at(connection, primary, learn_address(self.network.addresses.of(node)), message);
    }

    /// A member sends a question to a learn port.
    pub(crate) fn ask_at(
        &mut self,
        connection: ConnectionId,
        primary: End,
        port: SocketAddrV4,
        message: Message,
    ) {
        let Some(node) = self.network.addresses.find(primary.node, port) else { return };
        let is_asked = !self.is_legacy(primary.node) && self.network.passes(primary.node, node, self.now);
        if let Some(end) = self.end(node)
            && is_asked
        {
            let address = learn_address(self.network.addresses.of(primary.node));
            let from = Origin { connection, direction: Direction::Learn, address };
            self.give(end, EngineEvent::Message { from, message });
        }
    }

    /// Makes some of the members non-voting, but never all.
    fn with_roles(&mut self, nodes: &[usize]) -> MemberSet {
        let mut members = MemberSet::clone(&member_set(nodes.iter().copied()));
        if self.plan.non_voting > 0 {
            let certain = self.rng.index(nodes.len());
            for (place, node) in members.nodes.iter_mut().enumerate() {
                *node = node.voting(place == certain || !self.rng.chance(self.plan.non_voting));
            }
        }
        members
    }

    fn one_step_from(&mut self, present: &[usize]) -> Vec<usize> {
        // The members other than the liar must remain a majority.
        let least = if self.plan.liar.is_some() { 3 } else { 1 };
        let others: Vec<usize> = (0..self.plan.size()).filter(|node| !present.contains(node)).collect();
        let mut members = present.to_vec();
        if self.rng.chance(500) && members.len() > least {
            members.remove(self.rng.index(members.len()));
        }
        if self.rng.chance(600) && !others.is_empty() {
            members.push(self.rng.pick(&others));
        }
        members
    }

    /// Intercepts a message that answers the question to an added member. Returns whether it was one.
    pub(crate) fn takes_answer(
        &mut self,
        from: End,
        ConnectionId(connection): ConnectionId,
        message: &Message,
        announcement: Option<Announcement>,
    ) -> bool {
        let Some(index) =
            connection.checked_sub(FIRST_QUESTION_CONNECTION).and_then(|index| usize::try_from(index).ok())
        else {
            return self.takes_answer_for_wish(from, ConnectionId(connection), message, announcement);
        };
        // The primary cannot tell which machine answers at the address.
        let asked = node_at(learn_address(self.network.addresses.of(from.node)));
        if let (Message::StatusResponse(answer), change @ Change { token: None, .. }) =
            (message, &mut self.changes[index])
        {
            // A member confirms its introduction by repeating the number of its run.
            if matches!(Named::from(message.clone()), Named::InquiryResponse(answer) if answer.doubt.is_some_and(|doubt| doubt.run == answer.number))
            {
                change.told.insert(asked);
            }
            // Answers after the review are ignored: they may come from a restarted process, which the primary
            // does not know.
            change.answers.extend(
                change.reviewed.is_none().then_some((End { node: asked, ..from }, (*answer, announcement))),
            );
        }
        true
    }

    /// Takes the next step of a change, as the driver does: the review of the answers, the introductions, the
    /// proposal.
    pub(crate) fn continue_change(&mut self, index: usize) -> Check {
        let Change { primary, answers, asked, reviewed, has_introduced, told, .. } = &self.changes[index];
        let primary = *primary;
        // First step: review the answers.
        let Some((probes, since)) = reviewed.clone() else {
            let answer =
                |node: usize| answers.iter().find(|(end, _)| end.node == node).map(|(_, answer)| *answer);
            let probes: Vec<Probe> = asked.iter().map(|node| (member(*node), answer(*node))).collect();
            if self.review(index, probes.clone()) {
                self.changes[index].reviewed = Some((probes, self.now));
                self.after(POLL_INTERVAL, Event::Change(index));
            }
            return Ok(());
        };
        // Last step: review again without the members that have missed their introduction, and propose.
        if *has_introduced {
            let told: Vec<MemberId> = told.iter().copied().map(member).collect();
            let without = self.changes[index].proposal.without_untold(&probes, &told);
            let may_submit = without.is_none_or(|probes| self.review(index, probes));
            return if may_submit { self.submit_change(index) } else { Ok(()) };
        }
        // Second step: wait until the primary has the introductions, and send them.
        let found = self.process(primary).map_or(Some(Vec::new()), |process| process.node.introductions());
        let Some(introductions) =
            found.or_else(|| (self.now.since(since) >= INTRODUCTION_TIMEOUT).then(Vec::new))
        else {
            self.after(POLL_INTERVAL, Event::Change(index));
            return Ok(());
        };
        let pause = if introductions.is_empty() {
            Duration::ZERO
        } else {
            self.rng.any_scale(INTRODUCTION_TIMEOUT) + POLL_INTERVAL
        };
        for (node, message) in
            introductions.into_iter().filter_map(|(id, message)| Some((node_of(id)?, message)))
        {
            self.ask_member(index, primary, node, message);
        }
        self.after(pause, Event::Change(index));
        self.changes[index].has_introduced = true;
        Ok(())
    }

    /// Whether the primary accepts the change, given these answers.
    fn review(&mut self, index: usize, probes: Vec<Probe>) -> bool {
        let primary = self.changes[index].primary;
        let proposal = self.changes[index].proposal.clone();
        self.wake_soon(primary);
        let Some(Process { node, state, .. }) = self.process(primary) else { return false };
        let reviewed = proposal.review(state, probes, |members, probes| node.introduce(&members, &probes));
        self.trace.note(self.now, &[34], || format!("node {} reviews a change: {reviewed:?}", primary.node));
        reviewed.is_ok()
    }

    fn submit_change(&mut self, index: usize) -> Check {
        let Change { primary, proposal, down, .. } = &self.changes[index];
        let primary = *primary;
        let proposal = proposal.clone();
        let has_majority = proposal.members.has_majority(|id| !down.iter().any(|node| member(*node) == id));
        self.requests += 1;
        let token = self.requests;
        self.wake_soon(primary);
        let Some(Process { node, state, last_change, .. }) = self.process(primary) else { return Ok(()) };
        let submitted = proposal.submit(state, last_change, Cookie(token), || Some(node.status()));
        self.trace
            .note(self.now, &[29, token], || format!("node {} takes a change: {submitted:?}", primary.node));
        if submitted.is_ok() {
            if self.plan.checks_changes && !has_majority {
                return Err(Violation::new("checked change", "no majority of the new members runs"));
            }
            self.changes[index].token = Some(token);
            self.checker.issued(primary.node, token);
        }
        Ok(())
    }

    /// Records that a primary has executed its change, which begins the configuration with this number.
    pub(crate) fn change_is_done(&mut self, token: u64, number: u32) {
        for change in self.changes.iter_mut().filter(|change| change.token == Some(token)) {
            change.is_done = change.configuration == number;
        }
    }

    /// Records that a replica has handled these invitations, and so has marked its directory.
    pub(crate) fn note_invitations(&mut self, to: End, invitations: &[(usize, u32)]) {
        for &(from, configuration) in invitations {
            let from = self.end(from);
            let is_meant =
                |change: &&mut Change| (Some(change.primary), change.configuration) == (from, configuration);
            for change in self.changes.iter_mut().filter(is_meant) {
                change.told.extend(change.answers.iter().any(|(run, _)| *run == to).then_some(to.node));
            }
        }
    }

    /// Whether a completed change added this node, and introduced or invited its directory.
    fn is_introduced(&self, node: usize) -> bool {
        self.changes.iter().any(|change| change.is_done && change.told.contains(&node))
    }

    /// The operator vouches for a waiting directory if it has never voted. That is always safe, because it
    /// has lost nothing.
    pub(crate) fn vouch(&mut self, node: usize) {
        let known = &self.nodes[node];
        let waits = known
            .process
            .as_ref()
            .is_some_and(|run| run.must_relearn() && !run.files.directory().is_vouched());
        if known.soundness == Soundness::New && waits {
            if self.is_healed() {
                self.excuse(Excuse::UnadmittedMajority, "liveness");
            }
            self.give_word(node);
        }
    }

    /// Runs `rsl vouch` on a node's directory.
    fn give_word(&mut self, node: usize) {
        // On a failing disk the operator tries again later.
        if vouch(&self.nodes[node].disk, Path::new(DIRECTORY)).is_ok() {
            self.trace.note(self.now, &[26, node as u64], || format!("the operator vouches for node {node}"));
            if let Some(end) = self.end(node) {
                self.wake(end, self.now);
            }
        }
    }

    /// Vouches for new directories that were not introduced, but only where the manual says that they wait
    /// for it. That is when no sound majority runs, and in addition a member cannot answer, the sound members
    /// are too few, or a change is undecided.
    pub(crate) fn vouch_where_needed(&mut self) {
        let has_promised = |run: &Process| run.node.promised() > Ballot::EMPTY;
        let is_begun = self
            .nodes
            .iter()
            .any(|node| node.soundness != Soundness::New || node.process.as_ref().is_some_and(has_promised));
        let may_vote =
            |node: usize| self.is_sound(node) || (self.is_intact(node) && self.is_introduced(node));
        // A sound majority admits new directories without an operator.
        let has_majority = self.has_majority(|node| self.is_sound(node) && !self.absent.contains(&node));
        if is_begun
            && !has_majority
            && !(self.all_answer() && !self.returns_need_a_majority() && self.meets_every_majority(may_vote))
        {
            let unknown: Vec<usize> =
                (0..self.nodes.len()).filter(|node| !self.is_introduced(*node)).collect();
            for node in unknown {
                self.vouch(node);
            }
        }
        // "In a set of three, both other members must run and have the identity. Otherwise an operator ends
        // the wait."
        let (Phase::Progress { until, .. } | Phase::BareMajority { until, .. }) = self.phase else { return };
        if (self.identity_is_lost || !self.absent.is_empty()) && self.now + self.plan.patience() / 2 > until {
            for node in 0..self.nodes.len() {
                let waits =
                    self.nodes[node].process.as_ref().is_some_and(|run| !run.files.directory().is_vouched());
                if waits && self.is_intact(node) && !self.knows_identity(node) {
                    self.excuse(Excuse::UnknownIdentity, "liveness");
                    self.give_word(node);
                }
            }
        }
    }
}
