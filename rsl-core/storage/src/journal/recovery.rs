//! Finds the journal of a data directory, and replays the writes that are missing from the directory's logs.
//!
//! The replicas of one process can share a *journal*, which makes their log records durable with one sync.
//! After a crash, the newest records may then exist only there.
//!
//! A *run* is one replica from its start to its stop, and has a `JournalKey`. The directory's *mark*, the
//! file `journal.dat`, names the journal and the key of the last run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use super::reader::{JournalContents, ProcessFiles, invalid};
use crate::directory::read_promise;
use crate::disk::{Disk, DiskFile, OpenMode, read_file};
use crate::format::{
    FaultReason, FileName, JOURNAL_FILE, JournalEntry, JournalKey, JournalMark, LogFault, LogScanner,
    PROMISE_FILE, Promise, Record, Step, journal_id,
};
use crate::guard;
use crate::right_to_vote::progress::{read_progress, write_progress};
use crate::types::{Ballot, Decree};

/// The maximum size of `journal.dat`.
const MAX_MARK: usize = 64 * 1024;

/// The journal files that earlier processes have left. They hold the records of replicas that did not stop
/// cleanly.
#[derive(Debug)]
pub struct EarlierRuns {
    directory: PathBuf,
    contents: JournalContents,
    /// The runs that the current journal has yet to mark as no longer needed.
    recovered: Vec<JournalKey>,
}

impl EarlierRuns {
    /// Takes over the journal files that earlier processes have left, and deletes those that no replica needs
    /// for its recovery.
    pub(super) fn new(
        disk: &dyn Disk,
        directory: &Path,
        contents: JournalContents,
    ) -> io::Result<EarlierRuns> {
        let mut earlier = EarlierRuns { directory: directory.to_owned(), contents, recovered: Vec::new() };
        earlier.delete_unneeded(disk)?;
        Ok(earlier)
    }

    /// Marks the journal records with this key as recovered: they have all been written to the logs of their
    /// data directory.
    fn mark_recovered(&mut self, disk: &dyn Disk, key: JournalKey) -> io::Result<()> {
        self.contents.runs.remove(&key);
        self.recovered.push(key);
        self.delete_unneeded(disk)
    }

    /// Returns the keys whose records were recovered since the last call. The caller must pass each key to
    /// [`leave`](super::Journal::leave), because the current journal files may also contain records with that
    /// key.
    pub fn take_recovered(&mut self) -> Vec<JournalKey> {
        std::mem::take(&mut self.recovered)
    }

    /// Deletes the journal files of each earlier process whose records have all been recovered. If a
    /// replica's directory was replaced, its records may never be recovered, and their files are then kept
    /// forever.
    fn delete_unneeded(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let JournalContents { processes, runs, .. } = &mut self.contents;
        let is_needed = |process: &ProcessFiles| process.runs.iter().any(|key| runs.contains_key(key));
        let keys_in_kept_files: BTreeSet<JournalKey> = processes
            .iter()
            .filter(|process| is_needed(process))
            .flat_map(|process| process.runs.iter().copied())
            .collect();
        for process in processes.iter_mut().rev().filter(|process| !is_needed(process)) {
            // Delete the newest file first, and sync each deletion. Otherwise a crash could leave a file
            // without its predecessor, which would look like damage.
            while let Some(path) = process.files.last() {
                disk.remove(path)?;
                process.files.pop();
                disk.sync_dir(&self.directory)?;
            }
            // The deleted files held the markers that declared these journal keys obsolete, but the remaining
            // files still hold records with these keys. Queue the keys, so that the journal writes the
            // markers again.
            self.recovered.extend(std::mem::take(&mut process.ended).intersection(&keys_in_kept_files));
        }
        Ok(())
    }
}

/// Returns the path of `journal` relative to `directory`, so that the two directories can be moved together.
/// The arguments must both be absolute, or both be relative to the same directory.
#[must_use]
pub fn journal_path_from(directory: &Path, journal: &Path) -> String {
    let from: Vec<_> = directory.components().collect();
    let to: Vec<_> = journal.components().collect();
    let is_name = |part: &Component<'_>| matches!(part, Component::Normal(_));
    let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
    // Keep the absolute path if the two directories share nothing but the root.
    let shares_a_name = from[..common].iter().any(is_name);
    if journal.is_absolute() && !shares_a_name {
        return journal.to_string_lossy().into_owned();
    }
    let steps_up = from[common..].iter().map(|_| Component::ParentDir);
    let steps_down = to[common..].iter().copied();
    let path: PathBuf = steps_up.chain(steps_down).collect();
    path.to_string_lossy().into_owned()
}

/// Resolves a journal path against `directory`. This is the inverse of [`journal_path_from`].
fn journal_at(directory: &Path, path: &str) -> PathBuf {
    let mut journal = PathBuf::new();
    for part in directory.join(path).components() {
        match part {
            Component::ParentDir if journal.file_name().is_some() => {
                journal.pop();
            }
            part => journal.push(part),
        }
    }
    journal
}

/// Reads `journal.dat`. `None` if the directory needs no journal.
///
/// # Errors
/// When the disk fails, or (as `InvalidData`) when the file is damaged.
pub(crate) fn read_journal_mark(disk: &dyn Disk, directory: &Path) -> io::Result<Option<JournalMark>> {
    let path = directory.join(JOURNAL_FILE);
    match read_file(disk, &path, MAX_MARK) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(invalid(&path, "the file is too long"))
        }
        Err(error) => Err(error),
        Ok(bytes) => match JournalMark::decode(&bytes.into()) {
            Ok(mark) => Ok(Some(mark)),
            Err(error) => Err(invalid(&path, &format!("the file is damaged ({error})"))),
        },
    }
}

/// Returns whether the directory's journal or its `journal.dat` is damaged. A journal that is missing
/// entirely does not count as damaged, because its disk may just not be mounted.
pub(super) fn is_damaged(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    let lacks_files = || {
        let Some(mark) = read_journal_mark(disk, directory)? else { return Ok(false) };
        let contents = JournalContents::read(disk, &journal_at(directory, &mark.journal))?;
        // This is the right journal, or what a repair has left of it. If it does not know the mark, it has
        // lost files.
        let is_same_journal = contents.was_damaged || journal_id(contents.newest) == journal_id(mark.since);
        io::Result::Ok(is_same_journal && !contents.is_journal_of(&mark))
    };
    match lacks_files() {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        result => result,
    }
}

/// The journal entries that a replica wrote since its last start, grouped by log.
type Entries = BTreeMap<Decree, Vec<JournalEntry>>;

/// Reads the journal entries that belong to `directory`. Returns `None` if the directory needs no journal.
fn entries_of(
    disk: &dyn Disk,
    directory: &Path,
    earlier: Option<&EarlierRuns>,
) -> io::Result<Option<(JournalKey, Entries)>> {
    let Some(mark) = read_journal_mark(disk, directory)? else { return Ok(None) };
    let journal = journal_at(directory, &mark.journal);
    let explain = |error: io::Error| {
        let journal = journal.display();
        let text =
            format!("the newest records may be in the journal {journal}, which cannot be read: {error}");
        io::Error::new(error.kind(), text)
    };
    let is_this_journal =
        |runs: &&EarlierRuns| runs.directory == journal && runs.contents.is_journal_of(&mark);
    let all = match earlier.filter(is_this_journal) {
        Some(earlier) => earlier.contents.entries_of_run(mark.key),
        None => {
            let contents = JournalContents::read(disk, &journal).map_err(explain)?;
            if !contents.is_journal_of(&mark) {
                let fault = if contents.was_damaged { "were damaged and set aside" } else { "are missing" };
                return Err(explain(invalid(&journal, &format!("the files of the last run {fault}"))));
            }
            contents.entries_of_run(mark.key)
        }
    };
    let mut logs = Entries::new();
    for entry in all {
        logs.entry(entry.log).or_default().push(entry);
    }
    Ok(Some((mark.key, logs)))
}

/// Opens a log file. Returns `None` if the file was deleted because a checkpoint covers it.
fn open_log(
    disk: &dyn Disk,
    directory: &Path,
    log: Decree,
    mode: OpenMode,
) -> io::Result<Option<Arc<dyn DiskFile>>> {
    match disk.open(&directory.join(FileName::Log(log).to_string()), mode) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}

/// The number of writes that the journal contains and the logs of `directory` do not. The replica replays
/// these writes at its next start.
///
/// # Errors
/// When the journal cannot be read, or the disk fails.
pub(crate) fn missing_from_logs(disk: &dyn Disk, directory: &Path) -> io::Result<usize> {
    let mut missing = 0;
    let Some((_, logs)) = entries_of(disk, directory, None)? else { return Ok(0) };
    for (log, entries) in logs {
        let Some(file) = open_log(disk, directory, log, OpenMode::Read)? else { continue };
        for entry in entries {
            if !is_in_log(&*file, &entry)? {
                missing += 1;
            }
        }
    }
    Ok(missing)
}

/// Copies the records that exist only in the journal to the logs of `directory`. Afterwards the directory
/// needs no journal. A replica does this at every start; a tool must hold the lock of the directory.
///
/// # Errors
/// When the journal cannot be read, or the disk fails. The records stay in the journal.
pub(crate) fn recover_from_journal(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    recover(disk, directory, None)
}

/// Like [`recover_from_journal`]. `earlier` holds the journal's contents, if the caller has already read
/// them.
pub(crate) fn recover(
    disk: &dyn Disk,
    directory: &Path,
    earlier: Option<&mut EarlierRuns>,
) -> io::Result<()> {
    let Some((key, logs)) = entries_of(disk, directory, earlier.as_deref())? else { return Ok(()) };
    for (log, entries) in logs {
        if let Some(file) = open_log(disk, directory, log, OpenMode::Write)? {
            let skipped = write_again(&*file, &entries)?;
            record_skipped_as_lost(disk, directory, skipped)?;
        }
    }
    disk.remove(&directory.join(JOURNAL_FILE))?;
    disk.sync_dir(directory)?;
    guard::update(disk, directory)?;
    if let Some(earlier) = earlier {
        earlier.mark_recovered(disk, key)?;
    }
    Ok(())
}

/// Rewrites journal entries to `log`, stopping at a gap or a conflicting record. Returns the entries that
/// were not written.
///
/// Any bytes after the entries are kept. Such bytes come from an interrupted write, or from another program
/// that appended to the log. The replica handles them at startup as usual.
fn write_again<'a>(log: &dyn DiskFile, entries: &'a [JournalEntry]) -> io::Result<&'a [JournalEntry]> {
    let Some(first) = entries.first() else { return Ok(&[]) };
    let mut unwritten = entries;
    while let [entry, later @ ..] = unwritten {
        let leaves_gap = log.size()? < entry.offset;
        if leaves_gap {
            break;
        }
        // A replica may have run here without the journal, and have logged other records.
        if !is_in_log(log, entry)? && has_other_record(log, entry)? {
            break;
        }
        log.write_at(entry.offset, &entry.bytes)?;
        unwritten = later;
    }
    // A plain sync may miss pages that an earlier failed write has left in the cache [HARD-63].
    log.rewrite(first.offset)?;
    Ok(unwritten)
}

/// Durably records a data loss if any journal entries could not be written back to the logs. Those entries
/// may have been acknowledged, and the journal is about to drop them. The loss stays recorded even if the
/// logs or the progress file change later [HARD-398].
fn record_skipped_as_lost(disk: &dyn Disk, directory: &Path, skipped: &[JournalEntry]) -> io::Result<()> {
    if skipped.is_empty() {
        return Ok(());
    }
    // First the progress file records how far the skipped entries reached, then the promise file records the
    // loss.
    let mut progress = read_progress(disk, directory)?.without_newest();
    for entry in skipped {
        LogScanner::new(&entry.bytes[..])?.records_from(0, |_, record| {
            if let Record::Vote(vote) = record {
                // A linked entry (protocol version 7) may never be committed. So record the decree that the
                // entry reports as committed, instead of the entry's own decree.
                let reached = if vote.is_linked() { vote.chosen_before() } else { vote.decree() };
                progress.chosen = progress.chosen.max(reached);
                progress.configuration = progress.configuration.max(vote.header().configuration);
            }
        })?;
    }
    write_progress(disk, directory, &progress)?.sync()?;
    disk.sync_dir(directory)?;
    let lost = Promise { promised: Ballot::EMPTY, relearn: Some(Promise::all_lost(progress.configuration)) };
    let promise = match read_promise(disk, directory) {
        // A damaged promise file needs no update: at startup, the replica will either fail or assume that it
        // has lost data.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(()),
        known => known?.merge(lost),
    };
    guard::raise(disk, directory)?;
    // Create the temporary file next to the promise file, because the `Temp` directory may not exist when a
    // tool runs this code.
    let new = directory.join(format!("{PROMISE_FILE}.tmp"));
    let file = disk.open(&new, OpenMode::Write).or_else(|_| disk.open(&new, OpenMode::Create))?;
    file.set_len(0)?;
    file.write_at(0, &promise.encode())?;
    file.sync()?;
    drop(file);
    disk.rename(&new, &directory.join(PROMISE_FILE))?;
    disk.sync_dir(directory)
}

fn is_in_log(log: &dyn DiskFile, entry: &JournalEntry) -> io::Result<bool> {
    let mut present = vec![0; entry.bytes.len()];
    let count = log.read_at(entry.offset, &mut present)?;
    Ok(entry.bytes == present[..count])
}

/// Compares the log records in a journal entry with the log at the same offsets. Returns whether the log
/// holds a different complete record in place of any of them.
fn has_other_record(log: &dyn DiskFile, entry: &JournalEntry) -> io::Result<bool> {
    let mut expected = LogScanner::new(&entry.bytes[..])?;
    let mut present = LogScanner::within(log, entry.offset, log.size()?);
    while let Ok(Step::Record { record, .. }) = expected.step() {
        match present.step() {
            Ok(Step::Record { record: found, .. }) if found == record => {}
            Ok(Step::Record { .. }) => return Ok(true),
            Err(LogFault { reason: FaultReason::Io(error), .. }) => return Err(error),
            Ok(Step::End(_)) | Err(_) => break,
        }
    }
    Ok(false)
}
