//! Tracks the handovers that a primary tries when a membership change removes or demotes it [V7-94].
//!
//! Such a primary must first make another member the primary. If that successor does not take over, the
//! primary pauses and tries the next one. This record is kept across elections, because an attempt can itself
//! cause some: making the successor a voter, and undoing that, each begin a new configuration.
//!
//! Many ported services end their process when it stops being the primary, and the record is then lost. So
//! neither the order of the successors nor the pause may depend on it alone: see `Facts` in `step.rs`.

use std::time::Duration;

use super::Poll;
use super::judge::is_same;
use crate::engine::Event;
use crate::node::context::Context;
use crate::types::{Instant, MemberId, MemberSet, RareBranch};

/// How often a running attempt is checked, and its order to the engine renewed.
const ORDER_INTERVAL: Duration = Duration::from_secs(1);
/// An attempt disturbs the clients, so the pause before the next one grows by this much with each failure.
pub(super) const PAUSE_STEP: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
struct Attempt {
    successor: MemberId,
    /// When the engine was last told to hand over.
    ordered_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// The target list of the membership change. Another target resets the record.
    wanted: MemberSet,
    running: Option<Attempt>,
    /// The successors that have not taken over. The one that has failed last comes last.
    pub(super) failed: Vec<MemberId>,
    pause: Duration,
    pauses_until: Instant,
}

impl Attempts {
    /// Forgets the attempts when one has succeeded, or the change has ended in another way.
    pub(super) fn reset_if_finished(&mut self, poll: &Poll<'_>) {
        let has_taken_over = |attempt: Attempt| poll.status.current_primary == Some(attempt.successor);
        if self.running.is_some_and(has_taken_over) || is_same(&poll.lists.present, &self.wanted) {
            *self = Attempts::default();
        }
    }

    /// Renews the running attempt, or records that it has failed. Returns whether it is still running. Called
    /// only while this member is the primary.
    pub(super) fn update_handover(&mut self, cx: &mut Context, poll: &Poll<'_>, wanted: &MemberSet) -> bool {
        let now = poll.now;
        if !is_same(wanted, &self.wanted) {
            *self = Attempts { wanted: wanted.clone(), ..Attempts::default() };
        }
        if let Some(Attempt { successor, ordered_at }) = self.running
            && now.since(ordered_at) >= ORDER_INTERVAL
        {
            let is_any_voter_ready =
                wanted.voters().any(|node| node.id != poll.own && poll.is_ready(node.id));
            let has_better_successor = is_any_voter_ready && !poll.is_ready(successor);
            if cx.core.slows_for_successor() && !has_better_successor {
                // The primary is slowing its writes so that the successor catches up. That may take any time,
                // so the order is left to expire if a better one can be tried instead.
                self.order_handover(cx, now, successor);
            } else if !cx.core.is_handing_over() {
                // The engine has given up.
                self.running = None;
                self.failed.retain(|member| *member != successor);
                self.failed.push(successor);
                self.pause = (self.pause + PAUSE_STEP).min(MAX_PAUSE);
                self.pauses_until = now + self.pause;
            }
        }
        self.running.is_some()
    }

    pub(super) fn order_handover(&mut self, cx: &mut Context, now: Instant, successor: MemberId) {
        RareBranch::LeftForWish.reached();
        self.running = Some(Attempt { successor, ordered_at: now });
        cx.events.push(Event::LeaveTo(successor));
        cx.wants_links = true;
    }

    pub(super) fn is_pausing(&self, now: Instant) -> bool {
        now < self.pauses_until
    }

    pub(super) fn check_invariants(&self, own: MemberId) {
        assert!(self.pause <= MAX_PAUSE, "the pause between two handovers is capped [V7-94]");
        let is_to_other = self.running.is_none_or(|attempt| attempt.successor != own);
        assert!(is_to_other, "a leaving primary hands over to another member [V7-94]");
    }
}
