//! The helpers that only release 1.5.0 has. `helpers.rs` has their successors.

use rsl_core::replicated::{Application, Replicated, WriteError};

use crate::{RETENTION, TIMEOUT};

pub(crate) const HAS_DIGEST_SETTING: bool = true;

macro_rules! state_helper {
    ($state:ty) => {
        rsl_core::json_state!($state);
    };
}

pub(crate) async fn write_keyed<A: Application>(
    member: &Replicated<A>,
    key: &str,
    _request: &str,
    command: &A::Command,
) -> Result<A::Answer, WriteError> {
    member.write_with_key(key, RETENTION, command, TIMEOUT).await
}
