//! The status of an engine, for readers.

use std::sync::Arc;

use super::LogFileInfo;
use super::core::{Engine, Role};
use crate::types::{Ballot, Decree, Instant, MemberId, MemberSet, Position, ProtocolVersion};
use crate::wire::LogRange;

/// A copy of the engine's state for readers.
#[derive(Clone, Debug)]
pub struct Status {
    /// The role.
    pub role: Role,
    /// Whether the application knows that this replica is the primary. Trails `role` [PROTO-128].
    pub is_primary: bool,
    /// The protocol version that the replica speaks.
    pub version: ProtocolVersion,
    /// The newest accepted vote.
    pub accepted: Position,
    /// The configuration number in that vote.
    pub accepted_configuration: u32,
    /// The highest promised ballot.
    pub promised: Ballot,
    /// The last decree that has passed (is committed).
    pub passed: Decree,
    /// The last decree that the application has executed.
    pub executed: Decree,
    /// The log and the checkpoint that other replicas can fetch, as StatusResponse reports them.
    pub log_range: LogRange,
    /// The number of the configuration that votes.
    pub configuration: u32,
    /// The number of the configuration that belongs to the executed state.
    pub state_configuration: u32,
    /// Members of that configuration.
    pub state_members: Arc<MemberSet>,
    /// The highest configuration number known to be defunct.
    pub defunct: u32,
    /// The log files that other replicas can learn from.
    pub logs: Vec<LogFileInfo>,
    /// A checkpoint has to be saved after this decree or a later one.
    pub save_at: Option<Decree>,
    /// This primary wants to copy a checkpoint of this decree or a later one from a secondary.
    pub copy_at: Option<Decree>,
    /// A save is running.
    pub saving: bool,
    /// The member that owns the ballot of the newest accepted vote, if it is in the configuration [PROTO-126].
    pub current_primary: Option<MemberId>,
    /// When the newest accepted vote was received or proposed; `None` if a restart found it in the log.
    pub received_at: Option<Instant>,
    /// The newest vote answer of each peer, while this replica was primary [PROTO-185].
    pub votes: Vec<(MemberId, PeerVote)>,
}

/// The newest vote answer of a peer [PROTO-185].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerVote {
    /// When it arrived.
    pub at: Instant,
    /// The highest decree that the peer has accepted.
    pub decree: Decree,
    /// The payload of its newest answer.
    pub payload: u64,
}

impl Engine {
    /// A copy of the state for readers and tests.
    #[must_use]
    pub fn status(&self) -> Status {
        let owner = self.accepted.ballot().member;
        let known = owner == self.settings.member || self.peers.contains_key(&owner);
        let state = self.state_configuration();
        Status {
            role: self.role,
            is_primary: self.proposer.is_primary,
            version: self.version,
            accepted: self.accepted.position(),
            accepted_configuration: self.accepted.header().configuration,
            promised: self.promised,
            passed: self.passed,
            executed: self.executed,
            log_range: self.log_range(),
            configuration: self.configuration.number,
            state_configuration: state.number,
            state_members: state.members.clone(),
            defunct: self.membership.defunct,
            logs: self.log.files().copied().collect(),
            save_at: self.checkpoints.save_at(),
            copy_at: self.checkpoints.copy_at(),
            saving: self.checkpoints.is_saving(),
            current_primary: (known && !owner.is_empty()).then_some(owner),
            received_at: self.acceptor.received_at,
            votes: self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.vote?))).collect(),
        }
    }
}
