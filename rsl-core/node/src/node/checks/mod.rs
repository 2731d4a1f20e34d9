//! Who this replica is, and whether another one counts as the member that it names (ADR 0023).

pub(super) mod differences;
mod generations;
mod identity;
mod receive;
mod summaries;

pub(super) use self::identity::IdentityState;
pub(super) use self::receive::Refusals;
pub(super) use self::summaries::{MAX_CHECKSUMS, REPEAT_INTERVAL, Summaries};
