//! The procedures that fetch votes and checkpoints from other members, and that drop the log files which
//! nobody needs.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use super::claims::{Claim, Subject};
use super::context::Role;
use super::core::Engine;
use super::effect::{Apply, Effect, FetchId, StopReason};
use super::input::{FetchOutcome, Origin, SaveOutcome};
use super::leadership::Reason;
use super::learner::{Learned, RoundOutcome, Sequel, Source};
use super::recovered::CheckpointInfo;
use super::report::Report;
use super::window::Place;
use crate::format::Record;
use crate::types::{Decree, RareBranch};
use crate::wire::StatusResponse;

impl Engine {
    /// Handles a status answer [XFER-9].
    pub(super) fn on_status_response(&mut self, from: &Origin, response: StatusResponse) {
        let header = response.header;
        let Some(peer) = self.cx.peers.get(&header.member) else { return };
        let learn = SocketAddrV4::new(*from.address.ip(), peer.learn_port());
        self.checkpoints.copy_wanted_checkpoint(&self.cx, &mut self.out, learn, &response.log);
        let source = Source { member: header.member, learn, log: response.log };
        let current = self.cx.accepted.position();
        // The answer is stale if this replica has accepted another vote since it asked.
        if !response.query.is_same(&current) {
            return;
        }
        match self.cx.role {
            Role::Primary | Role::Inactive => {}
            Role::Secondary | Role::Preparing => {
                // If the member is exactly one decree ahead, fetch that vote without a status round.
                let next = header.decree.follows(current.decree) && header.ballot >= current.ballot;
                let believed = self.claims.may_act_on(&self.cx, header.member, Subject::Position)
                    && !self.learner.avoids(&self.cx, header.member);
                if next && believed && self.acceptor.cache().is_empty() && !self.learner.is_busy() {
                    let claim = Claim::Position(self.cx.newest_in(&header).position);
                    self.claims.back_off(&self.cx, &mut self.out, header.member, Subject::Position, claim);
                    self.start_learning(source);
                }
            }
            Role::Initializing => {
                self.learner.note_answer(&self.cx, learn, &response);
                let newest = self.cx.newest_in(&header);
                // An inactive member does not count as ahead. It may have stopped because it diverged from
                // the majority, and it then lets nobody fetch its log.
                let is_ahead =
                    response.state != Role::Inactive as u32 && self.window.is_ahead(&self.cx, &newest);
                self.admission.note_position(&self.cx, header.member, is_ahead.then_some(newest));
                self.decide_round();
            }
        }
    }

    /// Acts on the status round once a majority has replied. The replica catches up from a member that is
    /// ahead, or else considers standing for election [XFER-10].
    pub(super) fn decide_round(&mut self) {
        match self.learner.judge_round(
            &self.cx,
            &mut self.out,
            &mut self.prng,
            &mut self.claims,
            &self.window,
            self.acceptor.cache().first_decree(),
        ) {
            RoundOutcome::Undecided => {}
            RoundOutcome::FetchVotes(source, decree) => {
                self.leadership.suspend_rounds();
                self.learner.learn_from(&self.cx, &mut self.out, &self.acceptor, source, decree);
            }
            RoundOutcome::CopyState(source) => self.copy_state(source),
            // There is nothing to fetch. The remaining arms decide whether an election may follow now.
            RoundOutcome::UpToDate { .. } if self.must_relearn() || self.leadership.awaits_application() => {}
            RoundOutcome::UpToDate { .. } if self.awaits_non_voter() => {}
            RoundOutcome::UpToDate { .. } if self.admission.asks_non_voters(&self.cx) => {
                self.leadership.set_timer(&self.cx, &self.subscription, Reason::SoleVoter);
                self.consider_candidacy();
            }
            // Do nothing until the next round of status queries, because a primary is active and a member
            // reports that it is ahead.
            RoundOutcome::UpToDate { is_led: true } if !self.leadership.election_is_due(&self.cx) => {}
            RoundOutcome::UpToDate { .. } if let Some(waited) = self.wait_for_votes_in_flight() => {
                RareBranch::AwaitedDisks.reached();
                self.leadership.hasten_round(&self.cx, waited);
            }
            RoundOutcome::UpToDate { .. } => {
                self.leadership.set_timer(
                    &self.cx,
                    &self.subscription,
                    Reason::StatusRound { age: self.learner.youngest_vote() },
                );
                self.consider_candidacy();
            }
        }
    }

    /// Returns how long this replica has waited for the votes that are missing before its first cached vote,
    /// or `None` if it should stop waiting. Fetching them at once may not work, because other members serve
    /// only votes that they have persisted. An election ends the wait [PROTO-79].
    fn wait_for_votes_in_flight(&self) -> Option<Duration> {
        let first = self.acceptor.cache().first()?;
        let waited = self.cx.now.since(first.at);
        let is_gap = first.vote.is_linked() && self.window.place_of(&self.cx, &first.vote) == Place::Later;
        let is_led = !self.leadership.election_is_due(&self.cx) && !self.leadership.has_rival(&self.cx);
        (is_gap && is_led && waited < self.cx.majority_timeout()).then_some(waited)
    }

    /// Copies a checkpoint that replaces the state of this replica [XFER-24].
    pub(super) fn copy_state(&mut self, source: Source) {
        let own = self.checkpoints.current().0;
        if own > Decree::ZERO && self.cx.accepted.decree().follows(own) {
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
        self.learner.learn_from(
            &self.cx,
            &mut self.out,
            &self.acceptor,
            source,
            self.window.learns_from(&self.cx),
        );
    }

    pub(super) fn on_fetched(&mut self, fetch: FetchId, records: Vec<Record>) {
        for record in records {
            if self.cx.stopped || !self.learner.fetches_votes(fetch) {
                return;
            }
            match self.learn(record) {
                Learned::Continue => {}
                Learned::Done => {
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(true, false);
                }
                Learned::Unproved => {
                    RareBranch::LearnedOverCheckpoint.reached();
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(false, true);
                }
                Learned::Failed(why) => {
                    if let Some(left_out) = self.out.may_warn(&self.cx, why, Ipv4Addr::UNSPECIFIED) {
                        tracing::warn!(why, left_out, "learning ends");
                    }
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(false, false);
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
                self.on_decision(&header, false);
                self.learner.note_decision(&self.cx);
                Learned::Continue
            }
            Record::Vote(vote) => {
                let decree = vote.decree();
                match self.learner.take_vote(&self.cx, &self.window, vote) {
                    Ok(taken) if taken.is_empty() => Learned::Continue,
                    Ok(taken) => {
                        for vote in taken {
                            self.accept(vote, None);
                        }
                        // If the local log may be incomplete, this replica may not accept the cached votes
                        // yet. So keep fetching.
                        if self.must_relearn() {
                            Learned::Continue
                        } else if self.acceptor.cache().is_empty()
                            && self.forwarder.awaits_place(&self.cx, &self.subscription)
                        {
                            // The fetch has overtaken the primary's messages. Further votes would commit this
                            // one before the replica knows which of its requests to answer [V7-37].
                            Learned::Done
                        } else {
                            self.learner.learned(&self.acceptor, decree)
                        }
                    }
                    Err(end) => end,
                }
            }
        }
    }

    /// Handles the end of a fetch of votes, of a checkpoint that replaces this replica's state, or of a
    /// checkpoint that a primary copies in the background.
    pub(super) fn on_fetch_ended(&mut self, fetch: FetchId, outcome: FetchOutcome) {
        if self.learner.fetches_votes(fetch) {
            let empty = matches!(outcome, FetchOutcome::VotesEnded { empty: true });
            return self.end_learning(false, empty);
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

    /// Decides what to do after a fetch of votes has ended. `caught_up` means that the fetch has reached its
    /// goal, and `empty` that the source had no usable records. Reaching the end of the stream is not an
    /// error, and starts another round of status queries [XFER-11] [XFER-15].
    fn end_learning(&mut self, caught_up: bool, empty: bool) {
        let Some(sequel) = self.learner.end_transfer(&self.cx, &mut self.out, &mut self.claims, empty) else {
            return;
        };
        if self.cx.role == Role::Inactive || !self.cx.is_member() {
            // The learned records have removed this replica from the set [HARD-340].
            self.deactivate();
        } else if caught_up && !self.must_relearn() {
            self.become_secondary();
        } else if caught_up || matches!(sequel, Sequel::NewRound) {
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
