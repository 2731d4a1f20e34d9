//! Which messages of the packet port reach the engine, and what the node takes from them.

use super::{Action, Observation, ReplicaNode};
use crate::engine::{Consensus, Direction, Event, Origin, Sender};
use crate::types::{Instant, MemberId};
use crate::wire::{Announcement, Header, Kind, Message};

impl<C: Consensus> ReplicaNode<C> {
    pub(super) fn receive(
        &mut self,
        now: Instant,
        from: Origin,
        message: Message,
        announcement: Option<&Announcement>,
        actions: &mut Vec<Action>,
    ) {
        let Some(identity) = &mut self.identity else {
            return self.take_message(now, from, message, announcement);
        };
        let packet = (&from, &message, announcement);
        let Some(sender) = identity.judge(now, &self.core, packet, actions) else { return };
        if announcement.is_some() {
            *self.state.set_identity.lock() = identity.machine.settled();
        }
        match sender {
            Sender::Stranger => actions.push(Action::Observe(Observation::Stranger(message.header().member))),
            // A numbered question has no name, and the sender sees by the answer that this is another set.
            Sender::Asker if message.header().member.is_empty() => {
                self.take_message(now, from, message, announcement)
            }
            Sender::Asker => self.answer_only(from, &message),
            Sender::Member if !identity.admits_directory(&self.core, packet, actions) => {}
            Sender::Member => self.take_message(now, from, message, announcement),
        }
    }

    fn take_message(
        &mut self,
        now: Instant,
        from: Origin,
        message: Message,
        announcement: Option<&Announcement>,
    ) {
        let kind = message.kind();
        if from.direction == Direction::Outbound {
            self.absences.hear(now, &message);
            self.summaries.has_answer |= announcement.is_some();
            let (member, links) = (message.header().member, &mut self.links);
            let (before, has_other_limit) = (links.process(member), links.answered(&message, announcement));
            self.service.has_news |= links.process(member) != before;
            if has_other_limit {
                self.agree_on_limit(now);
            }
        }
        match (&message, announcement) {
            _ if matches!(
                kind,
                Kind::Summary | Kind::Reminder | Kind::ServiceReport | Kind::ServiceAnswer
            ) =>
            {
                return self.summaries.arrived.push((from, message));
            }
            _ if self.state.differs() => return self.answer_only(from, &message),
            (Message::Join(join), Some(announcement)) => {
                self.inviters.note(&self.state, &from, join, announcement)
            }
            _ if kind == Kind::Receipt => self.links.moved(now, message.header().member),
            _ => {}
        }
        self.events.push(Event::Message { from, message });
    }

    /// Has the engine answer a plain status query, without a name that it could take for a member's.
    fn answer_only(&mut self, from: Origin, message: &Message) {
        if message.kind() == Kind::StatusQuery {
            let message = Message::StatusQuery(Header { member: MemberId::EMPTY, ..*message.header() });
            self.events.push(Event::Message { from, message });
        }
    }
}
