//! Prevents needless elections while a long message crosses a slow link. Heartbeats and acknowledgements
//! queue up after such a message, so each transmitted part of it counts as proof that the peer is alive.

use std::collections::BTreeSet;

use super::Leadership;
use super::timer::Reason;
use crate::engine::context::{Context, RESEND_INTERVAL, Role};
use crate::engine::effect::Destination;
use crate::engine::emitter::Emitter;
use crate::engine::proposer::Proposer;
use crate::engine::subscription::Subscription;
use crate::types::{Instant, MemberId, RareBranch};
use crate::wire::Named;

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// The peers that have sent or received part of a long message since the last call of the engine.
    active_peers: BTreeSet<MemberId>,
    /// The earliest time to send the next `Busy` signal.
    signal_at: Instant,
    /// When this secondary last received a `Busy` signal, or saw a long message make progress.
    heard_at: Instant,
}

impl Traffic {
    pub(super) const fn heard_at(&self) -> Instant {
        self.heard_at
    }
}

impl Leadership {
    pub(in crate::engine) fn note_traffic(&mut self, member: MemberId) {
        self.traffic.active_peers.insert(member);
    }

    /// Removes and returns one of the peers whose long message has made progress since the last call of the
    /// engine.
    pub(in crate::engine) fn take_traffic(&mut self) -> Option<MemberId> {
        self.traffic.active_peers.pop_first()
    }

    /// Postpones the timeouts, because a long message to or from the voter `member` has made progress.
    pub(in crate::engine) fn on_long_message(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        subscription: &Subscription,
        proposer: &Proposer,
        member: MemberId,
    ) {
        RareBranch::LongMessage.reached();
        self.note_response(cx, member);
        self.postpone_election(cx, subscription);
        self.prolong_candidacy(cx);
        // While the primary or candidate is still sending long messages to slow members, the faster members
        // receive nothing. Send `Busy` so that the faster members do not start an election.
        let leads_or_campaigns = matches!(cx.role, Role::Primary | Role::Preparing);
        if leads_or_campaigns && !proposer.is_stalled() && cx.now >= self.traffic.signal_at {
            self.traffic.signal_at = cx.now + RESEND_INTERVAL.min(cx.election_delay / 4);
            out.send(cx, Destination::AllPeers, Named::Busy(cx.term_header()));
        }
    }

    pub(in crate::engine) fn postpone_election(&mut self, cx: &Context, subscription: &Subscription) {
        if cx.role == Role::Secondary {
            self.traffic.heard_at = cx.now;
            self.set_timer(cx, subscription, Reason::LongMessage);
        }
    }
}
