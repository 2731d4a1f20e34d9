//! The procedures of an acceptor: accept a vote, promise a ballot, log both, and hand the chosen votes to the
//! application.
//!
//! Received votes wait in a *cache*, and are handled as one batch. A decree *passes* when this replica knows
//! that it is chosen (committed). A *linked* vote (protocol version 7) names its predecessor and the last
//! chosen decree. A primary that steps down *relinquishes* its role with a flag in its last vote.
//! `initialize` makes this replica ask the others for their status, and catch up if it is behind.

use std::collections::VecDeque;

use super::acceptor::{AfterReply, PositiveAnswer, can_outbid};
use super::claims::{Claim, Subject};
use super::context::Role;
use super::core::Engine;
use super::effect::{AppendSeq, Apply, ChangeToken, Effect, Question, RequestToken};
use super::input::Origin;
use super::leadership::Reason;
use super::report::Report;
use super::vote_cache::CachedVote;
use super::window::{Newest, Place, replaces_values};
use crate::format::Record;
use crate::types::{Ballot, Decree, Instant, Position, RareBranch};
use crate::wire::{Header, Prepare, Vote};

/// Stands in for the application's vote payload, in a refusal that carries none.
const NO_PAYLOAD: u64 = 0;

impl Engine {
    /// Accepts or refuses the cached votes, as one batch [PROTO-77..84].
    pub(super) fn on_cached_votes(&mut self) {
        if self.has_log_backlog() {
            return;
        }
        match self.cx.role {
            // The votes stay in the cache until the replica has caught up.
            Role::Initializing => return,
            Role::Inactive => return self.acceptor.drop_cached_votes(),
            Role::Secondary | Role::Preparing | Role::Primary => {}
        }
        let mut batch = self.acceptor.take_cached_votes();
        if self.proposer.is_relinquishing() || self.cx.stopped {
            // The votes are dropped.
            return;
        }

        // The connection that still needs an acknowledgement. If consecutive votes arrive on one connection,
        // only the last vote is acknowledged [PROTO-80] [HARD-327].
        let mut needs_ack: Option<Origin> = None;
        let mut accepted_any = false;
        while let Some(cached) = batch.pop_front() {
            let from = cached.from;
            if let Some(previous) = needs_ack.take_if(|previous| previous.connection != from.connection)
                && self.acknowledge(&previous) == AfterReply::StartElection
            {
                return self.on_primary_relinquished();
            }

            match self.window.place_of(&self.cx, &cached.vote) {
                // The log has this vote already, so the replica acknowledges its newest vote again.
                Place::Known => needs_ack = Some(from),
                Place::Old => self.on_old_vote(&from, cached.vote.position()),
                Place::Next if self.conflicts_with_accepted(&cached.vote) => {
                    self.on_conflicting_vote(&from, &cached.vote);
                }
                Place::Next => {
                    self.step_down_if_primary();
                    self.accept(cached.vote, Some(cached.received_at));
                    accepted_any = true;
                    needs_ack = Some(from);
                }
                Place::Later => {
                    // Even if an election becomes due, the replica must catch up first.
                    if let Some(previous) = needs_ack
                        && self.acknowledge(&previous) == AfterReply::StartElection
                    {
                        self.schedule_election_after_relinquish();
                    }
                    return self.on_vote_after_gap(cached, batch);
                }
            }
        }
        self.acceptor.reuse_cache(batch);

        if let Some(origin) = needs_ack
            && self.acknowledge(&origin) == AfterReply::StartElection
        {
            return self.on_primary_relinquished();
        }
        if accepted_any {
            self.become_secondary();
        }
    }

    /// Gives up the leadership before this replica accepts another primary's vote. During a re-election the
    /// role is not `Primary`, but the application still regards this replica as primary [PROTO-78].
    fn step_down_if_primary(&mut self) {
        if self.cx.role == Role::Primary || self.proposer.is_primary() {
            self.become_secondary();
            // As a secondary, this only tells the application.
            self.propose_or_demote();
        }
    }

    fn acknowledge(&mut self, to: &Origin) -> AfterReply {
        self.acceptor.answer_accepted(&self.cx, &mut self.out, to)
    }

    /// Refuses an old vote only if its sender is outdated. A vote for the previous decree may just be late.
    fn on_old_vote(&mut self, from: &Origin, position: Position) {
        let has_low_ballot = position.ballot < self.cx.promised;
        let is_far_behind = position.decree.next() < self.cx.accepted.decree();
        if has_low_ballot || is_far_behind {
            self.out.answer_not_accepted(&self.cx, from, NO_PAYLOAD);
        }
    }

    /// Whether `vote` has the decree and ballot of the newest accepted vote, but another value.
    fn conflicts_with_accepted(&self, vote: &Vote) -> bool {
        vote.position().is_same(&self.cx.accepted.position()) && !vote.same_value(&self.cx.accepted)
    }

    fn on_conflicting_vote(&mut self, from: &Origin, vote: &Vote) {
        if vote.ballot() < self.cx.promised {
            // The sender need not be at fault. While catching up, this replica may have constructed and
            // logged a filler vote, which holds a later primary's value under the old ballot [XFER-16].
            self.out.answer_not_accepted(&self.cx, from, self.acceptor.payload());
        } else {
            // The sender has proposed two values under one ballot [DEC-21].
            self.out.report(Report::ConflictingVote(vote.header().member));
        }
    }

    /// Starts to catch up, because the log lacks the votes before `cached` [PROTO-79].
    fn on_vote_after_gap(&mut self, cached: CachedVote, mut later_votes: VecDeque<CachedVote>) {
        // The other members serve only the votes that are on their disks. A replica that is quicker than
        // those disks could never fetch this vote, and would always be one vote behind. So it keeps the vote
        // once, and drops it if fetching has not closed the gap.
        if !cached.was_kept {
            later_votes.push_front(CachedVote { was_kept: true, ..cached });
            self.acceptor.keep_cached_votes(later_votes);
        }
        self.initialize();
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
    fn on_primary_relinquished(&mut self) {
        if self.cx.role == Role::Preparing {
            self.become_secondary();
        }
        self.schedule_election_after_relinquish();
    }

    /// Makes an election due now, or after the head start of a named successor.
    pub(super) fn schedule_election_after_relinquish(&mut self) {
        match self.handover.successors_head_start(&self.cx) {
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
        let own_decree = self.cx.accepted.decree();
        if !self.may_answer_candidate(&prepare.header) {
            return;
        }

        let newest = self.cx.newest_in(&prepare.header);
        if position.ballot < self.cx.promised || newest.is_behind(&self.cx.newest()) {
            return self.refuse_candidate(from, position, newest);
        }
        // Ignore a Prepare whose ballot carries this replica's id, because only this replica may use such a
        // ballot [PROTO-7].
        if position.ballot.member == self.cx.settings.member {
            return;
        }
        if self.cx.role == Role::Initializing {
            return self.on_prepare_while_initializing(from, prepare, newest);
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
        let candidate_is_ahead = position.decree > own_decree;
        if candidate_is_ahead { self.initialize() } else { self.become_secondary() }
    }

    /// Whether the Prepare with this header deserves a promise or a refusal. Otherwise it is ignored.
    fn may_answer_candidate(&self, prepare: &Header) -> bool {
        if self.proposer.is_relinquishing() || prepare.ballot == Ballot::EMPTY {
            return false;
        }
        let both_are_voters = self.cx.is_voting && self.cx.is_voter(prepare.member);
        both_are_voters && self.lease.active_grant_until(&self.cx).is_none()
    }

    /// Refuses a candidate whose ballot is too low, or whose log is behind. `newest` is its newest vote.
    fn refuse_candidate(&mut self, from: &Origin, prepare: Position, newest: Newest) {
        let has_low_ballot = prepare.ballot < self.cx.promised;
        if !has_low_ballot {
            self.leadership.on_refused_candidate(&self.cx);
        }
        // Without pipelining, a candidate that is exactly one decree behind gets no answer. A refusal would
        // end its candidacy, although it may still win with the other members [HARD-326].
        let is_far_behind = prepare.decree.next() < self.cx.accepted.decree();
        if is_far_behind || has_low_ballot || newest.is_linked {
            self.out.answer_not_accepted(&self.cx, from, NO_PAYLOAD);
        }
    }

    /// Handles an acceptable Prepare that this replica cannot answer yet, because it is in a status round or
    /// is catching up. `newest` is the candidate's newest vote.
    fn on_prepare_while_initializing(&mut self, from: &Origin, prepare: Prepare, newest: Newest) {
        let candidate = prepare.header.member;

        // A candidate that is not ahead of this replica has reached a majority without the member that this
        // replica is fetching from. The fetch is then unnecessary, so cancel it. If fetches were not
        // cancelled, one unresponsive member could block the others one after another, and no majority would
        // ever be free to elect a primary [XFER-53].
        let is_up_to_date = prepare.header.decree <= self.cx.accepted.decree() && !self.must_relearn();
        if is_up_to_date && prepare.header.ballot > self.cx.promised {
            // An election does not wait for the choice of a checkpoint either [XFER-58].
            self.end_answer_wait();
            if self.cx.role != Role::Initializing {
                return;
            }
            let was_cancelled = self.learner.cancel_fetch_for_election(&self.cx, &mut self.out, candidate);
            if was_cancelled {
                self.initialize();
            }
        }

        // Buffer the Prepare until the current round of status queries ends. If the set still uses legacy
        // elections, drop the Prepare instead, as the legacy library does [V7-57].
        if newest.is_linked || self.cx.settings.fast_failover {
            self.leadership.keep_rival(&self.cx, from, &prepare);
            // Ask the candidate for its status again. It may have been down when the status round began, and
            // its reply may be needed.
            self.repeat_status_query(candidate);
        }
        self.admission.keep_prepare(from, prepare);
    }

    /// Handles a refusal of this replica's vote or Prepare: the sender has promised a higher ballot, or is
    /// ahead [PROTO-92] [HARD-325].
    pub(super) fn on_not_accepted(&mut self, header: &Header) {
        if self.cx.role == Role::Initializing {
            return;
        }
        let sender = header.member;
        let position = header.position();
        let claim = Claim::Position(position);
        let has_higher_promise = position.ballot > self.cx.promised;
        let is_ahead = position.decree > self.cx.accepted.decree();
        let is_late = self.is_late_refusal(position);
        // This replica trusts a member's first refusal, and steps down or raises its promise. If that refusal
        // proves wrong, later refusals from the same member are ignored as long as a majority
        // replies [HARD-391].
        let is_distrusted = self.claims.claimed_wrongly(&self.cx, sender, Subject::Refusal);

        if self.cx.role == Role::Primary && has_higher_promise && can_outbid(&self.cx, position) {
            // As in the legacy library, a primary steps down when a member first refuses a vote in flight.
            // With fast fail-over it does not, because the pre-vote might prevent the election of a
            // successor. A primary that remains raises its own ballot instead.
            let remains_primary = is_late || self.cx.settings.fast_failover || is_distrusted;
            if remains_primary {
                return self.on_higher_promise(sender, claim);
            }
        }
        if is_late {
            // A candidate still learns from it that this member will never promise the present ballot.
            let ballot_is_too_low = self.cx.role == Role::Preparing && has_higher_promise;
            if ballot_is_too_low && self.claims.may_act_on(&self.cx, sender, Subject::Refusal) {
                self.claims.back_off(&self.cx, &mut self.out, sender, Subject::Refusal, claim);
                self.leadership.retry_candidacy_soon(&self.cx, &mut self.prng);
            }
            return;
        }
        if !is_ahead && !has_higher_promise {
            // The refusal tells this replica nothing new.
            return;
        }
        // A candidate has already failed to fetch what a silent source is ahead by. It tries to win without
        // that member [XFER-53].
        let is_from_silent_source =
            is_ahead && self.cx.role == Role::Preparing && self.learner.avoids(&self.cx, sender);
        if is_distrusted || is_from_silent_source {
            if matches!(self.cx.role, Role::Primary | Role::Preparing) {
                self.on_objection(sender, claim);
            }
            return;
        }

        // Act on the refusal, and remember that in case it proves wrong.
        self.claims.back_off(&self.cx, &mut self.out, sender, Subject::Refusal, claim);
        if is_ahead {
            self.initialize();
        } else {
            self.promise_ballot_of_refusal(header);
        }
    }

    /// Promises the higher ballot in `refusal`, as if a Prepare for it had arrived. The log record uses the
    /// protocol version of the refusal [WIRE-108].
    fn promise_ballot_of_refusal(&mut self, refusal: &Header) {
        let header = Header { decree: self.cx.accepted.decree(), checksum: 0, payload: 0, ..*refusal };
        self.log_promise(Prepare { header, cookie: bytes::Bytes::new() });
        self.become_secondary();
    }

    /// Whether `refusal` concerns an earlier vote that is not in flight. The refusal of any vote in flight
    /// matters: the refusing member may never reach the newest vote, and the primary may need that member for
    /// a majority.
    fn is_late_refusal(&self, refusal: Position) -> bool {
        let is_in_flight =
            self.proposer.in_flight().next().is_some_and(|oldest| oldest.decree <= refusal.decree);
        refusal.is_lower(&self.cx.accepted.position()) && !is_in_flight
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
                self.pass_without_tokens(self.cx.accepted.clone());
            }
            self.leadership.cancel_take_over();
            self.leadership.set_timer(
                &self.cx,
                &self.subscription,
                Reason::NextVote { received_at: received_at.unwrap_or(self.cx.now) },
            );
        }

        let chosen = vote.chosen_before();
        if is_linked {
            self.window.prepare_to_accept(&self.cx, vote.position());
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

        // Any vote of this configuration retires the previous one.
        let previous_configuration = vote.header().configuration.saturating_sub(1);
        self.membership.note_defunct(&self.cx, &mut self.out, previous_configuration, Some(seq));

        let ballot = vote.ballot();
        self.cx.accepted = vote;
        self.acceptor.note_accepted(received_at);
        self.raise_promise(ballot);
        if received_at.is_some() {
            self.checkpoints.end_cut();
        }
        self.checkpoints.schedule_if_due(&self.cx);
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
            let checkpoint = self.checkpoints.newest_decree();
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
    /// decree does not execute it again, and decree 0 is never executed. `tokens` and `change` identify the
    /// local calls that wait for the vote [PROTO-70] [PROTO-134].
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

    /// Commits a vote for which the proposer holds no waiting calls.
    #[inline]
    fn pass_without_tokens(&mut self, vote: Vote) {
        self.pass(vote, Vec::new(), None);
    }

    /// Commits the accepted votes before `decree`, except the newest vote.
    pub(super) fn pass_before(&mut self, decree: Decree) {
        while let Some(vote) = self.window.take_before(decree) {
            self.pass_without_tokens(vote);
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
        let is_ordinary_vote = self.cx.accepted.reconfiguration().is_none() && !self.cx.accepted.relinquish();
        if chosen.decree <= position.decree && self.cx.accepted.is_linked() {
            self.pass_before(chosen.decree.next());
        }
        let newest_is_chosen = chosen == position;
        if newest_is_chosen && is_ordinary_vote && !self.checkpoints.save_is_due(&self.cx, &self.subscription)
        {
            RareBranch::ChosenByAnswer.reached();
            self.pass_without_tokens(self.cx.accepted.clone());
        }
    }
}
