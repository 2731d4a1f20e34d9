//! The three cases in which a message makes this replica join the sender's set.
//!
//! 1. The directory belongs to no set, because it is empty or has lost its identity file [V7-45].
//! 2. A script has deleted the member's logs and checkpoints, which the code calls *cleaning* [V7-55].
//! 3. The directory's set identity is *provisional*, because the set may return to the legacy library. The
//!    set has done so, and has chosen another identity afterwards [V7-48].

use super::Arrival;
use crate::engine::{Direction, Event, Origin};
use crate::format::Repairs;
use crate::node::context::Context;
use crate::node::member::Member;
use crate::node::{Action, MetadataWrite};
use crate::types::{Decree, Instant, SetId};
use crate::wire::{Kind, Message, Named};

impl Member {
    /// For a replica without a set identity: adopts the sender's, if the sender can be trusted. Returns
    /// whether the replica may process `message`. It must not accept log records of a set that it has not
    /// joined.
    #[cold]
    pub(super) fn adopt_set_or_filter(
        &mut self,
        cx: &Context,
        now: Instant,
        arrival: &Arrival<'_>,
        message: &Message,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(set) = arrival.caller.and_then(|caller| caller.settled) else {
            // The sender has no identity either, so there is nothing to adopt.
            return true;
        };
        let identity = &mut self.identity;
        if identity.machine.is_source(&arrival.from, message) {
            identity.adopt(now, set, &cx.core, actions);
            *cx.state.set_identity.lock() = Some(set);
            return true;
        }

        // Accept the following messages without a set identity, because they add nothing to the log. A
        // message from a later configuration only makes the engine ask to be invited into that configuration.
        match message.kind() {
            Kind::Join => false,
            Kind::InquiryResponse => true,
            // Without it, a write that this replica has forwarded would end as unknown [V7-39].
            Kind::ForwardPlaced => true,
            _ if matches!(message, Message::StatusQuery(_)) => true,
            _ => message.header().configuration > cx.configuration_number(),
        }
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
        let Some(set) = self.set_to_switch_to(cx, from, message) else { return false };
        if !self.identity.may_leave_for(from, message) {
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
        let Some(set) = self.set_to_switch_to(cx, from, message) else { return false };
        let Named::Reminder(_, reminder) = message.clone().into() else { return false };
        if !self.identity.yields_to(set, &reminder, cx.core.passed()) {
            return false;
        }
        tracing::warn!(
            "the set has chosen another identity while this directory ran the legacy library. Their histories agree, so the \
             replica takes that identity, and catches up before it votes"
        );
        // The engine gives up its right to vote before it handles any other event.
        cx.events.insert(0, Event::Outdated(Decree::ZERO));
        self.identity.leave_for(now, set, &cx.core, actions);
        *cx.state.set_identity.lock() = Some(set);
        true
    }

    /// The sender's set, if this member could leave its own. A member with a state on disk never does,
    /// because its store would still hold the state of the former set.
    fn set_to_switch_to(&self, cx: &Context, from: &Origin, message: &Message) -> Option<SetId> {
        if cx.state.stored.is_on() {
            return None;
        }
        self.identity.machine.caller(from, message.header().member)?.settled
    }
}
