//! The primary: its queue, the outstanding vote, the majority, resending, heartbeats, and the end of
//! leadership.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::core::{Engine, Peer, Role};
use super::effect::{AppendSeq, Apply, ChangeToken, Destination, Effect, RequestToken};
use super::forwarded::{Share, Taken};
use super::leadership::Leadership;
use super::report::Report;
use super::status::PeerVote;
use super::timers::RESEND_INTERVAL;
use super::{AbortReason, Request, StopReason};
use crate::types::{Ballot, Decree, MemberId};
use crate::types::{Instant, MemberSet, ProtocolVersion};
use crate::wire::{BatchId, Header, Message, Prepare, Vote, VoteContent};

/// The largest vote that requests are batched into, in bytes [WIRE-89].
pub(crate) const MAX_BATCH: u64 = 10 * 1024 * 1024;

/// The state of a candidate.
#[derive(Debug)]
pub(super) struct Candidate {
    /// The Prepare with its checksum, as the candidate resends it.
    pub(super) prepare: Prepare,
    /// The append of this replica's own promise.
    pub(super) promised: AppendSeq,
    /// The vote to propose again: the one with the highest ballot that a member has reported for this decree.
    pub(super) freshest: Vote,
    /// When the Prepare was last due for all peers.
    pub(super) sent_at: Instant,
    /// The candidacy ends without success at this time.
    pub(super) gives_up_at: Instant,
    /// When to try a higher ballot, because this one cannot win.
    pub(super) retry_at: Option<Instant>,
}

/// The calls of the application that wait for a vote.
#[derive(Debug, Default)]
pub(super) struct Proposal {
    /// One token per request; empty if the vote has no request of this replica.
    pub(super) tokens: Vec<RequestToken>,
    /// The token of the configuration change, if the vote contains one that was requested here.
    pub(super) change: Option<ChangeToken>,
}

/// The proposed vote that has no majority yet.
#[derive(Debug)]
pub(super) struct Outstanding {
    pub(super) vote: Vote,
    /// The calls of the application that wait for it.
    pub(super) proposal: Proposal,
    /// The append of this replica's own copy.
    pub(super) seq: AppendSeq,
    pub(super) proposed_at: Instant,
    /// The length of this vote and of all that were in flight together with it before, in bytes.
    pub(super) total: u64,
}

/// A vote that is not proposed yet.
#[derive(Debug, Default)]
pub(super) struct QueuedVote {
    requests: Vec<Bytes>,
    /// The forwarded ones among them.
    shares: Vec<Share>,
    /// The calls of the application that wait for it.
    proposal: Proposal,
    /// The new member set, if this vote changes the configuration.
    members: Option<Arc<MemberSet>>,
    /// This vote gives up leadership.
    relinquish: bool,
    /// No further request joins this vote.
    closed: bool,
    /// The length of the encoded vote, in bytes.
    len: u64,
}

/// The votes that wait to be proposed, in order.
#[derive(Debug, Default)]
pub(super) struct Queue(VecDeque<QueuedVote>);

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the next vote may be in flight together with others: it ends neither the configuration nor the leadership.
    pub(super) fn may_follow(&self) -> bool {
        self.0.front().is_none_or(|next| !next.relinquish && next.members.is_none())
    }

    /// Forwarded requests belong to their term. A sole voter's queue outlives a change of the members.
    pub(super) fn drop_forwarded(&mut self) {
        self.0.retain_mut(|vote| {
            if std::mem::take(&mut vote.shares).is_empty() {
                return true;
            }
            let mut tokens = vote.proposal.tokens.iter();
            vote.requests.retain(|_| tokens.next() != Some(&RequestToken::OTHER));
            vote.proposal.tokens.retain(|token| *token != RequestToken::OTHER);
            !vote.requests.is_empty()
        });
    }

    /// The length of all votes, in bytes.
    pub(super) fn len(&self) -> u64 {
        self.0.iter().map(|vote| vote.len).sum()
    }

    /// The last vote, if that is open and has room for `len` more bytes; otherwise a new one [PROTO-97].
    fn vote_for(&mut self, len: u64, exclusive: bool, envelope: u64, max_len: u64) -> &mut QueuedVote {
        let joins = !exclusive && self.0.back().is_some_and(|last| !last.closed && last.len + len <= max_len);
        if !joins {
            self.0.push_back(QueuedVote { len: envelope, closed: exclusive, ..QueuedVote::default() });
        }
        let last = self.0.back_mut().expect("there is one now");
        last.len += len;
        last
    }

    fn push(&mut self, request: Request, envelope: u64, max_len: u64) {
        let exclusive = request.exclusive || request.last_decree;
        let vote = self.vote_for(4 + request.payload.len() as u64, exclusive, envelope, max_len);
        vote.requests.push(request.payload);
        vote.proposal.tokens.push(request.token);
    }

    pub(super) fn push_batch(
        &mut self,
        (member, id): (MemberId, BatchId),
        requests: Vec<Bytes>,
        envelope: u64,
        max_len: u64,
    ) {
        let len = requests.iter().map(|request| 4 + request.len() as u64).sum();
        let vote = self.vote_for(len, false, envelope, max_len);
        vote.shares.push(Share { member, id, first: u32::try_from(vote.requests.len()).unwrap_or(u32::MAX) });
        vote.requests.extend(requests);
        vote.proposal.tokens.resize_with(vote.requests.len(), || RequestToken::OTHER);
    }
}

/// What a primary keeps. A candidate uses `acks` and `resend_at` too.
#[derive(Debug, Default)]
pub(super) struct Proposer {
    /// The application knows that this replica is the primary. Trails `role`: it is set when the first vote of a new
    /// primary is chosen, and cleared after the role is lost [PROTO-128].
    pub(super) is_primary: bool,
    /// The members that have answered the current Prepare or vote, with its decree. An acknowledgement of a linked vote also
    /// counts for those before it.
    pub(super) acks: BTreeMap<MemberId, Decree>,
    /// When a candidate or primary checks whether to resend its Prepare or its outstanding vote.
    pub(super) resend_at: Option<Instant>,
    /// The proposed votes that have no majority yet, oldest first. By the rules of versions 1 to 6 there is one at most.
    pub(super) outstanding: VecDeque<Outstanding>,
    /// The votes that this primary has not proposed yet.
    pub(super) queue: Queue,
    pub(super) taken: Taken,
    /// This primary has proposed the vote that gives up its leadership. Nothing follows it.
    pub(super) relinquishing: bool,
    /// When that vote is chosen, the replica continues as a secondary instead of ending [HARD-321].
    pub(super) steps_down_in_place: bool,
    /// A request with `last_decree` was queued: this primary takes no further request [PROTO-99].
    pub(super) draining: bool,
    /// How long the primary has waited for its majority and its log.
    pub(super) leadership: Leadership,
    /// This replica has won an election, and the application may start no decree before the first vote is chosen
    /// [PROTO-129].
    pub(super) execution_held: bool,
    /// When this primary proposed its last vote.
    proposed_at: Instant,
    /// When its last vote was chosen.
    pub(super) chosen_at: Option<Instant>,
}

impl Proposer {
    pub(super) fn new(now: Instant) -> Proposer {
        Proposer { proposed_at: now, ..Proposer::default() }
    }
}

impl Engine {
    /// Queues a request, or aborts it if this replica takes none.
    pub(super) fn on_request(&mut self, request: Request) {
        if !self.proposer.is_primary || self.proposer.draining {
            let reason =
                if self.proposer.is_primary { AbortReason::ShuttingDown } else { AbortReason::NotPrimary };
            return self.apply(Apply::Abort { token: request.token, reason });
        }
        assert!(!request.payload.is_empty(), "the admission refuses empty requests [HARD-312]");
        self.proposer.draining = request.last_decree;
        let envelope = envelope_len(self.version, &self.election.cookie);
        let max_len = MAX_BATCH.min(self.settings.max_vote_len);
        self.proposer.queue.push(request, envelope, max_len);
    }

    /// Queues a vote for another member set [PROTO-101].
    pub(super) fn on_change_configuration(&mut self, members: Arc<MemberSet>, token: ChangeToken) {
        if !self.proposer.is_primary || self.proposer.draining {
            let reason =
                if self.proposer.is_primary { AbortReason::ShuttingDown } else { AbortReason::NotPrimary };
            return self.apply(Apply::AbortChange { token, reason });
        }
        assert!(self.version.has_configuration(), "the admission refuses changes below version 3 [HARD-313]");
        let proposal = Proposal { tokens: Vec::new(), change: Some(token) };
        self.proposer.queue.0.push_back(QueuedVote {
            proposal,
            members: Some(members),
            closed: true,
            ..QueuedVote::default()
        });
    }

    /// Queues a vote that gives up leadership [PROTO-113]. Ignored if no other member can take over [HARD-564],
    /// and below version 5 [PROTO-46].
    pub(super) fn on_relinquish(&mut self) {
        if self.role != Role::Primary || !self.version.has_relinquish() {
            return;
        }
        if self.decides_alone() {
            return self.report(Report::NoSuccessor);
        }
        if !self.proposer.queue.0.iter().any(|vote| vote.relinquish) {
            self.proposer.queue.0.push_back(QueuedVote {
                relinquish: true,
                closed: true,
                ..QueuedVote::default()
            });
        }
    }

    /// A primary proposes the next vote, if none is outstanding [PROTO-102]. A replica that has lost leadership
    /// tells the application [PROTO-127].
    pub(super) fn propose_or_demote(&mut self) {
        if self.stopped {
            return;
        }
        if self.role != Role::Primary {
            // The next term as primary counts its waiting time from zero.
            self.proposer.leadership.majority_answered();
            if !self.remains_primary() {
                self.demote();
            }
            return;
        }
        if !self.has_room() || !self.proposer.is_primary || self.has_log_backlog() {
            return;
        }
        let next = match self.proposer.queue.0.pop_front_if(|_| !self.handover.holds_requests()) {
            Some(next) => next,
            None if self.heartbeat_at().is_some_and(|at| self.now >= at) => QueuedVote::default(),
            None => return,
        };
        let mut header = self.own_header(self.promised);
        if self.accepted.ballot() == self.promised {
            header.decree = header.decree.next();
        }
        let content = VoteContent {
            cookie: self.election.cookie.clone(),
            reconfiguration: next.members,
            relinquish: next.relinquish,
            requests: next.requests,
        };
        let link = self.next_link();
        if self.accepted.link().is_some() {
            header.payload = self.passed.0;
        }
        match Vote::with_link(header, &content, link) {
            Ok(vote) => {
                self.tell_places(vote.decree(), next.shares);
                self.propose(vote, next.proposal);
            }
            Err(error) => {
                tracing::error!(%error, "a queued vote cannot be encoded; the admission should have refused it");
                self.abort(next.proposal, AbortReason::NotPrimary);
            }
        }
    }

    /// A sole member remains primary while it changes to another set with itself as the sole member. The
    /// application notices nothing [PROTO-133] [PROTO-146].
    pub(super) fn remains_primary(&self) -> bool {
        let succeeds = self.election.question.is_some() || self.election.candidate.is_some();
        self.proposer.is_primary && self.decides_alone() && succeeds
    }

    /// When an idle primary has to propose an empty vote, so that the others see it [PROTO-110] [PROTO-112].
    pub(super) fn heartbeat_at(&self) -> Option<Instant> {
        let idle =
            self.proposer.is_primary && self.proposer.outstanding.is_empty() && !self.proposer.draining;
        match idle {
            true if self.lacks_fence() => Some(self.now),
            true if !self.all_rest() => Some(self.proposer.proposed_at + self.settings.heartbeat_interval),
            _ => None,
        }
    }

    /// PROPOSE: sends a vote to the other members (phase 2a) and logs it. Only one vote is outstanding at a
    /// time, unless it is linked [PROTO-65] [V7-11].
    pub(super) fn propose(&mut self, vote: Vote, proposal: Proposal) {
        assert_eq!(self.role, Role::Primary, "only a primary proposes");
        assert_eq!(self.promised.member, self.settings.member, "a primary owns its ballot [PROTO-7]");
        assert_eq!(vote.ballot(), self.promised, "votes carry the promised ballot");
        assert!(self.proposer.outstanding.is_empty() || vote.is_linked(), "one decree in flight [PROTO-5]");
        assert!(!self.proposer.relinquishing, "nothing follows a relinquish vote [PROTO-113]");
        self.proposer.relinquishing = vote.relinquish();
        self.proposer.proposed_at = self.now;
        self.pulses.proposed(self.passed);
        if vote.relinquish() {
            self.give_up_lease();
        }
        if self.log.all_durable() {
            self.proposer.leadership.begin(self.now);
        }
        // The vote leaves while this replica logs it [DEC-11]. The promise for its ballot has been durable
        // since the election [PROTO-7].
        if !self.peers.is_empty() {
            self.proposer.resend_at = Some(self.now + RESEND_INTERVAL);
            self.send(Destination::AllPeers, Message::Vote(vote.clone()));
        } else {
            self.proposer.resend_at = None;
        }
        if vote.is_linked() {
            self.make_room(vote.position());
        }
        let seq = self.log_vote(vote.clone(), Some(self.now));
        let total =
            self.proposer.outstanding.back().map_or(0, |last| last.total) + vote.encoded().len() as u64;
        self.proposer.outstanding.push_back(Outstanding {
            vote,
            proposal,
            seq,
            proposed_at: self.now,
            total,
        });
    }

    /// Handles the acknowledgement of a vote (phase 2b) [PROTO-103].
    pub(super) fn on_vote_accepted(&mut self, header: &Header) {
        if self.role != Role::Primary {
            return;
        }
        let mut counts = false;
        // A voting member that acknowledges without a ballot lacks the application's state.
        let takes_part = |peer: &&mut Peer| !peer.votes || header.ballot != Ballot::EMPTY;
        if let Some(peer) = self.peers.get_mut(&header.member).filter(takes_part) {
            counts = peer.votes;
            let before = peer.vote.unwrap_or_default();
            // The primary has proposed nothing above its newest vote, so the peer cannot have accepted more.
            let decree = before.decree.max(header.decree.min(self.accepted.decree()));
            peer.vote = Some(PeerVote { at: self.now, decree, payload: header.payload });
        }
        let position = header.position();
        if counts
            && self.proposer.outstanding.iter().any(|outstanding| outstanding.vote.position() == position)
        {
            let known = self.proposer.acks.entry(header.member).or_default();
            *known = position.decree.max(*known);
            self.check_majority();
        }
    }

    /// An outstanding vote is chosen when a majority holds it durably. This replica counts when its own record
    /// is durable [PROTO-27]. The other members can be the majority without it, so that a slow disk here delays
    /// nobody.
    pub(super) fn check_majority(&mut self) {
        while self.role == Role::Primary
            && !self.stopped
            && let Some(chosen) = self.take_chosen()
        {
            self.on_chosen(chosen);
        }
    }

    fn take_chosen(&mut self) -> Option<Outstanding> {
        let decree = self.proposer.outstanding.front()?.vote.decree();
        let acks = self.proposer.acks.values().filter(|acknowledged| **acknowledged >= decree).count();
        if acks < self.others_needed() {
            return None;
        }
        let others_suffice = acks >= self.quorum() && !self.save_is_due();
        self.proposer.outstanding.pop_front_if(|outstanding| {
            // A vote that ends this configuration or this leadership has to be durable in this log too.
            let ends = outstanding.vote.reconfiguration().is_some() || outstanding.vote.relinquish();
            self.log.is_durable(outstanding.seq) || (others_suffice && !ends)
        })
    }

    fn on_chosen(&mut self, chosen: Outstanding) {
        assert!(
            self.vote_at(chosen.vote.decree()).is_some_and(|vote| vote.position() == chosen.vote.position()),
            "a primary has accepted its own proposal"
        );
        if self.proposer.outstanding.is_empty() {
            self.proposer.resend_at = None;
        }
        if self.proposer.chosen_at.replace(self.now).is_none() {
            self.pulses.next_at = self.now;
        }
        self.refute_objections(chosen.proposed_at);
        let took = self.now.since(chosen.proposed_at);
        self.out.push(Effect::Voted { decree: chosen.vote.decree(), took });
        if chosen.vote.reconfiguration().is_some() {
            self.decide(&chosen.vote, chosen.proposal);
        } else if chosen.vote.relinquish() && !self.proposer.steps_down_in_place {
            self.abort(chosen.proposal, AbortReason::ShuttingDown);
            self.shut_down(StopReason::Relinquished);
        } else {
            let recovered = !self.proposer.is_primary;
            self.promote();
            // Those that an earlier primary has proposed are chosen together with the first vote of this one [V7-14].
            self.pass_before(chosen.vote.decree());
            self.take_unpassed(chosen.vote.decree());
            self.pass(chosen.vote, chosen.proposal.tokens, chosen.proposal.change);
            if recovered {
                self.apply(Apply::PrimaryRecovered);
            }
            if self.proposer.relinquishing {
                // The others call an election at once. This replica stands only if they elect nobody [HARD-321].
                self.election.at = Some(self.now + self.election.delay);
                self.become_secondary();
                self.demote();
            }
        }
    }

    /// Tells the application that this replica is the primary, after its first vote is chosen [PROTO-128].
    fn promote(&mut self) {
        let held = std::mem::take(&mut self.proposer.execution_held);
        if !self.proposer.is_primary {
            self.proposer.is_primary = true;
            self.apply(Apply::Status { is_primary: true });
        } else if held {
            self.apply(Apply::Hold(false));
        }
    }

    /// Aborts all waiting requests in order, then tells the application that the replica is no longer primary
    /// [PROTO-131]. The application hears that after it has executed every passed decree [HARD-328].
    fn demote(&mut self) {
        if std::mem::take(&mut self.proposer.execution_held) {
            self.apply(Apply::Hold(false));
        }
        self.abort_proposals(AbortReason::NotPrimary);
        if std::mem::take(&mut self.proposer.is_primary) {
            self.apply(Apply::Status { is_primary: false });
        }
    }

    pub(super) fn abort_proposals(&mut self, reason: AbortReason) {
        for outstanding in std::mem::take(&mut self.proposer.outstanding) {
            self.abort(outstanding.proposal, reason);
        }
        for queued in std::mem::take(&mut self.proposer.queue.0) {
            self.abort(queued.proposal, reason);
        }
    }

    fn abort(&mut self, proposal: Proposal, reason: AbortReason) {
        for token in proposal.tokens.into_iter().filter(|token| *token != RequestToken::OTHER) {
            self.apply(Apply::Abort { token, reason });
        }
        if let Some(token) = proposal.change {
            self.apply(Apply::AbortChange { token, reason });
        }
    }

    /// Resends the newest outstanding vote [PROTO-106]. A member that lacks those before it learns them. Steps down if the
    /// oldest one has waited too long [PROTO-109].
    pub(super) fn run_resend_timer(&mut self) {
        let (Some(outstanding), Some(newest)) =
            (self.proposer.outstanding.front(), self.proposer.outstanding.back())
        else {
            self.proposer.resend_at = None;
            return;
        };
        let proposed_at = outstanding.proposed_at;
        let message = Message::Vote(newest.vote.clone());
        if self.objections_are_confirmed() {
            return self.initialize();
        }
        let is_recent = |at: Instant| self.now.since(at) < self.settings.receive_timeout;
        let is_moving = self.peers.values().any(|peer| peer.votes && peer.moved_at.is_some_and(is_recent));
        if self.now.since(proposed_at) >= self.settings.vote_max_outstanding_interval && !is_moving {
            // A primary without a majority for this long steps down [DEC-2].
            self.report(Report::VoteOutstandingTooLong(outstanding.vote.decree()));
            return self.initialize();
        }
        self.resend(&message, self.settings.vote_retry_interval, proposed_at);
        self.proposer.resend_at = Some(self.now + RESEND_INTERVAL);
    }

    /// Resends a message to each voting peer that has not answered it, and to which nothing was sent for a while
    /// [PROTO-106]. `waits_since` is when this message was last sent to all; that time counts too.
    pub(super) fn resend(&mut self, message: &Message, retry: Duration, waits_since: Instant) {
        let waited = |since: Instant, interval| self.now.since(since) >= interval;
        let due: Vec<_> = self
            .peers
            .iter()
            .filter(|(id, _)| {
                self.proposer.acks.get(id).is_none_or(|decree| *decree < message.header().decree)
            })
            .filter(|(_, peer)| {
                let link = peer.link;
                let connected = link.is_some_and(|link| link.connected);
                let interval = if connected { self.settings.receive_timeout } else { retry };
                let is_moving = peer.moved_at.is_some_and(|at| !waited(at, interval));
                peer.votes
                    && !is_moving
                    && link.is_none_or(|link| link.unsent == 0)
                    && (link.and_then(|link| link.last_send).is_none_or(|at| waited(at, interval))
                        || waited(waits_since, interval))
            })
            .map(|(id, _)| *id)
            .collect();
        for peer in due {
            self.send(Destination::Peer(peer), message.clone());
        }
    }
}

/// The length of a vote without its requests, in bytes.
pub(crate) fn envelope_len(version: ProtocolVersion, cookie: &Bytes) -> u64 {
    let cookie = if version.has_primary_cookie() { 4 + cookie.len() } else { 0 };
    let flags = usize::from(version.has_configuration()) + usize::from(version.has_relinquish());
    (version.base_size() + cookie + flags) as u64
}
