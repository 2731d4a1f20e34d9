//! Learning: finds out from status answers which member is ahead, and fetches votes or a checkpoint from it.

mod linked;
mod records;
mod silent;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddrV4;
use std::time::Duration;

use super::acceptor::Acceptor;
use super::claims::{Claim, Claims, Subject};
use super::context::{Context, Role};
use super::effect::{Effect, FetchId, FetchKind};
use super::emitter::Emitter;
use super::input::FetchOutcome;
use super::prng::Prng;
use super::report::Report;
use super::window::{LogWindow, Newest};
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
    learn: SocketAddrV4,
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
    pub(super) learn: SocketAddrV4,
    pub(super) log: LogRange,
}

impl MemberStatus {
    const fn source(&self) -> Source {
        Source { member: self.member, learn: self.learn, log: self.log }
    }
}

/// The next action, as decided from the other members' status replies.
pub(super) enum RoundOutcome {
    /// Too few members have answered, or a transfer is running.
    Undecided,
    /// Fetch the votes from this decree on.
    FetchVotes(Source, Decree),
    CopyState(Source),
    /// No member can serve a newer log or checkpoint. `is_led` is true if the set nevertheless seems to have
    /// a primary: a member reports a higher decree than this replica has, and votes for later decrees are
    /// arriving.
    UpToDate {
        is_led: bool,
    },
}

/// The next action when a log fetch ends without closing the gap between the log and the cached votes.
pub(super) enum Sequel {
    NewRound,
    OtherSource,
}

/// The state of a running transfer of votes from another member (LEARN in the specification, XFER-14).
#[derive(Debug)]
struct Learning {
    fetch: FetchId,
    source: MemberId,
    /// The decree of the newest checkpoint of the member that this replica fetches from.
    checkpoint: Decree,
    /// The vote that the member being fetched from holds for this replica's last committed decree.
    base: Option<Vote>,
    /// The decree of the last fetched vote that has a `Link` to its predecessor.
    reached: Option<Decree>,
    /// The decree of the oldest cached vote. The fetch may end when it reaches this decree, because the cache
    /// continues from there.
    need: Option<Decree>,
    /// The position of the last vote or reconfiguration decision that the transfer has delivered.
    last: Option<Position>,
    /// The decree and ballot of the newest accepted vote when the fetch started.
    started_at: Position,
    /// The decree of the last fetched vote that has no `Link` to its predecessor. Set only if the local log
    /// has the same value for that decree, under any ballot.
    same_value: Option<Decree>,
    /// The proposer of the last fetched vote, if the local log has a different value for the same decree and
    /// ballot. Such a conflict need not be an error. One of the two votes may have been constructed by a
    /// replica that was catching up, and a vote with a higher ballot then replaces both [XFER-16].
    conflict: Option<MemberId>,
    /// Buffers fetched votes that have a `Link` to their predecessor and are not in the local log. They are
    /// accepted once the last buffered vote is newer than the newest local vote [V7-18].
    pending: VecDeque<Vote>,
    /// The total length of the votes in `pending`, in bytes.
    pending_len: u64,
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
    empty: BTreeMap<MemberId, u32>,
    /// The running transfer of votes, if any.
    learning: Option<Learning>,
    /// The running copy of a checkpoint that will replace this replica's state. The tuple holds the transfer
    /// id, the source member, and the checkpoint's announced decree.
    copying: Option<(FetchId, MemberId, Decree)>,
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
        let learning = self.learning.as_ref().map(|learning| (learning.fetch, learning.source));
        let copying = self.copying.map(|(fetch, source, _)| (fetch, source));
        if let Some((_, source)) = learning.or(copying).filter(|(running, _)| *running == fetch) {
            self.silent.add(cx, source);
        }
    }

    /// Cancels the running fetch, and marks the member that served it as unresponsive. Does nothing if
    /// `member` serves the fetch. Returns true if a fetch was cancelled.
    pub(super) fn do_without_source(&mut self, cx: &Context, out: &mut Emitter, member: MemberId) -> bool {
        let source = self.learning.as_ref().map(|learning| learning.source);
        let source = source.or(self.copying.map(|(_, source, _)| source));
        let Some(source) = source.filter(|source| *source != member) else { return false };
        self.silent.give_up(cx, source);
        self.abandon_transfer(out);
        true
    }

    /// Whether this replica may now act on an invitation from `member` to join a configuration.
    pub(super) fn takes_invitation(&self, cx: &Context, member: MemberId) -> bool {
        !self.is_busy() && !self.silent.ignores(cx, member)
    }

    /// Returns true if the log of `source` may still hold the entries that this replica needs.
    pub(super) fn has_log(&self, source: MemberId) -> bool {
        self.empty.get(&source).is_none_or(|empty| *empty < MAX_EMPTY_ANSWERS)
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
        let has_lost =
            move |answer: &&MemberStatus| i128::from(answer.received_ago) >= time.as_millis().cast_signed();
        self.answers.values().filter(has_lost).map(|answer| answer.member)
    }

    /// Returns true if this replica proposed its newest vote itself and, according to the replies to the
    /// current round of status queries, no majority holds that vote.
    pub(super) fn is_alone_ahead(&self, cx: &Context) -> bool {
        let own = cx.newest();
        let lacks_it = |theirs: &Newest| {
            theirs.is_behind(&own) || (!own.is_linked && theirs.position.is_lower(&own.position))
        };
        let has_it = |answer: &&MemberStatus| cx.is_voter(answer.member) && !lacks_it(&answer.newest);
        cx.accepted.ballot().member == cx.settings.member
            && self.answers.values().filter(has_it).count() < cx.others_needed()
    }

    /// Returns the shortest time since receiving a vote that any member has reported in its status reply.
    pub(super) fn youngest_vote(&self) -> Duration {
        let youngest = self.answers.values().map(|answer| answer.received_ago).min();
        Duration::from_millis(youngest.unwrap_or(i64::MAX).max(0).unsigned_abs())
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

    /// Records a member's status reply for this round. `learn` is the address of the member's learn port.
    pub(super) fn note_answer(&mut self, cx: &Context, learn: SocketAddrV4, response: &StatusResponse) {
        let member = response.header.member;
        let newest = cx.newest_in(&response.header);
        self.answers.insert(
            member,
            MemberStatus {
                member,
                learn,
                newest,
                received_ago: response.last_received_ago,
                log: response.log,
            },
        );
    }

    /// Evaluates the status replies, and chooses the member to fetch from. `cached` is the decree of the
    /// oldest vote in the cache [XFER-10].
    pub(super) fn judge_round(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        prng: &mut Prng,
        claims: &mut Claims,
        window: &LogWindow,
        cached: Option<Decree>,
    ) -> RoundOutcome {
        // If the members that claim to be ahead cannot serve anything, ignore them and choose again.
        loop {
            match self.choose_source(cx, prng, claims, window, cached) {
                Ok(outcome) => return outcome,
                Err(unproved) => {
                    for answer in unproved {
                        claims.back_off(
                            cx,
                            out,
                            answer.member,
                            Subject::Position,
                            Claim::Position(answer.newest.position),
                        );
                    }
                }
            }
        }
    }

    /// Chooses the member to catch up from. If no member that is ahead has a usable log or checkpoint, the
    /// error holds the status replies of the members that are ahead. A member is ignored for a while if it
    /// failed to serve the entries that it reported [HARD-391].
    fn choose_source(
        &mut self,
        cx: &Context,
        prng: &mut Prng,
        claims: &Claims,
        window: &LogWindow,
        cached: Option<Decree>,
    ) -> Result<RoundOutcome, Vec<MemberStatus>> {
        let current = cx.accepted.position();
        // First separate the answers that count from those of members that are ahead but ignored. A member is
        // silent if a recent fetch from it has timed out.
        let split = |takes_silent: bool| -> (Vec<MemberStatus>, Vec<MemberStatus>) {
            self.answers.values().copied().partition(|answer| {
                !window.is_ahead(cx, &answer.newest)
                    || (claims.may_act_on(cx, answer.member, Subject::Position)
                        && (takes_silent || !self.avoids(cx, answer.member)))
            })
        };
        let is_majority = |answers: &[MemberStatus]| {
            answers.iter().filter(|answer| cx.is_voter(answer.member)).count() >= cx.others_needed()
        };
        // The logs of any majority together hold all chosen votes. So this replica need not wait for a member
        // that timed out in a fetch, if the other members that answered form a majority with this
        // replica [XFER-53].
        let (mut answers, mut ignored) = split(false);
        if !is_majority(&answers) {
            (answers, ignored) = split(true);
        } else if ignored.iter().any(|answer| self.avoids(cx, answer.member)) {
            self.silent.wait_anew();
        }
        if self.is_busy() || !is_majority(&answers) {
            return Ok(RoundOutcome::Undecided);
        }
        // `live` is the first cached vote that the log lacks. It shows that a primary is sending votes.
        let live = cached.filter(|first| *first > current.decree);
        let serves_log = |answer: &&MemberStatus| {
            answer.log.min_decree_in_log <= asks_from(cx, window, answer) && self.has_log(answer.member)
        };
        let is_fresh = |answer: &&MemberStatus| !self.failed_logs.contains(&answer.member);
        let ahead_of = |reference: Position| {
            move |answer: &&MemberStatus| {
                if cx.accepted.is_linked() || answer.newest.is_linked {
                    // A member whose newest vote has a higher ballot may be ahead although its log is
                    // shorter. So the length of its log matters only if the fetch must close the gap up to
                    // the votes in this replica's cache.
                    window.is_ahead(cx, &answer.newest)
                        && (reference == current || answer.newest.position.decree >= reference.decree)
                } else {
                    answer.newest.position.is_higher(&reference)
                }
            }
        };
        let sources = |reference: Position| -> Vec<MemberStatus> {
            answers.iter().filter(serves_log).filter(ahead_of(reference)).copied().collect()
        };
        let may_come = self.answers.len() < cx.peers.len();
        // The best source is a log that reaches the cached votes, and the next best is any log that is ahead.
        let mut usable = match live {
            Some(first) => sources(Position::new(first.previous(), current.ballot)),
            None => Vec::new(),
        };
        if usable.is_empty() {
            usable = sources(current);
        }
        if !usable.is_empty() {
            let fresh: Vec<MemberStatus> = usable.iter().filter(is_fresh).copied().collect();
            let Some(best) = self.silent.best(cx, fresh, may_come) else {
                return Ok(RoundOutcome::Undecided);
            };
            let answer = prng.choose(&best).ok_or(usable)?;
            return Ok(RoundOutcome::FetchVotes(answer.source(), asks_from(cx, window, answer)));
        }
        // No log has the needed entries, so only a checkpoint can help.
        let ahead: Vec<MemberStatus> = answers.iter().filter(ahead_of(current)).copied().collect();
        if !ahead.is_empty() {
            return self.choose_checkpoint(cx, prng, claims, window, &ahead, &answers).ok_or(ahead);
        }
        Ok(RoundOutcome::UpToDate { is_led: !ignored.is_empty() && live.is_some() })
    }

    /// Chooses the newest checkpoint to copy, because the members that are ahead no longer have the log
    /// records that this replica needs. Prefers one of those members as the source [HARD-379].
    fn choose_checkpoint(
        &mut self,
        cx: &Context,
        prng: &mut Prng,
        claims: &Claims,
        window: &LogWindow,
        ahead: &[MemberStatus],
        answers: &[MemberStatus],
    ) -> Option<RoundOutcome> {
        let from = window.learns_from(cx);
        let fits = |answer: &&MemberStatus| {
            let decree = answer.log.checkpointed_decree;
            decree >= from
                && decree > Decree::ZERO
                && !self.failed_copies.contains(&answer.member)
                && claims.may_act_on(cx, answer.member, Subject::Checkpoint)
        };
        let is_ahead = ahead.iter().any(|answer| fits(&answer));
        let fitting = if is_ahead { ahead } else { answers }.iter().filter(fits).copied().collect();
        let Some(mut candidates) = self.silent.best(cx, fitting, self.answers.len() < cx.peers.len()) else {
            return Some(RoundOutcome::Undecided);
        };
        let highest = candidates.iter().map(|answer| answer.log.checkpointed_decree).max();
        candidates.retain(|answer| !is_ahead || Some(answer.log.checkpointed_decree) == highest);
        if candidates.is_empty() {
            // No member has a suitable checkpoint. Forget which members' log transfers came back empty, so
            // that a later status round tries those members again [HARD-372].
            self.empty.clear();
        }
        prng.choose(&candidates).map(|answer| RoundOutcome::CopyState(answer.source()))
    }

    /// Fetches the votes after the newest accepted one (LEARN in the specification) [XFER-14]. The replica
    /// remains Initializing until the transfer ends [XFER-21].
    pub(super) fn learn_from(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        acceptor: &Acceptor,
        source: Source,
        decree: Decree,
    ) {
        let Source { member: source, learn: from, log } = source;
        assert!(!self.is_busy(), "one transfer at a time");
        assert_eq!(cx.role, Role::Initializing, "learning replicas are initializing");
        self.silent.ask(source);
        let fetch = out.new_fetch();
        let header = Header { decree, ..cx.own_header(cx.accepted.ballot()) };
        self.learning = Some(Learning {
            fetch,
            source,
            checkpoint: log.checkpointed_decree,
            base: None,
            reached: None,
            need: acceptor.cache().first_decree(),
            last: None,
            started_at: cx.accepted.position(),
            same_value: None,
            conflict: None,
            pending: VecDeque::new(),
            pending_len: 0,
        });
        tracing::info!(%source, %from, decree = %header.decree, "learning");
        out.push(Effect::Fetch { fetch, from, request: Message::FetchVotes(header), kind: FetchKind::Votes });
    }

    /// Ends the running transfer of votes, if any, and records whether it advanced the local log.
    pub(super) fn end_transfer(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        claims: &mut Claims,
        empty: bool,
    ) -> Option<Sequel> {
        let learning = self.learning.take()?;
        if let Some(proposer) = learning.conflict {
            out.report(Report::ConflictingVote(proposer));
        }
        let advanced = cx.accepted.position() != learning.started_at;
        // If an old log file of the source is damaged or gone, each transfer ends at the same decree. The
        // replica then has to copy the source's checkpoint instead [XFER-54].
        let is_stuck = cx.settings.stores_state
            && (learning.last.is_some() || learning.reached.is_some())
            && cx.accepted.decree() < learning.checkpoint
            && !self.silent.has(learning.source);
        if advanced {
            self.empty.clear();
            claims.end_back_off(learning.source, Subject::Position);
        } else if empty || is_stuck {
            *self.empty.entry(learning.source).or_insert(0) += 1;
        }
        if advanced || self.answers.is_empty() {
            // Start a new status round, because choosing another source needs up-to-date status replies.
            return Some(Sequel::NewRound);
        }
        self.failed_logs.insert(learning.source);
        Some(Sequel::OtherSource)
    }

    pub(super) fn start_copy(&mut self, cx: &Context, out: &mut Emitter, source: Source) {
        self.silent.ask(source.member);
        let fetch = out.fetch_checkpoint(cx, source.learn, &source.log);
        self.copying = Some((fetch, source.member, source.log.checkpointed_decree));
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
        let Some((_, source, wanted)) = self.copying.take_if(|(id, ..)| *id == fetch) else { return false };
        if !matches!(outcome, FetchOutcome::CheckpointCopied { .. }) {
            self.failed_copies.insert(source);
            claims.back_off(cx, out, source, Subject::Checkpoint, Claim::Checkpoint(wanted));
        }
        true
    }

    /// Cancels the running fetch from another member, because the configuration that the fetch depends on has
    /// changed [XFER-21].
    pub(super) fn abandon_transfer(&mut self, out: &mut Emitter) {
        let learning = self.learning.take().map(|learning| learning.fetch);
        let copying = self.copying.take().map(|(fetch, ..)| fetch);
        for fetch in learning.into_iter().chain(copying) {
            out.push(Effect::CancelFetch(fetch));
        }
    }
}

/// Returns the first decree to request from `source`. If this replica is at decree 0, and the source has no
/// later checkpoint and a log that lacks only decree 0, the fetch starts at decree 1. That is safe, because
/// the entry of decree 0 is always empty [HARD-397].
fn asks_from(cx: &Context, window: &LogWindow, source: &MemberStatus) -> Decree {
    let log = &source.log;
    let newest = source.newest;
    // With pipelining, the source's log may count as newer although it ends at this replica's last committed
    // decree. Do not start fetching beyond the end of that log.
    let from = if newest.is_linked {
        window.learns_from(cx).min(newest.position.decree)
    } else {
        window.learns_from(cx)
    };
    let lacks_only_zero = log.min_decree_in_log == Decree(1) && log.checkpointed_decree == Decree::ZERO;
    // If the application keeps its state on disk, prefer fetching log entries to copying a checkpoint. After
    // copying a checkpoint, a member has no usable state until it has also copied the store. If all members
    // that accepted the checkpoint's decree took that path, only the source would have a usable state.
    let may_continue =
        cx.settings.stores_state && !cx.lacks_state && log.min_decree_in_log <= cx.accepted.decree().next();
    if (from == Decree::ZERO && lacks_only_zero) || may_continue {
        from.max(log.min_decree_in_log)
    } else {
        from
    }
}
