//! The order of one turn.

use std::mem;

use super::core::Engine;
use super::input::{Direction, Origin};
use super::invariants::Snapshot;
use super::receive::is_acceptable;
use super::{AbortReason, Command, Effect, Input};
use crate::types::Instant;
use crate::wire::{Message, Parcel};

impl Engine {
    /// Runs one turn: handles the inputs, proposals and timers, and appends what the driver has to do to `effects`
    /// [PROTO-53]. The documentation of the module lists the steps. `now` never goes backwards.
    pub fn turn(&mut self, now: Instant, inputs: Vec<Input>, effects: &mut Vec<Effect>) {
        assert!(now >= self.now, "the clock of the driver never goes backwards");
        self.now = now;
        self.out = mem::take(effects);
        let before = Snapshot::of(self);
        let mut messages = Vec::new();
        let mut commands = Vec::new();
        for input in inputs {
            self.sort_input(input, &mut messages, &mut commands);
        }
        self.on_traffic();
        self.enter_configuration();
        // Commands come before anything that can end this replica's term as primary. The application then sees the aborts
        // of its requests before the notification that it is no longer primary [API-105].
        for command in commands {
            self.on_command(command);
        }
        self.on_cached_votes();
        self.on_messages(messages);
        self.on_closed_connections();
        self.review_loss();
        self.pass_chosen();
        self.run_forwarding();
        self.run_handover();
        self.propose_or_demote();
        self.run_timers();
        self.invite_members();
        self.watch_laggards();
        self.request_save();
        self.pass_chosen();
        self.run_reads();
        self.run_subscription();
        self.run_pulses();
        before.check(self);
        *effects = mem::take(&mut self.out);
    }

    /// Handles status queries, completions and link states at once [PROTO-48]. Puts votes into the cache, and sorts the
    /// rest for the later steps of the turn.
    fn sort_input(
        &mut self,
        input: Input,
        messages: &mut Vec<(Origin, Message)>,
        commands: &mut Vec<Command>,
    ) {
        if self.stopped {
            if let Input::Command(command) = input {
                self.refuse(command, AbortReason::ShuttingDown);
            }
            return;
        }
        match input {
            Input::Message { from, message: Message::StatusQuery(query) }
                if from.direction != Direction::Outbound =>
            {
                self.on_status_query(&from, &query);
            }
            Input::Message { from, message: Message::Prepare(carrier) } if Parcel::is_in(&carrier) => {
                self.note_caller(&from, &carrier.header);
                self.on_parcel(&from, &carrier);
            }
            Input::Message { from, message } => {
                self.note_caller(&from, message.header());
                if let Message::StatusResponse(response) = &message {
                    self.note_laggard_answer(&from, response);
                }
                if !is_acceptable(&from, &message) {
                    tracing::debug!(id = ?message.id(), from = %from.address, "a message was dropped: its connection does not allow it");
                } else if let Message::Vote(vote) = message {
                    self.cache_vote(from, vote);
                } else {
                    messages.push((from, message));
                }
            }
            Input::Command(command) => commands.push(command),
            Input::Appended { through } => {
                self.log.appended(through);
                // The vote after the state to save may be durable by this append. Save before the next proposal puts
                // another record into the log [XFER-34].
                self.request_save();
                self.check_promises();
                self.check_majority();
            }
            Input::Executed { decree, save_state } => self.on_executed(decree, save_state),
            Input::Saved(outcome) => self.on_saved(outcome),
            Input::MembersPersisted { members, written } => self.on_members_persisted(members, written),
            Input::Answered { question, answer } => self.on_answered(question, answer),
            Input::Fetched { fetch, records } => {
                // They pass while they are taken.
                let newest = records.iter().map(|record| record.position().decree.next()).max();
                self.forwarder.learned = self.forwarder.learned.max(newest.unwrap_or_default());
                self.on_fetched(fetch, records);
                self.forwarder.learned = self.forwarder.learned.min(self.accepted.decree());
            }
            Input::FetchEnded { fetch, outcome } => self.on_fetch_ended(fetch, outcome),
            Input::Links(links) => {
                self.membership.links = links;
                self.apply_links();
            }
        }
    }

    pub(super) fn apply_links(&mut self) {
        for link in &self.membership.links {
            if let Some(peer) = self.peers.get_mut(&link.member) {
                peer.link = Some(*link);
            }
        }
    }

    fn on_messages(&mut self, messages: Vec<(Origin, Message)>) {
        let changes = self.membership.changes;
        for (from, message) in messages {
            if self.stopped || self.membership.changes != changes {
                break;
            }
            self.on_message(from, message);
        }
    }
}
