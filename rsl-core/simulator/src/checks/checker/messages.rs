//! The rules for the messages that a replica sends.

use super::{Check, Checker, Violation};
use crate::checks::history::Key;
use crate::plan::member;
use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::{Ballot, Position};
use rsl_core_protocol::wire::{Heartbeat, Message, Named, PrepareAccepted, StatusResponse, Vote};

impl Checker {
    /// Checks a message that a replica sends.
    pub(crate) fn sent(&mut self, node: usize, message: &Message) -> Check {
        // After an operator's mistake the history may have forked, so only the local rules apply.
        if self.history_may_fork {
            return self.sent_by_acceptor(node, message);
        }
        match Named::from(message.clone()) {
            Named::Chosen(header, chosen) | Named::Heartbeat(header, Heartbeat { chosen, .. }) => {
                let own_ballot = Ballot::new(header.ballot.id, member(node));
                self.history.said_chosen(Position::new(chosen, own_ballot))
            }
            Named::Unknown(_) => Err(Violation::new("WIRE-62", format!("node {node} sends {message:?}"))),
            // These messages count towards no majority for a decree.
            Named::VoteLearned(_)
            | Named::HeartbeatResponse(..)
            | Named::Forward(..)
            | Named::ForwardPlaced(..)
            | Named::ForwardRepeated(..)
            | Named::ForwardRefused(..)
            | Named::Summary(..)
            | Named::MemberNote(..)
            | Named::Reminder(..)
            | Named::ForwardsEnded(..)
            | Named::Successor(..)
            | Named::ServiceReport(..)
            | Named::ServiceAnswer(..)
            | Named::Ping(..)
            | Named::Pong(..)
            | Named::Receipt(..) => Ok(()),
            _ => self.sent_by_role(node, message),
        }
    }

    /// Checks a message by the rules for its sender as a non-voting member, a proposer or an acceptor.
    fn sent_by_role(&mut self, node: usize, message: &Message) -> Check {
        // A non-voting member must not propose, promise or acknowledge.
        if self.history.is_non_voting(member(node), message.header().configuration) {
            let is_part_of_voting = matches!(
                message,
                Message::Vote(_)
                    | Message::VoteAccepted(_)
                    | Message::Prepare(_)
                    | Message::PrepareAccepted(_)
            );
            // A member may be swapped back to legacy before its directory says that it is non-voting. The
            // others must then ignore it.
            if is_part_of_voting && !self.is_legacy(node) {
                return Err(Violation::new("non-voting", format!("node {node} sends {:?}", message.kind())));
            }
            return Ok(());
        }

        match message {
            Message::Vote(vote) => self.sent_vote(node, vote),
            Message::Prepare(prepare) => {
                let ballot = prepare.header.ballot;
                if ballot.member != member(node) {
                    return Err(Violation::new("PROTO-7", format!("node {node} prepares {ballot}")));
                }
                Ok(())
            }
            Message::VoteAccepted(header) => self.sent_vote_accepted(
                node,
                Key { configuration: header.configuration, decree: header.decree, ballot: header.ballot },
            ),
            Message::PrepareAccepted(promise) => self.sent_promise(node, promise),
            Message::StatusResponse(response) => self.sent_status(node, response),
            Message::NotAccepted(_)
            | Message::StatusQuery(_)
            | Message::FetchVotes(_)
            | Message::FetchCheckpoint(_)
            | Message::ReconfigurationDecision(_)
            | Message::DefunctConfiguration(_)
            | Message::Join(_)
            | Message::JoinRequest(_)
            | Message::Bootstrap(_) => Ok(()),
        }
    }

    /// Checks the rules of a message that concern only its sender's own log, and so hold in any history.
    fn sent_by_acceptor(&mut self, node: usize, message: &Message) -> Check {
        match Named::from(message.clone()) {
            Named::VoteAccepted(header) => self.sent_vote_accepted(
                node,
                Key { configuration: header.configuration, decree: header.decree, ballot: header.ballot },
            ),
            Named::PrepareAccepted(promise) => self.sent_promise(node, &promise),
            _ => Ok(()),
        }
    }

    /// Checks that a status response is true when it is sent.
    fn sent_status(&self, node: usize, response: &StatusResponse) -> Check {
        // A consistent read counts the answers of these roles.
        let counted_roles = [Role::Primary, Role::Secondary, Role::Preparing];
        if counted_roles.iter().any(|role| *role as u32 == response.state) {
            self.check_log_end(node, response.header.decree)?;
        }
        // This special age claims that the newest vote is chosen [V7-29].
        if response.last_received_ago == i64::MIN {
            self.history.said_chosen(response.header.position())?;
        }
        Ok(())
    }

    /// Checks that a vote has its sender's own ballot, and that the ballot is durable there.
    fn sent_vote(&mut self, node: usize, vote: &Vote) -> Check {
        let ballot = vote.ballot();
        let facts = &self.facts[node];
        if ballot.member != member(node) || vote.header().member != member(node) {
            return Err(Violation::new("PROTO-7", format!("node {node} sends a vote under {ballot}")));
        }
        if facts.promised < ballot {
            let text = format!("node {node} sends a vote under {ballot}, durable is {}", facts.promised);
            return Err(Violation::new("PROTO-7", text));
        }
        self.population.proposed(vote);
        self.history.proposed(vote)
    }

    /// Checks that an acknowledged vote is durable, and breaks no promise.
    fn sent_vote_accepted(&mut self, node: usize, key: Key) -> Check {
        let facts = &self.facts[node];
        if !facts.durable.contains(&(key.decree, key.ballot)) {
            return Err(Violation::new("PROTO-16", format!("node {node} acknowledges {key:?}, not durable")));
        }
        if key.ballot < facts.announced_ballot {
            let text =
                format!("node {node} acknowledges {key:?} after a promise for {}", facts.announced_ballot);
            return Err(Violation::new("PROTO-17", text));
        }
        self.count_towards_majority(node, key)
    }

    /// Checks that a promise is durable, is not below an earlier one, and hides no vote that its sender has
    /// acknowledged.
    fn sent_promise(&mut self, node: usize, promise: &PrepareAccepted) -> Check {
        let asked = promise.header.position();
        let reported = promise.vote.position();
        self.check_log_end(node, reported.decree)?;
        let facts = &mut self.facts[node];
        if asked.ballot < facts.announced_ballot {
            let text = format!("node {node} promises {} after {}", asked.ballot, facts.announced_ballot);
            return Err(Violation::new("PROTO-17", text));
        }
        if facts.promised < asked.ballot {
            let text = format!("node {node} promises {}, durable is {}", asked.ballot, facts.promised);
            return Err(Violation::new("PROTO-15", text));
        }
        // Only with pipelining may an acceptor be ahead of the decree that the Prepare asks for.
        let is_linked = promise.vote.is_linked();
        if reported.decree > asked.decree && !is_linked {
            return Err(Violation::new("PROTO-15", format!("node {node} holds {reported}, asked {asked}")));
        }

        // Linked votes are ordered by ballot first, and all others by decree first.
        let acked = facts.acked;
        let is_older = if is_linked && facts.is_acked_linked {
            (reported.ballot, reported.decree) < (acked.ballot, acked.decree)
        } else {
            (reported.decree, reported.ballot) < (acked.decree, acked.ballot)
        };
        // Votes in flight may reach past the decree at which a later primary has ended their configuration.
        let is_void = facts.is_acked_linked && facts.acked_configuration < promise.header.configuration;
        if is_older && !is_void {
            let text = format!("node {node} reports {reported}, it acknowledged {}", facts.acked);
            return Err(Violation::new("PROTO-21", text));
        }
        facts.announced_ballot = asked.ballot;
        Ok(())
    }
}
