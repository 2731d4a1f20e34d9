//! The proposer, which tracks a primary's queued votes, its votes in flight and their acknowledgements. It
//! also tracks the application's calls that wait for those votes.

mod admission;
mod forwarded;
mod held;
mod proposal;
mod queue;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use self::forwarded::ReceivedBatches;
use self::held::Held;
use self::queue::{Queue, QueuedVote, envelope_len};
use super::checkpointing::Checkpointing;
use super::claims::Claims;
use super::context::{Context, RESEND_INTERVAL, Role, SHORT_VOTE, is_due};
use super::effect::{AbortReason, AppendSeq, Apply, ChangeToken};
use super::emitter::Emitter;
use super::input::Request;
use super::leadership::Tenure;
use super::report::Report;
use super::subscription::Subscription;
use super::window::LogWindow;
use crate::types::{Ballot, Decree, Instant, MemberId, MemberMap, MemberSet, Position};
use crate::wire::{EncodeError, Header, Named, Placement, PrimaryCookie, Vote, VoteContent};

pub(super) use forwarded::BatchInVote;
pub use held::MAX_DRAIN;
pub(super) use held::{OwnRequest, TermEnd};
pub(super) use proposal::{Proposal, abort_calls};

/// A proposed vote that a majority has not accepted yet.
#[derive(Debug)]
pub(super) struct Outstanding {
    pub(super) vote: Vote,
    /// The application's calls that are waiting for this vote to be committed.
    pub(super) proposal: Proposal,
    /// The sequence number of the append operation that writes the vote to the local log.
    seq: AppendSeq,
    pub(super) proposed_at: Instant,
    /// The size of this vote in bytes, plus the `cumulative_len` of the previous vote in flight.
    cumulative_len: u64,
}

impl Outstanding {
    /// Whether the vote ends this configuration or this leadership.
    fn ends_term(&self) -> bool {
        self.vote.reconfiguration().is_some() || self.vote.relinquish()
    }
}

/// A vote that is ready to be proposed.
pub(super) struct NextVote {
    pub(super) vote: Vote,
    pub(super) proposal: Proposal,
    pub(super) forwarded_batches: Vec<BatchInVote>,
}

/// The state of a primary: its queue, its votes in flight and their acknowledgements.
#[derive(Debug, Default)]
pub(super) struct Proposer {
    /// The application knows that this replica is the primary. This flag lags behind `role`: it is set when
    /// the first vote of a new primary is chosen, and cleared after the role is lost [PROTO-128].
    is_primary: bool,
    /// The highest decree in flight that each member has acknowledged. With pipelining, an acknowledgement
    /// also covers all earlier decrees.
    acks: MemberMap<Decree>,
    /// When the primary checks whether to resend its outstanding vote.
    resend_at: Option<Instant>,
    /// The proposed votes that have no majority yet, oldest first. By the rules of versions 1 to 6 there is
    /// one at most.
    outstanding: VecDeque<Outstanding>,
    /// The votes that this primary has not proposed yet.
    queue: Queue,
    /// The requests that wait for credit to enter `queue`.
    pub(super) held: Held,
    /// The forwarded batches that this primary has accepted in this term, so that it queues none twice.
    received_batches: ReceivedBatches,
    /// For each member, the log positions of the newest batches that it has forwarded in this term.
    placements: BTreeMap<MemberId, VecDeque<Placement>>,
    /// This primary has proposed the vote that gives up its leadership. Nothing follows it.
    relinquishing: bool,
    /// The application's data about this primary, which every vote and Prepare carries.
    cookie: PrimaryCookie,
    /// A request with `last_decree` was queued: this primary takes no further request [PROTO-99].
    draining: bool,
    /// This primary makes no progress. It proposes nothing and sends no heartbeats, so that the others may
    /// elect a successor.
    is_stalled: bool,
    /// The time at which the primary started to wait for the set's identity. While this is set, no queued
    /// vote is proposed [V7-26].
    awaits_identity_since: Option<Instant>,
    /// The average size of the recent votes that contained requests.
    average_vote_len: u64,
    /// Whether writes are being throttled. If so, a batch may not grow beyond `average_vote_len`, because
    /// larger batches would defeat the throttling.
    is_throttled: bool,
    /// The value of `average_vote_len` when the throttling began.
    unthrottled_vote_len: u64,
    /// The decree that follows the first vote of this term.
    fence: Decree,
    /// True while execution is paused after this replica has won an election. The application may not start
    /// to execute another decree until the term's first vote is committed [PROTO-129].
    execution_held: bool,
    /// When this primary proposed its last vote.
    proposed_at: Instant,
    /// When this primary's last vote was chosen.
    chosen_at: Option<Instant>,
}

impl Proposer {
    pub(super) fn new(now: Instant) -> Proposer {
        Proposer { proposed_at: now, ..Proposer::default() }
    }

    pub(super) const fn is_primary(&self) -> bool {
        self.is_primary
    }

    pub(super) const fn is_relinquishing(&self) -> bool {
        self.relinquishing
    }

    /// Returns true for a short time after this primary has proposed the vote with which it steps down.
    /// Meanwhile it answers no status queries. The time is limited because another member may have to catch
    /// up from this primary before that vote can be committed.
    pub(super) fn is_about_to_step_down(&self, cx: &Context) -> bool {
        self.relinquishing && cx.now.since(self.proposed_at) < RESEND_INTERVAL
    }

    pub(super) const fn is_draining(&self) -> bool {
        self.draining
    }

    pub(super) const fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Returns true if this primary should still signal that it is alive. A primary that takes no more
    /// requests or makes no progress stays silent, so that the other members elect a successor.
    pub(super) const fn should_signal_liveness(&self) -> bool {
        !self.draining && !self.is_stalled
    }

    pub(super) const fn set_stalled(&mut self, is_stalled: bool) {
        self.is_stalled = is_stalled;
    }

    pub(super) const fn set_awaits_identity(&mut self, cx: &Context, awaits: bool) {
        self.awaits_identity_since = if awaits { Some(cx.now) } else { None };
    }

    pub(super) const fn awaits_identity(&self) -> bool {
        self.awaits_identity_since.is_some()
    }

    pub(super) const fn set_throttled(&mut self, is_throttled: bool) {
        if !self.is_throttled {
            self.unthrottled_vote_len = self.average_vote_len;
        }
        self.is_throttled = is_throttled;
    }

    /// Returns since when this primary has been waiting without progress, or `None` if it waits for nothing.
    /// After `majority_timeout`, it counts as stalled and lets the others elect a successor. The only voter
    /// of a set has no successor, so it always gets `None`.
    ///
    /// There are two waits, and the first takes precedence:
    ///
    /// 1. Queued votes wait until the set's identity is on disk. A hung disk never completes that write.
    /// 2. The oldest vote in flight waits for a majority. This wait starts again whenever an earlier vote is
    ///    committed or a part of a large message is transmitted, so that a slow link is not a stall.
    pub(super) fn stuck_since(&self, cx: &Context) -> Option<Instant> {
        if cx.decides_alone() {
            return None;
        }
        if self.has_queued_votes() && self.awaits_identity() {
            return self.awaits_identity_since;
        }
        let proposed_at = self.oldest_proposed_at()?;
        let last_progress_at = self.chosen_at.max(self.transmission_progress_at(cx));
        Some(proposed_at).max(last_progress_at)
    }

    /// Returns the last time at which the transmission of a large message made progress. It considers only
    /// voting members that have not acknowledged the oldest vote in flight, because traffic with other
    /// members may be just forwarded requests.
    fn transmission_progress_at(&self, cx: &Context) -> Option<Instant> {
        let decree = self.outstanding.front()?.vote.decree();
        let awaited_peers = cx
            .peers
            .iter()
            .filter(|(member, peer)| peer.is_voting && !self.has_acknowledged(**member, decree));
        awaited_peers.filter_map(|(_, peer)| peer.long_message_progress_at).max()
    }

    /// Returns the size limit for batching requests into one vote.
    fn batch_limit(&self, cx: &Context) -> u64 {
        let limits = &cx.settings.limits;
        let for_witness = if cx.has_witness { limits.batched_bytes_for_witness } else { u64::MAX };
        let longest = limits.batched_bytes.min(for_witness).min(cx.vote_limit);
        if self.is_throttled { longest.min(self.average_vote_len) } else { longest }
    }

    pub(super) const fn cookie(&self) -> &PrimaryCookie {
        &self.cookie
    }

    pub(super) const fn last_chosen_at(&self) -> Option<Instant> {
        self.chosen_at
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.resend_at
    }

    /// Returns true if this replica is primary, has notified the application of that, and is not stepping
    /// down.
    pub(super) fn leads(&self, cx: &Context) -> bool {
        cx.role == Role::Primary && self.is_primary && !self.relinquishing
    }

    /// Whether this replica is primary, and one of its votes is chosen.
    pub(super) fn is_established(&self, cx: &Context) -> bool {
        cx.role == Role::Primary && self.chosen_at.is_some()
    }

    /// Returns this term's fence: the highest decree at which an earlier primary's proposal can still be
    /// committed. The fence is known once a majority has accepted this primary's first vote. From then on, no
    /// proposal of an earlier primary can be committed more than one decree after that first vote.
    pub(super) fn fence(&self, cx: &Context) -> Option<Decree> {
        self.is_established(cx).then_some(self.fence)
    }

    /// Returns the time of the last proposal if this primary is idle, which means that it accepts requests
    /// and has no vote in flight.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let is_idle = self.refusal().is_none() && self.outstanding.is_empty() && !self.is_stalled;
        if is_idle { Some(self.proposed_at) } else { None }
    }

    pub(super) fn has_queued_votes(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn has_votes_in_flight(&self) -> bool {
        !self.outstanding.is_empty()
    }

    /// The votes in flight, oldest first.
    pub(super) fn in_flight(&self) -> impl DoubleEndedIterator<Item = Position> {
        self.outstanding.iter().map(|outstanding| outstanding.vote.position())
    }

    /// When the oldest vote in flight was proposed.
    pub(super) fn oldest_proposed_at(&self) -> Option<Instant> {
        self.outstanding.front().map(|outstanding| outstanding.proposed_at)
    }

    /// Whether this primary may propose another vote now.
    pub(super) fn has_room(&self, cx: &Context) -> bool {
        if self.is_stalled {
            return false;
        }
        let Some(newest) = self.outstanding.back() else { return true };

        // The next vote would be in flight together with others, which needs linked votes. The first vote of
        // a term allows no others, because the application learns that this replica is primary only when that
        // vote is chosen.
        if self.chosen_at.is_none() || !cx.accepted.is_linked() {
            return false;
        }
        if newest.ends_term() || !self.queue.next_may_be_pipelined() {
            return false;
        }
        // Stop proposing if nothing has been committed within `majority_timeout`. Transmitting a large vote
        // counts as progress, so further proposals could hide that the primary is stalled.
        let waiting_since = self.chosen_at.max(self.oldest_proposed_at());
        if waiting_since.is_some_and(|since| cx.now.since(since) >= cx.majority_timeout()) {
            return false;
        }

        let window = cx.settings.window;
        let through_oldest = self.outstanding.front().map_or(0, |oldest| oldest.cumulative_len);
        let bytes_after_oldest = newest.cumulative_len - through_oldest;
        self.outstanding.len() < window.votes && bytes_after_oldest < window.bytes
    }

    pub(super) fn adopt_cookie(&mut self, cookie: PrimaryCookie) {
        self.cookie = cookie;
    }

    /// Drops the state of the previous role, even if the replica enters the same role again.
    pub(super) fn enter_role(&mut self, cx: &Context) {
        self.acks = MemberMap::default();
        self.resend_at = None;
        self.is_stalled = false;
        self.is_throttled = false;
        if cx.role != Role::Primary {
            // Clear the flag, so that a deposed primary behaves like any other replica again [HARD-317].
            self.relinquishing = false;
            self.queue.drop_forwarded();
            self.held.lanes.clear();
        }
    }

    /// Resets the proposer after this replica has won an election. Pauses execution until the term's first
    /// vote is committed [PROTO-129].
    pub(super) fn begin_term(&mut self, cx: &Context, out: &mut Emitter) {
        // The wait for the identity counts towards a stall only from the start of the term.
        if self.awaits_identity() {
            self.awaits_identity_since = Some(cx.now);
        }
        self.outstanding.clear();
        self.chosen_at = None;
        self.received_batches = ReceivedBatches::default();
        self.placements.clear();
        self.held.lanes.clear();
        self.fence = cx.accepted.decree().next();
        if !cx.execution_is_idle() {
            self.execution_held = true;
            out.apply(Apply::Hold(true));
        }
    }

    /// Returns why this replica rejects requests and membership changes, or `None` if it accepts them.
    const fn refusal(&self) -> Option<AbortReason> {
        if !self.is_primary {
            Some(AbortReason::NotPrimary)
        } else if self.draining {
            Some(AbortReason::ShuttingDown)
        } else {
            None
        }
    }

    /// Queues a request, or aborts it if this replica does not accept requests now.
    pub(super) fn on_request(&mut self, cx: &Context, out: &mut Emitter, request: Request) {
        if let Some(reason) = self.refusal() {
            return out.apply(Apply::Abort { token: request.token, reason });
        }
        assert!(!request.payload.is_empty(), "the admission refuses empty requests [HARD-312]");
        self.draining = request.last_decree;
        let envelope = envelope_len(cx.version, &self.cookie);
        self.queue.push(request, envelope, self.batch_limit(cx));
    }

    /// Queues a vote that changes the members [PROTO-101].
    pub(super) fn on_change_configuration(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        members: Arc<MemberSet>,
        token: ChangeToken,
    ) {
        if let Some(reason) = self.refusal() {
            return out.apply(Apply::AbortChange { token, reason });
        }
        assert!(cx.version.has_configuration(), "the admission refuses changes below version 3 [HARD-313]");
        self.queue.push_change(members, token);
    }

    /// Queues a vote with which this primary steps down [PROTO-113]. Does nothing if no other member can take
    /// over [HARD-564], or if the protocol version is below 5 [PROTO-46].
    pub(super) fn on_relinquish(&mut self, cx: &Context, out: &mut Emitter) {
        let has_leadership = cx.role == Role::Primary || self.is_primary;
        if !has_leadership || !cx.version.has_relinquish() {
            return;
        }
        if cx.decides_alone() {
            return out.report(Report::NoSuccessor);
        }
        self.queue.push_relinquish();
    }

    /// Builds a vote that proposes the value of `freshest` again, under this replica's ballot [PROTO-21]. If
    /// `freshest` is an empty vote that nobody has proposed, the result has the current protocol
    /// version [HARD-314].
    pub(super) fn reproposal(
        &self,
        cx: &Context,
        window: &LogWindow,
        freshest: &Vote,
    ) -> Result<Vote, EncodeError> {
        let header = cx.own_header(cx.promised);
        let cookie = self.cookie.clone();
        if freshest.ballot() == Ballot::EMPTY {
            assert!(freshest.is_empty(), "a vote with the empty ballot has no value");
            let content = VoteContent { cookie, ..VoteContent::default() };
            return Vote::with_link(header, &content, window.next_link(cx));
        }
        freshest.repropose(Header { payload: cx.passed.0, ..header }, cookie)
    }

    /// Builds the next vote from the head of the queue, or an empty vote if `takes_queued` is false.
    pub(super) fn next_vote(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        window: &LogWindow,
        takes_queued: bool,
    ) -> Option<NextVote> {
        let next = if takes_queued { self.queue.pop()? } else { QueuedVote::default() };
        let mut header = cx.own_header(cx.promised);
        // The header names the newest accepted decree. Under the same ballot, a new vote takes the next one.
        if cx.accepted.ballot() == cx.promised {
            header.decree = header.decree.next();
        }
        let content = VoteContent {
            cookie: self.cookie.clone(),
            reconfiguration: next.members,
            relinquish: next.relinquish,
            requests: next.requests,
        };
        let link = window.next_link(cx);
        // The payload of a linked vote tells the secondaries the last committed decree.
        if cx.accepted.link().is_some() {
            header.payload = cx.passed.0;
        }
        match Vote::with_link(header, &content, link) {
            Ok(vote) => {
                Some(NextVote { vote, proposal: next.proposal, forwarded_batches: next.forwarded_batches })
            }
            Err(error) => {
                tracing::error!(%error, "a queued vote cannot be encoded; the admission should have refused it");
                abort_calls(out, next.proposal, AbortReason::NotPrimary);
                None
            }
        }
    }

    /// Asserts that `vote` may be proposed, and records the proposal.
    pub(super) fn begin_proposal(&mut self, cx: &Context, vote: &Vote) {
        assert_eq!(cx.role, Role::Primary, "only a primary proposes");
        assert_eq!(cx.promised.member, cx.settings.member, "a primary owns its ballot [PROTO-7]");
        assert_eq!(vote.ballot(), cx.promised, "votes carry the promised ballot");
        assert!(self.outstanding.is_empty() || vote.is_linked(), "one decree in flight [PROTO-5]");
        assert!(!self.relinquishing, "nothing follows a relinquish vote [PROTO-113]");
        self.relinquishing = vote.relinquish();
        self.proposed_at = cx.now;
        if vote.request_count() > 0 {
            let len = vote.encoded().len() as u64;
            // This is a moving average, in which the newest vote has a weight of 1/8.
            self.average_vote_len =
                if self.average_vote_len == 0 { len } else { (self.average_vote_len * 7 + len) / 8 };
        }
    }

    /// Records a vote that has been sent. `seq` is the append that writes the vote to this replica's log.
    pub(super) fn await_majority(&mut self, cx: &Context, vote: Vote, proposal: Proposal, seq: AppendSeq) {
        self.resend_at = if cx.peers.is_empty() { None } else { Some(cx.now + RESEND_INTERVAL) };
        let earlier_len = self.outstanding.back().map_or(0, |last| last.cumulative_len);
        let cumulative_len = earlier_len + vote.encoded().len() as u64;
        self.outstanding.push_back(Outstanding { vote, proposal, seq, proposed_at: cx.now, cumulative_len });
    }

    /// Counts the acknowledgement of a voting member. Returns false if it names no vote in
    /// flight [PROTO-103].
    pub(super) fn count_acknowledgement(&mut self, header: &Header) -> bool {
        let position = header.position();
        let is_in_flight = self.outstanding.iter().any(|outstanding| outstanding.vote.position() == position);
        if is_in_flight {
            let known = self.acks.get_or_insert(header.member, Decree::ZERO);
            *known = position.decree.max(*known);
        }
        is_in_flight
    }

    /// Whether the oldest vote in flight still lacks acknowledgements from other members. If so, completing
    /// the local log write cannot commit the vote.
    pub(super) fn awaits_acknowledgements(&self, cx: &Context) -> bool {
        let oldest = self.outstanding.front();
        oldest.is_some_and(|oldest| self.acknowledgements_of(oldest.vote.decree()) < cx.others_needed())
    }

    fn acknowledgements_of(&self, decree: Decree) -> usize {
        self.acks.values().filter(|acknowledged| **acknowledged >= decree).count()
    }

    /// Removes and returns the oldest vote in flight if a majority has accepted it. The other members can
    /// form that majority alone, with two exceptions in which the vote must also be durable in the local
    /// log: while a checkpoint is due, and if the vote ends the term.
    pub(super) fn take_chosen(
        &mut self,
        cx: &Context,
        checkpoints: &Checkpointing,
        subscription: &Subscription,
    ) -> Option<Outstanding> {
        let acks = self.acknowledgements_of(self.outstanding.front()?.vote.decree());
        if acks < cx.others_needed() {
            return None;
        }
        let others_suffice = acks >= cx.quorum() && !checkpoints.save_is_due(cx, subscription);
        self.outstanding.pop_front_if(|oldest| {
            let is_durable_here = cx.log.is_durable(oldest.seq);
            is_durable_here || (others_suffice && !oldest.ends_term())
        })
    }

    /// Records that one of this primary's votes has been committed.
    pub(super) fn note_majority(&mut self, cx: &Context) {
        self.chosen_at = Some(cx.now);
        if self.outstanding.is_empty() {
            self.resend_at = None;
        }
    }

    /// Returns the newest vote in flight if `member` has not acknowledged it yet.
    pub(super) fn unacknowledged_by(&self, member: MemberId) -> Option<&Vote> {
        let newest = &self.outstanding.back()?.vote;
        if self.has_acknowledged(member, newest.decree()) { None } else { Some(newest) }
    }

    fn has_acknowledged(&self, member: MemberId, decree: Decree) -> bool {
        self.acks.get(&member).is_some_and(|acknowledged| *acknowledged >= decree)
    }

    /// Resends the newest outstanding vote. A member that lacks the earlier votes fetches them [PROTO-106].
    /// Steps down if the oldest vote has waited too long [PROTO-109].
    pub(super) fn run_resend_timer(&mut self, cx: &Context, out: &mut Emitter, claims: &Claims) -> Tenure {
        if !is_due(self.resend_at, cx.now) {
            return Tenure::Continues;
        }
        let (Some(oldest), Some(newest)) = (self.outstanding.front(), self.outstanding.back()) else {
            self.resend_at = None;
            return Tenure::Continues;
        };
        let proposed_at = oldest.proposed_at;
        let message = Named::Vote(newest.vote.clone());
        if claims.objections_are_confirmed(cx, Some(proposed_at)) {
            return Tenure::StepsDown;
        }
        let is_transmitting = self
            .transmission_progress_at(cx)
            .is_some_and(|at| cx.now.since(at) < cx.settings.receive_timeout);
        if cx.now.since(proposed_at) >= cx.settings.vote_max_outstanding_interval && !is_transmitting {
            // Step down, because the oldest vote in flight has waited too long for a majority [DEC-2].
            out.report(Report::VoteOutstandingTooLong(oldest.vote.decree()));
            return Tenure::StepsDown;
        }
        let has_answered = |member: &MemberId| self.unacknowledged_by(*member).is_none();
        if cx.settings.fast_failover && newest.vote.encoded().len() <= SHORT_VOTE {
            // Resend without waiting for the retry interval. A lagging member may have dropped the vote. It
            // does not acknowledge the votes that it fetches while catching up, so it needs to receive this
            // vote again.
            out.resend_to_idle(cx, &message, has_answered);
        } else {
            out.resend(cx, &message, cx.settings.vote_retry_interval, proposed_at, has_answered);
        }
        self.resend_at = Some(cx.now + RESEND_INTERVAL);
        Tenure::Continues
    }

    /// Tells the application that this replica is the primary, after its first vote is chosen [PROTO-128].
    pub(super) fn promote(&mut self, out: &mut Emitter) {
        let was_held = mem::take(&mut self.execution_held);
        if !self.is_primary {
            // This notification also ends a pause of the execution.
            self.is_primary = true;
            out.apply(Apply::Status { is_primary: true });
        } else if was_held {
            out.apply(Apply::Hold(false));
        }
    }

    /// Aborts all waiting requests in order, then tells the application that the replica is no longer
    /// primary [PROTO-131]. The application gets that notification after it has executed every committed
    /// decree [HARD-328].
    pub(super) fn demote(&mut self, cx: &Context, out: &mut Emitter) {
        self.release_execution(out);
        self.abort_proposals(cx, out, AbortReason::NotPrimary);
        if mem::take(&mut self.is_primary) {
            out.apply(Apply::Status { is_primary: false });
        }
    }

    pub(super) fn release_execution(&mut self, out: &mut Emitter) {
        if mem::take(&mut self.execution_held) {
            out.apply(Apply::Hold(false));
        }
    }

    pub(super) fn abort_proposals(&mut self, cx: &Context, out: &mut Emitter, reason: AbortReason) {
        for outstanding in mem::take(&mut self.outstanding) {
            abort_calls(out, outstanding.proposal, reason);
        }
        while let Some(queued) = self.queue.pop() {
            abort_calls(out, queued.proposal, reason);
        }
        self.held.abort(cx, out, reason);
    }
}
