//! Health of the members as a primary sees it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use super::driver::Driver;
use crate::engine::{Consensus, Role};
use crate::types::{Decree, Instant, MemberId};

/// What a primary knows about a member [PROTO-185] [PROTO-186]. A time is `None` if the event never happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// The member.
    pub member: MemberId,
    /// True for this replica itself, which is listed last.
    pub is_primary: bool,
    /// The last known state of the outgoing connection to the member.
    pub connected: bool,
    /// Packets submitted and not finished.
    pub outstanding: u32,
    /// When the third consecutive failure marked the member failed. The value stays after recovery.
    pub failed_at: Option<SystemTime>,
    /// When the last send completed or failed.
    pub last_request_sent_at: Option<SystemTime>,
    /// When its last vote answer arrived.
    pub last_request_voted_at: Option<SystemTime>,
    /// The highest decree it accepted.
    pub last_request_voted_decree: Decree,
    /// Failed sends since the last one that worked.
    pub consecutive_failures: u32,
    /// Whether the address is unknown.
    pub needs_resolve: bool,
    /// Payload of its last vote answer.
    pub last_vote_payload: u64,
}

impl<C: Consensus> Driver<C> {
    /// The health of the peers and of this replica, in this order. Empty unless the replica is primary [PROTO-185]
    /// [PROTO-186].
    pub(super) fn health(&self) -> Vec<PeerHealth> {
        let status = self.engine.status();
        if !status.is_primary && status.role != Role::Primary {
            return Vec::new();
        }
        let times = Times { clock: self.shared.clock.now(), system: SystemTime::now() };
        let votes: BTreeMap<_, _> = status.votes.iter().copied().collect();
        let peer = |link: crate::net::PeerHealth| {
            let vote = votes.get(&link.member);
            PeerHealth {
                member: link.member,
                is_primary: false,
                connected: link.connected,
                outstanding: link.outstanding,
                failed_at: link.failed_at.map(|at| times.system(at)),
                last_request_sent_at: link.last_send.map(|at| times.system(at)),
                last_request_voted_at: vote.map(|vote| times.system(vote.at)),
                last_request_voted_decree: vote.map_or(Decree::ZERO, |vote| vote.decree),
                consecutive_failures: link.consecutive_failures,
                needs_resolve: link.needs_resolve,
                last_vote_payload: vote.map_or(0, |vote| vote.payload),
            }
        };
        let proposed_at = status.received_at.map(|at| times.system(at));
        let own = PeerHealth {
            member: self.shared.node.id,
            is_primary: true,
            connected: true,
            outstanding: 0,
            failed_at: None,
            last_request_sent_at: proposed_at,
            last_request_voted_at: proposed_at,
            last_request_voted_decree: status.accepted.decree,
            consecutive_failures: 0,
            needs_resolve: false,
            last_vote_payload: self.shared.vote_payload.load(Ordering::Relaxed),
        };
        self.net.health().into_iter().map(peer).chain([own]).collect()
    }
}

/// The values of two clocks at the same moment.
struct Times {
    clock: Instant,
    system: SystemTime,
}

impl Times {
    fn system(&self, at: Instant) -> SystemTime {
        self.system.checked_sub(self.clock.since(at)).unwrap_or(self.system)
    }
}
