//! What the core needs of an application, and of the code that runs it. Every error is one of the application or its store.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rsl_core_protocol::types::{Decree, Instant, SetId};

use super::{Alarm, Batch, Done, Notes, Time, Traits};
use crate::ServiceState;

/// Writes the state as it was when the application handed this out.
pub type Snapshot = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// A state in memory or on disk, whose commands are bytes.
pub trait Application {
    /// What a command returns.
    type Answer: Answer;

    /// What it says about itself. It is asked once.
    fn traits(&mut self) -> Traits;
    /// Tells a loaded state the version of the set. A [`Batch`] has it too.
    fn loaded(&mut self, version: u32);
    /// A digest of the state, if its traits offer one.
    fn digest(&self) -> io::Result<u64>;
    /// Applies a batch with [`Batch::run`]. A state on disk stores the notes from that in the same transaction.
    fn apply(&mut self, batch: Batch<'_, Self::Answer>) -> io::Result<()>;
    /// When it wants its next batch at the latest.
    fn alarm(&mut self) -> io::Result<Option<Time>>;
    /// The present state, if it can be written while batches are applied.
    fn snapshot(&self) -> io::Result<Option<Snapshot>>;
    /// Writes the present state.
    fn save(&self, into: &mut dyn Write) -> io::Result<()>;
    /// Replaces the state by a saved one. On disk this may take several transactions, which leave the notes alone.
    fn load(&mut self, from: &mut dyn Read) -> io::Result<()>;
    /// `None` for a state in memory.
    fn as_store(&mut self) -> Option<&mut dyn Store>;
    /// A hash that the repeat of a command has too.
    #[must_use]
    fn fingerprint(command: &[u8]) -> u64 {
        super::fingerprint::fingerprint(command)
    }
}

/// The notes of a state on disk.
pub trait Store {
    /// Stores these notes, of which there may be none, and makes everything durable.
    fn sync(&mut self, notes: Notes) -> io::Result<()>;
    /// The note that was stored last under this key.
    fn note(&self, key: u32) -> io::Result<Option<Vec<u8>>>;
}

/// An answer reaches its caller as it is. It is encoded for the comparison with the other members, and only a repeat decodes it.
pub trait Answer: Sized {
    /// Appends its bytes.
    fn encode(&self, into: &mut Vec<u8>) -> io::Result<()>;
    /// The answer that has these bytes.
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

/// The member that runs a core. The state may be locked during these calls.
pub trait Host {
    /// The time of a clock that never goes back. It is read after a sync, so that a slow one does not make the next one due.
    fn now(&self) -> Instant;
    /// The identity of the set, if it has one.
    fn set_identity(&self) -> Option<SetId>;
    /// Takes the alarm of an application that keeps time, after each batch and each load.
    fn set_alarm(&self, alarm: Alarm);
    /// What the core shares with the node of the present run.
    fn service(&self) -> Arc<ServiceState>;
}

/// Those who wait for the requests of one decree.
pub trait Callers<Answer> {
    /// Takes the outcome of the next request. Its caller must not get it before [`release`](Self::release).
    fn hold(&mut self, done: Done<Answer>);
    /// Hands out the outcomes that are held.
    fn release(&mut self);
    /// Reads and streams can see the decree. A sync of the store may follow.
    fn applied(&mut self, decree: Decree);
}
