//! The application's calls that wait for one vote.

use crate::engine::effect::{AbortReason, Apply, ChangeToken, RequestToken};
use crate::engine::emitter::Emitter;

/// The tokens of the application's calls that are waiting for one vote to be committed.
#[derive(Debug, Default)]
pub(in crate::engine) struct Proposal {
    /// One token per request; empty if the vote has no request of this replica.
    pub(in crate::engine) tokens: Vec<RequestToken>,
    /// The token of the configuration change, if the vote contains one that was requested here.
    pub(in crate::engine) change: Option<ChangeToken>,
}

pub(in crate::engine) fn abort_calls(out: &mut Emitter, proposal: Proposal, reason: AbortReason) {
    for token in proposal.tokens.into_iter().filter(|token| *token != RequestToken::OTHER) {
        out.apply(Apply::Abort { token, reason });
    }
    if let Some(token) = proposal.change {
        out.apply(Apply::AbortChange { token, reason });
    }
}
