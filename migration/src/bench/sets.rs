//! `rsl bench --sets`: runs many replica sets in three processes. Measures their cost when idle and
//! with one client each, and the failover time after a process is killed.
//!
//! Each process reports with a line of numbers on its standard output, and then waits for a line on its
//! standard input. The first report is empty, and says that all sets are stable. The second one has the
//! [`Measurements`]. Each later one says how many sets the process leads.

use std::io::{BufRead as _, BufReader, Lines, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rsl_core::replica::{
    Config, Cookie, Execution, Grouping, Refused, Replica, Setup, StateMachine, StateReader,
};
use rsl_core::types::{MemberSet, Node, ProtocolVersion};
use rsl_tool::common::output;
use serde_json::json;

use super::Args;

type Failure = Box<dyn std::error::Error>;

/// How long to wait for every set to elect a primary after the kill.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// Delays the idle measurement, because new sets store their identities after the first election.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// The number of processes, and of members of each set.
const MEMBERS: u8 = 3;

/// What one process measures, or the sum over all processes.
struct Measurements {
    /// How many processors are in use while the sets are idle.
    idle_processors: f64,
    requests_per_s: f64,
    /// How many processors are in use while the clients run.
    busy_processors: f64,
    memory_mib: f64,
    threads: f64,
}

impl Measurements {
    fn to_report(&self) -> String {
        let Measurements { idle_processors, requests_per_s, busy_processors, memory_mib, threads } = self;
        format!("{idle_processors} {requests_per_s} {busy_processors} {memory_mib} {threads}")
    }

    fn from_report(numbers: &[f64]) -> Result<Measurements, Failure> {
        let [idle_processors, requests_per_s, busy_processors, memory_mib, threads] = *numbers else {
            return Err("a process said too little".into());
        };
        Ok(Measurements { idle_processors, requests_per_s, busy_processors, memory_mib, threads })
    }
}

/// One process with a member of every set.
struct Member {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Drop for Member {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Member {
    fn start(args: &Args, sets: u16, number: u8, dir: &Path) -> Result<Member, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["bench", "--sets", &sets.to_string(), "--member", &number.to_string()]);
        command.args(["--seconds", &args.seconds.to_string(), "--dir"]).arg(dir);
        if args.journal {
            command.arg("--journal");
        }
        if args.no_trunks {
            command.arg("--no-trunks");
        }
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let input = process.stdin.take().ok_or("no input")?;
        let output = BufReader::new(process.stdout.take().ok_or("no output")?).lines();
        Ok(Member { process, input, output })
    }

    /// Reads the next output line as a list of numbers.
    fn read_report(&mut self) -> Result<Vec<f64>, Failure> {
        let line = self.output.next().ok_or("a process has ended")??;
        line.split_whitespace().map(|word| Ok(word.parse()?)).collect()
    }

    fn proceed(&mut self) -> Result<(), Failure> {
        Ok(writeln!(self.input, "continue")?)
    }
}

/// Adds up the numbers that the processes report, then tells them to continue.
fn sum_reports(members: &mut [Member]) -> Result<Vec<f64>, Failure> {
    let mut totals = Vec::new();
    for member in members.iter_mut() {
        let numbers = member.read_report()?;
        totals.resize(numbers.len(), 0.0);
        for (total, number) in totals.iter_mut().zip(numbers) {
            *total += number;
        }
    }
    for member in members {
        member.proceed()?;
    }
    Ok(totals)
}

/// Starts the processes, steps them through the phases, and prints the result.
pub(super) fn run(args: &Args, sets: u16) -> Result<(), Failure> {
    if let Some(number) = args.member {
        return run_member(args, sets, number);
    }
    if cfg!(not(target_os = "linux")) {
        return Err("--sets works on Linux only: it needs an address for each replica".into());
    }
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let work_dir = tempfile::Builder::new().prefix("rsl-bench-").tempdir_in(parent)?;
    let begun = Instant::now();
    let start = |number| Member::start(args, sets, number, work_dir.path());
    let mut members = (1..=MEMBERS).map(start).collect::<Result<Vec<Member>, Failure>>()?;
    // Wait until all sets are stable.
    sum_reports(&mut members)?;
    let startup_s = begun.elapsed().as_secs_f64();
    let Measurements { idle_processors, requests_per_s, busy_processors, memory_mib, threads } =
        Measurements::from_report(&sum_reports(&mut members)?)?;
    let failover_s = measure_failover(&mut members, sets)?.as_secs_f64();

    let processes = f64::from(MEMBERS);
    let processor_us = 1e6 * busy_processors / requests_per_s.max(1.0);
    // Each set has one request in flight at any time.
    let latency_us = 1e6 * f64::from(sets) / requests_per_s.max(1.0);
    if args.json {
        output::print_line(json!({
            "sets": sets, "journal": args.journal, "ops": requests_per_s, "processorUsPerRequest": processor_us,
            "idleProcessor": idle_processors / processes, "memoryMiB": memory_mib / processes, "threads": threads / processes,
            "primariesAfterS": startup_s, "primariesAfterKillS": failover_s,
        }));
        return Ok(());
    }
    output::print(format_args!(
        "{sets} sets of {MEMBERS} in {MEMBERS} processes, one client per set\n\
         requests per second, in all   {requests_per_s:.0}\n\
         latency, mean                 {latency_us:.0} us\n\
         processor time per request    {processor_us:.0} us\n\
         idle, per process             {:.1} % of a processor\n\
         memory, per process           {:.0} MiB\n\
         threads, per process          {:.0}\n\
         all sets have a primary       {startup_s:.1} s after the start, {failover_s:.1} s after the kill of a process",
        100.0 * idle_processors / processes,
        memory_mib / processes,
        threads / processes,
    ));
    Ok(())
}

/// Kills one process, and returns how long it takes until the others lead all sets.
fn measure_failover(members: &mut Vec<Member>, sets: u16) -> Result<Duration, Failure> {
    drop(members.remove(0));
    let killed_at = Instant::now();
    loop {
        let led_sets = sum_reports(members)?.first().copied().unwrap_or(0.0);
        if led_sets >= f64::from(sets) {
            return Ok(killed_at.elapsed());
        }
        if killed_at.elapsed() > FAILOVER_TIMEOUT {
            return Err("not all sets have a primary again".into());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// One member of a set. While it is primary and the clients are on, it submits a new request
/// whenever one of its own is executed.
#[derive(Default)]
struct Machine {
    replica: OnceLock<Replica>,
    acknowledged: AtomicU64,
    clients_are_on: Arc<AtomicBool>,
}

impl Machine {
    fn is_stable(&self) -> bool {
        self.replica.get().is_some_and(Replica::is_in_stable_state)
    }

    fn is_primary(&self) -> bool {
        self.replica.get().is_some_and(Replica::is_primary)
    }

    /// Submits a request. A replica that is not primary refuses it.
    fn submit(&self) {
        if let Some(replica) = self.replica.get() {
            let _ = replica.replicate(&b"sixteen bytes..."[..], Cookie(1), Grouping::default());
        }
    }
}

impl StateMachine for Machine {
    fn attach(&self, replica: &Replica) {
        let _ = self.replica.set(replica.clone());
    }

    fn load_state(&self, _checkpoint: Option<&mut dyn StateReader>) -> bool {
        true
    }

    fn execute(&self, _request: &[u8], execution: &mut Execution) {
        // Only the replica that has submitted a request gets its cookie.
        let is_own_request = !execution.cookie().is_none();
        if is_own_request {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
            if self.clients_are_on.load(Ordering::Relaxed) {
                self.submit();
            }
        }
    }

    fn try_save_state(&self, _writer: &mut dyn Write) -> bool {
        true
    }

    fn abort_request(&self, _why: Refused, _cookie: Cookie) {}

    fn notify_status(&self, _is_primary: bool) {}
}

fn node(set: u16, member: u8) -> Result<Node, Failure> {
    let [high, low] = set.to_be_bytes();
    // Each replica gets its own loopback address.
    let ip = Ipv4Addr::new(127, 10 + high, low, member);
    let id = member.to_string().parse()?;
    Ok(Node { id, ip, rsl_port: 23_400, learn_port: 23_401, app_port: 0, host_name: Bytes::new() })
}

/// The main function of a member process.
fn run_member(args: &Args, sets: u16, number: u8) -> Result<(), Failure> {
    let clients_are_on = Arc::new(AtomicBool::new(false));
    let machines = start_replicas(args, sets, number, &clients_are_on)?;
    while !machines.iter().all(|machine| machine.is_stable()) {
        std::thread::sleep(Duration::from_millis(100));
    }

    let mut input = std::io::stdin().lines();
    // Returns false if the parent process has gone.
    let mut report_and_wait = |report: String| {
        output::announce(report);
        input.next().is_some()
    };
    report_and_wait(String::new());

    std::thread::sleep(SETTLE_TIME);
    let measurements = measure(&machines, &clients_are_on, Duration::from_secs(args.seconds))?;
    let mut has_parent = report_and_wait(measurements.to_report());
    while has_parent {
        let led_sets = machines.iter().filter(|machine| machine.is_primary()).count();
        has_parent = report_and_wait(led_sets.to_string());
    }
    Ok(())
}

/// Starts the member `number` of every set.
fn start_replicas(
    args: &Args,
    sets: u16,
    number: u8,
    clients_are_on: &Arc<AtomicBool>,
) -> Result<Vec<Arc<Machine>>, Failure> {
    let dir = args.dir.as_deref().ok_or("--member needs --dir")?;
    let mut machines = Vec::new();
    for set in 0..sets {
        let directory = dir.join(format!("{set}-{number}"));
        std::fs::create_dir_all(&directory)?;
        let nodes = (1..=MEMBERS).map(|member| node(set, member)).collect::<Result<Vec<Node>, Failure>>()?;
        let machine = Arc::new(Machine { clients_are_on: Arc::clone(clients_are_on), ..Machine::default() });
        let mut setup =
            Setup::new(Config::builder(directory).build()?, ProtocolVersion::V6, node(set, number)?);
        if args.journal {
            setup = setup.journal(dir.join(format!("journal-{number}")));
        }
        let setup = setup.members(MemberSet { nodes, cookie: Bytes::new() }).accept_all_messages(true);
        Replica::start(setup.trunks(!args.no_trunks), Arc::clone(&machine) as _)?;
        machines.push(machine);
    }
    Ok(machines)
}

/// Measures this process for one `period` without clients, and for another one with them.
fn measure(
    machines: &[Arc<Machine>],
    clients_are_on: &AtomicBool,
    period: Duration,
) -> Result<Measurements, Failure> {
    let processor_s_before_idle = processor_time()?;
    std::thread::sleep(period);
    let idle_processor_s = processor_time()? - processor_s_before_idle;

    clients_are_on.store(true, Ordering::Relaxed);
    for machine in machines {
        machine.submit();
    }
    let acknowledged =
        || machines.iter().map(|machine| machine.acknowledged.load(Ordering::Relaxed)).sum::<u64>();
    let acknowledged_before = acknowledged();
    let begun = Instant::now();
    let processor_s_before_load = processor_time()?;
    std::thread::sleep(period);
    let requests = acknowledged() - acknowledged_before;
    let busy_processor_s = processor_time()? - processor_s_before_load;
    let elapsed_s = begun.elapsed().as_secs_f64();

    Ok(Measurements {
        idle_processors: idle_processor_s / period.as_secs_f64(),
        requests_per_s: requests as f64 / elapsed_s,
        busy_processors: busy_processor_s / elapsed_s,
        memory_mib: process_status("VmRSS:")? / 1024.0,
        threads: process_status("Threads:")?,
    })
}

/// The CPU time of this process, in seconds.
fn processor_time() -> Result<f64, Failure> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    // The program's name stands in parentheses, and may contain spaces. The twelfth and thirteenth fields
    // after it are utime and stime.
    let (_, after_name) = stat.rsplit_once(") ").ok_or("no name")?;
    let fields = after_name.split(' ').skip(11).take(2);
    let ticks: Vec<f64> = fields.map(str::parse).collect::<Result<_, _>>()?;
    // Every current Linux reports 100 ticks per second.
    Ok(ticks.iter().sum::<f64>() / 100.0)
}

/// Reads a numeric field of /proc/self/status.
fn process_status(name: &str) -> Result<f64, Failure> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(name)).ok_or("no such line")?;
    Ok(line.split_whitespace().next().unwrap_or_default().parse()?)
}
