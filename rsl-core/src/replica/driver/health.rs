//! What a primary knows about the members.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use super::Driver;
use crate::engine::{Role, Status};
use crate::replica::shared::PeerHealth;
use crate::types::{Decree, Instant, MemberId};

impl Driver {
    /// The health of the peers and of this replica, in this order. Empty unless the replica is
    /// primary [PROTO-185] [PROTO-186].
    pub(super) fn health(&self) -> Vec<PeerHealth> {
        let status = self.node.status();
        if !status.is_primary && status.role != Role::Primary {
            return Vec::new();
        }
        let times = ClockPair { clock: self.shared.clock.now(), system: SystemTime::now() };
        let votes: BTreeMap<_, _> = status.votes.iter().copied().collect();
        let peer = |link: crate::net::PeerHealth| {
            let vote = votes.get(&link.member);
            PeerHealth {
                member: link.member,
                is_primary: false,
                connected: link.connected,
                outstanding: link.outstanding,
                failed_at: link.failed_at.map(|at| times.to_system_time(at)),
                last_request_sent_at: link.last_send.map(|at| times.to_system_time(at)),
                last_request_voted_at: vote.map(|vote| times.to_system_time(vote.at)),
                last_request_voted_decree: vote.map_or(Decree::ZERO, |vote| vote.decree),
                consecutive_failures: link.consecutive_failures,
                needs_resolve: link.needs_resolve,
                last_vote_payload: vote.map_or(0, |vote| vote.payload),
            }
        };
        let proposed_at = status.received_at.map(|at| times.to_system_time(at));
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

    /// On a primary, returns for each peer whether it has recently acknowledged a vote. In an idle set,
    /// heartbeat replies carry the acknowledgements.
    pub(super) fn acknowledging(&self, status: &Status, now: Instant) -> Vec<(MemberId, bool)> {
        if status.role != Role::Primary {
            return Vec::new();
        }
        let max_vote_age = self.shared.max_vote_age();
        let votes: BTreeMap<_, _> = status.votes.iter().copied().collect();
        let acknowledges = |member| votes.get(&member).is_some_and(|vote| now.since(vote.at) < max_vote_age);
        self.net.links().into_iter().map(|link| (link.member, acknowledges(link.member))).collect()
    }
}

/// Readings of the replica's clock and of the system time, taken at the same moment.
struct ClockPair {
    clock: Instant,
    system: SystemTime,
}

impl ClockPair {
    fn to_system_time(&self, at: Instant) -> SystemTime {
        self.system.checked_sub(self.clock.since(at)).unwrap_or(self.system)
    }
}
