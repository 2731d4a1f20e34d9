//! A list of jobs that gets more writes than it can apply. It is written against the interface of release
//! 1.3.0, for the release check "earlier releases".
//!
//! The arguments are settings, as `NAME=VALUE`. The programs in C++ and C# take the same settings and lines.
//!
//! | line | what it does |
//! |---|---|
//! | `overload FIRST` | offers the jobs from this number on while `apply` stalls, then repeats what failed |
//! | `show` | reads the number of jobs, and their sum |
//! | `checkpoint` | takes a checkpoint, if this member leads |
//!
//! The answer to `overload` has a word `JOB:CALLER:OUTCOME` for each job. After a `|`, it lists those that
//! were applied before the repeats, in their order.

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rsl_core::replicated::{Application, Replicated, Settings, StoreResult, WriteError};
use tokio::time::sleep;

const JOBS: u64 = 60;
/// A command that changes nothing.
const NO_JOB: u64 = 0;
const LONG_TIMEOUT: Duration = Duration::from_secs(60);
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);
const RETENTION: Duration = Duration::from_secs(3600);

/// While it is set, this member applies nothing. No machine is quick enough to keep up with that.
static IS_STALLED: AtomicBool = AtomicBool::new(false);

/// It has no digest, because a stall during a digest does not count as an overload.
#[derive(Default)]
struct Jobs(Vec<u64>);

impl Application for Jobs {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, job: u64) -> u64 {
        while IS_STALLED.load(Ordering::SeqCst) {
            thread::sleep(Duration::from_millis(5));
        }
        if job != NO_JOB {
            self.0.push(job);
        }
        job
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(into, &self.0)?)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.0 = serde_json::from_reader(from)?;
        Ok(())
    }
}

type Member = Replicated<Jobs>;

/// A patient caller has the long timeout. The other two have the short one.
fn caller_of(job: u64) -> &'static str {
    ["patient", "hasty", "keyed"][(job % 3) as usize]
}

async fn write(member: Member, job: u64, timeout: Duration) -> Result<u64, WriteError> {
    if caller_of(job) == "keyed" {
        member.write_idempotent(job.to_string(), "job", RETENTION, &job, timeout).await
    } else {
        member.write_anywhere(&job, timeout).await
    }
}

/// An election can hide the outcome of a patient write. That fails the whole request.
fn outcome(job: u64, result: Result<u64, WriteError>) -> Result<&'static str, WriteError> {
    match result {
        Ok(_) => Ok("answered"),
        Err(WriteError::Busy) => Ok("busy"),
        Err(error) if error.is_not_executed() => Ok("refused"),
        Err(error) if caller_of(job) == "patient" => Err(error),
        Err(_) => Ok("unknown"),
    }
}

async fn overload(member: &Member, first: u64) -> StoreResult<String> {
    // One slow write shows the member that `apply` manages only a few in a second.
    let begun = Instant::now();
    IS_STALLED.store(true, Ordering::SeqCst);
    let slow = tokio::spawn(write(member.clone(), NO_JOB, LONG_TIMEOUT));
    sleep(Duration::from_millis(200)).await;
    IS_STALLED.store(false, Ordering::SeqCst);
    slow.await??;
    let trip = begun.elapsed();

    // The next one is late when it has outlasted both the majority timeout and four commits.
    IS_STALLED.store(true, Ordering::SeqCst);
    let late = tokio::spawn(write(member.clone(), NO_JOB, LONG_TIMEOUT));
    sleep(Duration::from_secs(2) + 4 * trip).await;

    // The runtime has one thread, so the tasks begin in this order.
    let begin = |job| {
        let timeout = if caller_of(job) == "patient" { LONG_TIMEOUT } else { SHORT_TIMEOUT };
        (job, tokio::spawn(write(member.clone(), job, timeout)))
    };
    let (patient, others): (Vec<_>, Vec<_>) =
        (first..first + JOBS).map(begin).partition(|(job, _)| caller_of(*job) == "patient");
    let mut words = Vec::new();
    for calls in [others, patient] {
        for (job, call) in calls {
            words.push(format!("{job}:{}:{}", caller_of(job), outcome(job, call.await?)?));
        }
        IS_STALLED.store(false, Ordering::SeqCst);
    }
    late.await??;

    // No earlier write of this member is applied after this one.
    write(member.clone(), NO_JOB, LONG_TIMEOUT).await?;
    let mut applied = member.read(|jobs| jobs.0.clone()).await?;
    applied.retain(|job| *job >= first);
    for job in first..first + JOBS {
        if caller_of(job) == "keyed" || !applied.contains(&job) {
            write(member.clone(), job, LONG_TIMEOUT).await?;
        }
    }
    words.push("|".to_owned());
    words.extend(applied.iter().map(u64::to_string));
    Ok(words.join(" "))
}

async fn answer(member: &Member, words: &[&str]) -> StoreResult<String> {
    let show = |jobs: &Jobs| format!("{} jobs, sum {}", jobs.0.len(), jobs.0.iter().sum::<u64>());
    Ok(match words {
        // Half an overload cannot be repeated, so no failure of it is a refusal.
        ["overload", first] => overload(member, first.parse()?).await.unwrap_or_else(|error| {
            let is_unknown = error.downcast_ref().is_some_and(|error: &WriteError| !error.is_not_executed());
            format!("{}: {error}", if is_unknown { "perhaps done" } else { "failed" })
        }),
        ["show"] => member.read(show).await.unwrap_or_else(|error| format!("not done: {error}")),
        ["checkpoint"] => match member.checkpoint().await {
            Ok(_) => "0".to_owned(),
            Err(error) => format!("not done: {error}"),
        },
        _ => return Err(format!("no such request: {words:?}").into()),
    })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> StoreResult<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let settings = Settings::named(arguments.iter().filter_map(|setting| setting.split_once('=')))?;
    let member = Replicated::start(settings, Jobs::default).await?;
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        println!("{}", answer(&member, &words).await?);
    }
    member.shutdown().await;
    Ok(())
}
