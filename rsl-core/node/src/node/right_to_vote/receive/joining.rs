//! The three cases in which a message makes this replica join the sender's set [V7-45] [V7-48] [V7-55].
//!
//! A member with a state on disk never leaves its set, because its store would still hold that set's state.

use super::Arrival;
use crate::engine::{Direction, Event, Origin};
use crate::format::Repairs;
use crate::node::context::Context;
use crate::node::member::Member;
use crate::node::{Action, MetadataWrite};
use crate::types::{Decree, Instant, SetId};
use crate::wire::{Kind, Message, Named};

impl Member {
    /// Returns whether this replica may process `message` while it has no set identity. The replica adopts
    /// the sender's set identity before it accepts any log record [V7-45].
    #[cold]
    pub(super) fn may_take_from(
        &mut self,
        cx: &Context,
        now: Instant,
        arrival: &Arrival<'_>,
        message: &Message,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(set) = arrival.caller.and_then(|caller| caller.settled) else { return true };
        let identity = &mut self.identity;
        if identity.machine.is_source(&arrival.from, message) {
            identity.adopt(now, set, &cx.core, actions);
            *cx.state.set_identity.lock() = Some(set);
            return true;
        }
        // Accept the following messages without a set identity, because they add nothing to the log. A
        // message from a later configuration only makes the engine ask to be invited into that configuration.
        let is_later =
            message.header().configuration > cx.configuration_number() && message.kind() != Kind::Join;
        // Without its `ForwardPlaced`, a write that this replica has forwarded would end as unknown [V7-39].
        let answers_this_replica = matches!(message.kind(), Kind::InquiryResponse | Kind::ForwardPlaced);
        is_later || answers_this_replica || matches!(message, Message::StatusQuery(_))
    }

    /// Joins the sender's set if a script has deleted this member's history. Returns whether it did.
    #[cold]
    pub(super) fn join_after_cleaning(
        &mut self,
        cx: &mut Context,
        now: Instant,
        from: &Origin,
        message: &Message,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(set) = self.set_of_sender(from, message) else { return false };
        if !self.identity.may_leave_for(from, message) || cx.state.stored.is_on() {
            return false;
        }
        tracing::warn!("this directory has no history of its former set, and forgets what it knew of that");
        cx.metadata.order(MetadataWrite::ForgetHistory);
        cx.events.push(Event::OtherSet);
        self.identity.leave_for(now, set, &cx.core, actions);
        *cx.state.service.repairs.lock() = Repairs::default();
        true
    }

    /// Replaces a provisional set identity with the sender's, if `message` is a `Reminder` that proves the
    /// same history. Returns whether it did.
    #[cold]
    pub(super) fn replace_provisional_identity(
        &mut self,
        cx: &mut Context,
        now: Instant,
        from: &Origin,
        message: &Message,
        actions: &mut Vec<Action>,
    ) -> bool {
        if message.kind() != Kind::Reminder || from.direction != Direction::Outbound {
            return false;
        }
        let Some(set) = self.set_of_sender(from, message) else { return false };
        let Named::Reminder(_, reminder) = message.clone().into() else { return false };
        if !self.identity.yields_to(set, &reminder, cx.core.passed()) || cx.state.stored.is_on() {
            return false;
        }
        tracing::warn!(
            "the set has chosen another identity while this directory ran the legacy library. Their histories agree, so the \
             replica takes that identity, and catches up before it votes"
        );
        cx.events.insert(0, Event::Outdated(Decree::ZERO));
        self.identity.leave_for(now, set, &cx.core, actions);
        *cx.state.set_identity.lock() = Some(set);
        true
    }

    fn set_of_sender(&self, from: &Origin, message: &Message) -> Option<SetId> {
        self.identity.machine.caller(from, message.header().member)?.settled
    }
}
