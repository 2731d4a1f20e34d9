//! Whether the files that a restart needs still have their names. A replica can write to an open file that was deleted [HARD-399].

use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::Decree;
use rsl_core_storage::Listing;

use super::Files;

impl Files {
    /// The current checkpoint and the logs after it, as far as they were deleted or cut. The newest comes last.
    pub(crate) fn lost(&self) -> Vec<FileName> {
        let (checkpoint, logs) = (self.current_checkpoint(), self.index().files());
        let next = checkpoint.map_or(Decree::ZERO, Decree::next);
        let needed = &logs[logs.iter().rposition(|log| log.name <= next).unwrap_or(0)..];
        let files = checkpoint.map(|decree| (FileName::Checkpoint(decree), 1)).into_iter();
        let files = files.chain(needed.iter().map(|log| (FileName::Log(log.name), log.len)));
        let is_lost =
            |(name, length): &(FileName, u64)| self.directory().has_lost(&name.to_string(), *length);
        let lost: Vec<FileName> = files.filter(is_lost).map(|(name, _)| name).collect();
        // A clean-up may have deleted them for a checkpoint that is about to become the current one.
        if lost.is_empty() || self.is_replaced(checkpoint) { Vec::new() } else { lost }
    }

    fn is_replaced(&self, checkpoint: Option<Decree>) -> bool {
        let listing = Listing::read(&**self.directory().disk(), self.directory().path()).unwrap_or_default();
        checkpoint
            .is_some_and(|own| !listing.checkpoints.contains(&own) && listing.checkpoints.last() > Some(&own))
    }
}
