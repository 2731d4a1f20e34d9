//! Checks every message and passes it to its handler [PROTO-55] [PROTO-56].

use super::core::{Engine, Role};
use super::effect::Effect;
use super::input::{Direction, Origin};
use super::report::Report;
use super::vote_cache::CachedVote;
use crate::types::{Ballot, MemberId};
use crate::wire::{Header, Message, Vote};

/// How far a ballot id may be above every known one. An honest candidate adds one [HARD-306].
const BALLOT_MARGIN: u32 = 1 << 20;
/// A message that only reports its sender's position raises this replica's next ballot by at most this much
/// [HARD-306].
const HINT_MARGIN: u32 = 1 << 10;
/// The highest ballot id that this replica accepts or chooses [HARD-306].
pub(super) const MAX_BALLOT_ID: u32 = 1 << 31;

impl Engine {
    pub(super) fn on_message(&mut self, from: Origin, message: Message) {
        match message {
            Message::Bootstrap(bootstrap) => self.on_bootstrap_message(&from, &bootstrap),
            Message::DefunctConfiguration(header) => self.on_defunct(&from, &header),
            message if message.header().configuration <= self.membership.defunct => {
                self.answer_defunct(&from);
                let member = message.header().member;
                if matches!(message, Message::StatusResponse(_)) && self.is_peer(member, &from) {
                    self.invite_again(member);
                }
            }
            Message::Join(join) => self.on_join(&from, &join),
            Message::JoinRequest(header) => self.on_join_request(&from, &header),
            message => {
                if self.verify(&from, message.header(), message.traits().sets_ballot) {
                    self.dispatch(from, message);
                }
            }
        }
    }

    fn dispatch(&mut self, from: Origin, message: Message) {
        tracing::trace!(id = ?message.id(), position = %message.header().position(), from = %message.header().member, "message");
        match message {
            Message::VoteAccepted(header) => {
                self.note_response(header.member);
                self.on_vote_accepted(&header);
            }
            Message::Prepare(prepare) => self.on_prepare(&from, prepare),
            Message::PrepareAccepted(promise) => self.on_prepare_accepted(promise),
            Message::NotAccepted(header) => self.on_not_accepted(&header),
            Message::StatusResponse(response) => {
                self.note_response(response.header.member);
                self.on_status_response(&from, response);
            }
            Message::ReconfigurationDecision(header) => self.on_decision(&header, true),
            // `on_message` handles these before verification, the vote cache takes them, or they are invalid on
            // a packet connection.
            Message::Vote(_)
            | Message::StatusQuery(_)
            | Message::FetchVotes(_)
            | Message::FetchCheckpoint(_)
            | Message::DefunctConfiguration(_)
            | Message::Join(_)
            | Message::JoinRequest(_)
            | Message::Bootstrap(_) => {}
        }
    }

    /// Verifies a vote and puts it into the cache. A vote that fails leaves the cache as it is [HARD-304].
    pub(super) fn cache_vote(&mut self, from: Origin, vote: Vote) {
        if !self.verify(&from, vote.header(), true) {
            return;
        }
        let sender = vote.header().member;
        // Only this replica proposes under its own ballots, nobody under the empty ballot, and no non-voting member [PROTO-7].
        if vote.ballot() == Ballot::EMPTY
            || vote.ballot().member == self.settings.member
            || !self.is_voter(sender)
        {
            self.warn_about(&from, sender, "a vote was dropped: not the sender's ballot");
            return;
        }
        if !vote.checksum_is_valid() {
            self.report(Report::BadVoteChecksum(sender));
            return;
        }
        self.heard_vote(vote.ballot());
        // An acceptor that keeps up takes all votes of this turn, so they need no limit.
        let waits = self.role == Role::Initializing || self.has_log_backlog();
        self.acceptor.cache.push(CachedVote { from, at: self.now, vote }, waits);
    }

    /// Whether the message may reach its handler [PROTO-56]. `sets_ballot`: the message asks for a promise or a
    /// vote, so its ballot must be plausible. A message that only reports a position passes with any ballot, because
    /// a replica that has just started knows no ballot to compare with [HARD-306].
    fn verify(&mut self, from: &Origin, header: &Header, sets_ballot: bool) -> bool {
        if header.configuration <= self.membership.defunct {
            self.answer_defunct(from);
            return false;
        }
        if header.configuration < self.configuration.number {
            return false;
        }
        if header.configuration > self.configuration.number {
            if self.may_request_join(header.member, header.configuration) {
                self.answer_join_request(from, header.configuration);
            }
            return false;
        }
        if self.role == Role::Inactive || header.member == self.settings.member {
            return false;
        }
        if !self.is_peer(header.member, from) {
            self.warn_about(from, header.member, "a message of an unknown member was dropped");
            if from.direction == Direction::Inbound {
                self.out.push(Effect::Disconnect(from.connection));
            }
            return false;
        }
        let plausible = self.is_plausible(header.ballot);
        if !plausible && (sets_ballot || header.ballot.id > MAX_BALLOT_ID) {
            self.report(Report::AbsurdBallot(header.member));
            return false;
        }
        if !self.can_encode(header.ballot.member) {
            self.report(Report::CannotEncode(header.member));
            return false;
        }
        let highest = self.promised.id.max(self.acceptor.highest_seen.id);
        if plausible && (sets_ballot || header.ballot.id <= highest.saturating_add(HINT_MARGIN)) {
            self.acceptor.highest_seen = self.acceptor.highest_seen.max(header.ballot);
        }
        true
    }

    /// A peer is known by its id and source address together.
    pub(super) fn is_peer(&self, member: MemberId, from: &Origin) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.ip() == *from.address.ip())
    }

    /// Whether an honest candidate can have chosen this ballot: it is not too far above every known one
    /// [HARD-306].
    pub(super) fn is_plausible(&self, ballot: Ballot) -> bool {
        let highest = self.promised.id.max(self.acceptor.highest_seen.id);
        ballot.id <= MAX_BALLOT_ID && ballot.id <= highest.saturating_add(BALLOT_MARGIN)
    }

    /// Whether the current protocol version can encode this member id in an answer [HARD-13].
    pub(super) fn can_encode(&self, member: MemberId) -> bool {
        self.version.has_string_ids() || member.is_canonical_number()
    }

    /// Logs a warning that a sender could cause with every message. The rate is limited.
    pub(super) fn warn_about(&mut self, from: &Origin, member: MemberId, what: &'static str) {
        if let Some(left_out) = self.warning_limit.allows(self.now, (what, *from.address.ip())) {
            tracing::warn!(%member, from = %from.address, left_out, "{what}");
        }
    }

    pub(super) fn report(&mut self, report: Report) {
        self.out.push(Effect::Report(report));
    }
}

/// A peer sends only answers on a connection that this replica opened, and only status queries to the learn port
/// [PROTO-35] [WIRE-10].
pub(super) const fn is_acceptable(from: &Origin, message: &Message) -> bool {
    match from.direction {
        Direction::Inbound => true,
        Direction::Outbound => message.traits().is_answer,
        Direction::Learn => false,
    }
}
