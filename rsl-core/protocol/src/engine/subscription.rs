//! A secondary's subscription to its primary. A legacy primary does not
//! answer `Subscribe`.
//!
//! A subscriber gets [heartbeats](super::heartbeats) that need no disk write, is told at once which votes are
//! committed, takes turns with the other secondaries to save checkpoints, and can
//! [forward](super::forwarding) requests.

use std::time::Duration;

use super::context::{Context, RESEND_INTERVAL, Role, Term};
use super::effect::Destination;
use super::emitter::Emitter;
use super::forwarding::Forwarder;
use crate::types::Instant;
use crate::wire::{Heartbeat, Named};

/// The pause after the first request for a subscription. Each further pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// After this many unanswered `Subscribe` requests, the secondary assumes that its primary does not support
/// subscriptions.
const MAX_ATTEMPTS: u32 = 7;

/// A secondary's subscription to its primary's heartbeats, in one term.
#[derive(Debug, Default)]
pub(super) struct Subscription {
    term: Term,
    /// The newest heartbeat, and when it came.
    heartbeat: Option<(Heartbeat, Instant)>,
    /// The number of `Subscribe` requests sent since the last heartbeat.
    attempts: u32,
    /// The earliest time for the next `Subscribe` request.
    subscribe_at: Instant,
    /// The connection to the primary has closed since the last heartbeat.
    is_closed: bool,
}

impl Subscription {
    pub(super) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns the newest heartbeat of the current term, and its arrival time.
    pub(super) fn last_heartbeat(&self, cx: &Context) -> Option<(Heartbeat, Instant)> {
        if self.term == cx.term() { self.heartbeat } else { None }
    }

    /// Records a heartbeat of the current term. Returns false if the heartbeat is stale or a duplicate.
    pub(super) fn renew(&mut self, cx: &Context, heartbeat: Heartbeat) -> bool {
        if self.last_heartbeat(cx).is_some_and(|(last, _)| last.at >= heartbeat.at) {
            return false;
        }
        let subscribe_at = cx.now + 2 * cx.heartbeat_period();
        *self = Subscription {
            term: cx.term(),
            heartbeat: Some((heartbeat, cx.now)),
            subscribe_at,
            ..Subscription::default()
        };
        true
    }

    pub(super) const fn on_primary_closed(&mut self) {
        self.is_closed = true;
    }

    /// Subscribes again immediately after the connection to the primary was reset. If the primary is alive,
    /// it replies with a heartbeat.
    pub(super) const fn on_reset(&mut self, cx: &Context) {
        self.subscribe_at = cx.now;
    }

    /// How long a secondary waits to hear from its primary before it queries the status of the other members.
    pub(super) fn election_timeout(&self, cx: &Context) -> Duration {
        if !cx.settings.fast_failover {
            return cx.election_delay;
        }
        match self.last_heartbeat(cx) {
            Some(_) if self.is_closed => cx.stagger(cx.promised.member),
            Some(_) => cx.election_delay,
            // Without heartbeats, the periodic empty votes are the only sign that the primary is alive.
            None => cx.election_delay.max(3 * cx.settings.heartbeat_interval),
        }
    }

    /// Returns true if this secondary's primary has left all `Subscribe` attempts unanswered.
    pub(super) fn primary_gives_no_heartbeats(&self, cx: &Context) -> bool {
        let has_given_up = self.heartbeat.is_none() && self.attempts >= MAX_ATTEMPTS;
        cx.role == Role::Secondary && self.term == cx.term() && has_given_up
    }

    /// Returns when to send the next `Subscribe` request. A request is due in each new term, and whenever the
    /// primary's heartbeats stop.
    pub(super) fn deadline(&self, cx: &Context, forwarder: &Forwarder) -> Option<Instant> {
        if cx.role != Role::Secondary {
            return None;
        }
        let settings_need_it = cx.settings.fast_failover
            || cx.settings.takes_turns_to_save()
            || cx.settings.read_lease.is_some();
        let is_wanted = forwarder.has_writes() || (settings_need_it && !self.primary_gives_no_heartbeats(cx));
        if !is_wanted {
            return None;
        }
        let has_primary = cx.accepted.ballot() == cx.promised && cx.peers.contains_key(&cx.promised.member);
        // Heartbeats travel in the primary cookie, which version 1 lacks.
        if !has_primary || !cx.version.has_primary_cookie() {
            return None;
        }
        let is_new_term = self.term != cx.term();
        Some(if is_new_term { cx.now } else { self.subscribe_at })
    }

    /// Sends `Subscribe` to the primary if that is due.
    pub(super) fn run(&mut self, cx: &Context, out: &mut Emitter, forwarder: &Forwarder) {
        if cx.stopped || self.deadline(cx, forwarder).is_none_or(|at| cx.now < at) {
            return;
        }
        if self.term != cx.term() {
            *self = Subscription { term: cx.term(), ..Subscription::default() };
        }
        let backoff = FIRST_PAUSE * (1 << self.attempts.min(MAX_ATTEMPTS));
        self.subscribe_at = cx.now + backoff.min(RESEND_INTERVAL);
        self.attempts = self.attempts.saturating_add(1);
        out.send(cx, Destination::Peer(cx.promised.member), Named::Subscribe(cx.term_header()));
    }
}
