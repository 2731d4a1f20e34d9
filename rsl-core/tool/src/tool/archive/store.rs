//! Writes an archive. No byte ever changes: each run of the archiver begins a new segment, whose header says
//! how much of the previous one counts.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rsl_core::types::{Decree, SetId};
use rsl_core_node::replicated::Time;
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{Disk, DiskFile, OpenMode};

use super::clock::{Calendar, Clock, TOLERANCE};
use super::index::{FORMAT, Index, Notes, write_whole};
use super::names::{Base, INDEX, segment_name};
use super::outline::{Outline, Range, extend_runs, spans};
use super::resume;
use super::retention::{Expiry, NotDeleted};
use super::segment::{Entry, Extent, Header};
use super::standing::{Decisions, Held, Standing};
use super::witnesses::Witnesses;

/// A program such as `rclone` sends the whole newest segment each time, so segments stay small.
const SEGMENT_LEN: u64 = 64 << 20;
const BUFFER_LEN: usize = 1 << 20;
/// One sync covers all entries of this time.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);
const INDEX_INTERVAL: Duration = Duration::from_secs(1);
/// How often the index is written if only its time has changed.
const IDLE_INDEX_INTERVAL: Duration = Duration::from_secs(60);
/// How often all files that a restore needs are looked at.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const DEFAULT_KEEP: Duration = Duration::from_secs(7 * 86_400);

/// The segment that is being written.
struct OpenSegment {
    file: Arc<dyn DiskFile>,
    written: u64,
    buffer: Vec<u8>,
}

impl OpenSegment {
    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            // The write would give a file that somebody has cut its length again.
            if self.file.size()? < self.written {
                return Err(io::Error::other("the newest segment is cut"));
            }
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
    pub(super) clock: Clock,
    pub(super) calendar: Calendar,
    /// In ascending order, with those that are withdrawn.
    held: Vec<Held>,
    decisions: Decisions,
    runs: Vec<Range>,
    /// The decree after which the log is followed. `None` until the first checkpoint is known.
    position: Option<Decree>,
    pub(super) witnesses: Witnesses,
    pub(super) members: Vec<String>,
    /// The `--keep` that the index records.
    pub(super) keep: Option<Duration>,
    /// The deletion that is under way. The index leaves its bases out.
    expiry: Option<Expiry>,
    /// Why the newest segment is not known to be durable. Only retention runs until the next open.
    failure: Option<(io::ErrorKind, String)>,

    /// The segments before the newest one.
    closed: Vec<Extent>,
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
    /// No request after this decree was acknowledged before this time. Unlike `caught_up`, that is a fact
    /// about the set, which no loss of a file changes.
    frontier: Option<(Decree, Time)>,
    /// See [`Notes::idle`].
    idle: Option<[u64; 2]>,

    /// The index as it was written, and as it was due at that time.
    written_index: Option<(Index, Instant)>,
    next_index: Option<Index>,
    index_due: Instant,
    check_due: Instant,
}

impl Store {
    /// `outline` is that of the directory, unless the archive is new. A disk that takes no writes fails the
    /// later calls, and not this one, because only retention can make room on it.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        set: SetId,
        outline: Option<&Outline>,
        clock: Clock,
    ) -> io::Result<Store> {
        let now = clock();
        let mut store = Store {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            set,
            clock,
            calendar: Calendar::new(outline.and_then(resume::dates_of), now),
            held: Vec::new(),
            decisions: Decisions::default(),
            runs: Vec::new(),
            position: None,
            witnesses: Witnesses::after(Decree::ZERO),
            members: Vec::new(),
            keep: None,
            expiry: None,
            failure: None,
            closed: Vec::new(),
            open: None,
            newest: None,
            durable: None,
            lost_end: None,
            synced_at: now.steady,
            caught_up: None,
            durably_caught_up: None,
            frontier: None,
            idle: None,
            written_index: None,
            next_index: None,
            index_due: now.steady,
            check_due: now.steady + CHECK_INTERVAL,
        };
        let Some(outline) = outline else { return Ok(store) };
        let rewritten = resume::rewrite_tail(&**disk, outline);
        // The rewrite empties the cache, and only the bytes that it has found count.
        let reread = rewritten.as_ref().is_ok_and(|is_rewritten| *is_rewritten).then(|| outline.again());
        let reread = reread.transpose().map_err(io::Error::other)?;
        let outline = reread.as_ref().unwrap_or(outline);
        store.resume(outline)?;
        // The index must not call the bytes durable that will replace lost ones.
        let secured = rewritten.and_then(|_| resume::set_aside(&**disk, outline));
        let secured = secured.and_then(|()| if store.lost_end.is_some() { store.commit() } else { Ok(()) });
        store.failure = secured.err().map(|error| (error.kind(), error.to_string()));
        Ok(store)
    }

    fn resume(&mut self, outline: &Outline) -> io::Result<()> {
        let bases = outline.bases.iter().chain(&outline.withdrawn);
        self.held = bases.filter_map(|base| outline.held(base).ok()).collect();
        self.held.sort_unstable_by_key(|held| held.base);
        self.decisions = resume::decisions_of(outline);
        self.runs = outline.runs.clone();
        if let Some(index) = &outline.index {
            self.members = index.members.clone();
            self.keep = index.keep.map(Duration::from_secs);
            self.idle = index.notes.as_ref().and_then(|notes| notes.idle);
        }
        self.closed = outline.segments.clone();
        self.newest = self.closed.pop();
        self.durable = self.newest;
        self.lost_end = outline.lost_end();
        self.frontier = outline.caught_up().map(|time| (outline.end, Time::reaching(time)));
        if let Some((first, why)) = &outline.unreadable
            && self.newest.is_none_or(|newest| *first >= newest.first)
        {
            return Err(io::Error::other(format!("{why}; if that lasts, move the file away")));
        }

        match (self.runs.last().copied(), self.held.last()) {
            (Some(run), _) => {
                self.position = Some(run.last);
                self.witnesses = resume::witnesses_of(outline, run);
            }
            (None, Some(held)) => self.continue_after(held.base.decree),
            (None, None) => {}
        }
        let is_intact =
            outline.problems.is_empty() && self.held.len() == outline.bases.len() + outline.withdrawn.len();
        self.caught_up = outline.caught_up().filter(|_| is_intact);
        self.durably_caught_up = self.caught_up;
        self.doubt_future();
        Ok(())
    }

    fn require_sound_disk(&self) -> io::Result<()> {
        self.failure.clone().map_or(Ok(()), |(kind, why)| Err(io::Error::new(kind, why)))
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

    pub(super) fn append(&mut self, vote: Vote, received: Time) -> io::Result<()> {
        let decree = vote.decree();
        // A time after the receipt is from a clock that has fallen since.
        let frontier = self.frontier.filter(|(last, time)| *last < decree && *time <= received);
        let entry = &Entry { received, caught_up: frontier.map(|(_, time)| time), vote };
        assert_eq!(self.position.map(Decree::next), Some(decree), "entries are archived in order");
        self.require_sound_disk()?;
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
        self.decisions.note(&entry.vote);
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

        let file = self.disk.open(&self.dir.join(name), OpenMode::Write)?;
        let len = bytes.len() as u64;
        self.open = Some(OpenSegment { file, written: len, buffer: Vec::new() });
        self.closed.extend(self.newest.replace(Extent { first, last: first, len }));
        self.durable = self.newest;
        Ok(())
    }

    fn end_segment(&mut self) -> io::Result<()> {
        self.sync()?;
        self.open = None;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.require_sound_disk()?;
        if let Some(open) = &mut self.open
            && self.durable != self.newest
        {
            // A second sync would succeed without the bytes of the first.
            let synced = open.flush().and_then(|()| open.file.sync());
            synced.inspect_err(|error| self.failure = Some((error.kind(), error.to_string())))?;
            open.file.leave_cache_before(open.written);
            self.synced_at = (self.clock)().steady;
        }
        self.durable = self.newest;
        self.durably_caught_up = self.caught_up;
        Ok(())
    }

    /// Syncs the segment, looks at the files and writes the index, each if it is due.
    pub(super) fn tick(&mut self) -> io::Result<()> {
        let now = (self.clock)().steady;
        self.doubt_future();
        let is_index_due = now >= self.index_due;
        if is_index_due {
            self.index_due = now + INDEX_INTERVAL;
            self.check_files(now).inspect_err(|_| self.forget_caught_up())?;
        }
        if self.durable == self.newest || now >= self.synced_at + SYNC_INTERVAL {
            self.sync()?;
        }
        if !is_index_due {
            return Ok(());
        }
        // The index stays one interval behind the files, so that a copy which takes it last is complete too.
        let present = self.index();
        let index = self.next_index.replace(present.clone()).unwrap_or(present);
        let is_current = self.written_index.as_ref().is_some_and(|(written, at)| {
            let has_time_advanced = written.caught_up.is_some() && written.caught_up < index.caught_up;
            let may_keep_time = has_time_advanced || written.caught_up == index.caught_up;
            written.is_like(&index) && may_keep_time && now < *at + IDLE_INDEX_INTERVAL
        });
        // Without an index, a restore takes the archive for a copy that broke off.
        if is_current { Ok(()) } else { self.write_index(index).inspect_err(|_| self.doubt_index()) }
    }

    /// Writes to an open file succeed even if somebody has deleted it. So this looks at the newest files each
    /// time, and once a minute at all from the base of a restore on.
    fn check_files(&mut self, now: Instant) -> io::Result<()> {
        let mut bases: Vec<&Held> = self.usable().collect();
        let mut segments = Vec::from_iter(self.durable);
        let is_thorough = now >= self.check_due;
        let version = self.decisions.version_with(&self.held);
        let first = bases.iter().rposition(|held| is_thorough && held.is_first(version));
        bases.drain(..first.unwrap_or(bases.len().saturating_sub(1)));
        if is_thorough {
            let after = bases.first().map(|held| held.base.decree).unwrap_or_default();
            segments.extend(self.closed.iter().filter(|segment| segment.last > after));
        }
        let bases = bases.iter().map(|held| (held.base.name(), held.len));
        for (name, len) in
            bases.chain(segments.iter().map(|segment| (segment_name(segment.first), segment.len)))
        {
            let size = self.disk.open(&self.dir.join(&name), OpenMode::Read).and_then(|file| file.size());
            if size.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))? < len {
                return Err(io::Error::other(format!("{name}: it is cut")));
            }
        }

        let is_lost = |(index, _): &mut (Index, Instant)| {
            self.disk.open(&self.dir.join(INDEX), OpenMode::Read).is_err()
                || (is_thorough && !index.is_in(&*self.disk, &self.dir))
        };
        self.written_index.take_if(is_lost);
        if is_thorough {
            self.check_due = now + CHECK_INTERVAL;
        }
        Ok(())
    }

    fn doubt_index(&mut self) {
        if self.written_index.is_none() {
            self.forget_caught_up();
        }
    }

    /// A time from a clock that was ahead would silence the alerts until it has come.
    fn doubt_future(&mut self) {
        if self.caught_up.max(self.durably_caught_up) > Some((self.clock)().wall + TOLERANCE) {
            self.forget_caught_up();
        }
    }

    const fn forget_caught_up(&mut self) {
        self.caught_up = None;
        self.durably_caught_up = None;
    }

    /// Hands the appended entries to the operating system, so that a kill loses none of them.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.open.as_mut().map_or(Ok(()), OpenSegment::flush)
    }

    /// Makes everything durable, with an exact index.
    pub(super) fn commit(&mut self) -> io::Result<()> {
        self.sync()?;
        self.next_index = None;
        self.write_index(self.index())
    }

    fn write_index(&mut self, index: Index) -> io::Result<()> {
        index.clone().write(&*self.disk, &self.dir)?;
        self.written_index = Some((index, (self.clock)().steady));
        Ok(())
    }

    fn index(&self) -> Index {
        let listed = self.held.iter().filter(|held| !self.is_expiring(held));
        let bases: Vec<Base> = self.usable().map(|held| held.base).collect();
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
            bases: listed.map(|held| held.base.name()).collect(),
            newest_segment: newest.map(|newest| [newest.first.0, newest.last.0]),
            spans: spans(&bases, &runs).iter().map(|span| [span.first.0, span.last.0]).collect(),
            keep: self.keep.map(|keep| keep.as_secs()),
            checksum: String::new(),
            notes: Some(Notes {
                synced: self.durable.map(|durable| [durable.first.0, durable.len]),
                idle: self.idle,
                // A deletion that breaks off must not bring a withdrawn base back.
                doubts: (self.held.iter().filter(|held| held.standing != Standing::Confirmed))
                    .map(|held| (held.base.name(), held.standing))
                    .collect(),
                decisions: self.decisions,
                dates: self.calendar.dates(),
                checksum: String::new(),
            }),
        }
    }

    /// Records that every request that was acknowledged before `time` is appended, and that any further votes
    /// up to `passed` are empty.
    pub(super) fn note_caught_up(&mut self, time: SystemTime, passed: Decree) {
        self.frontier = self.position.map(|position| (position, Time::reaching(time)));
        if let Some(position) = self.position.filter(|position| *position < passed) {
            self.idle = Some([position.0, passed.0]);
        }
        if self.needed_base().is_none() && self.lost_decree().is_none() {
            self.caught_up = Some(time);
        }
    }

    /// The last decree that the files have lost or only a withdrawn base has, unless it is back. A restore of
    /// all is refused until then.
    pub(super) fn lost_decree(&self) -> Option<Decree> {
        let of_bases = self.held.last().map(|held| held.base.decree);
        self.lost_end.map(|lost| lost.last).max(of_bases).filter(|last| *last > self.last_archived())
    }

    /// The last decree that a segment or a base has.
    pub(super) fn last_archived(&self) -> Decree {
        self.newest
            .map(|newest| newest.last)
            .max(self.newest_base().map(|base| base.decree))
            .unwrap_or_default()
    }

    pub(super) const fn durably_caught_up(&self) -> Option<SystemTime> {
        self.durably_caught_up
    }

    pub(super) fn held(&self) -> &[Held] {
        &self.held
    }

    fn is_expiring(&self, held: &Held) -> bool {
        self.expiry.as_ref().is_some_and(|expiry| expiry.takes(&held.base))
    }

    /// The bases from which a restore picks.
    fn usable(&self) -> impl DoubleEndedIterator<Item = &Held> {
        self.held.iter().filter(|held| held.standing != Standing::Withdrawn && !self.is_expiring(held))
    }

    pub(super) fn bases(&self) -> Vec<Base> {
        self.usable().map(|held| held.base).collect()
    }

    pub(super) fn newest_base(&self) -> Option<Base> {
        self.usable().next_back().map(|held| held.base)
    }

    /// The newest base, if its source has not confirmed it.
    pub(super) fn unconfirmed_base(&self) -> Option<Base> {
        self.usable().next_back().filter(|held| held.standing != Standing::Confirmed).map(|held| held.base)
    }

    /// If no base leads to the state that the set has after the newest entry, returns the lowest decree of a
    /// base that would.
    pub(super) fn needed_base(&self) -> Option<Decree> {
        self.base_for_log().max(self.base_for_choice())
    }

    /// The lowest decree of a base from which the entries lead to the newest one, if there is no such base.
    pub(super) fn base_for_log(&self) -> Option<Decree> {
        let Some(position) = self.position else { return Some(Decree(1)) };
        let run = self.runs.last().filter(|run| run.last == position);
        let lowest = run.map_or(position, |run| run.first.previous());
        self.newest_base().is_none_or(|base| base.decree < lowest).then_some(lowest)
    }

    /// The lowest decree of a base that `rsl choose-state` has made necessary.
    pub(super) fn base_for_choice(&self) -> Option<Decree> {
        self.usable().next_back()?.lacks(self.decisions.choice?)
    }

    /// Like [`base_for_choice`](Self::base_for_choice), for a later record, which no checkpoint may follow.
    pub(super) fn base_for_newest_chosen(&self) -> Option<Decree> {
        self.usable().next_back()?.lacks(self.decisions.newest_chosen?)
    }

    /// The number of holes after the oldest base, including one that no base follows yet.
    pub(super) fn gaps(&self) -> usize {
        let mut spans = spans(&self.bases(), &self.runs);
        // A base that is ahead of the log is no sign of a gap.
        spans.retain(|span| Some(span.first) <= self.position);
        let is_open = spans.last().is_some_and(|span| Some(span.last) < self.position);
        spans.len().saturating_sub(1) + usize::from(is_open)
    }

    /// Lists a base whose file is durable. The segment ends, so that retention can delete it with the
    /// previous base.
    pub(super) fn add_base(&mut self, base: Base, standing: Standing) -> io::Result<()> {
        let held = Held::read(&*self.disk, &self.dir, base, Some(standing)).map_err(io::Error::other)?;
        self.held.retain(|other| other.base != base);
        self.held.push(held);
        self.held.sort_unstable_by_key(|held| held.base);
        self.end_segment()
    }

    pub(super) fn set_standing(&mut self, base: Base, standing: Standing) -> io::Result<()> {
        for held in self.held.iter_mut().filter(|held| held.base == base) {
            held.standing = standing;
        }
        self.note_loss_of_base();
        if standing == Standing::Withdrawn { self.commit() } else { Ok(()) }
    }

    fn note_loss_of_base(&mut self) {
        if self.base_for_log().is_some() || self.lost_decree().is_some() {
            self.forget_caught_up();
        }
    }

    /// The time to keep without `--keep`. A run by hand must not delete what the service has kept.
    pub(super) fn default_keep(&self) -> Duration {
        self.keep.unwrap_or_default().max(DEFAULT_KEEP)
    }

    /// What retention may delete now.
    pub(super) fn expired(&mut self, keep: Duration) -> Option<Expiry> {
        let today = self.calendar.advance((self.clock)(), keep);
        Expiry::of(&self.held, self.decisions.version_with(&self.held), keep, today)
    }

    /// Takes the bases out of the index, before [`Expiry::delete`] deletes them.
    pub(super) fn begin_deleting(&mut self, expiry: &Expiry) {
        self.expiry = Some(expiry.clone());
        // On a full disk the index cannot be written until the files are deleted.
        drop(self.commit());
    }

    pub(super) fn end_deleting(&mut self, expiry: &Expiry, result: &Result<(), NotDeleted>) {
        self.expiry = None;
        match result {
            Ok(()) => {
                self.held.retain(|held| !expiry.takes(&held.base));
                let newest = self.runs.last().copied();
                self.runs.retain(|run| run.last > expiry.oldest.decree || Some(*run) == newest);
                self.closed.retain(|segment| segment.last > expiry.oldest.decree);
            }
            Err(NotDeleted::Damaged(base, _)) => {
                self.held.retain(|held| held.base != *base);
                // The file still tells a restore that the archive has had its decree.
                let first = self.last_archived().next();
                if base.decree >= first && self.lost_decree() < Some(base.decree) {
                    self.lost_end = Some(Range { first, last: base.decree });
                }
            }
            Err(NotDeleted::Io(_)) => {
                let is_present =
                    |base: Base| self.disk.open(&self.dir.join(base.name()), OpenMode::Read).is_ok();
                self.held = self.held.iter().copied().filter(|held| is_present(held.base)).collect();
            }
        }
        self.note_loss_of_base();
    }
}
