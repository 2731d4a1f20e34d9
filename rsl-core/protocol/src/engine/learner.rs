//! Lets a replica that is behind catch up, which RSL calls *learning*.
//!
//! In a *status round*, the replica asks all members how far their logs reach. It picks one that is ahead
//! (the *source*), and runs one *fetch* at a time: either of the source's votes, or of its checkpoint if no
//! log goes back far enough. Meanwhile, the votes that the primary sends wait in the acceptor's *cache*. The
//! replica has caught up when its log reaches the first of them.
//!
//! This file holds the state, and starts and ends the fetches. `source.rs` chooses the source, and
//! `records.rs` checks what it sends. A *linked* vote (protocol version 7) names its predecessor.

mod distances;
mod linked;
mod records;
mod silent;
mod source;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use super::acceptor::Acceptor;
use super::bootstrap::is_bootstrapped;
use super::claims::{Claim, Claims, Subject};
use super::context::{Context, Role};
use super::effect::{Effect, FetchId, FetchKind};
use super::emitter::Emitter;
use super::input::FetchOutcome;
use super::report::Report;
use super::window::Newest;
use crate::types::{Decree, Instant, MemberId, Position};
use crate::wire::{Header, LogRange, Message, StatusResponse, Vote};

use distances::Distances;
pub(super) use distances::is_worth_measuring;
pub(super) use records::Learned;
use silent::SilentSources;

/// After this many fetches from one member have returned nothing, the replica assumes that the member lacks
/// the needed log entries [HARD-372].
const MAX_EMPTY_FETCHES: u32 = 2;

/// After this many copies of a checkpoint have failed or were cancelled, an empty replica takes a log if it
/// can get one [XFER-62].
const MAX_PREFERRED_COPIES: u32 = 3;

/// How long a replica waits for the remaining answers before it chooses a checkpoint.
const MAX_ANSWER_WAIT: Duration = Duration::from_millis(250);

/// The status answer of a member.
#[derive(Clone, Copy, Debug)]
struct MemberStatus {
    member: MemberId,
    /// The address where the member serves its log.
    learn_address: SocketAddr,
    /// The newest vote that the member has accepted.
    newest: Newest,
    /// How long ago the member received its newest vote, in milliseconds.
    received_ago: i64,
    /// When this answer arrived.
    at: Instant,
    /// The log and the checkpoint that the member can serve.
    log: LogRange,
}

/// The member from which this replica fetches votes or a checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) member: MemberId,
    /// The address where the member serves its log.
    pub(super) learn_address: SocketAddr,
    pub(super) log: LogRange,
}

impl MemberStatus {
    const fn source(&self) -> Source {
        Source { member: self.member, learn_address: self.learn_address, log: self.log }
    }
}

/// The next action, as decided from the other members' status replies.
pub(super) enum RoundOutcome {
    /// Too few members have answered, or a fetch is running.
    Undecided,
    /// Fetch the votes from this decree on.
    FetchVotes(Source, Decree),
    /// Copy the source's checkpoint.
    CopyState(Source),
    /// No member can serve a newer log or checkpoint. `primary_is_active` is true if the set nevertheless
    /// seems to have a primary: a member reports a higher decree than this replica has, and votes for later
    /// decrees are arriving.
    UpToDate { primary_is_active: bool },
}

/// How a fetch of votes has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchEnd {
    /// The fetch has reached its goal.
    CaughtUp,
    /// The source has no records that this replica can use.
    NoUsableRecords,
    /// The stream has ended or failed before the goal.
    Incomplete,
}

/// The next action when a log fetch ends without closing the gap between the log and the cached votes.
pub(super) enum Retry {
    /// Ask all members for their status again.
    NewRound,
    /// Choose another source from the answers of this round.
    OtherSource,
}

/// The state of a running fetch of votes from another member (LEARN in the specification, XFER-14).
#[derive(Debug)]
struct VoteFetch {
    id: FetchId,
    source: MemberId,
    /// The decree of the source's newest checkpoint.
    source_checkpoint: Decree,
    /// The position of this replica's newest vote when the fetch started.
    own_position_at_start: Position,
    /// The decree of the oldest cached vote. The fetch may end when it reaches this decree, because the cache
    /// continues from there.
    goal: Option<Decree>,

    // For unlinked votes (`records.rs`).
    /// The position of the last unlinked vote or reconfiguration decision that the source has sent.
    last_unlinked: Option<Position>,
    /// The decree of the last unlinked vote that the source has sent. Set only if the local log has the same
    /// value for that decree, under any ballot.
    matching_decree: Option<Decree>,
    /// The proposer of the last fetched vote, if the local log has a different value for the same decree and
    /// ballot. Such a conflict need not be an error. One of the two votes may have been constructed by a
    /// replica that was catching up, and a vote with a higher ballot then replaces both [XFER-16].
    conflicting_proposer: Option<MemberId>,

    // For linked votes (`linked.rs`).
    /// The decree of the last linked vote that the source has sent.
    last_linked: Option<Decree>,
    /// The source's vote for this replica's last committed decree, if the source has sent it.
    source_vote_for_passed: Option<Vote>,
    /// The fetched votes that are not in the local log. They are accepted once the last of them is newer than
    /// the newest local vote [V7-18].
    buffered: VecDeque<Vote>,
    /// The total length of the votes in `buffered`, in bytes.
    buffered_len: u64,
}

/// A running copy of a checkpoint that will replace this replica's state.
#[derive(Clone, Copy, Debug)]
struct CheckpointCopy {
    id: FetchId,
    source: MemberId,
    /// The decree that the source has announced for the checkpoint.
    decree: Decree,
}

/// The wait for the remaining status answers before a checkpoint is chosen. A replica waits once each time
/// that it catches up [XFER-58].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum AnswerWait {
    #[default]
    NotBegun,
    Until(Instant),
    Over,
}

impl AnswerWait {
    const fn deadline(self) -> Option<Instant> {
        match self {
            AnswerWait::Until(deadline) => Some(deadline),
            AnswerWait::NotBegun | AnswerWait::Over => None,
        }
    }

    /// Begins the wait unless it has begun, and returns whether it lasts.
    fn lasts(&mut self, cx: &Context) -> bool {
        if *self == AnswerWait::NotBegun {
            *self = AnswerWait::Until(cx.now + MAX_ANSWER_WAIT);
        }
        self.deadline().is_some_and(|deadline| cx.now < deadline)
    }

    /// Returns false if there was no wait to end.
    const fn end(&mut self) -> bool {
        let was_waiting = self.deadline().is_some();
        if was_waiting {
            *self = AnswerWait::Over;
        }
        was_waiting
    }
}

/// The state of catching up: the members' replies to this round of status queries, and the fetch chosen
/// from those replies.
#[derive(Debug, Default)]
pub(super) struct Learner {
    /// The latest reply of each member in the current round of status queries.
    answers: BTreeMap<MemberId, MemberStatus>,
    /// The members that could not supply a usable log in the current round of status queries [HARD-378].
    failed_logs: BTreeSet<MemberId>,
    /// The members whose checkpoint could not be copied in the current round of status queries [HARD-378].
    failed_copies: BTreeSet<MemberId>,
    /// For each member, the number of fetches from it that returned nothing. Cleared when a fetch makes
    /// progress.
    empty_fetches: BTreeMap<MemberId, u32>,
    /// The running fetch of votes, if any.
    vote_fetch: Option<VoteFetch>,
    /// The running copy of a checkpoint, if any.
    checkpoint_copy: Option<CheckpointCopy>,
    /// How many such copies have begun. One that succeeds ends the run of this engine.
    copies_begun: u32,
    /// The members whose last fetch has timed out or was cancelled.
    silent: SilentSources,
    answer_wait: AnswerWait,
    /// The wait for the round trips to the sources of a large checkpoint.
    pong_wait: AnswerWait,
    pub(super) distances: Distances,
}

impl Learner {
    pub(super) fn start_round(&mut self) {
        self.answers.clear();
        self.failed_logs.clear();
        self.failed_copies.clear();
        self.silent.start_round();
    }

    /// When the wait for the remaining answers ends, if this replica is waiting.
    pub(super) fn answers_awaited_until(&self) -> Option<Instant> {
        Instant::earliest([self.answer_wait.deadline(), self.pong_wait.deadline()])
    }

    /// Ends the wait for the remaining answers. Returns false if this replica was not waiting.
    pub(super) const fn end_answer_wait(&mut self) -> bool {
        self.answer_wait.end() | self.pong_wait.end()
    }

    /// Lets this replica wait again when it next falls behind.
    pub(super) const fn reset_answer_wait(&mut self) {
        self.answer_wait = AnswerWait::NotBegun;
        self.pong_wait = AnswerWait::NotBegun;
    }

    /// Whether the choice of a checkpoint waits for round trips.
    pub(super) const fn awaits_pongs(&self) -> bool {
        self.pong_wait.deadline().is_some()
    }

    /// The highest decree of a full voter whose log is behind this replica's, according to this round.
    pub(super) fn best_full_voter_behind(&self, cx: &Context) -> Option<Decree> {
        let is_behind =
            |answer: &&MemberStatus| cx.is_full_voter(answer.member) && answer.newest.is_behind(&cx.newest());
        self.answers.values().filter(is_behind).map(|answer| answer.newest.position.decree).max()
    }

    /// Returns true if `member` is avoided as a source, because it recently stopped responding during a
    /// fetch.
    pub(super) fn avoids(&self, cx: &Context, member: MemberId) -> bool {
        self.silent.avoids(cx, member)
    }

    /// Records that the source of `fetch` has timed out.
    pub(super) fn on_fetch_timeout(&mut self, cx: &Context, fetch: FetchId) {
        if let Some((running, source)) = self.running_fetch()
            && running == fetch
        {
            self.silent.add(cx, source);
        }
    }

    /// The id and the source of the running fetch, whether of votes or of a checkpoint.
    fn running_fetch(&self) -> Option<(FetchId, MemberId)> {
        match &self.vote_fetch {
            Some(fetch) => Some((fetch.id, fetch.source)),
            None => self.checkpoint_copy.map(|copy| (copy.id, copy.source)),
        }
    }

    /// Cancels the running fetch because `candidate` has begun an election, and avoids its source as if it
    /// had timed out. A fetch from `candidate` itself continues. Returns true if a fetch was
    /// cancelled [XFER-53].
    pub(super) fn cancel_fetch_for_election(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        candidate: MemberId,
    ) -> bool {
        let Some((_, source)) = self.running_fetch() else { return false };
        if source == candidate {
            return false;
        }
        self.silent.add_cancelled(cx, source);
        self.cancel_fetch(out);
        true
    }

    /// Whether this replica may now act on an invitation from `member` to join a configuration.
    pub(super) fn takes_invitation(&self, cx: &Context, member: MemberId) -> bool {
        !self.is_fetching() && !self.silent.ignores_invitation_from(cx, member)
    }

    /// Returns true if the log of `source` may still hold the entries that this replica needs.
    pub(super) fn may_have_log(&self, source: MemberId) -> bool {
        self.empty_fetches.get(&source).is_none_or(|count| *count < MAX_EMPTY_FETCHES)
    }

    /// Whether this replica copies a checkpoint even from a member that has the whole log. A replay of that
    /// log could arrive at a state that an operator has given up [XFER-62].
    pub(super) fn prefers_checkpoint(&self, cx: &Context) -> bool {
        cx.settings.begins_from_checkpoint && !is_bootstrapped(cx) && self.copies_begun < MAX_PREFERRED_COPIES
    }

    /// Whether `member` has answered in the current round of status queries.
    pub(super) fn has_answer(&self, member: MemberId) -> bool {
        self.answers.contains_key(&member)
    }

    /// Whether this replica is fetching votes or a checkpoint from another member.
    pub(super) fn is_fetching(&self) -> bool {
        self.vote_fetch.is_some() || self.checkpoint_copy.is_some()
    }

    /// Returns the members that have not heard from a primary for at least `time`.
    pub(super) fn members_without_primary(&self, time: Duration) -> impl Iterator<Item = MemberId> + '_ {
        let has_lost_primary =
            move |answer: &&MemberStatus| i128::from(answer.received_ago) >= time.as_millis().cast_signed();
        self.answers.values().filter(has_lost_primary).map(|answer| answer.member)
    }

    /// Returns true if this replica proposed its newest vote itself and, according to the replies to the
    /// current round of status queries, no majority holds that vote.
    pub(super) fn is_alone_ahead(&self, cx: &Context) -> bool {
        let own = cx.newest();
        if own.position.ballot.member != cx.settings.member {
            return false;
        }

        let holds_own_vote = |answer: &&MemberStatus| {
            // Without links, `is_behind` compares only the decrees, but a lower ballot is another vote too.
            let has_older_vote = !own.is_linked && answer.newest.position.is_lower(&own.position);
            let is_behind = answer.newest.is_behind(&own) || has_older_vote;
            cx.is_voter(answer.member) && !is_behind
        };
        self.answers.values().filter(holds_own_vote).count() < cx.others_needed()
    }

    /// Returns the shortest time since receiving a vote that any member has reported in its status reply.
    pub(super) fn newest_vote_age(&self) -> Duration {
        let age_ms = self.answers.values().map(|answer| answer.received_ago).min();
        Duration::from_millis(age_ms.unwrap_or(i64::MAX).max(0).unsigned_abs())
    }

    /// Whether a fetch of votes is running. A configuration change among the fetched records does not end
    /// the fetch.
    pub(super) fn is_fetching_votes(&self) -> bool {
        self.vote_fetch.is_some()
    }

    /// Returns true if `fetch` identifies the running fetch of votes.
    pub(super) fn is_vote_fetch(&self, fetch: FetchId) -> bool {
        self.vote_fetch.as_ref().is_some_and(|running| running.id == fetch)
    }

    /// Records a member's status reply for this round.
    pub(super) fn note_answer(&mut self, cx: &Context, learn_address: SocketAddr, response: &StatusResponse) {
        let member = response.header.member;
        let newest = cx.newest_in(&response.header);
        let received_ago = response.last_received_ago;
        let status =
            MemberStatus { member, learn_address, newest, received_ago, at: cx.now, log: response.log };
        self.answers.insert(member, status);
    }

    /// Fetches the votes from `decree` on (LEARN in the specification) [XFER-14]. The replica remains
    /// Initializing until the fetch ends [XFER-21].
    pub(super) fn start_vote_fetch(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        acceptor: &Acceptor,
        source: Source,
        decree: Decree,
    ) {
        let Source { member, learn_address: from, log } = source;
        assert!(!self.is_fetching(), "one transfer at a time");
        assert_eq!(cx.role, Role::Initializing, "learning replicas are initializing");
        self.silent.remove(member);
        self.end_answer_wait();
        let fetch = out.new_fetch();
        let header = Header { decree, ..cx.own_header(cx.accepted.ballot()) };
        self.vote_fetch = Some(VoteFetch {
            id: fetch,
            source: member,
            source_checkpoint: log.checkpointed_decree,
            own_position_at_start: cx.accepted.position(),
            goal: acceptor.cache().first_decree(),
            last_unlinked: None,
            matching_decree: None,
            conflicting_proposer: None,
            last_linked: None,
            source_vote_for_passed: None,
            buffered: VecDeque::new(),
            buffered_len: 0,
        });
        tracing::info!(source = %member, %from, decree = %header.decree, "learning");
        out.push(Effect::Fetch { fetch, from, request: Message::FetchVotes(header), kind: FetchKind::Votes });
    }

    /// Ends the running fetch of votes, if any, and records whether it advanced the local log. Returns how
    /// to continue if the replica is still behind, or `None` if no such fetch was running.
    pub(super) fn end_vote_fetch(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        claims: &mut Claims,
        end: FetchEnd,
    ) -> Option<Retry> {
        let fetch = self.vote_fetch.take()?;
        if let Some(proposer) = fetch.conflicting_proposer {
            out.report(Report::ConflictingVote(proposer));
        }

        let has_advanced = cx.accepted.position() != fetch.own_position_at_start;
        if has_advanced {
            self.empty_fetches.clear();
            claims.end_back_off(fetch.source, Subject::Position);
        } else if end == FetchEnd::NoUsableRecords || self.source_log_ends_early(cx, &fetch) {
            *self.empty_fetches.entry(fetch.source).or_insert(0) += 1;
        }

        if has_advanced || self.answers.is_empty() {
            // Start a new status round, because choosing another source needs up-to-date status replies.
            return Some(Retry::NewRound);
        }
        self.failed_logs.insert(fetch.source);
        Some(Retry::OtherSource)
    }

    /// Whether the source has sent votes, and has then stopped before the decree of its own checkpoint. If
    /// one of its old log files is damaged or gone, each fetch ends at that same decree, so the replica has
    /// to copy the checkpoint instead. Only members with a state on disk serve such old files [XFER-54].
    fn source_log_ends_early(&self, cx: &Context, fetch: &VoteFetch) -> bool {
        let has_sent_votes = fetch.last_unlinked.is_some() || fetch.last_linked.is_some();
        let stopped_before_checkpoint = has_sent_votes && cx.accepted.decree() < fetch.source_checkpoint;
        // A timeout says nothing about the source's files.
        let has_timed_out = self.silent.contains(fetch.source);
        cx.settings.stores_state && stopped_before_checkpoint && !has_timed_out
    }

    /// Fetches the source's checkpoint, to replace this replica's state.
    pub(super) fn start_copy(&mut self, cx: &Context, out: &mut Emitter, source: Source) {
        self.silent.remove(source.member);
        self.end_answer_wait();
        self.copies_begun = self.copies_begun.saturating_add(1);
        let id = out.fetch_checkpoint(cx, source.learn_address, &source.log);
        self.checkpoint_copy =
            Some(CheckpointCopy { id, source: source.member, decree: source.log.checkpointed_decree });
    }

    /// Ends the fetch of a checkpoint that was meant to replace this replica's state. Returns false if
    /// `fetch` is not the id of that fetch. If the fetch failed, its source is avoided for a
    /// while [HARD-378].
    pub(super) fn end_copy(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        claims: &mut Claims,
        fetch: FetchId,
        outcome: FetchOutcome,
    ) -> bool {
        let Some(CheckpointCopy { source, decree, .. }) =
            self.checkpoint_copy.take_if(|copy| copy.id == fetch)
        else {
            return false;
        };
        match outcome {
            FetchOutcome::CheckpointCopied { .. } => return true,
            FetchOutcome::CheckpointNotStored => claims.pause(cx, source, Subject::Checkpoint),
            FetchOutcome::CheckpointFailed | FetchOutcome::VotesEnded { .. } => {
                claims.back_off(cx, out, source, Subject::Checkpoint, Claim::Checkpoint(decree));
            }
        }
        self.failed_copies.insert(source);
        true
    }

    /// Cancels the running fetch, if any. A change of the configuration, for example, makes it
    /// obsolete [XFER-21].
    pub(super) fn cancel_fetch(&mut self, out: &mut Emitter) {
        if let Some(fetch) = self.vote_fetch.take() {
            out.push(Effect::CancelFetch(fetch.id));
        }
        if let Some(copy) = self.checkpoint_copy.take() {
            out.push(Effect::CancelFetch(copy.id));
        }
    }
}
