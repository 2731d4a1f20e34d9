//! A legacy replica's elections: Prepare, NotAccepted, and the candidate (protocol.md sections 9 and 10).

use std::time::Duration;

use super::procedures::with_checksum;
use super::votes::is_far_below;
use super::{Asked, LegacyModel};
use rsl_core_protocol::engine::{Destination, Origin, Question, Role};
use rsl_core_protocol::wire::{Header, Message, Prepare, PrepareAccepted, PrimaryCookie};

impl LegacyModel {
    /// Handles a Prepare: rejects a stale one, or logs the promise and asks the application whether to answer
    /// [PROTO-87..91].
    pub(super) fn handle_prepare(&mut self, from: Origin, prepare: Prepare) {
        if self.relinquishing {
            return;
        }
        let position = prepare.header.position();
        if position.is_lower(&self.promised_position()) {
            if is_far_below(position.decree, self.accepted.decree()) || position.ballot < self.promised {
                self.refuse(from, 0);
            }
            return;
        }
        if self.role == Role::Initializing {
            return;
        }
        self.log_prepare(prepare.clone());
        if self.settings.use_global_accept_flag {
            let accept = self.accept_messages;
            self.answer_prepare(&prepare, from, accept);
        } else {
            let ask = Question::AcceptMessage { from: prepare.header.member, cookie: prepare.cookie.clone() };
            self.ask(ask, Asked::AcceptPrepare(prepare, from));
        }
    }

    pub(super) fn answer_prepare(&mut self, prepare: &Prepare, from: Origin, accept: bool) {
        let decree = prepare.header.decree;
        if accept {
            let header = Header { ballot: prepare.header.ballot, ..self.header(decree) };
            let promise = PrepareAccepted { header, vote: self.accepted.clone() };
            self.send(Destination::Connection(from.connection), Message::PrepareAccepted(promise));
        }
        if decree > self.accepted.decree() { self.start_status_round() } else { self.become_secondary() }
    }

    /// Handles a refusal. A higher decree starts a status round, and a higher ballot is logged as a promise
    /// [PROTO-92].
    pub(super) fn not_accepted(&mut self, header: &Header) {
        if header.position().is_lower(&self.accepted_position()) || self.role == Role::Initializing {
            return;
        }
        if header.decree > self.accepted.decree() {
            return self.start_status_round();
        }
        if header.ballot > self.promised {
            let header = Header { checksum: 0, payload: 0, ..*header };
            self.log_prepare(Prepare { header, cookie: PrimaryCookie::new() });
            self.become_secondary();
        }
    }

    /// Counts a promise and keeps the freshest vote. With a majority, the candidate becomes primary
    /// [PROTO-94].
    pub(super) fn prepare_accepted(&mut self, promise: PrepareAccepted) {
        let PrepareAccepted { header, vote } = promise;
        if self.role != Role::Preparing || header.position() != self.promised_position() {
            return;
        }
        if vote.decree() > header.decree || vote.ballot() > header.ballot {
            return;
        }
        let Some(freshest) = &self.freshest else { return };
        if vote.decree() == freshest.decree() && vote.ballot() > freshest.ballot() {
            self.freshest = Some(vote);
        }
        self.answered.insert(header.member);
        if self.answered.len() + 1 >= self.quorum() {
            self.become_primary();
        }
    }

    /// Resends the Prepare, now with the checksum that was computed for the log [PROTO-95].
    pub(super) fn resend_prepare(&mut self) {
        let Some(prepare) = self.prepare.clone() else { return };
        let Some(message) = with_checksum(&Message::Prepare(prepare)) else { return };
        let interval = self.settings.prepare_retry_interval;
        self.resend(&message, interval, None);
    }

    /// Resends to the peers that have not answered and have nothing queued. `offline_interval` is the retry
    /// interval for a peer without a connection. `vote_age` is the time since the vote was proposed, and
    /// `None` for a Prepare [PROTO-106].
    pub(super) fn resend(
        &mut self,
        message: &Message,
        offline_interval: Duration,
        vote_age: Option<Duration>,
    ) {
        let mut recipients = Vec::new();
        for (id, peer) in &self.peers {
            if self.answered.contains(id) {
                continue;
            }
            let connected = peer.link.is_some_and(|link| link.connected);
            let interval = if connected { self.settings.receive_timeout } else { offline_interval };
            let sent = peer.link.and_then(|link| link.last_send).unwrap_or_default();
            let unsent = peer.link.map_or(0, |link| link.unsent);
            let is_due = self.now.since(sent) >= interval || vote_age.is_some_and(|age| age >= interval);
            if is_due && unsent == 0 {
                recipients.push(*id);
            }
        }
        for id in recipients {
            self.send(Destination::Peer(id), message.clone());
        }
    }
}
