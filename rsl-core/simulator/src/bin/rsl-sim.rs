//! `rsl-sim`: runs seeds through the simulator and says which ones break a rule.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rsl_core_protocol::types::RareBranch;
use rsl_sim::{Excuse, Outcome, Profile, Scope, has_witness, shrink, simulate};

const USAGE: &str = "usage: rsl-sim --seeds FROM..TO [--profile ci|nightly|mixed|pipelining|damage|minority|swarm|belonging|releases|overload] [--json] [--keep-going]
               [--jobs N] [--no-shrink] [--reach-all] [--witnesses]
       rsl-sim --seed N [--profile ci|nightly|mixed|pipelining|damage|minority|swarm|belonging|releases|overload] [--log full]

Every seed is one simulated cluster. Exit code 1 when a rule was broken; the seed, the faults that it takes (not with
--no-shrink, which saves their search) and the command that replays it are printed. The same seed always goes the same
way: its trace hash says so. Clusters run in N threads, as many as there are processors unless told; the output does not
depend on it. The summary names the rare branches of engine and replay that no seed reaches; with --reach-all the exit
code is then 1. It is also 1 when more runs need an excuse than the ceilings of the profile and chance allow. --witnesses
leaves out the seeds whose sets have no witness.";

/// Like the macro of std, but it does not panic when the reader has gone:
/// `rsl-sim --seed 1 --log full | head`.
macro_rules! println {
    ($($text:tt)*) => {
        exit_on_output_error(writeln!(io::stdout(), $($text)*))
    };
}

fn exit_on_output_error(result: io::Result<()>) {
    if let Err(error) = result
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        // A failure here is ignored, because standard error may be on the same full disk.
        let _ = writeln!(io::stderr(), "rsl-sim: standard output: {error}");
        std::process::exit(2);
    }
}

/// The most runs that are spent on finding the faults that a failing seed needs.
const MAX_SHRINK_RUNS: usize = 200;

struct Options {
    seeds: std::ops::Range<u64>,
    profile: Profile,
    json: bool,
    keep_going: bool,
    log: bool,
    jobs: usize,
    shrink: bool,
    reach_all: bool,
    only_witnesses: bool,
}

fn parse() -> Option<Options> {
    let mut options = Options {
        seeds: 0..0,
        profile: Profile::Ci,
        json: false,
        keep_going: false,
        log: false,
        jobs: thread::available_parallelism().map_or(1, NonZero::get),
        shrink: true,
        reach_all: false,
        only_witnesses: false,
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--seeds" => {
                let value = arguments.next()?;
                let (from, to) = value.split_once("..")?;
                options.seeds = from.parse().ok()?..to.parse().ok()?;
            }
            "--seed" => {
                let seed: u64 = arguments.next()?.parse().ok()?;
                options.seeds = seed..seed.checked_add(1)?;
            }
            "--profile" => {
                options.profile = match arguments.next()?.as_str() {
                    "ci" => Profile::Ci,
                    "nightly" => Profile::Nightly,
                    "mixed" => Profile::Mixed,
                    "pipelining" => Profile::Pipelining,
                    "damage" => Profile::Damage,
                    "minority" => Profile::Minority,
                    "swarm" => Profile::Swarm,
                    "belonging" => Profile::Belonging,
                    "releases" => Profile::Releases,
                    "overload" => Profile::Overload,
                    _ => return None,
                };
            }
            "--log" => match arguments.next()?.as_str() {
                "full" => options.log = true,
                _ => return None,
            },
            "--json" => options.json = true,
            "--keep-going" => options.keep_going = true,
            "--jobs" => options.jobs = arguments.next()?.parse().ok().filter(|jobs| *jobs > 0)?,
            "--witnesses" => options.only_witnesses = true,
            "--reach-all" => options.reach_all = true,
            "--no-shrink" => options.shrink = false,
            _ => return None,
        }
    }
    (!options.seeds.is_empty()).then_some(options)
}

const fn profile_name(profile: Profile) -> &'static str {
    match profile {
        Profile::Ci => "ci",
        Profile::Nightly => "nightly",
        Profile::Mixed => "mixed",
        Profile::Pipelining => "pipelining",
        Profile::Damage => "damage",
        Profile::Minority => "minority",
        Profile::Swarm => "swarm",
        Profile::Belonging => "belonging",
        Profile::Releases => "releases",
        Profile::Overload => "overload",
    }
}

fn main() -> ExitCode {
    let Some(options) = parse() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    // A panic is a finding, reported with its seed.
    std::panic::set_hook(Box::new(|_| {}));
    if options.log {
        // Prints the replicas' diagnostic log between the simulator's events.
        tracing_subscriber::fmt().without_time().with_target(false).log_internal_errors(false).init();
    }
    let started = Instant::now();
    let mut outcomes = Vec::new();
    let mut failures: Vec<Outcome> = Vec::new();
    simulate_all(&options, |outcome| {
        if outcome.violation.is_some() {
            if !options.json {
                explain(&outcome, &options);
            }
            failures.push(outcome.clone());
        }
        outcomes.push(outcome);
        failures.is_empty() || options.keep_going
    });
    let elapsed = cpu_time().unwrap_or_else(|| started.elapsed());
    if options.json {
        println!("{}", json(&outcomes, &failures, &options, elapsed));
    } else {
        summary(&outcomes, failures.len(), elapsed);
        summary_of_excuses(&outcomes, options.profile);
    }
    let has_gaps = options.reach_all && !unreached_branches(&outcomes).is_empty();
    let is_within_ceilings = above_ceiling(&outcomes, options.profile).is_empty();
    if failures.is_empty() && !has_gaps && is_within_ceilings { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the seeds and passes their outcomes to `should_continue` in order, until it returns false.
fn simulate_all(options: &Options, mut should_continue: impl FnMut(Outcome) -> bool) {
    if options.log {
        for seed in options.seeds.clone() {
            if !should_continue(simulate(seed, options.profile, Some(&mut |line| println!("{line}")))) {
                return;
            }
        }
        return;
    }
    let is_wanted = |seed: &u64| !options.only_witnesses || has_witness(*seed, options.profile);
    let next = AtomicU64::new(options.seeds.start);
    let is_cancelled = AtomicBool::new(false);
    let work = |sender: mpsc::Sender<(u64, Option<Outcome>)>| {
        while !is_cancelled.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if !options.seeds.contains(&seed) {
                return;
            }
            let outcome = is_wanted(&seed).then(|| simulate(seed, options.profile, None));
            if sender.send((seed, outcome)).is_err() {
                return;
            }
        }
    };
    thread::scope(|scope| {
        let (sender, outcomes) = mpsc::channel();
        for _ in 0..options.jobs {
            let sender = sender.clone();
            scope.spawn(|| work(sender));
        }
        drop(sender);
        // The threads finish in any order, so an outcome waits here until all lower seeds are reported.
        let mut unreported = BTreeMap::new();
        let mut next_to_report = options.seeds.start;
        for (seed, outcome) in outcomes {
            unreported.insert(seed, outcome);
            while let Some(outcome) = unreported.remove(&next_to_report) {
                next_to_report += 1;
                if outcome.is_some_and(|outcome| !should_continue(outcome)) {
                    is_cancelled.store(true, Ordering::Relaxed);
                    return;
                }
            }
        }
    });
}

/// The command that replays a seed, event for event.
fn replay_command(seed: u64, profile: Profile) -> String {
    let simulator = "cargo run --profile checked --package rsl-sim --";
    format!("{simulator} --seed {seed} --profile {} --log full", profile_name(profile))
}

/// The faults that a failing seed needs. `None` with `--no-shrink`, or if the search fails.
fn needed_faults(seed: u64, options: &Options) -> Option<Vec<String>> {
    if options.shrink { shrink(seed, options.profile, MAX_SHRINK_RUNS) } else { None }
}

fn explain(outcome: &Outcome, options: &Options) {
    let Some(violation) = &outcome.violation else { return };
    println!("seed {}: {violation}", outcome.seed);
    println!("  trace: {:016x}", outcome.trace);
    println!("  replay: {}", replay_command(outcome.seed, options.profile));
    if let Some(faults) = needed_faults(outcome.seed, options) {
        println!("  faults that are needed: {}", if faults.is_empty() { "none" } else { "" });
        for fault in faults {
            println!("    {fault}");
        }
    }
}

/// The CPU time of this process in all threads, which unlike wall time does not depend on the machine's
/// load. `None` if `/proc` does not provide it.
fn cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The program's name may contain anything, so the fields are counted after it. User and system time are
    // in hundredths of a second.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(Duration::from_millis((ticks()? + ticks()?) * 10))
}

fn simulated_time(outcomes: &[Outcome]) -> Duration {
    outcomes.iter().map(|outcome| outcome.simulated).sum()
}

/// Sums of all counts, with their names.
fn totals(outcomes: &[Outcome]) -> Vec<(&'static str, u64)> {
    let mut totals: Vec<(&'static str, u64)> = Vec::new();
    for outcome in outcomes {
        for (index, (name, count)) in outcome.counts.named().into_iter().enumerate() {
            match totals.get_mut(index) {
                Some(total) => total.1 += count,
                None => totals.push((name, count)),
            }
        }
    }
    totals
}

/// The rare branches, each with the number of seeds that reach it.
fn seeds_per_branch(outcomes: &[Outcome]) -> impl Iterator<Item = (RareBranch, usize)> {
    let seeds = |index: usize| outcomes.iter().filter(|outcome| outcome.rare[index] > 0).count();
    RareBranch::ALL.iter().enumerate().map(move |(index, branch)| (*branch, seeds(index)))
}

/// The rare branches that no seed reaches: gaps of the generator.
fn unreached_branches(outcomes: &[Outcome]) -> Vec<RareBranch> {
    seeds_per_branch(outcomes).filter(|(_, seeds)| *seeds == 0).map(|(branch, _)| branch).collect()
}

/// The excuses that were needed, each with the number of its runs.
fn excuses(outcomes: &[Outcome]) -> impl Iterator<Item = (Excuse, usize)> {
    let runs = |excuse| outcomes.iter().filter(|outcome| outcome.excuses.contains(excuse)).count();
    Excuse::ALL.iter().map(move |excuse| (*excuse, runs(*excuse))).filter(|(_, runs)| *runs > 0)
}

fn excused_runs(outcomes: &[Outcome], scope: Scope) -> usize {
    outcomes.iter().filter(|outcome| outcome.excuses.has_scope(scope)).count()
}

/// The scopes in which too many runs are excused.
fn above_ceiling(outcomes: &[Outcome], profile: Profile) -> Vec<Scope> {
    let is_above =
        |scope: &Scope| scope.is_above_ceiling(profile, excused_runs(outcomes, *scope), outcomes.len());
    Scope::ALL.into_iter().filter(is_above).collect()
}

fn summary_of_excuses(outcomes: &[Outcome], profile: Profile) {
    let shares = Scope::ALL.map(|scope| {
        let share = 100.0 * excused_runs(outcomes, scope) as f64 / outcomes.len() as f64;
        format!("{scope:?} {share:.1} % (ceiling {} %)", scope.ceiling(profile))
    });
    println!("excused runs: {}", shares.join(", "));
    let needed: Vec<_> = excuses(outcomes).map(|(excuse, runs)| format!("{excuse:?} {runs}")).collect();
    if !needed.is_empty() {
        println!("seeds that need an excuse: {}", needed.join(", "));
    }
    for scope in above_ceiling(outcomes, profile) {
        println!("FAILED: too many runs need an excuse with the scope {scope:?}");
    }
}

/// A hash over the trace hashes of all seeds.
fn combined_trace(outcomes: &[Outcome]) -> u64 {
    outcomes.iter().fold(0, |hash: u64, outcome| {
        (hash ^ outcome.trace).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(31)
    })
}

fn summary(outcomes: &[Outcome], failures: usize, elapsed: Duration) {
    let seconds = elapsed.as_secs_f64().max(0.001);
    let simulated = simulated_time(outcomes).as_secs_f64();
    println!(
        "{} seeds, {failures} failed, trace {:016x}; {:.1} s, {:.0} seeds and {:.1} simulated hours per CPU minute",
        outcomes.len(),
        combined_trace(outcomes),
        seconds,
        outcomes.len() as f64 * 60.0 / seconds,
        simulated / 60.0 / seconds,
    );
    let totals: Vec<_> = totals(outcomes).iter().map(|(name, count)| format!("{name} {count}")).collect();
    println!("{}", totals.join(", "));
    let reached: Vec<_> =
        seeds_per_branch(outcomes).map(|(branch, seeds)| format!("{branch:?} {seeds}")).collect();
    println!("seeds that reach a rare branch: {}", reached.join(", "));
    let unreached: Vec<_> = unreached_branches(outcomes).iter().map(|branch| format!("{branch:?}")).collect();
    if !unreached.is_empty() {
        println!("no seed reaches: {}", unreached.join(", "));
    }
}

fn json(outcomes: &[Outcome], failures: &[Outcome], options: &Options, elapsed: Duration) -> String {
    let quote = |text: &str| {
        let escape = |c: char| match c {
            '"' | '\\' => format!("\\{c}"),
            c if c.is_control() => format!("\\u{:04x}", u32::from(c)),
            c => c.to_string(),
        };
        format!("\"{}\"", text.chars().map(escape).collect::<String>())
    };
    let failed: Vec<_> = failures
        .iter()
        .filter_map(|outcome| {
            let violation = outcome.violation.as_ref()?;
            let faults = needed_faults(outcome.seed, options).unwrap_or_default();
            let faults: Vec<_> = faults.iter().map(|fault| quote(fault)).collect();
            Some(format!(
                "{{\"seed\":{},\"trace\":\"{:016x}\",\"rule\":{},\"text\":{},\"replay\":{},\"faults\":[{}]}}",
                outcome.seed,
                outcome.trace,
                quote(violation.rule),
                quote(&violation.text),
                quote(&replay_command(outcome.seed, options.profile)),
                faults.join(",")
            ))
        })
        .collect();
    let counts: Vec<_> =
        totals(outcomes).iter().map(|(name, count)| format!("{}:{count}", quote(name))).collect();
    let excused: Vec<_> = excuses(outcomes).map(|(excuse, runs)| format!("\"{excuse:?}\":{runs}")).collect();
    let above: Vec<_> =
        above_ceiling(outcomes, options.profile).iter().map(|scope| format!("\"{scope:?}\"")).collect();
    let has_gaps = options.reach_all && !unreached_branches(outcomes).is_empty();
    let is_ok = failures.is_empty() && above.is_empty() && !has_gaps;
    format!(
        "{{\"ok\":{},\"profile\":{},\"seeds\":{},\"trace\":\"{:016x}\",\"seconds\":{:.3},\"simulated_seconds\":{:.3},\"simulated_hours_per_cpu_minute\":{:.1},\"counts\":{{{}}},\"excuses\":{{{}}},\"above_ceiling\":[{}],\"unreached\":[{}],\"failures\":[{}]}}",
        is_ok,
        quote(profile_name(options.profile)),
        outcomes.len(),
        combined_trace(outcomes),
        elapsed.as_secs_f64(),
        simulated_time(outcomes).as_secs_f64(),
        simulated_time(outcomes).as_secs_f64() / 60.0 / elapsed.as_secs_f64().max(0.001),
        counts.join(","),
        excused.join(","),
        above.join(","),
        unreached_branches(outcomes)
            .iter()
            .map(|branch| format!("\"{branch:?}\""))
            .collect::<Vec<_>>()
            .join(","),
        failed.join(",")
    )
}
