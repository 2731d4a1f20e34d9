//! Read-only access to the status of an engine.

use std::sync::Arc;

use super::context::Role;
use super::core::Engine;
use super::participation::{Absence, Probe, Unready, absence};
use super::recovered::LogFileInfo;
use super::right_to_vote::Wait;
use crate::types::{Ballot, Decree, Instant, MemberId, MemberSet, Node, Position, ProtocolVersion};
use crate::wire::{LogRange, Message, Reach};

/// A copy of the engine's state, for inspection from outside the engine.
#[derive(Clone, Debug)]
pub struct Status {
    /// The role.
    pub role: Role,
    /// Whether the application knows that this replica is the primary. It lags behind `role` [PROTO-128].
    pub is_primary: bool,
    /// The protocol version that the replica speaks.
    pub version: ProtocolVersion,
    /// The newest accepted vote.
    pub accepted: Position,
    /// The configuration number in the newest accepted vote.
    pub accepted_configuration: u32,
    /// The highest promised ballot.
    pub promised: Ballot,
    /// The last decree that has passed (is committed).
    pub passed: Decree,
    /// The last decree that the application has executed.
    pub executed: Decree,
    /// The log and the checkpoint that other replicas can fetch, as StatusResponse reports them.
    pub log_range: LogRange,
    /// The number of the configuration whose members vote on the next decrees.
    pub configuration: u32,
    /// The number of the configuration in effect after the last executed decree.
    pub state_configuration: u32,
    /// The members of the configuration `state_configuration`.
    pub state_members: Arc<MemberSet>,
    /// The highest configuration number known to be defunct (replaced by a later configuration).
    pub defunct: u32,
    /// The log files that other replicas can learn from.
    pub logs: Vec<LogFileInfo>,
    /// A checkpoint has to be saved after this decree or a later one.
    pub save_at: Option<Decree>,
    /// This primary wants to copy a checkpoint of this decree or a later one from a secondary.
    pub copy_at: Option<Decree>,
    /// Whether a checkpoint is being saved.
    pub saving: bool,
    /// The member that owns the ballot of the newest accepted vote, if it is in the
    /// configuration [PROTO-126].
    pub current_primary: Option<MemberId>,
    /// When the newest accepted vote was received or proposed; `None` if it was read from the log at startup.
    pub received_at: Option<Instant>,
    /// The newest acknowledgement that each peer sent while this replica was primary [PROTO-185].
    pub votes: Vec<(MemberId, PeerVote)>,
}

/// A peer's newest acknowledgement of a vote [PROTO-185].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerVote {
    /// When the acknowledgement arrived.
    pub at: Instant,
    /// The highest decree that the peer has accepted.
    pub decree: Decree,
    /// The vote payload in the peer's newest acknowledgement.
    pub payload: u64,
}

impl Engine {
    /// The role. Cheaper than [`status`](Self::status).
    #[must_use]
    pub const fn role(&self) -> Role {
        self.cx.role
    }

    /// The highest ballot that this replica has promised.
    #[must_use]
    pub const fn promised(&self) -> Ballot {
        self.cx.promised
    }

    /// The last decree that has passed (is committed).
    #[must_use]
    pub fn passed(&self) -> Decree {
        self.cx.passed
    }

    /// The decree of the newest accepted vote.
    #[must_use]
    pub fn accepted(&self) -> Decree {
        self.cx.accepted.decree()
    }

    /// Returns the position of the newest accepted vote, and the current configuration number.
    #[must_use]
    pub fn reached(&self) -> (Position, u32) {
        (self.cx.accepted.position(), self.cx.configuration.number)
    }

    /// How far the durable log extends.
    #[must_use]
    pub fn reach(&self) -> Reach {
        self.cx.reach()
    }

    /// How far the log extends with its pending appends. It covers every acknowledgement that has left, which
    /// [`reach`](Self::reach) does only when the engine has been told of the write.
    #[must_use]
    pub fn accepted_reach(&self) -> Reach {
        self.cx.reach_of(self.cx.acceptor_state())
    }

    /// Whether the replica has started a new log file because older files are damaged, and still lacks the
    /// checkpoint that replaces those files.
    #[must_use]
    pub fn is_replacing_files(&self) -> bool {
        self.checkpoints.is_replacing_files(&self.cx)
    }

    /// Whether the replica is fetching votes from another member.
    #[must_use]
    pub fn is_fetching(&self) -> bool {
        self.learner.is_fetching_votes()
    }

    /// Whether another member is known to be clearly nearer than `member`. The round trips are measured only
    /// before a copy [XFER-61].
    #[must_use]
    pub fn is_far(&self, member: MemberId) -> bool {
        self.learner.distances.is_far(member, self.cx.peers.keys().copied())
    }

    /// Whether this replica has gained its right to vote as a founder since it started.
    #[must_use]
    pub fn has_founded(&self) -> bool {
        self.admission.has_founded()
    }

    /// Whether this replica's last election was planned, that is, caused by a handover, a request from the
    /// application or a membership change.
    #[must_use]
    pub fn is_election_planned(&self) -> bool {
        self.leadership.is_planned()
    }

    /// The protocol version that this replica speaks.
    #[must_use]
    pub const fn version(&self) -> ProtocolVersion {
        self.cx.version
    }

    /// Whether the application knows that this replica is the primary [PROTO-128].
    #[must_use]
    pub const fn is_primary(&self) -> bool {
        self.proposer.is_primary()
    }

    /// The bytes of the votes that this primary has yet to propose, with all requests that members have
    /// forwarded.
    #[must_use]
    pub fn queued_len(&self) -> u64 {
        self.proposer.queued_len()
    }

    /// Whether the set has switched to pipelining, which allows several votes in flight.
    #[must_use]
    pub fn is_pipelining(&self) -> bool {
        self.cx.accepted.link().is_some()
    }

    /// Returns the data-loss marker, or `None` if no data is missing. If a call into the engine changes the
    /// marker, the driver must persist the marker before it performs that call's effects. After a restart,
    /// the driver passes it in as [`Recovered::relearn`](super::Recovered::relearn).
    #[must_use]
    pub fn return_mark(&self) -> Option<Position> {
        self.admission.loss_marker()
    }

    /// Whether the directory may lack promises or votes, so that this replica does not vote.
    /// [`waits_for`](Self::waits_for) has the reason.
    #[must_use]
    pub const fn must_relearn(&self) -> bool {
        self.admission.is_pending()
    }

    /// The highest decree that this replica is known to have held, and has to learn again.
    #[must_use]
    pub fn has_held(&self) -> Decree {
        self.admission.highest_lost_decree()
    }

    /// Why this replica does not vote although it is a member. `None` if its log is complete.
    #[must_use]
    pub fn waits_for(&self) -> Option<Wait> {
        if self.admission.is_pending() {
            self.admission.reason_to_wait(&self.cx, &self.window, self.circumstances())
        } else {
            None
        }
    }

    /// Returns a copy of the engine's state, for inspection and for tests.
    #[must_use]
    pub fn status(&self) -> Status {
        let owner = self.cx.accepted.ballot().member;
        let owner_is_member = owner == self.cx.settings.member || self.cx.peers.contains_key(&owner);
        let state = self.membership.state_configuration();
        Status {
            role: self.cx.role,
            is_primary: self.proposer.is_primary(),
            version: self.cx.version,
            accepted: self.cx.accepted.position(),
            accepted_configuration: self.cx.accepted.header().configuration,
            promised: self.cx.promised,
            passed: self.cx.passed,
            executed: self.cx.executed,
            log_range: self.checkpoints.log_range(&self.cx),
            configuration: self.cx.configuration.number,
            state_configuration: state.number,
            state_members: state.members.clone(),
            defunct: self.membership.defunct(),
            logs: self.cx.log.files().copied().collect(),
            save_at: self.checkpoints.pending_decree(),
            copy_at: self.checkpoints.copy_decree(),
            saving: self.checkpoints.is_saving(),
            current_primary: (owner_is_member && !owner.is_empty()).then_some(owner),
            received_at: self.acceptor.received_at(),
            votes: self.cx.peers.iter().filter_map(|(id, peer)| Some((*id, peer.vote?))).collect(),
        }
    }

    /// Returns why this replica is not participating in the set at time `now`, or `None` if it is
    /// participating.
    #[must_use]
    pub fn unready(&self, now: Instant) -> Option<Unready> {
        if let Some(wait) = self.waits_for() {
            return Some(Unready::Waits(wait));
        }
        if self.cx.lacks_state && self.cx.role != Role::Inactive {
            return Some(Unready::LacksState);
        }

        let acceptor_reason = self.acceptor.reason_for_no_acks(&self.cx, now);
        match self.cx.role {
            Role::Inactive => Some(Unready::Inactive),
            Role::Secondary => acceptor_reason,
            Role::Primary if self.primary_is_working(now) => None,
            Role::Primary => Some(Unready::NothingChosen),
            Role::Initializing | Role::Preparing if acceptor_reason == Some(Unready::LogHangs) => {
                acceptor_reason
            }
            Role::Preparing => Some(Unready::Election),
            Role::Initializing if self.learner.is_fetching() || self.admission.trails_non_voter(&self.cx) => {
                Some(Unready::CatchesUp)
            }
            Role::Initializing if acceptor_reason == Some(Unready::HigherPromise) => acceptor_reason,
            Role::Initializing => {
                let silent: Vec<MemberId> =
                    self.cx.voters().filter(|id| !self.learner.has_answer(*id)).collect();
                let has_majority = self.cx.voters().count() - silent.len() >= self.cx.others_needed();
                Some(if has_majority { Unready::Election } else { Unready::NoMajority { silent } })
            }
        }
    }

    /// Whether this primary has recently committed a vote, or has found that none is needed.
    fn primary_is_working(&self, now: Instant) -> bool {
        let confirmed_at = self.proposer.last_chosen_at().max(self.heartbeats.idle_at());
        confirmed_at.is_some_and(|at| now.since(at) < self.cx.activity_window()) || self.is_idle_alone()
    }

    /// Builds the query for the members that a configuration change adds. The driver sends it to their learn
    /// ports, and passes each reply to the engine as an [`Event`](super::Event).
    #[must_use]
    pub const fn question_for_newcomers(version: ProtocolVersion) -> Message {
        Message::inquiry(version, 0)
    }

    /// Returns the messages that let added members vote in the next configuration, even if a failure occurs
    /// before that configuration begins. The driver sends the messages to those members' learn ports. A
    /// member gets a message if it has a new data directory and has replied to `question_for_newcomers`.
    /// Returns `None` until a vote proposed after those replies is committed.
    #[must_use]
    pub fn introductions(&self) -> Option<Vec<(MemberId, Message)>> {
        self.admission.introductions(&self.cx)
    }

    /// Returns the proposed members that, in this primary's view, would not participate, each with the
    /// reason. A member that is missing from `probes` was not queried.
    #[must_use]
    pub fn absent_from(&self, members: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        let absent = |node: &Node| {
            let probe = probes.iter().find(|(member, _)| *member == node.id);
            Some((node.id, absence(&self.cx, &self.checkpoints, node, probe)?))
        };
        members.nodes.iter().filter_map(absent).collect()
    }
}
