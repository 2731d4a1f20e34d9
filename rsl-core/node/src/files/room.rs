//! Keeps disk space free for the log: deletes old checkpoints and logs before a write fails for lack of
//! space.

use std::io::{self, Read, Write};
use std::sync::atomic::Ordering;

use super::Files;

/// While a checkpoint is written, the free disk space is checked at intervals of this many bytes.
const SPACE_CHECK_BYTES: usize = 1 << 20;

/// The free space that a replica keeps with log files of this size. A checkpoint is written in whole blocks,
/// so the reserve has to hold one block and what the log appends meanwhile.
pub fn reserve_for(max_log_len: u64) -> u64 {
    (2 * max_log_len).clamp(8 << 20, 64 << 20)
}

impl Files {
    /// Deletes old files until `bytes` are free in addition to the reserve. Returns false if that is
    /// impossible.
    pub(crate) fn make_room(&self, bytes: u64) -> bool {
        let wanted = self.settings.reserve + bytes;
        let is_short = self.directory().free_space().is_ok_and(|free| free < wanted);
        if !is_short {
            return true;
        }
        let had_way_back = self.offered().is_some();
        let has_room = self.directory().make_room(wanted, self.current_checkpoint(), self.index().oldest());
        self.forget_deleted_logs();
        self.find_way_back();
        if had_way_back && self.offered().is_none() {
            tracing::error!(
                alert = true,
                see = "docs/SERVICES.md#upgrade-your-service",
                "the disk is nearly full, so the files for the earlier build of the service were deleted: it cannot start here any more"
            );
        }
        has_room
    }

    /// Wraps a checkpoint stream so that disk space is freed as needed while the data is written. The size of
    /// the checkpoint is not known in advance.
    pub(super) fn making_room<T>(&self, stream: T) -> MakingRoom<'_, T> {
        // With this count, the first write checks the free space.
        MakingRoom { stream, files: self, unchecked: SPACE_CHECK_BYTES }
    }
}

pub(super) struct MakingRoom<'a, T> {
    stream: T,
    files: &'a Files,
    /// The bytes that have passed since the free space was last checked.
    unchecked: usize,
}

impl<T> MakingRoom<'_, T> {
    fn count(&mut self, bytes: usize) {
        self.files.written.fetch_add(bytes as u64, Ordering::Relaxed);
        self.unchecked += bytes;
        if self.unchecked >= SPACE_CHECK_BYTES {
            self.unchecked = 0;
            // Continue even if no space can be freed. A checkpoint may use the reserved space, because
            // completing it makes older files deletable.
            while !self.files.make_room(bytes as u64) {
                if !self.files.delete_withdrawn_checkpoint() {
                    break;
                }
            }
        }
    }
}

impl<T: Write> Write for MakingRoom<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.count(bytes.len());
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl<T: Read> Read for MakingRoom<'_, T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream.read(into).inspect(|count| self.count(*count))
    }
}

#[cfg(test)]
mod tests {
    use rsl_core_protocol::format::BLOCK_SIZE;

    use super::*;

    #[test]
    fn a_block_of_a_checkpoint_leaves_room_for_the_shortest_log() {
        let log_len = 1 << 20;
        assert!(reserve_for(log_len) >= u64::from(BLOCK_SIZE) + 2 * log_len);
    }
}
