//! The queries that other threads send to the event loop of a node.

use std::net::SocketAddr;
use std::time::Duration;

use super::membership::Lists;
use super::membership::addresses::is_move;
use super::membership::review::{Change, ChangeRefused};
use super::{Order, ReplicaNode, ServiceStatus, Sources, Wish, check_list, readiness};
use crate::engine::{Absence, ConnectionId, Engine, Event, PeerLink, Probe, Status};
use crate::shared::{NodeState, Refused};
use crate::types::{Instant, MAX_HOST_NAME, MemberId, MemberSet, NON_VOTING, Node, ProtocolVersion};
use crate::wire::admin::{Edit, Findings, Wanted};
use crate::wire::{Message, VotingStatus};

impl ReplicaNode {
    /// Returns the engine, so that the caller can read its status.
    pub const fn core(&self) -> &Engine {
        &self.cx.core
    }

    /// Whether any appended log records or metadata writes are not durable yet.
    pub(crate) fn is_writing(&self) -> bool {
        self.dispatcher.appends.are_pending() || self.cx.metadata.is_unwritten()
    }

    /// Returns whether outgoing replies may be held back until a metadata write is durable.
    pub(crate) const fn holds_messages(&self) -> bool {
        self.cx.metadata.is_unwritten()
    }

    /// Returns the connections for which the node keeps any state. Used by the simulator.
    pub(crate) fn known_connections(&self) -> Vec<ConnectionId> {
        self.member.identity.machine.connections().collect()
    }

    /// Whether the next iteration of the event loop would read messages from the sockets.
    pub(crate) const fn takes_messages(&self) -> bool {
        !self.dispatcher.is_persisting
    }

    /// Returns why this replica is not ready, or `None` if it is ready. A ready replica can vote, and could
    /// lead within an election delay.
    pub(crate) fn unready(&self, now: Instant) -> Option<String> {
        readiness::unready(&self.cx, self.member.trouble(&self.cx), now)
    }

    /// Describes how this replica has diverged from other members. `None` if no divergence is known, or a
    /// majority agrees with this replica [V7-47].
    pub(crate) fn difference(&self) -> Option<String> {
        self.member.trouble(&self.cx).difference
    }

    /// Returns true if this replica's executed requests differ from another member's, and no majority agrees
    /// with this replica.
    pub(crate) fn has_other_history(&self) -> bool {
        self.member.trouble(&self.cx).has_other_history
    }

    /// Whether any file that is needed for a restart is missing.
    pub(crate) fn has_lost_files(&self) -> bool {
        self.member.trouble(&self.cx).has_lost_files
    }

    /// Returns the time since the commit of the oldest decree that is not fully executed yet.
    pub(crate) fn execution_lag(&self, now: Instant) -> Duration {
        self.cx.lag.waited(now, self.cx.state.progress.finished())
    }

    /// The timeout for receiving data from the source of a transfer.
    pub(crate) const fn receive_timeout(&self) -> Duration {
        self.cx.settings.engine.receive_timeout
    }

    /// Collects the diagnostic data that `rsl check` requests from this replica.
    pub(crate) fn findings(&self, now: Instant) -> Findings {
        let mut findings = Findings::default();
        findings.requests = self.cx.state.history.lock().sample();
        self.member.add_findings(&self.cx, now, &mut findings);
        findings
    }

    /// The status of the service. `None` unless the application is a `Replicated`.
    pub(crate) fn service_status(&self, now: Instant) -> Option<ServiceStatus> {
        self.member.service_status(&self.cx, now)
    }

    /// Executes an operator's `order`, or starts it if it cannot finish at once.
    ///
    /// # Errors
    /// When the order is refused, with the reason.
    pub(crate) fn obey(&mut self, now: Instant, order: Order) -> Result<(), String> {
        self.member.take_order(&mut self.cx, now, order)
    }

    /// Prepares an operator's change of the members. The result names the members that must answer at their
    /// new addresses.
    ///
    /// # Errors
    /// When the edit would be invalid for any set.
    pub(crate) fn questions_for(
        &self,
        now: Instant,
        edit: &Edit,
        is_forced: bool,
    ) -> Result<Change, ChangeRefused> {
        questions_for(self.wanted(now), self.cx.core.version(), edit, is_forced)
    }

    /// Accepts an operator's request to change the members. The caller must first query the members that
    /// [`questions_for`](Self::questions_for) names, and check their answers.
    pub(crate) fn wish(&mut self, now: Instant, wish: Wish) {
        self.member.wishes.add(now, wish);
    }

    /// Whether any caller waits at this member for a change of the members.
    pub(crate) fn has_open_wishes(&self) -> bool {
        self.member.wishes.are_open()
    }

    /// Returns the current members. During a membership change, also returns the requested members and what
    /// the change is waiting for.
    pub(crate) fn wanted(&self, now: Instant) -> Wanted {
        self.member.wanted(&self.cx, now)
    }

    /// Returns the learn ports to try in the next round of attempts to copy a state on disk.
    pub(crate) fn state_sources(&mut self, mut links: Vec<PeerLink>) -> Vec<SocketAddr> {
        links.retain(|link| !self.cx.members.is_witness(link.member));
        let additional = self.member.state_sources(&self.cx, &mut links);
        let peers = self.learn_ports(links);
        peers.iter().copied().chain(additional.into_iter().filter(|port| !peers.contains(port))).collect()
    }

    /// The learn ports of the peers that belong to this set, the near ones first [XFER-61].
    fn learn_ports(&self, mut links: Vec<PeerLink>) -> Vec<SocketAddr> {
        links.retain(|link| self.member.identity.machine.is_known(link.member));
        let (far, near) = links.into_iter().partition(|link| self.cx.core.is_far(link.member));
        [near, far].into_iter().flat_map(|links| learn_ports(links, self.cx.core.promised().member)).collect()
    }

    /// Returns the peers to ask when the application requests a copy of a checkpoint.
    pub(crate) fn checkpoint_sources(&self, links: Vec<PeerLink>) -> Sources {
        let peers = self.learn_ports(links);
        checkpoint_sources(&self.cx.state, self.cx.settings.engine.member, &self.cx.core.status(), peers)
    }

    /// Passes the status replies of the proposed `members` to the engine. Returns the members that would not
    /// take part in the new configuration, each with the reason. A `Probe` is a member's id with its reply,
    /// if it gave one.
    pub fn introduce(&mut self, members: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        let features = |node: &Node| Some((node.id, self.member.identity.features_of(node.id)?));
        *self.cx.state.features.lock() =
            members.nodes.iter().chain(&self.cx.members.nodes).filter_map(features).collect();
        // This record outlasts the entries of version 7. A directory that a tool has made has it too, so it
        // does not count while that set cannot pipeline.
        let identity = &self.member.identity;
        let can_pipeline = self.cx.core.version() >= ProtocolVersion::V6 && !identity.is_provisional();
        if identity.resumes_pipelining() && can_pipeline {
            self.cx.state.progress.note_pipelined();
        }
        add_newcomers(&self.cx.state, probes, &mut self.cx.events);
        let mut absent = self.cx.core.absent_from(members, probes);
        for probe @ (member, _) in probes {
            if let Some(proposed) = members.get(*member)
                && let Some(why) = self.wrong_replica_at(proposed, probe)
            {
                absent.retain(|(other, _)| other != member);
                absent.push((*member, why));
            }
        }
        // Ignore the engine's `NoCheckpoint` if a checkpoint was saved. The application is notified of a
        // checkpoint before the engine is, and may add a member at once.
        let is_obsolete =
            |why: &Absence| *why == Absence::NoCheckpoint && self.cx.files.checkpoints().saved > 0;
        absent.retain(|(_, why)| !is_obsolete(why));
        absent
    }

    /// Returns an `Absence` if the replica at a member's proposed address belongs to another set, or uses the
    /// wrong directory. The directory is checked only for current voters.
    fn wrong_replica_at(&self, proposed: &Node, (member, answer): &Probe) -> Option<Absence> {
        let own = *self.cx.state.set_identity.lock();
        let (status, announcement) = answer.filter(|(status, _)| status.header.member == *member)?;
        let is_in_doubt = announcement.is_some_and(|its| its.voting_status == Some(VotingStatus::InDoubt));

        // If a script has deleted a member's history, the member keeps reporting its former set until it is
        // invited to a new one. Such a member can be recognized: it cannot vote, and its only log entry is
        // the one in its checkpoint [V7-55].
        let has_only_checkpoint =
            status.header.decree.0 <= status.log.checkpointed_decree.0.saturating_add(1);
        let may_switch_sets = !self.cx.members.contains(*member) && !self.cx.state.stored.is_on();
        let may_be_cleaned = may_switch_sets && has_only_checkpoint && is_in_doubt;
        let theirs = announcement.and_then(|its| its.claim.settled);
        let is_of_other_set = own.zip(theirs).is_some_and(|(own, theirs)| own != theirs);
        if is_of_other_set && !may_be_cleaned {
            return Some(Absence::OtherSet);
        }

        // If the ids of the directories cannot be compared, accept a replica that is in a configuration and
        // has not lost its right to vote.
        let has_its_directory = match (announcement, self.member.identity.machine.directory_of(*member)) {
            (Some(announcement), Some(directory)) => announcement.directory == directory,
            _ => status.header.configuration > 0 && !is_in_doubt,
        };
        let known = self.cx.members.get(*member)?;
        let is_moved_voter = known.is_voting() && is_move(known, proposed);
        if is_moved_voter && !has_its_directory {
            return Some(Absence::OtherDirectory);
        }
        None
    }

    /// Returns the messages that grant the right to vote to proposed members that have a new directory. The
    /// caller must send the messages before the membership change. If the result is `None`, the caller
    /// retries after the next iteration of the event loop.
    pub(crate) fn introductions(&self) -> Option<Vec<(MemberId, Message)>> {
        let has_answers = self.cx.events.iter().any(|event| matches!(event, Event::Newcomer(_)));
        if has_answers { None } else { self.cx.core.introductions() }
    }
}

/// Validates `edit`, and returns a `Change` that lists the added and moved members. The caller must query
/// their status first.
pub(super) fn questions_for(
    lists: Wanted,
    version: ProtocolVersion,
    edit: &Edit,
    is_forced: bool,
) -> Result<Change, ChangeRefused> {
    let Wanted { configuration, members, wanted, .. } = lists;
    if !version.has_configuration() {
        return Err(Refused::InvalidParameter.into());
    }
    let given = match edit {
        Edit::Set(nodes) => &nodes[..],
        Edit::Add(node) | Edit::Move(node) => std::slice::from_ref(node),
        _ => &[],
    };
    if !given.is_empty() {
        check_list(given).map_err(ChangeRefused::Edit)?;
        MemberSet { nodes: given.iter().map(|node| node.voting(true)).collect(), ..MemberSet::default() }
            .verify_entries(version)?;
    }
    let lists = Lists { wanted: wanted.unwrap_or_else(|| members.clone()), ..Lists::plain(&members) };
    // A cancellation adds nothing, and an edit that does not fit is refused later.
    let goal = lists.judge(edit).unwrap_or_else(|_| members.clone());
    let nodes: Vec<Node> = goal.nodes.iter().filter(|node| !lists.knows(node)).cloned().collect();
    // Leave room for the `NON_VOTING` marker in the host name, because every new member starts as a
    // non-voting member.
    let max_host_len = MAX_HOST_NAME - NON_VOTING.len();
    let lacks_vote = |node: &&Node| !members.get(node.id).is_some_and(Node::is_voting);
    if let Some(node) =
        nodes.iter().filter(lacks_vote).find(|node| node.voting(true).host_name.len() > max_host_len)
    {
        return Err(ChangeRefused::Edit(format!(
            "host name of member {} is longer than {max_host_len} bytes",
            node.id
        )));
    }
    Ok(Change::for_wish(configuration, members.into(), goal, nodes, is_forced))
}

/// The learn ports of the peers with a known address. The primary comes last, because it is the busiest.
pub(super) fn learn_ports(mut links: Vec<PeerLink>, primary: MemberId) -> Vec<SocketAddr> {
    links.retain(|link| !link.ip.is_unspecified());
    links.sort_by_key(|link| link.member == primary);
    links.iter().map(|link| SocketAddr::new(link.ip, link.learn_port)).collect()
}

pub(super) fn checkpoint_sources(
    state: &NodeState,
    own: MemberId,
    status: &Status,
    peers: Vec<SocketAddr>,
) -> Sources {
    Sources {
        // With a state on disk, no peer is a source, because a peer's checkpoint only points to that peer's
        // own store.
        peers: if state.stored.is_on() { Vec::new() } else { peers },
        own,
        version: status.version,
        promised: status.promised,
        at_least: status.log_range.checkpointed_decree,
        fingerprint: state.fingerprint(),
    }
}

/// Converts the status replies of the proposed new members into events for the engine.
pub(super) fn add_newcomers(state: &NodeState, probes: &[Probe], events: &mut Vec<Event>) {
    let own = *state.set_identity.lock();
    for (member, probe) in probes {
        match probe {
            // A member of another set may have taken the address.
            Some((_, Some(announcement)))
                if announcement.claim.settled.is_some_and(|set| Some(set) != own) => {}
            Some((answer, _)) if answer.header.member == *member => {
                events.push(Event::Newcomer(Box::new(*answer)))
            }
            _ => {
                tracing::warn!(%member, "a member of the new set does not answer: if its directory is new, it votes only when a majority serves without it, or all other members have answered it")
            }
        }
    }
}
