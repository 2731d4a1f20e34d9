//! The procedures of a primary: propose a vote, act when a majority has accepted it, and send heartbeats.

use std::cmp::Reverse;

use super::context::{Role, is_due};
use super::core::Engine;
use super::effect::{AbortReason, Apply, Destination, Effect, StopReason};
use super::handover::{Cause, REPORT_INTERVAL};
use super::leadership::Reason;
use super::lease::majority_lease;
use super::pace::Throttle;
use super::proposer::{BatchInVote, NextVote, Outstanding, Proposal, abort_calls};
use super::report::Report;
use super::settings::CreditFor;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{Header, HeartbeatResponse, Named, Placement, Vote};

impl Engine {
    /// Updates whether this primary is stalled. Progress means that pending votes are committed and applied,
    /// or that a long message is being transmitted. Replies from members alone do not count as progress.
    pub(super) fn watch_progress(&mut self) {
        if self.cx.role != Role::Primary || self.cx.stopped {
            return;
        }
        let votes_stall = is_due(self.votes_stall_at(), self.cx.now);
        let is_subscriber = |member| self.heartbeats.subscribers().any(|subscriber| subscriber == member);
        let execution_stalls = self.pace.is_stuck_behind_member(&self.cx, is_subscriber);
        let is_stalled = votes_stall || execution_stalls;
        if is_stalled {
            self.leadership.yield_to_others(&self.cx);
        }
        if is_stalled && !self.proposer.is_stalled() {
            let waited = self.cx.majority_timeout();
            if votes_stall {
                RareBranch::VotesStalled.reached();
                self.out.report(Report::VotesStall(waited));
            } else {
                RareBranch::ExecutionStalled.reached();
                let is_saving = self.checkpoints.stops_execution();
                self.out.report(if is_saving {
                    Report::SaveStalls(waited)
                } else {
                    Report::ExecutionStalls(waited)
                });
            }
        }
        self.proposer.set_stalled(is_stalled);
    }

    fn votes_stall_at(&self) -> Option<Instant> {
        self.proposer.stuck_since(&self.cx).map(|since| since + self.cx.majority_timeout())
    }

    /// When a primary checks its progress again. A stalled primary polls, because the engine is not called
    /// when the execution resumes.
    pub(super) fn progress_check_at(&self) -> Option<Instant> {
        if self.proposer.is_stalled() {
            Some(self.cx.now + self.cx.heartbeat_period())
        } else {
            self.votes_stall_at()
        }
    }

    /// Whether queued votes wait until a secondary has applied more.
    pub(super) fn is_throttled(&self) -> bool {
        // Never throttle a draining primary (one that takes no more requests). It sends no heartbeats, so it
        // would not get the members' progress reports that end the throttling.
        let must_wait =
            self.pace.holds_requests() || self.handover.throttle().is_some_and(Throttle::holds_requests);
        must_wait && !self.proposer.is_draining()
    }

    /// Returns true if a vote is queued and may be proposed as soon as the limit on votes in flight allows.
    pub(super) fn may_propose_queued(&self) -> bool {
        let must_wait =
            self.is_throttled() || self.handover.holds_requests() || self.proposer.awaits_identity();
        self.proposer.has_queued_votes() && !must_wait
    }

    /// On a primary, proposes the next vote if there is room for another vote in flight [PROTO-102]. On a
    /// replica that has lost leadership, notifies the application of the loss [PROTO-127].
    pub(super) fn propose_or_demote(&mut self) {
        if self.cx.stopped {
            return;
        }
        if self.cx.role != Role::Primary {
            self.leadership.reset_quorum_check();
            if !self.leadership.remains_primary(&self.cx, &self.proposer) {
                self.proposer.demote(&self.cx, &mut self.out);
            }
            return;
        }
        if !self.proposer.has_room(&self.cx) || !self.proposer.is_primary() || self.has_log_backlog() {
            return;
        }

        let takes_queued = self.may_propose_queued();
        if !takes_queued && !is_due(self.empty_vote_at(), self.cx.now) {
            return;
        }
        let Some(NextVote { vote, proposal, forwarded_batches }) =
            self.proposer.next_vote(&self.cx, &mut self.out, &self.window, takes_queued)
        else {
            return;
        };

        if takes_queued {
            self.pace.charge_for_vote();
        }
        if takes_queued && self.cx.settings.credit != CreditFor::Nothing {
            self.admitter.gate.on_proposed(&self.cx, &vote, self.proposer.has_queued_votes());
        }
        self.handover.charge(vote.decree(), takes_queued);
        self.announce_placements(vote.decree(), forwarded_batches);
        if vote.relinquish() {
            self.end_forwarding();
            self.name_successor();
        }
        self.propose(vote, proposal);
    }

    /// Chooses the voting member that can take over soonest, and announces it as this primary's successor.
    /// The announcement is sent before the vote with which this primary steps down [V7-57].
    fn name_successor(&mut self) {
        let cx = &self.cx;
        let pace = &self.pace;
        let has_acknowledged = |member| {
            cx.peers.get(&member).and_then(|peer| peer.vote).is_some_and(|vote| vote.decree >= cx.passed)
        };
        let candidates = cx.full_voters().filter(|member| cx.has_recent_ack(*member));
        // Prefer a member that has applied nearly everything, then the highest rank, then one that has stored
        // everything, and then the lowest id.
        let best = candidates.max_by_key(|member| {
            (pace.is_near(*member), cx.rank_of(*member), has_acknowledged(*member), Reverse(*member))
        });
        // A single other voter has no rival, so it needs no announcement.
        if cx.voting_peers > 1
            && let Some(member) = best
        {
            self.out.send(cx, Destination::AllPeers, Named::Successor(cx.term_header(), member));
        }
    }

    /// Tells each member the positions of its forwarded batches within `decree`. Called before the vote is
    /// sent.
    fn announce_placements(&mut self, decree: Decree, mut forwarded_batches: Vec<BatchInVote>) {
        forwarded_batches.sort_by_key(|batch| batch.member);
        for member_batches in forwarded_batches.chunk_by(|a, b| a.member == b.member) {
            let member = member_batches[0].member;
            self.heartbeats.note_forwarded(member, decree);
            let batches = member_batches.iter().map(|batch| (batch.id, batch.first_index)).collect();
            let placement = Placement { decree, batches };
            if member != self.cx.settings.member {
                self.proposer.note_placement(&self.cx, member, placement.clone());
            }
            let receipt = Named::ForwardPlaced(self.cx.term_header(), placement);
            self.forwarder.send_receipt(&self.cx, &mut self.out, member, receipt);
        }
    }

    /// Tells each member which forwarded batches this primary will never propose, so that the member can
    /// retry them with the next primary. The log does not show whether a member's batch was proposed, because
    /// another caller may have submitted an identical request.
    fn end_forwarding(&mut self) {
        for member in self.heartbeats.subscribers().chain([self.cx.settings.member]) {
            let ended = Named::ForwardsEnded(self.cx.term_header(), self.proposer.last_proposed(member));
            self.forwarder.send_receipt(&self.cx, &mut self.out, member, ended);
        }
    }

    /// PROPOSE: sends a vote to the other members (phase 2a) and logs it. Only one vote is outstanding at a
    /// time, unless the set uses pipelining [PROTO-65] [V7-11].
    pub(super) fn propose(&mut self, vote: Vote, proposal: Proposal) {
        self.proposer.begin_proposal(&self.cx, &vote);
        self.heartbeats.on_proposal(self.cx.passed);
        self.handover.on_proposal();
        if vote.relinquish() {
            self.give_up_lease();
        }
        self.leadership.start_quorum_check(&self.cx);
        // Send the vote in parallel with the local log write [DEC-11]. The promise for the vote's ballot has
        // been durable since the election [PROTO-7].
        let has_peers = !self.cx.peers.is_empty();
        let is_sole_voter = self.cx.decides_alone();
        if has_peers && !is_sole_voter {
            self.out.send(&self.cx, Destination::AllPeers, Named::Vote(vote.clone()));
        }
        if vote.is_linked() {
            self.window.prepare_to_accept(&self.cx, vote.position());
        }
        let seq = self.log_vote(vote.clone(), Some(self.cx.now));
        // If this replica is the only voting member, it sends a vote only once the vote is durable locally.
        // Otherwise a non-voting member could be ahead after a crash, and this replica would have to wait for
        // that member [V7-46].
        if has_peers && is_sole_voter {
            self.out.send_after(Destination::AllPeers, Named::Vote(vote.clone()), self.cx.log.last_pending());
        }
        self.proposer.await_majority(&self.cx, vote, proposal, seq);
    }

    /// Handles the acknowledgement of a vote (phase 2b) [PROTO-103].
    pub(super) fn on_vote_accepted(&mut self, header: &Header) {
        if self.cx.role != Role::Primary {
            return;
        }
        self.cx.note_peer_vote(header.member, header.decree, header.payload);
        if self.cx.is_voter(header.member) && self.proposer.count_acknowledgement(header) {
            self.check_majority();
        }
    }

    /// Handles a `VoteLearned` message, with which a non-voting member acknowledges a vote. The message is
    /// ignored if it comes from a voting member, which sends it only while that member has no copy of the
    /// application's state.
    pub(super) fn on_vote_learned(&mut self, header: &Header) {
        if self.cx.role == Role::Primary && !self.cx.is_voter(header.member) {
            self.cx.note_peer_vote(header.member, header.decree, header.payload);
        }
    }

    /// Commits each vote in flight that a majority has stored durably. This replica counts towards the
    /// majority once its own log write is durable [PROTO-27]. The other members can also form a majority on
    /// their own, so a slow local disk delays nobody.
    pub(super) fn check_majority(&mut self) {
        while self.cx.role == Role::Primary
            && !self.cx.stopped
            && let Some(chosen) = self.proposer.take_chosen(&self.cx, &self.checkpoints, &self.subscription)
        {
            self.on_chosen(chosen);
        }
    }

    /// Acts on a vote that a majority has accepted: switches to the new members, stops a primary that has
    /// given up its leadership, or hands the vote to the application.
    fn on_chosen(&mut self, chosen: Outstanding) {
        assert!(
            self.window
                .vote_at(&self.cx, chosen.vote.decree())
                .is_some_and(|vote| vote.position() == chosen.vote.position()),
            "a primary has accepted its own proposal"
        );
        if !self.proposer.is_established(&self.cx) {
            self.heartbeats.make_due_now(&self.cx);
            self.handover.on_established(&self.cx);
        }
        self.proposer.note_majority(&self.cx);
        self.claims.refute_objections(&self.cx, &mut self.out, chosen.proposed_at);
        let took = self.cx.now.since(chosen.proposed_at);
        self.admitter.gate.on_committed(&self.cx, chosen.vote.decree(), took);
        self.out.push(Effect::Voted { decree: chosen.vote.decree(), took });
        if chosen.vote.reconfiguration().is_some() {
            self.decide(&chosen.vote, chosen.proposal);
        } else if chosen.vote.relinquish() && !self.cx.settings.steps_down_in_place {
            abort_calls(&mut self.out, chosen.proposal, AbortReason::ShuttingDown);
            self.shut_down(StopReason::Relinquished);
        } else {
            let is_new_primary = !self.proposer.is_primary();
            self.proposer.promote(&mut self.out);
            // An earlier primary's votes are chosen together with this primary's first vote [V7-14].
            self.pass_before(chosen.vote.decree());
            self.window.remove_chosen(chosen.vote.decree());
            self.pass(chosen.vote, chosen.proposal.tokens, chosen.proposal.change);
            if is_new_primary {
                self.out.apply(Apply::PrimaryRecovered);
            }
            if self.proposer.is_relinquishing() {
                // With `steps_down_in_place`, the replica continues as a secondary.
                self.leadership.set_timer(&self.cx, &self.subscription, Reason::Relinquished);
                self.become_secondary();
                self.proposer.demote(&self.cx, &mut self.out);
            } else if self.cx.settings.is_witness {
                // The vote that ends this term is a new entry, from which every full member can catch up.
                RareBranch::WitnessLed.reached();
                self.proposer.on_relinquish(&self.cx, &mut self.out);
            }
        }
    }

    /// When an idle primary has to propose an empty vote, so that the other members know that it is
    /// alive [PROTO-110] [PROTO-112].
    pub(super) fn empty_vote_at(&self) -> Option<Instant> {
        let idle_since = self.proposer.idle_since()?;
        if self.must_reach_fence() || self.handover.needs_vote() || self.admission.needs_vote(&self.cx) {
            return Some(self.cx.now);
        }
        if self.can_skip_empty_vote() {
            return None;
        }
        let handover_delay = self.handover.empty_vote_delay(&self.cx);
        Some(idle_since + self.cx.settings.heartbeat_interval + handover_delay)
    }

    /// Returns true if the primary must propose more votes to reach the fence, the highest decree at which an
    /// earlier primary's proposal can be committed. This is needed only if a member may be waiting for the
    /// outcome of forwarded requests.
    fn must_reach_fence(&self) -> bool {
        let fence_may_be_awaited = self.heartbeats.has_subscribers() || self.forwarder.has_writes();
        fence_may_be_awaited
            && self.proposer.fence(&self.cx).is_some_and(|fence| self.cx.accepted.decree() < fence)
    }

    /// Returns true if an idle primary can skip the periodic empty vote.
    fn can_skip_empty_vote(&self) -> bool {
        if !self.cx.settings.fast_failover || !self.proposer.is_established(&self.cx) {
            return false;
        }
        // A vote with requests must always be followed by another vote, because when the state is restored
        // from the log, that next vote is the only proof that the requests were committed.
        if self.cx.accepted.decree() == Decree::ZERO || self.cx.accepted.request_count() > 0 {
            return false;
        }
        let next_vote_starts_pipelining = !self.is_pipelining() && self.window.next_link(&self.cx).is_some();
        if next_vote_starts_pipelining || self.checkpoints.needs_vote(&self.cx, &self.subscription) {
            return false;
        }
        self.heartbeats.all_hold_newest(&self.cx)
    }

    /// Whether this primary is idle and has no peers. Such a primary sends no heartbeats, so
    /// `Heartbeats::idle_at` is never set.
    pub(super) fn is_idle_alone(&self) -> bool {
        self.cx.peers.is_empty() && !self.proposer.has_votes_in_flight() && self.can_skip_empty_vote()
    }

    pub(super) fn run_heartbeats(&mut self) {
        if self.cx.stopped || self.cx.role != Role::Primary || !self.heartbeats.has_subscribers() {
            return;
        }
        if is_due(self.heartbeats.due_at(&self.proposer), self.cx.now) {
            self.send_heartbeats();
        }
        if self.proposer.is_established(&self.cx) {
            self.heartbeats.announce_chosen(&self.cx, &mut self.out, &self.proposer);
        }
    }

    fn send_heartbeats(&mut self) {
        let is_idle = self.can_skip_empty_vote();
        let asks_for_lease = self.asks_for_lease();
        self.heartbeats.broadcast(&self.cx, &mut self.out, &self.proposer, is_idle, asks_for_lease);
        if self.handover.is_catching_up() {
            self.heartbeats.repeat_within(REPORT_INTERVAL);
        }
        self.review_pace();
    }

    /// Slows the writes if all secondaries are far behind in applying them, and hands over if this primary
    /// is.
    fn review_pace(&mut self) {
        let was_throttling = self.pace.is_throttling();
        // If no secondary subscribes to heartbeats, stop slowing the writes now, because no later heartbeat
        // would end the slowdown.
        if self.heartbeats.has_subscribers() {
            self.pace.review(&self.cx)
        } else {
            self.pace.stop_throttling()
        }
        if let Some(member) = self.pace.better_primary(&self.cx) {
            RareBranch::BacklogHandedOver.reached();
            tracing::warn!(%member, "the application on this primary falls behind: it hands over (see docs/RECOVERY.md#the-application-is-slow-or-hangs)");
            self.handover.name_successor(member, Cause::Automatic);
        }
        self.limit_batches();
        if !was_throttling && self.pace.is_throttling() {
            self.out.report(Report::NoSuccessorNear);
        }
    }

    pub(super) fn limit_batches(&mut self) {
        self.proposer.set_throttled(self.pace.is_throttling() || self.slows_for_successor());
    }

    pub(super) fn on_heartbeat_response(&mut self, member: MemberId, response: &HeartbeatResponse) {
        let lease_until = self.lease.expiry_of(&self.cx, &self.heartbeats, response);
        if !self.heartbeats.on_response(&self.cx, member, response, lease_until) {
            return;
        }
        // A member that needs another vote reports 0.
        if response.durable_decree > Decree::ZERO {
            self.cx.note_peer_vote(member, response.durable_decree, response.payload);
        }
        self.pace.on_report(&self.cx, member, response.executed);
        self.note_progress(member, response);
        self.leadership.note_response(&self.cx, member);

        if let Some(cause) = self.handover.on_report(&self.cx, member, response)
            && self.handover.may_begin(&self.cx, &self.proposer, member)
        {
            self.hold_for(member, cause, self.cx.now.since(response.at));
        }
    }

    fn asks_for_lease(&self) -> bool {
        self.cx.settings.read_lease.is_some()
            && !self.proposer.is_relinquishing()
            && !self.handover.holds_requests()
    }

    /// Releases the secondaries from their leases, so that they can elect a successor. `asks_for_lease` must
    /// already be false.
    pub(super) fn give_up_lease(&mut self) {
        if self.cx.settings.read_lease.is_some() {
            self.heartbeats.forget_leases();
            self.send_heartbeats();
            self.lease.void_until(self.heartbeats.last_sent());
        }
    }

    /// Returns the expiry of this primary's lease, or `None` if it holds no lease. Until then, no other
    /// primary can commit a vote.
    pub(super) fn lease_until(&self) -> Option<Instant> {
        let length = self.cx.settings.read_lease?;
        if !self.asks_for_lease() || !self.proposer.is_established(&self.cx) || self.cx.stopped {
            return None;
        }
        majority_lease(&self.cx, &self.heartbeats, length)
    }
}
