//! How a legacy replica receives, dispatches and verifies messages (protocol.md sections 5 and 6).

use std::net::SocketAddr;

use super::{LearnThen, LegacyModel};
use rsl_core_protocol::engine::{AppendSeq, Destination, Direction, Effect, Event, Origin, Role};
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::{Header, Join, LogRange, Message, StatusResponse, Vote};

/// A vote in the vote cache.
#[derive(Clone, Debug)]
pub(super) struct CachedVote {
    pub(super) from: Origin,
    pub(super) received_at: Instant,
    pub(super) vote: Vote,
}

/// Any other message that waits for a turn.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    pub(super) from: Origin,
    pub(super) message: Message,
}

impl LegacyModel {
    /// Whether the model acts on such an event. It ignores all others.
    #[must_use]
    pub const fn knows(event: &Event) -> bool {
        matches!(
            event,
            Event::Message { .. }
                | Event::Command(_)
                | Event::Appended { .. }
                | Event::Executed { .. }
                | Event::Saved(_)
                | Event::MembersPersisted { .. }
                | Event::Answered { .. }
                | Event::Fetched { .. }
                | Event::FetchEnded { .. }
                | Event::Links(_)
        )
    }

    pub(super) fn handle_input(&mut self, input: Event) {
        match input {
            Event::Message { from, message } => self.receive(from, message),
            Event::Command(command) => self.call(command),
            Event::Appended { through } => self.written(through),
            Event::Executed { decree, save_state } => self.on_executed(decree, save_state),
            Event::Saved(outcome) => self.on_saved(outcome),
            Event::MembersPersisted { members, written } => self.members_persisted(&members, written),
            Event::Answered { question, answer } => self.on_answered(question, answer),
            Event::Fetched { fetch, records } => self.fetched(fetch, records),
            Event::FetchEnded { fetch, outcome } => self.fetch_ended(fetch, outcome),
            Event::Links(links) => {
                for link in links {
                    if let Some(peer) = self.peers.get_mut(&link.member) {
                        peer.link = Some(link);
                    }
                }
            }
            // The other events concern features that the legacy library lacks.
            _ => {}
        }
    }

    fn written(&mut self, through: AppendSeq) {
        self.durable = self.durable.max(through);
        if self.durable >= self.appended {
            self.out.append(&mut self.held);
            if let Some(reason) = self.deferred_stop.take() {
                self.shut_down(reason);
            }
        }
    }

    /// Handles a message as legacy's network thread does [PROTO-35] [PROTO-48..51].
    fn receive(&mut self, from: Origin, message: Message) {
        // Legacy drops a message whose id it does not know [WIRE-12].
        if !message.has_legacy_id() {
            return;
        }
        let is_answer = matches!(
            message,
            Message::VoteAccepted(_)
                | Message::PrepareAccepted(_)
                | Message::StatusResponse(_)
                | Message::NotAccepted(_)
                | Message::DefunctConfiguration(_)
                | Message::Join(_)
                | Message::JoinRequest(_)
        );
        if from.direction == Direction::Outbound && !is_answer {
            return;
        }
        match message {
            Message::StatusQuery(query) => {
                if !self.relinquishing {
                    let status = self.status_response(&query);
                    self.answer(from, Message::StatusResponse(status));
                }
            }
            Message::Vote(vote) => {
                let last = self.vote_cache.back().map(|cached| cached.vote.position());
                let position = vote.position();
                let is_stale = last.is_some_and(|last| position.is_lower(&last) || position.is_same(&last));
                if is_stale {
                    return;
                }
                let size: usize = self.vote_cache.iter().map(|cached| cached.vote.encoded().len()).sum();
                if size as u64 > self.settings.max_cache_len {
                    self.vote_cache.clear();
                }
                self.vote_cache.push_back(CachedVote { from, received_at: self.now, vote });
                self.wake = true;
            }
            message => {
                self.messages.push_back(QueuedMessage { from, message });
                self.wake = true;
            }
        }
    }

    /// Verifies a queued message, and passes it to its handler [PROTO-55].
    pub(super) fn dispatch(&mut self, QueuedMessage { from, message }: QueuedMessage) {
        let header = *message.header();
        match message {
            Message::Bootstrap(message) => {
                // For a Bootstrap message, legacy discards the result [PROTO-160].
                let _ = self.stage(&message.members);
                return;
            }
            Message::DefunctConfiguration(header) => return self.note_defunct(header.configuration),
            _ => {}
        }
        if header.configuration <= self.defunct {
            return self.send_defunct(from);
        }
        match message {
            Message::Join(join) => return self.join(from, &join),
            Message::JoinRequest(_) => return self.join_request(from, &header),
            _ => {}
        }
        if !self.verify(from, &header) {
            return;
        }
        match message {
            Message::VoteAccepted(header) => self.vote_accepted(&header),
            Message::Prepare(prepare) => self.handle_prepare(from, prepare),
            Message::PrepareAccepted(promise) => self.prepare_accepted(promise),
            Message::NotAccepted(header) => self.not_accepted(&header),
            Message::StatusResponse(status) => self.status_reply(&status),
            Message::ReconfigurationDecision(header) => self.log_decision(header),
            _ => {}
        }
    }

    /// Whether a message comes from a peer in this replica's configuration, and may be handled. A sender in a
    /// retired configuration is told so, and one in a later configuration is asked for a Join [PROTO-56].
    pub(super) fn verify(&mut self, from: Origin, header: &Header) -> bool {
        if header.configuration <= self.defunct {
            self.send_defunct(from);
            return false;
        }
        if header.configuration < self.configuration.number {
            return false;
        }
        if header.configuration > self.configuration.number {
            let request = Header { configuration: header.configuration, ..self.header(Decree::ZERO) };
            self.answer(from, Message::JoinRequest(request));
            return false;
        }
        if self.role == Role::Inactive {
            return false;
        }
        let is_peer = self.peers.get(&header.member).is_some_and(|peer| peer.ip() == from.address.ip());
        if header.member == self.settings.member {
            return false;
        }
        if !is_peer {
            if from.direction == Direction::Inbound {
                self.emit(Effect::Disconnect(from.connection));
            }
            return false;
        }
        self.seen = self.seen.max(header.ballot);
        true
    }

    /// A header for an outgoing message, with this replica's version and configuration and an empty
    /// ballot.
    pub(super) fn header(&self, decree: Decree) -> Header {
        Header::new(
            self.version,
            self.settings.member,
            decree,
            self.configuration.number,
            rsl_core_protocol::types::Ballot::EMPTY,
        )
    }

    pub(super) fn send_defunct(&mut self, from: Origin) {
        let header = Header { configuration: self.defunct, ..self.header(Decree::ZERO) };
        self.answer(from, Message::DefunctConfiguration(header));
    }

    pub(super) fn answer(&mut self, from: Origin, message: Message) {
        self.send(Destination::Connection(from.connection), message);
    }

    /// Sends a message once all earlier appends are durable, because legacy writes synchronously.
    pub(super) fn send(&mut self, to: Destination, message: Message) {
        let after = self.has_pending_append().then_some(self.appended);
        self.emit(Effect::Send { to, message, after });
    }

    pub(super) fn send_all(&mut self, message: Message) {
        self.send(Destination::AllPeers, message);
    }

    /// What this replica can serve to a learner [XFER-8].
    pub(super) fn log_range(&self) -> LogRange {
        LogRange {
            min_decree_in_log: self.logs.min_decree(),
            checkpointed_decree: self.checkpoint.decree,
            checkpoint_size: self.checkpoint.size,
        }
    }

    fn status_response(&self, query: &Header) -> StatusResponse {
        let age = self.now.since(self.received_at.unwrap_or_default());
        StatusResponse {
            header: Header { ballot: self.accepted.ballot(), ..self.header(self.accepted.decree()) },
            query: query.position(),
            last_received_ago: i64::try_from(age.as_millis()).unwrap_or(i64::MAX),
            log: self.log_range(),
            max_ballot: self.promised,
            state: self.role as u32,
        }
    }

    pub(super) fn join_message(&self) -> Message {
        let before = Decree(self.configuration.initial_decree.0.wrapping_sub(1));
        Message::Join(Join {
            header: self.header(before),
            learn_port: self.settings.learn_port,
            log: self.log_range(),
        })
    }

    /// Catches up from a member of a later configuration: from its log if possible, or else from its
    /// checkpoint [PROTO-152].
    fn join(&mut self, from: Origin, join: &Join) {
        let number = join.header.configuration;
        if number <= self.configuration.number {
            if number <= self.defunct.saturating_add(1) {
                self.send_defunct(from);
            }
            return;
        }
        let source = SocketAddr::new(from.address.ip(), join.learn_port);
        if self.accepted.decree() >= join.log.min_decree_in_log && self.configuration.number > 0 {
            self.learn(source, LearnThen::Nothing);
        } else if join.log.checkpointed_decree >= self.accepted.decree() {
            self.copy(source, join.log, LearnThen::Nothing);
        }
    }

    /// Answers a JoinRequest for this replica's configuration [PROTO-153].
    fn join_request(&mut self, from: Origin, header: &Header) {
        if header.configuration == self.configuration.number {
            let join = self.join_message();
            self.answer(from, join);
        }
    }
}
