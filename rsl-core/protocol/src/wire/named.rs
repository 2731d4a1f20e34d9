//! Gives every kind of message its own name, including the kinds that travel inside a legacy message.
//!
//! [`Message`] is the envelope: it has the fourteen ids that legacy replicas know, and our own messages
//! travel inside some of them. `Named::from` opens an envelope, and `Message::from` packs one. Only this
//! module knows how.
//!
//! # How to add a message
//!
//! 1. Add a row to `parcels` below: the next free number, a name, a body and the properties. A number is
//!    never used twice.
//! 2. If the body is a new struct, declare it in `bodies.rs`.
//! 3. Handle it where the compiler asks, and add it to `wire/tests/named.rs` and to the table in
//!    `docs/internals/PROTOCOL.md`.
//!
//! Any member may send such a message to any other member, in every protocol version and configuration. With
//! `is_answer`, it may also travel on the connection of the question. Its handler checks the sender. Legacy
//! replicas and the previous release drop its message id and keep the connection, so the sender must cope
//! with silence. They also log each drop, so send a frequent message only to members whose
//! [`Announcement`](super::Announcement) has a feature bit for it [V7-31].
//!
//! # How to add a field
//!
//! Append an `Option` to the struct in `bodies.rs`. The previous release ignores it, and it is `None` in what
//! that sends. The other messages have a fixed layout: send a parcel beside them.

use super::bodies::{
    BatchId, Forward, Heartbeat, HeartbeatResponse, MemberNote, Placement, Reminder, ServiceReport, Summary,
};
use super::numbered::{self, InquiryResponse, ReadIndexResponse};
use super::traits::{INQUIRY_RESPONSE, PARCEL, PING, PROMPT_QUERY};
use super::{
    Bootstrap, DecodeError, Header, Join, Message, MessageId, MessageTraits, Prepare, PrepareAccepted,
    StatusResponse, Vote, parcel,
};
use crate::types::{Ballot, Decree, Instant, MemberId};

/// Makes [`Named`], [`Kind`] and the conversions from the table below.
macro_rules! messages {
    (
        legacy { $($legacy:ident($value:ty),)* }
        signals { $($(#[$signal_doc:meta])* $marker:literal => $signal:ident,)* }
        parcels { $($(#[$parcel_doc:meta])* $number:literal => $parcel:ident($body:ty): $parcel_traits:expr,)* }
        others { $($(#[$other_doc:meta])* $other:ident($($part:ty),*): $other_traits:expr,)* }
    ) => {
        /// A message, named for its meaning and not for the legacy message (the envelope) that carries it.
        ///
        /// A parcel ([`Heartbeat`](Named::Heartbeat) to [`Pong`](Named::Pong)) transmits neither
        /// `header.decree` nor `header.ballot.member`. So the receiver compares ballots by `ballot.id` alone.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Named {
            $(#[doc = concat!("See [`MessageId::", stringify!($legacy), "`].")] $legacy($value),)*
            $($(#[$signal_doc])* $signal(Header),)*
            $($(#[$parcel_doc])* $parcel(Header, $body),)*
            $($(#[$other_doc])* $other($($part),*),)*
        }

        /// The kind of a message, without its contents. A kind prints as its name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Kind {
            $(#[doc = concat!("See [`MessageId::", stringify!($legacy), "`].")] $legacy,)*
            $($(#[$signal_doc])* $signal,)*
            $($(#[$parcel_doc])* $parcel,)*
            $($(#[$other_doc])* $other,)*
        }

        impl Kind {
            /// Every kind.
            pub const ALL: &[Kind] = &[$(Kind::$legacy,)* $(Kind::$signal,)* $(Kind::$parcel,)* $(Kind::$other,)*];

            /// The properties of messages of this kind.
            #[must_use]
            #[inline]
            pub const fn traits(self) -> MessageTraits {
                match self {
                    $(Kind::$legacy => MessageId::$legacy.traits(),)*
                    $(Kind::$signal => PROMPT_QUERY,)*
                    $(Kind::$parcel => $parcel_traits,)*
                    $(Kind::$other => $other_traits,)*
                }
            }
        }

        impl Message {
            /// The kind of message that this legacy message carries. The body is not read, so a malformed
            /// message may later be decoded as [`Named::Unknown`] instead.
            #[must_use]
            #[inline]
            pub fn kind(&self) -> Kind {
                let inner = match self {
                    Message::VoteAccepted(header) if header.ballot == Ballot::EMPTY => Some(Kind::VoteLearned),
                    Message::StatusQuery(query) => match &query.checksum.to_le_bytes() {
                        $($marker => Some(Kind::$signal),)*
                        _ => numbered::kinds(query.position()).map(|(query, _)| query),
                    },
                    Message::StatusResponse(status) => numbered::kinds(status.query).map(|(_, response)| response),
                    Message::Prepare(carrier) if parcel::is_carrier(carrier) => Some(match parcel::kind_number(carrier) {
                        $(Some($number) => Kind::$parcel,)*
                        _ => Kind::Unknown,
                    }),
                    _ => None,
                };
                inner.unwrap_or(match self {
                    $(Message::$legacy(_) => Kind::$legacy,)*
                })
            }
        }

        impl Named {
            /// Which message this is.
            #[must_use]
            #[inline]
            pub const fn kind(&self) -> Kind {
                match self {
                    $(Named::$legacy(..) => Kind::$legacy,)*
                    $(Named::$signal(..) => Kind::$signal,)*
                    $(Named::$parcel(..) => Kind::$parcel,)*
                    $(Named::$other(..) => Kind::$other,)*
                }
            }

            /// The header values.
            #[must_use]
            #[inline]
            pub fn header(&self) -> &Header {
                match self {
                    Named::Vote(vote) => vote.header(),
                    Named::ReadIndexResponse(ReadIndexResponse { status, .. })
                    | Named::InquiryResponse(InquiryResponse { status, .. })
                    | Named::StatusResponse(status) => &status.header,
                    $(Named::$signal(header) |)*
                    $(Named::$parcel(header, _) |)*
                    Named::VoteAccepted(header)
                    | Named::VoteLearned(header)
                    | Named::Prepare(Prepare { header, .. })
                    | Named::PrepareAccepted(PrepareAccepted { header, .. })
                    | Named::NotAccepted(header)
                    | Named::StatusQuery(header)
                    | Named::ReadIndexQuery(header, _)
                    | Named::Inquiry(header, _)
                    | Named::FetchVotes(header)
                    | Named::FetchCheckpoint(header)
                    | Named::ReconfigurationDecision(header)
                    | Named::DefunctConfiguration(header)
                    | Named::Join(Join { header, .. })
                    | Named::JoinRequest(header)
                    | Named::Bootstrap(Bootstrap { header, .. })
                    | Named::Unknown(Prepare { header, .. }) => header,
                }
            }

            pub(super) fn from_parcel(carrier: &Prepare) -> Result<Named, DecodeError> {
                let (header, number, mut body) = parcel::open(carrier)?;
                match number {
                    $($number => Ok(Named::$parcel(header, parcel::Field::read(&mut body)?)),)*
                    other => Err(DecodeError::UnknownId(other.into())),
                }
            }
        }

        impl From<Message> for Named {
            #[inline]
            fn from(message: Message) -> Named {
                let kind = message.kind();
                match message {
                    Message::VoteAccepted(header) if kind == Kind::VoteLearned => Named::VoteLearned(header),
                    $(Message::StatusQuery(header) if kind == Kind::$signal => {
                        Named::$signal(Header { checksum: 0, ..header })
                    })*
                    Message::StatusQuery(query) if kind != Kind::StatusQuery => numbered::open_query(query),
                    Message::StatusResponse(status) if kind != Kind::StatusResponse => numbered::open_response(status),
                    Message::Prepare(carrier) if kind != Kind::Prepare => {
                        Named::from_parcel(&carrier).unwrap_or(Named::Unknown(carrier))
                    }
                    $(Message::$legacy(value) => Named::$legacy(value),)*
                }
            }
        }

        impl From<Named> for Message {
            #[inline]
            fn from(named: Named) -> Message {
                match named {
                    $(Named::$legacy(value) => Message::$legacy(value),)*
                    $(Named::$signal(header) => {
                        Message::StatusQuery(Header { checksum: u64::from_le_bytes(*$marker), ..header })
                    })*
                    $(Named::$parcel(header, body) => parcel::pack(&header, $number, &body),)*
                    // Clear the ballot, so that the reply never counts towards a majority, even if the
                    // primary does not support non-voting members.
                    Named::VoteLearned(header) => Message::VoteAccepted(Header { ballot: Ballot::EMPTY, ..header }),
                    Named::ReadIndexQuery(header, number) => numbered::Numbered::Read(number).pack(header),
                    Named::Inquiry(header, number) => numbered::Numbered::Inquiry(number).pack(header),
                    Named::ReadIndexResponse(response) => response.pack(),
                    Named::InquiryResponse(response) => response.pack(),
                    Named::Unknown(carrier) => Message::Prepare(carrier),
                }
            }
        }
    };
}

messages! {
    legacy {
        Vote(Vote),
        VoteAccepted(Header),
        Prepare(Prepare),
        PrepareAccepted(PrepareAccepted),
        NotAccepted(Header),
        StatusQuery(Header),
        StatusResponse(StatusResponse),
        FetchVotes(Header),
        FetchCheckpoint(Header),
        ReconfigurationDecision(Header),
        DefunctConfiguration(Header),
        Join(Join),
        JoinRequest(Header),
        Bootstrap(Bootstrap),
    }
    // A signal is a status query that carries the sender's promised ballot, and a marker in its checksum
    // field. No replica verifies the checksum of a status query, so a legacy replica answers a signal like
    // any other query [WIRE-81] [V7-30].
    signals {
        /// The primary or candidate asks the other members to postpone elections while a long message is in
        /// transit.
        b"RSLbusy " => Busy,
        /// The primary asks the receiver to start an election (Raft's TimeoutNow).
        b"RSLtake " => TakeOver,
        /// The sender asks for leadership, because an operator has chosen the sender as the next primary.
        b"RSLnamed" => TransferRequest,
        /// The sender asks for leadership, because its settings prefer it as primary.
        b"RSLprefd" => PreferredTransferRequest,
        /// The sender asks its primary for heartbeats.
        b"RSLsubs " => Subscribe,
    }
    // Parcels are messages with a body that only this library knows. `parcel.rs` encodes them.
    parcels {
        /// Tells a secondary that the primary is alive. Unlike an empty vote, a heartbeat needs no disk
        /// write.
        1 => Heartbeat(Heartbeat): PARCEL,
        /// A secondary follows the primary, and may grant it a lease.
        2 => HeartbeatResponse(HeartbeatResponse): PARCEL,
        /// The primary's votes up to this decree are chosen.
        3 => Chosen(Decree): PARCEL,
        /// A secondary forwards requests to the primary.
        4 => Forward(Forward): PARCEL,
        /// The primary has put forwarded requests into a vote.
        5 => ForwardPlaced(Placement): PARCEL,
        /// The primary has already received this batch of forwarded requests, and all earlier batches.
        6 => ForwardRepeated(BatchId): PARCEL,
        /// The primary has no room for this batch of forwarded requests, and will never propose it.
        7 => ForwardRefused(BatchId): PARCEL,
        /// Confirms that a long message between the two members is still arriving. The sender of the long
        /// message cannot see that itself once the bytes are in network buffers.
        8 => Receipt(()): PARCEL,
        /// A periodic update of the sender's configuration and history hashes, which also says how far the
        /// sender's log reaches.
        9 => Summary(Summary): PARCEL,
        /// Tells the receiver what the sender remembers of the receiver's directory. It is sent if the sender
        /// refuses to work with the receiver, or if that directory is new or may have lost data.
        10 => Reminder(Reminder): MessageTraits { is_answer: true, ..PARCEL },
        /// The primary is stepping down, and reports which forwarded batches it has not proposed. The list
        /// holds one batch id for each process lifetime of the receiver. No later batch from the same process
        /// has been proposed.
        11 => ForwardsEnded(Vec<BatchId>): PARCEL,
        /// The version, the clock and the checksums of the sender's application.
        12 => ServiceReport(ServiceReport): PARCEL,
        /// A `ServiceReport` in answer to a report that asks for one.
        13 => ServiceAnswer(ServiceReport): MessageTraits { is_answer: true, ..PARCEL },
        /// Reports the sender's progress in a change of the members that an operator has requested.
        14 => MemberNote(MemberNote): PARCEL,
        /// The primary is about to give up its leadership, and the named member should start the first
        /// election.
        15 => Successor(MemberId): PARCEL,
        /// Measures the round trip to a possible source of a copy. The sender may not be a member yet.
        16 => Ping(Instant): PING,
        /// The answer to a `Ping`, which repeats the time in it.
        17 => Pong(Instant): PING,
    }
    others {
        /// A non-voting member, or a member that lacks the application's state, has logged a vote. The
        /// message does not count towards a majority, and its ballot is not transmitted.
        VoteLearned(Header): MessageId::VoteAccepted.traits(),
        /// Asks which decree a consistent read must wait for. The response repeats the query's number.
        ReadIndexQuery(Header, u64): PROMPT_QUERY,
        /// The answer to a `ReadIndexQuery`. It reports the sender's newest durable vote, for a consistent
        /// read.
        ReadIndexResponse(ReadIndexResponse): MessageId::StatusResponse.traits(),
        /// Asks a member for its newest vote and promise, and whether it may have lost data. The response
        /// repeats the query's number.
        Inquiry(Header, u64): PROMPT_QUERY,
        /// The answer to an `Inquiry`. It reports the sender's newest vote and promise, and whether the
        /// sender may have lost data.
        InquiryResponse(InquiryResponse): INQUIRY_RESPONSE,
        /// A message of this library that is malformed or comes from a later release. It is left in the
        /// Prepare that carried it, and the receiver drops it.
        Unknown(Prepare): PARCEL,
    }
}

impl Named {
    /// The properties of messages of this kind.
    #[must_use]
    #[inline]
    pub(crate) const fn traits(&self) -> MessageTraits {
        self.kind().traits()
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, f)
    }
}
