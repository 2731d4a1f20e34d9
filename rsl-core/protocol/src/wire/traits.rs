//! The properties of each kind of message, which the network, the engine and the tests use. `named.rs` says
//! how to add a message.

use super::{Message, MessageId};

/// The properties that all messages of one kind share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageTraits {
    /// True if the message is an answer to another message. On a connection that a replica has opened itself,
    /// it accepts only answers. Legacy replicas follow the same rule [WIRE-10] [PROTO-35].
    pub is_answer: bool,
    /// The message must come from a member of the current configuration. The receiver drops such a message
    /// from a non-member. If the sender was marked as failed, the receiver marks it as healthy
    /// again [WIRE-29] [WIRE-102].
    pub is_from_member: bool,
    /// True if the message requests or refuses a promise or a vote. The receiver checks that the ballot is
    /// plausible before recording it as the highest known ballot [HARD-306].
    pub sets_ballot: bool,
    /// The message tells what the sender has accepted or promised, so it is sent only when all earlier log
    /// records are durable [PROTO-27].
    pub waits_for_log: bool,
    /// A replica of this library may append an [`Announcement`](super::Announcement). Legacy replicas ignore
    /// bytes after the body.
    pub has_announcement: bool,
}

const NONE: MessageTraits = MessageTraits {
    is_answer: false,
    is_from_member: false,
    sets_ballot: false,
    waits_for_log: false,
    has_announcement: false,
};
/// The traits of a reply that reports what a member has accepted or promised.
const VOTER_ANSWER: MessageTraits =
    MessageTraits { is_answer: true, is_from_member: true, waits_for_log: true, ..NONE };
/// The traits of a query that is sent without waiting for the log, because it reports nothing that a crash
/// could lose.
pub(super) const PROMPT_QUERY: MessageTraits =
    MessageTraits { waits_for_log: false, ..MessageId::StatusQuery.traits() };
/// The traits of an `InquiryResponse`. On a packet connection, this response can report votes and promises
/// that are still being written, so it is sent only after the log is synced [V7-29].
pub(super) const INQUIRY_RESPONSE: MessageTraits =
    MessageTraits { waits_for_log: true, ..MessageId::StatusResponse.traits() };
/// The default traits of the messages that only this library knows (parcels). They are sent at once, on a
/// connection that the sender opened.
pub(super) const PARCEL: MessageTraits = MessageTraits { is_from_member: true, ..NONE };
/// The traits of a ping and its answer. A replica that has been invited has only the inviter's connection.
pub(super) const PING: MessageTraits = MessageTraits { is_answer: true, ..NONE };

impl MessageId {
    /// The properties of the legacy message with this id.
    #[must_use]
    pub(crate) const fn traits(self) -> MessageTraits {
        match self {
            MessageId::Vote | MessageId::Prepare => {
                MessageTraits { is_from_member: true, sets_ballot: true, ..NONE }
            }
            MessageId::VoteAccepted | MessageId::PrepareAccepted => VOTER_ANSWER,
            MessageId::NotAccepted => MessageTraits { sets_ballot: true, ..VOTER_ANSWER },
            MessageId::StatusQuery => MessageTraits { waits_for_log: true, has_announcement: true, ..NONE },
            // A status answer contains durable values only, so it is sent even while the log
            // hangs [PROTO-48].
            MessageId::StatusResponse => {
                MessageTraits { is_answer: true, is_from_member: true, has_announcement: true, ..NONE }
            }
            MessageId::ReconfigurationDecision => MessageTraits { is_from_member: true, ..NONE },
            MessageId::DefunctConfiguration | MessageId::JoinRequest => {
                MessageTraits { is_answer: true, waits_for_log: true, ..NONE }
            }
            MessageId::Join => {
                MessageTraits { is_answer: true, waits_for_log: true, has_announcement: true, ..NONE }
            }
            MessageId::Bootstrap => MessageTraits { waits_for_log: true, ..NONE },
            // Only the learn port accepts these requests.
            MessageId::FetchVotes | MessageId::FetchCheckpoint => NONE,
        }
    }
}

impl Message {
    /// The traits of the outer legacy message. [`Kind::traits`](super::Kind::traits) gives the traits of the
    /// message that it carries.
    #[must_use]
    pub const fn traits(&self) -> MessageTraits {
        self.id().traits()
    }
}
