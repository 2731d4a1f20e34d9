//! The helpers of this library. For release 1.5.0, the check puts `helpers_1_5.rs` in this file's place.

use rsl_core::replicated::{Application, Replicated, WriteError};

use crate::{RETENTION, TIMEOUT};

/// Whether a setting says that the digest has changed. Otherwise the build declares that.
pub(crate) const HAS_DIGEST_SETTING: bool = false;

macro_rules! state_helper {
    ($state:ty) => {
        rsl_core::serde_state!($state);
    };
}

pub(crate) async fn write_keyed<A: Application>(
    member: &Replicated<A>,
    key: &str,
    request: &str,
    command: &A::Command,
) -> Result<A::Answer, WriteError> {
    member.write_idempotent(key, request, RETENTION, command, TIMEOUT).await
}
