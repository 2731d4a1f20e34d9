//! The read index: the decree that the state must have reached to contain every write that was answered
//! before a read began. Finding it needs no log record.
//!
//! The replica asks all members for their newest accepted votes. Every answered write is chosen, so a
//! majority has its vote or a later one on stable storage, and any two majorities share a member. The highest
//! decree in the answers of a majority is therefore late enough. Legacy replicas answer the same query in
//! every version [PROTO-48].
//!
//! A primary knows what was chosen under its own ballot, so it uses the decree in an answer only if the
//! member has promised a higher ballot. With a [lease](super::lease), the primary sends no query. Without
//! votes in flight, it first queries only the members that formed the last majority. Answers from the other
//! members would come too late to count, and would delay the next round.
//!
//! A secondary normally learns that its newest vote is chosen from the vote for the next decree. The
//! primary's answer also says so, so that a read need not wait for that next vote.
//!
//! Each ReadIndexQuery has a number, so a late answer cannot count for a later round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::context::{Context, RESEND_INTERVAL, Role, is_due};
use super::effect::Destination;
use super::emitter::Emitter;
use super::proposer::Proposer;
use crate::types::{Ballot, Decree, Instant, MemberId, RareBranch};
use crate::wire::{Header, Named, StatusResponse};

/// A read index query may go to only the fastest members at first. If they have not answered within this
/// time, it is sent to all members.
const ASK_ALL_DELAY: Duration = Duration::from_millis(4);
/// One in this many read index queries is sent to all members, to find out whether another member now replies
/// faster.
const ASK_ALL_EVERY: u64 = 64;

/// The number of a read. Later reads have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// One read index query to the members. It serves all reads that began before the query was sent.
#[derive(Debug)]
struct Round {
    /// The newest read that this read index query serves.
    newest_read: ReadToken,
    /// When the query was first sent, or last repeated.
    asked_at: Instant,
    /// When to ask all members, if only some were asked or the query is to be repeated.
    ask_all_at: Option<Instant>,
    /// The configuration number at the time of the query.
    configuration: u32,
    /// This replica's ballot, if it was primary when it sent the query.
    primary_ballot: Option<Ballot>,
    /// This replica's contribution to the read index. A primary uses its last committed decree, other voters
    /// use their newest accepted decree, and a non-voting member uses 0.
    own_decree: Decree,
    /// The decree that each member has reported. It is 0 if the reply only confirms that this replica is
    /// still primary.
    answers: BTreeMap<MemberId, Decree>,
    /// The members in `answers` that have accepted a vote of a later primary.
    with_successor: BTreeSet<MemberId>,
}

enum RoundState {
    /// The round waits for answers, or for the commit of its read index.
    Waiting,
    /// The reads may be served at this read index.
    Ready(Decree),
    /// No majority has answered in time, but the answers may just be slow. The query is repeated with its
    /// number, so that they still count. Otherwise no round would end if a round trip took longer than
    /// `RESEND_INTERVAL`.
    Overdue,
    /// The round is invalid, or its answers have not led to a committed read index in time. Its reads join
    /// the next round.
    Failed,
}

impl Round {
    fn state(&self, cx: &Context) -> RoundState {
        // A configuration change invalidates the read index query, because the new members may have committed
        // later decrees.
        if !is_primary_or_secondary(cx) || self.configuration != cx.configuration.number {
            return RoundState::Failed;
        }
        // `rsl` takes a completed round as proof that a primary still leads. A successor that has only
        // repeated the last vote raises no decree, so members with its vote must not count [V7-67].
        let followers = self.answers.len() - self.with_successor.len();
        let may_be_deposed = cx.role == Role::Primary && followers < cx.others_needed();
        let is_overdue = cx.now.since(self.asked_at) >= RESEND_INTERVAL;

        match self.read_index(cx.others_needed()) {
            Some(index) if index <= cx.passed && !may_be_deposed => RoundState::Ready(index),
            _ if !is_overdue => RoundState::Waiting,
            // A majority has answered, so repeating the query would not help.
            Some(_) => RoundState::Failed,
            None => RoundState::Overdue,
        }
    }

    fn lacks_majority(&self, cx: &Context) -> bool {
        self.answers.len() < cx.others_needed()
    }

    /// Returns the read index, which is the highest decree reported by a majority. If more members have
    /// replied, the majority with the lowest decrees is used, so that one wrong reply cannot delay reads.
    fn read_index(&self, others_needed: usize) -> Option<Decree> {
        let mut answers: Vec<Decree> = self.answers.values().copied().collect();
        answers.sort_unstable();
        match others_needed {
            0 => Some(self.own_decree),
            others => answers.get(others - 1).map(|highest| self.own_decree.max(*highest)),
        }
    }
}

/// Tracks the consistent reads that are waiting for their read index to be committed.
#[derive(Debug, Default)]
pub(super) struct ReadIndex {
    /// The newest read for which no read index query has been sent yet.
    waiting: Option<ReadToken>,
    /// The pending read index queries, by query number. A query is pending until its read index is committed.
    rounds: BTreeMap<u64, Round>,
    /// The number of read index queries so far.
    query_count: u64,
    /// When the last round began.
    asked_at: Option<Instant>,
    /// The members that replied in time to the last completed read index query.
    quickest: Vec<MemberId>,
    /// The shortest time between two read index queries.
    interval: Duration,
    /// The newest read that is ready, and its read index.
    ready: Option<(ReadToken, Decree)>,
}

impl ReadIndex {
    pub(super) fn begin(&mut self, read: ReadToken) {
        self.waiting = self.waiting.max(Some(read));
    }

    pub(super) const fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Returns the newest read that has become ready since the last call, together with its read index.
    pub(super) const fn take_ready(&mut self) -> Option<(ReadToken, Decree)> {
        self.ready.take()
    }

    pub(super) const fn has_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Serves the waiting reads without querying other members. Under a lease, the read index is the last
    /// locally committed decree.
    pub(super) fn serve_under_lease(&mut self, cx: &Context) {
        RareBranch::LeaseRead.reached();
        self.ready = self.waiting.take().map(|newest_read| (newest_read, cx.passed));
    }

    /// Starts a query round for the waiting reads, completes the rounds whose read index is committed, and
    /// retries the rounds that have failed.
    pub(super) fn run(&mut self, cx: &Context, out: &mut Emitter, proposer: &Proposer) {
        if self.waiting.is_none() && self.rounds.is_empty() {
            return;
        }
        let was_full = self.is_full(cx);
        if self.may_ask(cx) && self.query_is_due(cx) {
            self.start_round(cx, out, proposer);
        }
        self.finish_rounds(cx);

        for (number, round) in &mut self.rounds {
            if is_due(round.ask_all_at, cx.now) {
                round.ask_all_at = None;
                send_query(cx, out, *number, Destination::AllPeers);
            }
        }

        // If the number of concurrent read rounds was at its limit and a round has finished, start the next
        // round at once.
        if was_full && !self.is_full(cx) {
            self.run(cx, out, proposer);
        }
    }

    /// Removes the rounds that have succeeded or failed, and schedules a repeat for those that are overdue.
    fn finish_rounds(&mut self, cx: &Context) {
        self.rounds.retain(|_, round| match round.state(cx) {
            RoundState::Waiting => true,
            RoundState::Ready(index) => {
                self.ready = self.ready.max(Some((round.newest_read, index)));
                self.quickest.clear();
                self.quickest.extend(round.answers.keys());
                false
            }
            RoundState::Overdue => {
                round.asked_at = cx.now;
                round.ask_all_at = Some(cx.now);
                true
            }
            RoundState::Failed => {
                self.waiting = self.waiting.max(Some(round.newest_read));
                false
            }
        });
    }

    fn is_full(&self, cx: &Context) -> bool {
        self.rounds.len() >= cx.settings.limits.read_rounds
    }

    /// Resends to `member` the read index queries that still need its answer.
    pub(super) fn ask_again(&self, cx: &Context, out: &mut Emitter, member: MemberId) {
        for (number, round) in &self.rounds {
            if round.lacks_majority(cx) && !round.answers.contains_key(&member) {
                send_query(cx, out, *number, Destination::Peer(member));
            }
        }
    }

    /// Returns the time at which [`run`](Self::run) must be called even if no event arrives.
    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        if self.waiting.is_none() && self.rounds.is_empty() {
            return None;
        }
        let resend_at = |round: &Round| round.ask_all_at.unwrap_or(round.asked_at + RESEND_INTERVAL);
        let first_resend_at = self.rounds.values().map(resend_at).min();
        if !self.may_ask(cx) {
            return first_resend_at;
        }
        let next_query_at = self.asked_at.map_or(cx.now, |at| at + self.interval);
        Some(first_resend_at.map_or(next_query_at, |at| at.min(next_query_at)))
    }

    /// Returns true if a new read index query may be sent. A read must be waiting, a majority must have
    /// answered the previous query, and the number of pending queries must be below its limit.
    fn may_ask(&self, cx: &Context) -> bool {
        if self.waiting.is_none() || !is_primary_or_secondary(cx) || self.is_full(cx) {
            return false;
        }
        let last_is_unanswered =
            self.rounds.values().next_back().is_some_and(|round| round.lacks_majority(cx));
        !last_is_unanswered
    }

    fn query_is_due(&self, cx: &Context) -> bool {
        self.asked_at.is_none_or(|at| cx.now.since(at) >= self.interval)
    }

    fn start_round(&mut self, cx: &Context, out: &mut Emitter, proposer: &Proposer) {
        let Some(newest_read) = self.waiting.take() else { return };
        // The numbers begin at this process's random id, so that no answer to an earlier process matches.
        let number = cx.run + self.query_count;
        self.query_count += 1;
        self.asked_at = Some(cx.now);
        let first_asked = self.first_to_ask(cx, proposer);
        let asks_all = first_asked.is_empty();
        let own_decree = if !cx.is_voting {
            Decree::ZERO
        } else if proposer.is_established(cx) {
            cx.passed
        } else {
            cx.accepted.decree()
        };
        let round = Round {
            newest_read,
            asked_at: cx.now,
            ask_all_at: if asks_all { None } else { Some(cx.now + ASK_ALL_DELAY) },
            configuration: cx.configuration.number,
            primary_ballot: if proposer.is_established(cx) { Some(cx.promised) } else { None },
            own_decree,
            answers: BTreeMap::new(),
            with_successor: BTreeSet::new(),
        };
        self.rounds.insert(number, round);

        if asks_all && !cx.decides_alone() {
            send_query(cx, out, number, Destination::AllPeers);
        }
        for member in first_asked {
            send_query(cx, out, number, Destination::Peer(member));
        }
    }

    /// Returns just enough of the fastest members to form a majority with this replica, or an empty list if
    /// all members should be queried. All are queried while votes are in flight, because a disk write may
    /// then delay any member's reply.
    fn first_to_ask(&self, cx: &Context, proposer: &Proposer) -> Vec<MemberId> {
        let is_idle_primary = proposer.is_established(cx) && !proposer.has_votes_in_flight();
        if !is_idle_primary || self.query_count.is_multiple_of(ASK_ALL_EVERY) {
            return Vec::new();
        }
        let quickest = self.quickest.iter().copied().filter(|member| cx.is_voter(*member));
        let first_asked: Vec<MemberId> = quickest.take(cx.others_needed()).collect();
        if first_asked.len() == cx.others_needed() { first_asked } else { Vec::new() }
    }

    /// Records a reply to a read index query. The reply is ignored if its sender may have lost data, because
    /// such a member does not vote.
    pub(super) fn on_response(&mut self, cx: &Context, number: u64, response: &StatusResponse) {
        let member = response.header.member;
        let voting_roles = [Role::Primary, Role::Secondary, Role::Preparing].map(|role| role as u32);
        if !voting_roles.contains(&response.state) || !cx.is_voter(member) {
            return;
        }
        let Some(round) = self.rounds.get_mut(&number) else { return };

        if response.header.ballot > cx.promised {
            round.with_successor.insert(member);
        }
        // A member without a higher promise confirms this primary, which knows itself what is committed.
        let confirms_primary = round.primary_ballot.is_some_and(|ballot| response.max_ballot <= ballot);
        let decree = if confirms_primary { Decree::ZERO } else { response.header.decree };
        round.answers.insert(member, decree);
    }
}

/// Returns true if this replica is a running primary or secondary. In any other role the replica may have
/// lost data, so reads must wait.
fn is_primary_or_secondary(cx: &Context) -> bool {
    !cx.stopped && matches!(cx.role, Role::Primary | Role::Secondary)
}

fn send_query(cx: &Context, out: &mut Emitter, number: u64, to: Destination) {
    let message = Named::ReadIndexQuery(Header::anonymous(cx.version), number);
    out.send(cx, to, message);
}
