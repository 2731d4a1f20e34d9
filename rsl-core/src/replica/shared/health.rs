//! Health of the members as a primary sees it.

use std::time::SystemTime;

use crate::types::{Decree, MemberId};

/// What a primary knows about a member [PROTO-185] [PROTO-186]. A time is `None` if the event never happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// The member.
    pub member: MemberId,
    /// Whether this entry describes the primary itself. The primary's entry comes last in the list.
    pub is_primary: bool,
    /// The last known state of the outgoing connection to the member.
    pub connected: bool,
    /// The number of packets for the member whose sending has not finished.
    pub outstanding: u32,
    /// When the third consecutive failure marked the member failed. The value stays after recovery.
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
