//! Memory that the network card reads and writes.

use std::cell::UnsafeCell;
use std::fmt;
use std::io;
use std::sync::Arc;

use sideway::ibverbs::AccessFlags;
use sideway::ibverbs::memory_region::MemoryRegion;
use sideway::ibverbs::protection_domain::ProtectionDomain;

/// The size of a buffer in bytes: a vote of usual size fits into one.
pub(crate) const LENGTH: u32 = 8 * 1024;
pub(crate) const SIZE: usize = LENGTH as usize;

/// Buffers of [`SIZE`] bytes, registered with the card.
///
/// A buffer must not be accessed while it is posted to the card. The queue pair tracks which ones are.
pub(crate) struct Buffers {
    // The registration ends before the memory is freed.
    region: Arc<MemoryRegion>,
    memory: Box<[UnsafeCell<u8>]>,
}

// SAFETY: all access to the memory is through `&mut self`, or by the card.
unsafe impl Send for Buffers {}

impl fmt::Debug for Buffers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffers").field("bytes", &self.memory.len()).finish_non_exhaustive()
    }
}

impl Buffers {
    pub(crate) fn new(domain: &Arc<ProtectionDomain>, count: usize) -> io::Result<Buffers> {
        let memory: Box<[UnsafeCell<u8>]> = (0..count * SIZE).map(|_| UnsafeCell::new(0)).collect();
        // SAFETY: the memory stays where it is until `region` is dropped, which is before `memory`.
        let region =
            unsafe { domain.reg_mr(memory.as_ptr() as usize, memory.len(), AccessFlags::LocalWrite) };
        let explain = |error| {
            let text = format!("{error}: the limit for locked memory (ulimit -l) may be too low");
            io::Error::new(io::ErrorKind::OutOfMemory, text)
        };
        Ok(Buffers { region: region.map_err(explain)?, memory })
    }

    /// The key and the address of a buffer, for the card.
    pub(crate) fn place(&self, index: usize) -> (u32, u64) {
        let first = &self.memory[index * SIZE];
        (self.region.lkey(), first.get() as u64)
    }

    /// The bytes of a buffer, which must not be posted to the card.
    pub(crate) fn bytes(&mut self, index: usize) -> &mut [u8] {
        let buffer = &mut self.memory[index * SIZE..][..SIZE];
        // SAFETY: `UnsafeCell<u8>` has the layout of `u8`, and `buffer` is borrowed for as long as the
        // result.
        unsafe { std::slice::from_raw_parts_mut(buffer.as_mut_ptr().cast::<u8>(), SIZE) }
    }
}
