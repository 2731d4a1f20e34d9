//! A new replica set from the directories that are left of an old one: `rsl recover` and `rsl convert --members`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checkpoint_reader::CheckpointReader;
use super::conversion::Conversion;
use super::directory::Listing;
use super::disk::{Disk, OpenMode, read_file};
use super::plan::{PlannedStart, plan};
use super::restore::RestoreSettings;
use super::retention::Retention;
use crate::types::{MemberId, Node, ProtocolVersion};

/// A directory with which a replica would start.
#[derive(Debug)]
pub struct Survivor {
    path: PathBuf,
    start: PlannedStart,
}

impl Survivor {
    /// Reads a directory as a start would. `usable` is that of [`plan()`].
    ///
    /// # Errors
    /// When no replica would start there.
    pub fn examine(
        disk: &Arc<dyn Disk>,
        path: &Path,
        usable: &mut dyn FnMut(&mut CheckpointReader) -> bool,
    ) -> io::Result<Survivor> {
        let settings = RestoreSettings {
            member: MemberId::EMPTY,
            version: ProtocolVersion::V6,
            initial_members: Some(Arc::default()),
            retention: Retention::default(),
            refuse_damaged_tail: false,
            zeroes_ahead: 0,
        };
        let start = plan(disk, path, &settings, usable)?.outcome.map_err(io::Error::other)?;
        Ok(Survivor { path: path.to_owned(), start })
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Where a replica would start.
    #[must_use]
    pub const fn start(&self) -> &PlannedStart {
        &self.start
    }

    /// The one that knows most.
    #[must_use]
    pub fn best(survivors: &[Survivor]) -> Option<&Survivor> {
        survivors
            .iter()
            .max_by_key(|survivor| (survivor.start.accepted.ballot(), survivor.start.accepted.decree()))
    }

    /// Makes the directory `to` for a member of a new set. The result is the same for all members.
    ///
    /// # Errors
    /// When the disk fails, or the members cannot be given.
    pub fn make_member(&self, disk: &Arc<dyn Disk>, to: &Path, members: &[Node]) -> io::Result<()> {
        disk.create_dir(to)?;
        for name in Listing::read(&**disk, &self.path)?.history() {
            let file = disk.open(&to.join(&name), OpenMode::Create)?;
            file.write_at(0, &read_file(&**disk, &self.path.join(&name), usize::MAX)?)?;
            file.sync()?;
        }
        give_members(disk, to, members)
    }
}

/// Makes a directory the start of a new set with these members, as `rsl convert --members` does.
///
/// # Errors
/// When the disk fails, or the members cannot be given.
pub fn give_members(disk: &Arc<dyn Disk>, dir: &Path, members: &[Node]) -> io::Result<()> {
    let mut conversion = Conversion::new(disk, dir);
    conversion.members = Some(members.to_vec());
    let plan = conversion.plan()?;
    if !plan.problems.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, plan.problems.join("; ")));
    }
    conversion.perform(&plan)
}
