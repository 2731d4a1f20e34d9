//! The other members: the connections to them, what their releases can do, and which of them may be the
//! source of a copy.

mod links;
mod pipelining;
pub(crate) mod releases;
mod sources;

pub(super) use self::links::{Links, probe};
pub(super) use self::pipelining::PipeliningSwitch;
pub(super) use self::releases::Founding;
pub(super) use self::sources::Inviters;
pub use self::sources::{Offer, Sources};
use super::right_to_vote::{IdentityState, Summaries};
use crate::types::MemberId;

/// What this replica knows about the other members.
#[derive(Clone, Copy)]
pub(crate) struct Peers<'a> {
    pub(crate) identity: &'a IdentityState,
    pub(crate) links: &'a Links,
    pub(crate) summaries: &'a Summaries,
}

impl Peers<'_> {
    /// Whether a member has this feature. `None` if this replica has never heard from the member.
    pub(crate) fn has_feature(self, member: MemberId, feature: u64) -> Option<bool> {
        Some(self.identity.features_of(member)? & feature != 0)
    }
}
