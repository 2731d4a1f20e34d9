//! The acceptor validates ballots, caches the votes that cannot be accepted yet, and replies to votes and
//! Prepares.
//!
//! A positive reply needs the application's approval. It may therefore be sent later than the vote or the
//! Prepare was handled, and is checked again at that time.

use std::collections::{BTreeMap, VecDeque};

use super::context::{Context, Role};
use super::effect::{Question, QuestionId};
use super::emitter::Emitter;
use super::input::Origin;
use super::participation::Unready;
use super::report::Report;
use super::vote_cache::{CachedVote, VoteCache};
use super::window::Newest;
use crate::types::{Ballot, Decree, Instant, Position};
use crate::wire::{Header, Named, PrepareAccepted, Vote, VoteContent};

/// The maximum amount by which a ballot id may exceed the highest known id. A correct candidate raises the id
/// by only 1 [HARD-306].
const BALLOT_MARGIN: u32 = 1 << 20;

/// The maximum amount by which a purely informational message, such as a status reply, can raise this
/// replica's next ballot [HARD-306].
const HINT_MARGIN: u32 = 1 << 10;

/// The highest ballot id that this replica accepts or chooses [HARD-306].
pub(super) const MAX_BALLOT_ID: u32 = 1 << 31;

/// An acknowledgement or a promise that is sent only after the application has approved it [PROTO-85].
#[derive(Clone, Copy, Debug)]
pub(super) enum PositiveAnswer {
    /// A `VoteAccepted` reply. `vote` holds the decree and ballot of the acknowledged vote.
    Vote { to: Origin, vote: Position, relinquish: bool },
    /// A `PrepareAccepted` reply. `prepare` holds the decree and ballot of the Prepare, and `newest` is the
    /// candidate's newest vote.
    Promise { to: Origin, prepare: Position, newest: Newest },
}

/// What the engine must do after the acceptor has replied to a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterReply {
    Continue,
    /// The vote announces that the primary is stepping down [PROTO-84].
    StartElection,
}

impl AfterReply {
    const fn for_vote(relinquish: bool) -> AfterReply {
        if relinquish { AfterReply::StartElection } else { AfterReply::Continue }
    }
}

/// The acceptor's state, except for the accepted vote and the promised ballot, which are in `Context`.
#[derive(Debug)]
pub(super) struct Acceptor {
    /// When the newest accepted vote was received or proposed; `None` if it was read from the log at startup.
    received_at: Option<Instant>,
    /// When this replica last acknowledged a vote of this configuration.
    acknowledged_at: Option<Instant>,
    /// When the last vote arrived, if its ballot was lower than the ballot that this replica had promised.
    stale_vote_at: Option<Instant>,
    /// The highest ballot in any verified message of this configuration. A candidate chooses a higher one.
    highest_seen: Ballot,
    cache: VoteCache,
    /// The number that the application attaches to the next VoteAccepted messages.
    vote_payload: u64,
    /// Whether to acknowledge votes and Prepares. If `use_global_accept_flag` is set, the engine uses this
    /// field instead of asking the application.
    accept_messages: bool,
    /// The acknowledgements and promises that wait for the application's approval, keyed by the id of the
    /// question to the application.
    awaiting_approval: BTreeMap<QuestionId, PositiveAnswer>,
}

impl Acceptor {
    pub(super) fn new(max_cache_len: u64) -> Acceptor {
        Acceptor {
            received_at: None,
            acknowledged_at: None,
            stale_vote_at: None,
            highest_seen: Ballot::EMPTY,
            cache: VoteCache::new(max_cache_len),
            vote_payload: 0,
            accept_messages: true,
            awaiting_approval: BTreeMap::new(),
        }
    }

    pub(super) const fn set_payload(&mut self, payload: u64) {
        self.vote_payload = payload;
    }

    pub(super) const fn set_accepting(&mut self, yes: bool) {
        self.accept_messages = yes;
    }

    pub(super) const fn cache(&self) -> &VoteCache {
        &self.cache
    }

    pub(super) const fn received_at(&self) -> Option<Instant> {
        self.received_at
    }

    pub(super) const fn payload(&self) -> u64 {
        self.vote_payload
    }

    /// Validates the ballot of a message, and returns false if the message must be dropped. Also tracks the
    /// highest ballot seen, so that this replica can choose a higher one as a candidate. `sets_ballot` is
    /// true if the message asks for a promise or an acceptance, and does not just report a ballot [HARD-306].
    pub(super) fn check_ballot(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        header: &Header,
        sets_ballot: bool,
    ) -> bool {
        let is_plausible = self.is_plausible(cx, header.ballot);
        if header.ballot.id > MAX_BALLOT_ID || (sets_ballot && !is_plausible) {
            out.report(Report::AbsurdBallot(header.member));
            return false;
        }
        if !cx.can_encode(header.ballot.member) {
            out.report(Report::CannotEncode(header.member));
            return false;
        }

        let highest = cx.promised.id.max(self.highest_seen.id);
        let is_small_step = header.ballot.id <= highest.saturating_add(HINT_MARGIN);
        if is_plausible && (sets_ballot || is_small_step) {
            self.highest_seen = self.highest_seen.max(header.ballot);
        }
        true
    }

    /// Returns true if a correct candidate could have chosen `ballot`, which means that it is not too far
    /// above the highest known ballot [HARD-306].
    pub(super) fn is_plausible(&self, cx: &Context, ballot: Ballot) -> bool {
        let highest = cx.promised.id.max(self.highest_seen.id);
        ballot.id <= MAX_BALLOT_ID && ballot.id <= highest.saturating_add(BALLOT_MARGIN)
    }

    /// Returns a new ballot for this replica that is higher than every known ballot.
    pub(super) fn next_ballot(&self, cx: &Context) -> Ballot {
        let me = cx.settings.member;
        let mut ballot = Ballot::new(cx.promised.id.saturating_add(1), me);
        if ballot < self.highest_seen {
            ballot.id = self.highest_seen.id.saturating_add(1);
        }
        ballot
    }

    /// Adds a verified vote to the cache. `votes_must_wait` is true if the cache cannot be emptied at once,
    /// so that its size must be limited.
    pub(super) fn cache_verified(&mut self, cx: &Context, cached: CachedVote, votes_must_wait: bool) {
        self.stale_vote_at = if cached.vote.ballot() < cx.promised { Some(cx.now) } else { None };
        self.cache.push(cached, votes_must_wait);
    }

    pub(super) fn take_cached_votes(&mut self) -> VecDeque<CachedVote> {
        self.cache.take()
    }

    pub(super) fn keep_cached_votes(&mut self, votes: VecDeque<CachedVote>) {
        self.cache.put_back(votes);
    }

    pub(super) fn reuse_cache(&mut self, emptied: VecDeque<CachedVote>) {
        self.cache.reuse(emptied);
    }

    pub(super) fn drop_cached_votes(&mut self) {
        self.cache.clear();
    }

    pub(super) const fn note_accepted(&mut self, received_at: Option<Instant>) {
        self.received_at = received_at;
    }

    /// Replies to the newest accepted vote [PROTO-81].
    pub(super) fn answer_accepted(&mut self, cx: &Context, out: &mut Emitter, to: &Origin) -> AfterReply {
        let relinquish = cx.accepted.relinquish();
        if cx.accepted.ballot() < cx.promised {
            out.answer_not_accepted(cx, to, self.vote_payload);
            return AfterReply::for_vote(relinquish);
        }
        let answer = PositiveAnswer::Vote { to: *to, vote: cx.accepted.position(), relinquish };
        let cookie = cx.accepted.cookie().clone();
        let from = cx.accepted.header().member;
        self.answer_positively(cx, out, answer, Question::AcceptMessage { from, cookie })
    }

    /// Sends an acknowledgement or a promise once the application has approved it. The application approves
    /// either through the `accept_messages` flag or by replying to `question` [PROTO-85].
    pub(super) fn answer_positively(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        answer: PositiveAnswer,
        question: Question,
    ) -> AfterReply {
        if cx.settings.use_global_accept_flag {
            return if self.accept_messages { self.deliver(cx, out, answer) } else { AfterReply::Continue };
        }
        let id = out.ask(question);
        self.awaiting_approval.insert(id, answer);
        // If the application does not answer, drop the oldest reply, as a lost packet would.
        if self.awaiting_approval.len() > cx.settings.limits.unapproved_answers {
            self.awaiting_approval.pop_first();
        }
        AfterReply::Continue
    }

    /// Handles the application's decision on whether to send an acknowledgement or a promise, and sends the
    /// message if it is approved.
    pub(super) fn on_consent(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        question: QuestionId,
        is_approved: bool,
    ) -> AfterReply {
        match self.awaiting_approval.remove(&question) {
            Some(answer) if is_approved => self.deliver(cx, out, answer),
            Some(_) | None => AfterReply::Continue,
        }
    }

    /// Sends an acknowledgement or a promise, unless it became stale while it awaited the application's
    /// approval.
    fn deliver(&mut self, cx: &Context, out: &mut Emitter, answer: PositiveAnswer) -> AfterReply {
        match answer {
            PositiveAnswer::Vote { to, vote, relinquish } => {
                // Only the newest vote under the promised ballot is acknowledged [PROTO-16]. The
                // acknowledgement of a vote with a `Link` to its predecessor also covers the earlier
                // votes [V7-13].
                let newest = cx.accepted.position();
                let is_covered_by_link = cx.accepted.is_linked() && newest.ballot == vote.ballot;
                let is_held = newest == vote || is_covered_by_link;
                if is_held && cx.promised == vote.ballot {
                    self.send_acknowledgement(cx, out, &to);
                    return AfterReply::for_vote(relinquish);
                }
            }
            PositiveAnswer::Promise { to, prepare, newest } => {
                // Reply only if this replica has promised no higher ballot since, and the candidate's log is
                // still not behind [PROTO-15].
                if cx.promised == prepare.ballot && !newest.is_behind(&cx.newest()) {
                    let header = Header { decree: prepare.decree, ..cx.own_header(prepare.ballot) };
                    let vote = reported_vote(cx, &newest);
                    out.answer(cx, &to, Named::PrepareAccepted(PrepareAccepted { header, vote }));
                }
            }
        }
        AfterReply::Continue
    }

    #[inline]
    fn send_acknowledgement(&mut self, cx: &Context, out: &mut Emitter, to: &Origin) {
        self.acknowledged_at = Some(cx.now);
        let header = Header { payload: self.vote_payload, ..cx.term_header() };
        let counts_for_majority = cx.is_voting && !cx.waits_for_state();
        let reply =
            if counts_for_majority { Named::VoteAccepted(header) } else { Named::VoteLearned(header) };
        out.answer(cx, to, reply);
    }

    /// Returns true if the reply to a heartbeat may also acknowledge the primary's vote for `decree`. In that
    /// case, updates the time of the last acknowledgement.
    pub(super) fn renew_acknowledgement(&mut self, cx: &Context, decree: Decree) -> bool {
        let is_newest = cx.accepted.position() == Position::new(decree, cx.promised);
        if !is_newest || !cx.log.all_durable() {
            return false;
        }
        let may_acknowledge = self.accept_messages && !cx.waits_for_state();
        // A heartbeat can only repeat an acknowledgement, because the application approves the first one.
        if !may_acknowledge || self.acknowledged_at.is_none() {
            return false;
        }
        self.acknowledged_at = Some(cx.now);
        true
    }

    /// Returns the reason why this replica has not acknowledged a vote recently, or `None` if it acknowledges
    /// votes without delay.
    pub(super) fn reason_for_no_acks(&self, cx: &Context, now: Instant) -> Option<Unready> {
        let is_recent = |at: Instant| now.since(at) < cx.activity_window();
        if cx.log.pending_since().is_some_and(|since| !is_recent(since)) {
            Some(Unready::LogHangs)
        } else if self.acknowledged_at.is_some_and(is_recent) {
            None
        } else if self.stale_vote_at.is_some_and(is_recent) {
            Some(Unready::HigherPromise)
        } else if !self.accept_messages || !self.awaiting_approval.is_empty() {
            Some(Unready::NoConsent)
        } else {
            Some(Unready::NoVotes)
        }
    }

    /// This replica has accepted a vote of a primary within the last election delay.
    pub(super) fn has_recent_vote(&self, cx: &Context) -> bool {
        let recent = |at| cx.now.since(at) < cx.election_delay;
        cx.role == Role::Secondary && self.received_at.is_some_and(recent)
    }

    /// Forgets the ballots, votes and answers of the previous configuration.
    pub(super) fn configuration_changed(&mut self) {
        self.highest_seen = Ballot::EMPTY;
        self.received_at = None;
        self.acknowledged_at = None;
        self.cache.clear();
        self.awaiting_approval.clear();
    }
}

/// Returns true if the primary may respond to `refusal` by raising its own ballot. The refusing member's log
/// must not be ahead. Its promised ballot must not be far higher either, because large jumps could exhaust
/// the ballot numbers.
pub(super) fn can_outbid(cx: &Context, refusal: Position) -> bool {
    refusal.decree <= cx.accepted.decree() && refusal.ballot.id <= cx.promised.id.saturating_add(HINT_MARGIN)
}

/// Returns the newest vote, for inclusion in a promise to a candidate. If the newest votes of both replicas
/// carry a `Link`, the contents are omitted, because the candidate needs only the decree and ballot. The full
/// vote could also exceed the message limit, since batching reserves no room for the `Link` [V7-17].
fn reported_vote(cx: &Context, candidate: &Newest) -> Vote {
    if !(candidate.is_linked && cx.accepted.is_linked()) {
        return cx.accepted.clone();
    }
    Vote::with_link(*cx.accepted.header(), &VoteContent::default(), cx.accepted.link())
        .expect("an empty vote can be encoded in the version of the accepted one")
}
