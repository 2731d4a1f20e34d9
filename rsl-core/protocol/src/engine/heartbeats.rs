//! What a primary does for its [subscribers](super::subscription): it sends heartbeats, tells them which
//! votes are chosen, and lets them save checkpoints one at a time.
//!
//! An idle set writes nothing to its logs while all members report that they have the newest vote and need no
//! further vote.

use std::cmp::Reverse;
use std::time::Duration;

use super::context::{Context, MIN_HEARTBEAT_PERIOD, Role};
use super::effect::Destination;
use super::emitter::Emitter;
use super::proposer::Proposer;
use crate::types::{Decree, Instant, MemberId, MemberMap, RareBranch};
use crate::wire::{Heartbeat, HeartbeatResponse, Named};

/// How long the primary waits for a next vote before it announces a commit in a separate `Chosen` message.
/// Under load, the next vote carries that information.
const CHOSEN_DELAY: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
struct Subscriber {
    heard_at: Instant,
    /// The decree of this member's newest vote, or 0 if the member needs the primary to propose another vote.
    durable_decree: Decree,
    /// The last decree announced to this subscriber in a `Chosen` message.
    announced: Decree,
    /// The decree of the newest vote that contains requests that this member forwarded.
    forwarded_decree: Decree,
    /// Until when the primary may rely on the read lease that this member has granted.
    lease_until: Instant,
    /// The newest heartbeat that this member has answered, and the quickest of its answers.
    answered: Option<(Instant, Duration)>,
}

/// The primary's state for the members that subscribe to its heartbeats, during one term.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    subscribers: MemberMap<Subscriber>,
    /// The timestamp of the last heartbeat.
    last_sent_at: Instant,
    /// When the next heartbeat is due.
    next_at: Instant,
    /// The highest decree whose commit was announced, in a vote or a `Chosen` message, to all members that
    /// subscribe to heartbeats.
    announced_to_all: Decree,
    /// When to announce the decrees that were committed after `announced_to_all`.
    announce_at: Option<Instant>,
    /// The time of the last heartbeat at which the set was idle, which means that no member needed another
    /// vote.
    idle_at: Option<Instant>,
    /// The member whose turn it is to save a checkpoint.
    save_turn: Option<MemberId>,
}

impl Heartbeats {
    /// Records that the decrees up to `passed` were announced as chosen in a newly proposed vote.
    pub(super) const fn on_proposal(&mut self, passed: Decree) {
        self.announced_to_all = passed;
        self.announce_at = None;
    }

    pub(super) const fn last_sent(&self) -> Instant {
        self.last_sent_at
    }

    pub(super) const fn idle_at(&self) -> Option<Instant> {
        self.idle_at
    }

    pub(super) fn subscribers(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.subscribers.keys().copied()
    }

    pub(super) fn has_subscribers(&self) -> bool {
        !self.subscribers.is_empty()
    }

    /// Returns true if every peer has recently reported that it holds the newest vote and needs no further
    /// vote.
    pub(super) fn all_hold_newest(&self, cx: &Context) -> bool {
        let is_idle = |member| {
            self.subscribers.get(member).is_some_and(|subscriber| {
                subscriber.durable_decree == cx.accepted.decree()
                    && cx.now.since(subscriber.heard_at) < cx.election_delay
            })
        };
        cx.peers.keys().all(is_idle)
    }

    pub(super) fn on_subscribe(&mut self, cx: &Context, member: MemberId) {
        // Heartbeats travel in the primary cookie, which version 1 lacks.
        if cx.role == Role::Primary && cx.version.has_primary_cookie() {
            self.subscribers.get_or_insert(member, Subscriber::default()).heard_at = cx.now;
            self.next_at = cx.now;
        }
    }

    /// Handles a member's reply to a heartbeat. Returns false if the member is not a subscriber.
    pub(super) fn on_response(
        &mut self,
        cx: &Context,
        member: MemberId,
        response: &HeartbeatResponse,
        lease_until: Instant,
    ) -> bool {
        let Some(subscriber) = self.subscribers.get_mut(&member) else { return false };
        subscriber.heard_at = cx.now;
        let (newest, quickest) = subscriber.answered.unwrap_or((response.at, Duration::MAX));
        subscriber.answered = Some((newest.max(response.at), quickest.min(cx.now.since(response.at))));
        subscriber.durable_decree = response.durable_decree;
        subscriber.lease_until = subscriber.lease_until.max(lease_until);
        // If the members' settings differ, the shortest heartbeat period applies.
        if let Some(period) = response.period {
            self.repeat_within(period.max(MIN_HEARTBEAT_PERIOD));
        }
        if !response.wants_to_save {
            if self.save_turn == Some(member) {
                self.save_turn = None;
            }
        } else if self.save_turn.is_none() {
            self.save_turn = Some(member);
            self.next_at = cx.now;
        }
        true
    }

    /// The quickest answer of `member` to a heartbeat, or zero.
    pub(super) fn round_trip_to(&self, member: MemberId) -> Duration {
        let answered = self.subscribers.get(&member).and_then(|subscriber| subscriber.answered);
        answered.map_or(Duration::ZERO, |(_, round_trip)| round_trip)
    }

    /// The newest heartbeat that a majority has received, and the round trip to the last member of it.
    pub(super) fn answered_by_majority(&self, cx: &Context) -> Option<(Instant, Duration)> {
        let voters = self.subscribers.iter().filter(|(member, _)| cx.is_voter(**member));
        let mut answers: Vec<_> = voters.filter_map(|(_, subscriber)| subscriber.answered).collect();
        answers.sort_unstable_by_key(|(sent_at, round_trip)| (Reverse(*sent_at), *round_trip));
        answers.get(cx.others_needed().checked_sub(1)?).copied()
    }

    /// Records that the vote for `decree` contains requests forwarded by `member`.
    pub(super) fn note_forwarded(&mut self, member: MemberId, decree: Decree) {
        if let Some(subscriber) = self.subscribers.get_mut(&member) {
            subscriber.forwarded_decree = decree;
        }
    }

    /// Returns the expiry time of the lease that each voting member has granted in its heartbeat replies.
    pub(super) fn lease_ends(&self, cx: &Context) -> impl Iterator<Item = Instant> {
        self.subscribers
            .iter()
            .filter(|(member, _)| cx.is_voter(**member))
            .map(|(_, subscriber)| subscriber.lease_until)
    }

    pub(super) fn forget_leases(&mut self) {
        for (_, subscriber) in self.subscribers.iter_mut() {
            subscriber.lease_until = Instant(0);
        }
    }

    /// Makes the next heartbeat due at once, because the primary has new information for the members that
    /// receive heartbeats.
    pub(super) const fn make_due_now(&mut self, cx: &Context) {
        self.next_at = cx.now;
    }

    /// Makes the next heartbeat due no later than `period` after the last one.
    pub(super) fn repeat_within(&mut self, period: Duration) {
        self.next_at = self.next_at.min(self.last_sent_at + period);
    }

    pub(super) fn due_at(&self, proposer: &Proposer) -> Option<Instant> {
        if proposer.should_signal_liveness() { Some(self.next_at) } else { None }
    }

    pub(super) fn deadline(&self, cx: &Context, proposer: &Proposer) -> Option<Instant> {
        if cx.role != Role::Primary || !self.has_subscribers() {
            return None;
        }
        [self.due_at(proposer), self.announce_at].into_iter().flatten().min()
    }

    /// Sends a heartbeat to each subscriber that has replied recently. `is_idle` is true if no member needs
    /// another vote.
    pub(super) fn broadcast(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        proposer: &Proposer,
        is_idle: bool,
        asks_for_lease: bool,
    ) {
        let now = cx.now;
        let window = cx.activity_window();
        self.subscribers.retain(|_, subscriber| now.since(subscriber.heard_at) < window);
        if self.save_turn.is_some_and(|holder| !self.subscribers.contains_key(&holder)) {
            self.save_turn = None;
        }
        // The timestamp identifies the heartbeat, so it must rise even if the clock has not.
        self.last_sent_at = now.max(Instant(self.last_sent_at.0 + 1));
        self.next_at = now + cx.heartbeat_period();
        if is_idle {
            RareBranch::Rested.reached();
            self.idle_at = Some(now);
        }
        let heartbeat = Heartbeat {
            at: self.last_sent_at,
            accepted: cx.accepted.decree(),
            chosen: if proposer.is_established(cx) { cx.passed } else { Decree::ZERO },
            fence: proposer.fence(cx).unwrap_or_default(),
            asks_for_lease,
            may_save: false,
        };
        for member in self.subscribers.keys().copied() {
            let heartbeat = Heartbeat { may_save: self.save_turn == Some(member), ..heartbeat };
            out.send(cx, Destination::Peer(member), Named::Heartbeat(cx.term_header(), heartbeat));
        }
    }

    /// Announces the chosen decrees to the members that subscribe to heartbeats. A member that waits for its
    /// forwarded requests is told at once, and the others are told after `CHOSEN_DELAY`.
    pub(super) fn announce_chosen(&mut self, cx: &Context, out: &mut Emitter, proposer: &Proposer) {
        let passed = cx.passed;
        if passed <= self.announced_to_all {
            return;
        }
        let announce_at = *self.announce_at.get_or_insert(cx.now + CHOSEN_DELAY);
        // The commit of the fence is announced at once, because it settles the requests that members have
        // forwarded to an earlier primary.
        let is_due_for_all = cx.now >= announce_at || Some(passed) == proposer.fence(cx);

        for (member, subscriber) in self.subscribers.iter_mut() {
            let awaits_commit = subscriber.forwarded_decree > subscriber.announced.max(self.announced_to_all);
            if subscriber.announced < passed && (is_due_for_all || awaits_commit) {
                subscriber.announced = passed;
                out.send(cx, Destination::Peer(*member), Named::Chosen(cx.term_header(), passed));
            }
        }
        if is_due_for_all {
            self.announced_to_all = passed;
            self.announce_at = None;
        }
    }
}
