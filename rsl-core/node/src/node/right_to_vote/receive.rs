//! The check of each message before the engine gets it [V7-27].
//!
//! The receiver checks what the sender has announced on the connection: first its set, address and list of
//! members, then its history, then its directory. If any of these does not match, the receiver drops the
//! sender's messages and tells it why.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::generations::Held;
use super::identity::view;
use super::summaries::MAX_CHECKSUMS;
use crate::engine::{Caller, ConnectionId, Destination, Direction, Event, Origin};
use crate::format::Repairs;
use crate::node::context::Context;
use crate::node::member::Member;
use crate::node::peers::probe;
use crate::node::{Action, MetadataWrite, Observation};
use crate::types::{Decree, Instant, MemberId, MemberSet};
use crate::wire::{
    Announcement, Header, Kind, Message, Named, Refusal, Reminder, Statement, StatusResponse, VotingStatus,
};

/// How long a received refusal stays in effect. The refusing member repeats it every second for as long as
/// the cause persists.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The connections on which a refusal was sent in this second.
    told: BTreeSet<ConnectionId>,
    /// The members whose replies were dropped because they had not passed the sender check. Once such a
    /// member passes the check, the engine queries it again.
    unheard: BTreeSet<MemberId>,
    /// The last time that a peer reported a different address for this replica's member id.
    elsewhere_at: Option<Instant>,
    /// For each member, the last time it reported that its history differs from this replica's.
    other_history_at: BTreeMap<MemberId, Instant>,
}

impl Refusals {
    /// Resets the rate limit for refusals, so that one more can be sent on each connection.
    pub(crate) fn forget_told(&mut self) {
        self.told.clear();
    }

    pub(crate) fn enter(&mut self, members: &MemberSet) {
        self.unheard.retain(|member| members.contains(*member));
        self.other_history_at.retain(|member, _| members.contains(*member));
    }

    /// Returns true for a status response from a member that recently reported a different history. The
    /// engine must not see the response, or it would append that member's entries to the local log.
    fn is_of_other_history(&self, now: Instant, message: &Message) -> bool {
        let refused_at = self.other_history_at.get(&message.header().member);
        refused_at.is_some_and(|at| now.since(*at) < REFUSAL_LIFETIME)
            && message.kind() == Kind::StatusResponse
    }

    /// Whether to drop an outgoing invitation because another replica runs under this member id at another
    /// address. A recipient with an empty directory would adopt this replica's list of members, which has the
    /// wrong address [V7-27].
    pub(crate) fn withholds(&self, now: Instant, message: &Message) -> bool {
        self.elsewhere_at.is_some_and(|at| now.since(at) < REFUSAL_LIFETIME && message.kind() == Kind::Join)
    }
}

/// A message, and what is known of its sender.
#[derive(Clone, Copy)]
struct Arrival<'a> {
    from: Origin,
    member: MemberId,
    /// What the sender has announced about itself. `None` if it announces nothing, as a legacy member does.
    caller: Option<Caller>,
    /// The sender runs at the address of `member`.
    is_there: bool,
    /// True if the sender is a listed peer at its expected address, or an unlisted replica with this set's
    /// identity. Unlisted replicas count because this replica may have missed a membership change.
    is_of_set: bool,
    statement: Option<&'a Statement>,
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
        let identity = &mut self.identity;
        let is_adrift = identity.is_adrift(&cx.core);
        let machine = &mut identity.machine;
        machine.set_adrift(is_adrift);
        machine.set_asking_list(now < identity.asks_list_until);
        // Check the sender's set, address and list of members. If its set differs, this replica may join that
        // set in two cases: its own history was deleted, or its own identity was only provisional.
        let mut passed = machine.check(now, view(&cx.core), &from, message, announcement);
        // A member with a state on disk never switches to another set, because its store would still hold the
        // former set's state.
        if passed == Err(Refusal::OtherSet)
            && let Some(set) = machine.caller(&from, member).and_then(|caller| caller.settled)
            && identity.may_leave_for(&from, message)
            && !cx.state.stored.is_on()
        {
            tracing::warn!(
                "this directory has no history of its former set, and forgets what it knew of that"
            );
            cx.metadata.order(MetadataWrite::ForgetHistory);
            cx.events.push(Event::OtherSet);
            identity.leave_for(now, set, &cx.core, actions);
            *cx.state.service.repairs.lock() = Repairs::default();
            passed = identity.machine.check(now, view(&cx.core), &from, message, announcement);
        }
        if passed == Err(Refusal::OtherSet)
            && (kind, from.direction) == (Kind::Reminder, Direction::Outbound)
            && let Some(set) = identity.machine.caller(&from, member).and_then(|caller| caller.settled)
            && let Named::Reminder(_, reminder) = message.clone().into()
            && identity.yields_to(set, &reminder, cx.core.passed())
            && !cx.state.stored.is_on()
        {
            tracing::warn!(
                "the set has chosen another identity while this directory ran the legacy library. Their histories agree, so the \
                 replica takes that identity, and catches up before it votes"
            );
            cx.events.insert(0, Event::Outdated(Decree::ZERO));
            identity.leave_for(now, set, &cx.core, actions);
            *cx.state.set_identity.lock() = Some(set);
            return;
        }
        let machine = &mut identity.machine;
        for alert in machine.take_alerts() {
            tracing::error!("{alert}");
        }
        let caller = machine.caller(&from, member).copied();
        let is_there = machine.is_at_its_address(&from, member, announcement);
        let statement = announcement.and_then(|word| word.statement.as_ref());
        let has_set =
            || caller.is_some_and(|caller| caller.settled.is_some() && caller.settled == machine.settled());
        let is_of_set = if machine.is_peer(member) { is_there } else { has_set() };
        let arrival = Arrival { from, member, caller, is_there, is_of_set, statement };
        if let Err(refusal) = passed {
            // Messages from unlisted replicas still go to the engine. They count towards no majority, but a
            // founder must know that such a replica exists.
            let is_unlisted = refusal == Refusal::OtherMembers && !machine.is_peer(member);
            self.refuse(cx, &arrival, message, refusal, actions);
            // Answer anonymous status queries, so that a replica of another set can see whom it has reached.
            // A sender at the wrong address gets a reply only to a plain `StatusQuery`, because replies to
            // the other queries count towards a majority.
            let is_nameless = member.is_empty() && matches!(message, Message::StatusQuery(_));
            if is_unlisted || (is_nameless && (refusal != Refusal::Elsewhere || kind == Kind::StatusQuery)) {
                cx.events.push(Event::Message { from, message: message.clone() });
            }
            return;
        }
        // An unknown sender that claims to be in a later configuration must present this set's identity. As
        // long as the sender has no set identity, only its status queries are answered.
        if !is_of_set
            && machine.settled().is_some()
            && caller.is_some_and(|caller| caller.settled.is_none())
            && message.header().configuration > cx.core.reached().1
        {
            return self.answer_only(cx, from, message);
        }
        if machine.is_foreign_invitation(&from, message) {
            return;
        }
        if from.direction == Direction::Outbound {
            self.note_answer(cx, now, message, announcement);
        }
        if kind == Kind::Summary {
            self.summaries.note_sign_of(now, member);
        }
        if is_adrift && !self.may_take_from(cx, now, &arrival, message, actions) {
            return;
        }
        if matches!(
            kind,
            Kind::Summary | Kind::MemberNote | Kind::Reminder | Kind::ServiceReport | Kind::ServiceAnswer
        ) {
            return self.take_parcel(cx, now, &arrival, message.clone().into(), actions);
        }
        // Check the sender's history and directory. `held` is what this message proves to be durable there.
        if statement.is_some() {
            self.hear_history(cx, now, &arrival, statement, Vec::new());
        }
        let held = match &message {
            // The member's newest record does not count as durable, because a restarting member drops a torn
            // last record.
            Message::VoteAccepted(ack) if cx.core.is_primary() && ack.ballot == cx.core.promised() => {
                Some(Held {
                    decree: ack.decree.previous().min(cx.core.passed()),
                    ballot: cx.core.reach().ballot,
                })
            }
            _ => Announcement::fits(message).then(Held::default),
        };
        match self.check_past(cx, &arrival, Some(message), held) {
            Err(refusal) => self.refuse(cx, &arrival, message, refusal, actions),
            Ok(()) => self.take_message(cx, now, &arrival, message, announcement, actions),
        }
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
            self.service.note_news();
        }
        self.summaries.has_answer |=
            announcement.is_some() && (is_new_process || message.kind() != Kind::ReadIndexResponse);
        if has_other_limit {
            self.links.agree_on_limit(cx, now);
        }
    }

    /// Returns whether this replica may process `message` while it has no set identity. The replica adopts
    /// the sender's set identity before it accepts any log record [V7-45].
    #[cold]
    fn may_take_from(
        &mut self,
        cx: &Context,
        now: Instant,
        arrival: &Arrival<'_>,
        message: &Message,
        actions: &mut Vec<Action>,
    ) -> bool {
        let set = arrival.caller.and_then(|caller| caller.settled);
        let (identity, Some(set)) = (&mut self.identity, set) else { return true };
        if identity.machine.is_source(&arrival.from, message) {
            identity.adopt(now, set, &cx.core, actions);
            *cx.state.set_identity.lock() = Some(set);
            return true;
        }
        // Accept the following messages without a set identity, because they add nothing to the log. A
        // message from a later configuration only makes the engine ask to be invited into that configuration.
        let is_later = message.header().configuration > cx.core.reached().1 && message.kind() != Kind::Join;
        is_later || matches!(message, Message::StatusQuery(_)) || message.kind() == Kind::InquiryResponse
    }

    /// Compares the sender's history with that of this replica. `checksums` come from its `Summary`
    /// message [V7-47].
    fn hear_history(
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
            |stated: &Statement| stated.has_majority && stated.configuration > cx.core.reached().1;
        if statement.is_some_and(speaks_for_set)
            && caller.settled.is_some()
            && caller.settled == *cx.state.set_identity.lock()
        {
            self.summaries.refuted = self.summaries.refuted.or(differences.of(caller.member));
        }
    }

    /// Refuses a sender if its history differs from this replica's, or if its directory or the log position
    /// in `message` is stale. Otherwise records `held`, the sender's durable log position. The sender must
    /// already have passed the identity check [V7-46].
    fn check_past(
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
        let is_known = arrival.is_there && identity.machine.has_checked(&arrival.from);
        let held = if is_known { held } else { None };
        let generations = &mut identity.generations;
        let Some(caller) = arrival.caller.as_ref().filter(|caller| caller.voting_status.is_some()) else {
            if held.is_some() {
                generations.forget(arrival.member);
            }
            return Ok(());
        };
        if self.summaries.differences.of_process(caller.member, caller.incarnation).is_some() {
            return Err(Refusal::OtherHistory);
        } else if generations.is_old(caller)
            || message.is_some_and(|message| generations.has_shrunk(caller, message))
        {
            return Err(Refusal::OldDirectory);
        }
        if let Some(held) = held
            && caller.settled == identity.machine.settled()
        {
            generations.remember(caller, held);
        }
        Ok(())
    }

    /// Drops a message, and tells the sender why.
    #[cold]
    fn refuse(
        &mut self,
        cx: &mut Context,
        arrival: &Arrival<'_>,
        message: &Message,
        refusal: Refusal,
        actions: &mut Vec<Action>,
    ) {
        let Arrival { from, member, .. } = *arrival;
        let kind = message.kind();
        if kind != Kind::Reminder && (self.refusals.told.insert(from.connection) || kind == Kind::StatusQuery)
        {
            self.remind(cx, arrival, Some(refusal), actions);
        }
        if from.direction == Direction::Outbound && cx.members.contains(member) {
            self.refusals.unheard.insert(member);
        }
        let has_lost_identity = |caller: Caller| caller.settled.is_none() && caller.supplement.is_some();
        match refusal {
            // Let the engine reply with an invitation, so that the sender learns the set's identity. Until
            // then, the sender ignores refusals from members that it does not know.
            Refusal::OldDirectory if kind == Kind::JoinRequest => {
                cx.events.push(Event::Message { from, message: message.clone() })
            }
            // A sender that has lost its identity file ignores refusals until it has adopted the set's
            // identity again. It needs status responses for that.
            Refusal::OldDirectory if arrival.caller.is_some_and(has_lost_identity) => {
                self.answer_only(cx, from, message)
            }
            // Do not reply. A sender that runs an earlier release would act on the reply despite its stale
            // directory.
            Refusal::OldDirectory => {}
            Refusal::OtherHistory => self.answer_only(cx, from, message),
            _ if member.is_empty() => {}
            _ if matches!(message, Message::StatusQuery(_)) => self.answer_only(cx, from, message),
            _ => actions.push(Action::Observe(Observation::Stranger(member))),
        }
    }

    /// Sends a `Reminder`, which tells the sender whether this replica accepts its messages. Does nothing if
    /// the sender's release does not support `Reminder`.
    #[cold]
    fn remind(
        &self,
        cx: &Context,
        arrival: &Arrival<'_>,
        refusal: Option<Refusal>,
        actions: &mut Vec<Action>,
    ) {
        let caller = arrival.caller.filter(|caller| caller.voting_status.is_some());
        let (identity, Some(caller)) = (&self.identity, caller) else { return };
        // If the sender belongs to this set and may have lost data, tell it what its directory must hold.
        let is_member = matches!(refusal, None | Some(Refusal::OtherHistory | Refusal::OldDirectory))
            && !cx.state.differs();
        let lacks = caller.voting_status == Some(VotingStatus::InDoubt)
            || refusal == Some(Refusal::OldDirectory)
            || identity.generations.is_old(&caller);
        let history = cx.state.history.lock();
        let mut reminder = Reminder::default();
        let has_demand = is_member && lacks && identity.generations.remind(&caller, &mut reminder);
        let mut statement = identity.statement(&cx.core, &history);
        // Answer the hashes of the sender's history. While this set's identity is provisional, a sender with
        // another identity gets them too, because it may adopt this one (see `yields_to`).
        let may_yield = refusal == Some(Refusal::OtherSet)
            && identity.is_provisional()
            && !cx.core.must_relearn()
            && !cx.state.differs();
        let theirs = if is_member || may_yield { arrival.statement } else { None };
        let answer = theirs.and_then(|theirs| history.answer(&theirs.history));
        let continues = |theirs: &Statement| answer.is_some() && !history.differs_from(&theirs.history);
        reminder.continues_history = if may_yield { theirs.map(continues) } else { None };
        statement.history = answer.filter(|answer| answer.len() > 1).unwrap_or(statement.history);
        reminder.incarnation = caller.incarnation;
        reminder.refusal = refusal;
        reminder.statement = Some(statement);
        let to = match arrival.from.direction {
            Direction::Outbound => Destination::Peer(caller.member),
            Direction::Inbound | Direction::Learn => Destination::Connection(arrival.from.connection),
        };
        if refusal.is_some() || has_demand {
            actions.push(Action::Send(to, Named::Reminder(identity.header(&cx.core), reminder).into()));
        }
    }

    /// Handles a message that the node processes itself instead of passing it to the engine.
    #[cold]
    fn take_parcel(
        &mut self,
        cx: &mut Context,
        now: Instant,
        arrival: &Arrival<'_>,
        mut message: Named,
        actions: &mut Vec<Action>,
    ) {
        let Arrival { from, member, is_there, .. } = *arrival;
        let mut arrival = *arrival;
        let mut held = None;
        if let Named::Summary(_, summary) = &mut message {
            self.hear_history(
                cx,
                now,
                &arrival,
                summary.statement.as_ref(),
                std::mem::take(&mut summary.checksums),
            );
            let is_sender = |caller: &&mut Caller| caller.incarnation == summary.incarnation;
            if let Some(caller) = arrival.caller.as_mut().filter(is_sender)
                && summary.held > Decree::ZERO
            {
                // The cached voting status may date from before the set was founded, because secondaries
                // seldom query each other. The summary is newer, so it replaces that status.
                if caller.voting_status == Some(VotingStatus::InDoubt) {
                    caller.voting_status = Some(VotingStatus::Sound {
                        generation: summary.generation,
                        began_with: Decree(u64::MAX),
                    });
                }
                caller.settled = *cx.state.set_identity.lock();
                held = Some(Held { decree: summary.held, ballot: summary.ballot.unwrap_or(0) });
            }
        } else if let Named::Reminder(_, reminder) = &message {
            return self.take_reminder(cx, now, &arrival, reminder);
        }
        match (self.check_past(cx, &arrival, None, held), message) {
            (Err(refusal), _) if self.refusals.told.insert(from.connection) => {
                self.remind(cx, &arrival, Some(refusal), actions)
            }
            (Ok(()), Named::Summary(_, summary)) if is_there && cx.members.contains(member) => {
                self.links.note_process(member, summary.incarnation);
                self.summaries.take(cx, member, summary)
            }
            (Ok(()), Named::MemberNote(_, note)) if is_there && cx.members.contains(member) => {
                self.wishes.take_note(now, member, note)
            }
            (Ok(()), Named::ServiceReport(_, report) | Named::ServiceAnswer(_, report)) => {
                if is_there {
                    self.links.note_process(member, report.incarnation);
                }
                self.service.take_report(cx, now, (from, member, is_there), report)
            }
            _ => {}
        }
    }

    /// Handles a `Reminder`, in which another member reports whether it accepts this replica, and what it
    /// remembers about this replica.
    fn take_reminder(&mut self, cx: &mut Context, now: Instant, arrival: &Arrival<'_>, reminder: &Reminder) {
        self.hear_history(cx, now, arrival, reminder.statement.as_ref(), Vec::new());
        let member = arrival.member;
        let identity = &mut self.identity;
        let theirs = reminder.statement.map_or(0, |stated| stated.configuration);
        if !arrival.is_of_set || reminder.incarnation != identity.machine.announcement().incarnation {
            return;
        }
        // Ignore `Elsewhere` (wrong address) if the sender is in an earlier configuration. The sender may
        // have missed this replica's move, so this replica must keep inviting it.
        if reminder.refusal == Some(Refusal::Elsewhere) && theirs >= cx.core.reached().1 {
            self.refusals.elsewhere_at = Some(now);
        } else if reminder.refusal == Some(Refusal::OtherHistory) && cx.members.contains(member) {
            self.refusals.other_history_at.insert(member, now);
        }
        // If the sender's history differs, ignore its claim that this directory is stale, unless the sender
        // is in a later configuration. Also check the hashes in the `Reminder`, because it may be the
        // sender's first message.
        let states_other = |stated: Statement| cx.state.history.lock().differs_from(&stated.history);
        let is_apart = theirs <= cx.core.reached().1
            && (self.summaries.differences.of(member).is_some()
                || reminder.statement.is_some_and(states_other));
        if !is_apart && identity.generations.is_outdated_by(reminder, cx.core.reach()) {
            // Skip the alert if the replica already knows that its log may be incomplete. The operator is
            // already being told about that.
            if !cx.core.must_relearn() {
                cx.reports.tell_outdated(now, member);
            }
            cx.events.insert(0, Event::Outdated(reminder.held_in_this_run.unwrap_or(reminder.held)));
        } else if let Some(refusal) = reminder.refusal.filter(|refusal| *refusal != Refusal::OldDirectory) {
            cx.reports.tell_refusal(now, member, refusal, theirs);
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
            let is_first = cx.members.contains(member) && self.refusals.unheard.insert(member);
            return actions.extend(is_first.then(|| probe(&cx.core, member)));
        } else if from.direction == Direction::Outbound && self.refusals.unheard.remove(&member) {
            cx.events.push(Event::Reset(member));
        }
        if let Some(word) = announcement {
            *cx.state.set_identity.lock() = identity.machine.settled();
            if word.voting_status == Some(VotingStatus::InDoubt) && matches!(message, Message::StatusQuery(_))
            {
                self.remind(cx, arrival, None, actions);
            }
        }
        match (message, announcement) {
            _ if cx.state.differs() => return self.answer_only(cx, from, message),
            _ if self.refusals.is_of_other_history(now, message) => return,
            _ if identity.has_other_list_for(cx.core.reached().1.max(message.header().configuration)) => {
                return self.answer_only(cx, from, message);
            }
            (Message::Join(join), Some(announcement)) => {
                self.inviters.note(&cx.state, &from, join, announcement, &cx.settings.engine.limits)
            }
            _ if message.kind() == Kind::Receipt => self.links.moved(now, member),
            _ => {}
        }
        cx.events.push(Event::Message { from, message: message.clone() });
    }

    /// Lets the engine answer a plain status query. The sender's id is removed, so that the engine does not
    /// treat the sender as a member.
    #[cold]
    fn answer_only(&mut self, cx: &mut Context, from: Origin, message: &Message) {
        if message.kind() == Kind::StatusQuery {
            let message = Message::StatusQuery(Header { member: MemberId::EMPTY, ..*message.header() });
            cx.events.push(Event::Message { from, message });
        }
    }
}
