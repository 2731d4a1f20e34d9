//! Tells a sender why its messages are dropped, and handles the refusals that this replica receives. Both
//! travel in a `Reminder` message [V7-27].
//!
//! A member that is shut out in silence cannot find out what is wrong, so each refusal is answered. The
//! `Reminder` has its name from its second job: it tells a member that may have lost data which generation
//! and log position it has reported before. A `Reminder` without a refusal does only that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Arrival, answer_if_status_query, pass_to_engine};
use crate::engine::{Caller, ConnectionId, Destination, Direction, Event};
use crate::node::context::Context;
use crate::node::member::Member;
use crate::node::{Action, Observation};
use crate::types::{Instant, MemberId, MemberSet};
use crate::wire::{Kind, Message, Named, Refusal, Reminder, Statement, VotingStatus};

/// How long a received refusal stays in effect. The refusing member repeats it every second for as long as
/// the cause persists.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(3);

fn is_in_effect(received_at: Option<Instant>, now: Instant) -> bool {
    received_at.is_some_and(|received_at| now.since(received_at) < REFUSAL_LIFETIME)
}

/// The refusals that this replica has lately sent and received.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The connections on which a refusal was sent in this second.
    pub(super) refused_connections: BTreeSet<ConnectionId>,
    /// The members whose replies were dropped because they had not passed the sender check. Once such a
    /// member passes the check, the engine queries it again.
    pub(super) dropped_replies: BTreeSet<MemberId>,
    /// The last time that a peer reported a different address for this replica's member id.
    wrong_address_at: Option<Instant>,
    /// For each member, the last time it reported that its history differs from this replica's.
    other_history_at: BTreeMap<MemberId, Instant>,
}

impl Refusals {
    /// Resets the rate limit for refusals, so that one more can be sent on each connection.
    pub(crate) fn reset_rate_limit(&mut self) {
        self.refused_connections.clear();
    }

    /// Forgets the members that a new configuration lacks.
    pub(crate) fn enter(&mut self, members: &MemberSet) {
        self.dropped_replies.retain(|member| members.contains(*member));
        self.other_history_at.retain(|member, _| members.contains(*member));
    }

    /// Returns true for a status response from a member that recently reported a different history. The
    /// engine must not see the response, or it would append that member's entries to the local log.
    pub(super) fn is_status_of_other_history(&self, now: Instant, message: &Message) -> bool {
        let refused_at = self.other_history_at.get(&message.header().member).copied();
        is_in_effect(refused_at, now) && message.kind() == Kind::StatusResponse
    }

    /// Whether to drop an outgoing invitation because another replica runs under this member id at another
    /// address. A recipient with an empty directory would adopt this replica's list of members, which has the
    /// wrong address [V7-27].
    pub(crate) fn withholds(&self, now: Instant, message: &Message) -> bool {
        is_in_effect(self.wrong_address_at, now) && message.kind() == Kind::Join
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        let known = self.dropped_replies.iter().chain(self.other_history_at.keys());
        assert!(cx.are_members(known), "refusals end with their member");
    }
}

impl Member {
    /// Refuses a message whose sender has another set, address or list of members.
    #[cold]
    pub(super) fn refuse_stranger(
        &mut self,
        cx: &mut Context,
        arrival: &Arrival<'_>,
        message: &Message,
        refusal: Refusal,
        actions: &mut Vec<Action>,
    ) {
        let Arrival { from, member, .. } = *arrival;
        // Messages from unlisted replicas still go to the engine. They count towards no majority, but a
        // founder must know that such a replica exists.
        let is_unlisted = refusal == Refusal::OtherMembers && !self.identity.machine.is_peer(member);
        self.refuse(cx, arrival, message, refusal, actions);

        // Answer anonymous status queries, so that a replica of another set can see whom it has reached. A
        // sender at the wrong address gets a reply only to a plain `StatusQuery`, because replies to the
        // other queries count towards a majority.
        let is_anonymous_query = member.is_empty() && matches!(message, Message::StatusQuery(_));
        let may_answer = refusal != Refusal::Elsewhere || message.kind() == Kind::StatusQuery;
        if is_unlisted || (is_anonymous_query && may_answer) {
            pass_to_engine(cx, from, message);
        }
    }

    /// Drops a message, and tells the sender why.
    #[cold]
    pub(super) fn refuse(
        &mut self,
        cx: &mut Context,
        arrival: &Arrival<'_>,
        message: &Message,
        refusal: Refusal,
        actions: &mut Vec<Action>,
    ) {
        let Arrival { from, member, .. } = *arrival;
        let kind = message.kind();
        // A `Reminder` is never answered with another, or two replicas would refuse each other forever.
        if kind != Kind::Reminder {
            let is_first = self.refusals.refused_connections.insert(from.connection);
            // A status query is exempt from the rate limit.
            if is_first || kind == Kind::StatusQuery {
                self.send_reminder(cx, arrival, Some(refusal), actions);
            }
        }
        if from.direction == Direction::Outbound && cx.members.contains(member) {
            self.refusals.dropped_replies.insert(member);
        }

        let has_lost_identity = |caller: Caller| caller.settled.is_none() && caller.supplement.is_some();
        match refusal {
            // Let the engine reply with an invitation, so that the sender learns the set's identity. Until
            // then, the sender ignores refusals from members that it does not know.
            Refusal::OldDirectory if kind == Kind::JoinRequest => pass_to_engine(cx, from, message),
            // A sender that has lost its identity file ignores refusals until it has adopted the set's
            // identity again. It needs status responses for that.
            Refusal::OldDirectory if arrival.caller.is_some_and(has_lost_identity) => {
                answer_if_status_query(cx, from, message)
            }
            // Do not reply, so that the sender has nothing to act on with its stale directory.
            Refusal::OldDirectory => {}
            Refusal::OtherHistory => answer_if_status_query(cx, from, message),
            // The remaining refusals are those of `refuse_stranger`, which handles anonymous senders itself.
            _ if member.is_empty() => {}
            _ if matches!(message, Message::StatusQuery(_)) => answer_if_status_query(cx, from, message),
            _ => actions.push(Action::Observe(Observation::Stranger(member))),
        }
    }

    /// Sends a `Reminder`, which tells the sender whether this replica accepts its messages. Does nothing if
    /// the sender runs the legacy library.
    #[cold]
    pub(super) fn send_reminder(
        &self,
        cx: &Context,
        arrival: &Arrival<'_>,
        refusal: Option<Refusal>,
        actions: &mut Vec<Action>,
    ) {
        let Some(caller) = arrival.caller.filter(|caller| caller.voting_status.is_some()) else { return };
        let identity = &self.identity;

        // If the sender belongs to this set and may have lost data, tell it what its directory must hold.
        let is_member = matches!(refusal, None | Some(Refusal::OtherHistory | Refusal::OldDirectory))
            && !cx.state.differs();
        let may_lack_data = caller.voting_status == Some(VotingStatus::InDoubt)
            || refusal == Some(Refusal::OldDirectory)
            || identity.generations.is_old(&caller);
        let history = cx.state.history.lock();
        let mut reminder = Reminder::default();
        let mut states_minimum = false;
        if is_member && may_lack_data {
            states_minimum = identity.generations.add_minimum_to(&mut reminder, &caller);
        }
        let mut statement = identity.statement(&cx.core, &history);

        // State this replica's hashes at the sender's decrees, so that the sender can compare them. While
        // this set's identity is provisional, a sender with another identity gets them too, because it may
        // adopt this one (see `IdentityState::yields_to`).
        let has_reliable_history = !cx.core.must_relearn() && !cx.state.differs();
        let sender_may_join =
            refusal == Some(Refusal::OtherSet) && identity.is_provisional() && has_reliable_history;
        if (is_member || sender_may_join)
            && let Some(theirs) = arrival.statement
        {
            let own_hashes = history.answer(&theirs.history);
            if sender_may_join {
                reminder.continues_history =
                    Some(own_hashes.is_some() && !history.differs_from(&theirs.history));
            }
            // A comparison needs at least two hashes, because it uses the differences between them.
            if let Some(own_hashes) = own_hashes
                && own_hashes.len() > 1
            {
                statement.history = own_hashes;
            }
        }

        reminder.incarnation = caller.incarnation;
        reminder.refusal = refusal;
        reminder.statement = Some(statement);
        let to = match arrival.from.direction {
            Direction::Outbound => Destination::Peer(caller.member),
            Direction::Inbound | Direction::Learn => Destination::Connection(arrival.from.connection),
        };
        if refusal.is_some() || states_minimum {
            actions.push(Action::Send(to, Named::Reminder(identity.header(&cx.core), reminder).into()));
        }
    }

    /// Handles a `Reminder`, in which another member reports whether it accepts this replica, and what it
    /// remembers about this replica.
    pub(super) fn handle_reminder(
        &mut self,
        cx: &mut Context,
        now: Instant,
        arrival: &Arrival<'_>,
        reminder: &Reminder,
    ) {
        let no_checksums = Vec::new();
        self.compare_history(cx, now, arrival, reminder.statement.as_ref(), no_checksums);

        let member = arrival.member;
        let identity = &mut self.identity;
        let their_configuration = reminder.statement.map_or(0, |stated| stated.configuration);
        let is_for_this_process = reminder.incarnation == identity.machine.announcement().incarnation;
        if !arrival.is_of_set || !is_for_this_process {
            return;
        }

        // Ignore `Elsewhere` (wrong address) if the sender is in an earlier configuration. The sender may
        // have missed this replica's move, so this replica must keep inviting it.
        if reminder.refusal == Some(Refusal::Elsewhere) && their_configuration >= cx.configuration_number() {
            self.refusals.wrong_address_at = Some(now);
        } else if reminder.refusal == Some(Refusal::OtherHistory) && cx.members.contains(member) {
            self.refusals.other_history_at.insert(member, now);
        }

        // If the sender's history differs, ignore its claim that this directory is stale, unless the sender
        // is in a later configuration. Also check the hashes in the `Reminder`, because it may be the
        // sender's first message.
        let hashes_differ = |stated: Statement| cx.state.history.lock().differs_from(&stated.history);
        let is_in_later_configuration = their_configuration > cx.configuration_number();
        let is_claim_ignored = !is_in_later_configuration
            && (self.summaries.differences.of(member).is_some()
                || reminder.statement.is_some_and(hashes_differ));
        let reveals_loss =
            !is_claim_ignored && identity.generations.detect_loss(reminder, cx.core.accepted_reach());
        if reveals_loss {
            // Skip the alert if the replica already knows that its log may be incomplete. The operator is
            // already being told about that.
            if !cx.core.must_relearn() {
                cx.reports.tell_outdated(now, member);
            }
            let once_held = reminder.held_in_this_run.unwrap_or(reminder.held);
            cx.events.insert(0, Event::Outdated(once_held));
        } else if let Some(refusal) = reminder.refusal
            && refusal != Refusal::OldDirectory
        {
            // `OldDirectory` is reported only above, when this replica has confirmed the loss.
            cx.reports.tell_refusal(now, member, refusal, their_configuration);
        }
    }
}
