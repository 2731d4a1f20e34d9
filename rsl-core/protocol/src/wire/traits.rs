//! What holds for each kind of message: one table for network, engine and tests.
//!
//! # How to add a message
//!
//! 1. `message.rs`: an id, a value, and a line in `MessageId::from_number`. Without that line every receiver drops it.
//! 2. `encode.rs`: its bytes. This file: its properties. `engine/receive.rs`: its handler.
//! 3. The compiler names the other places: the learn port, `rsl decode`, the checks of the simulator, tests.
//! 4. Say it in the tables of `engine/mod.rs` and `docs/PROTOCOL.md`. A test expects that the first free id is unknown.
//!
//! Legacy replicas, and earlier versions of this library, drop a message with an unknown id and keep the connection open
//! [WIRE-12] [WIRE-18]. So send it only to a peer that says in its [`Announcement`](super::Announcement) that it knows it:
//! define a bit of `features` for that.

use super::{Message, MessageId};

/// What holds for every message with one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageTraits {
    /// The message answers another one. Only answers may arrive on a connection that the receiver opened; a legacy replica
    /// drops every other message there, too [WIRE-10] [PROTO-35].
    pub is_answer: bool,
    /// It speaks for a member of the current configuration: the receiver drops it if the sender is none, and a failed peer
    /// that sends it is healthy again [WIRE-29] [WIRE-102].
    pub is_from_member: bool,
    /// It asks for a promise or a vote, or refuses one. Its ballot must be plausible, because it becomes the highest known
    /// one [HARD-306].
    pub sets_ballot: bool,
    /// It tells what the sender has accepted or promised, so it leaves when all log records before it are durable
    /// [PROTO-27].
    pub waits_for_log: bool,
    /// A new replica may append an [`Announcement`](super::Announcement). Legacy replicas ignore bytes after the body.
    pub has_announcement: bool,
}

const NONE: MessageTraits = MessageTraits {
    is_answer: false,
    is_from_member: false,
    sets_ballot: false,
    waits_for_log: false,
    has_announcement: false,
};
/// An answer that tells what a member has accepted or promised.
const VOTER_ANSWER: MessageTraits =
    MessageTraits { is_answer: true, is_from_member: true, waits_for_log: true, ..NONE };

impl MessageId {
    /// What holds for messages with this id.
    #[must_use]
    pub const fn traits(self) -> MessageTraits {
        match self {
            MessageId::Vote | MessageId::Prepare => {
                MessageTraits { is_from_member: true, sets_ballot: true, ..NONE }
            }
            MessageId::VoteAccepted | MessageId::PrepareAccepted => VOTER_ANSWER,
            MessageId::NotAccepted => MessageTraits { sets_ballot: true, ..VOTER_ANSWER },
            MessageId::StatusQuery => MessageTraits { waits_for_log: true, has_announcement: true, ..NONE },
            // It contains durable values only, so it leaves even while the log hangs [PROTO-48].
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
            // Only the learn port takes them.
            MessageId::FetchVotes | MessageId::FetchCheckpoint => NONE,
        }
    }
}

impl Message {
    /// What holds for messages of this kind.
    #[must_use]
    pub const fn traits(&self) -> MessageTraits {
        self.id().traits()
    }
}
