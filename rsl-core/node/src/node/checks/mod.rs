//! The identity of this replica, and the check that a sender is the member that it claims to be (ADR 0023).

pub(super) mod differences;
mod generations;
mod identity;
mod receive;
mod summaries;

pub(super) use self::identity::IdentityState;
pub(super) use self::receive::Refusals;
pub(super) use self::summaries::{MAX_CHECKSUMS, REPEAT_INTERVAL, Summaries};
