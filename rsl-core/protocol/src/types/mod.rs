//! The basic values: decrees, ballots, members, versions, time. This module uses no other module of the
//! crate.

mod ballot;
mod command;
mod decree;
mod identity;
mod log_limit;
mod member_id;
mod member_map;
mod members;
mod rare;
mod text;
mod time;
mod version;

pub use ballot::{Ballot, Position};
pub use command::{CommandPosition, PositionError};
pub use decree::Decree;
pub use identity::{DirectoryId, Fork, IdentifierError, SetClaim, SetId, SetProposal};
pub use log_limit::{LogLimit, TopicLimits};
pub use member_id::{MAX_MEMBER_ID, MemberId, MemberIdError};
#[doc(hidden)]
pub use member_map::MemberMap;
pub use members::{
    Configuration, MAX_HOST_NAME, MAX_MEMBER_SET_COOKIE, MemberSet, MemberSetError, NON_VOTING, Node, WITNESS,
};
pub use rare::RareBranch;
pub use text::Escaped;
pub use time::Instant;
pub use version::ProtocolVersion;
