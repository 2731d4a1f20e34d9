//! Helps the allocator with a large state: it grows the heap in larger steps, and returns freed memory to the
//! operating system. Services depend on `rsl-core`, not on this crate.

use std::io::{self, Read};

/// The bytes of a saved state that are read between two steps of growth.
const READ_PER_STEP: usize = 64 << 10;
/// The size of a step. From 128 KiB on, glibc would map a block on its own, outside the heap.
const STEP: usize = 120 << 10;

/// A stream from which a state is loaded, and that grows the heap of the reading thread ahead of that state.
///
/// On any thread but the first, glibc grows the heap only by what the next block needs. That is one call of
/// `mprotect` for each page, and a third of the time that a load of small values takes. Allocating and
/// freeing a larger block leaves its pages accessible, without making them resident.
#[derive(Debug)]
pub struct GrowingAhead<R> {
    from: R,
    read_since_step: usize,
}

impl<R> GrowingAhead<R> {
    /// Wraps a stream.
    pub const fn new(from: R) -> GrowingAhead<R> {
        GrowingAhead { from, read_since_step: 0 }
    }
}

impl<R: Read> Read for GrowingAhead<R> {
    #[inline]
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(into)?;
        self.read_since_step += count;
        if cfg!(all(target_os = "linux", target_env = "gnu")) && self.read_since_step >= READ_PER_STEP {
            self.read_since_step = 0;
            drop(std::hint::black_box(Vec::<u8>::with_capacity(STEP)));
        }
        Ok(count)
    }
}

/// Releases the free pages of the process's heap. It visits every free block, so call it only after much has
/// been freed.
///
/// The allocator of glibc keeps freed memory for the thread that has allocated it, so a state that another
/// thread loads cannot reuse the memory of the state before. With other C libraries this does nothing.
pub fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the function takes no pointer, is thread-safe, and touches only memory that is free.
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    fn resident_kibibytes() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.split_whitespace().next().unwrap().parse().unwrap()
    }

    #[test]
    fn memory_below_a_live_block_is_released() {
        let mut blocks = vec![vec![1_u8; 1024]; 40_000];
        // A block near the top keeps the heap from shrinking by itself.
        blocks.drain(..39_000);
        let before = resident_kibibytes();
        super::trim();
        assert!(resident_kibibytes() + 30_000 < before);
        std::hint::black_box(blocks);
    }
}
