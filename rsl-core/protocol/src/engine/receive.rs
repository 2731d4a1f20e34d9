//! Checks every message and passes it to its handler; answers queries [PROTO-55] [PROTO-56].
//!
//! A message takes one of three ways. Queries, and the signals between a primary and its secondaries, are
//! handled at once. Votes go into a cache, from which the acceptor takes them as a batch. All other messages
//! are *deferred* to a later step of the same call of the engine. A connection is `Outbound` if this replica
//! has opened it, `Inbound` if a peer has, and `Learn` if it came to the port that serves the log.

use super::context::Role;
use super::core::Engine;
use super::effect::{Destination, Effect};
use super::handover::{Cause, TRANSFER_TIMEOUT, UNORDERED};
use super::input::{Direction, Origin};
use super::log_book::AcceptorState;
use super::membership::on_join_request;
use super::proposer::TermEnd;
use super::reconfiguring::DecisionSource;
use super::report::Report;
use super::vote_cache::CachedVote;
use crate::types::{Ballot, Decree, Position, RareBranch};
use crate::wire::{
    Header, Heartbeat, HeartbeatResponse, InquiryResponse, Named, ReadIndexResponse, StatusResponse, Vote,
};

/// The messages about leadership that consist of only a header.
macro_rules! leadership_signal {
    () => {
        Named::Busy(_)
            | Named::TakeOver(_)
            | Named::TransferRequest(_)
            | Named::PreferredTransferRequest(_)
            | Named::Subscribe(_)
    };
}

/// The messages between a primary and the secondaries that subscribe to its heartbeats.
macro_rules! subscriber_message {
    () => {
        Named::Heartbeat(..)
            | Named::HeartbeatResponse(..)
            | Named::Chosen(..)
            | Named::Forward(..)
            | Named::ForwardPlaced(..)
            | Named::ForwardRepeated(..)
            | Named::ForwardRefused(..)
            | Named::ForwardsEnded(..)
            | Named::Successor(..)
    };
}

impl Engine {
    /// Immediately handles queries and all other messages that do not need the log. Puts votes into the vote
    /// cache, and the remaining messages into `deferred` [PROTO-48].
    #[inline]
    pub(super) fn receive(&mut self, from: Origin, message: Named, deferred: &mut Vec<(Origin, Named)>) {
        // Only answers may arrive on a connection that this replica has opened.
        if from.direction != Direction::Outbound {
            match &message {
                Named::StatusQuery(query) => return self.on_status_query(&from, query),
                Named::ReadIndexQuery(query, number) => {
                    return self.on_read_index_query(&from, query, *number);
                }
                Named::Inquiry(query, number) => return self.on_inquiry(&from, query, *number),
                leadership_signal!() => return self.on_signal(&from, &message),
                _ => {}
            }
        }
        self.observe_sender(&from, &message);

        match message {
            subscriber_message!() => self.on_subscriber_message(&from, message),
            Named::Receipt(header, ()) => {
                if self.cx.is_peer(header.member, &from) {
                    self.leadership.note_traffic(header.member);
                }
            }
            Named::Ping(_, sent_at) => {
                self.out.answer(&self.cx, &from, Named::Pong(self.cx.term_header(), sent_at))
            }
            Named::Pong(header, sent_at) => self.on_pong(&from, &header, sent_at),
            // These messages are handled outside the engine, by the node that runs it.
            Named::Summary(..)
            | Named::MemberNote(..)
            | Named::Reminder(..)
            | Named::ServiceReport(..)
            | Named::ServiceAnswer(..) => {}
            Named::Unknown(_) => {
                let what = "a message was dropped: it is malformed, or of a later release";
                self.out.warn_about(&self.cx, &from, message.header().member, what);
            }
            _ if !is_acceptable(&from, &message) => {
                tracing::debug!(id = %message.kind(), from = %from.address, "a message was dropped: its connection does not allow it");
            }
            Named::Vote(vote) => self.cache_vote(from, vote),
            message => {
                // Reserve only two slots, because most calls handle a single message. The default capacity of
                // four is too large for the allocator's fast path.
                if deferred.is_empty() {
                    deferred.reserve_exact(2);
                }
                deferred.push((from, message));
            }
        }
    }

    /// Records what a message reveals about its sender, even if the message is dropped afterwards.
    #[inline]
    fn observe_sender(&mut self, from: &Origin, message: &Named) {
        self.admission.note_sender(&self.cx, from, message.header());
        // A replica that may have lost data waits for members of a later configuration. A plain status does
        // not count: a member that has stopped for a difference sends that too, and lets nobody copy from it.
        if matches!(message, Named::InquiryResponse(_) | Named::Join(_)) {
            self.admission.note_later_configuration(&self.cx, message.header());
        }
        if let Named::StatusResponse(response) = message {
            self.admission.note_later_position(&self.cx, from, response);
        }
        if let Named::InquiryResponse(response) = message {
            self.lagging.on_response(&self.cx, from, response);
        }
    }

    /// Handles a deferred message. Those about joining or retiring a configuration may come from outside of
    /// the current one, and all others must pass `verify`.
    pub(super) fn on_message(&mut self, from: Origin, message: &Named) {
        match message {
            Named::Bootstrap(bootstrap) => {
                self.bootstrap.on_message(&self.cx, &mut self.out, &from, bootstrap)
            }
            Named::DefunctConfiguration(header) => self.on_defunct(&from, header),
            message if message.header().configuration <= self.membership.defunct() => {
                self.on_message_of_defunct_configuration(&from, message)
            }
            Named::Join(join) => self.on_join(&from, join),
            Named::JoinRequest(header) => {
                on_join_request(&self.cx, &mut self.out, &self.admission, &self.checkpoints, &from, header)
            }
            message => {
                if self.verify(&from, message.header(), message.traits().sets_ballot) {
                    self.dispatch(from, message);
                }
            }
        }
    }

    /// Tells the sender that its configuration is retired. A current member may also get an invitation.
    fn on_message_of_defunct_configuration(&mut self, from: &Origin, message: &Named) {
        self.membership.answer_defunct(&self.cx, &mut self.out, from);

        let member = message.header().member;
        let is_status_reply = matches!(
            message,
            Named::StatusResponse(_) | Named::ReadIndexResponse(_) | Named::InquiryResponse(_)
        );
        if is_status_reply && self.cx.is_peer(member, from) {
            self.membership.invite_again(&self.cx, &mut self.out, &self.admission, &self.checkpoints, member);
        }
    }

    fn dispatch(&mut self, from: Origin, message: &Named) {
        tracing::trace!(id = %message.kind(), position = %message.header().position(), from = %message.header().member, "message");
        match message {
            Named::VoteAccepted(header) => {
                self.leadership.note_response(&self.cx, header.member);
                self.on_vote_accepted(header);
            }
            Named::VoteLearned(header) => {
                self.leadership.note_response(&self.cx, header.member);
                self.on_vote_learned(header);
            }
            Named::Prepare(prepare) => self.on_prepare(&from, prepare.clone()),
            Named::PrepareAccepted(promise) => {
                self.leadership.on_prepare_accepted(&self.cx, &mut self.out, promise.clone());
                self.check_promises();
            }
            Named::NotAccepted(header) => self.on_not_accepted(header),
            Named::StatusResponse(response) => {
                self.leadership.note_response(&self.cx, response.header.member);
                self.on_status_response(&from, *response);
            }
            Named::ReadIndexResponse(response) => {
                self.leadership.note_response(&self.cx, response.status.header.member);
                if response.is_chosen {
                    self.window.note_reported_chosen(response.status.header.position());
                }
                self.pass_chosen();
                self.reads.on_response(&self.cx, response.number, &response.status);
            }
            Named::InquiryResponse(response) => {
                self.leadership.note_response(&self.cx, response.status.header.member);
                self.admission.note_inquiry_answer(&self.cx, &mut self.out, response);
            }
            Named::ReconfigurationDecision(header) => self.on_decision(header, DecisionSource::Message),
            // These message types were already handled by `receive` or `on_message`, or are invalid on a
            // packet connection.
            Named::Vote(_)
            | Named::StatusQuery(_)
            | Named::FetchVotes(_)
            | Named::FetchCheckpoint(_)
            | Named::DefunctConfiguration(_)
            | Named::Join(_)
            | Named::JoinRequest(_)
            | Named::Bootstrap(_)
            | Named::ReadIndexQuery(..)
            | Named::Inquiry(..)
            | Named::Receipt(..)
            | Named::Ping(..)
            | Named::Pong(..)
            | Named::Summary(..)
            | Named::MemberNote(..)
            | Named::Reminder(..)
            | Named::ServiceReport(..)
            | Named::ServiceAnswer(..)
            | Named::Unknown(_)
            | leadership_signal!()
            | subscriber_message!() => {}
        }
    }

    /// Verifies a vote and puts it into the cache. A vote that fails leaves the cache as it is [HARD-304].
    fn cache_vote(&mut self, from: Origin, vote: Vote) {
        let sets_ballot = true;
        if !self.verify(&from, vote.header(), sets_ballot) {
            return;
        }
        let sender = vote.header().member;
        // The vote is invalid if it has the empty ballot or one of this replica's own ballots, or if its
        // sender is not a voting member [PROTO-7].
        let has_invalid_ballot =
            vote.ballot() == Ballot::EMPTY || vote.ballot().member == self.cx.settings.member;
        if has_invalid_ballot || !self.cx.is_voter(sender) {
            self.out.warn_about(&self.cx, &from, sender, "a vote was dropped: not the sender's ballot");
            return;
        }
        if !vote.checksum_is_valid() {
            self.out.report(Report::BadVoteChecksum(sender));
            return;
        }
        self.leadership.heard_vote(&self.cx, vote.ballot());
        // Limit the size of the vote cache only if votes cannot be processed right away. If they can, the
        // acceptor empties the cache during this call of the engine.
        let votes_must_wait = self.cx.role == Role::Initializing || self.has_log_backlog();
        let cached = CachedVote { from, received_at: self.cx.now, vote, was_kept: false };
        self.acceptor.cache_verified(&self.cx, cached, votes_must_wait);
    }

    /// Returns true if the message may be passed to its handler [PROTO-56]. `sets_ballot` is true if the
    /// message asks this replica to promise a ballot or to accept a vote. Its ballot must then be plausible.
    /// A message that only reports a log position may have any ballot, because a replica that has just
    /// started knows no ballot to compare with [HARD-306].
    fn verify(&mut self, from: &Origin, header: &Header, sets_ballot: bool) -> bool {
        if header.configuration <= self.membership.defunct() {
            self.membership.answer_defunct(&self.cx, &mut self.out, from);
            return false;
        }
        if header.configuration < self.cx.configuration.number {
            // The sender's configuration has ended, but is not known to be defunct yet.
            return false;
        }
        if header.configuration > self.cx.configuration.number {
            // This replica may have missed a change of the members, so it asks for an invitation.
            if self.claims.may_request_join(&self.cx, &mut self.out, header.member, header.configuration) {
                self.out.answer_join_request(&self.cx, from, header.configuration);
            }
            return false;
        }
        if self.cx.role == Role::Inactive || header.member == self.cx.settings.member {
            return false;
        }
        if !self.cx.is_peer(header.member, from) {
            // After a start, a member may call before its host name has been looked up.
            let awaits_name =
                self.cx.peers.get(&header.member).is_some_and(|peer| peer.ip().is_unspecified());
            if !awaits_name {
                self.out.warn_about(
                    &self.cx,
                    from,
                    header.member,
                    "a message of an unknown member was dropped",
                );
            }
            if from.direction == Direction::Inbound {
                self.out.push(Effect::Disconnect(from.connection));
            }
            return false;
        }
        self.acceptor.check_ballot(&self.cx, &mut self.out, header, sets_ballot)
    }

    /// Whether this replica may answer `query`. It answers in every role, except as a primary that is about
    /// to step down [PROTO-48].
    fn may_answer(&mut self, query: &Header) -> bool {
        if self.proposer.is_about_to_step_down(&self.cx) {
            return false;
        }
        let can_encode = self.cx.can_encode(query.ballot.member);
        if !can_encode {
            self.out.report(Report::CannotEncode(query.member));
        }
        can_encode
    }

    /// Answers a status query at once. The answer reports only the state that is already durable, so a slow
    /// disk does not delay it [PROTO-48].
    fn on_status_query(&mut self, from: &Origin, query: &Header) {
        if self.may_answer(query) {
            let status = self.status_response(&self.cx.durable_acceptor_state(), query);
            self.out.answer(&self.cx, from, Named::StatusResponse(status));
            self.admission.note_query(&self.cx, &mut self.out, from, query);
            self.lagging.on_status_query(&self.cx, &self.checkpoints, from, query);
        }
    }

    fn on_read_index_query(&mut self, from: &Origin, query: &Header, number: u64) {
        if self.may_answer(query) && self.cx.is_voting {
            let status = self.status_response(&self.cx.durable_acceptor_state(), query);
            let is_own_proposal = self.cx.role == Role::Primary && status.header.ballot == self.cx.promised;
            let is_chosen = is_own_proposal && status.header.decree <= self.cx.passed;
            self.out.answer(
                &self.cx,
                from,
                Named::ReadIndexResponse(ReadIndexResponse { number, status, is_chosen }),
            );
            self.admission.note_query(&self.cx, &mut self.out, from, query);
        }
    }

    /// Replies to an inquiry about this replica's newest vote and promise. The reply also covers votes that
    /// are still being written to the log, because the asking member may have acknowledged them before losing
    /// its disk. So the reply is sent only once those writes are durable. On the learn port, the reply covers
    /// only the durable state and is sent at once.
    fn on_inquiry(&mut self, from: &Origin, query: &Header, number: u64) {
        if !self.may_answer(query) {
            return;
        }
        if from.direction == Direction::Learn {
            // On the learn port, an inquiry may be a primary's introduction of this replica to a new
            // configuration. Its number is then the random id of this process.
            self.admission.note_introduction(&self.cx, number, query.configuration);
        }

        let (state, after) = if from.direction == Direction::Learn {
            (self.cx.durable_acceptor_state(), None)
        } else {
            (self.cx.acceptor_state(), self.cx.log.last_pending())
        };
        let response = InquiryResponse {
            number,
            status: self.status_response(&state, query),
            doubt: self.admission.doubt(&self.cx),
        };
        self.out.send_after(
            Destination::Connection(from.connection),
            Named::InquiryResponse(response),
            after,
        );
        self.admission.note_query(&self.cx, &mut self.out, from, query);
    }

    /// This replica's status, with the vote and the promise taken from `state`.
    fn status_response(&self, state: &AcceptorState, query: &Header) -> StatusResponse {
        let newest = state.newest.position;
        let header = Header {
            decree: newest.decree,
            configuration: state.configuration,
            ..self.cx.own_header(newest.ballot)
        };
        let heard_ago =
            self.leadership.primary_heard_ago(&self.cx, &self.acceptor, &self.proposer, &self.subscription);
        // Omit the extra ballot of a pipelined vote if the vote belongs to an earlier configuration. The
        // header encodes the ballot's owner as an index into the current member list, which may no longer
        // contain that member.
        let is_current = state.configuration == self.cx.configuration.number;
        StatusResponse {
            header: if is_current { self.cx.with_newest(header, &state.newest) } else { header },
            query: query.position(),
            last_received_ago: i64::try_from(heard_ago.as_millis()).unwrap_or(i64::MAX),
            log: self.checkpoints.offered(&self.cx),
            max_ballot: state.promised,
            state: self.cx.role as u32,
        }
    }

    /// Handles a header-only message about leadership, such as `TakeOver`. The message is ignored unless it
    /// carries the ballot that this replica has promised.
    fn on_signal(&mut self, from: &Origin, signal: &Named) {
        let header = signal.header();
        let is_current =
            header.configuration == self.cx.configuration.number && header.ballot == self.cx.promised;
        if !is_current || !self.cx.is_peer(header.member, from) {
            return;
        }
        let is_from_primary = header.member == self.cx.promised.member;
        match signal {
            Named::Busy(_) if is_from_primary => {
                self.leadership.postpone_election(&self.cx, &self.subscription)
            }
            Named::TakeOver(_) if is_from_primary && header.decree == self.cx.accepted.decree() => {
                RareBranch::TookOver.reached();
                self.handover.claims.on_take_over(&self.cx, header);
                self.leadership.take_over(&self.cx, TRANSFER_TIMEOUT / 2);
            }
            Named::Subscribe(_) => self.heartbeats.on_subscribe(&self.cx, header.member),
            Named::TransferRequest(_) => {
                let cause = if header.payload == UNORDERED { Cause::Restart } else { Cause::Ordered };
                self.hand_over_to(header.member, cause)
            }
            Named::PreferredTransferRequest(_)
                if self.handover.may_begin(&self.cx, &self.proposer, header.member)
                    && self.handover.claims.yields_to(&self.cx, header) =>
            {
                self.end_term_after_held(TermEnd::HandOver(header.member, Cause::Automatic))
            }
            _ => {}
        }
    }

    /// Handles a message between a primary and a secondary that subscribes to its heartbeats. Messages from
    /// other terms are ignored.
    fn on_subscriber_message(&mut self, from: &Origin, message: Named) {
        let header = message.header();
        let sender = header.member;
        // These messages transmit only the id of the ballot, and not its owner.
        let is_current =
            header.configuration == self.cx.configuration.number && header.ballot.id == self.cx.promised.id;
        if !is_current || !self.cx.is_peer(sender, from) || self.cx.role == Role::Inactive {
            return;
        }
        match message {
            Named::HeartbeatResponse(_, response) if self.cx.role == Role::Primary => {
                self.on_heartbeat_response(sender, &response)
            }
            // The sender learns at the end of this short term that nothing was proposed [V7-73].
            Named::Forward(..) if self.cx.settings.is_witness => {}
            Named::Forward(_, batch) if self.cx.role == Role::Primary => {
                if !self.proposer.has_room_for_run(&self.cx, sender, batch.id.run) {
                    self.renew_term(sender);
                } else if let Some(receipt) = self.proposer.on_forward(&self.cx, sender, batch) {
                    self.out.send(&self.cx, Destination::Peer(sender), receipt);
                }
            }
            // Only the primary may send the remaining messages.
            _ if sender != self.cx.promised.member => {}
            Named::Heartbeat(_, heartbeat) => self.on_heartbeat(heartbeat),
            Named::Successor(_, member) => self.handover.note_successor(&self.cx, member),
            Named::Chosen(_, decree) => {
                self.window.note_reported_chosen(Position::new(decree, self.cx.promised))
            }
            receipt => self.forwarder.on_receipt(&self.cx, receipt),
        }
    }

    fn on_heartbeat(&mut self, heartbeat: Heartbeat) {
        if !self.subscription.renew(&self.cx, heartbeat) {
            return;
        }
        self.leadership.heard_primary(&self.cx, &self.subscription);
        if heartbeat.chosen > Decree::ZERO {
            self.window.note_reported_chosen(Position::new(heartbeat.chosen, self.cx.promised));
        }
        let wants_to_save = self.checkpoints.on_turn_to_save(&self.cx, heartbeat.may_save);
        if self.cx.role != Role::Secondary {
            return;
        }
        if !self.cx.lacks_state {
            self.learner.distances.forget();
        }
        // By repeating the primary's decree, the answer says that this member needs no empty vote.
        let needs_no_vote = !self.checkpoints.needs_vote(&self.cx, &self.subscription)
            && self.acceptor.renew_acknowledgement(&self.cx, heartbeat.accepted);
        let is_executing =
            self.cx.has_usable_state() && !self.checkpoints.stops_execution() && !self.cx.settings.is_witness;
        let response = HeartbeatResponse {
            at: heartbeat.at,
            durable_decree: if needs_no_vote { heartbeat.accepted } else { Decree::ZERO },
            lease: self.lease.grant(&self.cx, heartbeat.asks_for_lease),
            wants_to_save,
            payload: self.acceptor.payload(),
            period: Some(self.cx.heartbeat_period()),
            executed: if is_executing { Some(self.cx.executed) } else { None },
        };
        self.out.send(
            &self.cx,
            Destination::Peer(self.cx.promised.member),
            Named::HeartbeatResponse(self.cx.term_header(), response),
        );
    }
}

/// Whether `message` is allowed on the connection on which it arrived. A peer sends only answers on a
/// connection that this replica opened, and only status queries to the learn port [PROTO-35] [WIRE-10].
const fn is_acceptable(from: &Origin, message: &Named) -> bool {
    match from.direction {
        Direction::Inbound => true,
        Direction::Outbound => message.traits().is_answer,
        Direction::Learn => false,
    }
}
