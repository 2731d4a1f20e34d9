//! Simulates an operator who changes the members of the set. Most changes go to `wishes.rs`, where the set
//! takes the steps by itself. This file makes the others, in which the primary proposes the whole new list
//! at once, and it plays the part of the primary's driver.
//!
//! A member with a new directory must not vote by itself, because it cannot tell that directory from a wiped
//! one. The primary *admits* it with an *introduction* before the change, or with an *invitation* (the
//! message `Join`) after it. `Stage` lists the steps of a change.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::addresses::learn_address;
use super::app::SAVE;
use super::network::ProcessId;
use super::process::Process;
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use crate::checks::soundness::nodes_of;
use crate::plan::{member, node_at, node_of};
use rsl_core_node::{Cookie, NodeEvent};
use rsl_core_protocol::engine::{ConnectionId, Direction, Engine, Event as EngineEvent, Origin, Probe};
use rsl_core_protocol::types::{Configuration, Decree, Instant, MemberId, MemberSet, ProtocolVersion};
use rsl_core_protocol::wire::{Announcement, Message, Named, StatusResponse};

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
    stage: Stage,
    /// The added nodes that the primary has asked for their status.
    asked: Vec<usize>,
    /// The nodes that were down when the primary asked.
    down: Vec<usize>,
    /// The number of the configuration that the change would begin.
    configuration: u32,
    /// The answers of the added members.
    answers: Vec<NewcomerAnswer>,
    /// The primary that proposed the change has executed it.
    is_done: bool,
    /// The nodes that have answered and, without a restart in between, got this primary's introduction or
    /// invitation.
    admitted: BTreeSet<usize>,
}

/// What a change waits for, in the order of its steps. A refused change stays in its last stage. `probes` has
/// each added member with its answer, if any, as the primary has reviewed them.
#[derive(Clone, Debug)]
enum Stage {
    /// The primary has asked the added members for their status.
    AwaitsAnswers,
    /// The primary has accepted the answers, and prepares the introductions.
    AwaitsIntroductions { probes: Vec<Probe>, reviewed_at: Instant },
    /// The introductions are sent, and the added members have some time to confirm them.
    AwaitsConfirmations { probes: Vec<Probe> },
    /// The primary has taken the change as a request with this token.
    Submitted { token: u64 },
}

/// An invitation that a replica has received.
pub(crate) struct Invitation {
    sender: usize,
    configuration: u32,
}

#[derive(Debug)]
struct NewcomerAnswer {
    from: ProcessId,
    status: StatusResponse,
    announcement: Option<Announcement>,
}

/// The index of the change whose questions use this connection, if any.
fn change_asking_on(ConnectionId(connection): ConnectionId) -> Option<usize> {
    let index = connection.checked_sub(FIRST_QUESTION_CONNECTION)?;
    usize::try_from(index).ok()
}

/// Whether a member confirms its introduction. It does so by repeating the number of its *run*, which
/// identifies its present process.
fn confirms_introduction(message: &Message) -> bool {
    let Named::InquiryResponse(answer) = Named::from(message.clone()) else { return false };
    answer.doubt.is_some_and(|doubt| doubt.run == answer.number)
}

/// The invitations among a turn's inputs that name the invited run. Invitations without a run do not count:
/// they go to all members, and may arrive without the named one.
pub(crate) fn invitations(inputs: &[NodeEvent]) -> Vec<Invitation> {
    let mut invitations = Vec::new();
    for input in inputs {
        if let NodeEvent::Packet(from, Message::Join(join), _) = input
            && join.known_run() != 0
        {
            let sender = node_at(from.address);
            invitations.push(Invitation { sender, configuration: join.header.configuration });
        }
    }
    invitations
}

impl World<'_> {
    /// The operator makes `wanted` the members, or else adds, removes or replaces one.
    pub(crate) fn reconfigure(&mut self, wanted: Option<Vec<usize>>) {
        let mut primaries = self.serving_primaries();
        if self.history_may_fork() {
            // Each fork may have a primary. Only the one with all acknowledged requests gets the change.
            primaries.retain(|pid| Some(pid.node) == self.primary());
        }
        if primaries.is_empty() {
            return;
        }
        let primary = self.rng.pick(&primaries);
        let Some(process) = self.process(primary) else { return };
        let status = process.node.status();
        let executed = process.state.configuration.lock().clone();

        // A new member needs a checkpoint, which legacy members do not take by themselves. So the operator
        // only orders one this time [PROTO-152].
        if self.plan.has_legacy() && status.log_range.checkpointed_decree == Decree::ZERO {
            self.submit_special(SAVE, &[]);
            return;
        }

        let present_nodes = nodes_of(&executed.members);
        let next_nodes = wanted.unwrap_or_else(|| self.one_step_from(&present_nodes));
        let is_change_under_way = status.configuration != executed.number;
        if is_change_under_way || !self.may_be_next_members(&next_nodes) {
            return;
        }
        self.put_to_use(&next_nodes);
        let mut members = self.draw_roles(&next_nodes);
        // The present members keep their addresses, even if they have moved.
        for node in &mut members.nodes {
            if let Some(present) = executed.members.get(node.id) {
                node.ip = present.ip;
            }
        }

        let is_wish = !self.is_legacy(primary.node) && self.rng.chance(600);
        if is_wish {
            self.wish_for(&executed.members, &members);
        } else if members.verify_witnesses().is_ok() {
            self.begin_change(primary, &executed, members, status.version);
        }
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
        let to_ask = proposal.to_ask(member(primary.node), connected);
        let asked: Vec<usize> = to_ask.into_iter().filter_map(|node| node_of(node.id)).collect();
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
            stage: Stage::AwaitsAnswers,
            asked,
            down,
            configuration: executed.number + 1,
            answers: Vec::new(),
            is_done: false,
            admitted: BTreeSet::new(),
        });
    }

    /// The primary sends a question for the change with this index to the learn port of a node.
    fn ask_member(&mut self, index: usize, primary: ProcessId, node: usize, message: Message) {
        let connection = ConnectionId(FIRST_QUESTION_CONNECTION + index as u64);
        self.ask_at(connection, primary, learn_address(self.network.addresses.of(node)), message);
    }

    /// A member sends a question to a learn port. The question is lost unless a process runs there, and the
    /// network lets it pass. A legacy member asks no questions.
    pub(crate) fn ask_at(
        &mut self,
        connection: ConnectionId,
        asker: ProcessId,
        port: SocketAddr,
        message: Message,
    ) {
        let Some(node) = self.network.addresses.find(asker.node, port) else { return };
        if self.is_legacy(asker.node) || !self.network.passes(asker.node, node, self.now) {
            return;
        }
        let Some(receiver) = self.pid_of(node) else { return };
        let address = learn_address(self.network.addresses.of(asker.node));
        let from = Origin { connection, direction: Direction::Learn, address };
        self.give_event(receiver, EngineEvent::Message { from, message });
    }

    /// The member set of these nodes. Some of them may be non-voting, but never all.
    fn draw_roles(&mut self, nodes: &[usize]) -> MemberSet {
        let mut members = MemberSet::clone(&self.plan.list_of(nodes.iter().copied()));
        if self.plan.non_voting > 0 {
            let always_voting = self.rng.index(nodes.len());
            for (index, node) in members.nodes.iter_mut().enumerate() {
                let is_non_voting = index != always_voting && self.rng.chance(self.plan.non_voting);
                *node = node.voting(!is_non_voting);
            }
        }
        members
    }

    /// Draws members that differ from the present ones by at most one removal and one addition.
    fn one_step_from(&mut self, present: &[usize]) -> Vec<usize> {
        // A liar is a member that reports wrong values. The other members must remain a majority.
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

    /// Intercepts a message that answers a question of a change or of a wish. The number of its connection
    /// tells which. Returns false for any other message.
    pub(crate) fn intercept_answer(
        &mut self,
        from: ProcessId,
        connection: ConnectionId,
        message: &Message,
        announcement: Option<Announcement>,
    ) -> bool {
        match change_asking_on(connection) {
            Some(index) => {
                self.record_answer(index, from, message, announcement);
                true
            }
            None => self.intercept_answer_for_wish(from, connection, message, announcement),
        }
    }

    /// Records what an added member has answered to the status query or the introduction of a change.
    fn record_answer(
        &mut self,
        index: usize,
        sender: ProcessId,
        message: &Message,
        announcement: Option<Announcement>,
    ) {
        // The primary cannot tell which machine answers at an address. It credits the answer to the node that
        // it expects there.
        let expected_node = node_at(learn_address(self.network.addresses.of(sender.node)));
        let change = &mut self.changes[index];
        let Message::StatusResponse(status) = message else { return };
        if matches!(change.stage, Stage::Submitted { .. }) {
            return;
        }

        if confirms_introduction(message) {
            change.admitted.insert(expected_node);
        }
        // A status after the review is ignored: it may come from a restarted process, which the primary does
        // not know.
        if matches!(change.stage, Stage::AwaitsAnswers) {
            let from = ProcessId { node: expected_node, ..sender };
            change.answers.push(NewcomerAnswer { from, status: *status, announcement });
        }
    }

    /// Takes the next step of a change, when the wait of its stage is over.
    pub(crate) fn continue_change(&mut self, index: usize) -> Check {
        match self.changes[index].stage.clone() {
            Stage::AwaitsAnswers => self.review_answers(index),
            Stage::AwaitsIntroductions { probes, reviewed_at } => {
                self.send_introductions(index, probes, reviewed_at);
            }
            Stage::AwaitsConfirmations { probes } => self.review_again_and_submit(index, &probes)?,
            Stage::Submitted { .. } => {}
        }
        Ok(())
    }

    /// Lets the primary review the answers that have arrived. The change ends here if the primary refuses.
    fn review_answers(&mut self, index: usize) {
        let Change { answers, asked, .. } = &self.changes[index];
        let answer_of = |node: usize| {
            let answer = answers.iter().find(|answer| answer.from.node == node)?;
            Some((answer.status, answer.announcement))
        };
        let probes: Vec<Probe> = asked.iter().map(|node| (member(*node), answer_of(*node))).collect();
        let is_accepted = self.review_at_primary(index, probes.clone());
        if is_accepted {
            self.changes[index].stage = Stage::AwaitsIntroductions { probes, reviewed_at: self.now };
            self.after(POLL_INTERVAL, Event::Change(index));
        }
    }

    /// Sends the introductions once the primary has them. The change continues without them if the primary
    /// has ended, or takes too long.
    fn send_introductions(&mut self, index: usize, probes: Vec<Probe>, reviewed_at: Instant) {
        let primary = self.changes[index].primary;
        let prepared = match self.process(primary) {
            Some(process) => process.node.introductions(),
            None => Some(Vec::new()),
        };
        let is_overdue = self.now.since(reviewed_at) >= INTRODUCTION_TIMEOUT;
        if prepared.is_none() && !is_overdue {
            self.after(POLL_INTERVAL, Event::Change(index));
            return;
        }

        let introductions = prepared.unwrap_or_default();
        let time_to_confirm = if introductions.is_empty() {
            Duration::ZERO
        } else {
            self.rng.any_scale(INTRODUCTION_TIMEOUT) + POLL_INTERVAL
        };
        for (id, message) in introductions {
            if let Some(node) = node_of(id) {
                self.ask_member(index, primary, node, message);
            }
        }
        self.after(time_to_confirm, Event::Change(index));
        self.changes[index].stage = Stage::AwaitsConfirmations { probes };
    }

    /// Submits the change. A member that has missed its introduction may be unable to vote, so the change
    /// must first pass a second review without the answers of such members.
    fn review_again_and_submit(&mut self, index: usize, probes: &[Probe]) -> Check {
        let change = &self.changes[index];
        let admitted: Vec<MemberId> = change.admitted.iter().copied().map(member).collect();
        let is_accepted = match change.proposal.without_untold(probes, &admitted) {
            Some(remaining_probes) => self.review_at_primary(index, remaining_probes),
            // No second review is needed.
            None => true,
        };
        if is_accepted { self.submit_change(index) } else { Ok(()) }
    }

    /// Gives the answers to the primary. Returns whether it accepts the change.
    fn review_at_primary(&mut self, index: usize, probes: Vec<Probe>) -> bool {
        let primary = self.changes[index].primary;
        let proposal = self.changes[index].proposal.clone();
        self.wake_soon(primary);
        let Some(Process { node, state, .. }) = self.process(primary) else { return false };
        let reviewed = proposal.review(state, probes, |members, probes| node.introduce(&members, &probes));
        self.trace.note(self.now, &[34], || format!("node {} reviews a change: {reviewed:?}", primary.node));
        reviewed.is_ok()
    }

    /// Submits the change as a request. A primary that checks changes must not have come this far unless a
    /// majority of the new members was running.
    fn submit_change(&mut self, index: usize) -> Check {
        let Change { primary, proposal, down, .. } = &self.changes[index];
        let primary = *primary;
        let proposal = proposal.clone();
        let was_running = |id: MemberId| down.iter().all(|node| member(*node) != id);
        let was_majority_running = proposal.members.has_majority(was_running);

        self.requests += 1;
        let token = self.requests;
        self.wake_soon(primary);
        let Some(Process { node, state, last_change, .. }) = self.process(primary) else { return Ok(()) };
        let submitted = proposal.submit(state, last_change, Cookie(token), || Some(node.status()));
        self.trace
            .note(self.now, &[29, token], || format!("node {} takes a change: {submitted:?}", primary.node));
        if submitted.is_ok() {
            if self.plan.checks_changes && !was_majority_running {
                return Err(Violation::new("checked change", "no majority of the new members runs"));
            }
            self.changes[index].stage = Stage::Submitted { token };
            self.checker.issued(primary.node, token);
        }
        Ok(())
    }

    /// Records that a primary has executed its change, which begins the configuration with this number.
    pub(crate) fn change_is_done(&mut self, token: u64, number: u32) {
        for change in &mut self.changes {
            if matches!(change.stage, Stage::Submitted { token: submitted } if submitted == token) {
                change.is_done = change.configuration == number;
            }
        }
    }

    /// Records that a replica has handled these invitations. Each admits the replica if it comes from the
    /// primary of a change that this very process has answered.
    pub(crate) fn note_invitations(&mut self, invited: ProcessId, invitations: &[Invitation]) {
        for invitation in invitations {
            let Some(sender) = self.pid_of(invitation.sender) else { continue };
            for change in &mut self.changes {
                let is_for_change =
                    change.primary == sender && change.configuration == invitation.configuration;
                if is_for_change && change.answers.iter().any(|answer| answer.from == invited) {
                    change.admitted.insert(invited.node);
                }
            }
        }
    }

    /// Whether a completed change added this node, and introduced or invited its directory.
    pub(super) fn is_admitted_by_change(&self, node: usize) -> bool {
        self.changes.iter().any(|change| change.is_done && change.admitted.contains(&node))
    }
}
