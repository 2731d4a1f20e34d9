//! Counts the system calls and the allocations of the processes that a round starts.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use compat_support::native::{self, Build, Language};
use perf_event::events::Tracepoint;
use perf_event::{Builder, Counter};

use crate::base::sources::root;
use crate::languages::Program;

const TRACEPOINT: &str = "/sys/kernel/tracing/events/raw_syscalls/sys_enter/id";

/// The preloaded library, in a `target/release`.
fn counter_in(library: &Path) -> PathBuf {
    library.join("languages/count_allocations.so")
}

/// Builds the library that counts allocations.
pub(super) fn build(library: &Path) -> Result<()> {
    let mut command = Build::new(Language::C).command();
    command.args(["-O2", "-shared", "-fPIC"]).arg(root().join("compat-tests/c/count_allocations.c"));
    native::run(command.arg("-o").arg(counter_in(library)))
}

/// Counts the system calls of this thread, and of all threads and processes that descend from it later.
fn count_system_calls() -> Result<Counter> {
    let id = fs::read_to_string(TRACEPOINT).context(TRACEPOINT)?.trim().parse()?;
    Ok(Builder::new(Tracepoint::with_id(id)).include_kernel().inherit(true).enabled(true).build()?)
}

/// Counting slows the processes down, so a round either counts or is timed.
pub(super) struct Counters {
    /// `None` without the right to read tracepoints.
    system_calls: Option<Counter>,
    allocations: tempfile::NamedTempFile,
    preloaded: PathBuf,
}

impl Counters {
    pub(super) fn start(library: &Path) -> Result<Counters> {
        let allocations = tempfile::NamedTempFile::new_in(super::IN_MEMORY)?;
        allocations.as_file().set_len(size_of::<u64>() as u64)?;
        let warn = |error: &_| eprintln!("system calls are not counted, which takes root: {error:#}");
        let system_calls = count_system_calls().inspect_err(warn).ok();
        Ok(Counters { system_calls, allocations, preloaded: std::path::absolute(counter_in(library))? })
    }

    /// Has the allocations of this program counted.
    pub(super) fn watch(&self, program: &mut Program) {
        program.variables.push(("LD_PRELOAD".into(), self.preloaded.clone().into()));
        program.variables.push(("ALLOCATIONS".into(), self.allocations.path().into()));
    }

    pub(super) fn system_calls(&mut self) -> Result<Option<u64>> {
        Ok(self.system_calls.as_mut().map(Counter::read).transpose()?)
    }

    pub(super) fn allocations(&self) -> Result<u64> {
        let bytes = fs::read(self.allocations.path())?;
        Ok(u64::from_ne_bytes(*bytes.first_chunk().context("the count is cut")?))
    }
}
