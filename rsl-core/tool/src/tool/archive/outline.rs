//! What an archive holds, what is wrong with it, and the reading of its entries. Nothing here writes.
//!
//! A *run* is a range of decrees that the segments hold without a hole. A *span* is a range of decrees after
//! which the state can be restored: it begins with a base, and a run continues it.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rsl_core::types::{Decree, SetId};
use rsl_core_node::replicated::{Clients, Rules, Time, load_head};
use rsl_core_storage::{CheckpointReader, Disk};

use super::index::{Index, IndexError};
use super::names::{Base, INDEX, Listing, segment_name};
use super::segment::{Entry, Extent, Fault, Header, Reader};
use super::standing::{Decisions, Held, Standing};
use crate::tool::inspect::compressed::unpacked_len;

pub(super) const NO_LIMIT: Decree = Decree(u64::MAX);

/// A run or a span. Both ends are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) first: Decree,
    pub(super) last: Decree,
}

/// Adds decrees that follow all of `runs`.
pub(super) fn extend_runs(runs: &mut Vec<Range>, more: Range) {
    match runs.last_mut() {
        Some(run) if more.first.follows(run.last) => run.last = more.last,
        _ => runs.push(more),
    }
}

/// The last decree to which `runs` lead from the state after `base`.
pub(super) fn reach(runs: &[Range], base: Decree) -> Decree {
    runs.iter().find(|run| (run.first..=run.last).contains(&base.next())).map_or(base, |run| run.last)
}

pub(super) fn spans(bases: &[Base], runs: &[Range]) -> Vec<Range> {
    let mut spans = Vec::<Range>::new();
    for base in bases {
        let last = reach(runs, base.decree);
        match spans.last_mut() {
            Some(span) if base.decree <= span.last => span.last = span.last.max(last),
            _ => spans.push(Range { first: base.decree, last }),
        }
    }
    spans
}

/// How much of the files is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    /// The headers, and each segment whose length no later header confirms.
    Headers,
    Everything,
}

pub(super) struct Outline {
    disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) set: SetId,
    pub(super) index: Option<Index>,
    /// The bases and the parts of segments in which no damage was found, in ascending order.
    pub(super) bases: Vec<Base>,
    pub(super) segments: Vec<Extent>,
    /// The intact bases that are not in `bases`, because the archiver has withdrawn them.
    pub(super) withdrawn: Vec<Base>,
    pub(super) runs: Vec<Range>,
    /// The archive has had this decree, even if its file is now damaged or missing.
    pub(super) end: Decree,
    /// One sentence for each file that is damaged, cut or missing.
    pub(super) problems: Vec<String>,
    pub(super) lacks_index: bool,
    /// The newest segment that the system has failed to read, and the problem.
    pub(super) unreadable: Option<(Decree, String)>,
}

impl Outline {
    /// Returns `None` if no file names a set.
    pub(super) fn read(disk: &Arc<dyn Disk>, dir: &Path, depth: Depth) -> Result<Option<Outline>, String> {
        let mut problems = Vec::new();
        // The index is read first, because a running archiver lists only the files that it has written.
        let index = match Index::read(&**disk, dir) {
            Ok(index) => index,
            Err(later @ IndexError::Later(_)) => return Err(later.to_string()),
            Err(damage @ IndexError::Damaged(_)) => {
                problems.push(damage.to_string());
                None
            }
        };
        let listing = Listing::read(&**disk, dir).map_err(|error| error.to_string())?;
        let header = |(first, _): &(Decree, u64)| Reader::open(&**disk, dir, *first).map(|file| file.header);
        let set = (index.as_ref().and_then(|index| index.set.parse().ok()))
            .or_else(|| listing.bases.first().map(|base| base.set))
            .or_else(|| listing.segments.iter().find_map(|segment| Some(header(segment).ok()?.set)));
        let Some(set) = set else {
            return match listing.segments.first().map(header) {
                Some(Err(fault)) => Err(fault.into()),
                _ => Ok(None),
            };
        };
        let mut outline = Outline {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            set,
            index,
            bases: Vec::new(),
            segments: Vec::new(),
            withdrawn: Vec::new(),
            runs: Vec::new(),
            end: Decree::ZERO,
            problems,
            lacks_index: !listing.has_index,
            unreadable: None,
        };
        outline.add_bases(&listing, depth);
        outline.add_segments(&listing, depth);
        outline.note_files_of_index(&listing);
        Ok(Some(outline))
    }

    /// Like [`read`](Self::read), for a directory that must hold an archive.
    pub(super) fn require(disk: &Arc<dyn Disk>, dir: &Path, depth: Depth) -> Result<Outline, String> {
        Outline::read(disk, dir, depth)?.ok_or_else(|| "it holds no archive".to_owned())
    }

    /// Reads the headers once more.
    pub(super) fn again(&self) -> Result<Outline, String> {
        Outline::require(&self.disk, &self.dir, Depth::Headers)
    }

    fn add_bases(&mut self, listing: &Listing, depth: Depth) {
        for base in &listing.bases {
            if base.set != self.set {
                self.problems.push(format!("{}: it belongs to another set than {}", base.name(), self.set));
                continue;
            }
            self.end = self.end.max(base.decree);
            let is_withdrawn = self.standing_of(base) == Some(Standing::Withdrawn);
            match check_base(&*self.disk, &self.dir, base, depth) {
                Ok(()) if is_withdrawn => self.withdrawn.push(*base),
                Ok(()) => self.bases.push(*base),
                Err(why) => self.problems.push(why),
            }
        }
    }

    fn standing_of(&self, base: &Base) -> Option<Standing> {
        self.index.as_ref()?.standing_of(base)
    }

    /// Lets a withdrawn base of this decree count, unless another base has the decree.
    pub(super) fn admit(&mut self, decree: Decree) {
        if let Some(place) = self.withdrawn.iter().rposition(|base| base.decree == decree)
            && self.bases.iter().all(|base| base.decree != decree)
        {
            self.bases.push(self.withdrawn.remove(place));
            self.bases.sort_unstable();
        }
    }

    fn add_segments(&mut self, listing: &Listing, depth: Depth) {
        let oldest_base = listing.bases.first().map_or(Decree::ZERO, |base| base.decree);
        let headers: Vec<_> = listing.segments.iter().map(|(first, _)| self.header(*first)).collect();
        for (place, &(first, size)) in listing.segments.iter().enumerate() {
            self.end = self.end.max(first);
            let header = match &headers[place] {
                Ok(header) => header,
                Err(fault) => {
                    self.note_fault(first, fault.clone());
                    continue;
                }
            };
            // Retention deletes only the segments that the oldest base covers.
            if let Some(previous) = header.previous
                && previous.last > oldest_base
                && !listing.has_segment(previous.first)
            {
                self.note_missing(previous.first, previous.last);
            }
            let confirmed = (headers.get(place + 1))
                .and_then(|next| next.as_ref().ok()?.previous)
                .filter(|previous| previous.first == first);
            let extent = match confirmed {
                Some(extent) if depth == Depth::Headers && size >= extent.len => Some(extent),
                _ => self.scan(first, confirmed, listing.segments.get(place + 1).map(|(next, _)| *next)),
            };
            if let Some(extent) = extent {
                self.end = self.end.max(extent.last);
                self.segments.push(extent);
                extend_runs(&mut self.runs, Range { first, last: extent.last });
            }
        }
    }

    fn header(&self, first: Decree) -> Result<Header, Fault> {
        let header = Reader::open(&*self.disk, &self.dir, first)?.header;
        if header.set != self.set {
            return Err(Fault::damage(first, format_args!("it belongs to another set than {}", self.set)));
        }
        Ok(header)
    }

    /// Returns the sound part of a segment. What follows the `confirmed` part is an interrupted write, which
    /// the segment `next` has repeated.
    fn scan(&mut self, first: Decree, confirmed: Option<Extent>, next: Option<Decree>) -> Option<Extent> {
        let limit = confirmed.map(|extent| extent.last).or(next.map(Decree::previous));
        let mut sound = None::<Extent>;
        let mut read = || {
            let mut reader = Reader::open(&*self.disk, &self.dir, first)?;
            while sound.is_none_or(|sound| Some(sound.last) != limit) && reader.next_entry()?.is_some() {
                sound = reader.extent();
            }
            Ok(())
        };
        let result: Result<(), Fault> = read();

        let lacking = sound.map_or(first, |sound| sound.last.next());
        let in_index = self.newest_in_index().filter(|newest| newest.first == first);
        let expected = confirmed.map(|extent| extent.last).or(in_index.map(|newest| newest.last));
        // A segment is created with its first entry.
        let expected = expected.unwrap_or(first);
        if let Err(fault) = result {
            self.end = self.end.max(lacking);
            self.note_fault(first, fault);
        } else if lacking <= expected {
            let name = segment_name(first);
            self.problems.push(format!("{name}: it is cut, and lacks the decrees {lacking} to {expected}"));
        }
        sound
    }

    fn note_fault(&mut self, first: Decree, fault: Fault) {
        if fault.may_pass {
            self.unreadable = Some((first, fault.text.clone()));
        }
        self.problems.push(fault.text);
    }

    /// The end of the archive that its files have lost, from the beginning of the segment that had it.
    pub(super) fn lost_end(&self) -> Option<Range> {
        let last_entry = self.runs.last().map(|run| run.last);
        let last_base = self.bases.iter().chain(&self.withdrawn).map(|base| base.decree).max();
        let sound = last_entry.max(last_base).unwrap_or_default();
        let in_index = self.newest_in_index().filter(|newest| newest.last > sound);
        let first = in_index.map_or(sound.next(), |newest| newest.first);
        (self.end > sound).then_some(Range { first, last: self.end })
    }

    fn newest_in_index(&self) -> Option<Range> {
        let [first, last] = self.index.as_ref()?.newest_segment?.map(Decree);
        Some(Range { first, last })
    }

    fn note_missing(&mut self, first: Decree, last: Decree) {
        let problem = format!("{}: it is missing, with the decrees {first} to {last}", segment_name(first));
        if !self.problems.iter().any(|known| known.starts_with(&segment_name(first))) {
            self.problems.push(problem);
        }
    }

    /// Notes the files that only the index still knows.
    fn note_files_of_index(&mut self, listing: &Listing) {
        if let Some(newest) = self.newest_in_index() {
            self.end = self.end.max(newest.last);
            if !listing.has_segment(newest.first) {
                self.note_missing(newest.first, newest.last);
            }
        }
        let bases = self.index.iter().flat_map(|index| &index.bases).filter_map(|name| Base::parse(name));
        for base in bases.filter(|base| !listing.bases.contains(base)) {
            self.end = self.end.max(base.decree);
            self.problems.push(format!("{}: it is missing", base.name()));
        }
    }

    /// What to tell the operator about a missing or damaged index.
    pub(super) fn note_on_index(&self) -> Option<String> {
        let state = if self.lacks_index { "missing" } else { "damaged" };
        self.index.is_none().then(|| {
            format!("{INDEX} is {state}, so nothing shows whether the newest files are there, as after a copy that broke off")
        })
    }

    pub(super) fn spans(&self) -> Vec<Range> {
        spans(&self.bases, &self.runs)
    }

    pub(super) fn caught_up(&self) -> Option<SystemTime> {
        humantime::parse_rfc3339(self.index.as_ref()?.caught_up.as_ref()?).ok()
    }

    pub(super) fn path_of(&self, base: &Base) -> PathBuf {
        self.dir.join(base.name())
    }

    /// What the state of a `Replicated` says of itself. `None` for any other service.
    pub(super) fn head_of(&self, base: &Base) -> Result<Option<(Rules, Clients, Time)>, String> {
        let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", base.name());
        let mut state =
            CheckpointReader::open(&*self.disk, &self.path_of(base)).map_err(|why| failed(&why))?;
        match load_head(&mut state) {
            Ok(head) => Ok(Some(head)),
            Err(why) if state.has_failed() => Err(failed(&why)),
            Err(_) => Ok(None),
        }
    }

    pub(super) fn held(&self, base: &Base) -> Result<Held, String> {
        Held::read(&*self.disk, &self.dir, *base, self.standing_of(base))
    }

    /// Adds the entries that follow `decisions` to them, and calls `each` after every entry.
    pub(super) fn decide(
        &self,
        mut decisions: Decisions,
        mut each: impl FnMut(&Decisions),
    ) -> Result<Decisions, String> {
        self.entries(Decree(decisions.through), NO_LIMIT, |entry| {
            decisions.note(&entry.vote);
            each(&decisions);
            ControlFlow::Continue(())
        })?;
        Ok(decisions)
    }

    /// Calls `each` with the entries after the decree `after` and up to `limit`, until it breaks. Decrees
    /// that no run has are left out.
    pub(super) fn entries(
        &self,
        after: Decree,
        limit: Decree,
        mut each: impl FnMut(Entry) -> ControlFlow<()>,
    ) -> Result<(), String> {
        if after >= limit {
            return Ok(());
        }
        for segment in self.segments.iter().filter(|segment| segment.last > after && segment.first <= limit) {
            let mut reader = Reader::open(&*self.disk, &self.dir, segment.first)?;
            for decree in segment.first.0..=segment.last.min(limit).0 {
                let cut = || format!("{}: it is cut before decree {decree}", segment_name(segment.first));
                let entry = reader.next_entry()?.ok_or_else(cut)?;
                if decree > after.0 && each(entry).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// When the archiver received this decree. `None` if no segment has it.
    pub(super) fn received(&self, decree: Decree) -> Result<Option<Time>, String> {
        let mut received = None;
        self.entries(decree.previous(), decree, |entry| {
            received = Some(entry.received);
            ControlFlow::Break(())
        })?;
        Ok(received)
    }
}

pub(super) fn check_base(disk: &dyn Disk, dir: &Path, base: &Base, depth: Depth) -> Result<(), String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", base.name());
    let open = || CheckpointReader::open(disk, &dir.join(base.name())).map_err(|why| failed(&why));
    let mut state = open()?;
    state.expect_decree(base.decree).map_err(|why| failed(&why))?;
    if depth == Depth::Everything {
        state.verify_rest().map_err(|why| failed(&why))?;
        unpacked_len(open()?).map_err(|why| failed(&why))?;
    }
    Ok(())
}
