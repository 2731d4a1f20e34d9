//! Writes an archive. No byte is ever overwritten: each run of the archiver begins a new segment, whose
//! header says how much of the previous one counts.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rsl_core::format::{LOCK_FILE, OWNER_FILE};
use rsl_core::storage::tools::create_directories;
use rsl_core::storage::{DirLock, Disk, DiskFile, LockError, OpenMode};
use rsl_core::types::{Decree, SetId};

use super::index::{FORMAT, Index, write_whole};
use super::names::{Base, INDEX, Listing, UNFINISHED, segment_name};
use super::outline::{Depth, Outline, Range, check_base, extend_runs, spans};
use super::segment::{Entry, Extent, Header};
use super::witnesses::Witnesses;

/// A program such as `rclone` sends the whole newest segment each time, so segments stay small.
const SEGMENT_LEN: u64 = 64 << 20;
const BUFFER_LEN: usize = 1 << 20;
/// One sync covers all entries of this time.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);
const INDEX_INTERVAL: Duration = Duration::from_secs(1);
/// How often the index is written if only its time has changed.
const IDLE_INDEX_INTERVAL: Duration = Duration::from_secs(60);
const DEFAULT_KEEP: Duration = Duration::from_secs(7 * 86_400);

/// Creates the directory if necessary, locks it, and deletes the files that an earlier run left unfinished.
pub(super) fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DirLock>, String> {
    let failed = |error: io::Error| error.to_string();
    if disk.list(dir).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        create_directories(disk, dir).map_err(failed)?;
    }
    let listing = Listing::read(disk, dir).map_err(failed)?;
    let is_archive = listing.has_data() || Index::read(disk, dir).is_ok_and(|index| index.is_some());
    let is_foreign =
        |name: &&str| ![LOCK_FILE, OWNER_FILE, "lost+found"].contains(name) && !is_unfinished(name);
    let mut names = listing.others.iter().map(String::as_str).chain(listing.has_index.then_some(INDEX));
    if !is_archive && let Some(name) = names.find(is_foreign) {
        return Err(format!("it holds {name} and no archive: name an empty directory"));
    }
    let lock = disk.lock(dir).map_err(|error| match error {
        LockError::Held { .. } => format!("{error}: only one archiver can write an archive"),
        error => error.to_string(),
    })?;
    for name in Listing::read(disk, dir).map_err(failed)?.others.iter().filter(|name| is_unfinished(name)) {
        disk.remove(&dir.join(name)).map_err(failed)?;
    }
    Ok(lock)
}

fn is_unfinished(name: &str) -> bool {
    name.ends_with(UNFINISHED)
        && [INDEX, "log_", "base", "rsl-backup-"].iter().any(|own| name.starts_with(own))
}

/// The segment that is being written.
struct OpenSegment {
    file: Arc<dyn DiskFile>,
    written: u64,
    buffer: Vec<u8>,
}

impl OpenSegment {
    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.file.write_at(self.written, &self.buffer)?;
        }
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        self.buffer.shrink_to(2 * BUFFER_LEN);
        Ok(())
    }
}

/// An archive whose directory the caller has locked. After an error it must be opened again.
pub(super) struct Store {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) set: SetId,
    bases: Vec<Base>,
    runs: Vec<Range>,
    /// The decree after which the log is followed. `None` until the first checkpoint is known.
    position: Option<Decree>,
    pub(super) witnesses: Witnesses,
    pub(super) members: Vec<String>,
    /// The `--keep` that the index records.
    pub(super) keep: Option<Duration>,
    /// The bases before this decree are being deleted, so the index leaves them out.
    kept_from: Decree,

    open: Option<OpenSegment>,
    /// The newest segment with all that was appended, and with what of that is durable.
    newest: Option<Extent>,
    durable: Option<Extent>,
    /// What the files had lost at their end. The index keeps it, so that no restore silently lacks it.
    lost_end: Option<Range>,
    synced_at: Instant,
    /// When the archive last had every acknowledged request, and the same for its durable part.
    caught_up: Option<SystemTime>,
    durably_caught_up: Option<SystemTime>,

    /// The index as it was written, and as it was due at that time.
    written_index: Option<(Index, Instant)>,
    next_index: Option<Index>,
    index_due: Instant,
}

impl Store {
    /// `outline` is that of the directory, unless the archive is new.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        set: SetId,
        outline: Option<&Outline>,
    ) -> io::Result<Store> {
        let now = Instant::now();
        let mut store = Store {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            set,
            bases: Vec::new(),
            runs: Vec::new(),
            position: None,
            witnesses: Witnesses::after(Decree::ZERO),
            members: Vec::new(),
            keep: None,
            kept_from: Decree::ZERO,
            open: None,
            newest: None,
            durable: None,
            lost_end: None,
            synced_at: now,
            caught_up: None,
            durably_caught_up: None,
            written_index: None,
            next_index: None,
            index_due: now,
        };
        if let Some(outline) = outline {
            store.resume(outline)?;
        }
        Ok(store)
    }

    fn resume(&mut self, outline: &Outline) -> io::Result<()> {
        self.bases = outline.bases.clone();
        self.runs = outline.runs.clone();
        self.members = outline.index.as_ref().map(|index| index.members.clone()).unwrap_or_default();
        self.keep = outline.index.as_ref().and_then(|index| index.keep).map(Duration::from_secs);
        self.caught_up = outline.caught_up().filter(|_| outline.problems.is_empty());
        self.durably_caught_up = self.caught_up;
        self.newest = outline.segments.last().copied();
        self.durable = self.newest;
        self.lost_end = outline.lost_end();
        if let Some((first, why)) = &outline.unreadable
            && self.newest.is_none_or(|newest| *first >= newest.first)
        {
            return Err(io::Error::other(format!("{why}; if that lasts, move the file away")));
        }

        // Segments without a sound entry would be in the way of those that replace them.
        for (first, _) in Listing::read(&*self.disk, &self.dir)?.segments {
            if self.newest.is_none_or(|newest| first > newest.first) {
                let name = segment_name(first);
                self.disk.rename(&self.dir.join(&name), &self.dir.join(name + ".damaged"))?;
            }
        }
        // A killed archiver leaves writes that are not durable yet, and the next header will confirm them.
        if let Some(newest) = self.newest {
            self.disk.open(&self.dir.join(segment_name(newest.first)), OpenMode::Write)?.sync()?;
        }
        self.disk.sync_dir(&self.dir)?;

        match (self.runs.last().copied(), self.bases.last()) {
            (Some(run), _) => {
                self.position = Some(run.last);
                self.witnesses = witnesses_of(outline, run);
            }
            (None, Some(base)) => self.continue_after(base.decree),
            (None, None) => {}
        }
        Ok(())
    }

    pub(super) const fn position(&self) -> Option<Decree> {
        self.position
    }

    /// Follows the log after this decree, and gives up the decrees up to it.
    pub(super) fn continue_after(&mut self, decree: Decree) {
        assert!(self.position < Some(decree), "the archive never goes back");
        self.position = Some(decree);
        self.witnesses = Witnesses::after(decree);
    }

    pub(super) fn append(&mut self, entry: &Entry) -> io::Result<()> {
        let decree = entry.vote.decree();
        assert_eq!(self.position.map(Decree::next), Some(decree), "entries are archived in order");
        let continued = self.newest.filter(|newest| decree.follows(newest.last) && newest.len < SEGMENT_LEN);
        match (&mut self.open, continued) {
            (Some(open), Some(newest)) => {
                entry.put(&mut open.buffer);
                self.newest =
                    Some(Extent { last: decree, len: open.written + open.buffer.len() as u64, ..newest });
                if open.buffer.len() >= BUFFER_LEN {
                    open.flush()?;
                }
            }
            _ => self.begin_segment(entry)?,
        }
        self.position = Some(decree);
        extend_runs(&mut self.runs, Range { first: decree, last: decree });
        self.witnesses.add(&entry.vote);
        Ok(())
    }

    fn begin_segment(&mut self, entry: &Entry) -> io::Result<()> {
        self.end_segment()?;
        let first = entry.vote.decree();
        let mut bytes = Vec::new();
        Header { set: self.set, first, previous: self.newest }.put(&mut bytes);
        entry.put(&mut bytes);
        let name = segment_name(first);
        write_whole(&*self.disk, &self.dir, &name, &bytes)?;
        self.disk.sync_dir(&self.dir)?;

        let file = self.disk.open(&self.dir.join(name), OpenMode::Write)?;
        let len = bytes.len() as u64;
        self.open = Some(OpenSegment { file, written: len, buffer: Vec::new() });
        self.newest = Some(Extent { first, last: first, len });
        self.durable = self.newest;
        Ok(())
    }

    fn end_segment(&mut self) -> io::Result<()> {
        self.sync()?;
        self.open = None;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if let Some(open) = &mut self.open
            && self.durable != self.newest
        {
            open.flush()?;
            open.file.sync()?;
            open.file.leave_cache_before(open.written);
            self.synced_at = Instant::now();
        }
        self.durable = self.newest;
        self.durably_caught_up = self.caught_up;
        Ok(())
    }

    /// Syncs the segment and writes the index, each if it is due.
    pub(super) fn tick(&mut self) -> io::Result<()> {
        if self.durable == self.newest || self.synced_at.elapsed() >= SYNC_INTERVAL {
            self.sync()?;
        }
        if Instant::now() < self.index_due {
            return Ok(());
        }
        self.index_due = Instant::now() + INDEX_INTERVAL;
        // Writes to an open file succeed even if somebody has deleted it.
        let segment = self.newest.map(|newest| segment_name(newest.first));
        for name in segment.into_iter().chain(self.bases.last().map(Base::name)) {
            let opened = self.disk.open(&self.dir.join(&name), OpenMode::Read);
            opened.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;
        }
        // The index stays one interval behind the files, so that a copy which takes it last is complete too.
        let present = self.index();
        let index = self.next_index.replace(present.clone()).unwrap_or(present);
        let is_current = self.written_index.as_ref().is_some_and(|(written, at)| {
            let may_keep_time = at.elapsed() < IDLE_INDEX_INTERVAL && written.caught_up.is_some();
            let caught_up = if may_keep_time { &written.caught_up } else { &index.caught_up };
            *written == Index { caught_up: caught_up.clone(), ..index.clone() }
        });
        if is_current { Ok(()) } else { self.write_index(index) }
    }

    /// Hands the appended entries to the operating system, so that a kill loses none of them.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.open.as_mut().map_or(Ok(()), OpenSegment::flush)
    }

    /// Makes everything durable, with an exact index.
    pub(super) fn commit(&mut self) -> io::Result<()> {
        self.sync()?;
        self.next_index = None;
        self.write_index(self.index())?;
        self.disk.sync_dir(&self.dir)
    }

    fn write_index(&mut self, index: Index) -> io::Result<()> {
        index.clone().write(&*self.disk, &self.dir)?;
        self.written_index = Some((index, Instant::now()));
        Ok(())
    }

    fn index(&self) -> Index {
        let bases: Vec<Base> =
            self.bases.iter().filter(|base| base.decree >= self.kept_from).copied().collect();
        let durable_last = self.durable.map_or(Decree::ZERO, |durable| durable.last);
        let runs: Vec<Range> =
            self.runs.iter().map(|run| Range { last: run.last.min(durable_last), ..*run }).collect();
        let held = bases.last().map_or(durable_last, |base| base.decree.max(durable_last));
        let newest = self.durable.map(|durable| Range { first: durable.first, last: durable.last });
        let newest = self.lost_end.filter(|lost| lost.last > held).or(newest);
        Index {
            format: FORMAT,
            set: self.set.to_string(),
            members: self.members.clone(),
            caught_up: self.durably_caught_up.map(|time| humantime::format_rfc3339_millis(time).to_string()),
            bases: bases.iter().map(Base::name).collect(),
            newest_segment: newest.map(|newest| [newest.first.0, newest.last.0]),
            spans: spans(&bases, &runs).iter().map(|span| [span.first.0, span.last.0]).collect(),
            keep: self.keep.map(|keep| keep.as_secs()),
            checksum: String::new(),
        }
    }

    /// Records that every request that was acknowledged before `time` is appended.
    pub(super) fn note_caught_up(&mut self, time: SystemTime) {
        if self.needed_base().is_none() {
            self.caught_up = Some(time);
        }
    }

    pub(super) const fn durably_caught_up(&self) -> Option<SystemTime> {
        self.durably_caught_up
    }

    pub(super) fn bases(&self) -> &[Base] {
        &self.bases
    }

    /// If no base leads to the newest entry, returns the lowest decree of a base that would.
    pub(super) fn needed_base(&self) -> Option<Decree> {
        let Some(position) = self.position else { return Some(Decree(1)) };
        let run = self.runs.last().filter(|run| run.last == position);
        let lowest = run.map_or(position, |run| run.first.previous());
        self.bases.last().is_none_or(|base| base.decree < lowest).then_some(lowest)
    }

    /// The number of holes after the oldest base, including one that no base follows yet.
    pub(super) fn gaps(&self) -> usize {
        let mut spans = spans(&self.bases, &self.runs);
        // A base that is ahead of the log is no sign of a gap.
        spans.retain(|span| Some(span.first) <= self.position);
        let is_open = spans.last().is_some_and(|span| Some(span.last) < self.position);
        spans.len().saturating_sub(1) + usize::from(is_open)
    }

    /// Lists a base whose file is durable. The segment ends, so that retention can delete it with the
    /// previous base.
    pub(super) fn add_base(&mut self, base: Base) -> io::Result<()> {
        if !self.bases.contains(&base) {
            self.bases.push(base);
            self.bases.sort_unstable();
        }
        self.end_segment()
    }

    /// The time to keep without `--keep`. A run by hand must not delete what the service has kept.
    pub(super) fn default_keep(&self) -> Duration {
        self.keep.unwrap_or_default().max(DEFAULT_KEEP)
    }

    /// The base that retention must keep, if there are bases before it.
    pub(super) fn oldest_to_keep(&self, keep: Duration, now: SystemTime) -> Option<Base> {
        let is_old = |base: &&Base| now.duration_since(base.taken).is_ok_and(|age| age > keep);
        // Counting from the oldest one, a base from a time when the clock was behind deletes nothing early.
        self.bases.iter().take_while(is_old).skip(1).last().copied()
    }

    /// Takes the bases before `kept` out of the index, before [`delete_before`] deletes them.
    pub(super) fn begin_deleting(&mut self, kept: &Base) {
        self.kept_from = kept.decree;
        // On a full disk the index cannot be written until the files are deleted.
        drop(self.commit());
    }

    pub(super) fn end_deleting(&mut self, kept: &Base, result: &Result<(), NotDeleted>) {
        self.kept_from = Decree::ZERO;
        match result {
            Ok(()) => {
                self.bases.retain(|base| base >= kept);
                let newest = self.runs.last().copied();
                self.runs.retain(|run| run.last > kept.decree || Some(*run) == newest);
            }
            Err(NotDeleted::Damaged(_)) => self.bases.retain(|base| base != kept),
            Err(NotDeleted::Io(_)) => {
                let is_present =
                    |base: &Base| self.disk.open(&self.dir.join(base.name()), OpenMode::Read).is_ok();
                self.bases = self.bases.iter().copied().filter(is_present).collect();
            }
        }
    }
}

/// Reads the segments of `run` from the newest one backwards, until one has an entry that is not empty.
fn witnesses_of(outline: &Outline, run: Range) -> Witnesses {
    let mut witnesses = Witnesses::after(run.last);
    for segment in outline.segments.iter().rev().take_while(|segment| segment.first >= run.first) {
        let mut found = Witnesses::after(segment.first.previous());
        let read = outline.entries(segment.first.previous(), segment.last, |entry| {
            found.add(&entry.vote);
            ControlFlow::Continue(())
        });
        if read.is_err() {
            break;
        }
        witnesses = found;
        if !witnesses.is_empty() {
            break;
        }
    }
    witnesses
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NotDeleted {
    #[error("{0}; so the files before it stay")]
    Damaged(String),
    #[error("old files cannot be deleted: {0}")]
    Io(#[from] io::Error),
}

/// Deletes the bases before `kept`, and the segments that it covers, if it is intact. The newest segment
/// stays.
pub(super) fn delete_before(disk: &dyn Disk, dir: &Path, kept: &Base) -> Result<(), NotDeleted> {
    check_base(disk, dir, kept, Depth::Everything).map_err(NotDeleted::Damaged)?;
    let listing = Listing::read(disk, dir)?;
    for base in listing.bases.iter().filter(|base| *base < kept && base.set == kept.set) {
        disk.remove(&dir.join(base.name()))?;
    }
    // A base that came back after a power failure would make its segments look lost.
    disk.sync_dir(dir)?;
    for pair in listing.segments.windows(2).take_while(|pair| pair[1].0 <= kept.decree.next()) {
        disk.remove(&dir.join(segment_name(pair[0].0)))?;
    }
    Ok(disk.sync_dir(dir)?)
}
