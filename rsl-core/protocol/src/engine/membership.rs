//! Configurations: the change to another member set, invitations to it, and defunct configurations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddrV4;

use super::claims::{Claim, Subject};
use super::core::{Engine, Peer, Role};
use super::effect::{AppendSeq, Destination, Effect};
use super::input::Origin;
use super::input::PeerLink;
use super::newcomers::Newcomers;
use super::proposer::Proposal;
use super::recovered::Recovered;
use super::report::Report;
use crate::format::Record;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, Node};
use crate::wire::{Header, Join, Message, Vote, VoteContent, message_checksum};

/// The most reports of defunct configurations that wait for a second member to confirm them.
const MAX_DEFUNCT_REPORTS: usize = 16;

/// What this replica knows about other configurations than the voting one, and about the members.
#[derive(Debug, Default)]
pub(super) struct Membership {
    /// The configuration of the executed state, followed by those that have passed but are not executed. Never empty.
    pub(super) state_configurations: VecDeque<Configuration>,
    /// The highest configuration number known to be defunct. Messages of that configuration and earlier ones are refused.
    pub(super) defunct: u32,
    /// The last `Event::Links`, kept for the peers of a later configuration.
    pub(super) links: Vec<PeerLink>,
    /// The addresses of the members of earlier configurations, since this process started.
    former_members: BTreeSet<std::net::Ipv4Addr>,
    /// Counts configuration changes. A change in the middle of a turn drops the messages that the turn has not handled
    /// yet [PROTO-52].
    pub(super) changes: u64,
    /// Who reported each configuration as defunct, until a second member confirms it [HARD-307].
    defunct_reports: BTreeMap<u32, MemberId>,
    /// When to invite the members of a new configuration again.
    pub(super) invite_at: Instant,
    /// When a member first answered the status rounds of this replica from a defunct configuration. A change of role resets it.
    pub(super) lacks_members_since: Option<Instant>,
    pub(super) newcomers: Newcomers,
}

impl Membership {
    pub(super) fn recover(disk: &Recovered, now: Instant) -> Membership {
        let mut state_configurations = VecDeque::from([disk.state_configuration.clone()]);
        if disk.voting_configuration.number > disk.state_configuration.number {
            state_configurations.push_back(disk.voting_configuration.clone());
        }
        // The file `defunct.txt` is only a hint. If it names this replica's own configuration, it is wrong, and the
        // engine would refuse every message [HARD-343].
        let defunct = disk.defunct.min(disk.voting_configuration.number.saturating_sub(1));
        Membership { state_configurations, defunct, invite_at: now, ..Membership::default() }
    }
}

impl Engine {
    /// DECIDE: a vote for another member set is chosen. Tells the other members and changes the configuration
    /// [PROTO-71].
    pub(super) fn decide(&mut self, vote: &Vote, proposal: Proposal) {
        assert!(self.log.all_durable(), "a decided vote is durable here");
        let mut header = self.own_header(vote.ballot());
        header.checksum = checksum_of(&Message::ReconfigurationDecision(header));
        // The decision leaves before it is logged here: peers may change first [PROTO-27].
        self.send(Destination::AllPeers, Message::ReconfigurationDecision(header));
        self.log_decision(header, proposal);
    }

    /// Handles a decision: the accepted vote for another member set is chosen [PROTO-143]. A decision with a
    /// lower ballot than the accepted one has the same value [HARD-337]. `live`: the decision came in a
    /// message, not in a learned log record.
    pub(super) fn on_decision(&mut self, header: &Header, live: bool) {
        let accepted = self.accepted.position();
        if header.decree != accepted.decree || header.ballot > accepted.ballot {
            return;
        }
        if self.accepted.reconfiguration().is_none() {
            if header.ballot == accepted.ballot {
                self.report(Report::BadDecision(header.member));
            }
            return;
        }
        if live {
            // The running transfer depends on the old configuration [XFER-21].
            self.abandon_transfer();
        }
        // The record names the ballot of the vote before it. Legacy replicas that read this log need that.
        let version = if header.ballot == accepted.ballot {
            header.version
        } else {
            header.version.max(self.accepted.version())
        };
        let record = Header { version, ballot: accepted.ballot, checksum: 0, payload: 0, ..*header };
        self.log_decision(record, Proposal::default());
    }

    /// LOGD: logs a decision and changes the configuration. Every later message about the state waits until the
    /// record is durable [PROTO-72].
    fn log_decision(&mut self, header: Header, proposal: Proposal) {
        let vote = self.accepted.clone();
        let Some(members) = vote.reconfiguration().cloned() else { return };
        self.append(Record::Decision(header), None);
        self.pass_before(vote.decree());
        let next = Configuration {
            number: self.configuration.number.saturating_add(1),
            initial_decree: vote.decree().next(),
            members,
        };
        self.membership.newcomers.change(vote.decree(), proposal.change.is_some());
        self.pass(vote, proposal.tokens, proposal.change);
        self.change_configuration(next);
    }

    /// NEWCFG: starts to work in another configuration [PROTO-73].
    fn change_configuration(&mut self, next: Configuration) {
        tracing::info!(number = next.number, members = next.members.nodes.len(), "configuration changes");
        self.membership.former_members.extend(self.peers.values().map(Peer::ip));
        let is_added = |id: &MemberId| *id != self.settings.member && !self.peers.contains_key(id);
        let added: Vec<MemberId> = next.members.nodes.iter().map(|node| node.id).filter(is_added).collect();
        // They send no status query before they have a checkpoint.
        added.into_iter().for_each(|member| self.keep_logs_for(member, Decree::ZERO));
        self.configuration = next;
        // The primary that has decided the change has no lease any more.
        let primary = self.accepted.ballot().member;
        self.lease.granted_until = self.now;
        self.membership.changes += 1;
        self.claims.configuration_changed();
        self.acceptor.highest_seen = Ballot::EMPTY;
        self.promised = Ballot::new(self.promised.id.saturating_add(1), MemberId::EMPTY);
        self.accepted = self.placeholder();
        (self.acceptor.received_at, self.acceptor.acknowledged_at) = (None, None);
        self.membership.invite_at = self.now;
        self.acceptor.cache.clear();
        self.acceptor.questions.clear();
        self.membership.links.clear();
        self.rebuild_peers();
        self.hasten_first_election(primary);
        if self.is_learning() {
            // The transfer continues. Its end decides the next role [HARD-340] [HARD-341].
            self.set_role(Role::Initializing);
        } else if self.is_member() {
            self.initialize();
        } else {
            self.deactivate();
        }
    }

    /// The empty vote that stands for the first decree of a configuration until the first primary proposes one.
    /// It is never logged [PROTO-148].
    fn placeholder(&self) -> Vote {
        let header = Header::new(
            self.version,
            self.settings.member,
            self.configuration.initial_decree,
            0,
            Ballot::EMPTY,
        );
        Vote::new(header, &VoteContent::default())
            .expect("the current version can encode an empty vote of this member")
    }

    /// INACT: this replica is no longer a member [PROTO-74].
    pub(super) fn deactivate(&mut self) {
        self.set_role(Role::Inactive);
        self.learner.start_round();
        self.acceptor.cache.clear();
        self.election.at = None;
    }

    pub(super) fn rebuild_peers(&mut self) {
        let me = self.settings.member;
        let nodes = self.configuration.members.nodes.iter().filter(|node| node.id != me);
        self.peers = nodes.map(|node| (node.id, Peer::new(node))).collect();
        self.votes = self.configuration.members.get(me).is_some_and(Node::is_voting);
        self.voting_peers = self.voters().count();
        self.apply_links();
        self.forget_answers();
        self.out.push(Effect::Peers(self.configuration.clone()));
    }

    /// DEFUNCT: a vote of the next configuration proves that this one is defunct [PROTO-75].
    pub(super) fn note_defunct(&mut self, number: u32, after: Option<AppendSeq>) {
        if number > self.membership.defunct
            && (number < self.configuration.number || self.role == Role::Inactive)
        {
            self.membership.defunct = number;
            self.membership.defunct_reports.clear();
            self.out.push(Effect::PersistDefunct { through: number, after });
        }
    }

    /// Handles a peer's report that a configuration is defunct [PROTO-155]. A report about the current
    /// configuration leads to a status round. A report about an earlier one counts if that configuration is the
    /// next to become defunct, or if a second member confirms it [HARD-307] [HARD-21].
    pub(super) fn on_defunct(&mut self, from: &Origin, header: &Header) {
        let number = header.configuration;
        if number <= self.membership.defunct || number == u32::MAX || !self.is_known_address(from) {
            return;
        }
        if self.configuration.number <= number && self.role != Role::Inactive {
            let claim = Claim::Defunct(number);
            if matches!(self.role, Role::Primary | Role::Preparing) {
                self.on_objection(header.member, claim);
            } else if self.may_act_on(header.member, Subject::Defunct) && !self.learner.is_busy() {
                self.back_off(header.member, Subject::Defunct, claim);
                self.initialize();
            }
            return;
        }
        let confirmed = number == self.membership.defunct.saturating_add(1)
            || self.membership.defunct_reports.get(&number).is_some_and(|first| *first != header.member);
        if confirmed {
            self.note_defunct(number, None);
        } else {
            self.membership.defunct_reports.entry(number).or_insert(header.member);
            if self.membership.defunct_reports.len() > MAX_DEFUNCT_REPORTS {
                self.membership.defunct_reports.pop_last();
            }
        }
    }

    /// Whether the message comes from the address of a member, of the current configuration or an earlier one.
    fn is_known_address(&self, from: &Origin) -> bool {
        let ip = from.address.ip();
        self.peers.values().any(|peer| peer.ip() == *ip)
            || self.configuration.members.nodes.iter().any(|node| node.ip == *ip)
            || self.membership.former_members.contains(ip)
    }

    pub(super) fn answer_defunct(&mut self, from: &Origin) {
        let header = Header::new(
            self.version,
            self.settings.member,
            Decree::ZERO,
            self.membership.defunct,
            Ballot::EMPTY,
        );
        self.answer(from, Message::DefunctConfiguration(header));
    }

    pub(super) fn answer_join_request(&mut self, from: &Origin, configuration: u32) {
        let header =
            Header::new(self.version, self.settings.member, Decree::ZERO, configuration, Ballot::EMPTY);
        self.answer(from, Message::JoinRequest(header));
    }

    /// Answers a JoinRequest with an invitation [PROTO-153].
    pub(super) fn on_join_request(&mut self, from: &Origin, header: &Header) {
        if header.configuration == self.configuration.number {
            let join = self.invitation(header.member);
            self.answer(from, Message::Join(join));
        }
    }

    /// The Join message: it invites a member to learn from this replica [PROTO-154]. In place of a checksum it names the
    /// member's run, if this replica knew it before the change [V7-29].
    fn invitation(&self, to: MemberId) -> Join {
        let decree = Decree(self.configuration.initial_decree.0.wrapping_sub(1));
        let header = Header {
            checksum: self.membership.newcomers.run_of(to),
            ..Header::new(
                self.version,
                self.settings.member,
                decree,
                self.configuration.number,
                Ballot::EMPTY,
            )
        };
        Join { header, learn_port: self.settings.learn_port, log: self.log_range() }
    }

    /// Whether to invite members: nothing proves yet that the previous configuration is defunct [PROTO-150].
    pub(super) fn invites_members(&self) -> bool {
        self.configuration.number > self.membership.defunct.saturating_add(1)
    }

    /// Sends invitations to the members of a new configuration [PROTO-150] [WIRE-105].
    pub(super) fn invite_members(&mut self) {
        if !self.stopped && self.invites_members() && self.now >= self.membership.invite_at {
            self.membership.invite_at = self.now + self.settings.join_messages_interval;
            let known: Vec<_> = self
                .peers
                .keys()
                .copied()
                .filter(|peer| self.membership.newcomers.run_of(*peer) != 0)
                .collect();
            for member in known {
                self.send(Destination::Peer(member), Message::Join(self.invitation(member)));
            }
            self.send(Destination::AllPeers, Message::Join(self.invitation(MemberId::EMPTY)));
        }
    }

    /// Invites a member that answers from a defunct configuration, when the status rounds have led nowhere for two election
    /// delays. It would ask for an invitation at a vote or Prepare, but without it there may be no majority for one [HARD-396].
    pub(super) fn invite_again(&mut self, member: MemberId) {
        if self.role != Role::Initializing {
            return;
        }
        let since = *self.membership.lacks_members_since.get_or_insert(self.now);
        if self.now.since(since) >= 2 * self.election.delay {
            self.send(Destination::Peer(member), Message::Join(self.invitation(member)));
        }
    }

    /// Handles an invitation to a later configuration: learns from the sender [PROTO-152]. A primary does not
    /// step down for a non-member. Any other replica follows one, because the sender's history may lead to a
    /// set that this replica belongs to [DEC-17] [HARD-309]. A member of a working set ignores an
    /// invitation that the votes of its primary contradict [HARD-391].
    pub(super) fn on_join(&mut self, from: &Origin, join: &Join) {
        self.note_invitation(join);
        let number = join.header.configuration;
        let own = self.configuration.number;
        if number <= own {
            if number <= self.membership.defunct.saturating_add(1) {
                self.answer_defunct(from);
            }
            return;
        }
        let trusted = own == 0 || self.role != Role::Primary || self.is_known_address(from);
        if self.learner.is_busy() || !trusted || (own > 0 && !self.follows_invitation(join)) {
            return;
        }
        let source = SocketAddrV4::new(*from.address.ip(), join.learn_port);
        let decree = self.learns_from();
        if own > 0 && decree >= join.log.min_decree_in_log && self.may_learn_from(join) {
            self.start_learning(join.header.member, source, &join.log);
        } else if join.log.checkpointed_decree >= decree {
            self.copy_state(join.header.member, source, &join.log);
        }
    }

    /// False if the inviter's log has not helped, and its checkpoint can.
    fn may_learn_from(&self, join: &Join) -> bool {
        self.learner.has_log(join.header.member)
            || join.log.checkpointed_decree < self.learns_from().max(Decree(1))
    }

    /// Whether a member learns from the sender of an invitation to a later configuration.
    fn follows_invitation(&mut self, join: &Join) -> bool {
        let member = join.header.member;
        let claim = Claim::Configuration(join.header.configuration);
        if matches!(self.role, Role::Primary | Role::Preparing) {
            self.on_objection(member, claim);
            if self.role != Role::Initializing {
                return false;
            }
        }
        if !self.may_act_on(member, Subject::Configuration) {
            return false;
        }
        self.back_off(member, Subject::Configuration, claim);
        // A configuration ends with a decree, and nobody votes in it for a later decree [PROTO-23].
        let first = Decree(join.header.decree.0.wrapping_add(1));
        // A deposed primary may have had linked votes in flight beyond that.
        let reached = if self.accepted.is_linked() { self.passed } else { self.accepted.decree() };
        let contradicted = first <= reached && self.hears_a_primary();
        if contradicted {
            self.report(Report::Contradicted { member, claim });
        }
        !contradicted
    }

    /// This replica has accepted a vote of a primary within the last election delay.
    fn hears_a_primary(&self) -> bool {
        let recent = |at| self.now.since(at) < self.election.delay;
        self.role == Role::Secondary && self.acceptor.received_at.is_some_and(recent)
    }
}

/// The checksum of a message of this replica. A message that cannot be encoded is never sent, so its value does
/// not matter.
pub(super) fn checksum_of(message: &Message) -> u64 {
    message.encode().map_or(0, |bytes| message_checksum(&bytes))
}
