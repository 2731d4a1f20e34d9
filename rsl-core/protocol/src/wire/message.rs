//! The messages as values, and the header that all of them share.

use bytes::Bytes;

use super::Vote;
use crate::types::{Ballot, Decree, MemberId, MemberSet, Position, ProtocolVersion};

/// Message ids 1 to 14 [WIRE-12].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
pub enum MessageId {
    /// A primary proposes a value for a decree (phase 2a).
    Vote = 1,
    /// A replica has accepted a vote (phase 2b).
    VoteAccepted = 2,
    /// A candidate asks for promises (phase 1a).
    Prepare = 3,
    /// A promise, with the newest vote that the sender has accepted (phase 1b).
    PrepareAccepted = 4,
    /// Rejects a Vote or a Prepare, and reports the sender's newest vote and promise.
    NotAccepted = 5,
    /// Asks a replica for its status.
    StatusQuery = 6,
    /// The status of a replica: its newest vote and promise, and what others can fetch from it.
    StatusResponse = 7,
    /// Asks for log records. Only the learn port answers it.
    FetchVotes = 8,
    /// Asks for a checkpoint file. Only the learn port answers it.
    FetchCheckpoint = 9,
    /// Announces that a vote which changes the members has been committed.
    ReconfigurationDecision = 10,
    /// Tells the receiver that it has sent a message for a configuration that is defunct (retired).
    DefunctConfiguration = 11,
    /// Invites a replica to a later configuration.
    Join = 12,
    /// Asks for a `Join`, the invitation to a later configuration.
    JoinRequest = 13,
    /// Proposes the first member set.
    Bootstrap = 14,
}

impl MessageId {
    /// The message id with this number.
    #[must_use]
    pub const fn from_number(number: u16) -> Option<MessageId> {
        Some(match number {
            1 => MessageId::Vote,
            2 => MessageId::VoteAccepted,
            3 => MessageId::Prepare,
            4 => MessageId::PrepareAccepted,
            5 => MessageId::NotAccepted,
            6 => MessageId::StatusQuery,
            7 => MessageId::StatusResponse,
            8 => MessageId::FetchVotes,
            9 => MessageId::FetchCheckpoint,
            10 => MessageId::ReconfigurationDecision,
            11 => MessageId::DefunctConfiguration,
            12 => MessageId::Join,
            13 => MessageId::JoinRequest,
            14 => MessageId::Bootstrap,
            _ => return None,
        })
    }
}

/// The values every message starts with [WIRE-74]. The message id and the length follow from the message
/// itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The version that the message is encoded in.
    pub version: ProtocolVersion,
    /// The message checksum; 0 if there is none [WIRE-79].
    pub checksum: u64,
    /// The sender; in a vote, the proposer.
    pub member: MemberId,
    /// The decree. Section 5.1 of wire.md says which decree each message carries.
    pub decree: Decree,
    /// The number of the sender's configuration. Messages below version 3 do not carry it and are read as
    /// configuration 1.
    pub configuration: u32,
    /// The ballot.
    pub ballot: Ballot,
    /// The vote payload: a number that the application attaches to acknowledgements of votes. 0 below version
    /// 6 [WIRE-78].
    pub payload: u64,
}

impl Header {
    /// A header without checksum and payload.
    #[must_use]
    pub const fn new(
        version: ProtocolVersion,
        member: MemberId,
        decree: Decree,
        configuration: u32,
        ballot: Ballot,
    ) -> Header {
        Header { version, checksum: 0, member, decree, configuration, ballot, payload: 0 }
    }

    /// Decree and ballot together.
    #[must_use]
    pub const fn position(&self) -> Position {
        Position::new(self.decree, self.ballot)
    }

    /// Decodes the ballot of the sender's newest vote from the payload of a Prepare or status message.
    /// Returns the ballot number, and the owner's index among the members sorted by id. Returns `None` unless
    /// that vote is linked (pipelined).
    #[must_use]
    pub fn linked_ballot(&self) -> Option<(u32, usize)> {
        // The upper half is the ballot number. The lower half is the owner's index plus 1, or 0 for none.
        let number = u32::try_from(self.payload >> 32).ok()?;
        let lower_half = usize::try_from(self.payload & u64::from(u32::MAX)).ok()?;
        Some((number, lower_half.checked_sub(1)?))
    }

    /// Returns this header with a ballot encoded in its payload, for [`linked_ballot`](Self::linked_ballot)
    /// to decode. `owner` is the index of the ballot's owner among the members, or `None` if the owner is not
    /// a member.
    #[must_use]
    pub fn with_linked_ballot(self, number: u32, owner: Option<usize>) -> Header {
        Header { payload: (u64::from(number) << 32) | owner.map_or(0, |index| index as u64 + 1), ..self }
    }
}

/// A byte string that the application supplies when its replica tries to become primary. From version 2 on,
/// the replica attaches it to its Prepare and its votes [WIRE-69].
pub type PrimaryCookie = Bytes;

/// A candidate's Prepare [WIRE-90].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepare {
    /// The header holds the decree of the candidate's newest accepted vote, and the ballot for which the
    /// candidate requests promises.
    pub header: Header,
    /// The candidate's primary cookie. Version 1 does not carry it.
    pub cookie: PrimaryCookie,
}

/// A promise [WIRE-91].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrepareAccepted {
    /// Decree and ballot of the Prepare.
    pub header: Header,
    /// The newest vote that the sender has accepted, in its original version and bytes.
    pub vote: Vote,
}

/// The status of a replica [WIRE-94].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusResponse {
    /// The decree and ballot of the newest vote that the sender has accepted.
    pub header: Header,
    /// The decree and ballot of the query that this answers.
    pub query: Position,
    /// How long ago the sender received its newest vote, in milliseconds [WIRE-95].
    pub last_received_ago: i64,
    /// The log and checkpoint that others can fetch from the sender.
    pub log: LogRange,
    /// The highest ballot that the sender has promised; informational [WIRE-96].
    pub max_ballot: Ballot,
    /// The number of the sender's role, from 0 (inactive) to 4 (initializing). Informational; a reader
    /// accepts any value.
    pub state: u32,
}

/// What other replicas can fetch from a replica, as StatusResponse and Join report it [XFER-8].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRange {
    /// The first decree in the replica's oldest log file.
    pub min_decree_in_log: Decree,
    /// The decree of the replica's newest checkpoint, or 0 if it has none.
    pub checkpointed_decree: Decree,
    /// The size of the newest checkpoint file in bytes. It is 0 if there is no checkpoint, or if the size is
    /// unknown.
    pub checkpoint_size: u64,
}

/// An invitation to the sender's configuration [WIRE-97].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Join {
    /// The decree in this header is one below the first decree of the configuration (modulo 2^64).
    pub header: Header,
    /// The sender's learn port.
    pub learn_port: u16,
    /// The log and checkpoint that others can fetch from the sender.
    pub log: LogRange,
}

impl Join {
    /// Returns the random id of the invited member's process, or 0 if the sender did not know that id before
    /// the membership change. The id is sent in the checksum field [V7-29].
    #[must_use]
    pub const fn known_run(&self) -> u64 {
        self.header.checksum
    }

    /// Returns this invitation with the random id of the invited member's process
    /// ([`known_run`](Self::known_run)) set to `run`.
    #[must_use]
    pub(crate) const fn with_known_run(self, run: u64) -> Join {
        Join { header: Header { checksum: run, ..self.header }, ..self }
    }
}

/// Proposes the first member set to a replica that has no member set yet [WIRE-98].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// The header, which always has decree 0, configuration 0 and the empty ballot.
    pub header: Header,
    /// The proposed members.
    pub members: MemberSet,
}

/// A decoded message as legacy replicas see it. It serves as the envelope in which a [`Named`](super::Named)
/// message is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Id 1.
    Vote(Vote),
    /// Id 2.
    VoteAccepted(Header),
    /// Id 3.
    Prepare(Prepare),
    /// Id 4.
    PrepareAccepted(PrepareAccepted),
    /// Id 5.
    NotAccepted(Header),
    /// Id 6.
    StatusQuery(Header),
    /// Id 7.
    StatusResponse(StatusResponse),
    /// Id 8.
    FetchVotes(Header),
    /// Id 9.
    FetchCheckpoint(Header),
    /// Id 10.
    ReconfigurationDecision(Header),
    /// Id 11.
    DefunctConfiguration(Header),
    /// Id 12.
    Join(Join),
    /// Id 13.
    JoinRequest(Header),
    /// Id 14.
    Bootstrap(Bootstrap),
}

impl Message {
    /// The id of this message.
    #[must_use]
    pub const fn id(&self) -> MessageId {
        match self {
            Message::Vote(_) => MessageId::Vote,
            Message::VoteAccepted(_) => MessageId::VoteAccepted,
            Message::Prepare(_) => MessageId::Prepare,
            Message::PrepareAccepted(_) => MessageId::PrepareAccepted,
            Message::NotAccepted(_) => MessageId::NotAccepted,
            Message::StatusQuery(_) => MessageId::StatusQuery,
            Message::StatusResponse(_) => MessageId::StatusResponse,
            Message::FetchVotes(_) => MessageId::FetchVotes,
            Message::FetchCheckpoint(_) => MessageId::FetchCheckpoint,
            Message::ReconfigurationDecision(_) => MessageId::ReconfigurationDecision,
            Message::DefunctConfiguration(_) => MessageId::DefunctConfiguration,
            Message::Join(_) => MessageId::Join,
            Message::JoinRequest(_) => MessageId::JoinRequest,
            Message::Bootstrap(_) => MessageId::Bootstrap,
        }
    }

    /// The header values.
    #[must_use]
    pub fn header(&self) -> &Header {
        match self {
            Message::Vote(vote) => vote.header(),
            Message::Prepare(message) => &message.header,
            Message::PrepareAccepted(message) => &message.header,
            Message::StatusResponse(message) => &message.header,
            Message::Join(message) => &message.header,
            Message::Bootstrap(message) => &message.header,
            Message::VoteAccepted(header)
            | Message::NotAccepted(header)
            | Message::StatusQuery(header)
            | Message::FetchVotes(header)
            | Message::FetchCheckpoint(header)
            | Message::ReconfigurationDecision(header)
            | Message::DefunctConfiguration(header)
            | Message::JoinRequest(header) => header,
        }
    }
}
