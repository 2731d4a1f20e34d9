//! `cargo xtask instructions`: what an awaited write costs the leader and a follower, beside the recorded
//! cost.
//!
//! Three processes of `rsl-core/examples/hot_path.rs` form a set. One of them runs under Valgrind, which
//! counts all of its threads, but not the kernel. Timers still follow the clock, so a busy machine adds
//! turns, and up to a tenth to the counts. No count fails the command: whoever changes the path of a write
//! looks at the change, and records the new figures with `--record`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::base::sources::root;
use crate::languages::cluster::mark_founder;

/// The number of writers, and how often each writes.
const LOADS: [(u32, u32); 2] = [(1, 1000), (256, 100)];
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

/// What one write costs one member.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Cost {
    instructions: f64,
    /// Misses of a simulated instruction cache of 32 KiB.
    misses: f64,
    allocations: f64,
}

/// Counts, prints the change, and with `record` keeps the new figures. Builds `hot_path` unless it is given.
pub(crate) fn run(record: bool, program: Option<PathBuf>) -> Result<()> {
    let program = program.map_or_else(crate::base::optimised::hot_path, Ok)?;
    let file = root().join("compat-tests/instructions.json");
    let text = std::fs::read_to_string(&file).context("instructions.json")?;
    let before: BTreeMap<String, Cost> = serde_json::from_str(&text).context("instructions.json")?;
    let mut now = BTreeMap::new();
    println!("{:<24} {:>18} {:>18} {:>18}", "", "instructions", "cache misses", "allocations");
    for (writers, calls) in LOADS {
        for (role, counted) in [("leader", LEADER), ("follower", FOLLOWER)] {
            let name = format!("{role}, {writers} in flight");
            let cost = parse(&profile(&program, counted, writers, calls)?, writers * calls)?;
            let show = |part: fn(&Cost) -> f64| match before.get(&name) {
                Some(old) => format!("{} ({:+.0} %)", part(&cost), (part(&cost) / part(old) - 1.0) * 100.0),
                None => part(&cost).to_string(),
            };
            println!(
                "{name:<24} {:>18} {:>18} {:>18}",
                show(|cost| cost.instructions),
                show(|cost| cost.misses),
                show(|cost| cost.allocations)
            );
            now.insert(name, cost);
        }
    }
    if record {
        std::fs::write(file, serde_json::to_string_pretty(&now)? + "\n").context("instructions.json")?;
    }
    Ok(())
}

/// A process of `hot_path`. Dropping it kills the process.
struct Member {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl Member {
    fn start(command: &mut Command) -> Result<Member> {
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process =
            started.with_context(|| format!("cannot start {}", command.get_program().display()))?;
        let answers = BufReader::new(process.stdout.take().context("no output")?);
        Ok(Member { process, answers })
    }

    fn order(&mut self, order: &str) -> Result<()> {
        writeln!(self.process.stdin.as_ref().context("no input")?, "{order}")?;
        ensure!(self.answers.read_line(&mut String::new())? > 0, "a member has ended at `{order}`");
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Runs a load, and returns Callgrind's profile of the member at index `counted`.
fn profile(program: &Path, counted: usize, writers: u32, calls: u32) -> Result<String> {
    // The pauses of a disk would add turns for timers.
    let directory = tempfile::tempdir_in("/dev/shm").context("/dev/shm")?;
    // An address of its own keeps this run apart from other programs.
    let ip = Ipv4Addr::from_bits(127 << 24 | 1 << 23 | std::process::id());
    let addresses = [23_700, 23_702, 23_704].map(|port| format!("{ip}:{port}"));
    let mut members = Vec::new();
    for (index, id) in ["1", "2", "3"].into_iter().enumerate() {
        let mut command = Command::new(if index == counted { Path::new("valgrind") } else { program });
        if index == counted {
            command.args(["--quiet", "--tool=callgrind", "--cache-sim=yes", "--I1=32768,8,64"]);
            command.args(["--compress-strings=no", "--dump-before=hot_path::mark"]);
            command.arg(format!("--callgrind-out-file={}/profile", directory.path().display())).arg(program);
        }
        let data = directory.path().join(id);
        mark_founder(&data.join(id))?;
        members.push(Member::start(command.arg(data).arg(id).args(&addresses))?);
    }
    // A member answers once it is ready.
    for member in &mut members {
        member.order("write 0 0 0")?;
    }
    members[LEADER].order("lead")?;
    members[LEADER].order(&format!("write {writers} {} 100", calls / 4))?;
    if counted == FOLLOWER {
        // Otherwise the two fast members would leave this one behind, and it would take entries in batches.
        members.pop();
    }
    members[counted].order("mark")?;
    members[LEADER].order(&format!("write {writers} {calls} 100"))?;
    members[counted].order("mark")?;
    std::fs::read_to_string(directory.path().join("profile.2")).context("Callgrind's profile")
}

/// Reads the cost of each of `writes` from a profile.
fn parse(profile: &str, writes: u32) -> Result<Cost> {
    let row = |name| {
        profile.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().split_whitespace()
    };
    let total = |event: &str| -> Result<f64> {
        let found = row("events:").zip(row("totals:")).find(|(name, _)| *name == event);
        Ok(found.with_context(|| format!("the profile has no total of {event}"))?.1.parse()?)
    };
    let mut allocations = 0.0;
    for (callee, calls) in profile.lines().zip(profile.lines().skip(1)) {
        if matches!(callee, "cfn=malloc" | "cfn=calloc" | "cfn=realloc" | "cfn=posix_memalign") {
            let count = calls.strip_prefix("calls=").and_then(|rest| rest.split_whitespace().next());
            allocations += count.context("a call without a count")?.parse::<f64>()?;
        }
    }
    let each = |sum: f64| (10.0 * sum / f64::from(writes)).round() / 10.0;
    Ok(Cost {
        instructions: each(total("Ir")?).round(),
        misses: each(total("I1mr")?),
        allocations: each(allocations),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_gives_the_cost_of_one_write() {
        let calls = "cfn=malloc\ncalls=20 0\n0 9\ncfn=free\ncalls=20 0\n0 9\ncfn=realloc\ncalls=5 0\n0 9\n";
        let profile = format!("events: Ir Dr Dw I1mr\nfn=main\n{calls}totals: 7000 1 2 31\n");
        assert_eq!(parse(&profile, 10).unwrap(), Cost { instructions: 700.0, misses: 3.1, allocations: 2.5 });
        assert!(parse(calls, 10).is_err());
    }
}
