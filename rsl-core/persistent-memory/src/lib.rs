//! Files in persistent memory, for the journal of a replica: a write is durable as soon as the processor has
//! written its cache lines back, without a system call.
//!
//! | file | job |
//! |---|---|
//! | `disk.rs` | [`PersistentMemory`]: a [`Disk`](rsl_core_storage::Disk) whose files are mapped |
//! | `map.rs` | the mapping of a file |
//! | `flush.rs` | the instructions that write cache lines back |
//!
//! It works on Linux on x86-64 and ARM64. Elsewhere a file's first sync fails with an error that says so.

mod disk;
#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod flush;
#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod map;
#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
#[path = "no_map.rs"]
mod map;

use std::sync::Arc;

pub use disk::PersistentMemory;
use rsl_core::replica::Setup;

/// Gives the setup the journal that the setting `memory_journal` names, if it is set.
#[must_use]
pub fn apply(setup: Setup) -> Setup {
    let setup = setup.read_environment();
    let Some((directory, is_simulated)) = setup.wanted_memory_journal() else { return setup };
    let memory = if is_simulated { PersistentMemory::simulated() } else { PersistentMemory::new() };
    let directory = directory.to_owned();
    setup.journal_on(Arc::new(memory), directory)
}
