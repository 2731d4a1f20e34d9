//! What a witness has in place of an application: it executes nothing, and never saves [V7-72].

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use super::{Host, Snapshot};
use crate::shared::{Cookie, Notification, ServiceState, Traits};
use crate::storage::{CheckpointReader, SaveAnswer, StoredPosition};
use crate::wire::Vote;

/// The [`Host`] of a witness. The function returns the shared state of the replica's present run.
#[derive(Debug)]
pub struct WitnessHost<F>(pub F);

impl<F: Fn() -> Arc<ServiceState>> Host for WitnessHost<F> {
    /// Reads the checkpoint through, so that a damaged one is found at the start, as at a full member.
    fn load(&self, checkpoint: Option<(&mut CheckpointReader, &Path)>) -> bool {
        let service = self.0();
        assert!(service.is_witness(), "a member without a state is known as a witness [V7-72]");
        service.attach(Traits::default());
        checkpoint.is_none_or(|(reader, path)| {
            let read = io::copy(reader, &mut io::sink());
            read.inspect_err(|error| tracing::error!(?path, %error, "the checkpoint cannot be read")).is_ok()
        })
    }

    fn execute(&self, _: &Vote, _: &mut dyn FnMut() -> Cookie) -> bool {
        false
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        Ok(None)
    }

    fn save(&self, _: &mut dyn Write) -> SaveAnswer {
        tracing::error!("a witness has no state to save, and copies its checkpoints [V7-72]");
        SaveAnswer::Failed
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        Ok(None)
    }

    fn notify(&self, _: Notification) {}
}
