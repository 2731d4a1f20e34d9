//! What the `Core` needs from an application, and from the code that runs the `Core`. Every error comes from
//! the application or its store.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rsl_core_protocol::types::{Decree, Instant, SetId};

use super::{Alarm, Batch, Done, Notes, Traits};
use crate::service_data::{Fingerprint, Time};
use crate::shared::ServiceState;

/// Writes the state as it was when the application created this snapshot.
pub type Snapshot = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// The interface to an application that takes its commands as bytes. Its state may be in memory or on disk.
pub trait ByteApplication {
    /// What a command returns.
    type Answer: Answer;

    /// Returns the application's properties. The `Core` calls this only once.
    fn traits(&mut self) -> Traits;
    /// Tells a freshly loaded state the version of the set. Each [`Batch`] carries the version too.
    fn loaded(&mut self, version: u32);
    /// Computes a digest of the state, if the application's `Traits` declare that it has one.
    fn digest(&self) -> io::Result<u64>;
    /// Applies a batch with [`Batch::run`]. A state on disk stores the returned `Notes` in the same
    /// transaction.
    fn apply(&mut self, batch: Batch<'_, Self::Answer>) -> io::Result<()>;
    /// The latest time at which the application wants its next batch.
    fn alarm(&mut self) -> io::Result<Option<Time>>;
    /// A snapshot that can be saved while further batches are applied, or `None` if the application offers
    /// none.
    fn snapshot(&self) -> io::Result<Option<Snapshot>>;
    /// The snapshot, and the digest of the state if taking the snapshot has computed it anyway.
    fn snapshot_with_digest(&self) -> io::Result<Option<(Snapshot, Option<u64>)>> {
        Ok(self.snapshot()?.map(|snapshot| (snapshot, None)))
    }
    /// Writes the present state.
    fn save(&self, into: &mut dyn Write) -> io::Result<()>;
    /// Like [`save`](Self::save). Also returns the digest of the state if saving has computed it anyway.
    fn save_with_digest(&self, into: &mut dyn Write) -> io::Result<Option<u64>> {
        self.save(into).map(|()| None)
    }
    /// Replaces the state with a saved one. A state on disk may use several transactions for this, but they
    /// must not change the library's metadata entries.
    fn load(&mut self, from: &mut dyn Read) -> io::Result<()>;
    /// The application's store, or `None` for a state in memory.
    fn as_store(&mut self) -> Option<&mut dyn Store>;
    /// Drops a state object that the running member no longer needs.
    fn discard(self)
    where
        Self: Sized,
    {
    }
    /// A hash of a command that stays the same when a client repeats the command.
    #[must_use]
    fn fingerprint(command: &[u8]) -> Fingerprint {
        Fingerprint::of(command)
    }
}

/// Access to the library's own metadata entries in the application's store.
pub trait Store {
    /// Stores these metadata entries, if there are any, and makes the whole store durable.
    fn sync(&mut self, notes: Notes) -> io::Result<()>;
    /// Reads the metadata entry (note) that the library last stored under this key.
    fn note(&self, key: u32) -> io::Result<Option<Vec<u8>>>;
}

/// The result of a command. The caller gets the original value. The encoded form is compared between members,
/// and is decoded only to answer a repeated request.
pub trait Answer: Sized {
    /// Appends the encoded answer.
    fn encode(&self, into: &mut Vec<u8>) -> io::Result<()>;
    /// Decodes an answer from these bytes.
    fn decode(bytes: &[u8]) -> io::Result<Self>;
}

impl Answer for Vec<u8> {
    fn encode(&self, into: &mut Vec<u8>) -> io::Result<()> {
        into.write_all(self)
    }

    fn decode(bytes: &[u8]) -> io::Result<Vec<u8>> {
        Ok(bytes.to_vec())
    }
}

/// The interface of a `Core` to the member that runs it. The application's state may be locked during these
/// calls.
pub trait CoreHost {
    /// A monotonic clock. The core reads it after a sync, so that a slow sync does not make the next sync due
    /// at once.
    fn now(&self) -> Instant;
    /// A number that no client can guess. It seeds the hash of the table of idempotency keys.
    fn seed(&self) -> u64;
    /// The identity of the set, if it has one.
    fn set_identity(&self) -> Option<SetId>;
    /// Reports when the application wants its next batch. Called after each batch and each load, if the
    /// application uses the time of the set.
    fn set_alarm(&self, alarm: Alarm);
    /// The state that the `Core` shares with the running node.
    fn service(&self) -> Arc<ServiceState>;
}

/// The callers that wait for the requests of one decree.
pub trait Callers<Answer> {
    /// Whether the next request was submitted at this member [V7-68].
    fn is_next_own(&self) -> bool {
        false
    }
    /// Stores the outcome of the next request. The request's submitter must not receive the outcome before
    /// [`release`](Self::release) is called.
    fn hold(&mut self, done: Done<Answer>);
    /// Delivers the outcomes that `hold` has collected to their callers.
    fn release(&mut self);
    /// Reports that reads and streams can see the decree. A sync of the store may follow.
    fn applied(&mut self, decree: Decree);
}
