//! Learning: finds out from status answers which member is ahead, and fetches votes or a checkpoint from it.

mod linked;
mod records;
mod silent;
mod source;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddrV4;
use std::time::Duration;

use super::acceptor::Acceptor;
use super::claims::{Claim, Claims, Subject};
use super::context::{Context, Role};
use super::effect::{Effect, FetchId, FetchKind};
use super::emitter::Emitter;
use super::input::FetchOutcome;
use super::report::Report;
use super::window::Newest;
use crate::types::{Decree, MemberId, Position};
use crate::wire::{Header, LogRange, Message, StatusResponse, Vote};

pub(super) use records::Learned;
use silent::SilentSources;

/// After this many fetches from one member have returned nothing, the replica assumes that the member lacks
/// the needed log entries [HARD-372].
const MAX_EMPTY_ANSWERS: u32 = 2;

/// The status answer of a member.
#[derive(Clone, Copy, Debug)]
struct MemberStatus {
    member: MemberId,
    /// The address where the member serves its log.
    learn_address: SocketAddrV4,
    /// The newest vote that the member has accepted.
    newest: Newest,
    /// How long ago the member received its newest vote, in milliseconds.
    received_ago: i64,
    /// The log and the checkpoint that the member can serve.
    log: LogRange,
}

/// The member from which this replica fetches votes or a checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) member: MemberId,
    /// The address where the member serves its log.
    pub(super) learn_address: SocketAddrV4,
    pub(super) log: LogRange,
}

impl MemberStatus {
    const fn source(&self) -> Source {
        Source { member: self.member, learn_address: self.learn_address, log: self.log }
    }
}

/// The next action, as decided from the other members' status replies.
pub(super) enum RoundOutcome {
    /// Too few members have answered, or a transfer is running.
    Undecided,
    /// Fetch the votes from this decree on.
    FetchVotes(Source, Decree),
    CopyState(Source),
    /// No member can serve a newer log or checkpoint. `primary_is_active` is true if the set nevertheless
    /// seems to have a primary: a member reports a higher decree than this replica has, and votes for later
    /// decrees are arriving.
    UpToDate {
        primary_is_active: bool,
    },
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
    NewRound,
    OtherSource,
}

/// The state of a running transfer of votes from another member (LEARN in the specification, XFER-14).
#[derive(Debug)]
struct Learning {
    fetch: FetchId,
    source: MemberId,
    /// The decree of the newest checkpoint of the member that this replica fetches from.
    source_checkpoint: Decree,
    /// The vote that the member being fetched from holds for this replica's last committed decree.
    source_base: Option<Vote>,
    /// The decree of the last fetched vote that has a `Link` to its predecessor.
    last_linked: Option<Decree>,
    /// The decree of the oldest cached vote. The fetch may end when it reaches this decree, because the cache
    /// continues from there.
    goal: Option<Decree>,
    /// The position of the last unlinked vote or reconfiguration decision that the transfer has delivered.
    last_unlinked: Option<Position>,
    /// The decree and ballot of the newest accepted vote when the fetch started.
    started_at: Position,
    /// The decree of the last fetched vote that has no `Link` to its predecessor. Set only if the local log
    /// has the same value for that decree, under any ballot.
    matching_decree: Option<Decree>,
    /// The proposer of the last fetched vote, if the local log has a different value for the same decree and
    /// ballot. Such a conflict need not be an error. One of the two votes may have been constructed by a
    /// replica that was catching up, and a vote with a higher ballot then replaces both [XFER-16].
    conflicting_proposer: Option<MemberId>,
    /// Buffers fetched votes that have a `Link` to their predecessor and are not in the local log. They are
    /// accepted once the last buffered vote is newer than the newest local vote [V7-18].
    pending: VecDeque<Vote>,
    /// The total length of the votes in `pending`, in bytes.
    pending_len: u64,
}

/// A running copy of a checkpoint that will replace this replica's state.
#[derive(Clone, Copy, Debug)]
struct Copying {
    fetch: FetchId,
    source: MemberId,
    /// The decree that the source has announced for the checkpoint.
    decree: Decree,
}

/// The state of catching up: the members' replies to this round of status queries, and the transfer chosen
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
    /// The running transfer of votes, if any.
    learning: Option<Learning>,
    /// The running copy of a checkpoint, if any.
    copying: Option<Copying>,
    silent: SilentSources,
}

impl Learner {
    pub(super) fn start_round(&mut self) {
        self.answers.clear();
        self.failed_logs.clear();
        self.failed_copies.clear();
        self.silent.start_round();
    }

    /// Returns true if `member` is avoided as a source, because it recently stopped responding during a
    /// transfer.
    pub(super) fn avoids(&self, cx: &Context, member: MemberId) -> bool {
        self.silent.avoids(cx, member)
    }

    /// Records that the source of `fetch` has timed out.
    pub(super) fn on_silence(&mut self, cx: &Context, fetch: FetchId) {
        if let Some((running, source)) = self.running_transfer()
            && running == fetch
        {
            self.silent.add(cx, source);
        }
    }

    /// The id and the source of the running transfer, whether of votes or of a checkpoint.
    fn running_transfer(&self) -> Option<(FetchId, MemberId)> {
        match &self.learning {
            Some(learning) => Some((learning.fetch, learning.source)),
            None => self.copying.map(|copying| (copying.fetch, copying.source)),
        }
    }

    /// Cancels the running fetch, and marks the member that served it as unresponsive. Does nothing if
    /// `candidate` serves the fetch. Returns true if a fetch was cancelled.
    pub(super) fn cancel_transfer_for_election(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        candidate: MemberId,
    ) -> bool {
        let Some((_, source)) = self.running_transfer() else { return false };
        if source == candidate {
            return false;
        }
        self.silent.add_cancelled(cx, source);
        self.abandon_transfer(out);
        true
    }

    /// Whether this replica may now act on an invitation from `member` to join a configuration.
    pub(super) fn takes_invitation(&self, cx: &Context, member: MemberId) -> bool {
        !self.is_busy() && !self.silent.ignores_invitation_from(cx, member)
    }

    /// Returns true if the log of `source` may still hold the entries that this replica needs.
    pub(super) fn may_have_log(&self, source: MemberId) -> bool {
        self.empty_fetches.get(&source).is_none_or(|count| *count < MAX_EMPTY_ANSWERS)
    }

    /// Whether `member` has answered in the current round of status queries.
    pub(super) fn has_answer(&self, member: MemberId) -> bool {
        self.answers.contains_key(&member)
    }

    /// Whether this replica is fetching votes or a checkpoint from another member.
    pub(super) fn is_busy(&self) -> bool {
        self.learning.is_some() || self.copying.is_some()
    }

    /// Returns the members that have not heard from a primary for at least `time`.
    pub(super) fn leaderless(&self, time: Duration) -> impl Iterator<Item = MemberId> + '_ {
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

    /// Whether a transfer of votes is running. A configuration change among the fetched records does not end
    /// the transfer.
    pub(super) fn is_learning(&self) -> bool {
        self.learning.is_some()
    }

    /// Returns true if `fetch` identifies the running transfer of votes.
    pub(super) fn fetches_votes(&self, fetch: FetchId) -> bool {
        self.learning.as_ref().is_some_and(|learning| learning.fetch == fetch)
    }

    /// Records a member's status reply for this round.
    pub(super) fn note_answer(
        &mut self,
        cx: &Context,
        learn_address: SocketAddrV4,
        response: &StatusResponse,
    ) {
        let member = response.header.member;
        let newest = cx.newest_in(&response.header);
        self.answers.insert(
            member,
            MemberStatus {
                member,
                learn_address,
                newest,
                received_ago: response.last_received_ago,
                log: response.log,
            },
        );
    }

    /// Fetches the votes from `decree` on (LEARN in the specification) [XFER-14]. The replica remains
    /// Initializing until the transfer ends [XFER-21].
    pub(super) fn learn_from(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        acceptor: &Acceptor,
        source: Source,
        decree: Decree,
    ) {
        let Source { member, learn_address: from, log } = source;
        assert!(!self.is_busy(), "one transfer at a time");
        assert_eq!(cx.role, Role::Initializing, "learning replicas are initializing");
        self.silent.remove(member);
        let fetch = out.new_fetch();
        let header = Header { decree, ..cx.own_header(cx.accepted.ballot()) };
        self.learning = Some(Learning {
            fetch,
            source: member,
            source_checkpoint: log.checkpointed_decree,
            source_base: None,
            last_linked: None,
            goal: acceptor.cache().first_decree(),
            last_unlinked: None,
            started_at: cx.accepted.position(),
            matching_decree: None,
            conflicting_proposer: None,
            pending: VecDeque::new(),
            pending_len: 0,
        });
        tracing::info!(source = %member, %from, decree = %header.decree, "learning");
        out.push(Effect::Fetch { fetch, from, request: Message::FetchVotes(header), kind: FetchKind::Votes });
    }

    /// Ends the running transfer of votes, if any, and records whether it advanced the local log.
    pub(super) fn end_transfer(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        claims: &mut Claims,
        end: FetchEnd,
    ) -> Option<Retry> {
        let learning = self.learning.take()?;
        if let Some(proposer) = learning.conflicting_proposer {
            out.report(Report::ConflictingVote(proposer));
        }
        let has_advanced = cx.accepted.position() != learning.started_at;
        // If an old log file of the source is damaged or gone, each transfer ends at the same decree. The
        // replica then has to copy the source's checkpoint instead [XFER-54].
        let has_delivered = learning.last_unlinked.is_some() || learning.last_linked.is_some();
        let stopped_before_checkpoint = has_delivered && cx.accepted.decree() < learning.source_checkpoint;
        let has_timed_out = self.silent.contains(learning.source);
        let is_stuck = cx.settings.stores_state && stopped_before_checkpoint && !has_timed_out;
        if has_advanced {
            self.empty_fetches.clear();
            claims.end_back_off(learning.source, Subject::Position);
        } else if end == FetchEnd::NoUsableRecords || is_stuck {
            *self.empty_fetches.entry(learning.source).or_insert(0) += 1;
        }
        if has_advanced || self.answers.is_empty() {
            // Start a new status round, because choosing another source needs up-to-date status replies.
            return Some(Retry::NewRound);
        }
        self.failed_logs.insert(learning.source);
        Some(Retry::OtherSource)
    }

    pub(super) fn start_copy(&mut self, cx: &Context, out: &mut Emitter, source: Source) {
        self.silent.remove(source.member);
        let fetch = out.fetch_checkpoint(cx, source.learn_address, &source.log);
        self.copying = Some(Copying { fetch, source: source.member, decree: source.log.checkpointed_decree });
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
        let Some(Copying { source, decree, .. }) = self.copying.take_if(|copying| copying.fetch == fetch)
        else {
            return false;
        };
        if !matches!(outcome, FetchOutcome::CheckpointCopied { .. }) {
            self.failed_copies.insert(source);
            claims.back_off(cx, out, source, Subject::Checkpoint, Claim::Checkpoint(decree));
        }
        true
    }

    /// Cancels the running fetch from another member, because the configuration that the fetch depends on has
    /// changed [XFER-21].
    pub(super) fn abandon_transfer(&mut self, out: &mut Emitter) {
        if let Some(learning) = self.learning.take() {
            out.push(Effect::CancelFetch(learning.fetch));
        }
        if let Some(copying) = self.copying.take() {
            out.push(Effect::CancelFetch(copying.fetch));
        }
    }
}
