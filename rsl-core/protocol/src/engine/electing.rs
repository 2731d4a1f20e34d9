//! The procedures that change this replica's role: querying the other members' status, gaining the right to
//! vote, holding an election and transferring leadership.
//!
//! Every election begins with a *status round*, in the role `Initializing`: the replica asks the others how
//! far their logs reach. If nobody is ahead and an election is due, it asks its application for consent,
//! sends a Prepare, and becomes primary with the promises of a majority. `must_relearn` is true while the
//! directory may have lost data. The replica then only asks and catches up (`right_to_vote/admission.rs`).

use std::net::Ipv4Addr;
use std::time::Duration;

use super::acceptor::MAX_BALLOT_ID;
use super::claims::Claim;
use super::context::Role;
use super::core::Engine;
use super::effect::{Destination, QuestionId};
use super::handover::{Cause, HandoverRequest, UNORDERED};
use super::heartbeats::Heartbeats;
use super::leadership::Reason;
use super::pace::Pace;
use super::proposer::Proposal;
use super::proposer::TermEnd;
use super::report::Report;
use super::right_to_vote::Circumstances;
use crate::types::{Ballot, Decree, MemberId, RareBranch};
use crate::wire::{Header, Named, Prepare, PrimaryCookie, Vote};

impl Engine {
    /// Activates an inactive replica if it is a member of the current configuration [PROTO-59] [PROTO-162].
    pub(super) fn enter_configuration(&mut self) {
        if self.cx.role != Role::Inactive || self.cx.stopped || self.cx.has_diverged {
            return;
        }
        self.bootstrap.persist_members(&self.cx, &mut self.out);
        if self.cx.is_member() {
            self.rebuild_peers();
            self.initialize();
        } else if self.membership.invites_members(&self.cx) && self.cx.peers.is_empty() {
            // This replica has left the set and was restarted. It still invites the new members to join,
            // because it may be the only replica that sends them the new configuration.
            self.rebuild_peers();
        }
    }

    /// INIT: starts a status round, which finds out whether this replica is behind [PROTO-60].
    pub(super) fn initialize(&mut self) {
        assert!(self.cx.is_member(), "only members run status rounds [HARD-334]");
        self.set_role(Role::Initializing);
        self.learner.start_round();
        if self.asks_others() {
            // This sends something only if the replica may have lost data.
            self.admission.inquire(&self.cx, &mut self.out, Destination::AllPeers);
        }
        if self.learner.is_fetching() {
            // The round starts when the running fetch has ended [XFER-21] [HARD-341].
            return;
        }
        self.leadership.start_round_timer(&self.cx);
        if self.asks_others() {
            self.out.query_status(&self.cx, Destination::AllPeers);
        } else {
            self.continue_round();
        }
    }

    /// Resends the status query to `member`, if it has not answered in the current round.
    pub(super) fn repeat_status_query(&mut self, member: MemberId) {
        if self.cx.role == Role::Initializing
            && !self.learner.is_fetching()
            && !self.learner.has_answer(member)
        {
            self.out.query_status(&self.cx, Destination::Peer(member));
        }
    }

    /// Returns true if this replica must ask the other members for their status. A sole voter asks only if it
    /// may have lost entries that non-voting members still hold, because its own files may not reveal such a
    /// loss.
    fn asks_others(&self) -> bool {
        if self.cx.peers.is_empty() {
            return false;
        }
        let has_other_voters = !self.cx.decides_alone();
        has_other_voters || self.must_relearn() || self.admission.asks_non_voters(&self.cx)
    }

    /// Returns true if this replica is a newly started sole voter and must wait for a non-voting member. It
    /// waits if that member has entries that this replica lacks, or has not answered the current round of
    /// status queries.
    pub(super) fn awaits_non_voter(&self) -> bool {
        if self.admission.trails_non_voter(&self.cx) {
            return true;
        }
        self.admission.asks_non_voters(&self.cx)
            && self.cx.peers.keys().any(|member| !self.learner.has_answer(*member))
    }

    /// Acts on the replies to the current round of status queries.
    fn continue_round(&mut self) {
        if self.asks_others() {
            self.decide_round();
        } else if !self.must_relearn() {
            self.leadership.set_timer(&self.cx, &self.subscription, Reason::SoleVoter);
            self.consider_candidacy();
        }
    }

    /// Checks whether this replica may vote again after a possible loss of promises or log entries. It may
    /// once no data is missing and its log is durable. Until then, this method reports what the replica is
    /// waiting for.
    pub(super) fn review_admission(&mut self) {
        if !self.must_relearn() || self.cx.stopped {
            return;
        }
        let circumstances = self.circumstances();
        if let Some(reason) = self.admission.review(&self.cx, &self.window, circumstances) {
            self.end_loss(reason);
        }
        let kept_prepare = self.admission.admit_if_durable(&self.cx);
        if self.must_relearn() || self.cx.role != Role::Initializing || self.learner.is_fetching() {
            return;
        }

        // The replica may vote from now on. It answers a Prepare that has waited, or resumes its status
        // round.
        if self.admission.has_founded() {
            self.leadership.set_timer(&self.cx, &self.subscription, Reason::Founded);
        }
        match kept_prepare {
            Some((from, prepare)) if prepare.header.ballot >= self.cx.promised => {
                self.become_secondary();
                self.on_prepare(&from, prepare);
            }
            Some(_) | None => self.continue_round(),
        }
    }

    /// The facts from other parts of the engine that help to decide whether this replica may vote.
    pub(super) fn circumstances(&self) -> Circumstances {
        // A directory starts either without any vote, or from a checkpoint with the one vote that follows it.
        let is_at_initial_state = if self.cx.accepted.ballot() == Ballot::EMPTY {
            // Invitations to a configuration stop with its first vote, which retires the previous
            // configuration. So while this replica still sends invitations, it knows of no such vote.
            self.cx.configuration.number <= 1 || self.membership.invites_members(&self.cx)
        } else {
            let checkpoint = self.checkpoints.newest_decree();
            checkpoint > Decree::ZERO && self.cx.accepted.decree().follows(checkpoint)
        };
        Circumstances {
            is_at_initial_state,
            has_cached_votes: !self.acceptor.cache().is_empty(),
            is_fetching: self.learner.is_fetching(),
            election_timeout: self.subscription.election_timeout(&self.cx),
        }
    }

    /// Handles evidence from another member that this replica has lost data, although the local files show no
    /// sign of the loss. This replica once held the decree `held`.
    pub(super) fn on_outdated(&mut self, held: Decree) {
        RareBranch::Outdated.reached();
        // Restart the status round even if one is already running, because the running round could lead to an
        // election.
        let was_admitted = !self.admission.is_pending();
        self.admission.begin_loss(&self.cx, held);
        if was_admitted && self.cx.role != Role::Inactive && self.cx.is_member() {
            self.initialize();
        }
    }

    /// Stops participating, because this replica has executed other requests than a majority.
    pub(super) fn on_differs(&mut self) {
        self.cx.has_diverged = true;
        self.learner.cancel_fetch(&mut self.out);
        self.deactivate();
    }

    /// Records whether the application's state contradicts the log. If so, this replica must not lead.
    pub(super) fn on_refuted(&mut self, is_refuted: bool) {
        self.cx.is_refuted = is_refuted;
        // Restart the status round even if one is already running, because the running round could lead to an
        // election.
        if is_refuted && !matches!(self.cx.role, Role::Inactive | Role::Secondary) && self.cx.is_member() {
            self.initialize();
        }
    }

    /// Restores the highest promise that this replica may have lost, and lets it vote once that is durable.
    fn end_loss(&mut self, reason: RareBranch) {
        reason.reached();
        if let Some(prepare) = self.admission.promise_to_restore(&self.cx, &mut self.out, &self.acceptor) {
            self.log_promise(prepare);
        }
        tracing::info!(?reason, accepted = %self.cx.accepted.position(), promised = %self.cx.promised, "this directory may vote");
        self.admission.admit_when_durable(&self.cx);
    }

    /// Makes this replica a secondary (SEC in the specification) [PROTO-61].
    pub(super) fn become_secondary(&mut self) {
        self.set_role(Role::Secondary);
    }

    /// Enters `role`, which may equal the current role. Discards the old role's replies, candidacy, timers
    /// and pending question to the application. The caller sets up the state of the new role.
    pub(super) fn set_role(&mut self, role: Role) {
        if self.cx.role != role {
            self.claims.role_changed();
            self.handover.role_changed();
            tracing::info!(from = ?self.cx.role, to = ?role, accepted = %self.cx.accepted.position(), promised = %self.cx.promised, "role changes");
        }
        if matches!(role, Role::Secondary | Role::Preparing) {
            self.admission.on_participating();
        }
        if role != Role::Initializing {
            self.learner.reset_answer_wait();
        }
        self.cx.role = role;
        self.leadership.enter_role(&self.cx);
        self.proposer.enter_role(&self.cx);
    }

    /// Stands for election if an election is due and nothing prevents it. Called when no member is ahead of
    /// this replica. The specification names this step `ELECT?` [PROTO-62].
    pub(super) fn consider_candidacy(&mut self) {
        if self.try_answer_rival() {
            return;
        }
        // If the highest promised ballot is this replica's own, there is no other primary to wait for.
        let owns_promised_ballot = self.cx.promised.member == self.cx.settings.member;
        if !self.leadership.election_is_due(&self.cx) && !owns_promised_ballot {
            return self.become_secondary();
        }

        let granted_lease_until = self.lease.active_grant_until(&self.cx);
        if self.leadership.pre_vote_fails(&self.cx, &self.learner) {
            RareBranch::StillLed.reached();
        } else if let Some(until) = self.leadership.waits_for_higher_ranks(&self.cx, &self.learner) {
            RareBranch::LeftElectionToHigherRank.reached();
            self.leadership.set_timer(&self.cx, &self.subscription, Reason::Prevented { until });
            return self.become_secondary();
        } else if self.is_eligible() && !self.leaves_election_to_others() && granted_lease_until.is_none() {
            // A new primary must not begin to save [XFER-40].
            self.checkpoints.cancel_automatic_save();
            if self.execution_is_ready() {
                return self.leadership.ask_to_lead(&mut self.out);
            }
        }
        // Something prevents the election now, so it is tried again later.
        self.leadership.defer_election(&self.cx, &self.subscription, granted_lease_until);
        self.become_secondary();
    }

    /// Whether this replica could work as primary.
    fn is_eligible(&self) -> bool {
        if !self.cx.is_voting || self.cx.waits_for_state() || self.cx.is_refuted {
            return false;
        }
        // A running checkpoint save that blocks execution normally keeps this replica out of the election.
        // Ignore the save if the application has no state: it would never finish, and there is no execution
        // to block.
        let is_blocked_by_save = self.checkpoints.stops_execution() && !self.cx.lacks_state;
        !is_blocked_by_save
    }

    /// Whether this replica leaves leadership to the other members. It does so if it is draining, and so
    /// accepts no more requests, or if it has recently failed as primary [HARD-322].
    fn leaves_election_to_others(&self) -> bool {
        let is_draining = self.proposer.is_draining() && !self.cx.decides_alone();
        is_draining || self.leadership.stays_out_of_elections(&self.cx, self.learner.is_alone_ahead(&self.cx))
    }

    /// If another candidate's Prepare has already arrived and that candidate's log is not behind, answers the
    /// Prepare instead of starting a competing election. Returns true in that case.
    fn try_answer_rival(&mut self) -> bool {
        let Some((from, prepare)) = self.leadership.take_rival(&self.cx) else { return false };
        if self.cx.newest_in(&prepare.header).is_behind(&self.cx.newest()) {
            return false;
        }
        self.become_secondary();
        self.on_prepare(&from, prepare);
        true
    }

    /// Whether this replica may stand for election. By default it has to execute all passed decrees first
    /// [PROTO-120]. It must not stand while its disk hangs: its own promise would never count, and it would
    /// only disturb the other members.
    fn execution_is_ready(&self) -> bool {
        if self.cx.log_hangs() {
            return false;
        }
        // A sole voter that is already primary only succeeds itself.
        let succeeds_itself = self.proposer.is_primary() && self.cx.decides_alone();
        // An application without a state executes nothing, so there is nothing to wait for.
        let need_not_wait =
            self.cx.settings.promote_while_catching_up || succeeds_itself || self.cx.lacks_state;
        need_not_wait || self.cx.execution_is_idle()
    }

    /// Handles the application's decision on whether this replica may become primary. `approved_cookie` is
    /// `None` if it has declined [PROTO-121] [PROTO-124].
    pub(super) fn on_may_lead(&mut self, question: QuestionId, approved_cookie: Option<PrimaryCookie>) {
        if !self.leadership.take_question(question) {
            return;
        }
        assert_eq!(self.cx.role, Role::Initializing, "a change of role voids the question");
        match approved_cookie {
            Some(cookie) => {
                self.proposer.adopt_cookie(cookie);
                if self.try_answer_rival() {
                    return;
                }
                if self.acceptor.cache().is_empty() || self.leadership.is_forced() {
                    self.prepare();
                } else {
                    // Another primary has sent votes meanwhile. Handle them first.
                    self.become_secondary();
                }
            }
            None => {
                self.leadership.on_declined(&self.cx, &self.subscription);
                self.become_secondary();
            }
        }
    }

    /// Sends a Prepare with a new ballot to the other members. This is Paxos phase 1a, named PREP in the
    /// specification [PROTO-63].
    pub(super) fn prepare(&mut self) {
        assert!(self.cx.is_voting, "only a voting member stands for election");
        let ballot = self.acceptor.next_ballot(&self.cx);
        if ballot.id > MAX_BALLOT_ID {
            self.out.report(Report::BallotsExhausted);
            self.leadership.set_timer(&self.cx, &self.subscription, Reason::Declined);
            return self.become_secondary();
        }
        assert!(ballot > self.cx.promised, "a new ballot is above the promise");
        self.set_role(Role::Preparing);
        let header = self.cx.with_newest(self.cx.own_header(ballot), &self.cx.newest());
        let prepare = Prepare { header, cookie: self.proposer.cookie().clone() };
        if !self.cx.decides_alone() {
            // Send the Prepare before it is durable locally [PROTO-9]. It carries no message
            // checksum [PROTO-31].
            self.out.send(&self.cx, Destination::AllPeers, Named::Prepare(prepare.clone()));
        }
        self.log_promise(prepare.clone());
        let is_reelection = self.proposer.is_primary() && !self.cx.decides_alone();
        self.leadership.begin_candidacy(&self.cx, prepare, is_reelection);
    }

    /// Makes this candidate primary if it has the promises of a majority.
    pub(super) fn check_promises(&mut self) {
        if let Some(freshest) = self.leadership.take_victory(&self.cx) {
            self.become_primary(&freshest);
        }
    }

    /// Becomes primary, and re-proposes the vote `freshest` under the new ballot (PRIM in the
    /// specification) [PROTO-64].
    fn become_primary(&mut self, freshest: &Vote) {
        assert_eq!(
            freshest.decree(),
            self.cx.accepted.decree(),
            "nothing is accepted while preparing [PROTO-96]"
        );
        self.set_role(Role::Primary);
        self.proposer.begin_term(&self.cx, &mut self.out);
        self.heartbeats = Heartbeats::default();
        self.pace = Pace::default();
        self.admitter.begin_term();
        self.checkpoints.on_promotion(&self.cx);
        match self.proposer.reproposal(&self.cx, &self.window, freshest) {
            Ok(vote) => self.propose(vote, Proposal::default()),
            Err(error) => {
                // The vote arrived in a message, so it should fit into one. If not, start another round
                // instead of crashing.
                tracing::error!(%error, "the freshest vote cannot be proposed");
                self.initialize();
            }
        }
    }

    /// Handles a member's report that this primary or candidate is stale. One report is not enough to step
    /// down. The replica gives up its role only after losing its majority, which will happen if the report is
    /// true.
    pub(super) fn on_objection(&mut self, member: MemberId, claim: Claim) {
        if self.claims.note_objection(&self.cx, member, claim)
            || self.claims.objections_are_confirmed(&self.cx, self.proposer.oldest_proposed_at())
        {
            self.initialize();
        }
    }

    /// Handles a member that refuses this primary's votes because it has promised a higher ballot. The
    /// primary must move to an even higher ballot before that member accepts votes again.
    pub(super) fn on_higher_promise(&mut self, member: MemberId, claim: Claim) {
        if self.cx.is_voter(member) {
            self.on_objection(member, claim);
        }
        if self.handover.begin_outbidding(&self.cx, &self.proposer) {
            let what = "a member has promised a higher ballot: this primary prepares above it";
            if let Some(left_out) = self.out.may_warn(&self.cx, what, Ipv4Addr::UNSPECIFIED.into()) {
                tracing::warn!(%member, %claim, left_out, "{what}");
            }
            self.give_up_lease();
        }
    }

    /// Starts a new term, because `member` has restarted more often than the primary can track in one term.
    /// The member then resends the requests that it was forwarding [V7-37].
    pub(super) fn renew_term(&mut self, member: MemberId) {
        if self.handover.begin_outbidding(&self.cx, &self.proposer) {
            RareBranch::TermRenewed.reached();
            tracing::info!(%member, "this member has restarted very often: the primary begins a new term");
            self.give_up_lease();
        }
    }

    /// Takes the next step of a handover, or of raising this primary's own ballot.
    pub(super) fn run_handover(&mut self) {
        if self.handover.may_outbid(&self.proposer) && !self.cx.stopped {
            RareBranch::Outbid.reached();
            self.prepare();
        }
        if let Some(HandoverRequest { successor, cause }) = self.handover.take_request() {
            if successor == self.cx.settings.member {
                if cause == Cause::Ordered && self.cx.role == Role::Primary {
                    self.handover.claims.keep_lead(&self.cx);
                }
                self.handover.claims.on_order(&self.cx, cause == Cause::Restart);
                let payload = if cause == Cause::Restart { UNORDERED } else { 0 };
                let request = |header| Named::TransferRequest(Header { payload, ..header });
                self.out.ask_for_leadership(&self.cx, request);
            } else {
                self.hand_over_to(successor, cause);
            }
        }
        self.handover.advance(&self.cx, &mut self.out, &self.proposer, &self.checkpoints);
        if self.cx.role == Role::Primary {
            self.limit_batches();
        }
    }

    /// Hands over to `member`. An ordered handover first waits for the requests that are held here.
    pub(super) fn hand_over_to(&mut self, member: MemberId, cause: Cause) {
        if cause != Cause::Automatic && !self.handover.is_catching_up() {
            self.end_term_after_held(TermEnd::HandOver(member, cause));
        } else {
            self.begin_handover(member, cause);
        }
    }

    /// Begins a handover. An ordered one first lets `member` catch up, if heartbeats can report its progress.
    /// Any other holds back the requests at once.
    pub(super) fn begin_handover(&mut self, member: MemberId, cause: Cause) {
        if !self.handover.may_begin(&self.cx, &self.proposer, member) {
            return;
        }
        // Heartbeats travel in the primary cookie, which version 1 lacks.
        let sends_heartbeats = self.cx.version.has_primary_cookie() && self.proposer.should_signal_liveness();
        if cause != Cause::Automatic && sends_heartbeats {
            self.handover.begin_catch_up(&self.cx, member, cause);
            // The successor answers heartbeats even if it has not asked for them.
            self.heartbeats.on_subscribe(&self.cx, member);
        } else if self.cx.has_recent_ack(member) && !self.handover.is_catching_up() {
            let round_trip = Duration::ZERO;
            self.hold_for(member, cause, round_trip);
        }
    }

    /// Holds back the requests and gives up the lease, so that `successor` can be elected.
    pub(super) fn hold_for(&mut self, successor: MemberId, cause: Cause, round_trip: Duration) {
        self.handover.hold(&self.cx, successor, cause, round_trip);
        self.give_up_lease();
    }

    /// Whether this primary is handing its leadership to another member.
    #[must_use]
    pub const fn is_handing_over(&self) -> bool {
        self.handover.is_under_way()
    }

    /// Whether this primary slows the writes for a successor that is applying its backlog.
    #[must_use]
    pub fn slows_for_successor(&self) -> bool {
        self.handover.throttle().is_some()
    }
}
