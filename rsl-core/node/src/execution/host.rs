//! The traits through which the code that executes decrees reaches the application, the event loop and the
//! files. Real replicas and the simulator implement them.

use std::io::{self, Read, Write};
use std::path::Path;

use crate::engine::{Event, SaveRequest, StopReason};
use crate::files::{Files, Saved};
use crate::shared::{Cookie, Notification};
use crate::storage::{CheckpointReader, SaveAnswer, StoredPosition};
use crate::types::Decree;
use crate::wire::Vote;

/// A function that saves a snapshot of the state while execution continues.
pub type Snapshot = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// Loads a saved state into a fresh object. The error says how the result differs from the state that was
/// saved.
type Load = Box<dyn FnOnce(&mut dyn Read) -> Result<(), String> + Send>;

/// The test load that a checkpoint must pass before it is published under its final name [V7-59].
pub struct Proof {
    pub(crate) run: Load,
    /// The check cannot disturb the live state, so execution may continue while it runs.
    pub(crate) needs_no_pause: bool,
}

/// The application: a `Replicated`, or the callbacks of a `StateMachine`.
pub trait Host {
    /// Loads the state from a checkpoint. Without a checkpoint, a state in memory starts empty, and a state
    /// on disk stays as it is.
    fn load(&self, checkpoint: Option<(&mut CheckpointReader, &Path)>) -> bool;

    /// Executes the requests of one log entry, and calls `cookies` to get the cookie of each request. Returns
    /// whether any request has asked for a checkpoint.
    fn execute(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie) -> bool;

    /// Like `execute`, for a store that another member's state can replace.
    ///
    /// # Errors
    /// When the application fails in the entry. The replica keeps running, and its store waits for a copy.
    fn execute_or_give_up(&self, vote: &Vote) -> Result<(), String> {
        self.execute(vote, &mut || Cookie::NONE);
        Ok(())
    }

    /// Makes a state on disk durable, and returns its position. `None` for a state in memory.
    ///
    /// # Errors
    /// When the state cannot be made durable. The replica then stops.
    fn stored_position(&self) -> io::Result<Option<StoredPosition>>;

    /// Writes the whole state.
    fn save(&self, into: &mut dyn Write) -> SaveAnswer;

    /// A snapshot of the whole state, if the application can write one while execution continues.
    ///
    /// # Errors
    /// When the application fails to take the snapshot. The checkpoint or copy then fails.
    fn snapshot(&self) -> io::Result<Option<Snapshot>>;

    /// The check that a checkpoint of the present state must pass, if the application has such a check.
    fn proof(&self) -> Option<Proof> {
        None
    }

    /// Tells the application of an event between two decrees.
    fn notify(&self, notification: Notification);
}

/// The interface through which the execution thread reaches the replica's other threads.
pub trait ExecutionDriver {
    /// Posts an event to the event loop. If the event is not urgent, it may wait until the loop wakes up for
    /// another reason.
    fn post(&self, event: Event, is_urgent: bool);

    /// Whether the start is complete, and the replica has not ended.
    fn is_running(&self) -> bool;

    /// Ends the replica.
    fn stop(&self, reason: StopReason);

    /// Reports that the restarting replica is about to replay this vote.
    fn replaying(&self, _: &Vote) {}

    /// Reports that a decree is completely executed, or skipped because a state on disk contains it. Reads
    /// may be waiting for this.
    fn finished(&self, vote: &Vote);

    /// Rechecks the waiting reads, because a save has begun or ended, or a copied state has arrived.
    fn wake_readers(&self) {}
}

/// The disk operations that the execution thread needs.
pub trait ExecutionDisk {
    /// Saves a checkpoint with `next_vote` in its header. `write` makes the application write its state. When
    /// this returns `Saved::Done`, the file is verified and durable under its final name.
    fn save(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Saved;

    /// Reads the votes of consecutive decrees from `first` to at most `last`. Returns at least one vote, and
    /// about `bytes` bytes of votes if there are more. If the log contains several votes for a decree, the
    /// last one counts.
    ///
    /// # Errors
    /// When the log is damaged.
    fn read_votes(&self, first: Decree, last: Decree, bytes: u64) -> io::Result<Vec<Vote>>;

    /// The replica's files, which a save needs to pace its writes and to verify the checkpoint.
    fn files(&self) -> Option<&Files> {
        None
    }
}

impl ExecutionDisk for Files {
    fn save(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Saved {
        Files::save(self, request, next_vote, write)
    }

    fn read_votes(&self, first: Decree, last: Decree, bytes: u64) -> io::Result<Vec<Vote>> {
        let mut votes = self.index().read_votes(first, bytes).map_err(io::Error::other)?;
        votes.retain(|vote| vote.decree() <= last);
        Ok(votes)
    }

    fn files(&self) -> Option<&Files> {
        Some(self)
    }
}
