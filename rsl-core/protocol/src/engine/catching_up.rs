//! Drives the catching up of a replica that is behind, and drops the log files that nobody needs.
//!
//! The replica asks all members for their status (a *status round*). The `Learner` picks a member that is
//! ahead, and the replica fetches that member's votes or its checkpoint, which RSL calls *learning*. If
//! nobody is ahead, the round may end in an election.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::claims::{Claim, Subject};
use super::context::Role;
use super::core::Engine;
use super::effect::{Apply, Destination, Effect, FetchId, StopReason};
use super::input::{FetchOutcome, Origin, SaveOutcome};
use super::leadership::Reason;
use super::learner::{FetchEnd, Learned, Retry, RoundOutcome, Source};
use super::reconfiguring::DecisionSource;
use super::recovered::CheckpointInfo;
use super::report::Report;
use super::window::Place;
use crate::format::Record;
use crate::types::{Decree, RareBranch};
use crate::wire::{StatusResponse, Vote};

impl Engine {
    /// Handles a status answer [XFER-9].
    pub(super) fn on_status_response(&mut self, from: &Origin, response: StatusResponse) {
        let header = response.header;
        let Some(peer) = self.cx.peers.get(&header.member) else { return };
        let learn_address = SocketAddr::new(from.address.ip(), peer.learn_port());
        self.checkpoints.copy_wanted_checkpoint(&self.cx, &mut self.out, learn_address, &response.log);
        let source = Source { member: header.member, learn_address, log: response.log };
        if self.cx.lacks_state && self.cx.settings.is_new_service {
            self.learner.distances.ask(
                &self.cx,
                &mut self.out,
                header.member,
                Destination::Peer(header.member),
            );
        }
        let current = self.cx.accepted.position();
        // The answer is stale if this replica has accepted another vote since it asked.
        if !response.query.is_same(&current) {
            return;
        }
        match self.cx.role {
            Role::Primary | Role::Inactive => {}
            // A witness has asked only for the checkpoints, and a fetch would delay its acknowledgements.
            Role::Secondary if self.cx.settings.is_witness => {}
            Role::Secondary | Role::Preparing => {
                // If the member is exactly one decree ahead, fetch that vote without a status round.
                let is_one_ahead = header.decree.follows(current.decree) && header.ballot >= current.ballot;
                let is_trusted = self.claims.may_act_on(&self.cx, header.member, Subject::Position)
                    && !self.learner.avoids(&self.cx, header.member);
                let is_idle = self.acceptor.cache().is_empty() && !self.learner.is_fetching();
                if is_one_ahead && is_trusted && is_idle {
                    // The backoff limits the fetches after a wrong report. A fetch with progress ends it.
                    let claim = Claim::Position(self.cx.newest_in(&header).position);
                    self.claims.back_off(&self.cx, &mut self.out, header.member, Subject::Position, claim);
                    self.start_learning(source);
                }
            }
            Role::Initializing => {
                self.learner.note_answer(&self.cx, learn_address, &response);
                let newest = self.cx.newest_in(&header);
                // An inactive member does not count as ahead. It may have stopped because it diverged from
                // the majority, and it then lets nobody fetch its log.
                let is_ahead =
                    response.state != Role::Inactive as u32 && self.window.is_ahead(&self.cx, &newest);
                self.admission.note_non_voter_ahead(&self.cx, header.member, is_ahead.then_some(newest));
                self.decide_round();
            }
        }
    }

    /// Acts on the status round once a majority has replied. The replica catches up from a member that is
    /// ahead, or else considers standing for election [XFER-10].
    pub(super) fn decide_round(&mut self) {
        let outcome = self.learner.judge_round(
            &self.cx,
            &mut self.out,
            &mut self.prng,
            &mut self.claims,
            &self.window,
            self.acceptor.cache().first_decree(),
        );
        match outcome {
            RoundOutcome::Undecided => {}
            RoundOutcome::FetchVotes(source, decree) => {
                self.leadership.suspend_rounds();
                self.learner.start_vote_fetch(&self.cx, &mut self.out, &self.acceptor, source, decree);
            }
            RoundOutcome::CopyState(source) => self.copy_state(source),
            RoundOutcome::UpToDate { primary_is_active } => self.on_up_to_date(primary_is_active),
        }
    }

    /// Stops waiting for the remaining status answers, and chooses among those that have arrived [XFER-58].
    pub(super) fn end_answer_wait(&mut self) {
        if self.learner.end_answer_wait() {
            self.decide_round();
        }
    }

    /// Decides whether an election may follow a status round that has found nothing to fetch.
    fn on_up_to_date(&mut self, primary_is_active: bool) {
        if self.must_relearn() || self.leadership.awaits_application() || self.awaits_non_voter() {
            return;
        }
        if self.admission.asks_non_voters(&self.cx) {
            self.leadership.set_timer(&self.cx, &self.subscription, Reason::SoleVoter);
            return self.consider_candidacy();
        }
        if primary_is_active && !self.leadership.election_is_due(&self.cx) {
            // A member reports that it is ahead, so wait for the next status round.
            return;
        }
        if let Some(waited) = self.time_waited_for_missing_votes() {
            RareBranch::AwaitedDisks.reached();
            // The pause equals the time waited so far, so the rounds back off exponentially.
            return self.leadership.schedule_round_within(&self.cx, waited);
        }

        let age = self.learner.newest_vote_age();
        self.leadership.set_timer(&self.cx, &self.subscription, Reason::StatusRound { age });
        self.consider_candidacy();
    }

    /// Returns how long this replica has waited for the votes that are missing before its first cached vote,
    /// or `None` if it should stop waiting. Fetching them at once may not work, because other members serve
    /// only votes that they have persisted. An election ends the wait [PROTO-79].
    fn time_waited_for_missing_votes(&self) -> Option<Duration> {
        let first = self.acceptor.cache().first()?;
        let follows_gap =
            first.vote.is_linked() && self.window.place_of(&self.cx, &first.vote) == Place::Later;
        let election_is_near =
            self.leadership.election_is_due(&self.cx) || self.leadership.has_rival(&self.cx);
        if !follows_gap || election_is_near {
            return None;
        }
        let waited = self.cx.now.since(first.received_at);
        if waited < self.cx.majority_timeout() { Some(waited) } else { None }
    }

    /// Copies a checkpoint that replaces the state of this replica [XFER-24].
    pub(super) fn copy_state(&mut self, source: Source) {
        let checkpoint = self.checkpoints.newest_decree();
        let has_nothing_beyond_checkpoint =
            checkpoint > Decree::ZERO && self.cx.accepted.decree().follows(checkpoint);
        if has_nothing_beyond_checkpoint {
            self.out.report(Report::CopiesAgain);
        }
        self.learner.start_copy(&self.cx, &mut self.out, source);
        if self.cx.role == Role::Initializing {
            self.leadership.suspend_rounds();
        }
    }

    /// Learns without a status round first. A primary or candidate gives up that role [HARD-333].
    pub(super) fn start_learning(&mut self, source: Source) {
        self.set_role(Role::Initializing);
        self.learner.start_round();
        self.learner.start_vote_fetch(
            &self.cx,
            &mut self.out,
            &self.acceptor,
            source,
            self.window.first_decree_to_fetch(&self.cx),
        );
    }

    pub(super) fn on_fetched(&mut self, fetch: FetchId, records: Vec<Record>) {
        for record in records {
            if self.cx.stopped || !self.learner.is_vote_fetch(fetch) {
                return;
            }
            match self.learn(record) {
                Learned::Continue => {}
                Learned::Done => {
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(FetchEnd::CaughtUp);
                }
                Learned::NeedsCheckpoint => {
                    RareBranch::LearnedOverCheckpoint.reached();
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(FetchEnd::NoUsableRecords);
                }
                Learned::Failed(why) => {
                    if let Some(left_out) = self.out.may_warn(&self.cx, why, Ipv4Addr::UNSPECIFIED.into()) {
                        tracing::warn!(why, left_out, "learning ends");
                    }
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(FetchEnd::Incomplete);
                }
            }
        }
    }

    /// Checks one fetched record, and logs it as if it had arrived in a message.
    fn learn(&mut self, record: Record) -> Learned {
        if let Err(why) = self.learner.check_record(&self.cx, &self.acceptor, &record) {
            return Learned::Failed(why);
        }
        match record {
            Record::Prepare(prepare) => {
                if prepare.header.ballot > self.cx.promised {
                    self.log_promise(prepare);
                }
                Learned::Continue
            }
            Record::Decision(header) => {
                self.on_decision(&header, DecisionSource::FetchedLog);
                self.learner.note_decision(&self.cx);
                Learned::Continue
            }
            Record::Vote(vote) => self.learn_vote(vote),
        }
    }

    fn learn_vote(&mut self, fetched: Vote) -> Learned {
        let decree = fetched.decree();
        let votes = match self.learner.take_vote(&self.cx, &self.window, fetched) {
            Ok(votes) if votes.is_empty() => return Learned::Continue,
            Ok(votes) => votes,
            Err(outcome) => return outcome,
        };
        for vote in votes {
            // A fetched vote has no time at which it was received from a primary.
            let received_at = None;
            self.accept(vote, received_at);
        }

        // If the local log may be incomplete, this replica may not accept the cached votes yet. So keep
        // fetching.
        if self.must_relearn() {
            return Learned::Continue;
        }
        if self.acceptor.cache().is_empty() && self.forwarder.awaits_place(&self.cx, &self.subscription) {
            // The fetch has overtaken the primary's messages. Further votes would commit this one before the
            // replica knows which of its requests to answer [V7-37].
            return Learned::Done;
        }
        self.learner.check_goal(&self.acceptor, decree)
    }

    /// Handles the end of a fetch of votes, of a checkpoint that replaces this replica's state, or of a
    /// checkpoint that a primary copies in the background.
    pub(super) fn on_fetch_ended(&mut self, fetch: FetchId, outcome: FetchOutcome) {
        if self.learner.is_vote_fetch(fetch) {
            return self.end_learning(match outcome {
                FetchOutcome::VotesEnded { empty: true } => FetchEnd::NoUsableRecords,
                _ => FetchEnd::Incomplete,
            });
        }
        if self.learner.end_copy(&self.cx, &mut self.out, &mut self.claims, fetch, outcome) {
            if let FetchOutcome::CheckpointCopied { decree, .. } = outcome {
                self.out.apply(Apply::StateCopied { decree });
                return self.shut_down(StopReason::CheckpointCopied);
            }
            return self.try_another_source();
        }
        if let Some(checkpoint) = self.checkpoints.end_copy(&self.cx, fetch, outcome) {
            self.install_checkpoint(checkpoint);
            self.out.apply(Apply::StateCopied { decree: checkpoint.decree });
        }
    }

    /// Decides what to do after a fetch of votes has ended. Reaching the end of the stream is not an error,
    /// and starts another round of status queries [XFER-11] [XFER-15].
    fn end_learning(&mut self, end: FetchEnd) {
        let Some(retry) = self.learner.end_vote_fetch(&self.cx, &mut self.out, &mut self.claims, end) else {
            return;
        };
        if self.acceptor.cache().is_empty() {
            self.checkpoints.on_fetch_without_primary(&self.cx, self.learner.newest_vote_age());
        }
        let caught_up = end == FetchEnd::CaughtUp;
        if self.cx.role == Role::Inactive || !self.cx.is_member() {
            // The learned records have removed this replica from the set [HARD-340].
            self.deactivate();
        } else if caught_up && !self.must_relearn() {
            self.become_secondary();
        } else if caught_up || matches!(retry, Retry::NewRound) {
            self.initialize();
        } else {
            self.try_another_source();
        }
    }

    /// Chooses another member to fetch from, using the replies of this status round, or waits for the next
    /// round [HARD-378].
    fn try_another_source(&mut self) {
        if self.cx.role != Role::Initializing {
            return;
        }
        self.leadership.resume_rounds(&self.cx);
        self.decide_round();
    }

    pub(super) fn on_saved(&mut self, outcome: SaveOutcome) {
        if let Some(checkpoint) = self.checkpoints.end_save(&self.cx, outcome) {
            self.install_checkpoint(checkpoint);
        }
    }

    /// Adopts a checkpoint that is durable under its final name, and drops the log files that it replaces
    /// [XFER-41] [XFER-42].
    pub(super) fn install_checkpoint(&mut self, checkpoint: CheckpointInfo) {
        self.checkpoints.adopt(&self.cx, &mut self.prng, checkpoint);
        self.trim_logs();
    }

    pub(super) fn watch_lagging_members(&mut self) {
        if self.lagging.prune(&self.cx, &mut self.out, &self.checkpoints) {
            self.trim_logs();
        }
        self.lagging.poll(&self.cx, &mut self.out);
    }

    /// Stops serving the log files that neither a restart nor a lagging member needs [XFER-42].
    fn trim_logs(&mut self) {
        let needed = self.lagging.first_needed(&self.cx, &mut self.out, &self.checkpoints);
        let serve_from = self.cx.log.trim(needed);
        self.out.push(Effect::CleanUp { serve_from });
    }
}
