//! The application's state outside of a restart: what a checkpoint gets of it, and a whole copy for somebody else.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use super::state_machine::{StateMachine, StateReader};
use crate::replica::shared::Shared;
use crate::storage::{CheckpointReader, SaveAnswer};
use crate::types::{Configuration, Decree};

/// Writes what the checkpoint of the last executed decree holds: the state, or a pointer to a state on disk.
pub(crate) fn save_state(shared: &Shared, machine: &dyn StateMachine, into: &mut dyn Write) -> SaveAnswer {
    if !shared.stored.is_on() {
        return machine.save_state(into);
    }
    let stored = machine.stored_position().and_then(|said| shared.stored.check(said));
    let stored = stored.inspect_err(|error| shared.fail(format!("its state is not durable: {error}")));
    match stored.and_then(|stored| stored.write_pointer(shared.progress.executed(), into)) {
        Ok(()) => SaveAnswer::Saved,
        Err(_) => SaveAnswer::Failed,
    }
}

/// Writes a whole state.
pub(crate) type WriteState<'a> = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + 'a>;

/// A state on disk between two decrees. Without a snapshot of the application, execution waits until this is dropped.
pub(crate) struct WholeState<'a> {
    pub(crate) decree: Decree,
    pub(crate) configuration: Configuration,
    pub(crate) write: WriteState<'a>,
}

impl<'a> WholeState<'a> {
    /// The state after decree `at_least` or a later one.
    pub(crate) fn of(
        shared: &'a Shared,
        machine: &'a dyn StateMachine,
        at_least: Decree,
    ) -> io::Result<WholeState<'a>> {
        let refused = |why: &str| io::Error::other(why.to_owned());
        let turn =
            shared.stored.sending.try_lock().ok_or_else(|| refused("it sends its state to somebody else"))?;
        let lock = shared.callbacks.shared();
        let (decree, configuration) = (shared.progress.executed(), shared.configuration.lock().clone());
        if !shared.stored.is_on() {
            return Err(refused("its state is not on disk"));
        } else if !shared.is_running() || shared.failure().is_some() || shared.stored.is_torn() {
            return Err(refused("it does not run"));
        } else if decree < at_least.max(shared.stored.skips_through()).max(Decree(1)) {
            return Err(refused("it has not come so far"));
        }
        let write: WriteState<'a> = match machine.snapshot()? {
            Some(snapshot) => Box::new(move |into| {
                let _turn = turn;
                snapshot(into)
            }),
            None => Box::new(move |into| {
                let _held = (turn, lock);
                let is_saved = machine.save_state(into) == SaveAnswer::Saved;
                if is_saved { Ok(()) } else { Err(refused("the application has not saved its state")) }
            }),
        };
        Ok(WholeState { decree, configuration, write })
    }
}

/// The checkpoint that the application is loading.
#[derive(Debug)]
pub(crate) struct LoadedState<'a> {
    pub(crate) reader: &'a mut CheckpointReader,
    pub(crate) path: &'a Path,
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
        self.path
    }

    fn block_len(&self) -> Option<u64> {
        self.reader.block_len()
    }

    fn header_len(&self) -> u64 {
        self.reader.header_len()
    }

    fn decree(&self) -> Decree {
        self.reader.header().executed
    }
}
