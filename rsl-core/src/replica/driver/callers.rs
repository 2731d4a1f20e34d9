//! The callers on other threads that wait for an answer from the engine.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use bytes::Bytes;

use crate::engine::{BootstrapResult, BootstrapToken, ConnectionId};
use crate::replica::shared::{Ending, Refused};

#[derive(Debug, Default)]
pub(super) struct Callers {
    /// The status queries from the learn port that this iteration of the loop must answer.
    pub(super) learn_queries: BTreeMap<ConnectionId, Sender<Bytes>>,
    /// The callers that are changing the members, and wait for the messages that allow the new members to
    /// vote.
    pub(super) introductions: Vec<Sender<Vec<(crate::types::MemberId, crate::wire::Message)>>>,
    bootstraps: BTreeMap<u64, Sender<Result<(), Refused>>>,
    last_bootstrap: u64,
    /// The caller that unloads the replica.
    pub(super) unloader: Option<Sender<Ending>>,
}

impl Callers {
    pub(super) fn begin_bootstrap(&mut self, done: Sender<Result<(), Refused>>) -> BootstrapToken {
        self.last_bootstrap += 1;
        self.bootstraps.insert(self.last_bootstrap, done);
        BootstrapToken(self.last_bootstrap)
    }

    pub(super) fn end_bootstrap(&mut self, token: &BootstrapToken, result: BootstrapResult) {
        if let Some(done) = self.bootstraps.remove(&token.0) {
            // A failed send is ignored, because the caller may have stopped waiting.
            let _ = done.send(match result {
                BootstrapResult::Success => Ok(()),
                BootstrapResult::InvalidParameter => Err(Refused::InvalidParameter),
                BootstrapResult::AlreadyBootstrapped => Err(Refused::AlreadyBootstrapped),
                BootstrapResult::Failed => Err(Refused::BootstrapFailed),
            });
        }
    }
}
