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
use super::network::ProcessId;
use super::process::{DIRECTORY, Process};
use super::{Check, Event, Phase, World};
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::{Soundness, nodes_of};
use crate::plan::{member, member_set, node_at, node_of};
use rsl_core_node::{Cookie, NodeEvent};
use rsl_core_protocol::engine::{ConnectionId, Direction, Engine, Event as EngineEvent, Origin, Probe};
use rsl_core_protocol::types::{
    Ballot, Configuration, Decree, Instant, MemberId, MemberSet, ProtocolVersion,
};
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
    primary: ProcessId,
    pub(crate) proposal: rsl_core_node::Change,
    /// The added nodes that the primary has asked for their status.
    asked: Vec<usize>,
    /// The nodes that were down at that time.
    down: Vec<usize>,
    /// The number of the configuration that the change would begin.
    configuration: u32,
    /// The answers of the added members.
    answers: Vec<NewcomerAnswer>,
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
    admitted: BTreeSet<usize>,
}

#[derive(Debug)]
struct NewcomerAnswer {
    from: ProcessId,
    status: StatusResponse,
    announcement: Option<Announcement>,
}

/// Whether a member confirms its introduction, which it does by repeating the number of its run.
fn confirms_introduction(message: &Message) -> bool {
    let Named::InquiryResponse(answer) = Named::from(message.clone()) else { return false };
    answer.doubt.is_some_and(|doubt| doubt.run == answer.number)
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
        let mut primaries = self.serving_primaries();
        if self.history_may_fork() {
            primaries.retain(|pid| Some(pid.node) == self.primary());
        }
        if primaries.is_empty() {
            return;
        }
        let primary = self.rng.pick(&primaries);
        let Some(process) = self.process(primary) else { return };
        let status = process.node.status();
        let executed = process.state.configuration.lock().clone();
        // Legacy members take no checkpoint for a new member by themselves [PROTO-152].
        if self.plan.has_legacy() && status.log_range.checkpointed_decree == Decree::ZERO {
            self.submit_special(SAVE, &[]);
            return;
        }
        let present = nodes_of(&executed.members);
        let members = wanted.unwrap_or_else(|| self.one_step_from(&present));
        let is_change_under_way = status.configuration != executed.number;
        if is_change_under_way || !self.can_follow(&members) {
            return;
        }
        self.put_to_use(&members);
        let mut members = self.with_roles(&members);
        // The present members keep their addresses, even if they have moved.
        for node in &mut members.nodes {
            node.ip = executed.members.get(node.id).map_or(node.ip, |present| present.ip);
        }
        // Most changes take several steps instead, which `wishes.rs` simulates.
        if !self.is_legacy(primary.node) && self.rng.chance(600) {
            return self.wish_for(&executed.members, &members);
        }
        self.begin_change(primary, &executed, members, status.version);
    }

    /// Begins a change in a single step: the primary asks the added members for their status.
    fn begin_change(
        &mut self,
        primary: ProcessId,
        executed: &Configuration,
        members: MemberSet,
        version: ProtocolVersion,
    ) {
        let links = self.links(primary);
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
        let down = (0..self.nodes.len()).filter(|node| self.pid_of(*node).is_none()).collect();
        let index = self.changes.len();
        for &node in &asked {
            self.ask_member(index, primary, node, Engine::question_for_newcomers(version));
        }
        let answer_timeout = self.rng.any_scale(Duration::from_secs(1)) + Duration::from_millis(1);
        self.after(answer_timeout, Event::Change(index));
        self.changes.push(Change {
            primary,
            proposal,
            asked,
            down,
            configuration: executed.number + 1,
            answers: Vec::new(),
            reviewed: None,
            has_introduced: false,
            token: None,
            is_done: false,
            admitted: BTreeSet::new(),
        });
    }

    /// The primary sends a question for the change with this index to the learn port of a node.
    fn ask_member(&mut self, index: usize, primary: ProcessId, node: usize, message: Message) {
        let connection = ConnectionId(FIRST_QUESTION_CONNECTION + index as u64);
        self.ask_at(connection, primary, learn_address(self.network.addresses.of(node)), message);
    }

    /// A member sends a question to a learn port.
    pub(crate) fn ask_at(
        &mut self,
        connection: ConnectionId,
        primary: ProcessId,
        port: SocketAddrV4,
        message: Message,
    ) {
        let Some(node) = self.network.addresses.find(primary.node, port) else { return };
        let is_asked = !self.is_legacy(primary.node) && self.network.passes(primary.node, node, self.now);
        if let Some(pid) = self.pid_of(node)
            && is_asked
        {
            let address = learn_address(self.network.addresses.of(primary.node));
            let from = Origin { connection, direction: Direction::Learn, address };
            self.give_event(pid, EngineEvent::Message { from, message });
        }
    }

    /// Makes some of the members non-voting, but never all.
    fn with_roles(&mut self, nodes: &[usize]) -> MemberSet {
        let mut members = MemberSet::clone(&member_set(nodes.iter().copied()));
        if self.plan.non_voting > 0 {
            let always_voting = self.rng.index(nodes.len());
            for (index, node) in members.nodes.iter_mut().enumerate() {
                *node = node.voting(index == always_voting || !self.rng.chance(self.plan.non_voting));
            }
        }
        members
    }

    /// Draws members that differ from the present ones by at most one removal and one addition.
    fn one_step_from(&mut self, present: &[usize]) -> Vec<usize> {
        // The members other than the liar must remain a majority.
        let min_members = if self.plan.liar.is_some() { 3 } else { 1 };
        let others: Vec<usize> = (0..self.plan.size()).filter(|node| !present.contains(node)).collect();
        let mut members = present.to_vec();
        if self.rng.chance(500) && members.len() > min_members {
            members.remove(self.rng.index(members.len()));
        }
        if self.rng.chance(600) && !others.is_empty() {
            members.push(self.rng.pick(&others));
        }
        members
    }

    /// Intercepts a message that answers the question to an added member. Returns whether it was one.
    pub(crate) fn intercept_answer(
        &mut self,
        from: ProcessId,
        ConnectionId(connection): ConnectionId,
        message: &Message,
        announcement: Option<Announcement>,
    ) -> bool {
        let Some(index) =
            connection.checked_sub(FIRST_QUESTION_CONNECTION).and_then(|index| usize::try_from(index).ok())
        else {
            return self.intercept_answer_for_wish(from, ConnectionId(connection), message, announcement);
        };
        // The primary cannot tell which machine answers at the address.
        let asked = node_at(learn_address(self.network.addresses.of(from.node)));
        let change = &mut self.changes[index];
        if let Message::StatusResponse(status) = message
            && change.token.is_none()
        {
            if confirms_introduction(message) {
                change.admitted.insert(asked);
            }
            // Answers after the review are ignored: they may come from a restarted process, which the primary
            // does not know.
            if change.reviewed.is_none() {
                let from = ProcessId { node: asked, ..from };
                change.answers.push(NewcomerAnswer { from, status: *status, announcement });
            }
        }
        true
    }

    /// Takes the next step of a change, as the driver does: the review of the answers, the introductions, the
    /// proposal.
    pub(crate) fn continue_change(&mut self, index: usize) -> Check {
        let change = &self.changes[index];
        match change.reviewed.clone() {
            None => self.review_answers(index),
            Some((_, reviewed_at)) if !change.has_introduced => self.send_introductions(index, reviewed_at),
            Some((probes, _)) => return self.propose_change(index, &probes),
        }
        Ok(())
    }

    fn review_answers(&mut self, index: usize) {
        let Change { answers, asked, .. } = &self.changes[index];
        let answer_of = |node: usize| {
            let answer = answers.iter().find(|answer| answer.from.node == node)?;
            Some((answer.status, answer.announcement))
        };
        let probes: Vec<Probe> = asked.iter().map(|node| (member(*node), answer_of(*node))).collect();
        if self.review(index, probes.clone()) {
            self.changes[index].reviewed = Some((probes, self.now));
            self.after(POLL_INTERVAL, Event::Change(index));
        }
    }

    /// Sends the introductions once the primary has them. The change continues without them if the primary
    /// has ended, or takes too long.
    fn send_introductions(&mut self, index: usize, reviewed_at: Instant) {
        let primary = self.changes[index].primary;
        let is_overdue = self.now.since(reviewed_at) >= INTRODUCTION_TIMEOUT;
        let mut introductions = Vec::new();
        if let Some(process) = self.process(primary) {
            match process.node.introductions() {
                Some(ready) => introductions = ready,
                None if is_overdue => {}
                None => return self.after(POLL_INTERVAL, Event::Change(index)),
            }
        }

        let pause = if introductions.is_empty() {
            Duration::ZERO
        } else {
            self.rng.any_scale(INTRODUCTION_TIMEOUT) + POLL_INTERVAL
        };
        for (id, message) in introductions {
            if let Some(node) = node_of(id) {
                self.ask_member(index, primary, node, message);
            }
        }
        self.after(pause, Event::Change(index));
        self.changes[index].has_introduced = true;
    }

    /// Reviews the change again without the members that have missed their introduction, and submits it.
    fn propose_change(&mut self, index: usize, probes: &[Probe]) -> Check {
        let change = &self.changes[index];
        let admitted: Vec<MemberId> = change.admitted.iter().copied().map(member).collect();
        if let Some(remaining) = change.proposal.without_untold(probes, &admitted)
            && !self.review(index, remaining)
        {
            return Ok(());
        }
        self.submit_change(index)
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
    pub(crate) fn note_invitations(&mut self, to: ProcessId, invitations: &[(usize, u32)]) {
        for &(from, configuration) in invitations {
            let Some(sender) = self.pid_of(from) else { continue };
            for change in &mut self.changes {
                let is_for_change = change.primary == sender && change.configuration == configuration;
                if is_for_change && change.answers.iter().any(|answer| answer.from == to) {
                    change.admitted.insert(to.node);
                }
            }
        }
    }

    /// Whether a completed change added this node, and introduced or invited its directory.
    fn is_introduced(&self, node: usize) -> bool {
        self.changes.iter().any(|change| change.is_done && change.admitted.contains(&node))
    }

    /// The operator vouches for a waiting directory if it has never voted. That is always safe, because it
    /// has lost nothing.
    pub(crate) fn vouch(&mut self, node: usize) {
        let machine = &self.nodes[node];
        let waits = machine
            .process
            .as_ref()
            .is_some_and(|process| process.must_relearn() && !process.files.directory().is_vouched());
        if machine.soundness == Soundness::New && waits {
            if self.is_healed() {
                self.excuse(Excuse::UnadmittedMajority, "liveness");
            }
            self.run_vouch(node);
        }
    }

    /// Runs `rsl vouch` on a node's directory.
    fn run_vouch(&mut self, node: usize) {
        // On a failing disk the operator tries again later.
        if vouch(&self.nodes[node].disk, Path::new(DIRECTORY)).is_ok() {
            self.trace.note(self.now, &[26, node as u64], || format!("the operator vouches for node {node}"));
            if let Some(pid) = self.pid_of(node) {
                self.wake(pid, self.now);
            }
        }
    }

    /// Runs `rsl vouch` wherever the manual says that a member waits for it.
    pub(crate) fn vouch_where_needed(&mut self) {
        if self.do_new_directories_wait() {
            let not_introduced: Vec<usize> =
                (0..self.nodes.len()).filter(|node| !self.is_introduced(*node)).collect();
            for node in not_introduced {
                self.vouch(node);
            }
        }
        self.vouch_for_missing_identities();
    }

    /// Whether the set has a history, and cannot admit new directories without an operator.
    fn do_new_directories_wait(&self) -> bool {
        let has_voted = self.nodes.iter().any(|node| node.soundness != Soundness::New);
        let has_promised = self.processes().any(|process| process.node.promised() > Ballot::EMPTY);
        if !has_voted && !has_promised {
            return false;
        }
        if self.has_majority(|node| self.is_sound(node) && !self.absent.contains(&node)) {
            return false;
        }
        let may_vote =
            |node: usize| self.is_sound(node) || (self.is_intact(node) && self.is_introduced(node));
        !self.can_admit_without_majority(may_vote)
    }

    /// The manual says: "In a set of three, both other members must run and have the identity. Otherwise an
    /// operator ends the wait." The operator does so when half of the time for progress is gone.
    fn vouch_for_missing_identities(&mut self) {
        let (Phase::Progress { until, .. } | Phase::BareMajority { until, .. }) = self.phase else { return };
        let may_be_unobtainable = self.identity_is_lost || !self.absent.is_empty();
        let is_half_time = self.now + self.plan.patience() / 2 > until;
        if !may_be_unobtainable || !is_half_time {
            return;
        }
        for node in 0..self.nodes.len() {
            let waits = self.process_at(node).is_some_and(|process| !process.files.directory().is_vouched());
            if waits && self.is_intact(node) && !self.knows_identity(node) {
                self.excuse(Excuse::UnknownIdentity, "liveness");
                self.run_vouch(node);
            }
        }
    }
}
