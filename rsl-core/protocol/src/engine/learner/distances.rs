//! Measures the round trips to the possible sources of a large copy, so that it comes from a near one
//! [XFER-61].
//!
//! A replica that is no member yet has no connections of its own. It pings those that invite it, and ignores
//! a distant inviter until the others have had the time to invite it too.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::effect::Destination;
use crate::engine::emitter::Emitter;
use crate::engine::input::Origin;
use crate::types::{Instant, MemberId, RareBranch};
use crate::wire::{Join, LogRange, Named};

/// A source with this round trip is as near as any, and a difference of this size is noise.
pub(super) const SAME_SITE: Duration = Duration::from_millis(2);

/// Whether the offered checkpoint is so large that its way matters.
pub(in crate::engine) const fn is_worth_measuring(cx: &Context, offer: &LogRange) -> bool {
    cx.settings.is_new_service && offer.checkpoint_size >= cx.settings.limits.far_copy_bytes
}

/// What this replica has measured since it fell behind.
#[derive(Debug, Default)]
pub(in crate::engine) struct Distances {
    /// The replicas that were pinged, with the shortest round trip if they have answered.
    round_trips: BTreeMap<MemberId, Option<Duration>>,
    first_invited_at: Option<Instant>,
}

impl Distances {
    pub(in crate::engine) fn forget(&mut self) {
        if !self.round_trips.is_empty() {
            *self = Distances::default();
        }
    }

    /// Pings `member`, unless that has been done.
    pub(in crate::engine) fn ask(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        member: MemberId,
        to: Destination,
    ) {
        if !self.round_trips.contains_key(&member) {
            self.ping(cx, out, member, to);
        }
    }

    fn ping(&mut self, cx: &Context, out: &mut Emitter, member: MemberId, to: Destination) {
        let is_member = |other| cx.peers.contains_key(&other);
        cx.settings.limits.make_room(&mut self.round_trips, member, is_member, Option::is_some);
        self.round_trips.entry(member).or_default();
        out.send(cx, to, Named::Ping(cx.term_header(), cx.now));
    }

    /// Takes the answer to a ping. Returns true if it shows for the first time that an inviter is near.
    pub(in crate::engine) fn on_pong(&mut self, cx: &Context, member: MemberId, sent_at: Instant) -> bool {
        let was_near = self.is_at_same_site(member);
        if let Some(known) = self.round_trips.get_mut(&member) {
            *known = Some(cx.now.since(sent_at).min(known.unwrap_or(Duration::MAX)));
        }
        self.first_invited_at.is_some() && !was_near && self.is_at_same_site(member)
    }

    fn round_trip(&self, member: MemberId) -> Option<Duration> {
        *self.round_trips.get(&member)?
    }

    pub(super) fn is_known(&self, member: MemberId) -> bool {
        self.round_trip(member).is_some()
    }

    fn is_at_same_site(&self, member: MemberId) -> bool {
        self.round_trip(member).is_some_and(|round_trip| round_trip <= SAME_SITE)
    }

    /// Whether one of the `others` is clearly nearer than `member`. One that has not answered counts as far.
    pub(in crate::engine) fn is_far(&self, member: MemberId, others: impl Iterator<Item = MemberId>) -> bool {
        let Some(shortest) = others.filter_map(|other| self.round_trip(other)).min() else { return false };
        self.round_trip(member).is_none_or(|round_trip| round_trip > shortest * 3 / 2 + SAME_SITE)
    }

    /// Whether to copy the checkpoint that `join` offers, or to wait for an invitation from a nearer replica.
    /// The wait is not repeated after a copy has failed, because the near source may hang.
    pub(in crate::engine) fn accepts_inviter(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        from: &Origin,
        join: &Join,
    ) -> bool {
        let member = join.header.member;
        if !is_worth_measuring(cx, &join.log) || self.is_at_same_site(member) {
            return true;
        }
        // In this time, every member repeats its invitation.
        let round = cx.settings.join_messages_interval.max(cx.settings.initialize_retry_interval) * 5 / 4;
        let waited = cx.now.since(*self.first_invited_at.get_or_insert(cx.now));
        if waited < round {
            self.ping(cx, out, member, Destination::Connection(from.connection));
            return false;
        }
        let is_passed_over = waited < round * 3 && self.is_far(member, self.round_trips.keys().copied());
        if is_passed_over {
            RareBranch::FarSourceAvoided.reached();
        }
        !is_passed_over
    }
}
