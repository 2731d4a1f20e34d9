//! The other members: the connections to them, their settings, what older ones cannot do, and which of them
//! may be the source of a copy.

mod announced;
pub(crate) mod legacy_limits;
mod links;
mod pipelining;
mod sources;

pub(super) use self::announced::AnnouncedSettings;
pub(super) use self::legacy_limits::Founding;
pub(super) use self::links::{Links, probe};
pub(super) use self::pipelining::PipeliningSwitch;
pub(super) use self::sources::Inviters;
pub use self::sources::{Offer, Sources};
use super::right_to_vote::{IdentityState, Summaries};
use crate::types::MemberId;
use crate::wire::{Announcement, Release};

/// Whether these announced features show a release of this library that may not share a set with this one.
/// The oldest that may is 2.0.0, but 1.3.0 to 1.5.0 announce the same bits, so they go unnoticed [V7-102].
pub(crate) const fn is_too_old(features: u64) -> bool {
    features != legacy_limits::LEGACY_FEATURES && features & Announcement::REQUEST_HASHES == 0
}

/// What this replica knows about the other members.
#[derive(Clone, Copy)]
pub(crate) struct Peers<'a> {
    pub(crate) identity: &'a IdentityState,
    pub(crate) links: &'a Links,
    pub(crate) summaries: &'a Summaries,
}

impl Peers<'_> {
    /// The release that a member has announced last. `None` if this replica has never heard from the member.
    pub(crate) fn release_of(self, member: MemberId) -> Option<Release> {
        self.identity.features_of(member).map(Release::of)
    }
}
