//! How a legacy replica handles the votes that another member has proposed (protocol.md section 8).

use super::receive::CachedVote;
use super::{Asked, LegacyModel};
use rsl_core_protocol::engine::{Destination, Question, Role};
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::{Header, Message};

impl LegacyModel {
    /// Takes the whole vote cache as a batch [PROTO-53] [PROTO-86].
    pub(super) fn take_batch(&mut self) {
        self.accepted_in_batch = false;
        if self.role == Role::Initializing || self.vote_cache.is_empty() {
            return;
        }
        self.batch = std::mem::take(&mut self.vote_cache);
        if self.relinquishing {
            self.crash("a batch of votes is discarded while relinquishing [HARD-316]");
        }
    }

    /// Processes the rest of the batch, until it is empty or the turn has to wait.
    pub(super) fn handle_batch(&mut self) {
        while let Some(cached) = self.batch.pop_front() {
            self.handle_vote(cached);
            if self.asked.is_some() || self.stopped {
                return;
            }
        }
        if self.accepted_in_batch {
            self.accepted_in_batch = false;
            self.become_secondary();
        }
    }

    fn handle_vote(&mut self, cached: CachedVote) {
        if !self.verify(cached.from, cached.vote.header()) {
            return;
        }
        let position = cached.vote.position();
        // A stale vote is dropped, and its sender is told if it is behind [PROTO-77].
        if position.is_lower(&self.accepted_position()) {
            if position.ballot < self.promised || is_far_below(position.decree, self.accepted.decree()) {
                self.refuse(cached.from, 0);
            }
            return;
        }
        // A gap discards the batch and starts a status round [PROTO-79].
        if !position.is_next(&self.accepted_position()) {
            self.batch.clear();
            self.accepted_in_batch = false;
            return self.start_status_round();
        }
        // A higher ballot deposes a primary [PROTO-78].
        if self.role == Role::Primary && position.ballot > self.promised {
            self.become_secondary();
            self.demote();
        }
        self.accept(cached.vote.clone(), Some(cached.received_at));
        self.accepted_in_batch = true;
        // Of consecutive votes from one sender, only the last is answered [PROTO-80].
        let next = self.batch.front().map(|next| next.from.address);
        if next == Some(cached.from.address) {
            return;
        }
        // A vote below the promise has been logged too, but is refused [PROTO-81].
        if position.ballot < self.promised {
            self.refuse(cached.from, self.vote_payload);
            self.vote_was_answered(&cached);
        } else if self.settings.use_global_accept_flag {
            let accept = self.accept_messages;
            self.answer_vote(&cached, accept);
        } else {
            let from = cached.vote.header().member;
            let cookie = cached.vote.cookie().clone();
            self.ask(Question::AcceptMessage { from, cookie }, Asked::AcceptVote(cached));
        }
    }

    pub(super) fn answer_vote(&mut self, cached: &CachedVote, accept: bool) {
        if accept {
            let header = Header {
                ballot: self.promised,
                payload: self.vote_payload,
                ..self.header(self.accepted.decree())
            };
            self.send(Destination::Connection(cached.from.connection), Message::VoteAccepted(header));
            self.vote_was_answered(cached);
        }
    }

    /// Forces an election if the primary gives up its leadership with this vote [PROTO-84].
    fn vote_was_answered(&mut self, cached: &CachedVote) {
        if cached.vote.relinquish() {
            self.batch.clear();
            self.accepted_in_batch = false;
            self.election_forced = true;
        }
    }
}

/// Whether `decree` is more than one below the accepted decree: d + 1 < A.d.
pub(super) fn is_far_below(decree: Decree, accepted: Decree) -> bool {
    decree.next() < accepted
}
