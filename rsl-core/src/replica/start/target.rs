//! The application, as a restart or a replay calls it.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use crate::engine::CheckpointInfo;
use crate::format::FileName;
use crate::replica::api::{StateMachine, StateReader};
use crate::replica::apply::{change_configuration, execute_requests};
use crate::replica::shared::Shared;
use crate::storage::{CheckpointReader, RestoreTarget, SaveAnswer};
use crate::types::{Configuration, Decree};
use crate::wire::Vote;

/// The application as the restart calls it.
pub(crate) struct Target<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) machine: &'a dyn StateMachine,
    /// The directory with the checkpoints.
    pub(crate) directory: &'a Path,
}

impl RestoreTarget for Target<'_> {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        let _inside = self.shared.callbacks.unlocked();
        let Some(reader) = state else {
            self.shared.progress.set_executed(Decree::ZERO);
            return self.machine.load_state(None);
        };
        let decree = reader.header().executed;
        // Inside the callback, the current sequence number is the checkpoint's decree.
        self.shared.progress.set_executed(decree);
        let path = self.directory.join(FileName::Checkpoint(decree).to_string());
        self.machine.load_state(Some(&mut LoadedState { reader, path }))
    }

    fn configured(&mut self, configuration: &Configuration) {
        *self.shared.configuration.lock() = configuration.clone();
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        // The peers are not known yet [API-104].
        let own =
            Some(&self.shared.node).filter(|node| !node.id.is_empty() && node.id == vote.ballot().member);
        *self.shared.current_primary.lock() = own.cloned();
        let (_guard, _inside) = self.shared.callbacks.exclusive();
        execute_requests(self.shared, self.machine, vote, Vec::new())
    }

    fn reconfigured(&mut self, configuration: &Configuration) {
        let (_guard, _inside) = self.shared.callbacks.exclusive();
        change_configuration(self.shared, self.machine, configuration.clone(), None);
    }

    fn save(&mut self, into: &mut dyn Write) -> SaveAnswer {
        let (_guard, _inside) = self.shared.callbacks.shared();
        self.machine.save_state(into)
    }

    fn saved(&mut self, checkpoint: &CheckpointInfo) {
        let (_guard, _inside) = self.shared.callbacks.shared();
        let path = self.directory.join(FileName::Checkpoint(checkpoint.decree).to_string());
        self.machine.state_saved(checkpoint.decree, &path);
    }
}

/// The checkpoint that the application is loading.
#[derive(Debug)]
struct LoadedState<'a> {
    reader: &'a mut CheckpointReader,
    path: PathBuf,
}

impl Read for LoadedState<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reader.read(into)
    }
}

impl Seek for LoadedState<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.reader.seek(to)
    }
}

impl StateReader for LoadedState<'_> {
    fn size(&self) -> u64 {
        self.reader.len()
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn block_len(&self) -> Option<u64> {
        self.reader.block_len()
    }

    fn header_len(&self) -> u64 {
        self.reader.header_len()
    }
}
