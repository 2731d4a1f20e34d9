//! The index: a summary for people, and the only evidence that the newest files once existed. Its size does
//! not depend on the number of segments.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rsl_core_protocol::format::read_exact_at;
use rsl_core_protocol::wire::checksum;
use rsl_core_storage::{Disk, OpenMode};
use serde::{Deserialize, Serialize};

use super::clock::Dates;
use super::names::{Base, INDEX, UNFINISHED};
use super::standing::{Decisions, Standing};

pub(super) const FORMAT: u32 = 1;
const MAX_LEN: u64 = 64 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Index {
    pub(super) format: u32,
    pub(super) set: String,
    /// The learn ports of the members, for an archiver whose command line names only former members.
    pub(super) members: Vec<String>,
    /// The archive has every request that was acknowledged before this time.
    pub(super) caught_up: Option<String>,
    /// The names of the bases.
    pub(super) bases: Vec<String>,
    /// The first decree of the newest segment, and a decree that it holds durably.
    pub(super) newest_segment: Option<[u64; 2]>,
    /// The first and the last decree after which the state can be restored, for each span.
    pub(super) spans: Vec<[u64; 2]>,
    /// The `--keep` of the last run, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) keep: Option<u64>,
    pub(super) checksum: String,
    /// An index may lack this field, and `checksum` does not cover it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) notes: Option<Notes>,
}

/// What the archiver knows beyond its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Notes {
    /// The first decree of the newest segment, and how many of its bytes are durable.
    pub(super) synced: Option<[u64; 2]>,
    /// The votes after the first decree and up to the second are chosen and empty, though none proves that.
    pub(super) idle: Option<[u64; 2]>,
    /// The bases that are not confirmed, by their names.
    pub(super) doubts: BTreeMap<String, Standing>,
    pub(super) decisions: Decisions,
    pub(super) dates: Dates,
    pub(super) checksum: String,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum IndexError {
    #[error("{INDEX}: the archive has format {0}, which needs a later release of rsl")]
    Later(u64),
    #[error("{INDEX}: it is damaged ({0})")]
    Damaged(String),
}

impl Index {
    /// The checksum covers the values, so an editor or a transfer may change the spaces and line ends.
    fn sealed(mut self) -> Index {
        let sum = |index: &Index| {
            format!("{:016x}", checksum(&serde_json::to_vec(index).expect("the fields are plain")))
        };
        let notes = self.notes.take();
        self.checksum.clear();
        self.checksum = sum(&self);
        if let Some(notes) = notes {
            self.notes = Some(Notes { checksum: String::new(), ..notes.clone() });
            self.notes = Some(Notes { checksum: sum(&self), ..notes });
        }
        self
    }

    /// Whether the two differ in nothing but their times.
    pub(super) fn is_like(&self, other: &Index) -> bool {
        let timeless = |index: &Index| {
            let notes = index.notes.clone().map(|notes| Notes { dates: Dates::default(), ..notes });
            Index { caught_up: None, notes, ..index.clone() }
        };
        timeless(self) == timeless(other)
    }

    /// `None` if the index does not name the base.
    pub(super) fn standing_of(&self, base: &Base) -> Option<Standing> {
        let name = base.name();
        let doubt = self.notes.as_ref().and_then(|notes| notes.doubts.get(&name).copied());
        doubt.or_else(|| self.bases.contains(&name).then_some(Standing::Confirmed))
    }

    /// Whether the directory has exactly this index.
    pub(super) fn is_in(&self, disk: &dyn Disk, dir: &Path) -> bool {
        Index::read(disk, dir).is_ok_and(|found| found == Some(self.clone().sealed()))
    }

    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Index>, IndexError> {
        let damaged = |why: &dyn std::fmt::Display| IndexError::Damaged(why.to_string());
        let bytes = match read_whole(disk, &dir.join(INDEX)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(damaged(&error)),
        };
        let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
        let value: serde_json::Value = serde_json::from_slice(text).map_err(|error| damaged(&error))?;
        if let Some(format) = value["format"].as_u64().filter(|format| *format > FORMAT.into()) {
            return Err(IndexError::Later(format));
        }
        let index: Index = serde_json::from_value(value).map_err(|error| damaged(&error))?;
        if index.clone().sealed() != index {
            return Err(damaged(&"its checksum is wrong"));
        }
        Ok(Some(index))
    }

    /// Replaces the index durably. A power failure meanwhile leaves the old one or the new one.
    pub(super) fn write(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let text = serde_json::to_string_pretty(&self.sealed())? + "\n";
        write_whole(disk, dir, INDEX, text.as_bytes())
    }
}

fn read_whole(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = usize::try_from(file.size()?.min(MAX_LEN)).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    read_exact_at(&*file, 0, &mut bytes)?;
    Ok(bytes)
}

/// Gives the file its name only when all of `bytes` are durable, and makes the name durable.
pub(super) fn write_whole(disk: &dyn Disk, dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let unfinished = dir.join(format!("{name}{UNFINISHED}"));
    let write = || {
        let file = disk.open(&unfinished, OpenMode::Create).or_else(|error| {
            // A disk that has failed a write may have failed to remove the file too.
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(error);
            }
            disk.remove(&unfinished)?;
            disk.open(&unfinished, OpenMode::Create)
        })?;
        file.write_at(0, bytes)?;
        file.sync()
    };
    let written = write().and_then(|()| disk.rename(&unfinished, &dir.join(name)));
    written.inspect_err(|_| drop(disk.remove(&unfinished)))?;
    disk.sync_dir(dir)
}
