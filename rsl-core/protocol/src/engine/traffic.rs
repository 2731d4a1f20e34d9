//! Long messages on slow links. While the bytes of one move, no timer takes the silence for a failure.

use std::collections::BTreeSet;

use super::core::{Engine, Role};
use super::effect::Destination;
use super::timers::RESEND_INTERVAL;
use crate::types::{Instant, MemberId, RareBranch};
use crate::wire::Signal;

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// The peers with which a long message has advanced since the last step.
    pub(super) moving: BTreeSet<MemberId>,
    /// No other member is asked for patience before this time.
    signal_at: Instant,
    /// When a secondary has last been asked for patience, or seen a long message move.
    pub(super) heard_at: Instant,
}

impl Engine {
    pub(super) fn on_traffic(&mut self) {
        while let Some(member) = self.traffic.moving.pop_first() {
            let Some(peer) = self.peers.get_mut(&member) else { continue };
            peer.moved_at = Some(self.now);
            if !peer.votes {
                continue;
            }
            RareBranch::LongMessage.reached();
            self.note_response(member);
            self.postpone_election();
            // A member that has got or sent its message already hears nothing else meanwhile.
            if matches!(self.role, Role::Primary | Role::Preparing) && self.now >= self.traffic.signal_at {
                self.traffic.signal_at = self.now + RESEND_INTERVAL.min(self.election.delay / 4);
                self.signal(Destination::AllPeers, Signal::Busy);
            }
        }
    }

    pub(super) fn postpone_election(&mut self) {
        if self.role == Role::Secondary {
            self.traffic.heard_at = self.now;
            self.election.at = self.election.at.map(|at| at.max(self.now + self.election.delay));
        }
    }
}
