//! Takes a directory over from an earlier run, which may have ended at any moment or after a failed write.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use rsl_core_node::replicated::Time;
use rsl_core_protocol::format::{LOCK_FILE, OWNER_FILE};
use rsl_core_storage::tools::create_directories;
use rsl_core_storage::{DirLock, Disk, LockError, OpenMode};

use super::clock::Dates;
use super::index::Index;
use super::names::{Base, INDEX, Listing, UNFINISHED, segment_name};
use super::outline::{Outline, Range};
use super::standing::Decisions;
use super::witnesses::Witnesses;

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

/// Writes the bytes of the newest segment again that the index does not call durable. After a failed sync
/// they are only in the cache, and no later sync changes that [HARD-63]. Returns whether there were any.
pub(super) fn rewrite_tail(disk: &dyn Disk, outline: &Outline) -> io::Result<bool> {
    let Some(newest) = outline.segments.last() else { return Ok(false) };
    // An index without notes may call durable what a sync has lost.
    let synced = outline.index.as_ref().and_then(|index| index.notes.as_ref()?.synced);
    let durable = synced.filter(|[first, _]| *first == newest.first.0).map_or(0, |[_, len]| len);
    let file = disk.open(&outline.dir.join(segment_name(newest.first)), OpenMode::Write)?;
    // A copy of an archive may not be durable yet, whatever its index says.
    if durable >= newest.len { file.sync() } else { file.rewrite(durable) }?;
    Ok(durable < newest.len)
}

/// Renames the segments without a sound entry, which would be in the way of those that replace them.
pub(super) fn set_aside(disk: &dyn Disk, outline: &Outline) -> io::Result<()> {
    let dir = &outline.dir;
    for (first, _) in Listing::read(disk, dir)?.segments {
        if outline.segments.last().is_none_or(|newest| first > newest.first) {
            let name = segment_name(first);
            disk.rename(&dir.join(&name), &dir.join(name + ".damaged"))?;
        }
    }
    disk.sync_dir(dir)
}

/// What the log has decided. A damaged segment ends the reading, and a restore names it.
pub(super) fn decisions_of(outline: &Outline) -> Decisions {
    let read = |mut known: Decisions| {
        drop(outline.decide(known, |later| known = *later));
        known
    };
    if let Some(notes) = outline.index.as_ref().and_then(|index| index.notes.as_ref()) {
        return read(notes.decisions);
    }
    let after = |base: Option<&Base>| Decisions::after(base.map(|base| base.decree).unwrap_or_default());
    let recent = read(after(outline.bases.last()));
    // Only the earlier log shows whether a record repeats a choice.
    if recent.choice.is_some() { read(after(outline.bases.first())) } else { recent }
}

/// The date of the previous run, as far as the files show it.
pub(super) fn dates_of(outline: &Outline) -> Option<Dates> {
    let noted = outline.index.as_ref().and_then(|index| Some(index.notes.as_ref()?.dates));
    noted.or_else(|| {
        let received = || outline.received(outline.runs.last()?.last).ok()?;
        let taken = || Some(Time::reaching(outline.bases.last()?.taken));
        let believed = outline.caught_up().map(Time::reaching).or_else(received).or_else(taken)?;
        Some(Dates { believed: believed.0, doubted: None })
    })
}

/// Reads the segments of `run` from the newest one backwards, until one has an entry that is not empty.
pub(super) fn witnesses_of(outline: &Outline, run: Range) -> Witnesses {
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
