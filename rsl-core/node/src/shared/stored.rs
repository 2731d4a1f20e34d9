//! Tracks the position of a state on disk, and shares it between the replica's threads.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::storage::{Resume, StoredPosition};
use crate::types::{Ballot, Decree, Position};

/// The position of a state on disk, as the replica knows it.
#[derive(Debug, Default)]
pub struct Stored {
    is_on: AtomicBool,
    /// Execution skips all decrees up to and including this decree.
    skips_through: AtomicU64,
    /// The last decree that the application was given.
    given: AtomicU64,
    /// The application is executing the decree `given`, or has panicked in it.
    is_executing: AtomicBool,
    /// The highest promised ballot, which is sent with copies of the state. `None` while the replica may have
    /// lost a higher promise.
    pub(crate) promised: Mutex<Option<Ballot>>,
    /// The position of the newest log entry. It is updated only while the replica has no application state.
    pub(crate) accepted: Mutex<Position>,
    /// True while this replica is primary and ready. Pausing its execution would then stall the whole set.
    pub(crate) serves_set: AtomicBool,
    /// Held while the state is sent to somebody.
    pub(crate) sending: Mutex<()>,
    /// Held while that sender has the application to itself. A sender that still waits for it does not count,
    /// because the application may hang.
    pub(crate) pausing: Mutex<()>,
}

impl Stored {
    pub(crate) fn resume(&self, resume: &Resume) {
        self.turn_on();
        self.skip_through(resume.skips_through());
    }

    pub(crate) fn turn_on(&self) {
        self.is_on.store(true, Ordering::SeqCst);
    }

    /// Whether the application keeps its state on disk.
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::SeqCst)
    }

    /// Whether a sender of the state stops execution, because it takes a snapshot or has none.
    pub fn is_paused_by_sender(&self) -> bool {
        self.pausing.is_locked()
    }

    /// Whether the state is being sent to another member or to a backup, or a sender waits for it.
    pub fn is_sending(&self) -> bool {
        self.sending.is_locked()
    }

    pub(crate) fn skip_through(&self, decree: Decree) {
        self.skips_through.store(decree.0, Ordering::SeqCst);
    }

    /// Returns the last decree that execution does not pass to the application. Decrees are skipped if the
    /// state already contains them, or if the state has yet to be copied from another member.
    pub fn skips_through(&self) -> Decree {
        Decree(self.skips_through.load(Ordering::SeqCst))
    }

    pub(crate) fn give(&self, decree: Decree) {
        self.given.store(decree.0, Ordering::Relaxed);
    }

    /// Runs the `execute` closure for `decree`. The state is marked as half applied meanwhile, so that a
    /// panic can be detected.
    pub(crate) fn execute<T>(&self, decree: Decree, execute: impl FnOnce() -> T) -> T {
        self.give(decree);
        self.is_executing.store(true, Ordering::Relaxed);
        let result = execute();
        self.is_executing.store(false, Ordering::Relaxed);
        result
    }

    /// Whether a panic has left a decree half executed. The caller holds the lock of the callbacks.
    pub(crate) fn is_torn(&self) -> bool {
        self.is_executing.load(Ordering::Relaxed)
    }

    /// Checks the position that the application reports as durable, because the log before that position may
    /// then be deleted.
    pub(crate) fn check(&self, reported: Option<StoredPosition>) -> io::Result<StoredPosition> {
        let reported = reported.unwrap_or_default();
        let given = Decree(self.given.load(Ordering::Relaxed));
        if reported.is_loading() {
            return Err(io::Error::other("its stored position says that a load has not ended"));
        } else if reported.decree < given {
            return Err(io::Error::other(format!(
                "its stored position is {reported}, although it has executed {given}"
            )));
        }
        Ok(reported)
    }
}
