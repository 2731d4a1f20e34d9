//! An application that keeps its state on disk.

use std::error::Error;
use std::io::{self, Read};
use std::ops::Deref;
use std::time::SystemTime;

use super::{Batch, Codec, Notes, Replicable, Snapshot, StateDigest};
use crate::node::replicated::Store;

/// The result of an operation on the application's store. An error of any type can be returned. It stops only
/// this member, and no data is lost.
pub type StoreResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// An application that keeps its state in a database or in its own files. Start it with
/// [`Replicated::start_on_disk`](super::Replicated::start_on_disk). As with an
/// [`Application`](super::Application), the state and the batch alone decide each result.
///
/// Besides its own data, the application stores a small table of [`Notes`], which record how far it has
/// applied the log. After a restart, the member reads the notes and applies only the later commands. The log
/// is deleted up to the point that is durable in the store. The whole state is copied only for a member that
/// needs a copy, and for a backup.
pub trait DiskApplication: Send + Sync + 'static {
    /// The type of the commands that change the state.
    type Command: Codec;
    /// The type of the result that a write returns.
    type Answer: Codec;

    /// Applies a batch with [`Batch::run`], and stores the [`Notes`] that `run` returns in the same
    /// transaction. The transaction need not be durable yet, but a crash must keep or lose it as a whole. If
    /// it is lost, all later transactions must be lost too. Report an invalid command in its answer, and do
    /// not return an error for it.
    ///
    /// # Errors
    /// When the store fails.
    fn apply(&mut self, batch: Batch<'_, Self::Command, Self::Answer>) -> StoreResult<()>;

    /// Stores `notes`, which may be empty, and makes all changes durable. It is called about once a second
    /// while there are writes.
    ///
    /// # Errors
    /// When the store fails.
    fn sync(&mut self, notes: Notes) -> StoreResult<()>;

    /// Reads one entry of the [`Notes`], the table that the application stores for the library. Returns the
    /// value that was last stored under `key`.
    ///
    /// # Errors
    /// When the store fails.
    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>>;

    /// Returns a snapshot of the current state, such as a read transaction. Another thread saves the snapshot
    /// while further batches are applied. Leave out the [`Notes`], which the library sends separately.
    ///
    /// # Errors
    /// After an error, the copy or the backup fails, and this member continues.
    fn snapshot(&self) -> StoreResult<Snapshot>;

    /// Replaces the state with the data that a snapshot has written, and leaves the [`Notes`] unchanged. It
    /// may use several transactions, because `load` is called again after a crash.
    ///
    /// # Errors
    /// When the store fails.
    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()>;

    /// The time at which the application wants its next batch, even an empty one, for instance to end a
    /// lease. The library calls this after each batch.
    ///
    /// # Errors
    /// When the store fails.
    fn alarm(&self) -> StoreResult<Option<SystemTime>> {
        Ok(None)
    }

    /// An application that implements [`StateDigest`] returns `Some(self)`.
    fn state_digest(&self) -> Option<&dyn StateDigest> {
        None
    }

    /// See [`Application::service_version`](super::Application::service_version). [`Batch::version`] returns
    /// the version of the set.
    fn service_version(&self) -> u32 {
        0
    }

    /// See [the method of `Application`](super::Application::digest_changed_in_service_version).
    fn digest_changed_in_service_version(&self) -> u32 {
        0
    }

    /// See [`Application::required_version`](super::Application::required_version).
    fn required_version(command: &Self::Command) -> u32
    where
        Self: Sized,
    {
        let _ = command;
        0
    }
}

/// Wraps a [`DiskApplication`] for use in a [`Replicated`](super::Replicated). Reads access the application
/// through `Deref`.
#[derive(Debug)]
pub struct OnDisk<D>(pub(crate) D);

impl<D> Deref for OnDisk<D> {
    type Target = D;

    fn deref(&self) -> &D {
        &self.0
    }
}

impl<D: DiskApplication> Replicable for OnDisk<D> {
    type Command = D::Command;
    type Answer = D::Answer;

    fn keeps_time(&mut self) -> bool {
        true
    }

    fn own_version(&self) -> u32 {
        self.0.service_version()
    }

    fn own_digest_changed_in(&self) -> u32 {
        self.0.digest_changed_in_service_version()
    }

    fn version_for(command: &D::Command) -> u32 {
        D::required_version(command)
    }

    fn as_digest(&self) -> Option<&dyn StateDigest> {
        self.0.state_digest()
    }

    fn run_batch(&mut self, batch: Batch<'_, D::Command, D::Answer>) -> io::Result<()> {
        self.0.apply(batch).map_err(io::Error::other)
    }

    fn next_alarm(&mut self) -> io::Result<Option<SystemTime>> {
        self.0.alarm().map_err(io::Error::other)
    }

    fn take_snapshot(&self) -> io::Result<Option<Snapshot>> {
        self.0.snapshot().map(Some).map_err(io::Error::other)
    }

    fn write_state(&self, into: &mut dyn io::Write) -> io::Result<()> {
        self.0.snapshot().map_err(io::Error::other)?(into)
    }

    fn read_state(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.0.load(from).map_err(io::Error::other)
    }

    fn as_store(&mut self) -> Option<&mut dyn Store> {
        Some(self)
    }
}

impl<D: DiskApplication> Store for OnDisk<D> {
    fn sync(&mut self, notes: Notes) -> io::Result<()> {
        self.0.sync(notes).map_err(io::Error::other)
    }

    fn note(&self, key: u32) -> io::Result<Option<Vec<u8>>> {
        self.0.note(key).map_err(io::Error::other)
    }
}
