//! The acceptor: what a replica accepts, promises and logs, and how it answers.

use std::collections::BTreeMap;

use super::claims::{Claim, Subject};
use super::core::{Engine, Role};
use super::effect::{AppendSeq, Effect, Question, QuestionId};
use super::input::{Answer, Origin};
use super::receive::MAX_BALLOT_ID;
use super::report::Report;
use super::vote_cache::CachedVote;
use super::vote_cache::VoteCache;
use super::window::{Newest, Place};
use crate::format::Record;
use crate::types::{Ballot, Decree, Instant, Position, RareBranch};
use crate::wire::{Header, Message, Prepare, PrepareAccepted, Vote};

/// The most answers that may wait for the application. Beyond that the oldest one is dropped, like a lost
/// message.
const MAX_QUESTIONS: usize = 64;

/// A positive answer that the protocol allows, and that waits for the application's consent [PROTO-85].
#[derive(Clone, Copy, Debug)]
pub(super) enum PositiveAnswer {
    /// VoteAccepted for this vote.
    Vote { to: Origin, vote: Position, relinquish: bool },
    /// PrepareAccepted for this Prepare of a candidate with this newest vote.
    Promise { to: Origin, prepare: Position, newest: Newest },
}

/// What the acceptor keeps beside the accepted vote and the promise.
#[derive(Debug)]
pub(super) struct Acceptor {
    /// When `accepted` was received or proposed; `None` if a restart found it in the log.
    pub(super) received_at: Option<Instant>,
    /// When this replica last acknowledged a vote of this configuration.
    pub(super) acknowledged_at: Option<Instant>,
    /// The highest ballot in any verified message of this configuration. A candidate chooses a higher one.
    pub(super) highest_seen: Ballot,
    pub(super) cache: VoteCache,
    /// The application's number in the next VoteAccepted messages.
    pub(super) vote_payload: u64,
    /// Whether to answer votes and Prepares positively, if the settings replace the question by this flag.
    pub(super) accept_messages: bool,
    /// Positive answers that wait for the application's consent.
    pub(super) questions: BTreeMap<QuestionId, PositiveAnswer>,
}

impl Acceptor {
    pub(super) fn new(max_cache_len: u64) -> Acceptor {
        Acceptor {
            received_at: None,
            acknowledged_at: None,
            highest_seen: Ballot::EMPTY,
            cache: VoteCache::new(max_cache_len),
            vote_payload: 0,
            accept_messages: true,
            questions: BTreeMap::new(),
        }
    }

    pub(super) const fn set_payload(&mut self, payload: u64) {
        self.vote_payload = payload;
    }

    pub(super) const fn set_accepting(&mut self, yes: bool) {
        self.accept_messages = yes;
    }
}

impl Engine {
    /// Accepts or refuses the cached votes, as one batch [PROTO-77..84].
    pub(super) fn on_cached_votes(&mut self) {
        if self.has_log_backlog() {
            return;
        }
        match self.role {
            Role::Initializing => return,
            Role::Inactive => return self.acceptor.cache.clear(),
            Role::Secondary | Role::Preparing | Role::Primary => {}
        }
        let batch = self.acceptor.cache.take();
        if self.proposer.relinquishing || self.stopped {
            return;
        }
        // The connection of the last accepted vote. Of several votes on one connection only the last one is
        // answered [PROTO-80] [HARD-327].
        let mut unanswered: Option<Origin> = None;
        let mut accepted_any = false;
        for CachedVote { from, at, vote } in batch {
            if let Some(origin) = unanswered.take_if(|origin| origin.connection != from.connection)
                && self.answer_accepted(&origin)
            {
                return self.elect_after_relinquish();
            }
            let position = vote.position();
            let current = self.accepted.position();
            let place = self.place_of(&vote);
            if place == Place::Known {
                // The newest one is acknowledged again.
                unanswered = Some(from);
            } else if place == Place::Old {
                if position.ballot < self.promised || position.decree.next() < current.decree {
                    self.answer_not_accepted(&from, 0);
                }
            } else if place == Place::Next {
                if position.is_same(&current) && !vote.same_value(&self.accepted) {
                    if position.ballot < self.promised {
                        // The accepted vote may be a synthetic one, with the value of a later primary [XFER-16].
                        self.answer_not_accepted(&from, self.acceptor.vote_payload);
                    } else {
                        // The sender has proposed two values under one ballot [DEC-21].
                        self.report(Report::ConflictingVote(vote.header().member));
                    }
                    continue;
                }
                if self.role == Role::Primary {
                    self.become_secondary();
                    self.propose_or_demote();
                }
                self.accept(vote, Some(at));
                accepted_any = true;
                unanswered = Some(from);
            } else {
                // Votes before this one are missing, so this replica is behind [PROTO-79].
                if let Some(origin) = unanswered {
                    self.answer_accepted(&origin);
                }
                return self.initialize();
            }
        }
        if let Some(origin) = unanswered
            && self.answer_accepted(&origin)
        {
            return self.elect_after_relinquish();
        }
        if accepted_any {
            self.become_secondary();
        }
    }

    /// The primary has given up leadership, so this replica calls an election at once [PROTO-84]. A candidate
    /// starts again, because its Prepare names a decree that is no longer the newest [PROTO-96].
    fn elect_after_relinquish(&mut self) {
        if self.role == Role::Preparing {
            self.become_secondary();
        }
        self.election.is_forced = true;
    }

    /// Answers the newest accepted vote [PROTO-81]. Returns true if the primary gives up leadership with that
    /// vote and an election has to follow [PROTO-84].
    fn answer_accepted(&mut self, to: &Origin) -> bool {
        let relinquish = self.accepted.relinquish();
        if self.accepted.ballot() < self.promised {
            self.answer_not_accepted(to, self.acceptor.vote_payload);
            self.election.is_forced |= relinquish;
            return relinquish;
        }
        let answer = PositiveAnswer::Vote { to: *to, vote: self.accepted.position(), relinquish };
        let cookie = self.accepted.cookie().clone();
        let from = self.accepted.header().member;
        self.answer_positively(answer, Question::AcceptMessage { from, cookie }) && relinquish
    }

    /// Sends the answer if the application allows it, or asks the application first [PROTO-85]. Returns true if
    /// the answer was sent.
    fn answer_positively(&mut self, answer: PositiveAnswer, question: Question) -> bool {
        if self.settings.use_global_accept_flag {
            if self.acceptor.accept_messages {
                self.deliver(answer);
            }
            return self.acceptor.accept_messages;
        }
        let id = self.ask(question);
        self.acceptor.questions.insert(id, answer);
        if self.acceptor.questions.len() > MAX_QUESTIONS {
            self.acceptor.questions.pop_first();
        }
        false
    }

    pub(super) fn on_answered(&mut self, question: QuestionId, answer: Answer) {
        match answer {
            Answer::Accept(accept) => {
                if let Some(positive) = self.acceptor.questions.remove(&question).filter(|_| accept) {
                    self.deliver(positive);
                }
            }
            Answer::MayLead(verdict) => self.on_may_lead(question, verdict),
        }
    }

    /// Sends a positive answer, unless the state has changed while the application was asked.
    fn deliver(&mut self, answer: PositiveAnswer) {
        match answer {
            PositiveAnswer::Vote { to, vote, relinquish } => {
                // Only the newest vote under the promised ballot is acknowledged [PROTO-16]. If it is linked, that also
                // acknowledges those before it [V7-13].
                let current = self.accepted.position();
                let is_held = current == vote || (self.accepted.is_linked() && current.ballot == vote.ballot);
                if is_held && self.promised == vote.ballot {
                    self.acceptor.acknowledged_at = Some(self.now);
                    // Without a ballot it counts for nothing, even at a primary that does not know non-voting members.
                    let ballot = if self.votes && !self.lacks_state { self.promised } else { Ballot::EMPTY };
                    let header = Header { payload: self.acceptor.vote_payload, ..self.own_header(ballot) };
                    self.answer(&to, Message::VoteAccepted(header));
                    self.election.is_forced |= relinquish;
                }
            }
            PositiveAnswer::Promise { to, prepare, newest } => {
                // The promise must still be the newest, and cover every accepted decree [PROTO-15].
                if self.promised == prepare.ballot && !newest.is_behind(&self.newest()) {
                    let header = Header { decree: prepare.decree, ..self.own_header(prepare.ballot) };
                    let vote = self.reported_vote(&newest);
                    self.answer(&to, Message::PrepareAccepted(PrepareAccepted { header, vote }));
                }
            }
        }
    }

    fn answer_not_accepted(&mut self, to: &Origin, payload: u64) {
        if self.promised.id > MAX_BALLOT_ID {
            // A legacy primary would adopt this ballot, and each replica that outbids it would crash
            // [HARD-306].
            return self.report(Report::BallotsExhausted);
        }
        let header = Header { payload, ..self.own_header(self.promised) };
        self.answer(to, Message::NotAccepted(header));
    }

    /// Handles a Prepare (phase 1a): promises its ballot, or refuses [PROTO-87..91].
    pub(super) fn on_prepare(&mut self, from: &Origin, prepare: Prepare) {
        let position = prepare.header.position();
        let decree = self.accepted.decree();
        let both_vote = self.votes && self.is_voter(prepare.header.member);
        if self.proposer.relinquishing
            || position.ballot == Ballot::EMPTY
            || !both_vote
            || self.bound_until().is_some()
        {
            return;
        }
        let newest = self.newest_in(&prepare.header);
        if position.ballot < self.promised || newest.is_behind(&self.newest()) {
            // A candidate that is exactly one decree behind gets no answer [HARD-326].
            if position.decree.next() < decree || position.ballot < self.promised || newest.is_linked {
                self.answer_not_accepted(from, 0);
            }
            return;
        }
        // Only this replica may ask for promises of its own ballots [PROTO-7].
        if position.ballot.member == self.settings.member {
            return;
        }
        if self.role == Role::Initializing {
            return self.keep_prepare(from, prepare);
        }
        let question =
            Question::AcceptMessage { from: prepare.header.member, cookie: prepare.cookie.clone() };
        self.log_promise(prepare);
        self.answer_positively(PositiveAnswer::Promise { to: *from, prepare: position, newest }, question);
        if position.decree > decree { self.initialize() } else { self.become_secondary() }
    }

    /// Handles a refusal of this replica's vote or Prepare: the sender has promised a higher ballot, or is
    /// ahead [PROTO-92] [HARD-325].
    pub(super) fn on_not_accepted(&mut self, header: &Header) {
        let position = header.position();
        if self.role == Role::Initializing {
            return;
        }
        let claim = Claim::Position(position);
        // With several votes in flight a member that refuses may never reach the newest one, yet be needed for a majority.
        let is_in_flight =
            self.proposer.outstanding.front().is_some_and(|first| first.vote.decree() <= position.decree);
        if position.is_lower(&self.accepted.position()) && !is_in_flight {
            if self.role == Role::Preparing
                && position.ballot > self.promised
                && self.may_act_on(header.member, Subject::Refusal)
            {
                self.back_off(header.member, Subject::Refusal, claim);
                self.retry_candidacy_soon();
            }
            return;
        }
        if position.decree <= self.accepted.decree() && position.ballot <= self.promised {
            return;
        }
        // The first refusal of a member is enough to step down or to raise the promise. After a refusal that
        // proved wrong, the engine ignores that member as long as a majority answers [HARD-391].
        if self.claimed_wrongly(header.member, Subject::Refusal) {
            if matches!(self.role, Role::Primary | Role::Preparing) {
                self.on_objection(header.member, claim);
            }
            return;
        }
        self.back_off(header.member, Subject::Refusal, claim);
        if position.decree > self.accepted.decree() {
            self.initialize();
        } else {
            // Promises the ballot to its owner, as if its Prepare had arrived, in the version of the message
            // [WIRE-108].
            let header = Header { decree: self.accepted.decree(), checksum: 0, payload: 0, ..*header };
            self.log_promise(Prepare { header, cookie: bytes::Bytes::new() });
            self.become_secondary();
        }
    }

    /// ACCEPT: accepts a vote for the same decree or the next one. A vote for the next decree proves that the
    /// previous one has passed (is committed) [PROTO-66]. A linked vote says what has passed [V7-15].
    pub(super) fn accept(&mut self, vote: Vote, received_at: Option<Instant>) {
        let is_linked = vote.is_linked();
        assert!(
            is_linked || vote.position().is_next(&self.accepted.position()),
            "an accepted vote is next to the previous one"
        );
        assert_eq!(
            vote.header().configuration,
            self.configuration.number,
            "votes are of the voting configuration"
        );
        if vote.decree() > self.accepted.decree() {
            if !is_linked {
                self.pass(self.accepted.clone(), Vec::new(), None);
            }
            let own = self.promised.member == self.settings.member;
            let delay = if own { self.settings.heartbeat_interval } else { self.silence() };
            self.election.at = Some(received_at.unwrap_or(self.now) + delay);
        }
        let chosen = vote.chosen_before();
        if is_linked {
            self.make_room(vote.position());
        }
        self.log_vote(vote, received_at);
        if is_linked {
            self.pass_before(chosen.next());
        }
    }

    /// LOGV: appends a vote to the log, unless it is the accepted one again. Returns the number of the append
    /// that holds it [PROTO-67].
    pub(super) fn log_vote(&mut self, vote: Vote, received_at: Option<Instant>) -> AppendSeq {
        let current = self.accepted.position();
        if vote.position() == current {
            // The vote differs only in version and checksum [PROTO-6]. The record in the log remains valid.
            assert!(vote.same_value(&self.accepted), "one value per decree and ballot");
            self.accepted = vote;
            self.acceptor.received_at = received_at;
            return self.log.last();
        }
        let follows = vote.is_linked() || vote.position().is_next(&current);
        assert!(follows, "records of a log follow each other [PROTO-18]");
        let new_log = self.start_log_if_due(vote.decree(), current.decree);
        let mut seq = self.append(Record::Vote(vote.clone()), new_log);
        if self.replaces_values(&vote) {
            RareBranch::ValuesReplaced.reached();
            // Only this record says that the votes before it in the log are void, so it must outlive the loss of a page [V7-21].
            seq = self.append(Record::Vote(vote.clone()), None);
        }
        self.note_defunct(vote.header().configuration.saturating_sub(1), Some(seq));
        let ballot = vote.ballot();
        self.accepted = vote;
        self.acceptor.received_at = received_at;
        self.raise_promise(ballot);
        self.start_checkpoint_if_due();
        seq
    }

    /// LOGP: promises the ballot of `prepare` and logs that, unless the ballot is promised already [PROTO-68].
    pub(super) fn log_promise(&mut self, mut prepare: Prepare) {
        let ballot = prepare.header.ballot;
        assert!(ballot >= self.promised, "promises never fall [PROTO-14]");
        if ballot > self.promised {
            let checkpoint = self.checkpoints.current().0;
            if checkpoint >= self.accepted.decree() && checkpoint > Decree::ZERO {
                // A checkpoint that is ahead of the log was copied [XFER-27]. A legacy replica would crash at
                // every start if a record covered by that checkpoint had a higher ballot [HARD-368].
                prepare.header.decree = prepare.header.decree.max(checkpoint.next());
            }
            self.append(Record::Prepare(prepare), None);
            self.raise_promise(ballot);
        }
    }

    pub(super) fn append(&mut self, record: Record, new_log: Option<Decree>) -> AppendSeq {
        let seq = self.log.append(&record, self.now, self.acceptor_state());
        self.mark_directory();
        self.out.push(Effect::Append { seq, record, new_log });
        seq
    }

    /// RAISE: raises the promised ballot, and gives its owner time before the next election [PROTO-69].
    fn raise_promise(&mut self, ballot: Ballot) {
        if ballot > self.promised {
            self.promised = ballot;
            let own = ballot.member == self.settings.member;
            let grace =
                if own { self.settings.heartbeat_interval } else { self.settings.new_leader_grace_period };
            self.election.at = self.election.at.map(|at| at.max(self.now + grace));
        }
    }
}
