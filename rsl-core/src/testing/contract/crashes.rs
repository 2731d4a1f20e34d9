//! Checks that a reopened store has lost nothing that was synced, and that its state matches the log position
//! in its `Notes` (the library's metadata).
//!
//! A *crash* is simulated by copying the store's files while the application runs, and by opening such a copy
//! later. Each check disturbs a *subject*, which is one copy of the application, and then compares it with
//! the undisturbed [`Recording`].

use std::fmt::Debug;
use std::io::{self, Read};
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::files::{Files, Series};
use super::recording::{BATCHES_PER_ROUND, COMMANDS, Recording, Step};
use super::subject::{StoreDirectory, Subject, call_on_thread};
use crate::replicated::Replicable;
use crate::testing::Flaw;

/// The number of batches that are applied without a `sync` while crashes are simulated.
const UNSYNCED_BATCHES: usize = 3;
/// The pause between two copies of the store's files during a batch. It is shorter than most commits that
/// wait for a disk.
const COPY_INTERVAL: Duration = Duration::from_micros(200);

/// The reader that is passed to `load`. It copies the store's files to capture what a crash during the load
/// would leave. It does so on calls 1, 2, 4, 8 and so on of `read`, and near the end of the input.
struct CopyingReader<'a> {
    unread: &'a [u8],
    reads: u64,
    directory: &'a Path,
    copies: Series,
}

impl Read for CopyingReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reads += 1;
        if self.reads.is_power_of_two() || self.unread.len() <= into.len() {
            self.copies.add(self.directory);
        }
        self.unread.read(into)
    }
}

/// Reads from the store all `Notes` (the library's metadata) that the test may have written.
fn notes(application: &mut impl Replicable) -> io::Result<Vec<Option<Vec<u8>>>> {
    let store = application.as_store().expect("the state is on disk");
    (0..).take(COMMANDS).map(|key| store.note(key)).collect()
}

impl<A: Replicable> Subject<A> {
    /// Simulates a crash. The store's files keep their current contents, and anything that the application
    /// writes while it is dropped is discarded.
    fn crash(self) -> StoreDirectory {
        let files = Files::copy(self.home.path());
        let home = self.close();
        if let Some(files) = &files {
            files.restore();
        }
        home
    }
}

impl<A: Replicable, V: PartialEq + Debug> Recording<'_, A, V> {
    fn restart(&self, home: StoreDirectory, flaw: fn(String) -> Flaw) -> Result<Subject<A>, Flaw> {
        self.origin.restart(home).map_err(|why| flaw(format!("the store cannot be opened: {why}")))
    }

    /// Checks that a clean restart loses no data.
    pub(super) fn check_restart(&self) -> Result<(), Flaw> {
        self.replay_with_restores(Flaw::LoadDiffers, "a restart on the same store", |subject, position| {
            subject.sync()?;
            let subject = self.restart(subject.close(), Flaw::LoadDiffers)?;
            if self.position(&subject) == Some(position) {
                return Ok(subject);
            }
            // The notes name another position. The state shows whether it was lost with them.
            Err(match self.compare(&subject, position) {
                Ok(()) => Flaw::NotesNotStored("the state is there, but its notes are not".to_owned()),
                Err(why) => Flaw::SyncNotDurable(why),
            })
        })
    }

    /// Checks that a crash directly after `sync` loses nothing.
    pub(super) fn check_sync(&self) -> Result<(), Flaw> {
        self.replay_with_disturbance(Flaw::SyncNotDurable, "a `sync` and a crash", |subject, _| {
            subject.sync()?;
            self.restart(subject.crash(), Flaw::SyncNotDurable)
        })?;
        // Also test the `sync` that follows a load. This is the only case in which `sync` must store the
        // library's metadata (`Notes`) although no batch was applied.
        let bytes = self.subject_after(BATCHES_PER_ROUND)?.save()?;
        let subject = self.origin.empty()?;
        self.origin.load(&subject, &bytes, BATCHES_PER_ROUND, Flaw::LoadDiffers)?;
        self.restart(subject.crash(), Flaw::SyncNotDurable)
            .and_then(|subject| {
                self.resume(&subject, BATCHES_PER_ROUND, BATCHES_PER_ROUND).map_err(Flaw::SyncNotDurable)
            })
            .map_err(|flaw| flaw.in_context("after a load, its `sync` and a crash"))
    }

    /// Checks that a load leaves the library's metadata in the store (`Notes`) unchanged, and that a second
    /// load succeeds after a crash during the first.
    pub(super) fn check_interrupted_load(&self) -> Result<(), Flaw> {
        let subject = self.subject_after(BATCHES_PER_ROUND)?;
        let position = BATCHES_PER_ROUND;
        // Save the state with the library's data (`checkpoint`) and without it (`state`). Then apply more
        // batches, so that a load has something to replace.
        let checkpoint = subject.save()?;
        let mut state = Vec::new();
        call_on_thread(|| subject.core.read(|application| application.write_state(&mut state)))
            .map_err(Flaw::LoadDiffers)?;
        self.replay(&subject, position, position + BATCHES_PER_ROUND).map_err(Flaw::NotDeterministic)?;
        subject.sync()?;
        let mut home = subject.close();

        // Call the application's `load` directly, because `Core` would overwrite the library's metadata in
        // the store (`Notes`) after the load.
        let mut from =
            CopyingReader { unread: &state, reads: 0, directory: home.path(), copies: Series::default() };
        let [before, after] = call_on_thread(|| {
            let mut application = self.origin.application(&home);
            let before = notes(&mut application)?;
            application.read_state(&mut from)?;
            from.copies.add(home.path());
            Ok([before, notes(&mut application)?])
        })
        .map_err(|why| Flaw::LoadKeepsOldState(format!("the load fails: {why}")))?;
        if before != after {
            return Err(Flaw::LoadChangesNotes("it removes them, or the snapshot brings others".to_owned()));
        }

        // Each copy stands for a crash during the load. The notes must be unchanged in all of them.
        let Series(copies) = from.copies;
        for files in &copies {
            files.restore();
            let why = match call_on_thread(|| notes(&mut self.origin.application(&home))) {
                Ok(found) if found == before => continue,
                Ok(_) => "they differ".to_owned(),
                Err(why) => format!("they cannot be read: {why}"),
            };
            return Err(Flaw::LoadChangesNotes(format!("after a crash in a load, {why}")));
        }

        // After each of these crashes, a second load must produce the saved state.
        for files in &copies {
            files.restore();
            let load_again = || {
                let subject = self.origin.open(home).map_err(Flaw::LoadKeepsOldState)?;
                self.origin.load(&subject, &checkpoint, position, Flaw::LoadKeepsOldState)?;
                self.resume(&subject, position, position + 1).map_err(Flaw::LoadKeepsOldState)?;
                Ok(subject.close())
            };
            home = load_again()
                .map_err(|flaw: Flaw| flaw.in_context("after a crash in a load and another load"))?;
        }
        Ok(())
    }

    /// Checks that batches stay atomic in two cases: a stop without `sync`, and a panic in `Batch::run`, such
    /// as the one caused by a command that cannot be decoded. Both are risky, because many stores flush their
    /// pending changes when they are dropped.
    pub(super) fn check_unfinished_batches(&self) -> Result<(), Flaw> {
        self.replay_with_disturbance(Flaw::NotAtomic, "a stop without `sync`", |subject, position| {
            subject.sync()?;
            self.replay(&subject, position, self.advanced(position, UNSYNCED_BATCHES))
                .map_err(Flaw::NotDeterministic)?;
            self.restart(subject.close(), Flaw::NotAtomic)
        })?;
        self.replay_with_disturbance(
            Flaw::NotAtomic,
            "a panic in the next batch and a restart",
            |subject, position| {
                subject.sync()?;
                let vote = &self.steps[position].vote;
                let mut requests_left = vote.request_count();
                let panic_after_last = || {
                    requests_left -= 1;
                    if requests_left == 0 {
                        // Unlike `panic!`, this prints nothing.
                        resume_unwind(Box::new("the test interrupts a batch"));
                    }
                };
                drop(call_on_thread(|| subject.core.execute(vote, panic_after_last)));
                self.restart(subject.close(), Flaw::NotAtomic)
            },
        )
    }

    /// Checks that a crash at any moment of a batch keeps or loses the whole batch.
    pub(super) fn check_crashes(&self) -> Result<(), Flaw> {
        self.replay_with_disturbance(Flaw::NotAtomic, "a crash soon after a `sync`", |subject, position| {
            subject.sync()?;
            let Series(copies) =
                self.copies_during_batches(&subject, position).map_err(Flaw::NotDeterministic)?;
            let mut home = subject.close();
            for files in copies {
                files.restore();
                let subject = self.restart(home, Flaw::NotAtomic)?;
                self.resume(&subject, position, position + 1).map_err(Flaw::NotAtomic)?;
                home = subject.close();
            }
            self.restart(home, Flaw::NotAtomic)
        })
    }

    /// Copies the store's files after each request and each batch. The test's code does not run between two
    /// consecutive commits of the application, so a second thread also copies the files at intervals. That
    /// thread does not run on Windows, because a correct store could then fail to replace a file that the
    /// thread has open.
    fn copies_during_batches(&self, subject: &Subject<A>, position: usize) -> Result<Series, String> {
        let copies = Mutex::new(Series::default());
        let directory = subject.home.path();
        let copy = || copies.lock().add(directory);
        thread::scope(|scope| {
            let (_applying, applied) = mpsc::channel::<()>();
            if !cfg!(windows) {
                scope.spawn(move || {
                    while applied.recv_timeout(COPY_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                        copy();
                    }
                });
            }
            for Step { vote, .. } in &self.steps[position..self.advanced(position, UNSYNCED_BATCHES)] {
                call_on_thread(|| subject.core.execute(vote, copy))?;
                copy();
            }
            Ok::<_, String>(())
        })?;
        Ok(copies.into_inner())
    }
}
