//! Keeps the files that the earlier build of a service needs during an upgrade: the last checkpoint that it can load, and the logs [V7-63].

use rsl_core_protocol::engine::CheckpointInfo;
use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::LogRange;
use rsl_core_storage::{CheckpointReader, Listing};

use super::Files;
use crate::replicated::saved_by;

#[derive(Clone, Copy, Debug)]
pub(super) struct WayBack {
    /// The version of the set.
    version: u32,
    /// The newest checkpoint that every build of that version can load.
    pub(super) checkpoint: Option<CheckpointInfo>,
}

impl Files {
    /// Sets the version of the builds that must be able to return. With `None`, old files are deleted as usual.
    pub(crate) fn keep_way_back(&self, version: Option<u32>) {
        let known = &mut *self.way_back.lock();
        let checkpoint = known.and_then(|known| known.checkpoint);
        *known = version.map(|version| WayBack { version, checkpoint });
    }

    /// Looks for the checkpoint again, because files have come or gone. Waits for the disk.
    pub(crate) fn find_way_back(&self) {
        let Some(WayBack { version, .. }) = *self.way_back.lock() else { return };
        let (disk, path) = (&**self.directory.disk(), self.directory.path());
        let Ok(listing) = Listing::read(disk, path) else { return };
        let is_of_newer_build = |decree: Decree| {
            let reader = CheckpointReader::open(disk, &self.checkpoint_path(decree));
            reader.ok().and_then(|mut state| saved_by(&mut state).ok()).map(|build| build > version)
        };
        for &decree in listing.checkpoints.iter().rev() {
            let is_known = self.way_back_checkpoint() == Some(decree);
            // An error of the disk must not cost the checkpoint its protection.
            if is_known || is_of_newer_build(decree) == Some(false) {
                let size = listing.size(FileName::Checkpoint(decree));
                return self.set_way_back(Some(CheckpointInfo { decree, size }));
            }
        }
        self.set_way_back(None);
    }

    fn set_way_back(&self, checkpoint: Option<CheckpointInfo>) {
        if let Some(known) = &mut *self.way_back.lock() {
            known.checkpoint = checkpoint;
        }
    }

    pub(super) fn way_back_checkpoint(&self) -> Option<Decree> {
        Some((*self.way_back.lock())?.checkpoint?.decree)
    }

    /// What other members are offered in place of the newest checkpoint. `None` if the logs do not lead on from any earlier state.
    pub(crate) fn offered(&self) -> Option<LogRange> {
        let CheckpointInfo { decree, size } =
            (*self.way_back.lock())?.checkpoint.unwrap_or(CheckpointInfo { decree: Decree::ZERO, size: 0 });
        let first = self.index.first_served().filter(|first| *first <= decree.next())?;
        // Older logs may hold votes that were never chosen.
        let min_decree_in_log = if decree == Decree::ZERO { first } else { decree.next() };
        Some(LogRange { min_decree_in_log, checkpointed_decree: decree, checkpoint_size: size })
    }
}
