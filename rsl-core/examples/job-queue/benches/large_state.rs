//! Restarts and a new member with a large queue: `cargo bench --bench large_state -- 200 2048`, with sizes in
//! MiB. It needs Linux, and about eight times the size in the temporary directory. `RATE` sets
//! `checkpoint_rate` in MiB per second.
//!
//! Each member is a process of this program, which takes orders on its input and answers each with a line.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use job_queue::{Command, Queue};
use rsl_core::replica::ByteSize;
use rsl_core::replicated::{Member, OnDisk, Replicated, RequestId, Settings, StoreResult};
use tokio::task::JoinSet;
use tokio::time::sleep;

type Handle = Replicated<OnDisk<Queue>>;

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The bytes of a job that fills the queue, and how many writers add them.
const JOB: usize = 16_000;
const FILLERS: usize = 32;
/// Between two measured writes.
const PACE: Duration = Duration::from_millis(2);
/// How long the usual latency is measured, before and after the new member joins.
const USUAL: Duration = Duration::from_secs(8);

fn member(id: &str) -> Member {
    Member::new(id, &format!("127.0.0.1:45{id}0")).unwrap()
}

async fn fill(queue: &Handle, mib: usize) {
    let mut writers = JoinSet::new();
    for client in 0..FILLERS as u64 {
        let (queue, add) = (queue.clone(), Command::Add("x".repeat(JOB)));
        writers.spawn(async move {
            for number in 1..=(mib << 20).div_ceil(JOB * FILLERS) as u64 {
                queue.write_once_anywhere(RequestId { client, number }, &add, WRITE_TIMEOUT).await.unwrap();
            }
        });
    }
    writers.join_all().await;
}

/// Adds small jobs at a steady pace while something else happens. A latency counts from the time when its
/// write was due, so a stall counts for every write that it holds up.
async fn writes_during(queue: &Handle, other: impl Future<Output = ()>) -> String {
    let (begun, is_over) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let (queue, ends, runtime) = (queue.clone(), Arc::clone(&is_over), tokio::runtime::Handle::current());
    // A blocking thread sets the pace, because the timers of tokio would add up to a millisecond.
    let writer = tokio::task::spawn_blocking(move || {
        let (sender, writes) = std::sync::mpsc::channel();
        for due in (0..).map(|count| begun + count * PACE).take_while(|_| !ends.load(Ordering::Relaxed)) {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let (queue, sender) = (queue.clone(), sender.clone());
            // A `JoinSet` would keep every task, which would count as memory of the member.
            runtime.spawn(async move {
                let answer = queue.write_anywhere(&Command::Add("x".repeat(100)), WRITE_TIMEOUT).await;
                sender.send((answer.is_err(), due.elapsed())).unwrap();
            });
        }
        drop(sender);
        Vec::from_iter(writes)
    });
    other.await;
    let lasted = begun.elapsed();
    is_over.store(true, Ordering::Relaxed);
    let mut writes = writer.await.unwrap();
    writes.sort_by_key(|(_, latency)| *latency);
    let failed = writes.iter().filter(|(has_failed, _)| *has_failed).count();
    let [p50, p99, most] = [50, 99, 100].map(|percent| writes[(writes.len() - 1) * percent / 100].1);
    format!("{lasted:.1?}: p50 {p50:.1?}, p99 {p99:.1?}, max {most:.1?}, {failed} of {} failed", writes.len())
}

#[tokio::main(flavor = "current_thread")]
async fn serve(id: &str) -> StoreResult<()> {
    use tokio::io::AsyncBufReadExt as _;
    let rate = ByteSize::mib(std::env::var("RATE").map_or(Ok(0), |rate| rate.parse())?);
    let settings = match id {
        "4" => Settings::joining("log", member(id)),
        _ => Settings::new("log", id, &["1", "2", "3"].map(member))?,
    };
    let settings = settings.setup(move |setup| setup.checkpoint_rate(rate));
    let queue = Replicated::start_on_disk(settings, Queue::open).await?;
    let mut orders = tokio::io::BufReader::new(tokio::io::stdin()).lines();
    while let Some(order) = orders.next_line().await? {
        let mut answer = String::new();
        match &*order {
            "lead" => while !queue.transfer_leadership_to(member(id).id()).await {},
            "serve" => {
                queue.ready().await?;
                queue.write_anywhere(&Command::Add(String::new()), WRITE_TIMEOUT).await?;
            }
            "write" => answer = writes_during(&queue, sleep(USUAL)).await,
            "write briefly" => answer = writes_during(&queue, sleep(Duration::from_millis(1800))).await,
            "add" => {
                answer = writes_during(&queue, async { queue.add_member(member("4")).await.unwrap() }).await;
            }
            "count" => {
                let bytes = |queue: &OnDisk<Queue>| queue.jobs()?.map(|job| Ok(job?.1.len())).sum();
                let bytes: StoreResult<usize> = queue.read(bytes).await?;
                answer = format!("{} MiB", bytes? >> 20);
            }
            mib => fill(&queue, mib.parse()?).await,
        }
        println!("{answer}");
    }
    queue.shutdown().await;
    Ok(())
}

/// A member, which is killed when this is dropped.
struct Process(Child, BufReader<ChildStdout>);

impl Process {
    fn start(directory: &Path, id: usize) -> Process {
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        command.env("MEMBER", id.to_string()).current_dir(directory);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(child.stdout.take().unwrap());
        Process(child, answers)
    }

    fn ask(&mut self, order: &str) -> String {
        writeln!(self.0.stdin.as_ref().unwrap(), "{order}").unwrap();
        let mut answer = String::new();
        assert!(self.1.read_line(&mut answer).unwrap() > 0, "the member has ended at {order:?}");
        answer.trim().to_owned()
    }

    /// The most memory that it has had, in MiB.
    fn peak(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn measure(mib: &str) {
    let report = |what: &str, figure: String| {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap();
        println!("{mib} MiB, load {}: {what}: {figure}", load.split(' ').next().unwrap());
    };
    let peaks = |set: &[Process]| format!("{:?} MiB", set.iter().map(Process::peak).collect::<Vec<_>>());
    let directory = tempfile::tempdir().unwrap();
    for id in ["1", "2", "3"] {
        rsl_core::replicated::init_directory(directory.path().join("log").join(id)).unwrap();
    }
    let mut set: Vec<_> = (1..=3).map(|id| Process::start(directory.path(), id)).collect();
    set[0].ask("serve");
    set[0].ask("lead");
    let begun = Instant::now();
    set[0].ask(mib);
    set.iter_mut().for_each(|member| drop(member.ask("serve")));
    report("filled", format!("{:.1?}", begun.elapsed()));
    report("peak memory", peaks(&set));

    for (what, is_orderly) in [("restart after kill -9", false), ("restart after an orderly end", true)] {
        let restart = |_| {
            // The store then has transactions that are not durable.
            set[0].ask("write briefly");
            let mut old = set.pop().unwrap();
            // For an orderly end, `wait` closes the member's input. Otherwise the drop kills it.
            assert!(!is_orderly || old.0.wait().unwrap().success());
            drop(old);
            let begun = Instant::now();
            set.push(Process::start(directory.path(), 3));
            set[2].ask("serve");
            begun.elapsed()
        };
        report(what, format!("{:.2?}", [(); 3].map(restart)));
    }

    set.push(Process::start(directory.path(), 4));
    set[0].ask("lead");
    report("writes before", set[0].ask("write"));
    report("writes while member 4 joins", set[0].ask("add"));
    report("writes after", set[0].ask("write"));
    report("peak memory", peaks(&set));
    report("jobs at member 4", set[3].ask("count"));
}

fn main() -> StoreResult<()> {
    if let Ok(id) = std::env::var("MEMBER") {
        return serve(&id);
    }
    std::env::args().skip(1).filter(|argument| argument != "--bench").for_each(|mib| measure(&mib));
    Ok(())
}
