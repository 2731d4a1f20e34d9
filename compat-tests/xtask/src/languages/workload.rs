//! The workload whose profile guides the compiler for the packages. `docs/spec/platforms.md` states it.
//!
//! The compiler takes the most frequent code for hot, and makes code small that has never run. So one writer
//! gets most of the time, because many writers reach far higher counts, and rarer work runs at least once.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use compat_support::native::{Build, Language};

use super::Program;
use super::cluster::Cluster;

const LEADER: usize = 0;
const FOLLOWER: usize = 1;

/// A member, a call, and how often it is made.
type Step = (usize, &'static str, u32);

const OF_BOTH: [Step; 6] = [
    (LEADER, "lead 0", 1),
    (LEADER, "load 1 5000 100 write", 1),
    (LEADER, "load 16 1000 100 write", 1),
    (LEADER, "load 256 500 100 write", 1),
    (LEADER, "read 0", 2000),
    (FOLLOWER, "read 0", 500),
];
const OF_CALLBACKS: [Step; 1] = [(LEADER, "load 1 100 65536", 1)];
const OF_REPLICATED: [Step; 6] = [
    (FOLLOWER, "load 1 500 100 write", 1),
    (FOLLOWER, "load 64 500 100 write", 1),
    (LEADER, "write 0 0 0 1 65536", 100),
    // On a busy machine, another member may have taken over.
    (LEADER, "lead 0", 1),
    (LEADER, "checkpoint", 1),
    (LEADER, "lead 1", 1),
];

/// A file system in memory stands for a fast device, on which the loop writes the log itself.
pub(super) const IN_MEMORY: &str = "/dev/shm";
/// A container often has only 64 MiB there.
const MIN_FREE_BYTES: u64 = 4 << 30;

fn free_bytes(place: &str) -> Option<u64> {
    let output = Command::new("df").args(["--output=avail", "--block-size=1", place]).output().ok()?;
    String::from_utf8_lossy(&output.stdout).lines().nth(1)?.trim().parse().ok()
}

/// Runs the workload with the `librsl.so` in `library`. Each process writes its counts into `counts`.
pub(crate) fn run(library: &Path, counts: &Path) -> Result<()> {
    let mut places = vec![library];
    if free_bytes(IN_MEMORY) >= Some(MIN_FREE_BYTES) {
        places.push(Path::new(IN_MEMORY));
    } else {
        println!("{IN_MEMORY} has too little room, so the workload runs only on the disk");
    }
    for (name, steps) in [("ported", &OF_CALLBACKS[..]), ("sums", &OF_REPLICATED)] {
        let mut program = Program::cpp(name, &Build::new(Language::Cpp(20)).arg("-O1"), library)?;
        program.variables.push(("LLVM_PROFILE_FILE".into(), counts.join("%p.profraw").into()));
        for place in &places {
            let mut directory = tempfile::tempdir_in(place)?;
            // An error names a log in the directory.
            run_set(&program, directory.path(), steps).inspect_err(|_| directory.disable_cleanup(true))?;
        }
    }
    Ok(())
}

fn run_set(program: &Program, directory: &Path, steps: &[Step]) -> Result<()> {
    let set = Cluster::start([program; 3], directory, &[], None)?;
    for &(id, call, count) in OF_BOTH.iter().chain(steps) {
        for _ in 0..count {
            let value = set.member(id).insist(call)?;
            ensure!(value > 0 || !call.starts_with("load"), "`{call}` has written nothing");
        }
    }
    set.member(2).end()?;
    set.restart(2)?;
    set.member(2).insist("read 0")?;
    // A process that is killed writes no counts.
    set.end()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    #[ignore = "long: nightly"]
    fn every_call_succeeds_and_every_process_ends_in_order() {
        let counts = tempfile::tempdir().unwrap();
        super::run(&compat_support::native::library(false).unwrap(), counts.path()).unwrap();
    }
}
