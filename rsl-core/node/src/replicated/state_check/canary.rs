//! Detects that the state objects from the application's factory share their data. Verifying a checkpoint by
//! loading it into a new object would then overwrite the live state [V7-59].
//!
//! That happens, for example, if all objects hold the same `Arc` or use a global table. To notice it, the
//! library keeps the factory's first object empty, as a *canary*. If the output of the canary's `save` ever
//! changes, another object has written to its data.

use std::io::{self, Write};

use rsl_core_protocol::wire::Checksum;

use super::proof::caught;
use crate::replicated::ByteApplication;

/// A canary that saves fewer bytes than this is never dropped. It costs little memory, and can still detect
/// data that becomes shared later.
const MIN_COSTLY_LEN: usize = 1 << 20;

/// The length and the checksum of the bytes that a state object's `save` writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Contents {
    length: usize,
    sum: u64,
}

/// A writer that computes `Contents`. It fails after `limit` bytes, to cut the save of a large state short.
struct Measuring {
    length: usize,
    limit: usize,
    sum: Checksum,
}

impl Write for Measuring {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.length += bytes.len();
        self.sum.update(bytes);
        if self.length > self.limit { Err(io::Error::other("it is not empty")) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Contents {
    fn of(application: &impl ByteApplication, limit: usize) -> Contents {
        let mut into = Measuring { length: 0, limit, sum: Checksum::new() };
        // An error is ignored: a save that fails does so in the same way each time, so the results stay
        // comparable.
        let _ = caught(|| application.save(&mut into));
        Contents { length: into.length, sum: into.sum.value() }
    }

    fn matches(self, application: &impl ByteApplication) -> bool {
        Contents::of(application, self.length) == self
    }
}

/// Detects whether the application's state objects share data, by watching the first object that the factory
/// has created. That object never loads a checkpoint or applies a command, so any change in it must come from
/// shared data.
pub(crate) struct Canary<A> {
    /// What the canary saved before any other object existed.
    empty: Contents,
    stage: Stage<A>,
}

enum Stage<A> {
    /// The first state object is still in use as the live state.
    Live {
        /// The digest of an empty state, if the first object may be dropped once the live state has another
        /// digest. `None` if that object must be kept.
        empty_digest: Option<u64>,
    },
    /// A load has replaced the first object, which is now only watched.
    Kept { first: A, empty_digest: Option<u64> },
    /// The first state object was dropped, because it stayed unchanged when the live state changed. Each
    /// checkpoint verification now checks a fresh object for shared data instead.
    Ended,
}

impl<A: ByteApplication> Canary<A> {
    /// Records the output of `save` for the application's first state object. Must be called before a second
    /// object is created.
    pub(crate) fn new(first: &A) -> Canary<A> {
        Canary { empty: Contents::of(first, usize::MAX), stage: Stage::Live { empty_digest: None } }
    }

    /// Compares a fresh, empty state object with the first state object, which is kept to detect shared data.
    /// The first object may be dropped later only if both save the same bytes.
    pub(crate) fn see_new(&mut self, new: &A) {
        if let Stage::Live { empty_digest } = &mut self.stage {
            let may_be_dropped = self.empty.length >= MIN_COSTLY_LEN && self.empty.matches(new);
            *empty_digest = if may_be_dropped { caught(|| new.digest()).ok() } else { None };
        }
    }

    /// Takes the state object that a load has replaced. If it is the process's first state object, it is kept
    /// in order to detect shared data. Any other object is returned.
    pub(crate) fn keep_first(&mut self, replaced: A) -> Option<A> {
        let Stage::Live { empty_digest } = self.stage else { return Some(replaced) };
        self.stage = Stage::Kept { first: replaced, empty_digest };
        None
    }

    /// Drops the first state object if it is large and has stayed empty while the live state changed, which
    /// shows that the two share no data. `live_digest` is the live state's digest.
    pub(crate) fn see_digest(&mut self, live_digest: u64) {
        let Stage::Kept { first, empty_digest } = &mut self.stage else { return };
        let has_live_state_changed = empty_digest.is_some_and(|empty| empty != live_digest);
        if !has_live_state_changed {
            return;
        }
        // The costly comparison is made only once.
        *empty_digest = None;
        if self.empty.matches(first) {
            self.stage = Stage::Ended;
        }
    }

    /// Checks whether the application's state objects share data, before a checkpoint is verified. Execution
    /// must be paused during this call.
    pub(crate) fn sharing(&self, live: &A, create: &dyn Fn() -> A) -> Sharing {
        let is_empty = match &self.stage {
            Stage::Live { .. } => true,
            Stage::Kept { first, .. } => self.empty.matches(first),
            Stage::Ended => {
                // A constructor may clear shared data, so that the new object looks empty. To detect that,
                // compare the live state's digest before and after creating the object.
                let digest = || caught(|| live.digest()).ok();
                let before = digest();
                let is_empty = caught(|| Ok(self.empty.matches(&create()))).unwrap_or(true);
                if before.zip(digest()).is_some_and(|(before, after)| before != after) {
                    return Sharing::Cleared;
                }
                is_empty
            }
        };
        if is_empty { Sharing::Unseen } else { Sharing::Seen }
    }
}

/// The result of the check for data that the state objects share.
pub(crate) enum Sharing {
    /// Nothing suggests that they share data.
    Unseen,
    /// An object that should be empty is not.
    Seen,
    /// The check for shared data created a new state object, and doing so has changed the live state.
    Cleared,
}
