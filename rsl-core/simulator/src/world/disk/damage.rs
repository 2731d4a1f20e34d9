//! Faults that a correct disk never has: stored bytes change, pages land in the wrong place, or the later
//! pages of a write arrive without the earlier ones.
//!
//! Only damage that a reader can detect is injected. The file formats cannot detect these cases, for legacy
//! replicas or for ours: the last record of a log is gone; the header of a checkpoint, which has no checksum,
//! is changed; an older Prepare replaces a Prepare; the previous vote replaces the last vote of a log (a
//! Prepare after it may be for a decree that was not accepted yet).

use std::path::Path;

use super::{Content, Rng, SimDisk, State};
use crate::world::process::{DIRECTORY, JOURNAL};
use rsl_core_protocol::format::{FileName, LogScanner, PAGE, Record, Step, Tail};
use rsl_core_protocol::types::Decree;

pub(super) const PAGE_SIZE: usize = 512;
const _: () = assert!(PAGE_SIZE as u64 == PAGE, "the unit of the log format");

/// How a stored page goes bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    /// One bit is flipped.
    Flip,
    /// The page is all zeroes: the sector was replaced, or the write never arrived.
    Zero,
    /// The page holds data that was meant for another place.
    Misdirected,
    /// One bit is flipped in a small file of the directory, such as `promise.dat` or `journal.dat`.
    SmallFile,
    /// One bit is flipped in the header of a journal file.
    Journal,
}

impl Harm {
    pub(crate) const ALL: [Harm; 5] =
        [Harm::Flip, Harm::Zero, Harm::Misdirected, Harm::SmallFile, Harm::Journal];
}

/// Something that is wrong with a file.
#[derive(Clone, Debug)]
pub(super) enum Wound {
    /// After the offset `synced`, some pages are missing although later ones are present.
    Holes { file: usize, synced: usize },
    /// A page is not as it was stored.
    Page { file: usize, offset: usize, good: Vec<u8>, bad: Vec<u8> },
}

/// A range of a file that may be damaged: a record, the body of a checkpoint, or the start of another file.
struct Target {
    file: usize,
    offset: usize,
    length: usize,
    /// The decree, if the range is a vote that a page of another vote may overwrite.
    vote: Option<u64>,
}

/// The bytes at an offset of a file, before and after their damage.
struct BadBytes {
    file: usize,
    offset: usize,
    good: Vec<u8>,
    bad: Vec<u8>,
}

/// Zeroes some of the pages that have survived after `synced`, but never the last one. Returns whether it has
/// zeroed any.
pub(super) fn make_holes(content: &mut Content, synced: usize, rng: &mut Rng) -> bool {
    let first_unsynced_page = synced.next_multiple_of(PAGE_SIZE);
    let mut has_holes = false;
    for offset in (first_unsynced_page..content.durable.len()).step_by(PAGE_SIZE) {
        let is_last_page = offset + PAGE_SIZE >= content.durable.len();
        if !is_last_page && rng.chance(300) {
            content.durable[offset..offset + PAGE_SIZE].fill(0);
            has_holes = true;
        }
    }
    content.live.clone_from(&content.durable);
    has_holes
}

fn put_page(content: &mut Content, offset: usize, page: &[u8]) {
    content.durable[offset..offset + page.len()].copy_from_slice(page);
    content.live[offset..offset + page.len()].copy_from_slice(page);
}

/// Every record but the last. A misdirected write is detectable only in a vote that another vote follows.
fn record_targets(content: &Content, file: usize) -> Vec<Target> {
    let mut targets = Vec::new();
    let mut last_vote = None;
    let Ok(mut scanner) = LogScanner::new(&content.durable[..]) else { return targets };
    while let Ok(Step::Record { offset, record }) = scanner.step() {
        let vote = match &record {
            Record::Vote(vote) => {
                last_vote = Some(targets.len());
                Some(vote.decree().0)
            }
            Record::Prepare(_) | Record::Decision(_) => None,
        };
        let length = record.encode().map_or(0, |bytes| bytes.len());
        targets.push(Target { file, offset: super::to_usize(offset), length, vote });
    }
    targets.pop();
    // The last vote is still among the targets if a Prepare or a Decision follows it.
    if let Some(last) = last_vote.and_then(|index| targets.get_mut(index)) {
        last.vote = None;
    }
    targets
}

/// The blocks of a checkpoint, which have checksums from version 4 on.
fn checkpoint_target(content: &Content, file: usize) -> Option<Target> {
    // A checkpoint begins with its protocol version and the length of its header.
    let version = u16::from_le_bytes(*content.durable.first_chunk()?);
    let header_length = u32::from_le_bytes(*content.durable.get(2..)?.first_chunk()?);
    let offset = usize::try_from(header_length).ok()?;
    let length = content.durable.len().checked_sub(offset).filter(|length| *length > 0)?;
    (version >= 4).then_some(Target { file, offset, length, vote: None })
}

/// The ranges that this harm may hit, in files without unsynced changes.
fn targets_of(harm: Harm, state: &State, may_hit: impl Fn(FileName) -> bool) -> Vec<Target> {
    let mut targets = Vec::new();
    for (path, &file) in &state.durable_names {
        let content = &state.files[file];
        if content.durable != content.live {
            continue;
        }
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let first_bytes =
            |length: usize| Target { file, offset: 0, length: length.min(content.durable.len()), vote: None };
        let allowed_file = FileName::parse(&name).filter(|parsed| may_hit(*parsed));
        match (harm, allowed_file) {
            (Harm::SmallFile, _) if name.ends_with(".dat") => targets.push(first_bytes(usize::MAX)),
            (Harm::Journal, _) if path.starts_with(JOURNAL) => targets.push(first_bytes(16)),
            (Harm::Flip | Harm::Zero | Harm::Misdirected, Some(FileName::Log(_))) => {
                targets.extend(record_targets(content, file));
            }
            (Harm::Flip, Some(FileName::Checkpoint(_))) => targets.extend(checkpoint_target(content, file)),
            _ => {}
        }
    }
    targets.retain(|target| target.length > 0);
    if harm == Harm::Misdirected {
        targets.retain(|target| target.vote.is_some());
    }
    targets
}

/// Draws a place in one of the targets, and the wrong bytes for it. `None` if the draw finds no detectable
/// damage.
fn draw_damage(harm: Harm, state: &State, targets: &[Target], rng: &mut Rng) -> Option<BadBytes> {
    let target = targets.get(rng.index(targets.len()))?;
    let file = target.file;
    let bytes = &state.files[file].durable;
    let byte_offset = target.offset + rng.index(target.length);
    if matches!(harm, Harm::Flip | Harm::SmallFile | Harm::Journal) {
        let good = bytes[byte_offset];
        let bad = good ^ (1 << rng.below(8));
        return Some(BadBytes { file, offset: byte_offset, good: vec![good], bad: vec![bad] });
    }

    // The other kinds replace the whole page around that byte.
    let offset = byte_offset - (byte_offset - target.offset) % PAGE_SIZE;
    let good = bytes.get(offset..offset + PAGE_SIZE)?.to_vec();
    let bad = if harm == Harm::Zero {
        vec![0; PAGE_SIZE]
    } else {
        let other = &targets[rng.index(targets.len())];
        // Another vote for the same decree would look like a superseded vote, so no reader could detect it.
        if other.vote == target.vote {
            return None;
        }
        state.files[other.file].durable.get(other.offset..other.offset + PAGE_SIZE)?.to_vec()
    };
    (good != bad).then_some(BadBytes { file, offset, good, bad })
}

/// Whether a file has a name, and is not set aside.
fn is_used(state: &State, id: usize) -> bool {
    state
        .names
        .iter()
        .any(|(path, file)| *file == id && path.extension().is_none_or(|end| end != "unreachable"))
}

/// The highest decree among the intact records of a file. `None` unless it is a log that is in use.
fn last_in_log(state: &State, id: usize) -> Option<Decree> {
    let (path, _) = state.names.iter().find(|(_, file)| **file == id)?;
    let FileName::Log(_) = FileName::parse(path.file_name()?.to_str()?)? else { return None };
    let mut last = None;
    let mut scanner = LogScanner::new(&state.files[id].live[..]).ok()?;
    scanner.records_from(0, |_, record| last = last.max(Some(record.position().decree))).ok()?;
    last
}

/// Where the good records of a log end, if a partial page or a bad record follows them.
fn offset_of_bad_tail(log: &[u8]) -> Option<u64> {
    let mut scanner = LogScanner::new(log).ok()?;
    loop {
        match scanner.step() {
            Ok(Step::Record { .. }) => {}
            Ok(Step::End(end)) if matches!(end.tail, Tail::PartialPage { .. }) => return Some(end.offset),
            Ok(Step::End(_)) => return None,
            Err(fault) => return Some(fault.offset),
        }
    }
}

impl SimDisk {
    /// The next power failure may leave holes.
    pub(crate) fn allow_holes(&self, allow: bool) {
        self.condition.lock().may_leave_holes = allow;
    }

    /// Damages a stored page. Returns a description, or `None` if there was nothing to damage.
    pub(crate) fn harm(&self, harm: Harm, rng: &mut Rng) -> Option<String> {
        self.harm_among(harm, |_| true, rng)
    }

    /// Like [`harm`](Self::harm), but spares the logs and checkpoints that `may_hit` does not allow.
    pub(crate) fn harm_among(
        &self,
        harm: Harm,
        may_hit: impl Fn(FileName) -> bool,
        rng: &mut Rng,
    ) -> Option<String> {
        let state = &mut *self.state();
        let targets = targets_of(harm, state, may_hit);
        let BadBytes { file, offset, good, bad } = draw_damage(harm, state, &targets, rng)?;
        let text = format!("{harm:?} of file {file} at {offset}");
        put_page(&mut state.files[file], offset, &bad);
        self.condition.lock().has_been_harmed = true;
        self.condition.lock().wounds.push(Wound::Page { file, offset, good, bad });
        Some(text)
    }

    /// An operator cuts off the bytes after the last good record of each log, which keep a legacy replica
    /// from starting. Returns whether there were any [HARD-33] [HARD-367].
    pub(crate) fn cut_torn_records(&self) -> bool {
        let state = &mut *self.state();
        let mut cut = false;
        for (path, &file) in &state.names {
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
            let Some(FileName::Log(_)) = FileName::parse(&name) else { continue };
            let content = &mut state.files[file];
            if let Some(end) = offset_of_bad_tail(&content.live) {
                content.live.truncate(super::to_usize(end));
                content.durable.clone_from(&content.live);
                cut = true;
            }
        }
        cut
    }

    /// Whether the disk has damage that a replica may find.
    pub(crate) fn has_findable_damage(&self) -> bool {
        !self.condition.lock().wounds.is_empty()
    }

    /// Whether a stored page has ever gone bad, or a power failure has left holes.
    pub(crate) fn has_been_harmed(&self) -> bool {
        self.condition.lock().has_been_harmed
    }

    /// Whether a file that is still in use has a bad page.
    pub(crate) fn has_damaged_file(&self) -> bool {
        self.has_bad_page(is_used)
    }

    /// Whether this file of the member directory has a bad page.
    pub(crate) fn is_damaged(&self, name: FileName) -> bool {
        let path = Path::new(DIRECTORY).join(name.to_string());
        self.has_bad_page(|state, file| state.names.get(&path) == Some(&file))
    }

    /// Whether a log that is still in use has a bad page, and reaches this decree.
    pub(crate) fn has_damaged_log_from(&self, decree: Decree) -> bool {
        self.has_bad_page(|state, file| last_in_log(state, file) >= Some(decree))
    }

    fn has_bad_page(&self, is_relevant: impl Fn(&State, usize) -> bool) -> bool {
        let state = self.state();
        self.condition.lock().wounds.iter().any(|wound| match wound {
            Wound::Page { file, offset, bad, .. } => {
                is_relevant(&state, *file)
                    && state.files[*file].live.get(*offset..offset + bad.len()) == Some(bad)
            }
            Wound::Holes { .. } => false,
        })
    }

    /// Whether a power failure has left holes, and nothing else is damaged.
    pub(crate) fn has_only_holes(&self) -> bool {
        let wounds = &self.condition.lock().wounds;
        !wounds.is_empty() && wounds.iter().all(|wound| matches!(wound, Wound::Holes { .. }))
    }

    /// After a successful start, forgets the holes, which are cut off, and the damage of files that are gone.
    pub(crate) fn forget_past_damage(&self) {
        let state = self.state();
        self.condition.lock().wounds.retain(|wound| match wound {
            // A power failure may bring a deleted file back.
            Wound::Page { file, .. } => is_used(&state, *file) || state.names != state.durable_names,
            Wound::Holes { .. } => false,
        });
    }

    /// Undoes the damage in the files that are still in use. Returns false if a damaged file is gone or set
    /// aside.
    pub(crate) fn repair(&self) -> bool {
        let state = &mut *self.state();
        let mut is_whole = true;
        // The last damage first: a page may have been damaged twice.
        for wound in std::mem::take(&mut self.condition.lock().wounds).into_iter().rev() {
            match wound {
                Wound::Holes { file, synced } => {
                    let content = &mut state.files[file];
                    // The file is cut at its first remaining hole. A journal may have filled earlier ones.
                    let is_hole =
                        |at: &usize| content.durable[*at..].iter().take(PAGE_SIZE).all(|byte| *byte == 0);
                    let hole = (synced.next_multiple_of(PAGE_SIZE)..content.durable.len())
                        .step_by(PAGE_SIZE)
                        .find(is_hole);
                    content.durable.truncate(hole.unwrap_or(usize::MAX));
                    content.live.clone_from(&content.durable);
                }
                Wound::Page { file, offset, good, bad } => {
                    is_whole &= is_used(state, file);
                    let content = &mut state.files[file];
                    let is_still_bad = |bytes: &[u8]| bytes.get(offset..offset + bad.len()) == Some(&bad[..]);
                    if is_still_bad(&content.durable) && is_still_bad(&content.live) {
                        put_page(content, offset, &good);
                    }
                }
            }
        }
        is_whole
    }
}
