//! The check of each message before the engine gets it [V7-27].
//!
//! The receiver checks what the sender has announced on the connection: first its set, address and list of
//! members, then its history, then its directory. If any of these does not match, the receiver drops the
//! sender's messages and tells it why (`refusals.rs`). A replica that has no set, or may leave its set, can
//! instead join the sender's set (`joining.rs`).

mod joining;
mod refusals;

pub(crate) use self::refusals::Refusals;
use super::generations::Held;
use super::identity::view;
use super::summaries::MAX_CHECKSUMS;
use crate::engine::{Caller, Direction, Event, Origin};
use crate::node::Action;
use crate::node::context::Context;
use crate::node::member::Member;
use crate::node::peers::probe;
use crate::types::{Decree, Instant, MemberId};
use crate::wire::{
    Announcement, Header, Kind, Message, Named, Refusal, Statement, StatusResponse, Summary, VotingStatus,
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
    statement: Option<&'a Statement>,
}

/// The log position that `message` proves to be durable at its sender. `None` if the message says nothing
/// about the sender's directory.
fn proven_durable(cx: &Context, message: &Message) -> Option<Held> {
    match message {
        Message::VoteAccepted(ack) if cx.core.is_primary() && ack.ballot == cx.core.promised() => {
            // The member's newest record does not count, because a restarting member drops a torn last
            // record.
            let decree = ack.decree.previous().min(cx.core.passed());
            Some(Held { decree, ballot_rank: cx.core.reach().ballot })
        }
        _ => Announcement::fits(message).then(Held::default),
    }
}

/// Updates what is known of the sender from its summary. Returns the log position that the summary proves to
/// be durable.
fn update_caller(cx: &Context, caller: &mut Caller, summary: &Summary) -> Option<Held> {
    if caller.incarnation != summary.incarnation || summary.held == Decree::ZERO {
        return None;
    }
    // The cached voting status may date from before the set was founded, because secondaries seldom query
    // each other. The summary is newer, so it replaces that status.
    if caller.voting_status == Some(VotingStatus::InDoubt) {
        caller.voting_status =
            Some(VotingStatus::Sound { generation: summary.generation, began_with: Decree(u64::MAX) });
    }
    caller.settled = *cx.state.set_identity.lock();
    Some(Held { decree: summary.held, ballot_rank: summary.ballot.unwrap_or(0) })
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
        let belongs_to_no_set = self.identity.belongs_to_no_set(&cx.core);
        self.identity.machine.set_adrift(belongs_to_no_set);
        self.identity.machine.set_asking_list(now < self.identity.asks_list_until);

        // Check the sender's set, address and list of members. If its set differs, this replica may join that
        // set in two cases: its own history was deleted, or its own identity was only provisional.
        let mut sender_check = self.identity.machine.check(now, view(&cx.core), &from, message, announcement);
        if sender_check == Err(Refusal::OtherSet)
            && self.join_after_cleaning(cx, now, &from, message, actions)
        {
            sender_check = self.identity.machine.check(now, view(&cx.core), &from, message, announcement);
        }
        if sender_check == Err(Refusal::OtherSet)
            && self.replace_provisional_identity(cx, now, &from, message, actions)
        {
            return;
        }
        for alert in self.identity.machine.take_alerts() {
            tracing::error!("{alert}");
        }
        let arrival = self.arrival(from, member, announcement);
        if let Err(refusal) = sender_check {
            return self.refuse_stranger(cx, &arrival, message, refusal, actions);
        }

        // An unknown sender that claims to be in a later configuration must present this set's identity. As
        // long as the sender has no set identity, only its status queries are answered.
        let machine = &mut self.identity.machine;
        let lacks_identity =
            || machine.settled().is_some() && arrival.caller.is_some_and(|caller| caller.settled.is_none());
        let claims_later_configuration = || message.header().configuration > cx.configuration_number();
        if !arrival.is_of_set && lacks_identity() && claims_later_configuration() {
            return self.answer_if_status_query(cx, from, message);
        }
        if machine.is_foreign_invitation(&from, message) {
            return;
        }

        if from.direction == Direction::Outbound {
            self.note_answer(cx, now, message, announcement);
        }
        if kind == Kind::Summary {
            self.summaries.note_summary_from(now, member);
        }
        if belongs_to_no_set && !self.may_take_from(cx, now, &arrival, message, actions) {
            return;
        }
        if matches!(
            kind,
            Kind::Summary | Kind::MemberNote | Kind::Reminder | Kind::ServiceReport | Kind::ServiceAnswer
        ) {
            return self.take_node_message(cx, now, &arrival, message.clone().into(), actions);
        }

        if arrival.statement.is_some() {
            self.compare_history(cx, now, &arrival, arrival.statement, Vec::new());
        }
        let held = proven_durable(cx, message);
        match self.check_history_and_directory(cx, &arrival, Some(message), held) {
            Err(refusal) => self.refuse(cx, &arrival, message, refusal, actions),
            Ok(()) => self.take_message(cx, now, &arrival, message, announcement, actions),
        }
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
            self.wishes.note_answer(header.member, header.configuration);
        }
        let member = message.header().member;
        let links = &mut self.links;
        let before = links.process(member);
        let has_other_limit = links.answered(now, message, announcement);
        let is_new_process = links.process(member) != before;
        if is_new_process {
            self.service.request_evaluation();
        }
        self.summaries.should_send |=
            announcement.is_some() && (is_new_process || message.kind() != Kind::ReadIndexResponse);
        if has_other_limit {
            self.links.agree_on_limit(cx, now);
        }
    }

    /// Compares the sender's history with that of this replica. `checksums` come from its `Summary`
    /// message [V7-47].
    fn compare_history(
        &mut self,
        cx: &Context,
        now: Instant,
        arrival: &Arrival<'_>,
        statement: Option<&Statement>,
        checksums: Vec<(Decree, u64)>,
    ) {
        let has_sample = checksums.len() <= MAX_CHECKSUMS && (statement.is_some() || !checksums.is_empty());
        // Check that the `Statement` was written by the process that `caller` describes. If the first message
        // on a connection is a refusal, `caller` is only the member's last known process. A replica of
        // another set may have taken over the address since then.
        let is_author =
            |caller: &Caller| statement.is_none_or(|stated| stated.incarnation == caller.incarnation);
        let Some(caller) = arrival.caller.filter(is_author) else {
            return;
        };
        if !has_sample || !arrival.is_of_set {
            return;
        }

        let history = cx.state.history.lock();
        let differences = &mut self.summaries.differences;
        let mut sample: Vec<(Decree, u64)> = match statement {
            Some(statement) => statement.history.iter().copied().chain(checksums).collect(),
            // Add 1 to each checksum, so that the sample does not start with 0. A leading 0 would mean that
            // the values are history hashes from which a replica may continue hashing. The offset does not
            // affect comparisons, which use only the differences between checksums.
            None => history
                .since_change(checksums)
                .into_iter()
                .map(|(at, sum)| (at, sum.wrapping_add(1)))
                .collect(),
        };
        sample.sort_unstable();
        sample.dedup();
        differences.make_room(caller.member, &cx.members, &cx.settings.engine.limits);
        differences.hear(now, caller.member, caller.incarnation, sample);
        differences.compare(now, |decree| history.after(decree));

        // A serving member of a later configuration speaks for a majority. If its history differs, this
        // replica's is the wrong one.
        let speaks_for_set =
            |stated: &Statement| stated.has_majority && stated.configuration > cx.configuration_number();
        let has_own_identity = || caller.settled.is_some() && caller.settled == *cx.state.set_identity.lock();
        if statement.is_some_and(speaks_for_set) && has_own_identity() {
            self.summaries.refuted = self.summaries.refuted.or(differences.of(caller.member));
        }
    }

    /// Refuses a sender if its history differs from this replica's, or if its directory or the log position
    /// in `message` is stale. Otherwise records `held`, the sender's durable log position. The sender must
    /// already have passed the identity check [V7-46].
    fn check_history_and_directory(
        &mut self,
        cx: &Context,
        arrival: &Arrival<'_>,
        message: Option<&Message>,
        held: Option<Held>,
    ) -> Result<(), Refusal> {
        // A replica that has stopped because it differs from a majority refuses no other member.
        if cx.state.differs() {
            return Ok(());
        }
        let identity = &mut self.identity;
        // Trust the sender's log position `held` only after the sender has identified itself on this
        // connection. Until then, `arrival.caller` may describe a process that has exited.
        let has_identified_itself =
            arrival.is_at_listed_address && identity.machine.has_checked(&arrival.from);
        let held = if has_identified_itself { held } else { None };
        let generations = &mut identity.generations;
        let Some(caller) = arrival.caller.as_ref().filter(|caller| caller.voting_status.is_some()) else {
            // Only the legacy library and early releases announce no voting status.
            if held.is_some() {
                generations.forget(arrival.member);
            }
            return Ok(());
        };
        if self.summaries.differences.of_process(caller.member, caller.incarnation).is_some() {
            return Err(Refusal::OtherHistory);
        }
        let has_shrunk = |message| generations.has_shrunk(caller, message);
        if generations.is_old(caller) || message.is_some_and(has_shrunk) {
            return Err(Refusal::OldDirectory);
        }
        if let Some(held) = held
            && caller.settled == identity.machine.settled()
        {
            generations.remember(caller, held);
        }
        Ok(())
    }

    /// Handles a message that the node processes itself instead of passing it to the engine.
    #[cold]
    fn take_node_message(
        &mut self,
        cx: &mut Context,
        now: Instant,
        arrival: &Arrival<'_>,
        mut message: Named,
        actions: &mut Vec<Action>,
    ) {
        let Arrival { from, member, is_at_listed_address, .. } = *arrival;
        let mut arrival = *arrival;
        let mut held = None;
        if let Named::Summary(_, summary) = &mut message {
            let checksums = std::mem::take(&mut summary.checksums);
            self.compare_history(cx, now, &arrival, summary.statement.as_ref(), checksums);
            if let Some(caller) = &mut arrival.caller {
                held = update_caller(cx, caller, summary);
            }
        } else if let Named::Reminder(_, reminder) = &message {
            return self.take_reminder(cx, now, &arrival, reminder);
        }
        if let Err(refusal) = self.check_history_and_directory(cx, &arrival, None, held) {
            if self.refusals.refused_connections.insert(from.connection) {
                self.send_reminder(cx, &arrival, Some(refusal), actions);
            }
            return;
        }

        let is_member = is_at_listed_address && cx.members.contains(member);
        match message {
            Named::Summary(_, summary) if is_member => {
                self.links.note_process(member, summary.incarnation);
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
    fn take_message(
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
        if from.direction == Direction::Outbound && !identity.machine.has_checked(&from) {
            // The peer has not answered the first message on this connection, so its identity is unverified.
            // Drop this message, and query the peer's status.
            let is_first = cx.members.contains(member) && self.refusals.dropped_replies.insert(member);
            if is_first {
                actions.push(probe(&cx.core, member));
            }
            return;
        }
        if from.direction == Direction::Outbound && self.refusals.dropped_replies.remove(&member) {
            cx.events.push(Event::Reset(member));
        }
        if let Some(announcement) = announcement {
            *cx.state.set_identity.lock() = identity.machine.settled();
            if announcement.voting_status == Some(VotingStatus::InDoubt)
                && matches!(message, Message::StatusQuery(_))
            {
                self.send_reminder(cx, arrival, None, actions);
            }
        }

        if cx.state.differs() {
            return self.answer_if_status_query(cx, from, message);
        }
        if self.refusals.is_of_other_history(now, message) {
            return;
        }
        let newest_configuration = cx.configuration_number().max(message.header().configuration);
        if identity.has_other_list_for(newest_configuration) {
            return self.answer_if_status_query(cx, from, message);
        }

        if let (Message::Join(join), Some(announcement)) = (message, announcement) {
            self.inviters.note(&cx.state, &from, join, announcement, &cx.settings.engine.limits);
        } else if message.kind() == Kind::Receipt {
            self.links.extend_timeout(now, member);
        }
        cx.events.push(Event::Message { from, message: message.clone() });
    }

    /// Lets the engine answer a plain status query. The sender's id is removed, so that the engine does not
    /// treat the sender as a member.
    #[cold]
    fn answer_if_status_query(&mut self, cx: &mut Context, from: Origin, message: &Message) {
        if message.kind() == Kind::StatusQuery {
            let message = Message::StatusQuery(Header { member: MemberId::EMPTY, ..*message.header() });
            cx.events.push(Event::Message { from, message });
        }
    }
}
