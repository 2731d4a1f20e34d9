//! Writes the journal. Each commit appends one block, and the writer switches to another file when the
//! current file is full.

mod invariants;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::JournaledLog;
use super::reader::{BLOCK_HEAD_SIZE, JournalContents, SUFFIX, name_of};
use super::recovery::{EarlierRuns, journal_path_from};
use crate::directory::sync_name;
use crate::format::{FileNote, JournalBlock, JournalKey, JournalMark, journal_id};
use crate::preallocation::write_zeroes;
use crate::types::Decree;
use crate::{DirLock, Disk, DiskFile, LockError, OpenMode};

/// A higher file number would leave a process too few for its further files. Only a forged file has one.
const MAX_NUMBER_AT_OPEN: u64 = u64::MAX - (1 << 31);

/// The usual size of a journal file.
pub const JOURNAL_SIZE: u64 = 32 * 1024 * 1024;

/// The logs that have records in a journal file.
type JournaledLogs = BTreeMap<(JournalKey, Decree), Arc<dyn DiskFile>>;

/// Writes a journal. One thread owns it.
pub struct Journal {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// The size at which a file counts as full.
    size: u64,
    file: Arc<dyn DiskFile>,
    /// The sequence number of the current file, which each of its blocks carries. The upper 32 bits are the
    /// journal's id. A reused file keeps its name, but gets a new number.
    number: u64,
    /// The offset of the next block.
    end: u64,
    /// The entries for the next commit.
    block: JournalBlock,
    logs: JournaledLogs,
    /// The number in the name of the next file that is created.
    next_name: u64,
    /// The number for the next journal file. A number is never reused, even after a failed `switch`, which
    /// may already have written the number to a file.
    next_number: u64,
    /// Whether a commit of the journal has failed. The block of that commit may be missing from the file, so
    /// no further block may be written.
    has_failed: bool,
    _lock: Box<dyn DirLock>,
}

impl std::fmt::Debug for Journal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Journal { directory, number, end, .. } = self;
        f.debug_struct("Journal")
            .field("directory", directory)
            .field("number", number)
            .field("end", end)
            .finish()
    }
}

/// A full journal file. It can be reused once every log with records in the file has been synced.
pub struct FullJournal {
    number: u64,
    file: Arc<dyn DiskFile>,
    logs: JournaledLogs,
}

impl std::fmt::Debug for FullJournal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FullJournal").field("logs", &self.logs.len()).finish_non_exhaustive()
    }
}

/// A journal file whose contents are no longer needed.
pub struct SpareJournal {
    number: u64,
    file: Arc<dyn DiskFile>,
}

impl std::fmt::Debug for SpareJournal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SpareJournal")
    }
}

impl FullJournal {
    /// Syncs all logs that have records in this file.
    ///
    /// # Errors
    /// When the disk fails, with the run of the replica whose log it is. The file must then stay as it is.
    pub fn release(self) -> Result<SpareJournal, (JournalKey, io::Error)> {
        for ((key, _), log) in &self.logs {
            log.sync().map_err(|error| (*key, error))?;
        }
        Ok(SpareJournal { number: self.number, file: self.file })
    }
}

impl Journal {
    /// Opens the journal in `directory`. The directory is created if it is missing, but its parent must
    /// exist. Each new file has `size` bytes.
    ///
    /// # Errors
    /// When another process uses the directory, the disk fails, or the journal is damaged or lacks a file.
    pub fn open(
        disk: Arc<dyn Disk>,
        directory: &Path,
        size: u64,
    ) -> Result<(Journal, EarlierRuns), LockError> {
        Journal::open_with_id(disk, directory, size, 1)
    }

    /// Like [`open`](Self::open). A new journal gets `id`. With a random id, a replica can detect that its
    /// journal was deleted and created again.
    ///
    /// # Errors
    /// Like [`open`](Self::open).
    pub fn open_with_id(
        disk: Arc<dyn Disk>,
        directory: &Path,
        size: u64,
        id: u32,
    ) -> Result<(Journal, EarlierRuns), LockError> {
        disk.create_dir(directory)?;
        let lock = disk.lock(directory)?;
        let disk = disk.hold(directory).unwrap_or(disk);
        let contents = JournalContents::read(&*disk, directory)?;
        let is_new_journal = contents.newest == 0;
        if is_new_journal {
            sync_name(&*disk, directory)?;
        }
        // Each process begins a new file, whose name and number follow all existing ones.
        let old_files = contents.processes.iter().flat_map(|process| &process.files);
        let name = old_files.filter_map(|path| name_of(path)).max().unwrap_or(0) + 1;
        // A journal keeps its id. One without an id starts its numbers at the given id, which must not be 0.
        let has_id = journal_id(contents.newest) != 0;
        let previous_number = if has_id { contents.newest } else { u64::from(id.max(1)) << 32 };
        if previous_number > MAX_NUMBER_AT_OPEN {
            let why = format!("{}: the journal has used up its file numbers", directory.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, why).into());
        }
        let number = previous_number + 1;
        let file = create(&*disk, directory, name, size)?;
        let end = write_notes(&*file, number, 0, &[FileNote::Size(file.size()?)])?;
        // Delete old files only after the new file exists, so that the journal's id and newest file number
        // are always on disk.
        let earlier = EarlierRuns::new(&*disk, directory, contents)?;
        let journal = Journal {
            file,
            disk,
            directory: directory.to_owned(),
            size,
            number,
            end,
            block: JournalBlock::default(),
            logs: JournaledLogs::new(),
            next_name: name + 1,
            next_number: number + 1,
            has_failed: false,
            _lock: lock,
        };
        Ok((journal, earlier))
    }

    /// The contents of `journal.dat` for a replica that begins to use this journal. That file must be durable
    /// in `directory` before the replica's first record is durable in the journal.
    #[must_use]
    pub fn mark(&self, key: JournalKey, directory: &Path) -> JournalMark {
        JournalMark { key, since: self.number, journal: journal_path_from(directory, &self.directory) }
    }

    /// Adds to the next journal block the bytes that were written to the log file `file`.
    pub(crate) fn add(
        &mut self,
        key: JournalKey,
        log: Decree,
        file: &Arc<JournaledLog>,
        offset: u64,
        bytes: &[u8],
    ) {
        self.logs.entry((key, log)).or_insert_with(|| Arc::clone(file) as _);
        self.block.add(key, log, offset, bytes);
    }

    /// Marks the journal records with this key as no longer needed, because the replica that wrote them has
    /// synced its logs.
    pub fn leave(&mut self, key: JournalKey) {
        self.logs.retain(|(owner, _), _| *owner != key);
        // An entry without bytes ends the run. Its log and offset mean nothing.
        self.block.add(key, Decree(u64::MAX), 0, &[]);
    }

    /// Makes everything that was added durable.
    ///
    /// # Errors
    /// When the disk fails. Then nobody may rely on what was added, and all further commits fail.
    pub fn commit(&mut self) -> io::Result<()> {
        if self.has_failed {
            return Err(io::Error::other("an earlier write to the journal failed"));
        }
        if self.block.is_empty() {
            return Ok(());
        }
        let block = self.block.finish(self.number);
        let written = self.file.write_at(self.end, block).and_then(|()| self.file.sync());
        if written.is_err() {
            self.has_failed = true;
            return written;
        }
        self.end += block.len() as u64;
        self.block.clear();
        Ok(())
    }

    /// The number of the current file.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Doubles the size limit, so that the current file can take more blocks.
    pub const fn grow(&mut self) {
        self.size += self.size;
    }

    /// Returns whether the current file has reached its size limit. The limit is soft: a full file still
    /// accepts a block.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.end >= self.size
    }

    /// Switches to the next journal file, and returns the previous file. Reuses `spare` if it is given, and
    /// creates a file otherwise.
    ///
    /// # Errors
    /// When the disk fails. Then the journal keeps its current file.
    pub fn switch(&mut self, spare: Option<SpareJournal>) -> io::Result<FullJournal> {
        if let Some(spare) = &spare {
            self.block.note(FileNote::Released(spare.number));
        }
        self.commit()?;
        let next = match spare {
            Some(SpareJournal { file, .. }) => {
                // Erase the header of the old first block before reusing the file. Otherwise a torn write
                // could leave the old header in front of new data, and the file would look damaged.
                file.write_at(0, &[0; BLOCK_HEAD_SIZE])?;
                file.sync()?;
                file
            }
            None => {
                let name = self.next_name;
                self.next_name += 1;
                create(&*self.disk, &self.directory, name, self.size)?
            }
        };

        // Link the two files in both directions, so that a reader notices if either is missing.
        let number = self.next_number;
        self.next_number += 1;
        let follows = FileNote::Follows { number: self.number, end: self.end };
        let end = write_notes(&*next, number, 0, &[FileNote::Size(next.size()?), follows])?;
        if let Err(error) = write_notes(&*self.file, self.number, self.end, &[FileNote::Continued]) {
            // A warning is enough, because the `Continued` marker holds no log entry. Its only purpose is to
            // let a reader detect a missing next file.
            tracing::warn!(%error, "cannot mark a journal file as full");
        }
        self.end = end;
        Ok(FullJournal {
            number: std::mem::replace(&mut self.number, number),
            file: std::mem::replace(&mut self.file, next),
            logs: std::mem::take(&mut self.logs),
        })
    }
}

/// Writes a block of `FileNote`s at `offset` of the journal file `number`, and syncs it. Returns the offset
/// after the block.
fn write_notes(file: &dyn DiskFile, number: u64, offset: u64, notes: &[FileNote]) -> io::Result<u64> {
    let mut block = JournalBlock::default();
    for note in notes {
        block.note(*note);
    }
    let bytes = block.finish(number);
    file.write_at(offset, bytes)?;
    file.sync()?;
    Ok(offset + bytes.len() as u64)
}

/// Creates a journal file full of zeroes, so that a sync of a block needs no change of the file's size.
fn create(disk: &dyn Disk, directory: &Path, name: u64, size: u64) -> io::Result<Arc<dyn DiskFile>> {
    let path = directory.join(format!("{name}{SUFFIX}"));
    let file = disk.open(&path, OpenMode::Create)?;
    if let Err(error) = write_zeroes(&*file, 0, size).and_then(|()| file.sync()) {
        // Remove the incomplete file, so that repeated attempts do not fill the disk. If the removal fails,
        // the file only wastes space.
        drop(file);
        let _ = disk.try_remove(&path);
        return Err(error);
    }
    disk.sync_dir(directory)?;
    Ok(file)
}
