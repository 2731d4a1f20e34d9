//! The members from which a checkpoint or a state may be copied, and which of their checkpoints are new
//! enough [XFER-26].

use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::engine::{CheckpointInfo, Limits, Origin};
use crate::files::Files;
use crate::shared::NodeState;
use crate::storage::OpenMode;
use crate::types::{Ballot, Decree, MemberId, Node, ProtocolVersion};
use crate::wire::{Announcement, Header, Join, LogRange, Message};

/// Additional sources for a replica that lacks its state: the learn ports of the replicas that invited it to
/// join. After a membership change, only the removed members may have a state. Removed members keep sending
/// invitations until the new members commit an entry.
#[derive(Debug, Default)]
pub(crate) struct Inviters {
    /// The newest comes first.
    learn_ports: VecDeque<SocketAddr>,
}

impl Inviters {
    /// Remembers the sender of an invitation, if it belongs to this set and this replica lacks its state.
    pub(crate) fn note(
        &mut self,
        state: &NodeState,
        from: &Origin,
        join: &Join,
        announcement: &Announcement,
        limits: &Limits,
    ) {
        let port = SocketAddr::new(from.address.ip(), join.learn_port);
        // If this replica has no set identity, the sender's id and address must match a member that is listed
        // in this replica's checkpoint.
        let is_inviter = |node: &Node| node.id == join.header.member && node.ip == port.ip();
        let own_set = *state.set_identity.lock();
        let is_of_this_set = match own_set {
            Some(_) => announcement.claim.settled == own_set,
            None => state.configuration.lock().members.nodes.iter().any(is_inviter),
        };
        if state.progress.lacks_state() && is_of_this_set && !self.learn_ports.contains(&port) {
            self.learn_ports.push_front(port);
            self.learn_ports.truncate(limits.non_members);
        }
    }

    /// Removes and returns the addresses of the replicas that have sent an invitation. Each address is used
    /// only once, because another set may take it over later.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = SocketAddr> {
        self.learn_ports.drain(..)
    }

    pub(crate) fn check_invariants(&self, limits: &Limits) {
        assert!(self.learn_ports.len() <= limits.non_members, "the inviters keep their limit");
    }
}

/// Describes a checkpoint copy that the application has requested: the peers to ask, and the conditions that
/// the checkpoint must meet.
#[derive(Debug)]
pub struct Sources {
    /// The learn ports of the peers.
    pub peers: Vec<SocketAddr>,
    pub(crate) own: MemberId,
    pub(crate) version: ProtocolVersion,
    /// The highest ballot in the copied checkpoint is raised to at least this value.
    pub promised: Ballot,
    /// Older checkpoints are rejected.
    pub(crate) at_least: Decree,
    pub(crate) fingerprint: u64,
}

/// What to do about the checkpoint of a peer.
#[derive(Debug)]
pub enum Offer {
    /// Send this request to the peer, and copy the checkpoint that the peer returns.
    Copy(Box<Message>, CheckpointInfo),
    /// Both this replica and the peer have only the checkpoint that was written at bootstrap. As the legacy
    /// library does, keep the existing file and report success.
    Same(CheckpointInfo),
    /// The peer's checkpoint is too old. Ask another peer.
    TooOld,
}

impl Sources {
    /// The status query to send to a peer.
    #[must_use]
    pub fn query(&self) -> Message {
        Message::StatusQuery(self.header(Decree::ZERO))
    }

    /// Decides whether to copy the checkpoint that a peer offers in its status.
    #[must_use]
    pub fn judge(&self, offered: &LogRange, files: &Files) -> Offer {
        let decree = offered.checkpointed_decree;
        let size = offered.checkpoint_size;
        let has_own =
            || files.directory().disk().open(&files.checkpoint_path(decree), OpenMode::Read).is_ok();
        // A peer without a real checkpoint offers decree 0 with size 0.
        let offers_checkpoint = decree > Decree::ZERO || size > 0;
        if decree < self.at_least {
            Offer::TooOld
        } else if offers_checkpoint {
            let request =
                Message::FetchCheckpoint(Header { checksum: self.fingerprint, ..self.header(decree) });
            Offer::Copy(Box::new(request), CheckpointInfo { decree, size })
        } else if has_own() {
            Offer::Same(CheckpointInfo { decree, size })
        } else {
            Offer::TooOld
        }
    }

    fn header(&self, decree: Decree) -> Header {
        Header::new(self.version, self.own, decree, 1, Ballot::EMPTY)
    }
}
