//! `cargo xtask bulk`: the operations that move a whole log or state, each beside its floor. BENCHMARKS
//! explains the rows.
//!
//! The members are those of `cargo xtask large`. Each round has new processes and new directories.

mod counters;
mod floors;
mod table;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use compat_support::managed::Sdk;
use compat_support::native;

use self::counters::Counters;
use self::floors::{Files, evict, time};
use self::table::{Counts, Table};
use super::cluster::Cluster;
use super::large::{LargeState, settle};
use super::member::{Member, STEP_TIMEOUT};
use super::workload::IN_MEMORY;
use super::{Program, build_other_entries, built_entries};

/// The length of a command of the call `burst`.
const COMMAND_LEN: u64 = 100;
/// A backlog has this fraction of the size, so that it fits into the default of `stream_memory`.
const BACKLOG_DIVISOR: u64 = 20;
/// A measurement begins when the members have been idle for this long.
const IDLE: Duration = Duration::from_millis(100);

/// Time catch-up, replay, a join, backup, archive, restore, `verify`, a backlog, and save, load and digest,
/// each beside a plain copy or the usual serializer. Only root gets the system calls counted.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The sizes of the log and of the state, in MiB. From 80 on, a checkpoint may shorten the replay.
    #[arg(long, value_delimiter = ',', default_value = "7,70", value_parser = clap::value_parser!(u64).range(1..))]
    sizes: Vec<u64>,
    /// Run only these groups of rows.
    #[arg(long, value_delimiter = ',', default_value = "log,state,rust,cpp,csharp")]
    only: Vec<Group>,
    /// How often each row is timed. One more round counts the system calls and the allocations.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// The writes in flight while the log is filled. More of them make fewer and longer log entries.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    writers: u32,
    /// Build nothing, and run the programs that an earlier run has left in this `target/release`. That can be
    /// the directory of another checkout.
    #[arg(long, value_name = "DIRECTORY")]
    built: Option<PathBuf>,
    /// Only build the programs, for a later run with --built.
    #[arg(long, conflicts_with = "built")]
    build: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Group {
    /// Catch-up, replay, archive, restore, `verify` and a backlog.
    Log,
    /// A checkpoint, backup, restore, `verify` and a join.
    State,
    /// Save, load and digest in Rust.
    Rust,
    /// The same in C++.
    Cpp,
    /// The same in C#.
    Csharp,
}

/// Builds the tool and the members, and returns their directory.
fn build(sdk: &Sdk) -> Result<PathBuf> {
    let mut cargo = native::cargo();
    cargo.args(["build", "--quiet", "--release", "--package=rsl-cli", "--package=rsl-ffi"]);
    native::run(cargo.args(["--lib", "--bin=rsl", "--example=entries"]))?;
    let library = native::target().join("release");
    build_other_entries(sdk, &library)?;
    counters::build(&library)?;
    Ok(library)
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let sdk = Sdk::get()?;
        let library = self.built.clone().map_or_else(|| build(&sdk), Ok)?;
        if self.build {
            return Ok(());
        }
        let members = built_entries(&sdk, &library);
        let mut table = Table::default();
        for group in &self.only {
            let member = match group {
                Group::Log | Group::State | Group::Rust => &members[0],
                Group::Cpp => &members[1],
                Group::Csharp => &members[2],
            };
            for &mebibytes in &self.sizes {
                self.run_rounds(*group, member, &library, mebibytes, &mut table)?;
            }
        }
        table.print();
        Ok(())
    }

    fn run_rounds(
        &self,
        group: Group,
        member: &Program,
        library: &Path,
        mebibytes: u64,
        table: &mut Table,
    ) -> Result<()> {
        let tool = Program::native("Rust", library.join("rsl"));
        let is_log = matches!(group, Group::Log);
        let log = is_log.then(|| LongLog::filled(member, &tool, mebibytes, self.writers)).transpose()?;
        for number in 0..=self.rounds {
            let counters = (number == self.rounds).then(|| Counters::start(library)).transpose()?;
            let [mut member, mut tool] = [member.clone(), tool.clone()];
            if let Some(counters) = &counters {
                counters.watch(&mut member);
                counters.watch(&mut tool);
            }
            let mut round = Round { member: &member, tool: &tool, mebibytes, counters, table };
            match (&log, group) {
                (Some(log), _) => round.measure_log(log, self.writers),
                (None, Group::State) => round.measure_state(),
                (None, _) => round.measure_helper(),
            }?;
        }
        Ok(())
    }
}

/// Runs the tool in a directory, and returns its time. No argument in `line` has a space.
fn run_tool(tool: &Program, directory: &Path, line: &str) -> Result<Duration> {
    let mut command = tool.command();
    command.args(line.split(' ')).current_dir(directory);
    time(|| native::run(&mut command))
}

/// The time that a call reports.
fn time_call(member: &Member, line: &str) -> Result<Duration> {
    member.insist(line).map(Duration::from_micros)
}

/// The time from the start of a member's process to its first answer to this call.
fn time_start(cluster: &Cluster<'_>, id: usize, line: &str) -> Result<Duration> {
    let begun = Instant::now();
    cluster.restart(id)?;
    let member = cluster.member(id);
    while let Err(failure) = member.call(line) {
        ensure!(!member.has_ended() && begun.elapsed() < STEP_TIMEOUT, "{line}: {failure:?}");
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(begun.elapsed())
}

/// The directories of a set that has ended. Its first two members have a long log after an early checkpoint,
/// and the third lacks that log.
struct LongLog<'a> {
    cluster: Cluster<'a>,
    _directory: tempfile::TempDir,
}

impl<'a> LongLog<'a> {
    fn filled(member: &'a Program, tool: &Program, mebibytes: u64, writers: u32) -> Result<LongLog<'a>> {
        // With the syncs of a disk, a log of short entries would take minutes.
        let directory = tempfile::tempdir_in(IN_MEMORY)?;
        let cluster = Cluster::start([member; 3], directory.path(), &[], None)?;
        let leader = cluster.lead(0)?;
        leader.insist("write 0 1 0")?;
        // An archive begins with a checkpoint.
        run_tool(tool, directory.path(), &format!("checkpoint {} --on 1", cluster.address_of(0)))?;
        cluster.member(2).insist("read")?;
        cluster.member(2).end()?;

        // A command takes at most a page of the log, which has 512 bytes. So the first burst does not
        // overshoot, and tells how many commands the rest needs.
        let (goal, mut commands, mut next) = (mebibytes << 20, 0, mebibytes << 10);
        while next > 0 {
            leader.insist(&format!("burst {next} {writers}"))?;
            commands += next;
            let length = Files::at(&cluster.directory_of(0), &[".log"])?.len();
            let lacking = if length < goal * 99 / 100 { goal - length } else { 0 };
            next = commands.min(lacking * commands / length);
        }
        cluster.member(1).insist("read")?;
        cluster.member(1).end()?;
        leader.end()?;
        Ok(LongLog { cluster, _directory: directory })
    }
}

/// One round at one size.
struct Round<'a> {
    member: &'a Program,
    tool: &'a Program,
    mebibytes: u64,
    /// A round with counters is not timed.
    counters: Option<Counters>,
    table: &'a mut Table,
}

impl Round<'_> {
    /// Runs an operation and then its floor, each while the set is idle and its files are not cached.
    fn measure(
        &mut self,
        cluster: &Cluster<'_>,
        [name, floor_name]: [&str; 2],
        operation: impl FnOnce() -> Result<Duration>,
        floor: impl FnOnce() -> Result<Duration>,
    ) -> Result<()> {
        let prepare = || settle(cluster, IDLE).and_then(|()| evict(&cluster.directory));
        let row = self.table.row(name, self.mebibytes, floor_name);
        prepare()?;
        let Some(counters) = &mut self.counters else {
            let own = operation()?;
            prepare()?;
            row.times.push([own, floor()?]);
            return Ok(());
        };

        let is_managed = self.member.language == "C#";
        let managed_bytes = || is_managed.then(|| cluster.member(1).insist("allocated")).transpose();
        let bytes_before = managed_bytes()?;
        let allocations_before = counters.allocations()?;
        let calls_before = counters.system_calls()?;
        operation()?;
        row.counts = Some(Counts {
            system_calls: counters.system_calls()?.zip(calls_before).map(|(now, before)| now - before),
            allocations: counters.allocations()? - allocations_before,
            managed_bytes: managed_bytes()?.zip(bytes_before).map(|(now, before)| now - before),
        });
        Ok(())
    }

    /// Like [`measure`](Self::measure), for a command of the tool in the directory of the set.
    fn measure_tool(
        &mut self,
        cluster: &Cluster<'_>,
        names: [&str; 2],
        line: &str,
        floor: impl FnOnce() -> Result<Duration>,
    ) -> Result<()> {
        let tool = self.tool;
        self.measure(cluster, names, || run_tool(tool, &cluster.directory, line), floor)
    }

    fn measure_log(&mut self, log: &LongLog<'_>, writers: u32) -> Result<()> {
        let directory = tempfile::tempdir()?;
        native::run(Command::new("cp").arg("-a").arg(log.cluster.directory.join(".")).arg(directory.path()))?;
        let cluster = &log.cluster.moved_to([self.member; 3], directory.path());
        cluster.restart(0)?;
        cluster.restart(1)?;
        let leader = cluster.lead(0)?;
        cluster.member(1).insist("read")?;

        let logs = Files::at(&cluster.directory_of(0), &[".log"])?;
        self.measure(cluster, ["catch-up", "send"], || time_start(cluster, 2, "read"), || logs.send())?;
        cluster.member(2).end()?;
        let logs = Files::at(&cluster.directory_of(2), &[".log"])?;
        self.measure_tool(cluster, ["`verify` of a log", "read"], "verify 2", || logs.read())?;
        self.measure(cluster, ["replay", "read"], || time_start(cluster, 2, "run"), || logs.read())?;
        cluster.member(2).insist("read")?;

        let line = format!("archive {} archive --once", cluster.address_of(0));
        self.measure_tool(cluster, ["archive", "send"], &line, || logs.send())?;
        let archive = Files::at(&directory.path().join("archive"), &[""])?;
        self.measure_tool(cluster, ["`verify` of an archive", "read"], "verify archive", || archive.read())?;
        let line = format!("restore archive --members {} --into restored --id 0", cluster.list());
        self.measure_tool(cluster, ["restore of an archive", "copy"], &line, || archive.copy())?;

        let count = (self.mebibytes << 20) / BACKLOG_DIVISOR / COMMAND_LEN;
        let first = leader.insist(&format!("burst {count} {writers}"))?;
        let backlog = || time_call(&leader, &format!("backlog {first} {count}"));
        let floor = || time_call(&leader, &format!("plain-backlog {count}"));
        self.measure(cluster, ["backlog", "a `Vec` each"], backlog, floor)
    }

    fn measure_state(&mut self) -> Result<()> {
        let state = LargeState::filled(self.member, &[], self.mebibytes)?;
        let cluster = &state.cluster;
        let (address, members) = (cluster.address_of(0), cluster.list());
        let follower = cluster.member(1);
        follower.insist("read")?;
        // The first save and load also grow the heap.
        let serializer = ["plain-save", "plain-load"];
        serializer.iter().try_for_each(|line| follower.insist(line).map(drop))?;
        let [save, load] = serializer.map(|line| time_call(&follower, line));
        let [save, load] = [save?, load?];

        let line = format!("checkpoint {address} --on 1");
        self.measure_tool(cluster, ["checkpoint", "save, copy, load"], &line, || {
            // The member writes from memory. So does this copy, because `at` has just read the file.
            Ok(save + Files::at(&cluster.directory_of(1), &[".codex"])?.copy()? + load)
        })?;
        let checkpoint = Files::at(&cluster.directory_of(1), &[".codex"])?;
        let line = format!("backup {address} backup --existing");
        self.measure_tool(cluster, ["backup", "send"], &line, || checkpoint.send())?;
        let backup = Files::at(&cluster.directory.join("backup"), &[])?;
        self.measure_tool(cluster, ["`verify` of a backup", "read"], "verify backup", || backup.read())?;
        let restore = |id| format!("restore backup --members {members} --into restored --id {id}");
        self.measure_tool(cluster, ["restore of a backup", "copy"], &restore(0), || backup.copy())?;

        // The restored set has no log from the beginning, so a member that joins it needs a copy of the
        // state.
        cluster.members().iter().try_for_each(|member| member.kill())?;
        (1..3).try_for_each(|id| run_tool(self.tool, &cluster.directory, &restore(id)).map(drop))?;
        let cluster = &cluster.moved_to(cluster.programs, &cluster.directory.join("restored"));
        (0..3).try_for_each(|id| cluster.restart(id))?;
        cluster.lead(0)?;
        cluster.members().iter().try_for_each(|member| member.insist("read").map(drop))?;
        cluster.member(2).kill()?;
        std::fs::remove_dir_all(cluster.directory_of(2))?;
        let checkpoint = Files::at(&cluster.directory_of(0), &[".codex"])?;
        let join = || time_start(cluster, 2, "read");
        self.measure(cluster, ["join", "send, load"], join, || Ok(checkpoint.send()? + load))
    }

    fn measure_helper(&mut self) -> Result<()> {
        let state = LargeState::filled(self.member, &[], self.mebibytes)?;
        let follower = state.cluster.member(1);
        follower.insist("read")?;
        // These grow the buffer and the heap, and have .NET compile its code. A load reads the last save.
        for line in ["plain-save", "plain-load", "digest", "save", "load"] {
            follower.insist(line)?;
        }
        for (line, floor) in [("load", "load"), ("save", "save"), ("digest", "save")] {
            let name = format!("{line} in {}", self.member.language);
            let plainly = || {
                follower.insist("plain-save")?;
                time_call(&follower, &format!("plain-{floor}"))
            };
            self.measure(&state.cluster, [&name, floor], || time_call(&follower, line), plainly)?;
        }
        Ok(())
    }
}
