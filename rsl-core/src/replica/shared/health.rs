//! Health of the members as a primary sees it.

use std::time::SystemTime;

use crate::types::{Decree, MemberId};

/// What a primary knows about a member [PROTO-185] [PROTO-186]. A time is `None` if the event never happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// The id of the member that this entry describes.
    pub member: MemberId,
    /// Whether this entry describes the primary itself. The primary's entry comes last in the list.
    pub is_primary: bool,
    /// The last known state of the outgoing connection to the member.
    pub connected: bool,
    /// The number of packets to this member that have not been completely sent yet.
    pub outstanding: u32,
    /// When the member was marked as failed, which happens at the third consecutive failure. The value is not
    /// cleared when the member recovers.
    pub failed_at: Option<SystemTime>,
    /// When the last send completed or failed.
    pub last_request_sent_at: Option<SystemTime>,
    /// When the member's last answer to a vote arrived.
    pub last_request_voted_at: Option<SystemTime>,
    /// The highest decree that the member has accepted.
    pub last_request_voted_decree: Decree,
    /// Failed sends since the last one that worked.
    pub consecutive_failures: u32,
    /// Whether the address is unknown.
    pub needs_resolve: bool,
    /// The payload of the member's last answer to a vote.
    pub last_vote_payload: u64,
}
