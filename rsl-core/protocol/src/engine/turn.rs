//! Runs the steps of one call of the engine (a turn) in order, handles the application's commands, and
//! computes when the next turn is due.

use super::acceptor::AfterReply;
use super::context::Role;
use super::core::Engine;
use super::effect::{AbortReason, Destination, Effect, Output, QuestionId};
use super::handover::Cause;
use super::input::{Answer, Command, Event, Origin};
use super::invariants::Snapshot;
use super::leadership::{Candidacy, Reason, Tenure};
use super::proposer::TermEnd;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{Message, Named};

/// The events that are handled later in the same call of the engine. The lists are empty between calls, and
/// keep their memory.
#[derive(Debug, Default)]
pub(super) struct Deferred {
    commands: Vec<Command>,
    messages: Vec<(Origin, Named)>,
}

/// Returns the emptied list for reuse in the next call of the engine, which saves an allocation. A list whose
/// capacity has grown too large is dropped instead.
fn recycle<T>(list: Vec<T>) -> Vec<T> {
    if list.capacity() <= 16 { list } else { Vec::new() }
}

impl Engine {
    /// Handles the events and the due timers, and adds all results to `output`. `now` must never go
    /// backwards.
    pub fn handle(&mut self, now: Instant, mut events: Vec<Event>, output: &mut Output) {
        let last_append = self.cx.log.last();
        self.run_turn(now, &mut events, &mut output.effects);
        output.emptied = recycle(events);
        output.reads = self.reads.take_ready().max(output.reads);
        self.forwarder.take_returned(&mut output.returned);
        output.lease = self.lease_until();
        let has_appended = self.cx.log.last() > last_append;
        if has_appended {
            output.progress = self.admission.progress_to_write(&self.cx).or(output.progress);
        }
    }

    /// A fast path of [`handle`](Self::handle) for events that [concern](Self::concern) only reads. It may be
    /// used only before the time that `deadline` returns.
    pub fn handle_reads(&mut self, now: Instant, mut events: Vec<Event>, output: &mut Output) {
        assert!(now >= self.cx.now, "the clock of the driver never goes backwards");
        self.cx.now = now;
        self.out.swap(&mut output.effects);
        let before = Snapshot::of(self);
        let mut deferred = std::mem::take(&mut self.deferred);
        for event in events.drain(..) {
            self.take_event(event, &mut deferred);
        }
        self.on_messages(&mut deferred.messages);
        self.deferred = deferred;
        self.run_reads();
        before.check(self);
        self.out.swap(&mut output.effects);
        output.emptied = recycle(events);
        output.reads = self.reads.take_ready().max(output.reads);
        output.lease = self.lease_until();
    }

    fn run_reads(&mut self) {
        if self.reads.has_waiting() && self.lease_until().is_some() {
            self.reads.serve_under_lease(&self.cx);
        }
        self.reads.run(&self.cx, &mut self.out, &self.proposer);
    }

    /// Handles the events, proposals and timers. The documentation of the module lists the steps [PROTO-53].
    fn run_turn(&mut self, now: Instant, events: &mut Vec<Event>, effects: &mut Vec<Effect>) {
        assert!(now >= self.cx.now, "the clock of the driver never goes backwards");
        self.cx.now = now;
        self.out.swap(effects);
        let before = Snapshot::of(self);
        let mut deferred = std::mem::take(&mut self.deferred);

        self.leadership.expire_take_over(&self.cx);
        for event in events.drain(..) {
            self.take_event(event, &mut deferred);
        }
        self.on_traffic();
        self.enter_configuration();
        // Handle the commands before anything that can end this replica's term as primary. This ensures that
        // the application is told about its aborted requests before it is told that the replica is no longer
        // primary [API-105].
        for command in deferred.commands.drain(..) {
            self.on_command(command);
        }
        self.on_cached_votes();
        self.on_messages(&mut deferred.messages);
        self.deferred =
            Deferred { commands: recycle(deferred.commands), messages: recycle(deferred.messages) };
        self.leadership.on_closed_connections(&self.cx, &mut self.subscription);

        self.review_admission();
        self.pass_chosen();
        self.watch_progress();
        self.forwarder.run(&self.cx, &mut self.out, &mut self.proposer, &self.subscription);
        self.run_handover();
        self.run_admission();
        self.propose_or_demote();

        self.run_timers();
        self.membership.invite_members(&self.cx, &mut self.out, &self.admission, &self.checkpoints);
        self.watch_lagging_members();
        self.checkpoints.schedule_for_replay(&self.cx, self.forwarder.lag(&self.cx));
        self.start_save_if_due();
        // A due checkpoint may have held back the newest chosen vote until now.
        self.pass_chosen();

        self.run_reads();
        self.subscription.run(&self.cx, &mut self.out, &self.forwarder);
        self.run_heartbeats();

        before.check(self);
        self.out.swap(effects);
    }

    /// Handles status queries, completed operations and changes of connection state at once [PROTO-48]. Puts
    /// votes into the cache, and the remaining events into `deferred`.
    pub(super) fn take_event(&mut self, event: Event, deferred: &mut Deferred) {
        match event {
            Event::Read(read) => self.reads.begin(read),
            Event::ReadInterval(interval) => self.reads.set_interval(interval),
            Event::CopyCheckpoint(decree) => self.checkpoints.want_checkpoint(&self.cx, decree),
            Event::SourceSilent(fetch) => self.learner.on_fetch_timeout(&self.cx, fetch),
            Event::ServesFrom(decree) => self.cx.log.serve_from(decree),
            Event::FilesDamaged => self.cx.log.on_damage(),
            Event::MayPipeline(yes) => self.window.permit_pipelining(yes),
            Event::Vouched => self.admission.vouch(&self.cx),
            Event::Founding(founding) => self.admission.on_founding(founding),
            Event::FoundingSigns(signs) => self.admission.on_founding_signs(*signs),
            Event::Newcomer(answer) => {
                // An answer to an inquiry travels in the form of a status answer.
                if let Named::InquiryResponse(answer) = Message::StatusResponse(*answer).into() {
                    self.admission.on_newcomer(&self.cx, &self.proposer, &answer);
                }
            }
            Event::Traffic(member) => self.leadership.note_traffic(member),
            Event::HandOver(member) => self.handover.name_successor(member, Cause::Ordered),
            Event::HandOverForRestart(member) => self.handover.name_successor(member, Cause::Restart),
            Event::LeaveTo(member) => self.handover.name_successor(member, Cause::ChangeOfMembers),
            Event::Priorities(priorities) => self.cx.priorities = *priorities,
            Event::Ready(is_ready) => self.handover.claims.set_ready(is_ready),
            Event::SaveCheckpoint(decree) => self.checkpoints.order(&self.cx, decree),
            Event::OrderCheckpoint(decree) => self.checkpoints.order_for_operator(&self.cx, decree),
            Event::Substitutes(offer) => {
                self.checkpoints.set_offer_despite_damage(&self.cx, &self.proposer, offer)
            }
            Event::DiskFull => self.lagging.on_disk_full(),
            Event::Writes(writes) => self.on_writes(writes),
            Event::GiveUpHeld => self.give_up_held(),
            Event::Closed(member) => self.leadership.note_closed(member),
            Event::VoteLimit(limit) => self.cx.vote_limit = limit.min(self.cx.settings.max_vote_len),
            Event::StateArrived => self.cx.lacks_state = false,
            Event::FastFailoverOff => self.cx.settings.fast_failover = false,
            Event::HeartbeatInterval(interval) => self.cx.settings.heartbeat_interval = interval,
            Event::AwaitsIdentity(yes) => self.proposer.set_awaits_identity(&self.cx, yes),
            Event::Offers(offered) => self.checkpoints.set_offer_for_older_builds(offered),
            Event::SavesItself(yes) => self.checkpoints.set_saves_itself(&self.cx, yes),
            Event::ExcusesLag(yes) => self.cx.excuses_lag = yes,
            Event::ApplyTime(time) => self.cx.apply_time = time,
            Event::FreeSpace(bytes) => self.checkpoints.set_free_space(bytes),
            Event::NeedsVote => self.handover.request_vote(),
            Event::SavesAside => self.checkpoints.on_save_in_background(),
            Event::Command(command) if self.cx.stopped => self.out.refuse(command, AbortReason::ShuttingDown),
            // A stopped engine must produce no effects, so it ignores the events below.
            _ if self.cx.stopped => {}
            Event::Message { from, message } => self.receive(from, message.into(), &mut deferred.messages),
            Event::Command(command) => deferred.commands.push(command),
            Event::Reset(member) => self.on_connection_reset(member),
            Event::Outdated(held) => self.on_outdated(held),
            Event::OtherSet => self.admission.on_other_set(&self.cx),
            Event::CountsWithoutState => self.cx.counts_without_state = true,
            Event::Differs => self.on_differs(),
            Event::Refuted(yes) => self.on_refuted(yes),
            Event::Appended { through } => {
                self.cx.log.appended(through);
                // A checkpoint that is due may have been waiting for this append to become durable. Request
                // the checkpoint now, before the next proposal adds another record to the log [XFER-34].
                self.start_save_if_due();
                self.check_promises();
                self.check_majority();
            }
            Event::Executed { decree, save_state } => self.on_executed(decree, save_state),
            Event::Saved(outcome) => self.on_saved(outcome),
            Event::MembersPersisted { members, written } => self.on_members_persisted(members, written),
            Event::Answered { question, answer } => self.on_answered(question, answer),
            Event::Fetched { fetch, records } => {
                self.forwarder.note_fetched(&records);
                self.on_fetched(fetch, records);
                self.forwarder.limit_fetched_to_log(&self.cx);
            }
            Event::FetchEnded { fetch, outcome } => self.on_fetch_ended(fetch, outcome),
            Event::Links(links) => {
                self.membership.keep_links(links);
                self.apply_links();
            }
        }
    }

    fn start_save_if_due(&mut self) {
        self.checkpoints.start_save_if_due(
            &self.cx,
            &mut self.out,
            &self.membership,
            &self.window,
            &self.subscription,
        );
    }

    /// Handles a lost connection to `member` by resending, on the next connection, all messages that the
    /// member has not answered. Only the newest vote in flight is resent, and the member fetches the earlier
    /// ones.
    fn on_connection_reset(&mut self, member: MemberId) {
        let Some(peer) = self.cx.peers.get_mut(&member) else { return };
        peer.long_message_progress_at = None;
        let cx = &self.cx;
        let to = Destination::Peer(member);
        if cx.role == Role::Primary {
            // Without these, the member would not recognize its own requests in the votes [V7-43].
            for placement in self.proposer.unacknowledged_placements(member) {
                self.out.send(cx, to, Named::ForwardPlaced(cx.term_header(), placement.clone()));
            }
            if let Some(vote) = self.proposer.unacknowledged_by(member) {
                RareBranch::SentAgain.reached();
                // A sole voter sends a vote only once it is durable, as in `propose`.
                let after = if cx.decides_alone() { cx.log.last_pending() } else { None };
                self.out.send_after(to, Named::Vote(vote.clone()), after);
            }
        }
        if let Some(prepare) = self.leadership.unanswered_prepare(member) {
            self.out.send(cx, to, Named::Prepare(prepare.clone()));
        }
        self.repeat_status_query(member);
        let cx = &self.cx;
        self.reads.ask_again(cx, &mut self.out, member);
        if member == cx.promised.member {
            self.subscription.on_reset(cx);
            self.forwarder.on_reset(cx);
        }
    }

    fn on_answered(&mut self, question: QuestionId, answer: Answer) {
        match answer {
            Answer::Accept(accept) => {
                let after_reply = self.acceptor.on_consent(&self.cx, &mut self.out, question, accept);
                if after_reply == AfterReply::StartElection {
                    self.schedule_election_after_relinquish();
                }
            }
            Answer::MayLead(verdict) => self.on_may_lead(question, verdict),
        }
    }

    fn on_executed(&mut self, decree: Decree, save_state: bool) {
        assert!(
            decree >= self.cx.executed && decree <= self.cx.passed,
            "only passed decrees are executed, in order"
        );
        self.cx.executed = decree;
        self.membership.note_executed(decree);
        if save_state {
            self.checkpoints.on_client_request(decree);
        }
    }

    fn on_command(&mut self, command: Command) {
        if self.cx.stopped {
            return self.out.refuse(command, AbortReason::ShuttingDown);
        }
        match command {
            Command::Replicate(requests) => self.on_requests(requests),
            Command::ChangeConfiguration { .. } | Command::RelinquishPrimary => {
                self.end_term_after_held(TermEnd::Command(command))
            }
            Command::Bootstrap { members, timeout, token } => {
                self.bootstrap.on_call(&self.cx, &mut self.out, members, timeout, token)
            }
            Command::AttemptPromotion => {
                // Also ask the primary for a handover. An election alone could fail: the primary keeps
                // renewing its lease, and under load some member is always ahead of this replica.
                if self.subscription.last_heartbeat(&self.cx).is_some() {
                    self.out.ask_for_leadership(&self.cx, Named::TransferRequest);
                }
                self.leadership.attempt_promotion(&self.cx, self.cx.election_delay);
            }
            Command::SetVotePayload(payload) => self.acceptor.set_payload(payload),
            Command::AllowSaveState(allowed) => self.checkpoints.set_allowed(allowed),
            Command::InstallCheckpoint(checkpoint) => self.install_checkpoint(checkpoint),
            Command::SetAcceptMessages(accept) => self.acceptor.set_accepting(accept),
            Command::ChangeElectionDelay(delay) => {
                self.cx.election_delay = self.cx.settings.random_election_delay(delay, &mut self.prng);
            }
            Command::Stop(reason) => self.shut_down(reason),
        }
    }

    /// Handles the reports that a long message to or from a member is making progress.
    fn on_traffic(&mut self) {
        while let Some(member) = self.leadership.take_traffic() {
            let Some(peer) = self.cx.peers.get_mut(&member) else { continue };
            peer.long_message_progress_at = Some(self.cx.now);
            if peer.is_voting {
                self.leadership.on_long_message(
                    &self.cx,
                    &mut self.out,
                    &self.subscription,
                    &self.proposer,
                    member,
                );
            }
        }
    }

    /// Handles `messages` in order. If the configuration changes, the remaining messages are
    /// dropped [PROTO-52].
    fn on_messages(&mut self, messages: &mut Vec<(Origin, Named)>) {
        let configuration = self.cx.configuration.number;
        for (from, message) in &*messages {
            if self.cx.stopped || self.cx.has_diverged || self.cx.configuration.number != configuration {
                break;
            }
            self.on_message(*from, message);
        }
        messages.clear();
    }

    /// Runs the timers of the current role [PROTO-115] [PROTO-175] [PROTO-176].
    fn run_timers(&mut self) {
        if self.cx.stopped {
            return;
        }
        if self.cx.role == Role::Secondary && self.acceptor.cache().is_empty() {
            self.leadership.set_timer(&self.cx, &self.subscription, Reason::Following);
        }
        self.leadership.renew_promotion(&self.cx);
        if self.learner.answers_awaited_until().is_some_and(|deadline| deadline <= self.cx.now) {
            self.end_answer_wait();
        }
        match self.cx.role {
            Role::Initializing if self.leadership.status_round_is_due(&self.cx) => self.initialize(),
            Role::Secondary
                if self.leadership.election_is_due(&self.cx) && self.acceptor.cache().is_empty() =>
            {
                self.initialize()
            }
            Role::Preparing => {
                match self.leadership.run_candidate_timers(&self.cx, &mut self.out, &self.claims) {
                    Candidacy::Continues => {}
                    Candidacy::NeedsHigherBallot => self.prepare(),
                    Candidacy::Failed => self.initialize(),
                }
            }
            Role::Primary => {
                let mut tenure = self.leadership.check_quorum(&self.cx, &mut self.out, &self.proposer);
                if tenure == Tenure::Continues {
                    tenure = self.proposer.run_resend_timer(&self.cx, &mut self.out, &self.claims);
                }
                if tenure == Tenure::StepsDown {
                    self.initialize();
                }
            }
            Role::Inactive | Role::Initializing | Role::Secondary => {}
        }
        self.checkpoints.run_timer(&self.cx, &mut self.out);
        self.bootstrap.run_timer(&self.cx, &mut self.out);
    }

    /// The time by which the driver must call the engine again, even if there is no input.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.cx.stopped {
            return None;
        }
        if self.has_work() {
            return Some(self.cx.now);
        }
        let by_role = match self.cx.role {
            // Set no election deadline, because the cached votes must be handled before an election starts.
            Role::Secondary if self.has_log_backlog() && !self.acceptor.cache().is_empty() => None,
            Role::Secondary => self.leadership.election_deadline(),
            Role::Preparing => self.leadership.candidacy_deadline(),
            Role::Primary => {
                let empty_vote = if self.has_log_backlog() { None } else { self.empty_vote_at() };
                let quorum_check = self.leadership.quorum_check_at(&self.cx, &self.proposer);
                Instant::earliest([quorum_check, self.progress_check_at(), empty_vote])
            }
            Role::Inactive | Role::Initializing => None,
        };
        let timers = [
            self.leadership.next_round_at(),
            self.learner.answers_awaited_until(),
            self.proposer.deadline(),
            self.checkpoints.deadline(),
            self.bootstrap.deadline(),
            self.lagging.deadline(),
            self.handover.deadline(),
            self.subscription.deadline(&self.cx, &self.forwarder),
            self.heartbeats.deadline(&self.cx, &self.proposer),
            self.forwarder.deadline(&self.cx, &self.proposer, &self.subscription),
            self.admitter.check_at,
            by_role,
            self.membership.deadline(&self.cx),
            self.reads.deadline(&self.cx),
            self.admission.deadline(),
        ];
        Instant::earliest(timers)
    }

    /// Whether work is left over, so that the engine has to be called again at once.
    fn has_work(&self) -> bool {
        let must_demote = self.cx.role != Role::Primary
            && self.proposer.is_primary()
            && !self.leadership.remains_primary(&self.cx, &self.proposer);
        let has_handover_work = self.handover.is_requested() || self.handover.may_outbid(&self.proposer);
        must_demote
            || has_handover_work
            || self.forwarder.can_continue(&self.cx, &self.proposer, &self.subscription)
            || self.role_has_work()
    }

    fn role_has_work(&self) -> bool {
        let has_cached_votes = !self.acceptor.cache().is_empty();
        match self.cx.role {
            Role::Primary => {
                let can_propose = self.proposer.is_primary() && self.proposer.has_room(&self.cx);
                can_propose && !self.has_log_backlog() && self.may_propose_queued()
            }
            Role::Secondary | Role::Preparing if has_cached_votes => !self.has_log_backlog(),
            Role::Secondary => self.leadership.is_forced(),
            Role::Inactive => self.cx.may_participate() || self.bootstrap.wants_members_persisted(&self.cx),
            Role::Preparing | Role::Initializing => false,
        }
    }
}
