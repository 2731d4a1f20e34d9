//! The names of an archive's files, and the listing of its directory.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rsl_core::types::{Decree, SetId};
use rsl_core_storage::{Disk, ToolDisk};

/// It sorts before the segments, so a program that copies in order takes it first, and the copied index
/// promises nothing that the copied segments lack.
pub(super) const INDEX: &str = "index.json";
/// The ending of a file that is still being written. It is no part of the archive.
pub(super) const UNFINISHED: &str = ".tmp";

/// A whole state in the format of `rsl backup`. Its name holds what that format has no room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Base {
    /// The last decree that the state includes.
    pub(super) decree: Decree,
    /// When the copy was complete, rounded up to a second.
    pub(super) taken: SystemTime,
    pub(super) set: SetId,
}

impl Base {
    pub(super) fn new(decree: Decree, now: SystemTime, set: SetId) -> Base {
        let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        Base { decree, taken: UNIX_EPOCH + Duration::from_secs(seconds + 1), set }
    }

    pub(super) fn name(&self) -> String {
        // Windows allows no colon in a name.
        let taken = humantime::format_rfc3339_seconds(self.taken).to_string().replace(':', ".");
        format!("base_{:020}_{taken}_{}.backup", self.decree.0, self.set)
    }

    pub(super) fn parse(name: &str) -> Option<Base> {
        let mut parts = name.strip_prefix("base_")?.strip_suffix(".backup")?.split('_');
        let decree = parse_decree(parts.next()?)?;
        let taken = humantime::parse_rfc3339(&parts.next()?.replace('.', ":")).ok()?;
        let base = Base { decree, taken, set: parts.next()?.parse().ok()? };
        (base.name() == name).then_some(base)
    }
}

pub(super) fn segment_name(first: Decree) -> String {
    format!("log_{:020}.segment", first.0)
}

fn parse_segment(name: &str) -> Option<Decree> {
    let first = parse_decree(name.strip_prefix("log_")?.strip_suffix(".segment")?)?;
    (segment_name(first) == name).then_some(first)
}

/// No set reaches the upper half of the decrees, and the state of decree 0 is never archived.
fn parse_decree(digits: &str) -> Option<Decree> {
    digits.parse().ok().filter(|decree| (1..u64::MAX / 2).contains(decree)).map(Decree)
}

/// The files in a directory, each kind in ascending order.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) bases: Vec<Base>,
    /// The first decree and the size of each segment.
    pub(super) segments: Vec<(Decree, u64)>,
    pub(super) has_index: bool,
    pub(super) others: Vec<String>,
}

impl Listing {
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Listing> {
        let mut listing = Listing::default();
        for entry in disk.list(dir)? {
            if let Some(base) = Base::parse(&entry.name) {
                listing.bases.push(base);
            } else if let Some(first) = parse_segment(&entry.name) {
                listing.segments.push((first, entry.size));
            } else if entry.name == INDEX {
                listing.has_index = true;
            } else {
                listing.others.push(entry.name);
            }
        }
        listing.bases.sort_unstable();
        listing.segments.sort_unstable();
        Ok(listing)
    }

    pub(super) const fn has_data(&self) -> bool {
        !self.bases.is_empty() || !self.segments.is_empty()
    }

    pub(super) fn has_segment(&self, first: Decree) -> bool {
        self.segments.binary_search_by_key(&first, |(first, _)| *first).is_ok()
    }
}

/// Whether `path` is the directory of an archive. Other programs have an `index.json` too.
pub(crate) fn is_archive(path: &Path) -> bool {
    let disk = ToolDisk::Private;
    Listing::read(&disk, path).is_ok_and(|listing| {
        listing.has_data() || super::index::Index::read(&disk, path).is_ok_and(|index| index.is_some())
    })
}
