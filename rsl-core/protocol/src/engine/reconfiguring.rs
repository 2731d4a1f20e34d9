//! Moves a replica into a new configuration: at bootstrap, after a committed membership change, or when
//! another member invites it to join.
//!
//! A membership change is a vote with a new member list. The primary announces its commit with a *decision*,
//! which every member logs before it switches. A replica that has missed the change gets an *invitation* (a
//! Join message), and catches up from its sender. A configuration is *defunct* (retired) once a vote of the
//! next one exists.

use std::net::SocketAddr;
use std::sync::Arc;

use super::claims::{Claim, Subject};
use super::context::{Peer, Role};
use super::core::Engine;
use super::effect::{Apply, Destination, Effect};
use super::input::Origin;
use super::leadership::Reason;
use super::learner::Source;
use super::membership::checksum_of;
use super::proposer::Proposal;
use super::report::Report;
use crate::format::Record;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, MemberSet, Node};
use crate::wire::{Header, Join, Message, Named, Vote};

/// Where a `ReconfigurationDecision` comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecisionSource {
    Message,
    FetchedLog,
}

impl Engine {
    /// Handles the end of the write of checkpoint 0, which holds the first list of members. Adopts `members`
    /// if the checkpoint is durable, and otherwise discards the list.
    pub(super) fn on_members_persisted(&mut self, members: Arc<MemberSet>, written: bool) {
        let Some((configuration, first)) =
            self.bootstrap.end_persisting(&self.cx, &mut self.out, members, written)
        else {
            return;
        };
        self.cx.configuration = configuration;
        self.cx.accepted = first;
        self.membership.on_founded(&self.cx);
        self.checkpoints.adopt_first();
        self.out.apply(Apply::MembersPersisted);
    }

    /// Handles a committed membership change: notifies the other members and switches to the new
    /// configuration. The specification calls this step DECIDE [PROTO-71].
    pub(super) fn decide(&mut self, vote: &Vote, proposal: Proposal) {
        assert!(self.cx.log.all_durable(), "a decided vote is durable here");
        let mut header = self.cx.own_header(vote.ballot());
        header.checksum = checksum_of(&Message::ReconfigurationDecision(header));
        // The decision is sent before it is logged here, so peers may switch first [PROTO-27].
        self.out.send(&self.cx, Destination::AllPeers, Named::ReconfigurationDecision(header));
        self.log_decision(header, proposal);
    }

    /// Handles a `ReconfigurationDecision`, which says that the accepted membership change is
    /// committed [PROTO-143]. A decision with a lower ballot than the accepted vote is valid too, because
    /// both refer to the same change [HARD-337].
    pub(super) fn on_decision(&mut self, header: &Header, source: DecisionSource) {
        let accepted = self.cx.accepted.position();
        if header.decree != accepted.decree || header.ballot > accepted.ballot {
            return;
        }
        if self.cx.accepted.reconfiguration().is_none() {
            // The sender is at fault only if it refers to this very vote.
            if header.ballot == accepted.ballot {
                self.out.report(Report::BadDecision(header.member));
            }
            return;
        }
        if source == DecisionSource::Message {
            // Abandon any running fetch from another member, because it depends on the old
            // configuration [XFER-21].
            self.learner.cancel_fetch(&mut self.out);
        }

        // Give the decision record (which commits the membership change) the same ballot as the preceding
        // vote in the log. Legacy replicas require this when they read the log.
        let version = if header.ballot == accepted.ballot {
            header.version
        } else {
            header.version.max(self.cx.accepted.version())
        };
        let record = Header { version, ballot: accepted.ballot, checksum: 0, payload: 0, ..*header };
        self.log_decision(record, Proposal::default());
    }

    /// LOGD: logs that a membership change is committed, and switches to the new configuration. Every later
    /// message about this replica's state waits until that log record is durable [PROTO-72].
    fn log_decision(&mut self, header: Header, proposal: Proposal) {
        let vote = self.cx.accepted.clone();
        let Some(members) = vote.reconfiguration().cloned() else { return };
        self.append(Record::Decision(header), None);
        self.pass_before(vote.decree());
        let next = Configuration {
            number: self.cx.configuration.number.saturating_add(1),
            initial_decree: vote.decree().next(),
            members,
        };
        let is_own_proposal = proposal.change.is_some();
        self.admission.introduce_newcomers(vote.decree(), is_own_proposal);
        self.pass(vote, proposal.tokens, proposal.change);
        self.change_configuration(next);
    }

    /// NEWCFG: switches to the configuration `next` [PROTO-73].
    fn change_configuration(&mut self, next: Configuration) {
        tracing::info!(number = next.number, members = next.members.nodes.len(), "configuration changes");
        self.membership.leave_configuration(&self.cx);
        let is_added = |id: &MemberId| *id != self.cx.settings.member && !self.cx.peers.contains_key(id);
        let added: Vec<MemberId> = next.members.nodes.iter().map(|node| node.id).filter(is_added).collect();
        // Start retaining log files for the added members now. Waiting for their first status query would be
        // too late, because they send it only once they have a checkpoint.
        for member in added {
            self.lagging.keep_logs_for(&self.cx, &self.checkpoints, member, Decree::ZERO);
        }

        self.cx.configuration = next;
        let primary = self.cx.accepted.ballot().member;
        self.lease.configuration_changed(&self.cx);
        self.claims.configuration_changed();
        self.acceptor.configuration_changed();
        // This ballot has no owner, and is above the old primary's. So the new members must hold an election.
        self.cx.promised = Ballot::new(self.cx.promised.id.saturating_add(1), MemberId::EMPTY);
        self.cx.accepted = self.cx.placeholder();
        self.rebuild_peers();
        self.leadership.hasten_first_election(&self.cx, &self.subscription, primary);

        if self.learner.is_fetching_votes() {
            // The fetch continues. Its end decides the next role [HARD-340] [HARD-341].
            self.set_role(Role::Initializing);
        } else if self.cx.is_member() {
            self.initialize();
        } else {
            self.deactivate();
        }
    }

    /// INACT: makes this replica inactive, because it is no longer a member [PROTO-74].
    pub(super) fn deactivate(&mut self) {
        self.set_role(Role::Inactive);
        // This only discards the answers of the last round. It sends no queries.
        self.learner.start_round();
        self.acceptor.drop_cached_votes();
        self.leadership.set_timer(&self.cx, &self.subscription, Reason::Removed);
    }

    /// Derives the peers and the voters from the current configuration, and tells the driver.
    pub(super) fn rebuild_peers(&mut self) {
        let me = self.cx.settings.member;
        let nodes = self.cx.configuration.members.nodes.iter().filter(|node| node.id != me);
        self.cx.peers = nodes.map(|node| (node.id, Peer::new(node))).collect();
        self.cx.is_voting = self.cx.configuration.members.get(me).is_some_and(Node::is_voting);
        self.cx.voting_peers = self.cx.voters().count();
        self.cx.has_witness = self.cx.configuration.members.has_witness();
        self.apply_links();
        self.admission.on_configuration_change(&self.cx);
        self.out.push(Effect::Peers(self.cx.configuration.clone()));
    }

    /// Copies the last reported state of each connection to its peer.
    pub(super) fn apply_links(&mut self) {
        for link in self.membership.links() {
            if let Some(peer) = self.cx.peers.get_mut(&link.member) {
                peer.link = Some(*link);
            }
        }
    }

    /// Handles a peer's report that a configuration is defunct (retired) [PROTO-155]. A report about the
    /// current configuration makes this replica query the status of the other members. A report about an
    /// earlier configuration needs confirmation by a second member, unless all older configurations are
    /// already defunct [HARD-307] [HARD-21].
    pub(super) fn on_defunct(&mut self, from: &Origin, header: &Header) {
        let number = header.configuration;
        let is_new = number > self.membership.defunct() && number != u32::MAX;
        if !is_new || !self.membership.is_known_address(&self.cx, from) {
            return;
        }
        if number < self.cx.configuration.number || self.cx.role == Role::Inactive {
            return self.membership.count_defunct_report(&self.cx, &mut self.out, header);
        }

        // The report concerns the configuration in which this replica is active, or a later one.
        let claim = Claim::Defunct(number);
        if matches!(self.cx.role, Role::Primary | Role::Preparing) {
            return self.on_objection(header.member, claim);
        }
        let is_trusted = self.claims.may_act_on(&self.cx, header.member, Subject::Defunct);
        if is_trusted && !self.learner.is_fetching() {
            self.claims.back_off(&self.cx, &mut self.out, header.member, Subject::Defunct, claim);
            self.initialize();
        }
    }

    /// Handles an invitation to a later configuration by catching up from the sender [PROTO-152]. A primary
    /// ignores invitations from non-members. A replica in any other role accepts such invitations, because
    /// the later configuration may include this replica [DEC-17] [HARD-309]. An invitation is also ignored if
    /// it contradicts the votes of a live primary [HARD-391].
    pub(super) fn on_join(&mut self, from: &Origin, join: &Join) {
        self.admission.note_introduction(&self.cx, join.known_run(), join.header.configuration);
        let number = join.header.configuration;
        let own_number = self.cx.configuration.number;
        // This replica needs no invitation. If it knows that the previous configuration is retired, it says
        // so, which ends the sender's invitations.
        if number <= own_number {
            if number <= self.membership.defunct().saturating_add(1) {
                self.membership.answer_defunct(&self.cx, &mut self.out, from);
            }
            return;
        }

        let has_configuration = own_number > 0;
        let is_primary = has_configuration && self.cx.role == Role::Primary;
        if is_primary && !self.membership.is_known_address(&self.cx, from) {
            return;
        }
        // If a fetch from a member has timed out, ignore that member's invitations (Join messages) for a
        // while. Otherwise they might always arrive first, and this replica would never try another
        // member [XFER-53].
        if !self.learner.takes_invitation(&self.cx, join.header.member) {
            return;
        }
        let first_needed = self.window.first_decree_to_fetch(&self.cx);
        // Prefer the sender's log. A replica without a configuration (number 0) needs a checkpoint.
        let can_use_log = has_configuration && join.log.min_decree_in_log <= first_needed;
        let uses_log = can_use_log && self.prefers_log_of_inviter(join);
        if !uses_log && !self.learner.distances.accepts_inviter(&self.cx, &mut self.out, from, join) {
            return;
        }
        if has_configuration && !self.follows_invitation(join) {
            return;
        }

        let learn_address = SocketAddr::new(from.address.ip(), join.learn_port);
        let source = Source { member: join.header.member, learn_address, log: join.log };
        if uses_log {
            // The fetch would end at the first cached vote. But the primary that sent it adds no more, so
            // each gap in the cache would cost the wait for another invitation [XFER-15].
            self.acceptor.drop_cached_votes();
            self.start_learning(source);
        } else if join.log.checkpointed_decree >= first_needed {
            self.copy_state(source);
        }
    }

    /// Handles the answer to a ping, which may end the wait for a near source [XFER-61].
    pub(super) fn on_pong(&mut self, from: &Origin, header: &Header, sent_at: Instant) {
        let is_near_inviter = self.learner.distances.on_pong(&self.cx, header.member, sent_at);
        if is_near_inviter && header.configuration > self.cx.configuration.number {
            self.out.answer_join_request(&self.cx, from, header.configuration);
        } else if self.learner.awaits_pongs() && self.cx.role == Role::Initializing {
            self.decide_round();
        }
    }

    /// Returns true if this replica should fetch the log of the member that sent `join`. Returns false if
    /// that member's checkpoint is recent enough to copy instead, and either earlier fetches made no progress
    /// or this replica begins from a checkpoint [XFER-62].
    fn prefers_log_of_inviter(&self, join: &Join) -> bool {
        // A member without a checkpoint reports decree 0.
        let min_useful_checkpoint = self.window.first_decree_to_fetch(&self.cx).max(Decree(1));
        let wants_log =
            self.learner.may_have_log(join.header.member) && !self.learner.prefers_checkpoint(&self.cx);
        wants_log || join.log.checkpointed_decree < min_useful_checkpoint
    }

    /// Whether this member should catch up from the sender of `join`, which is an invitation to a later
    /// configuration.
    fn follows_invitation(&mut self, join: &Join) -> bool {
        let member = join.header.member;
        let claim = Claim::Configuration(join.header.configuration);
        if matches!(self.cx.role, Role::Primary | Role::Preparing) {
            self.on_objection(member, claim);
            let has_stepped_down = self.cx.role == Role::Initializing;
            if !has_stepped_down {
                return false;
            }
        }
        if !self.claims.may_act_on(&self.cx, member, Subject::Configuration) {
            return false;
        }
        self.claims.back_off(&self.cx, &mut self.out, member, Subject::Configuration, claim);

        // If the invitation (the Join message) is correct, the current configuration has no votes at or after
        // decree `first_of_next` [PROTO-23].
        let first_of_next = Decree(join.header.decree.0.wrapping_add(1));
        // With pipelining, compare only committed decrees. A deposed primary may have proposed votes for
        // decrees after the last decree of its configuration.
        let own_decree =
            if self.cx.accepted.is_linked() { self.cx.passed } else { self.cx.accepted.decree() };
        let is_contradicted = first_of_next <= own_decree && self.acceptor.has_recent_vote(&self.cx);
        if is_contradicted {
            self.out.report(Report::Contradicted { member, claim });
        }
        !is_contradicted
    }
}
