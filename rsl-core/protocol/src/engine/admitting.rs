//! The procedures that take new writes, and that move the waiting ones into the next vote as far as the
//! primary has [credit](super::credit) for them [V7-68].
//!
//! A member's own writes have one order, but wait in two places. Those for any primary are in the forwarder,
//! because they outlast the term. The others are in the proposer, and end with it.

use std::time::Duration;

use super::context::Role;
use super::core::Engine;
use super::credit::{DEFAULT_TIMEOUT, Gate, Head, Load, Order, QUEUE_TIME, Yielding};
use super::effect::{AbortReason, Destination};
use super::forwarding::Write;
use super::input::{Command, Request};
use super::proposer::{OwnRequest, TermEnd};
use super::settings::CreditFor;
use crate::types::{Instant, MemberId, RareBranch};
use crate::wire::HeartbeatResponse;

/// How often a primary that holds writes looks for credit. It usually learns of that earlier by an event.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The state of the admission of writes.
#[derive(Debug, Default)]
pub(super) struct Admitter {
    pub(super) gate: Gate,
    yielding: Yielding,
    order: Order,
    /// The number of this member's writes so far.
    arrivals: u64,
    /// Set while this primary holds writes.
    pub(super) check_at: Option<Instant>,
    /// A buffer for the first waiting write of each member.
    heads: Vec<Head>,
}

impl Admitter {
    pub(super) fn begin_term(&mut self) {
        self.gate = Gate::default();
        self.yielding.begin_term();
    }

    const fn next_number(&mut self) -> u64 {
        self.arrivals += 1;
        self.arrivals
    }
}

impl Engine {
    pub(super) fn on_writes(&mut self, writes: Vec<Write>) {
        for Write { payload, token, until } in writes {
            let number = self.admitter.next_number();
            match until {
                Some(until) => self.forwarder.add(&self.cx, payload, token, until, number),
                None => {
                    let request = Request { payload, token, exclusive: false, last_decree: false };
                    self.proposer.hold(
                        &self.cx,
                        &mut self.out,
                        OwnRequest { request, since: self.cx.now, number },
                    );
                }
            }
        }
    }

    pub(super) fn on_requests(&mut self, requests: Vec<Request>) {
        for request in requests {
            if request.last_decree {
                self.admit_all_own();
            }
            if self.cx.settings.credit == CreditFor::AllRequests && !request.last_decree {
                let own = OwnRequest { request, since: self.cx.now, number: self.admitter.next_number() };
                self.proposer.hold(&self.cx, &mut self.out, own);
            } else {
                self.proposer.on_request(&self.cx, &mut self.out, request);
            }
        }
    }

    /// Queues the held requests without credit, because the last request follows. If that one were held and
    /// aborted, this member would refuse all requests for good, and yet stand for election [PROTO-99].
    fn admit_all_own(&mut self) {
        while self.proposer.held.first_own().is_some() {
            let end = self.proposer.held.first_after_end();
            self.proposer.admit_own(&self.cx, Load::UNLIMITED, end);
            self.end_term_if_due();
        }
    }

    /// Ends the term in an orderly way, after the requests that would otherwise fail with it.
    pub(super) fn end_term_after_held(&mut self, end: TermEnd) {
        if let Some(end) = self.proposer.held.delay(&self.cx, end) {
            self.end_term(end);
        }
    }

    fn end_term(&mut self, end: TermEnd) {
        match end {
            TermEnd::Command(Command::ChangeConfiguration { members, token }) => {
                self.proposer.on_change_configuration(&self.cx, &mut self.out, members, token)
            }
            TermEnd::Command(Command::RelinquishPrimary) => {
                self.proposer.on_relinquish(&self.cx, &mut self.out)
            }
            TermEnd::Command(other) => unreachable!("{other:?} ends no term"),
            TermEnd::HandOver(member, cause) => self.begin_handover(member, cause),
        }
    }

    /// Fails the writes that have not left this member, because it is about to stop.
    pub(super) fn give_up_held(&mut self) {
        self.proposer.held.abort_own(&self.cx, &mut self.out, AbortReason::ShuttingDown);
        self.forwarder.give_up_waiting();
    }

    /// Whether writes of this member wait for credit, or for their turn at the primary.
    #[must_use]
    pub fn holds_own_writes(&self) -> bool {
        self.proposer.held.first_own().is_some() || self.forwarder.holds_writes()
    }

    /// Whether this primary holds writes of any member, so that it should learn at once of applied decrees.
    #[must_use]
    pub const fn awaits_credit(&self) -> bool {
        self.admitter.check_at.is_some()
    }

    /// Takes what a member's answer to a heartbeat says about the link and the application.
    pub(super) fn note_progress(&mut self, member: MemberId, response: &HeartbeatResponse) {
        let Admitter { gate, yielding, .. } = &mut self.admitter;
        if self.cx.settings.credit == CreditFor::Nothing {
            return;
        }
        if let Some((sent_at, round_trip)) = self.heartbeats.answered_by_majority(&self.cx) {
            gate.on_heartbeat_delivered(&self.cx, sent_at, round_trip);
        }
        let Some(executed) = response.executed else { return };
        if self.cx.is_voter(member) {
            gate.on_report(&self.cx, executed);
        }
        yielding.on_report(&self.cx, member, executed, self.cx.now.since(response.at));
    }

    /// Refuses the held writes that are too late, and admits those that have credit.
    pub(super) fn run_admission(&mut self) {
        self.admitter.check_at = None;
        if self.cx.settings.credit == CreditFor::Nothing || self.cx.stopped {
            return;
        }
        self.admitter.yielding.note_position(&self.cx);
        if !self.proposer.is_primary() {
            return;
        }
        // A primary that falls behind hands over, and the writes that are only for it would fail. That is the
        // lesser harm only if the other members' writes suffer.
        let held = &self.proposer.held;
        let must_keep_up =
            held.first_own().is_some() && held.heads().all(|head| head.pressed_at > self.cx.now);
        self.admitter.gate.collect(&self.cx, must_keep_up);
        self.end_term_if_due();
        if !self.holds_writes() {
            return;
        }

        let has_admitted = self.may_admit() && self.admit();
        self.end_term_if_due();
        // A batch that finds credit at once is never refused here.
        for (member, receipt) in self.proposer.answer_held_batches(&self.cx) {
            self.out.send(&self.cx, Destination::Peer(member), receipt);
        }
        self.forwarder.set_held(self.forwarder.has_waiting());
        if self.holds_writes() {
            RareBranch::WritesHeld.reached();
            self.admitter.check_at =
                Some(if has_admitted { self.cx.now } else { self.cx.now + CHECK_INTERVAL });
        }
    }

    fn end_term_if_due(&mut self) {
        while let Some(end) = self.proposer.held.take_due_end(self.cx.now) {
            self.end_term(end);
        }
    }

    fn holds_writes(&self) -> bool {
        let held = &self.proposer.held;
        held.first_own().is_some() || held.has_batches() || self.forwarder.has_waiting()
    }

    /// Whether an admitted write would be proposed at once. Until then, it can still be refused.
    fn may_admit(&self) -> bool {
        let has_unproposed = self.admitter.gate.has_admitted() && self.proposer.has_queued_votes();
        self.cx.role == Role::Primary
            && !has_unproposed
            && self.proposer.has_room(&self.cx)
            && !self.has_log_backlog()
            && !self.is_throttled()
            && !self.handover.holds_requests()
    }

    /// Fills the next vote. Returns whether any write has entered it.
    fn admit(&mut self) -> bool {
        let Some(room) = self.admitter.gate.room(&self.cx, self.proposer.oldest_proposed_at()) else {
            return false;
        };
        self.find_heads();
        let Admitter { gate, yielding, heads, .. } = &mut self.admitter;
        let Some(oldest) = heads.iter().map(|head| head.since).min() else { return false };
        let is_pressed = Order::is_pressed(self.cx.now, heads);
        for head in &*heads {
            gate.on_timeout_seen(&self.cx, head.timeout);
        }
        if yielding.pauses(&self.cx, gate, self.cx.now.since(oldest), is_pressed) {
            return false;
        }

        // The throttle counts votes, so larger ones would defeat it.
        let throttled_len = self.proposer.throttled_batch_len(&self.cx).unwrap_or(u64::MAX).max(1);
        let total = room.total.at_most(Load { bytes: throttled_len, ..Load::UNLIMITED });
        let mut admitted = Load::default();
        while !(total - admitted).is_used_up()
            && self.proposer.may_fill_next_vote(&self.cx)
            && let Some(head) = self.admitter.order.next(is_pressed, &self.admitter.heads)
        {
            let round_trip_to = |member| self.heartbeats.round_trip_to(member);
            if !is_pressed && self.proposer.held.awaits_older(self.cx.now, head.since, round_trip_to) {
                break;
            }
            let left = total - admitted;
            let share = if self.admitter.heads.len() > 1 { left.at_most(room.portion) } else { left };
            admitted = admitted
                + if head.member == self.cx.settings.member {
                    self.admit_own(share)
                } else {
                    // In its turn, a member with small batches gets as much as the others.
                    let share = if is_pressed { share } else { Load::default() };
                    self.proposer.admit_batches(&self.cx, head.member, share)
                };
            self.find_heads();
        }
        if admitted.count > 0 {
            self.admitter.gate.on_admitted(admitted.work);
        }
        admitted.count > 0
    }

    /// The first own write for any primary, with its number, if this one may take it.
    fn first_forwardable(&self) -> Option<(Head, u64)> {
        let first = self.forwarder.first_waiting(&self.cx)?;
        self.forwarder.can_send(&self.cx, &self.proposer, &self.subscription).then_some(first)
    }

    fn find_heads(&mut self) {
        let member = self.cx.settings.member;
        let at_primary = self.proposer.held.first_own().map(|own| {
            let pressed_at = own.since + (DEFAULT_TIMEOUT / 2 - QUEUE_TIME);
            (Head { member, since: own.since, pressed_at, timeout: DEFAULT_TIMEOUT }, own.number)
        });
        let own = at_primary.into_iter().chain(self.first_forwardable()).min_by_key(|(_, number)| *number);
        let is_blocked = self.forwarder.awaits_fence(&self.cx);
        let own = own.filter(|(_, number)| !is_blocked && *number < self.proposer.held.first_after_end());
        self.admitter.heads.clear();
        self.admitter.heads.extend(own.map(|(head, _)| head).into_iter().chain(self.proposer.held.heads()));
    }

    /// Admits the next own writes of one kind, up to the first write of the other kind.
    fn admit_own(&mut self, room: Load) -> Load {
        let end = self.proposer.held.first_after_end();
        let at_primary = self.proposer.held.first_own().map_or(u64::MAX, |own| own.number);
        let anywhere = self.first_forwardable().map_or(u64::MAX, |(_, number)| number);
        if at_primary < anywhere {
            self.proposer.admit_own(&self.cx, room, anywhere.min(end))
        } else {
            self.forwarder.send_next(&self.cx, &mut self.out, &mut self.proposer, room, at_primary.min(end))
        }
    }
}
