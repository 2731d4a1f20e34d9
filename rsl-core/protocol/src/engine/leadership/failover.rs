//! The timing of elections with fast fail-over. A closed connection counts as evidence that the primary has
//! failed. The steps of an election are retried within milliseconds. A member starts an election only if a
//! majority has also lost contact with the primary (pre-vote). With `fast_failover` off, the legacy library's
//! timing applies.

use std::mem;
use std::time::Duration;

use super::timer::Reason;
use super::{Leadership, LivePrimary};
use crate::engine::acceptor::Acceptor;
use crate::engine::context::{Context, Role};
use crate::engine::learner::Learner;
use crate::engine::proposer::Proposer;
use crate::engine::subscription::Subscription;
use crate::types::{Ballot, MemberId, RareBranch};

/// The pause before a step of an election is first repeated. Each further pause is 1.5 times as long.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

impl Leadership {
    /// The pause before a step of an election is retried. It is at most `max_pause`.
    pub(super) fn next_pause(&mut self, cx: &Context, max_pause: Duration) -> Duration {
        if !cx.settings.fast_failover {
            return max_pause;
        }
        self.retry_pause = (self.retry_pause * 3 / 2).max(FIRST_PAUSE).min(max_pause);
        self.retry_pause
    }

    /// Resets the election timer when a heartbeat arrives from the primary.
    pub(in crate::engine) fn heard_primary(&mut self, cx: &Context, subscription: &Subscription) {
        self.set_timer(cx, subscription, Reason::Heartbeat);
        self.live_primary = None;
        self.deferral = None;
        if cx.role == Role::Secondary {
            self.retry_pause = Duration::ZERO;
        }
    }

    /// Treats an incoming vote as a sign that the primary is alive, because a replica gets no heartbeats
    /// while it catches up. The primary then counts as alive for one `heartbeat_interval`, since votes may be
    /// that far apart.
    pub(in crate::engine) fn heard_vote(&mut self, cx: &Context, ballot: Ballot) {
        if cx.settings.fast_failover && cx.role == Role::Initializing && ballot >= cx.promised {
            let next_vote_due_at = cx.now + cx.settings.heartbeat_interval;
            self.live_primary = Some(LivePrimary { member: ballot.member, next_vote_due_at });
        }
    }

    /// How long ago this replica last heard from a primary that may still be alive.
    pub(in crate::engine) fn primary_heard_ago(
        &self,
        cx: &Context,
        acceptor: &Acceptor,
        proposer: &Proposer,
        subscription: &Subscription,
    ) -> Duration {
        // A working primary reports itself as alive, so that it supports no pre-vote.
        if cx.settings.fast_failover && cx.role == Role::Primary && proposer.should_signal_liveness() {
            return Duration::ZERO;
        }

        // Take the latest of all signs of life. `None` is earlier than any time.
        let mut heard_at = self.live_primary.map(|primary| primary.next_vote_due_at);
        let heartbeat_at = subscription.last_heartbeat(cx).map(|(_, received_at)| received_at);
        let primary_has_disconnected = heartbeat_at.is_some() && subscription.is_closed();
        if !primary_has_disconnected {
            heard_at = heard_at.max(heartbeat_at).max(acceptor.received_at());
            // A long message in transit also counts as contact with a primary. Until a new primary sends its
            // first heartbeat, a long promise or vote is the only sign that this primary exists.
            if cx.settings.fast_failover || heartbeat_at.is_some() {
                heard_at = heard_at.max(Some(self.traffic.heard_at()));
            }
        }
        cx.now.since(heard_at.unwrap_or_default())
    }

    pub(in crate::engine) fn note_closed(&mut self, member: MemberId) {
        self.closed.insert(member);
    }

    /// Handles the connections that have closed since the last call of the engine.
    pub(in crate::engine) fn on_closed_connections(&mut self, cx: &Context, subscription: &mut Subscription) {
        if self.closed.is_empty() {
            return;
        }
        let closed = mem::take(&mut self.closed);
        self.live_primary.take_if(|primary| closed.contains(&primary.member));

        let has_lost_primary =
            closed.contains(&cx.promised.member) && subscription.last_heartbeat(cx).is_some();
        if has_lost_primary && cx.settings.fast_failover {
            RareBranch::PrimaryClosed.reached();
            subscription.on_primary_closed();
            self.set_timer(cx, subscription, Reason::PrimaryClosed);
        }
    }

    /// Sets the timer for the first election in a new configuration. The previous `primary` gets the shortest
    /// timeout if it is still a voter.
    pub(in crate::engine) fn hasten_first_election(
        &mut self,
        cx: &Context,
        subscription: &Subscription,
        primary: MemberId,
    ) {
        if !cx.settings.fast_failover {
            return;
        }
        self.set_timer(cx, subscription, Reason::NewConfiguration { primary });
        self.retry_pause = Duration::ZERO;
    }

    /// Returns true if the pre-vote fails, because too few voters have lost contact with the primary. The
    /// round of status queries before an election serves as the pre-vote.
    pub(in crate::engine) fn pre_vote_fails(&self, cx: &Context, learner: &Learner) -> bool {
        if !cx.settings.fast_failover || self.is_forced {
            return false;
        }
        let without_primary = learner.members_without_primary(cx.election_delay / 2);
        without_primary.filter(|member| cx.is_voter(*member)).count() < cx.others_needed()
    }
}
