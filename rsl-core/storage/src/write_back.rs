//! Writes a long file while the device already takes its earlier parts [XFER-59].

use std::io;

use super::disk::DiskFile;

/// The number of bytes written between the beginnings of two syncs. A single sync at the end would flush the
/// whole file at once, and stall every log on the same disk. The writer would also be idle meanwhile.
pub(super) const SYNC_INTERVAL: u64 = 1024 * 1024;
/// A long write is split into parts of this size, so that a sync can begin between them.
const WRITE_LEN: usize = 256 * 1024;

/// Begins the syncs of one file. Only a final [`DiskFile::sync`] proves durability.
#[derive(Debug, Default)]
pub struct WriteBack {
    /// The number of bytes that were written through this value.
    written: u64,
}

impl WriteBack {
    /// Writes the bytes, and begins a sync after every mebibyte. The writer is never more than a few of those
    /// ahead of the device.
    ///
    /// # Errors
    /// When this write or an earlier sync fails.
    pub fn write_at(&mut self, file: &dyn DiskFile, mut offset: u64, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(WRITE_LEN) {
            file.write_at(offset, part)?;
            offset += part.len() as u64;
            let next_sync_at = (self.written + 1).next_multiple_of(SYNC_INTERVAL);
            self.written += part.len() as u64;
            if self.written >= next_sync_at {
                file.begin_sync()?;
            }
        }
        Ok(())
    }

    pub(super) const fn has_begun_sync(&self) -> bool {
        self.written >= SYNC_INTERVAL
    }
}
