//! Reads the files of a journal, in which the replicas of one process make their log records durable.
//!
//! A file is a sequence of *blocks*, each of which holds *entries* and carries the file's sequence number.
//! Files are reused, so a file may end in stale blocks with an older number. `FileNote`s among the entries
//! chain the files of one process together. Only the last block that each process wrote may be incomplete.
//! Any other missing data counts as damage.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use crate::aside::SET_ASIDE;
use crate::format::{
    BLOCK_ALIGNMENT, FileNote, JournalBlock, JournalEntry, JournalKey, JournalMark, journal_id,
    read_exact_at, round_to_page,
};
use crate::{Disk, DiskFile, OpenMode};

/// The suffix of journal files. The number before it only makes the name unique.
pub(super) const SUFFIX: &str = ".journal";
/// The name of an empty marker file. The marker exists while the renaming of a damaged journal's files is in
/// progress.
pub(super) const REPAIR_MARKER: &str = "damaged";
/// The length of the head of a block. The head shows that a block is present, and which journal file it
/// belongs to.
pub(super) const BLOCK_HEAD_SIZE: usize = 16;
/// How many times a journal is read before it counts as damaged. Tools and restarting replicas read a journal
/// that is in use, and a concurrent switch of files can look like damage.
const ATTEMPTS: usize = 3;

/// Everything in a journal.
#[derive(Debug, Default)]
pub(super) struct JournalContents {
    /// The journal files, grouped by the process that wrote them, oldest process first. The first group holds
    /// the unused files.
    pub(super) processes: Vec<ProcessFiles>,
    /// The number of the newest journal file, or 0 if there is none.
    pub(super) newest: u64,
    /// Whether this journal was ever found damaged, which is shown by files that a repair has renamed.
    pub(super) was_damaged: bool,
    /// The journal entries of each replica that did not stop cleanly, in the order in which they were
    /// written. A key identifies one replica from its start to its stop.
    pub(super) runs: BTreeMap<JournalKey, Vec<JournalEntry>>,
}

/// The files that one process has written. They refer to each other, so they are kept or deleted together.
#[derive(Debug, Default)]
pub(super) struct ProcessFiles {
    pub(super) files: Vec<PathBuf>,
    /// The keys of all journal records in these files.
    pub(super) runs: BTreeSet<JournalKey>,
    /// The keys whose records these files mark as obsolete.
    pub(super) ended: BTreeSet<JournalKey>,
}

impl JournalContents {
    /// Reads the journal in `directory`.
    ///
    /// # Errors
    /// When the disk fails, or (as `InvalidData`) when a file is damaged or missing.
    pub(super) fn read(disk: &dyn Disk, directory: &Path) -> io::Result<JournalContents> {
        for _ in 1..ATTEMPTS {
            match JournalContents::read_once(disk, directory) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                result => return result,
            }
        }
        JournalContents::read_once(disk, directory)
    }

    fn read_once(disk: &dyn Disk, directory: &Path) -> io::Result<JournalContents> {
        // Read all files. A used file has a sequence number in its blocks, which is unrelated to its name.
        let mut used = BTreeMap::new();
        let mut unused = Vec::new();
        let entries = disk.list(directory)?;
        if entries.iter().any(|entry| entry.name == REPAIR_MARKER) {
            return Err(invalid(directory, "the journal is damaged, and its repair was interrupted"));
        }
        let was_damaged = entries.iter().any(|entry| entry.name.ends_with(SET_ASIDE));
        let paths = entries.into_iter().map(|entry| directory.join(entry.name));
        for path in paths.filter(|path| name_of(path).is_some()) {
            let file = disk.open(&path, OpenMode::Read)?;
            let any_number = |_| true;
            match block_at(&*file, 0, any_number)? {
                Some(first) => {
                    let used_file = UsedFile::read(&*file, path, first.number)?;
                    used.insert(first.number, used_file);
                }
                None => unused.push((path, file)),
            }
        }
        let newest = used.last_key_value().map_or(0, |(number, _)| *number);
        let mut contents = JournalContents { newest, was_damaged, ..JournalContents::default() };

        // Whether a file with this number is absent from `used`, and would be the last file of its process.
        let ends_a_process = |number: u64| {
            if number > newest {
                return true;
            }
            !used.contains_key(&number) && used.get(&(number + 1)).is_some_and(UsedFile::begins_a_process)
        };
        // The first group takes the unused files. The loop over the used files completes it, and begins the
        // next.
        let mut process = ProcessFiles::default();
        for (path, file) in unused {
            // This file has no valid first block, so it looks as if it were new or erased for reuse. But the
            // last journal file that a process wrote is never reused. If a later block shows that this is
            // such a last file, the first block is damaged.
            if has_block_after(&*file, 0, ends_a_process)? {
                return Err(damaged(&path, 0));
            }
            process.files.push(path);
        }
        check_chain(&used, newest)?;

        // Group the files by process, and the entries by key. An empty entry says that the earlier entries
        // with its key are no longer needed.
        for file in used.into_values() {
            if file.begins_a_process() {
                contents.processes.push(std::mem::take(&mut process));
            }
            process.files.push(file.path);
            for entry in file.entries {
                if entry.bytes.is_empty() {
                    contents.runs.remove(&entry.key);
                    process.ended.insert(entry.key);
                } else {
                    process.runs.insert(entry.key);
                    contents.runs.entry(entry.key).or_default().push(entry);
                }
            }
        }
        contents.processes.push(process);
        Ok(contents)
    }

    /// Returns whether this is the journal that `mark` refers to. The journal ids must match, and the journal
    /// must have reached the file number in `mark`.
    pub(super) const fn is_journal_of(&self, mark: &JournalMark) -> bool {
        let id = journal_id(mark.since);
        // An id of 0 means that the journal was created without an id. Such a journal stays empty until its
        // first record, so it may have no file number to compare. Accept it unless it was damaged.
        if id == 0 {
            return !self.was_damaged;
        }
        id == journal_id(self.newest) && mark.since <= self.newest
    }

    /// The entries that one replica wrote between its start and its stop.
    pub(super) fn entries_of_run(&self, key: JournalKey) -> Vec<JournalEntry> {
        self.runs.get(&key).cloned().unwrap_or_default()
    }
}

/// The number in the name of a journal file. `None` for other files.
pub(crate) fn name_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_suffix(SUFFIX)?.parse::<u32>().ok().map(u64::from)
}

/// A journal file that has been used, which means that it begins with a complete block.
struct UsedFile {
    path: PathBuf,
    size: u64,
    /// The end of the last complete block.
    end: u64,
    notes: Vec<FileNote>,
    entries: Vec<JournalEntry>,
}

impl UsedFile {
    /// The first file of a process names no predecessor.
    fn begins_a_process(&self) -> bool {
        !self.notes.iter().any(|note| matches!(note, FileNote::Follows { .. }))
    }

    /// Reads the journal file `number`. A reused file may end in stale blocks from its earlier use.
    fn read(file: &dyn DiskFile, path: PathBuf, number: u64) -> io::Result<UsedFile> {
        let mut read = UsedFile { path, size: file.size()?, end: 0, notes: Vec::new(), entries: Vec::new() };
        let is_own = |block_number| block_number == number;
        while let Some(block) = block_at(file, read.end, is_own)? {
            read.end += round_to_page(block.length);
            for entry in block.entries {
                match FileNote::of(&entry) {
                    Some(note) => read.notes.push(note),
                    None => read.entries.push(entry),
                }
            }
        }
        // An incomplete block is damage only if another block follows it. Read the incomplete block again
        // first, because a concurrent writer may just have finished it.
        if has_block_after(file, read.end, is_own)? && block_at(file, read.end, is_own)?.is_none() {
            return Err(damaged(&read.path, read.end));
        }
        Ok(read)
    }
}

/// Detects missing and truncated journal files, using the `FileNote`s in which each file records its size and
/// its neighbors.
fn check_chain(files: &BTreeMap<u64, UsedFile>, newest: u64) -> io::Result<()> {
    let notes: BTreeSet<&FileNote> = files.values().flat_map(|file| &file.notes).collect();
    for (file_number, file) in files {
        for note in &file.notes {
            match *note {
                FileNote::Size(size) if file.size < size => {
                    return Err(invalid(&file.path, "the file is truncated"));
                }
                FileNote::Continued if *file_number == newest => {
                    return Err(invalid(&file.path, "the next file is missing or damaged"));
                }
                // The previous file must be complete, unless it was released for reuse.
                FileNote::Follows { number, end } if !notes.contains(&FileNote::Released(number)) => {
                    let Some(before) = files.get(&number) else {
                        return Err(invalid(&file.path, "the file before it is missing or damaged"));
                    };
                    if before.end < end {
                        return Err(damaged(&before.path, before.end));
                    }
                }
                FileNote::Size(_)
                | FileNote::Continued
                | FileNote::Follows { .. }
                | FileNote::Released(_) => {}
            }
        }
    }
    Ok(())
}

/// A complete block.
struct Block {
    /// The number of the journal file that the block belongs to.
    number: u64,
    length: u64,
    entries: Vec<JournalEntry>,
}

/// Returns the block at `offset`, if it is complete and `accepts_number` allows its file number.
fn block_at(
    file: &dyn DiskFile,
    offset: u64,
    accepts_number: impl Fn(u64) -> bool,
) -> io::Result<Option<Block>> {
    let mut head = [0; BLOCK_HEAD_SIZE];
    let count = file.read_at(offset, &mut head)?;
    let Some((length, number)) = JournalBlock::read_head(&head[..count]) else { return Ok(None) };
    if !accepts_number(number) || offset + length > file.size()? {
        return Ok(None);
    }
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    read_exact_at(file, offset, &mut bytes)?;
    Ok(JournalBlock::decode(&bytes.into()).ok().map(|entries| Block { number, length, entries }))
}

/// Whether a complete block with an accepted file number begins anywhere after `offset`.
fn has_block_after(
    file: &dyn DiskFile,
    offset: u64,
    accepts_number: impl Fn(u64) -> bool,
) -> io::Result<bool> {
    for page in offset / BLOCK_ALIGNMENT + 1..file.size()?.div_ceil(BLOCK_ALIGNMENT) {
        if block_at(file, page * BLOCK_ALIGNMENT, &accepts_number)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn damaged(path: &Path, offset: u64) -> io::Error {
    invalid(path, &format!("the block at {offset} is damaged"))
}

/// The error for a journal that lacks records.
pub(super) fn invalid(path: &Path, fault: &str) -> io::Error {
    let text = format!("{}: {fault} (see docs/RECOVERY.md#a-damaged-journal)", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}
