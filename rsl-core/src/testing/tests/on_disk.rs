//! The mistakes of a state on disk.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::{seconds, shake_tests};
use crate::replicated::{Batch, DiskApplication, Notes, OnDisk, Snapshot, StoreResult};
use crate::testing::{Flaw, TestSet};

#[derive(Clone, Copy, PartialEq)]
enum Variant {
    /// Only `sync` and `drop` write the file.
    Sound,
    /// Sound: every transaction writes the file.
    WritesThrough,
    /// Sound, if the first command of all is 0.
    NeedsSetup,
    RefusesByError,
    SyncPurges,
    CountOutsideStore,
    LoadForgetsCount,
    LoadMerges,
    LoadClearsNotes,
    SnapshotBringsNotes,
    LoadRewritesNotes,
    LoadLeavesMarker,
    LazySnapshot,
    ApplyDropsNotes,
    SyncDropsNotes,
    KeepsFirstNote,
    NotesOnlyInMemory,
    NotesWaitForSync,
    NotesAfterCommit,
    NotesInSecondCommit,
    CommitsEachCommand,
    OpenForgetsAlarm,
    SyncWritesNothing,
    SyncOnlyAfterBatches,
}

/// The end of each key's life in seconds, and the number of commands.
type Rows = (BTreeMap<u64, u64>, u64);
type NoteTable = BTreeMap<u32, Vec<u8>>;

/// A small database. A commit changes the memory, and `flush` replaces the file by that.
struct Keys {
    variant: Variant,
    file: PathBuf,
    rows: Arc<Mutex<Rows>>,
    notes: NoteTable,
    /// The notes as the last `sync` left them.
    synced_notes: NoteTable,
    alarm: Option<u64>,
    has_batches: bool,
}

impl Keys {
    fn open(variant: Variant, directory: &Path) -> StoreResult<Keys> {
        let file = directory.join("keys");
        let (mut rows, notes): (Rows, NoteTable) =
            fs::read(&file).map_or(Ok(Default::default()), |bytes| serde_json::from_slice(&bytes))?;
        if variant == Variant::CountOutsideStore {
            rows.1 = 0;
        }
        let alarm = rows.0.values().min().copied().filter(|_| variant != Variant::OpenForgetsAlarm);
        let (rows, synced_notes) = (Arc::new(Mutex::new(rows)), notes.clone());
        Ok(Keys { variant, file, rows, notes, synced_notes, alarm, has_batches: false })
    }

    fn commit(&mut self, rows: Rows) {
        self.alarm = rows.0.values().min().copied();
        *self.rows.lock() = rows;
    }

    fn store(&mut self, notes: Notes) {
        for (key, note) in notes {
            if self.variant != Variant::KeepsFirstNote || !self.notes.contains_key(&key) {
                self.notes.insert(key, note);
            }
        }
    }

    fn flush(&self) -> StoreResult<()> {
        let is_late = matches!(self.variant, Variant::NotesWaitForSync | Variant::NotesOnlyInMemory);
        let notes = if is_late { &self.synced_notes } else { &self.notes };
        let new = self.file.with_extension("new");
        fs::write(&new, serde_json::to_vec(&(&*self.rows.lock(), notes))?)?;
        Ok(fs::rename(new, &self.file)?)
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        // The directory may be gone.
        drop(self.flush());
    }
}

impl DiskApplication for Keys {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, batch: Batch<'_, u64, u64>) -> StoreResult<()> {
        let (mut rows, now, variant) = (self.rows.lock().clone(), seconds(batch.time()), self.variant);
        rows.0.retain(|_, end| *end > now);
        let notes = batch.run(|number, _| -> StoreResult<u64> {
            let lacks_setup = variant == Variant::NeedsSetup && rows.1 == 0 && number != 0;
            if lacks_setup || (variant == Variant::RefusesByError && number.is_multiple_of(5)) {
                return Err("no such key".into());
            }
            rows.0.insert(number % 64, now + 3600 + number % 60);
            rows.1 += 1;
            if variant == Variant::CommitsEachCommand {
                self.commit(rows.clone());
            }
            Ok(rows.1)
        })?;
        self.commit(rows);
        self.has_batches = true;
        if matches!(variant, Variant::NotesAfterCommit | Variant::NotesInSecondCommit) {
            self.flush()?;
        }
        if variant == Variant::NotesInSecondCommit {
            // A real commit waits for the disk.
            std::thread::sleep(Duration::from_millis(20));
        }
        if variant != Variant::ApplyDropsNotes {
            self.store(notes);
        }
        if matches!(variant, Variant::WritesThrough | Variant::NotesInSecondCommit) {
            self.flush()?;
        }
        Ok(())
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        if self.variant != Variant::SyncDropsNotes {
            self.store(notes);
        }
        if self.variant != Variant::NotesOnlyInMemory {
            self.synced_notes = self.notes.clone();
        }
        if self.variant == Variant::SyncPurges {
            self.rows.lock().0.pop_first();
        }
        let is_idle = !std::mem::take(&mut self.has_batches) && self.variant == Variant::SyncOnlyAfterBatches;
        if is_idle || self.variant == Variant::SyncWritesNothing { Ok(()) } else { self.flush() }
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.notes.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let copy = Arc::new(Mutex::new(self.rows.lock().clone()));
        let rows = if self.variant == Variant::LazySnapshot { Arc::clone(&self.rows) } else { copy };
        let mut notes = self.notes.clone();
        notes.retain(|_, _| self.variant == Variant::SnapshotBringsNotes);
        Ok(Box::new(move |into| Ok(serde_json::to_writer(into, &(&*rows.lock(), notes))?)))
    }

    /// It takes two transactions, as the contract allows.
    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        let marker = self.file.with_extension("loading");
        if self.variant == Variant::LoadLeavesMarker {
            fs::File::create_new(&marker)?;
        }
        let (old, own_notes) = (std::mem::take(&mut *self.rows.lock()), self.notes.clone());
        if matches!(self.variant, Variant::LoadClearsNotes | Variant::LoadRewritesNotes) {
            self.notes.clear();
        }
        if self.variant != Variant::SyncWritesNothing {
            self.flush()?;
        }
        let (mut rows, notes): (Rows, NoteTable) = serde_json::from_reader(from)?;
        self.notes.extend(notes);
        if self.variant == Variant::LoadMerges {
            rows.0 = old.0.into_iter().chain(rows.0).collect();
        } else if self.variant == Variant::LoadForgetsCount {
            rows.1 = 0;
        } else if self.variant == Variant::LoadRewritesNotes {
            self.notes = own_notes;
        } else if self.variant == Variant::LoadLeavesMarker {
            fs::remove_file(marker)?;
        }
        self.commit(rows);
        Ok(())
    }

    fn alarm(&self) -> StoreResult<Option<SystemTime>> {
        Ok(self.alarm.map(|end| UNIX_EPOCH + Duration::from_secs(end)))
    }
}

/// Only the answers show the number of commands.
fn view(keys: &OnDisk<Keys>) -> BTreeMap<u64, u64> {
    keys.rows.lock().0.clone()
}

async fn shaken(variant: Variant) -> Result<(), Flaw> {
    let mut set = TestSet::start_on_disk(3, move |directory| Keys::open(variant, directory)).await;
    if variant == Variant::NeedsSetup {
        set.write(&0).await;
    }
    set.shake(1, if variant == Variant::Sound { 4 } else { 0 }, |number| number, view).await
}

shake_tests! {
    a_sound_store_passes: Sound => Ok(()),
    one_that_writes_every_batch_passes: WritesThrough => Ok(()),
    the_checks_begin_with_the_state_of_the_set: NeedsSetup => Ok(()),
    an_error_for_an_invalid_command: RefusesByError, "no such key" => Err(Flaw::ApplyFails(_)),
    a_sync_that_changes_the_state: SyncPurges, "`sync`" => Err(Flaw::NotDeterministic(_)),
    a_part_that_a_restart_loses: CountOutsideStore, "the same store" => Err(Flaw::LoadDiffers(_)),
    a_load_that_forgets_a_part: LoadForgetsCount, "from a checkpoint" => Err(Flaw::LoadDiffers(_)),
    a_load_that_leaves_old_rows: LoadMerges => Err(Flaw::LoadKeepsOldState(_)),
    a_load_that_cannot_be_repeated: LoadLeavesMarker, "a crash in a load" => Err(Flaw::LoadKeepsOldState(_)),
    a_load_that_clears_the_notes: LoadClearsNotes => Err(Flaw::LoadChangesNotes(_)),
    a_snapshot_that_brings_its_notes: SnapshotBringsNotes => Err(Flaw::LoadChangesNotes(_)),
    a_load_that_puts_the_notes_back_later: LoadRewritesNotes, "a crash" => Err(Flaw::LoadChangesNotes(_)),
    a_snapshot_that_reads_late: LazySnapshot => Err(Flaw::SnapshotSeesLaterCommands(_)),
    a_batch_that_drops_its_notes: ApplyDropsNotes, "in batch 1" => Err(Flaw::NotesNotStored(_)),
    a_sync_that_drops_its_notes: SyncDropsNotes, "`sync`" => Err(Flaw::NotesNotStored(_)),
    a_note_that_keeps_its_first_value: KeepsFirstNote, "in batch 2" => Err(Flaw::NotesNotStored(_)),
    notes_that_a_restart_loses: NotesOnlyInMemory, "a restart" => Err(Flaw::NotesNotStored(_)),
    notes_that_only_sync_stores: NotesWaitForSync, "without `sync`" => Err(Flaw::NotAtomic(_)),
    notes_that_follow_a_durable_commit: NotesAfterCommit, "a crash" => Err(Flaw::NotAtomic(_)),
    #[cfg_attr(windows, ignore = "there, nothing copies the files between two commits of a batch")]
    notes_in_a_durable_commit_of_their_own: NotesInSecondCommit, "a crash" => Err(Flaw::NotAtomic(_)),
    a_commit_for_each_command: CommitsEachCommand, "a panic" => Err(Flaw::NotAtomic(_)),
    an_alarm_that_a_restart_loses: OpenForgetsAlarm, "the same store" => Err(Flaw::AlarmLost(_)),
    a_sync_that_writes_nothing: SyncWritesNothing => Err(Flaw::SyncNotDurable(_)),
    a_sync_that_ignores_a_load: SyncOnlyAfterBatches, "after a load" => Err(Flaw::SyncNotDurable(_)),
}
