//! Checks that the files of a running replica still exist, because writes to a deleted open file would
//! succeed unnoticed [HARD-399].

use std::io;

use rsl_core_protocol::engine::FoundingSigns;
use rsl_core_protocol::format::{FileName, IDENTITY_FILE};
use rsl_core_protocol::types::Decree;
use rsl_core_storage::tools::read_chosen;
use rsl_core_storage::{Listing, Whereabouts};

use super::Files;
use crate::shared::NodeState;

/// An empty checkpoint file counts as lost.
const MIN_CHECKPOINT_LEN: u64 = 1;

/// The result of a check of the directory.
#[derive(Debug)]
pub struct DirectoryCheck {
    pub(crate) place: io::Result<Whereabouts>,
    /// The missing files that a restart needs, given that `checkpoint` is the current checkpoint.
    pub(crate) lost: Vec<FileName>,
    pub(crate) checkpoint: Option<Decree>,
    pub(crate) lacks_identity: bool,
    /// The marker file of `rsl vouch` exists.
    pub(crate) is_vouched: bool,
    pub(crate) founding_signs: FoundingSigns,
    pub(crate) free_space: Option<u64>,
}

/// Caches the result of a check: the log files in `logs` cover all decrees from checkpoint `from` to decree
/// `to`. If `from` is `None`, they start at the beginning of the log.
#[derive(Debug, Default)]
pub(super) struct Chain {
    from: Option<Decree>,
    to: Decree,
    logs: Vec<Decree>,
}

/// Checks the directory, and records the application's progress there. It waits for the disk, so the loop
/// must not call it.
pub fn check_directory(files: &Files, state: &NodeState) -> Box<DirectoryCheck> {
    state.service.execution_record.write_progress(&state.progress);
    files.review_damage();
    files.check_way_back();
    files.alert_about_missing_way_back(state);
    let directory = files.directory();
    let checkpoint = files.current_checkpoint();
    // An entry that is only accepted may still be lost in a power failure, and the founder be empty again.
    let has_begun = state.progress.passed() > Decree::ZERO;
    Box::new(DirectoryCheck {
        place: directory.place(),
        lost: files.lost(checkpoint),
        checkpoint,
        lacks_identity: directory.has_lost(IDENTITY_FILE, 0),
        is_vouched: directory.is_vouched(),
        founding_signs: files.founding_signs(has_begun),
        free_space: directory.free_space().ok(),
    })
}

impl Files {
    /// The needed files (the checkpoint and the later logs) that were deleted or truncated, and that no other
    /// file replaces. The newest file comes last.
    fn lost(&self, checkpoint: Option<Decree>) -> Vec<FileName> {
        let logs = self.index().files();
        let next = checkpoint.map_or(Decree::ZERO, Decree::next);
        // A log is named after its first decree, so this is the one in which the replay would begin.
        let first_needed = logs.iter().rposition(|log| log.name <= next).unwrap_or(0);
        let is_lost = |name: FileName, min_len| self.directory().has_lost(&name.to_string(), min_len);
        let mut lost = Vec::new();
        if let Some(name) = checkpoint.map(FileName::Checkpoint)
            && is_lost(name, MIN_CHECKPOINT_LEN)
        {
            lost.push(name);
        }
        for log in &logs[first_needed..] {
            if is_lost(FileName::Log(log.name), log.len) {
                lost.push(FileName::Log(log.name));
            }
        }

        // Only a lost checkpoint can be replaced by other files. It is the first in the list.
        let Some(&FileName::Checkpoint(lost_checkpoint)) = lost.first() else { return lost };
        let listing = self.listing_or_empty();
        if self.has_checkpoint_after(lost_checkpoint, &listing) {
            return Vec::new();
        }
        let has_all_logs = lost.len() == 1;
        if has_all_logs && self.can_replay_to(lost_checkpoint, &listing) { Vec::new() } else { lost }
    }

    pub(super) fn listing_or_empty(&self) -> Listing {
        Listing::read(&**self.directory().disk(), self.directory().path()).unwrap_or_default()
    }

    /// Whether a usable checkpoint after `decree` exists. The files before it are then not lost: a clean-up
    /// may delete them just before that checkpoint becomes current.
    pub(super) fn has_checkpoint_after(&self, decree: Decree, listing: &Listing) -> bool {
        let is_usable = |later: &Decree| !self.checkpoints_skipped_at_startup.contains(later);
        listing.checkpoints.iter().any(|later| *later > decree && is_usable(later))
    }

    /// Returns whether a restart could reach `decree` by replaying the logs, starting from an older
    /// checkpoint or from the beginning.
    fn can_replay_to(&self, decree: Decree, listing: &Listing) -> bool {
        let from = listing.checkpoints.iter().copied().rfind(|older| *older < decree);
        let mut chain = self.chain.lock();
        let is_cache_valid = chain.from == from && chain.logs.iter().all(|log| listing.logs.contains(log));
        if !is_cache_valid {
            *chain = Chain { from, to: from.unwrap_or_default(), logs: Vec::new() };
        }

        // Without a checkpoint, a restart needs the first log, and the list of members from its caller.
        let can_start_empty = self.given_members.is_some() && listing.logs.first() == Some(&Decree::ZERO);
        if from.is_none() && !can_start_empty {
            return false;
        }
        if chain.to < decree {
            let disk = self.directory().disk();
            let path = self.directory().path();
            chain.to = read_chosen(disk, path, chain.to, decree, &mut |_| {}).last;
            let first_needed = from.and_then(|from| listing.logs.iter().rposition(|log| *log <= from.next()));
            chain.logs = listing.logs[first_needed.unwrap_or(0)..].to_vec();
        }
        chain.to >= decree
    }
}
