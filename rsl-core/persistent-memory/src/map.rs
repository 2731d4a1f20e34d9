//! The mapping of a file.

use std::fs::File;
use std::io;
use std::ptr::NonNull;

use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use crate::flush::Flush;

/// A file in memory. One thread writes to it at a time; readers use the file.
#[derive(Debug)]
pub(crate) struct Map {
    start: NonNull<u8>,
    length: usize,
    flush: Flush,
}

// SAFETY: the mapping belongs to no thread. `write` copies into it without a reference to its bytes.
unsafe impl Send for Map {}
// SAFETY: as above. Writes from several threads to the same place would mix, but the journal that owns the
// file has one writer.
unsafe impl Sync for Map {}

impl Map {
    /// Maps the first `length` bytes. If the memory must be persistent, the file system has to support that:
    /// then the names and blocks of the file are durable as well before a write returns.
    pub(crate) fn new(file: &File, length: usize, is_persistent: bool) -> io::Result<Map> {
        let flush = Flush::detect()?;
        let flags = if is_persistent { MapFlags::SHARED_VALIDATE | MapFlags::SYNC } else { MapFlags::SHARED };
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the system chooses the address, so no other memory changes.
        let start = unsafe { mmap(std::ptr::null_mut(), length, access, flags, file, 0) };
        let start = start.map_err(|error| {
            let why =
                if is_persistent { "the file is not in persistent memory (DAX)" } else { "mapping failed" };
            io::Error::new(io::Error::from(error).kind(), format!("{why}: {error}"))
        })?;
        let start = NonNull::new(start.cast()).ok_or_else(|| io::Error::other("mapped at address 0"))?;
        Ok(Map { start, length, flush })
    }

    pub(crate) const fn len(&self) -> usize {
        self.length
    }

    /// Copies the bytes and starts to write them back.
    ///
    /// # Panics
    /// If the range is not inside the mapping.
    pub(crate) fn write(&self, offset: usize, bytes: &[u8]) {
        assert!(offset <= self.length && bytes.len() <= self.length - offset, "a write inside the mapping");
        // SAFETY: the range is inside the mapping, which is valid as long as `self`. `bytes` cannot overlap
        // it, because no reference to the mapping exists.
        unsafe {
            let to = self.start.add(offset).as_ptr();
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), to, bytes.len());
            self.flush.range(to, bytes.len());
        }
    }

    /// Waits until everything that was written is durable.
    pub(crate) fn fence(&self) {
        self.flush.fence();
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        // SAFETY: the mapping is as `new` made it, and nobody uses it any more.
        let unmapped = unsafe { munmap(self.start.as_ptr().cast(), self.length) };
        debug_assert!(unmapped.is_ok(), "a mapping can be removed");
    }
}
