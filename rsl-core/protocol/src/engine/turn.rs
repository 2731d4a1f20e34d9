//! The order of one turn.

use std::mem;

use super::core::Engine;
use super::input::{Direction, Origin};
use super::invariants::Snapshot;
use super::receive::is_acceptable;
use super::{AbortReason, Command, Effect, Event, Output};
use crate::types::Instant;
use crate::wire::{Message, Parcel};

/// The events that wait for their step of the turn.
#[derive(Default)]
pub(super) struct Deferred {
    commands: Vec<Command>,
    messages: Vec<(Origin, Message)>,
}

impl Engine {
    /// Runs one turn, and adds all its results to `output`. `now` never goes backwards.
    pub fn handle(&mut self, now: Instant, events: Vec<Event>, output: &mut Output) {
        let last = self.log.last();
        self.run_turn(now, events, &mut output.effects);
        output.reads = self.reads.found.take().max(output.reads);
        output.returned.append(&mut self.forwarder.returned);
        output.lease = self.lease_until();
        if self.log.last() > last {
            output.progress = self.progress_to_note().or(output.progress);
        }
    }

    /// Handles the events, proposals and timers. The documentation of the module lists the steps [PROTO-53].
    pub(super) fn run_turn(&mut self, now: Instant, events: Vec<Event>, effects: &mut Vec<Effect>) {
        assert!(now >= self.now, "the clock of the driver never goes backwards");
        self.now = now;
        self.out = mem::take(effects);
        let before = Snapshot::of(self);
        let mut deferred = Deferred::default();
        for event in events {
            self.take_event(event, &mut deferred);
        }
        self.on_traffic();
        self.enter_configuration();
        // Commands come before anything that can end this replica's term as primary. The application then sees the aborts
        // of its requests before the notification that it is no longer primary [API-105].
        for command in deferred.commands {
            self.on_command(command);
        }
        self.on_cached_votes();
        self.on_messages(deferred.messages);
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
    pub(super) fn take_event(&mut self, event: Event, deferred: &mut Deferred) {
        match event {
            Event::Read(read) => self.reads.begin(read),
            Event::ReadInterval(interval) => self.reads.interval = interval,
            Event::CopyCheckpoint(decree) => self.want_copy(decree),
            Event::FilesDamaged => self.want_new_files(),
            Event::MayPipeline(yes) => self.flight.begins = yes,
            Event::Vouched => self.on_vouched(),
            Event::Newcomer(answer) => self.on_newcomer(&answer),
            Event::Traffic(member) => drop(self.traffic.moving.insert(member)),
            Event::HandOver(member) => self.handover.wanted = Some(member),
            Event::SaveCheckpoint(decree) => self.checkpoints.want(decree),
            Event::DiskFull => self.laggards.lacks_space = true,
            Event::Forward(writes) => self.forwarder.add(writes),
            Event::Closed(member) => drop(self.election.closed.insert(member)),
            Event::StateArrived => self.lacks_state = false,
            Event::SavesAside => self.checkpoints.is_aside = true,
            Event::Command(command) if self.stopped => self.refuse(command, AbortReason::ShuttingDown),
            // The events below have effects, and a stopped engine has none.
            _ if self.stopped => {}
            Event::Message { from, message: Message::StatusQuery(query) }
                if from.direction != Direction::Outbound =>
            {
                self.on_status_query(&from, &query);
            }
            Event::Message { from, message: Message::Prepare(carrier) } if Parcel::is_in(&carrier) => {
                self.note_caller(&from, &carrier.header);
                self.on_parcel(&from, &carrier);
            }
            Event::Message { from, message } => {
                self.note_caller(&from, message.header());
                if let Message::StatusResponse(response) = &message {
                    self.note_laggard_answer(&from, response);
                }
                if !is_acceptable(&from, &message) {
                    tracing::debug!(id = ?message.id(), from = %from.address, "a message was dropped: its connection does not allow it");
                } else if let Message::Vote(vote) = message {
                    self.cache_vote(from, vote);
                } else {
                    deferred.messages.push((from, message));
                }
            }
            Event::Command(command) => deferred.commands.push(command),
            Event::Appended { through } => {
                self.log.appended(through);
                // The vote after the state to save may be durable by this append. Save before the next proposal puts
                // another record into the log [XFER-34].
                self.request_save();
                self.check_promises();
                self.check_majority();
            }
            Event::Executed { decree, save_state } => self.on_executed(decree, save_state),
            Event::Saved(outcome) => self.on_saved(outcome),
            Event::MembersPersisted { members, written } => self.on_members_persisted(members, written),
            Event::Answered { question, answer } => self.on_answered(question, answer),
            Event::Fetched { fetch, records } => {
                // They pass while they are taken.
                let newest = records.iter().map(|record| record.position().decree.next()).max();
                self.forwarder.learned = self.forwarder.learned.max(newest.unwrap_or_default());
                self.on_fetched(fetch, records);
                self.forwarder.learned = self.forwarder.learned.min(self.accepted.decree());
            }
            Event::FetchEnded { fetch, outcome } => self.on_fetch_ended(fetch, outcome),
            Event::Links(links) => {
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
