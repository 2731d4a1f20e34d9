//! Ages a set of real processes beside the checked load, and checks that nothing grows with its age.
//!
//! Members 0 and 1, in C++ and Rust, run from the first event to the last. Member 2 is the one that restarts.
//! The events come in rounds, and every member is measured after each round.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use compat_support::ports::lease;

use super::Program;
use super::checked_load::{Clients, Load};
use super::cluster::Cluster;
use super::history::History;
use super::member::Member;

const ROUNDS: u32 = 10;
/// What is meant to fill is small, so it is full after the first rounds. A restart has little to replay, and
/// a new member little to wait for.
const SETTINGS: [&str; 9] = [
    "max_checkpoints=2",
    "max_logs=2",
    "max_log_len=1 MiB",
    "max_checkpoint_interval=2 s",
    "initialize_retry_interval=100 ms",
    "join_messages_interval=100 ms",
    "stream_memory=64 KiB",
    "read_timeout=2 s",
    "stop_if_answers_differ=on",
];
/// Every write is repeated until it is answered. Hundreds of unknown outcomes would make the search of the
/// history endless.
const LOAD: Load = Load { first_writer: 1, pause: Duration::from_millis(100) };
/// The cost of a write is measured over this much processor time of the members, in ticks of 10 ms.
const MEASURED_TICKS: u64 = 100;

/// Something that happens to a set, and how often in a whole run. The function gets the number of the event.
type Event = (&'static str, u32, fn(&Cluster<'_>, u32) -> Result<()>);

/// The stages of a round. The events of one stage run beside each other.
const STAGES: [&[Event]; 3] = [
    &[("handovers", 2000, hand_over)],
    &[("reconnects", 2000, reconnect), ("cancelled calls of each kind", 2000, cancel)],
    &[("restarts", 2000, restart), ("members that come and go", 300, come_and_go)],
];

/// Member 0 leads before a round.
fn hand_over(set: &Cluster<'_>, number: u32) -> Result<()> {
    set.lead(usize::from(number.is_multiple_of(2))).map(drop)
}

/// The member does not lead, or each event would wait for an election.
fn reconnect(set: &Cluster<'_>, _: u32) -> Result<()> {
    set.lead(1)?;
    let member = set.member(0);
    ensure!(member.insist("disconnect")? > 0, "member 0 has no connection");
    member.insist("read 0").map(drop)
}

fn restart(set: &Cluster<'_>, _: u32) -> Result<()> {
    set.member(2).kill()?;
    set.restart(2)?;
    set.member(2).insist("read 0").map(drop)
}

fn cancel(set: &Cluster<'_>, _: u32) -> Result<()> {
    (0..2).try_for_each(|id| set.member(id).insist("cancel").map(drop))
}

/// Each member has an id and ports of its own.
fn come_and_go(set: &Cluster<'_>, number: u32) -> Result<()> {
    let (id, ports, directory) = (3 + number as usize, lease(1)?, set.directory.join("guest"));
    let address = format!("127.0.0.1:{}", ports[0].first());
    let guest =
        Member::spawn(set.programs[1], (id, format!("address={address}")), &directory, &SETTINGS, None)?;
    guest.insist("run")?;
    let others = format!("members {}", set.list());
    set.member(1).insist(&format!("{others},{id}@{address}"))?;
    guest.insist("read 0")?;
    set.member(1).insist(&others)?;
    guest.kill()?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// A figure of a member, and by how much it may exceed its earlier value: a percentage, and an amount.
const FIGURES: [(&str, u64, u64); 6] = [
    ("KiB of memory", 0, 768),
    ("descriptors", 0, 2),
    ("threads", 0, 1),
    ("files", 0, 2),
    ("KiB of files", 0, 2048),
    ("µs of processor time per write", 50, 0),
];

/// The [`FIGURES`] of each member.
type Sample = [[u64; FIGURES.len()]; 3];

fn ticks(member: &Member) -> Result<u64> {
    let stat = std::fs::read_to_string(member.process_directory().join("stat"))?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).map(|ticks| Ok(ticks.parse::<u64>()?)).sum()
}

/// The number of files below a directory, and their bytes. The member may delete one meanwhile.
fn files(directory: &Path) -> Result<(u64, u64)> {
    let mut sum = (0, 0);
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let (count, bytes) = if path.is_dir() {
            files(&path)?
        } else {
            path.metadata().map_or((0, 0), |file| (1, file.len()))
        };
        sum = (sum.0 + count, sum.1 + bytes);
    }
    Ok(sum)
}

fn measure(set: &Cluster<'_>) -> Result<Sample> {
    let (leader, members) = (set.lead(0)?, set.members());
    let used = || members.iter().map(|member| ticks(member)).collect::<Result<Vec<_>>>();
    let (before, mut writes) = (used()?, 0);
    while used()?.iter().sum::<u64>() < before.iter().sum::<u64>() + MEASURED_TICKS {
        // They change no sum, so the history need not know them.
        (0..100).try_for_each(|_| leader.insist("write 0 0 0 0 0").map(drop))?;
        writes += 100;
    }
    let (after, mut sample) = (used()?, Sample::default());
    for (id, member) in members.iter().enumerate() {
        let process = member.process_directory();
        let status = std::fs::read_to_string(process.join("status"))?;
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
            value.and_then(|value| value.parse().ok()).with_context(|| format!("no {name} in {status}"))
        };
        let (descriptors, (files, bytes)) =
            (std::fs::read_dir(process.join("fd"))?.count() as u64, files(&set.directory_of(id))?);
        let cost = (after[id] - before[id]) * 10_000 / writes;
        sample[id] = [field("RssAnon:")?, descriptors, field("Threads:")?, files, bytes >> 10, cost];
    }
    Ok(sample)
}

/// The figures that have grown. A passing peak is no growth, so the least of the last three rounds is
/// compared with the most of the first three.
fn growth(samples: &[Sample]) -> Vec<String> {
    let mut grown = Vec::new();
    for (id, (figure, (name, percent, amount))) in
        (0..3).flat_map(|id| (0..).zip(FIGURES).map(move |it| (id, it)))
    {
        let values: Vec<u64> = samples.iter().map(|sample| sample[id][figure]).collect();
        let (young, old) = (values.iter().take(3).max(), values.iter().rev().take(3).min());
        if young.zip(old).is_some_and(|(young, old)| *old > young + young * percent / 100 + amount) {
            grown.push(format!("member {id}, {name}: {values:?}"));
        }
    }
    grown
}

/// Runs this percentage of one round's events of one kind.
fn repeat(set: &Cluster<'_>, (name, all, event): Event, round: u32, percent: u32) -> Result<()> {
    let (count, begun) = ((all * percent).div_ceil(100 * ROUNDS), Instant::now());
    (0..count)
        .try_for_each(|index| event(set, round * count + index))
        .with_context(|| format!("round {round}: {name}"))?;
    println!("round {round}: {count} {name} in {:.1?}", begun.elapsed());
    Ok(())
}

/// Runs this percentage of the events. Its directory stays when it fails.
pub(super) fn run(programs: &[Program; 3], percent: u32) -> Result<()> {
    let directory = tempfile::Builder::new().prefix("rsl-ageing-").tempdir()?.keep();
    println!("files and logs are in {}", directory.display());
    let (history, number, mut samples) = (History::default(), AtomicU64::new(0), Vec::new());
    let set = Cluster::start(programs.each_ref(), &directory, &SETTINGS, None)?;
    let clients = Clients::new(&set, LOAD, &history, &number);
    clients.under_load(|| {
        set.lead(0)?;
        for round in 0..ROUNDS {
            for stage in STAGES {
                let set = &set;
                std::thread::scope(|scope| {
                    let begin =
                        |event: &'static Event| scope.spawn(move || repeat(set, *event, round, percent));
                    let threads: Vec<_> = stage.iter().map(begin).collect();
                    threads
                        .into_iter()
                        .try_for_each(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
                })?;
            }
            clients.progress(None)?;
            let sample = measure(&set)?;
            println!("round {round}: {sample:?}");
            samples.push(sample);
        }
        Ok(())
    })?;
    set.end()?;
    for (figure, (name, ..)) in FIGURES.iter().enumerate() {
        for id in 0..3 {
            println!(
                "member {id}, {name}: {:?}",
                samples.iter().map(|it| it[id][figure]).collect::<Vec<_>>()
            );
        }
    }
    println!("{} calls are linearizable", history.check(&directory));
    let grown = growth(&samples);
    ensure!(grown.is_empty(), "these have grown:\n{}", grown.join("\n"));
    Ok(std::fs::remove_dir_all(directory)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_is_found_and_a_peak_is_not() {
        let of = |descriptors: [u64; 10]| {
            growth(&descriptors.map(|count| [[0, count, 0, 0, 0, 0], [0; 6], [0; 6]]))
        };
        assert!(of([9, 20, 21, 20, 90, 20, 20, 20, 23, 90]).is_empty());
        assert!(of([20, 21, 22, 23, 24, 25, 26, 27, 28, 29])[0].starts_with("member 0, descriptors"));
    }
}
