//! The answer to a status query. It describes one state, and leaves only when that state is on disk [PROTO-48].

use super::core::{Engine, Role};
use super::effect::{Destination, Effect};
use super::input::{Direction, Origin};
use super::report::Report;
use crate::wire::{Header, Message, Numbered, Signal, StatusResponse};

impl Engine {
    /// Answers a status query in every role, except as a primary that gives up leadership [PROTO-48].
    pub(super) fn on_status_query(&mut self, from: &Origin, query: &Header) {
        if let Some(signal) = Signal::of(query) {
            return self.on_signal(from, query, signal);
        }
        if self.proposer.relinquishing {
            return;
        }
        if !self.can_encode(query.ballot.member) {
            return self.report(Report::CannotEncode(query.member));
        }
        let numbered = Numbered::of(query.position());
        if matches!(numbered, Some(Numbered::Read(_))) && !self.votes {
            return;
        }
        // A member that has lost its disk may have acknowledged a vote that is not durable here yet, so it has to learn of
        // that one too. All others get the durable state at once, however slow the disk is.
        let is_inquiry = matches!(numbered, Some(Numbered::Inquiry(_)));
        let (state, after) = if is_inquiry && from.direction != Direction::Learn {
            (self.acceptor_state(), self.log.gate())
        } else {
            (self.durable_acceptor_state(), None)
        };
        let newest = state.newest.position;
        // The mark counts the members of the present configuration.
        let is_current = state.configuration == self.configuration.number;
        let mut response = StatusResponse {
            header: Header {
                decree: newest.decree,
                configuration: state.configuration,
                payload: if is_current { self.mark_of(&state.newest) } else { 0 },
                ..self.own_header(newest.ballot)
            },
            query: query.position(),
            last_received_ago: i64::try_from(self.primary_heard_ago().as_millis()).unwrap_or(i64::MAX),
            log: self.log_range(),
            max_ballot: state.promised,
            state: self.role as u32,
        };
        let is_own = self.role == Role::Primary && newest.ballot == self.promised;
        if matches!(numbered, Some(Numbered::Read(_))) && is_own && newest.decree <= self.passed {
            response.set_chosen();
        }
        if let Some(doubt) = self.doubt().filter(|_| is_inquiry) {
            response.set_doubt(doubt);
        }
        let to = Destination::Connection(from.connection);
        self.out.push(Effect::Send { to, message: Message::StatusResponse(response), after });
        self.note_query(from, query);
        self.note_laggard(from, query);
    }
}
