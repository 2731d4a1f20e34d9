//! Checks the sender of each message, before the engine gets the message [V7-27].
//!
//! A member id alone proves nothing: the sender may belong to another set, or run on an outdated copy of its
//! directory. So each process begins a connection with an `Announcement`, which the receiver remembers as a
//! `Caller`. The receiver checks the sender's set, address and list of members, and then its history and
//! directory (`history.rs`). If one of them is wrong, the receiver drops the message and tells the sender why
//! (`refusals.rs`). A replica that has no set, or may leave its set, can join the sender's instead
//! (`joining.rs`).
//!
//! A set's identity is a random id. It is called *settled* once the members have agreed on it.

mod history;
mod joining;
mod refusals;

use self::history::{proven_durable, refresh_caller};
pub(crate) use self::refusals::Refusals;
use super::identity::view;
use crate::engine::{Caller, Direction, Event, Origin};
use crate::node::Action;
use crate::node::context::Context;
use crate::node::member::Member;
use crate::node::peers::probe;
use crate::types::{Instant, MemberId};
use crate::wire::{
    Announcement, Header, Kind, Message, Named, Refusal, Statement, StatusResponse, VotingStatus,
};

/// A message, and what is known of its sender.
#[derive(Clone, Copy)]
struct Arrival<'a> {
    from: Origin,
    member: MemberId,
    /// What the sender has announced about itself. `None` if it announces nothing, as a legacy member does.
    caller: Option<Caller>,
    /// The sender runs at the address of `member`.
    is_at_listed_address: bool,
    /// True if the sender is a listed peer at its expected address, or an unlisted replica with this set's
    /// identity. Unlisted replicas count because this replica may have missed a membership change.
    is_of_set: bool,
    /// The sender's configuration and history, if this message announces them.
    statement: Option<&'a Statement>,
}

/// Queues `message` for the engine.
fn pass_to_engine(cx: &mut Context, from: Origin, message: &Message) {
    cx.events.push(Event::Message { from, message: message.clone() });
}

/// Lets the engine answer a plain status query. The sender's id is removed, so that the engine does not treat
/// the sender as a member.
#[cold]
fn answer_if_status_query(cx: &mut Context, from: Origin, message: &Message) {
    if message.kind() == Kind::StatusQuery {
        let message = Message::StatusQuery(Header { member: MemberId::EMPTY, ..*message.header() });
        cx.events.push(Event::Message { from, message });
    }
}

impl Member {
    /// Checks the sender of a message. The message then goes to the engine or to a part of the node, or is
    /// refused.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        now: Instant,
        from: Origin,
        message: &Message,
        announcement: Option<&Announcement>,
        actions: &mut Vec<Action>,
    ) {
        let kind = message.kind();
        let member = message.header().member;

        // The check of the sender depends on whether this replica is still looking for its set.
        let belongs_to_no_set = self.identity.belongs_to_no_set(&cx.core);
        self.identity.machine.set_adrift(belongs_to_no_set);
        self.identity.machine.set_asking_list(now < self.identity.asks_list_until);

        // Check the sender's set, address and list of members. If its set differs, this replica may join that
        // set in two cases: its own history was deleted, or its own identity was only provisional.
        let mut sender_check = self.identity.machine.check(now, view(&cx.core), &from, message, announcement);
        if sender_check == Err(Refusal::OtherSet)
            && self.join_after_cleaning(cx, now, &from, message, actions)
        {
            // This replica now belongs to the sender's set, so the first verdict is obsolete.
            sender_check = self.identity.machine.check(now, view(&cx.core), &from, message, announcement);
        }
        if sender_check == Err(Refusal::OtherSet)
            && self.replace_provisional_identity(cx, now, &from, message, actions)
        {
            // The message was a refusal of the identity that this replica has just given up.
            return;
        }
        for alert in self.identity.machine.take_alerts() {
            tracing::error!("{alert}");
        }
        let arrival = self.arrival(from, member, announcement);
        if let Err(refusal) = sender_check {
            return self.refuse_stranger(cx, &arrival, message, refusal, actions);
        }

        if self.claims_membership_without_identity(cx, &arrival, message) {
            return answer_if_status_query(cx, from, message);
        }
        if self.identity.machine.is_foreign_invitation(&from, message) {
            return;
        }

        // A message on a connection that this replica has opened is a reply.
        if from.direction == Direction::Outbound {
            self.note_answer(cx, now, message, announcement);
        }
        if kind == Kind::Summary {
            self.summaries.note_summary_from(now, member);
        }
        if belongs_to_no_set {
            let may_proceed = self.adopt_set_or_filter(cx, now, &arrival, message, actions);
            if !may_proceed {
                return;
            }
        }

        let is_for_node = matches!(
            kind,
            Kind::Summary | Kind::MemberNote | Kind::Reminder | Kind::ServiceReport | Kind::ServiceAnswer
        );
        if is_for_node {
            return self.handle_node_message(cx, now, &arrival, message.clone().into(), actions);
        }

        if arrival.statement.is_some() {
            let no_checksums = Vec::new();
            self.compare_history(cx, now, &arrival, arrival.statement, no_checksums);
        }
        let held = proven_durable(cx, message);
        match self.check_history_and_directory(cx, &arrival, Some(message), held) {
            Err(refusal) => self.refuse(cx, &arrival, message, refusal, actions),
            Ok(()) => self.handle_engine_message(cx, now, &arrival, message, announcement, actions),
        }
    }

    /// Whether an unknown sender claims to be in a later configuration, but announces no set identity
    /// although this set has one. Only the identity could show that the sender has joined this set.
    fn claims_membership_without_identity(
        &self,
        cx: &Context,
        arrival: &Arrival<'_>,
        message: &Message,
    ) -> bool {
        if arrival.is_of_set || self.identity.machine.settled().is_none() {
            return false;
        }
        let lacks_identity = arrival.caller.is_some_and(|caller| caller.settled.is_none());
        lacks_identity && message.header().configuration > cx.configuration_number()
    }

    /// Gathers what is known of the sender of a message.
    fn arrival<'a>(
        &self,
        from: Origin,
        member: MemberId,
        announcement: Option<&'a Announcement>,
    ) -> Arrival<'a> {
        let machine = &self.identity.machine;
        let caller = machine.caller(&from, member).copied();
        let is_at_listed_address = machine.is_at_its_address(&from, member, announcement);
        let is_of_set = if machine.is_peer(member) {
            is_at_listed_address
        } else {
            caller.is_some_and(|caller| caller.settled.is_some() && caller.settled == machine.settled())
        };
        let statement = announcement.and_then(|announcement| announcement.statement.as_ref());
        Arrival { from, member, caller, is_at_listed_address, is_of_set, statement }
    }

    /// Records that a member has replied. The reply shows that the connection works, even if a later check
    /// refuses the message.
    fn note_answer(
        &mut self,
        cx: &mut Context,
        now: Instant,
        message: &Message,
        announcement: Option<&Announcement>,
    ) {
        cx.absences.hear(now, message);
        if let Message::StatusResponse(StatusResponse { header, .. }) = message
            && cx.members.contains(header.member)
        {
            self.wishes.note_answer(header, cx.configuration_number());
        }

        let member = message.header().member;
        let links = &mut self.links;
        let previous_process = links.process(member);
        let has_new_size_limit = links.answered(now, message, announcement);
        let is_new_process = links.process(member) != previous_process;
        if is_new_process {
            self.service.request_evaluation();
        }
        // A peer that announces itself may need a summary. The replies that confirm reads are exempt, so that
        // reads stay on their short path.
        let is_routine_read = !is_new_process && message.kind() == Kind::ReadIndexResponse;
        if announcement.is_some() && !is_routine_read {
            self.summaries.should_send = true;
        }
        if has_new_size_limit {
            self.links.agree_on_limit(cx, now);
        }
    }

    /// Handles a message that the node processes itself instead of passing it to the engine.
    #[cold]
    fn handle_node_message(
        &mut self,
        cx: &mut Context,
        now: Instant,
        arrival: &Arrival<'_>,
        mut message: Named,
        actions: &mut Vec<Action>,
    ) {
        let Arrival { from, member, is_at_listed_address, .. } = *arrival;
        if let Named::Reminder(_, reminder) = &message {
            return self.handle_reminder(cx, now, arrival, reminder);
        }

        // A summary brings the facts about its sender up to date, before they are checked.
        let mut refreshed = *arrival;
        let mut held = None;
        if let Named::Summary(_, summary) = &mut message {
            let checksums = std::mem::take(&mut summary.checksums);
            self.compare_history(cx, now, arrival, summary.statement.as_ref(), checksums);
            if let Some(caller) = &mut refreshed.caller {
                held = refresh_caller(cx, caller, summary);
            }
        }
        let engine_message = None;
        if let Err(refusal) = self.check_history_and_directory(cx, &refreshed, engine_message, held) {
            let is_first_refusal = self.refusals.refused_connections.insert(from.connection);
            if is_first_refusal {
                self.send_reminder(cx, &refreshed, Some(refusal), actions);
            }
            return;
        }

        let is_member = is_at_listed_address && cx.members.contains(member);
        match message {
            Named::Summary(_, summary) if is_member => {
                self.links.note_process(member, summary.incarnation);
                self.announced.take(member, &summary);
                self.summaries.take(cx, member, summary)
            }
            Named::MemberNote(_, note) if is_member => self.wishes.take_note(now, member, note),
            Named::ServiceReport(_, report) | Named::ServiceAnswer(_, report) => {
                if is_at_listed_address {
                    self.links.note_process(member, report.incarnation);
                }
                self.service.take_report(cx, now, from, member, is_at_listed_address, report)
            }
            _ => {}
        }
    }

    /// Passes a message whose sender was not refused to the engine, unless this replica must not act on it.
    fn handle_engine_message(
        &mut self,
        cx: &mut Context,
        now: Instant,
        arrival: &Arrival<'_>,
        message: &Message,
        announcement: Option<&Announcement>,
        actions: &mut Vec<Action>,
    ) {
        let Arrival { from, member, .. } = *arrival;
        let identity = &self.identity;
        if from.direction == Direction::Outbound {
            if !identity.machine.has_checked(&from) {
                // The peer has not answered the first message on this connection, so its identity is
                // unverified. Drop this reply, and query the peer's status once.
                if cx.members.contains(member) {
                    let is_first_drop = self.refusals.dropped_replies.insert(member);
                    if is_first_drop {
                        actions.push(probe(&cx.core, member));
                    }
                }
                return;
            }
            // The engine has missed replies of this member. After a reset, it repeats its requests.
            let had_dropped_replies = self.refusals.dropped_replies.remove(&member);
            if had_dropped_replies {
                cx.events.push(Event::Reset(member));
            }
        }

        if let Some(announcement) = announcement {
            // Other threads read this copy of the identity.
            *cx.state.set_identity.lock() = identity.machine.settled();
            // A sender that may have lost data is told what its directory once held.
            let is_in_doubt = announcement.voting_status == Some(VotingStatus::InDoubt);
            if is_in_doubt && matches!(message, Message::StatusQuery(_)) {
                let no_refusal = None;
                self.send_reminder(cx, arrival, no_refusal, actions);
            }
        }

        // A replica that has diverged from the majority only answers status queries.
        if cx.state.differs() {
            return answer_if_status_query(cx, from, message);
        }
        if self.refusals.is_status_of_other_history(now, message) {
            return;
        }
        // A replica with the wrong list of members only answers too, until a later configuration appears.
        let newest_configuration = cx.configuration_number().max(message.header().configuration);
        if identity.has_other_list_for(newest_configuration) {
            return answer_if_status_query(cx, from, message);
        }

        if let (Message::Join(join), Some(announcement)) = (message, announcement) {
            // The inviter is a possible source for a copy of the state.
            self.inviters.note(&cx.state, &from, join, announcement, &cx.settings.engine.limits);
        } else if message.kind() == Kind::Receipt {
            self.links.extend_timeout(now, member);
        }
        pass_to_engine(cx, from, message);
    }
}
