//! `rsl bench --overload`: measures how many writes a set answers when it is offered more than it can apply.
//!
//! The three members are a `Replicated` service in this process. Its `apply` sleeps, so the set's capacity
//! is known and does not depend on the machine.

use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use rsl_core::replicated::{Application, Member, Replicated, Settings, WriteError};
use rsl_tool::common::output;
use rsl_tool::common::text_input::values::{duration, seconds};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

use super::{ELECTION_TIMEOUT, plot};
use crate::hosts::host::ports;

type Failure = Box<dyn std::error::Error>;

const MEMBERS: usize = 3;
const COMMAND_LEN: usize = 100;

/// The options of `rsl bench --overload`.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// Measure overload instead: three members in this process, whose `apply` sleeps, are offered writes with
    /// a timeout at the leader, whatever the answers are. Each value is a load in percent of their capacity,
    /// such as 50,100,200,1000. The columns give the writes per second that were answered, that were refused
    /// as Busy, and that failed otherwise, as by their timeout.
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=2000),
          conflicts_with_all = ["inflight", "size", "rate", "rounds", "host", "checkpoint_mb", "delay_ms", "replicas",
                                "protocol", "tls", "sets", "ask_accept", "zeroed_log", "pipelining", "short_hash"])]
    overload: Vec<u32>,
    /// With --overload: how many commands `apply` manages in a second.
    #[arg(long, default_value_t = 200, requires = "overload", value_parser = clap::value_parser!(u32).range(1..=1000))]
    capacity: u32,
    /// With --overload: the timeout of each write.
    #[arg(long, value_name = "TIME", default_value = "2s", requires = "overload",
          value_parser = duration(Duration::from_millis(1)..=Duration::from_secs(60)))]
    timeout: Duration,
    /// With --overload: how long each load lasts before its measurement begins.
    #[arg(long, value_name = "TIME", default_value_t = 25, requires = "overload", value_parser = seconds(0..=600))]
    warm_up: u64,
}

impl Options {
    pub(super) const fn is_wanted(&self) -> bool {
        !self.overload.is_empty()
    }
}

/// How the writes of one load have ended, per second.
pub(super) struct Outcome {
    pub(super) offered: f64,
    pub(super) answered: f64,
    busy: f64,
    failed: f64,
    /// The median latency of the answered writes, if there are any.
    latency: Option<Duration>,
}

/// An application without a state, for which each command takes `cost`.
struct Sleeper {
    cost: Duration,
    /// How much longer than planned the earlier sleeps have lasted. Later ones make up for it.
    overslept: Duration,
}

impl Application for Sleeper {
    type Command = Vec<u8>;
    type Answer = ();

    fn apply(&mut self, _command: Vec<u8>) {
        let begun = Instant::now();
        std::thread::sleep(self.cost.saturating_sub(self.overslept));
        self.overslept = (self.overslept + begun.elapsed()).saturating_sub(self.cost);
    }

    fn save(&self, _into: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn load(&mut self, _from: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

/// The end of one write.
struct Ended {
    at: Instant,
    /// Counts from the time at which the write was due.
    latency: Duration,
    result: Result<(), WriteError>,
}

/// Measures each load on a new set, and reports the outcomes.
pub(super) fn run(args: &super::Args) -> Result<(), Failure> {
    let options = &args.overload;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let mut outcomes = Vec::new();
    for percent in &options.overload {
        let directory = tempfile::Builder::new()
            .prefix("rsl-bench-")
            .tempdir_in(&parent)
            .map_err(|error| format!("{}: {error}", parent.display()))?;
        let offered = f64::from(options.capacity * percent) / 100.0;
        let measured = Duration::from_secs(args.seconds);
        outcomes.push(runtime.block_on(measure(options, directory.path(), offered, measured))?);
    }
    print(&outcomes, args.json);
    if let Some(file) = &args.svg {
        plot::draw_overload(file, &outcomes, f64::from(options.capacity))?;
    }
    Ok(())
}

async fn measure(
    options: &Options,
    directory: &Path,
    offered: f64,
    measured: Duration,
) -> Result<Outcome, Failure> {
    let leases = ports::lease(MEMBERS)?;
    let mut members = Vec::new();
    for (id, lease) in (1..).zip(&leases) {
        members.push(Member::new(&format!("{id}"), &format!("127.0.0.1:{}", lease.first()))?);
    }
    let cost = Duration::from_secs(1) / options.capacity;
    let mut set = Vec::new();
    let secret = rsl_core::replica::write_spare_secret(directory)?.unwrap_or_default();
    for member in &members {
        let (id, secret) = (member.id().to_string(), secret.clone());
        rsl_core::replicated::init_directory(directory.join(&id))?;
        let settings = Settings::new(directory, &id, &members)?
            .setup(move |setup| setup.set("secret_file", &secret).expect("a setting"));
        set.push(Replicated::start(settings, move || Sleeper { cost, overslept: Duration::ZERO }).await?);
    }

    let leader =
        timeout(ELECTION_TIMEOUT, leader_of(&set)).await.map_err(|_| "no member became the leader")?;
    let begun = Instant::now();
    let from = begun + Duration::from_secs(options.warm_up);
    let period = from..from + measured;
    let writes = offer(leader, offered, options.timeout, begun..period.end).await;

    // Stopping the members ends the open writes.
    let stops: JoinSet<()> = set.into_iter().map(|member| async move { member.shutdown().await }).collect();
    stops.join_all().await;
    Ok(summarize(offered, &period, &writes.join_all().await))
}

/// Waits until a member has answered a write as the leader.
async fn leader_of(set: &[Replicated<Sleeper>]) -> &Replicated<Sleeper> {
    loop {
        for member in set {
            if member.write(&vec![0; COMMAND_LEN]).await.is_ok() {
                return member;
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Begins `rate` writes a second during `period`, without waiting for their answers.
async fn offer(
    member: &Replicated<Sleeper>,
    rate: f64,
    timeout: Duration,
    period: Range<Instant>,
) -> JoinSet<Ended> {
    let interval = Duration::from_secs_f64(1.0 / rate);
    let mut writes = JoinSet::new();
    let mut due = period.start;
    while due < period.end {
        sleep_until(due.into()).await;
        let member = member.clone();
        writes.spawn(async move {
            let result = member.write_anywhere(&vec![0; COMMAND_LEN], timeout).await;
            Ended { at: Instant::now(), latency: due.elapsed(), result }
        });
        due += interval;
    }
    sleep_until(period.end.into()).await;
    writes
}

/// Counts the writes that have ended within `period`.
fn summarize(offered: f64, period: &Range<Instant>, writes: &[Ended]) -> Outcome {
    let mut latencies = Vec::new();
    let mut busy = 0;
    let mut failed = 0;
    for write in writes.iter().filter(|write| period.contains(&write.at)) {
        match write.result {
            Ok(()) => latencies.push(write.latency),
            Err(WriteError::Busy) => busy += 1,
            Err(_) => failed += 1,
        }
    }
    latencies.sort_unstable();
    let per_second = |count: usize| count as f64 / (period.end - period.start).as_secs_f64();
    Outcome {
        offered,
        answered: per_second(latencies.len()),
        busy: per_second(busy),
        failed: per_second(failed),
        latency: latencies.get(latencies.len() / 2).copied(),
    }
}

fn print(outcomes: &[Outcome], as_json: bool) {
    if as_json {
        let object = |outcome: &Outcome| {
            json!({
                "offered_per_s": outcome.offered,
                "answered_per_s": outcome.answered,
                "busy_per_s": outcome.busy,
                "failed_per_s": outcome.failed,
                "p50_us": outcome.latency.map(|latency| latency.as_micros()),
            })
        };
        return match outcomes {
            [one] => output::print_line(object(one)),
            several => output::print_line(several.iter().map(object).collect::<serde_json::Value>()),
        };
    }
    let mut table = comfy_table::Table::new();
    table.set_header(["offered/s", "answered/s", "busy/s", "failed/s", "p50 ms"]);
    for Outcome { offered, answered, busy, failed, latency } in outcomes {
        let rates = [offered, answered, busy, failed].map(|rate| format!("{rate:.0}"));
        let latency = latency.map_or_else(|| "-".to_owned(), |latency| latency.as_millis().to_string());
        table.add_row(rates.into_iter().chain([latency]));
    }
    output::print(table);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_writes_that_end_in_the_period_count() {
        let begun = Instant::now();
        let second = |count| begun + Duration::from_secs(count);
        let ended =
            |at, latency, result| Ended { at: second(at), latency: Duration::from_millis(latency), result };
        let writes = [
            ended(0, 1, Ok(())),
            ended(1, 30, Ok(())),
            ended(1, 10, Ok(())),
            ended(2, 20, Ok(())),
            ended(2, 1, Err(WriteError::Busy)),
            ended(2, 1, Err(WriteError::Busy)),
            ended(2, 1, Err(WriteError::Unknown(None))),
            ended(3, 1, Err(WriteError::Stopped)),
        ];
        let outcome = summarize(3.0, &(second(1)..second(3)), &writes);
        assert_eq!([outcome.answered, outcome.busy, outcome.failed], [1.5, 1.0, 0.5]);
        assert_eq!(outcome.latency, Some(Duration::from_millis(20)));
    }
}
