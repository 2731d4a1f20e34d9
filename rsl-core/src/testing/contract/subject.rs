//! One copy of the application under test, with its directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use tempfile::TempDir;

use crate::node::replicated::Time;
use crate::replicated::Replicable;
use crate::replicated::probe::{ReadNote, Saved, Standalone};
use crate::testing::{Flaw, Open};
use crate::threads::catch_panic;
use crate::types::Decree;

/// Calls the application on a thread of its own, as a replica does, because the application may block in ways
/// that an async runtime forbids. A panic becomes an error.
pub(super) fn call_on_thread<T: Send>(body: impl FnOnce() -> io::Result<T> + Send) -> Result<T, String> {
    let joined = thread::scope(|scope| scope.spawn(|| catching_panic(body)).join());
    joined.expect("the panic is caught")?.map_err(|error| error.to_string())
}

/// Runs `body`. If it panics, returns the panic message as an error.
pub(super) fn catching_panic<T>(body: impl FnOnce() -> T) -> Result<T, String> {
    let mut result = None;
    catch_panic("of the application", || result = Some(body()))?;
    Ok(result.expect("the body has returned"))
}

/// A temporary directory for one store. The store is in a subdirectory, so that files which the application
/// puts beside the store are also inside the temporary directory.
pub(super) struct StoreDirectory(TempDir);

impl StoreDirectory {
    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    fn store(&self) -> PathBuf {
        self.path().join("store")
    }
}

/// A factory for instances of the application under test, which all start from the same state.
pub(in crate::testing) struct Origin<A> {
    pub(in crate::testing) open: Open<A>,
    /// Reads one entry of the `Notes`, the library's metadata in the store. `None` if the application keeps
    /// its state in memory.
    pub(in crate::testing) note: Option<ReadNote<A>>,
    /// The directory for the stores.
    pub(in crate::testing) parent: PathBuf,
    /// The initial state, or `None` if the application starts empty.
    pub(in crate::testing) saved: Option<Saved>,
}

/// One copy of the application under test. `core` drives it as a replica would.
pub(super) struct Subject<A: Replicable> {
    pub(super) core: Standalone<A>,
    pub(super) home: StoreDirectory,
}

impl<A: Replicable> Subject<A> {
    pub(super) fn sync(&self) -> Result<(), Flaw> {
        call_on_thread(|| self.core.sync()).map_err(|why| Flaw::SyncNotDurable(format!("it fails: {why}")))
    }

    pub(super) fn digest(&self) -> Option<u64> {
        call_on_thread(|| Ok(self.core.digest())).ok().flatten()
    }

    pub(super) fn save(&self) -> Result<Vec<u8>, Flaw> {
        call_on_thread(|| self.core.save()).map_err(|why| Flaw::LoadDiffers(format!("the save fails: {why}")))
    }

    /// Drops the application, and leaves its files.
    pub(super) fn close(self) -> StoreDirectory {
        let Subject { core, home } = self;
        // Ignore a panic in the application's `drop`: it harms the store no more than a crash would.
        let _ = catching_panic(|| drop(core));
        home
    }
}

impl<A: Replicable> Origin<A> {
    /// The decree of the state after the given number of batches.
    pub(super) fn decree(&self, batches: usize) -> Decree {
        Decree(self.saved.as_ref().map_or(0, |saved| saved.decree.0) + batches as u64)
    }

    /// The time of the initial state. No batch may have an earlier time.
    pub(super) fn time(&self) -> Time {
        self.saved.as_ref().map(|saved| saved.time).unwrap_or_default()
    }

    /// Opens the application in `home`, without a `Core` around it.
    pub(super) fn application(&self, home: &StoreDirectory) -> A {
        (self.open)(&home.store())
    }

    /// Opens the store in `home`, without loading its state.
    pub(super) fn open(&self, home: StoreDirectory) -> Result<Subject<A>, String> {
        let open = Arc::clone(&self.open);
        let store = home.store();
        Ok(Subject { core: call_on_thread(|| Ok(Standalone::new(move || open(&store))))?, home })
    }

    /// Opens the store in `home` and resumes from the state in it, as a restarting member does.
    pub(super) fn restart(&self, home: StoreDirectory) -> Result<Subject<A>, String> {
        let subject = self.open(home)?;
        call_on_thread(|| subject.core.load(None))?;
        Ok(subject)
    }

    pub(super) fn empty(&self) -> Result<Subject<A>, Flaw> {
        let home = StoreDirectory(tempfile::tempdir_in(&self.parent).expect("a temporary directory"));
        std::fs::create_dir(home.store()).expect("a directory for the store");
        self.restart(home).map_err(|why| Flaw::ApplyFails(format!("a new application does not start: {why}")))
    }

    /// A copy of the application that is ready for the first batch.
    pub(super) fn start(&self) -> Result<Subject<A>, Flaw> {
        let subject = self.empty()?;
        if let Some(saved) = &self.saved {
            self.load(&subject, &saved.bytes, 0, Flaw::LoadDiffers)?;
        }
        Ok(subject)
    }

    /// Loads `bytes`, which hold the state after the given number of batches. If loading fails, `flaw` turns
    /// the error message into the `Flaw` to return.
    pub(super) fn load(
        &self,
        subject: &Subject<A>,
        mut bytes: &[u8],
        batches: usize,
        flaw: fn(String) -> Flaw,
    ) -> Result<(), Flaw> {
        let decree = self.decree(batches);
        call_on_thread(|| subject.core.load(Some((&mut bytes, decree))))
            .map_err(|why| flaw(format!("the load fails: {why}")))?;
        self.check_notes(subject, batches).map_err(|flaw| flaw.in_context("after a load and its `sync`"))
    }

    /// Checks that a store returns the notes that it should have after this number of batches.
    pub(super) fn check_notes(&self, subject: &Subject<A>, batches: usize) -> Result<(), Flaw> {
        let Some(note) = self.note else { return Ok(()) };
        call_on_thread(|| subject.core.check_notes(note, self.decree(batches))).map_err(Flaw::NotesNotStored)
    }
}
