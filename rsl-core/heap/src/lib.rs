//! Returns freed memory to the operating system. Services depend on `rsl-core`, not on this crate.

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
