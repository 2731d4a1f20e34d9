//! `cargo xtask large`: what a large state costs, through the state helper of each language. BENCHMARKS
//! explains the rows.
//!
//! Each language has a member with a map of texts of 100 bytes. Its arguments and lines have the form that
//! the parent module describes. With `prove_checkpoints=off` its state has no digest either. With the
//! argument `snapshot` it has the helper's snapshot, and with `persistent`, in Rust, a persistent map. It
//! answers these calls, one at a time:
//!
//! | call | its value |
//! |---|---|
//! | `write FIRST COUNT PADDING`: sets so many entries, in a command with so many further bytes | the number of entries |
//! | `read`, `lead ID` | 0 |
//! | `digest` | the microseconds that a digest takes |
//! | `save`, `load`: into memory, and from what the last one has saved | the same |
//! | `plain-save`, `plain-load`: the same by the language's usual serializer | the same |
//! | `burst COUNT WRITERS`, in Rust: writes so many commands of 100 bytes, which change nothing | their first decree |
//! | `backlog DECREE COUNT`, in Rust: subscribes to those commands. `plain-backlog COUNT` copies as many. | microseconds |
//! | `allocated`, in C# | the bytes that it has allocated on the managed heap |
//! | `run` | how often it has loaded a state |

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};

use super::Program;
use super::cluster::Cluster;
use super::member::Member;

const ENTRY_LEN: u64 = 100;
/// The entries that one command adds while the state is filled.
const FILL_STEP: u64 = 10_000;
/// Each of the two writers sends so many bytes at this interval.
const PADDING: u64 = 64 << 10;
const INTERVAL: Duration = Duration::from_millis(20);
/// The last writes cause one more digest, up to minutes later. So the cost of an idle member is the median of
/// several periods.
const IDLE_PERIODS: [Duration; 5] = [Duration::from_secs(2); 5];
const PHASE_TIMEOUT: Duration = Duration::from_secs(900);
const PERSISTENT: &str = "persistent";
const UNCHECKED: &str = "prove_checkpoints=off";

/// Measure what a large state costs in Rust, C++ and C#. It needs Linux, and about 16 times the largest size
/// as memory.
#[derive(Debug, clap::Args)]
pub(crate) struct LargeArgs {
    /// The sizes of the state, in MiB.
    #[arg(long, value_delimiter = ',', default_value = "100,1024")]
    sizes: Vec<u64>,
    /// Run only these of `Rust`, `C++` and `C#`.
    #[arg(long, value_delimiter = ',')]
    languages: Vec<String>,
    /// Run only these variants.
    #[arg(long, value_delimiter = ',', default_value = "defaults,snapshot,persistent,unchecked,copy")]
    variants: Vec<Variant>,
    /// The writes last until the followers together have saved this many checkpoints. With two, the run is
    /// shorter, and may not show the checkpoint bytes for each byte of log.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..))]
    checkpoints: u8,
    /// Build nothing, and run the members that an earlier run has left in this `target/release`. That can be
    /// the directory of another checkout.
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) built: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Variant {
    /// The defaults of a new service.
    Defaults,
    /// The defaults with the snapshot of the state helper.
    Snapshot,
    /// The defaults with a persistent map, its own snapshot and a running digest. Only Rust has it.
    Persistent,
    /// The defaults without digests and proofs.
    Unchecked,
    /// Without those, a running member loads a copy of the state.
    Copy,
}

fn until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let end = Instant::now() + PHASE_TIMEOUT;
    while !is_done()? {
        ensure!(Instant::now() < end, "still waiting for {what}");
        sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// A line of the process's status that counts memory, in MiB.
fn memory(member: &Member, name: &str) -> Result<f64> {
    let status = fs::read_to_string(member.process_directory().join("status"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().nth(1));
    Ok(value.context("the status lacks it")?.parse::<f64>()? / 1024.0)
}

/// The processor seconds of the threads that a member has now.
fn processor_time(member: &Member) -> Result<f64> {
    let threads = fs::read_dir(member.process_directory().join("task"))?.flatten();
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
    Ok(stats.filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok()).sum::<f64>() / 1e9)
}

/// The highest share of a processor that a running member uses during this time.
fn busiest(cluster: &Cluster<'_>, time: Duration) -> Result<f64> {
    let running = Vec::from_iter(cluster.members().into_iter().filter(|member| !member.has_ended()));
    let used = || running.iter().map(|member| processor_time(member)).collect::<Result<Vec<_>>>();
    let before = used()?;
    sleep(time);
    let shares = used()?.into_iter().zip(before).map(|(now, before)| (now - before) / time.as_secs_f64());
    Ok(shares.fold(0.0, f64::max))
}

/// Waits until the members have been idle for this time.
pub(super) fn settle(cluster: &Cluster<'_>, time: Duration) -> Result<()> {
    until("an idle set", || Ok(busiest(cluster, time)? < 0.05))
}

/// A filled state in a cluster whose first member leads.
pub(super) struct LargeState<'a> {
    pub(super) cluster: Cluster<'a>,
    entries: u64,
    /// The memory of a member without a state, and what the state has added at the leader, in MiB.
    base_memory: f64,
    state_memory: f64,
    _directory: tempfile::TempDir,
}

impl<'a> LargeState<'a> {
    pub(super) fn filled(
        program: &'a Program,
        settings: &'a [&'a str],
        mebibytes: u64,
    ) -> Result<LargeState<'a>> {
        let directory = tempfile::tempdir()?;
        let cluster = Cluster::start([program; 3], directory.path(), settings, None)?;
        let leader = &cluster.member(0);
        leader.insist("read")?;
        leader.insist("lead 0")?;
        let (base_memory, mut entries) = (memory(leader, "VmRSS")?, 0);
        while entries * ENTRY_LEN < mebibytes << 20 {
            entries = leader.insist(&format!("write {entries} {FILL_STEP} 0"))?;
        }
        let state_memory = memory(leader, "VmRSS")? - base_memory;
        Ok(LargeState { cluster, entries, base_memory, state_memory, _directory: directory })
    }

    fn over_state(&self, member: &Member, name: &str) -> Result<f64> {
        Ok((memory(member, name)? - self.base_memory) / self.state_memory)
    }

    fn settle(&self) -> Result<()> {
        settle(&self.cluster, Duration::from_millis(1500))
    }

    /// Writes at a fixed rate. Returns the longest time from the moment when a write was due to its answer.
    fn write(&self, member: &Member, is_over: &AtomicBool) -> Result<Duration> {
        let (mut due, mut longest, mut key) = (Instant::now(), Duration::ZERO, 0);
        while !is_over.load(Ordering::Relaxed) {
            sleep(due.saturating_duration_since(Instant::now()));
            key = (key + 7919) % self.entries;
            member.call(&format!("write {key} 1 {PADDING}")).map_err(|why| anyhow!("a write: {why:?}"))?;
            longest = longest.max(due.elapsed());
            due += INTERVAL;
        }
        Ok(longest)
    }

    /// Runs `work` beside a writer at the leader and one at a follower. Also returns their longest waits, in
    /// milliseconds.
    fn under_load<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, [u128; 2])> {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let writers = [0, 1].map(|id| scope.spawn(move || self.write(&self.cluster.member(id), is_over)));
            let result = work();
            is_over.store(true, Ordering::Relaxed);
            let [leader, follower] = writers.map(|writer| writer.join().expect("a writer does not panic"));
            Ok((result?, [leader?.as_millis(), follower?.as_millis()]))
        })
    }

    /// Waits for the checkpoints. Returns their bytes for each byte of log, at the follower that saves most
    /// often, or `None` if none has saved twice.
    fn watch_checkpoints(&self, count: u8) -> Result<Option<f64>> {
        // For each follower, the size of each checkpoint by its decree.
        let mut seen = [BTreeMap::new(), BTreeMap::new()];
        until("the checkpoints", || {
            for (seen, id) in seen.iter_mut().zip(1..) {
                seen.extend(
                    files_in(&self.cluster.directory_of(id), ".codex")?
                        .into_iter()
                        .filter(|(decree, _)| *decree > 0),
                );
            }
            Ok(seen.iter().map(BTreeMap::len).sum::<usize>() >= count.into())
        })?;
        let ratio = |(seen, id): (&BTreeMap<u64, u64>, usize)| {
            let (first, last) = (*seen.keys().next()?, *seen.keys().next_back()?);
            let files = files_in(&self.cluster.directory_of(id), ".log").ok()?;
            // The newest file has no known end and is left out, so the ratio is rather too high.
            let part = |pair: &[(u64, u64)]| {
                let [(from, size), (to, _)] = *pair else { return 0.0 };
                size as f64 * to.min(last).saturating_sub(from.max(first)) as f64 / (to - from) as f64
            };
            let log: f64 = files.windows(2).map(part).sum();
            (first < last).then(|| seen.values().skip(1).sum::<u64>() as f64 / log)
        };
        Ok(seen.iter().zip(1..).filter_map(ratio).reduce(f64::max))
    }

    /// Starts the last member again. Returns the seconds until it has answered a read.
    fn start_last(&self) -> Result<f64> {
        let begun = Instant::now();
        self.cluster.restart(2)?;
        let member = self.cluster.member(2);
        until("a member to serve", || {
            ensure!(!member.has_ended(), "the member has ended");
            Ok(member.call("read").is_ok())
        })?;
        Ok(begun.elapsed().as_secs_f64())
    }
}

/// The decree in the name and the size of each file with this suffix, in ascending order.
fn files_in(directory: &Path, suffix: &str) -> Result<Vec<(u64, u64)>> {
    let read = |file: fs::DirEntry| {
        Some((file.file_name().to_str()?.strip_suffix(suffix)?.parse().ok()?, file.metadata().ok()?.len()))
    };
    let mut files = Vec::from_iter(fs::read_dir(directory)?.flatten().filter_map(read));
    files.sort_unstable();
    Ok(files)
}

fn measure(state: &LargeState<'_>, checkpoints: u8) -> Result<String> {
    state.settle()?;
    let walks_for_digest = !state.cluster.settings.iter().any(|word| [UNCHECKED, PERSISTENT].contains(word));
    let digest = if walks_for_digest {
        let micros = (0..3).map(|_| state.cluster.member(1).insist("digest")).collect::<Result<Vec<_>>>()?;
        let best = micros.into_iter().min().unwrap_or_default();
        format!("{:.2}", (state.entries * ENTRY_LEN) as f64 / 1e3 / best as f64)
    } else {
        String::new()
    };
    let (saved, [at_leader, at_follower]) = state.under_load(|| state.watch_checkpoints(checkpoints))?;
    let saved = saved.map_or_else(String::new, |ratio| format!("{ratio:.1}"));
    state.settle()?;
    let mut shares =
        IDLE_PERIODS.into_iter().map(|time| busiest(&state.cluster, time)).collect::<Result<Vec<_>>>()?;
    shares.sort_by(f64::total_cmp);
    let idle = 100.0 * shares[shares.len() / 2];
    let most = |name| {
        state
            .cluster
            .members()
            .iter()
            .try_fold(0.0, |most, member| state.over_state(member, name).map(|it| it.max(most)))
    };
    let (at_rest, at_peak): (f64, f64) = (most("VmRSS")?, most("VmHWM")?);
    state.cluster.member(2).kill()?;
    let restart = state.start_last()?;
    state.cluster.member(2).kill()?;
    fs::remove_dir_all(state.cluster.directory_of(2))?;
    let (join, [at_join, follower_at_join]) = state.under_load(|| state.start_last())?;
    Ok(format!(
        "{at_leader} | {at_follower} | {at_join} | {follower_at_join} | {idle:.2} | {saved} | {at_rest:.2} | {at_peak:.2} | {digest} | {restart:.1} | {join:.1}"
    ))
}

fn signal(member: &Member, name: &str) -> Result<()> {
    let process = member.process_directory();
    let id = process.file_name().context("it ends with the id")?;
    ensure!(std::process::Command::new("kill").arg(name).arg(id).status()?.success(), "kill {name} fails");
    Ok(())
}

/// Freezes a member until the others have deleted the logs that it needs. Its memory then peaks while it
/// loads a copy.
fn measure_copy(state: &LargeState<'_>) -> Result<String> {
    let (late, leader) = (&state.cluster.member(2), state.cluster.directory_of(0));
    state.settle()?;
    let run = late.insist("run")?;
    signal(late, "-STOP")?;
    let have_no_first_log =
        || [&leader, &state.cluster.directory_of(1)].iter().all(|it| !it.join("0.log").exists());
    let deleted = state.under_load(|| until("the first log to go", || Ok(have_no_first_log())));
    signal(late, "-CONT")?;
    deleted?;
    until("the copy", || Ok(late.insist("run")? > run))?;
    late.insist("read")?;
    Ok(format!("| | | | | | | {:.2} | | |", state.over_state(late, "VmHWM")?))
}

impl LargeArgs {
    pub(super) fn measure(&self, programs: &[Program]) -> Result<()> {
        println!(
            "| language | MiB | variant | longest wait at the leader, ms | at a follower | at the leader during a join | at a follower | idle, % of a core \
             | checkpoint bytes for each of log | memory over the state at rest | at its peak | digest, GB/s | restart, s | join, s |\n{}|",
            "|---".repeat(14)
        );
        let is_chosen = |program: &&Program| {
            self.languages.is_empty()
                || self.languages.iter().any(|name| name.eq_ignore_ascii_case(program.language))
        };
        ensure!(programs.iter().any(|program| is_chosen(&program)), "the languages are Rust, C++ and C#");
        for program in programs.iter().filter(is_chosen) {
            for (&size, variant) in
                self.sizes.iter().flat_map(|size| self.variants.iter().map(move |it| (size, it)))
            {
                let measure =
                    |settings| measure(&LargeState::filled(program, settings, size)?, self.checkpoints);
                let row = match variant {
                    Variant::Defaults => measure(&[]),
                    Variant::Snapshot => measure(&["snapshot"]),
                    Variant::Persistent if program.language == "Rust" => measure(&[PERSISTENT]),
                    Variant::Persistent => continue,
                    Variant::Unchecked => measure(&[UNCHECKED]),
                    Variant::Copy => {
                        let settings = [UNCHECKED, "max_logs=1", "max_checkpoints=1"];
                        measure_copy(&LargeState::filled(program, &settings, size)?)
                    }
                }?;
                println!("| {} | {size} | {variant:?} | {row} |", program.language);
            }
        }
        Ok(())
    }
}
