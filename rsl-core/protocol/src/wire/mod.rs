//! Encodes and decodes messages. This module opens no socket.
//!
//! | file | job |
//! |---|---|
//! | `named.rs` | every message under its own name; how to add a message or a field |
//! | `message.rs` | the fourteen legacy messages, which are also the envelopes of ours |
//! | `traits.rs` | what holds for each kind of message |
//! | `vote.rs` | the Vote message, which keeps its encoded bytes |
//! | `header.rs` | the header of every message |
//! | `id_fields.rs` | the stored form of the member ids in a message, for tools |
//! | `announcement.rs` | the trailer in which a replica describes itself |
//! | `statement.rs` | the part of that trailer by which members check each other |
//! | `release.rs` | the number of the sender's release, in that trailer |
//! | `lane_trailer.rs` | the trailer in which a learner offers a lane |
//! | `numbered.rs` | status queries with a number, and what their answers add |
//! | `parcel.rs`, `bodies.rs` | messages with a body of our own: their bytes, and their fields |
//! | `wish.rs` | the member list that an operator has requested, and what delays it |
//! | `checked.rs` | how far a member's state has been checked |
//! | [`admin`] | the requests of operators' tools |
//! | `encode.rs` | `Message::decode`, `Message::encode`, the message checksum |
//! | [`codec`] | integers, ids, ballots, cookies, member sets; also used by files |
//! | `checksum.rs` | the 64-bit checksum, incremental and combined |
//! | [`packet`] | packet framing |
//! | [`learn`] | the length of messages on the learn port |
//! | `error.rs` | why decoding or encoding failed |
//!
//! A message starts with version (u16), length (u32), checksum (u64), magic (u32), id (u16), sender, decree,
//! configuration number (version 3 on), ballot, payload (version 6); the body follows. All
//! little-endian [WIRE-58].

pub mod admin;
mod announcement;
mod bodies;
mod checked;
mod checksum;
pub mod codec;
mod encode;
mod error;
mod header;
mod id_fields;
mod lane_trailer;
pub mod learn;
mod message;
mod named;
mod numbered;
pub mod packet;
mod parcel;
mod release;
mod statement;
mod traits;
mod vote;
mod wish;

pub use announcement::{Announcement, LaneAddress, VotingStatus};
pub(crate) use announcement::{put_claim, read_claim};
pub use bodies::{
    BatchId, BatchTiming, Echo, Forward, Heartbeat, HeartbeatResponse, MemberNote, Placement, Reminder,
    ServiceReport, StateReport, Summary, WishOffer,
};
pub use checked::Checked;
pub use checksum::{Checksum, checksum, combine};
pub use codec::{CookieLimit, encode_member_set, member_set_size};
pub use encode::message_checksum;
pub use error::{DecodeError, EncodeError};
pub use header::{CHECKSUM_FROM, MAGIC, PREFIX_SIZE, RawHeader};
pub use id_fields::string_id_fields;
pub use lane_trailer::{
    LANE_TRAILER, lane_trailer, may_be_lane_trailer, offer_lane, offered_lane, read_lane_trailer,
};
pub use message::{
    Bootstrap, Header, Join, LogRange, Message, MessageId, Prepare, PrepareAccepted, PrimaryCookie,
    StatusResponse,
};
pub use named::{Kind, Named};
pub use numbered::{Doubt, InquiryResponse, ReadIndexResponse};
pub use packet::{PACKET_HEADER_SIZE, PacketDecoder, encode_packet, packet_header, packet_limit};
pub use release::Release;
pub use statement::{HistorySample, ListHash, Reach, Refusal, Statement, Supplement};
pub use traits::MessageTraits;
pub use vote::{Link, Vote, VoteContent};
pub use wish::Obstacle;

#[cfg(test)]
pub(crate) mod tests;
