//! The index: a summary for people, and the only evidence that the newest files once existed. Its size does
//! not depend on the number of segments.

use std::io;
use std::path::Path;

use rsl_core::format::read_exact_at;
use rsl_core::storage::{Disk, OpenMode};
use rsl_core::wire::checksum;
use serde::{Deserialize, Serialize};

use super::names::{INDEX, UNFINISHED};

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
}

#[derive(Debug, thiserror::Error)]
pub(super) enum IndexError {
    #[error("{INDEX}: the archive has format {0}, which needs a later release of rsl")]
    Later(u64),
    #[error("{INDEX}: it is damaged ({0}); `rsl archive` writes it again")]
    Damaged(String),
}

impl Index {
    /// The checksum covers the values, so an editor or a transfer may change the spaces and line ends.
    fn sealed(mut self) -> Index {
        self.checksum.clear();
        let compact = serde_json::to_vec(&self).expect("the fields are plain");
        Index { checksum: format!("{:016x}", checksum(&compact)), ..self }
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

    /// Replaces the index. A power failure leaves the old one or the new one.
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

/// Gives the file its name only when all of `bytes` are durable. The name is durable after a sync of `dir`.
pub(super) fn write_whole(disk: &dyn Disk, dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let unfinished = dir.join(format!("{name}{UNFINISHED}"));
    let write = || {
        let file = disk.open(&unfinished, OpenMode::Create)?;
        file.write_at(0, bytes)?;
        file.sync()
    };
    let written = write().and_then(|()| disk.rename(&unfinished, &dir.join(name)));
    written.inspect_err(|_| drop(disk.remove(&unfinished)))
}
