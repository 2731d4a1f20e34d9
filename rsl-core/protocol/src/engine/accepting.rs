//! The procedures of an acceptor: accept a vote, promise a ballot, log both, and hand the chosen votes to the
//! application.

use super::acceptor::{PositiveAnswer, can_outbid};
use super::claims::{Claim, Subject};
use super::context::Role;
use super::core::Engine;
use super::effect::{AppendSeq, Apply, ChangeToken, Effect, Question, RequestToken};
use super::input::Origin;
use super::leadership::Reason;
use super::report::Report;
use super::vote_cache::CachedVote;
use super::window::{Place, replaces_values};
use crate::format::Record;
use crate::types::{Ballot, Decree, Instant, RareBranch};
use crate::wire::{Header, Prepare, Vote};

impl Engine {
    /// Accepts or refuses the cached votes, as one batch [PROTO-77..84].
    pub(super) fn on_cached_votes(&mut self) {
        if self.has_log_backlog() {
            return;
        }
        match self.cx.role {
            Role::Initializing => return,
            Role::Inactive => return self.acceptor.drop_cached_votes(),
            Role::Secondary | Role::Preparing | Role::Primary => {}
        }
        let mut batch = self.acceptor.take_cached_votes();
        if self.proposer.is_relinquishing() || self.cx.stopped {
            return;
        }
        // Tracks the connection that still needs an acknowledgement. If consecutive votes arrive on one
        // connection, only the last vote is acknowledged [PROTO-80] [HARD-327].
        let mut unanswered: Option<Origin> = None;
        let mut accepted_any = false;
        while let Some(CachedVote { from, at, vote, was_kept }) = batch.pop_front() {
            if let Some(origin) = unanswered.take_if(|origin| origin.connection != from.connection)
                && self.acceptor.answer_accepted(&self.cx, &mut self.out, &origin)
            {
                return self.elect_after_relinquish();
            }
            let position = vote.position();
            let current = self.cx.accepted.position();
            let place = self.window.place_of(&self.cx, &vote);
            if place == Place::Known {
                // The log has this vote already, so the replica acknowledges its newest vote again.
                unanswered = Some(from);
            } else if place == Place::Old {
                // Refuse only if the sender is outdated. A vote for the previous decree may just be late.
                if position.ballot < self.cx.promised || position.decree.next() < current.decree {
                    self.out.answer_not_accepted(&self.cx, &from, 0);
                }
            } else if place == Place::Next {
                if position.is_same(&current) && !vote.same_value(&self.cx.accepted) {
                    if position.ballot < self.cx.promised {
                        // The different value need not be a conflict. While catching up, this replica may
                        // have constructed and logged a filler vote, which holds a later primary's value
                        // under the old ballot [XFER-16].
                        self.out.answer_not_accepted(&self.cx, &from, self.acceptor.payload());
                    } else {
                        // The sender has proposed two values under one ballot [DEC-21].
                        self.out.report(Report::ConflictingVote(vote.header().member));
                    }
                    continue;
                }
                if self.cx.role == Role::Primary || self.proposer.is_primary() {
                    self.become_secondary();
                    self.propose_or_demote();
                }
                self.accept(vote, Some(at));
                accepted_any = true;
                unanswered = Some(from);
            } else {
                // Votes before this one are missing, so this replica is behind [PROTO-79].
                if unanswered
                    .is_some_and(|origin| self.acceptor.answer_accepted(&self.cx, &mut self.out, &origin))
                {
                    self.stand_after_relinquish();
                }
                // The other members serve only the votes that are on their disks. A replica that is quicker
                // than those disks could never fetch this vote, and would always be one vote behind. So it
                // keeps the vote once, and drops it if fetching has not closed the gap.
                if !was_kept {
                    batch.push_front(CachedVote { from, at, vote, was_kept: true });
                    self.acceptor.keep_cached_votes(batch);
                }
                return self.initialize();
            }
        }
        self.acceptor.reuse_cache(batch);
        if let Some(origin) = unanswered
            && self.acceptor.answer_accepted(&self.cx, &mut self.out, &origin)
        {
            return self.elect_after_relinquish();
        }
        if accepted_any {
            self.become_secondary();
        }
    }

    /// Returns true if pending log writes must finish before the replica accepts or proposes another vote.
    /// Waiting bounds the memory that those writes use. It also lets a due checkpoint start, because the
    /// entry after the checkpoint must be durable first [XFER-34].
    pub(super) fn has_log_backlog(&self) -> bool {
        self.cx.log.pending_len() > self.cx.settings.max_cache_len
            || self.checkpoints.save_waits_for_log(&self.cx, &self.subscription)
    }

    /// The primary has given up leadership, so this replica calls an election: at once, unless the primary
    /// has named another successor [PROTO-84]. A candidate starts again, because its Prepare names a decree
    /// that is no longer the newest [PROTO-96].
    fn elect_after_relinquish(&mut self) {
        if self.cx.role == Role::Preparing {
            self.become_secondary();
        }
        self.stand_after_relinquish();
    }

    /// Makes an election due now, or after the head start of a named successor.
    pub(super) fn stand_after_relinquish(&mut self) {
        match self.handover.head_start(&self.cx) {
            Some(wait) => self.leadership.set_timer(
                &self.cx,
                &self.subscription,
                Reason::Prevented { until: self.cx.now + wait },
            ),
            None => self.leadership.force_election(),
        }
    }

    /// Handles a Prepare (phase 1a): promises its ballot, or refuses [PROTO-87..91].
    pub(super) fn on_prepare(&mut self, from: &Origin, prepare: Prepare) {
        let position = prepare.header.position();
        let decree = self.cx.accepted.decree();
        let both_vote = self.cx.votes && self.cx.is_voter(prepare.header.member);
        if self.proposer.is_relinquishing()
            || position.ballot == Ballot::EMPTY
            || !both_vote
            || self.lease.bound_until(&self.cx).is_some()
        {
            return;
        }
        let newest = self.cx.newest_in(&prepare.header);
        if position.ballot < self.cx.promised || newest.is_behind(&self.cx.newest()) {
            if position.ballot >= self.cx.promised {
                self.leadership.on_refused_candidate();
            }
            // A candidate that is exactly one decree behind gets no answer [HARD-326].
            if position.decree.next() < decree || position.ballot < self.cx.promised || newest.is_linked {
                self.out.answer_not_accepted(&self.cx, from, 0);
            }
            return;
        }
        // Ignore a Prepare whose ballot carries this replica's id, because only this replica may use such a
        // ballot [PROTO-7].
        if position.ballot.member == self.cx.settings.member {
            return;
        }
        if self.cx.role == Role::Initializing {
            // A candidate that is not ahead of this replica has reached a majority without the member that
            // this replica is fetching from. The fetch is then unnecessary, so cancel it. If fetches were not
            // cancelled, one unresponsive member could block the others one after another, and no majority
            // would ever be free to elect a primary [XFER-53].
            let is_level = position.decree <= decree && position.ballot > self.cx.promised;
            if is_level
                && !self.must_relearn()
                && self.learner.do_without_source(&self.cx, &mut self.out, prepare.header.member)
            {
                self.initialize();
            }
            // Buffer the Prepare until the current round of status queries ends. If the set still uses legacy
            // elections, drop the Prepare instead, as the legacy library does [V7-57].
            if newest.is_linked || self.cx.settings.fast_failover {
                self.leadership.keep_rival(&self.cx, from, &prepare);
                // Ask the candidate for its status again. It may have been down when the status round began,
                // and its reply may be needed.
                self.repeat_status_query(prepare.header.member);
            }
            return self.admission.keep_prepare(from, prepare);
        }
        let question =
            Question::AcceptMessage { from: prepare.header.member, cookie: prepare.cookie.clone() };
        self.log_promise(prepare);
        self.acceptor.answer_positively(
            &self.cx,
            &mut self.out,
            PositiveAnswer::Promise { to: *from, prepare: position, newest },
            question,
        );
        if position.decree > decree { self.initialize() } else { self.become_secondary() }
    }

    /// Handles a refusal of this replica's vote or Prepare: the sender has promised a higher ballot, or is
    /// ahead [PROTO-92] [HARD-325].
    pub(super) fn on_not_accepted(&mut self, header: &Header) {
        let position = header.position();
        if self.cx.role == Role::Initializing {
            return;
        }
        let claim = Claim::Position(position);
        // Act on the refusal of any vote in flight, not only the newest. The refusing member may never reach
        // the newest vote, and the primary may need that member for a majority.
        let is_in_flight =
            self.proposer.in_flight().next().is_some_and(|first| first.decree <= position.decree);
        // A late refusal concerns an earlier vote. A member is shut out if it is not ahead, and only its
        // higher promise keeps it from accepting votes.
        let is_late = position.is_lower(&self.cx.accepted.position()) && !is_in_flight;
        let is_shut_out = position.ballot > self.cx.promised && can_outbid(&self.cx, position);
        // As in the legacy library, a primary steps down when a member first refuses a vote in flight. With
        // fast fail-over it does not, because the pre-vote might prevent the election of a successor.
        let gives_way = !is_late
            && !self.cx.settings.fast_failover
            && !self.claims.claimed_wrongly(&self.cx, header.member, Subject::Refusal);
        if self.cx.role == Role::Primary && is_shut_out && !gives_way {
            return self.on_higher_promise(header.member, claim);
        }
        if is_late {
            // A candidate still learns from it that this member will never promise the present ballot.
            if self.cx.role == Role::Preparing
                && position.ballot > self.cx.promised
                && self.claims.may_act_on(&self.cx, header.member, Subject::Refusal)
            {
                self.claims.back_off(&self.cx, &mut self.out, header.member, Subject::Refusal, claim);
                self.leadership.retry_candidacy_soon(&self.cx, &mut self.prng);
            }
            return;
        }
        if position.decree <= self.cx.accepted.decree() && position.ballot <= self.cx.promised {
            return;
        }
        // This replica trusts a member's first refusal, and steps down or raises its promise. If that refusal
        // proves wrong, later refusals from the same member are ignored as long as a majority
        // replies [HARD-391].
        if self.claims.claimed_wrongly(&self.cx, header.member, Subject::Refusal) {
            if matches!(self.cx.role, Role::Primary | Role::Preparing) {
                self.on_objection(header.member, claim);
            }
            return;
        }
        self.claims.back_off(&self.cx, &mut self.out, header.member, Subject::Refusal, claim);
        if position.decree > self.cx.accepted.decree() {
            self.initialize();
        } else {
            // Promise the higher ballot, as if a Prepare for it had arrived. The log record uses the protocol
            // version of the refusal [WIRE-108].
            let header = Header { decree: self.cx.accepted.decree(), checksum: 0, payload: 0, ..*header };
            self.log_promise(Prepare { header, cookie: bytes::Bytes::new() });
            self.become_secondary();
        }
    }

    /// Accepts a vote for the current or the next decree (ACCEPT in the specification). Without pipelining, a
    /// vote for the next decree implies that the previous decree is committed [PROTO-66]. A linked
    /// (pipelined) vote states the last committed decree explicitly [V7-15].
    pub(super) fn accept(&mut self, vote: Vote, received_at: Option<Instant>) {
        let is_linked = vote.is_linked();
        assert!(
            is_linked || vote.position().is_next(&self.cx.accepted.position()),
            "an accepted vote is next to the previous one"
        );
        assert_eq!(
            vote.header().configuration,
            self.cx.configuration.number,
            "votes are of the voting configuration"
        );
        if vote.decree() > self.cx.accepted.decree() {
            if !is_linked {
                self.pass(self.cx.accepted.clone(), Vec::new(), None);
            }
            self.leadership.expire_take_over(&self.cx, true);
            self.leadership.set_timer(
                &self.cx,
                &self.subscription,
                Reason::NextVote { received_at: received_at.unwrap_or(self.cx.now) },
            );
        }
        let chosen = vote.chosen_before();
        if is_linked {
            self.window.make_room(&self.cx, vote.position());
        }
        self.log_vote(vote, received_at);
        if is_linked {
            self.pass_before(chosen.next());
        }
    }

    /// Appends a vote to the log, unless it repeats the accepted vote (LOGV in the specification). Returns
    /// the number of the append that holds the vote [PROTO-67].
    pub(super) fn log_vote(&mut self, vote: Vote, received_at: Option<Instant>) -> AppendSeq {
        let current = self.cx.accepted.position();
        if vote.position() == current {
            // The vote differs only in version and checksum [PROTO-6]. The record in the log remains valid.
            assert!(vote.same_value(&self.cx.accepted), "one value per decree and ballot");
            self.cx.accepted = vote;
            self.acceptor.note_accepted(received_at);
            return self.cx.log.last();
        }
        let follows = vote.is_linked() || vote.position().is_next(&current);
        assert!(follows, "records of a log follow each other [PROTO-18]");
        let new_log = self.start_log_if_due(vote.decree(), current.decree);
        let mut seq = self.append(Record::Vote(vote.clone()), new_log);
        if replaces_values(&self.cx, &vote) {
            RareBranch::ValuesReplaced.reached();
            // This vote replaces votes with other values, and no other log record shows that they are
            // invalid. So write it twice, to survive the loss of a disk page [V7-21].
            seq = self.append(Record::Vote(vote.clone()), None);
        }
        self.membership.note_defunct(
            &self.cx,
            &mut self.out,
            vote.header().configuration.saturating_sub(1),
            Some(seq),
        );
        let ballot = vote.ballot();
        self.cx.accepted = vote;
        self.acceptor.note_accepted(received_at);
        self.raise_promise(ballot);
        self.checkpoints.start_if_due(&self.cx);
        seq
    }

    /// Starts a new log file with the vote for `decree` if the current file is full or a checkpoint is due.
    /// Returns the new file's name [XFER-28] [STOR-23].
    fn start_log_if_due(&mut self, decree: Decree, accepted: Decree) -> Option<Decree> {
        if !self.checkpoints.new_log_is_due(&self.cx, decree, accepted) {
            return None;
        }
        self.cx.log.rotate(decree, self.cx.settings.random_log_limit(&mut self.prng));
        Some(decree)
    }

    /// Promises the ballot of `prepare` and logs the promise, unless that ballot is already promised (LOGP in
    /// the specification) [PROTO-68].
    pub(super) fn log_promise(&mut self, mut prepare: Prepare) {
        let ballot = prepare.header.ballot;
        assert!(ballot >= self.cx.promised, "promises never fall [PROTO-14]");
        if ballot > self.cx.promised {
            let checkpoint = self.checkpoints.current().0;
            if checkpoint >= self.cx.accepted.decree() && checkpoint > Decree::ZERO {
                // A copied checkpoint is ahead of the log [XFER-27], so log the promise under a decree after
                // the checkpoint. A legacy replica would crash at every start if a log record that the
                // checkpoint covers had a higher ballot than the checkpoint [HARD-368].
                prepare.header.decree = prepare.header.decree.max(checkpoint.next());
            }
            self.append(Record::Prepare(prepare), None);
            self.raise_promise(ballot);
        }
    }

    pub(super) fn append(&mut self, record: Record, new_log: Option<Decree>) -> AppendSeq {
        let seq = self.cx.log.append(&record, self.cx.now, self.cx.acceptor_state());
        self.out.push(Effect::Append { seq, record, new_log });
        seq
    }

    /// Raises the promised ballot (RAISE in the specification). Also postpones this replica's next election,
    /// so that the candidate has time to win [PROTO-69].
    fn raise_promise(&mut self, ballot: Ballot) {
        if ballot > self.cx.promised {
            self.cx.promised = ballot;
            self.leadership.set_timer(&self.cx, &self.subscription, Reason::HigherPromise);
        }
    }

    /// Commits `vote` and hands it to the application (PASS in the specification). A second call for the same
    /// decree does not execute it again, and decree 0 is never executed [PROTO-70] [PROTO-134].
    pub(super) fn pass(&mut self, vote: Vote, mut tokens: Vec<RequestToken>, change: Option<ChangeToken>) {
        let decree = vote.decree();
        let version = vote.version();
        if decree == self.cx.passed {
            assert!(tokens.is_empty() && change.is_none(), "a decree with local requests passes once");
        } else {
            assert!(decree.follows(self.cx.passed), "decrees pass in order [PROTO-12]");
            self.cx.passed = decree;
            self.window.note_passed(&vote);
            self.forwarder.claim_requests(&self.cx, &vote, &mut tokens);
            self.membership.note_passed(&self.cx, &vote);
            self.out.apply(Apply::Execute { vote, tokens, change });
        }
        if version > self.cx.version {
            tracing::info!(from = %self.cx.version, to = %version, "protocol version rises");
            self.cx.version = version;
        }
    }

    /// Commits the accepted votes before `decree`, except the newest vote.
    pub(super) fn pass_before(&mut self, decree: Decree) {
        while let Some(vote) = self.window.take_before(decree) {
            self.pass(vote, Vec::new(), None);
        }
    }

    /// On a secondary, commits the votes that the primary has reported as chosen. Votes that change the
    /// configuration or give up leadership are excluded. While a checkpoint is due, the newest vote is
    /// excluded too, because a checkpoint of decree N must contain the vote for decree N + 1.
    pub(super) fn pass_chosen(&mut self) {
        let position = self.cx.accepted.position();
        let Some(chosen) = self.window.chosen_under(position.ballot) else {
            return;
        };
        if self.cx.role != Role::Secondary || self.cx.stopped || chosen.decree <= self.cx.passed {
            return;
        }
        let is_plain = self.cx.accepted.reconfiguration().is_none() && !self.cx.accepted.relinquish();
        if chosen.decree <= position.decree && self.cx.accepted.is_linked() {
            self.pass_before(chosen.decree.next());
        }
        if chosen == position && is_plain && !self.checkpoints.save_is_due(&self.cx, &self.subscription) {
            RareBranch::ChosenByAnswer.reached();
            self.pass(self.cx.accepted.clone(), Vec::new(), None);
        }
    }
}
