//! What runs in the virtual machines: replicas and their load.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser as _;
use compat_support::guest::Role;
use migration::host::{Cluster, HostSettings, Member, Template};
use serde_json::Value;

/// Everything is slow in an emulated machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(200);
/// Where the card counts the packets that it has received.
const RECEIVED: &str = "/sys/class/infiniband/rxe0/ports/1/hw_counters/rcvd_pkts";
/// Where the replicas with RDMA are.
const BASE: &str = "/tmp/replicas";
/// The size of a checkpoint that takes a while to copy.
const MUCH: u64 = 16 << 20;
/// The port of the first control connection.
const CONTROL: u16 = 23201;
const LOAD: &str = "replicate-random 50 100 8";

/// Plays a part. Prints lines for the other side.
fn main() -> Result<()> {
    match &Role::parse() {
        Role::Memory { rsl, least } => memory(rsl, *least)?,
        Role::Rdma { rsl, number: 1 } => lead(rsl)?,
        Role::Rdma { rsl, .. } => follow(rsl)?,
        Role::Removal { rsl } => remove_card(rsl)?,
    }
    Ok(())
}

/// Starts some of the members. Each gets `option` after its other arguments.
fn start(
    rsl: &Path,
    members: &[Member],
    own: std::ops::Range<usize>,
    base: &Path,
    option: &str,
) -> Result<Cluster> {
    fs::create_dir_all(base)?;
    let with_ports = members.iter().zip(CONTROL..).skip(own.start).take(own.len());
    let settings = with_ports.map(|(member, control_port)| HostSettings {
        member: member.clone(),
        dir: base.join(&member.id),
        version: 6,
        members: members.to_vec(),
        control_port,
        log_dir: base.to_owned(),
        extra: vec![option.replace("{id}", &member.id)],
    });
    Ok(Cluster::start(&Template::rsl_replica(rsl), settings.collect(), STEP_TIMEOUT)?)
}

/// Loads the primary once. Gives the number of acknowledged requests, which is 0 while there is no primary.
fn load(cluster: &mut Cluster, primary: usize) -> u64 {
    let answer = cluster.control(primary).and_then(|control| control.ask(LOAD, STEP_TIMEOUT));
    if answer.is_err() {
        cluster.disconnect(primary);
    }
    answer.ok().and_then(|answer| answer["executed"].as_u64()).unwrap_or_default()
}

fn memory(rsl: &Path, least: u64) -> Result<()> {
    let members: Vec<Member> =
        (101..104).map(|id| Member::on_loopback(id.to_string(), 20000 + 10 * (id - 101))).collect();
    let base = Path::new("/mnt/disk/replicas");
    let mut cluster = start(rsl, &members, 0..3, base, "--memory-journal=/mnt/memory/{id}")?;
    let mut count = agreed(&mut cluster, least)?;
    println!("RECOVERED {count}");
    for round in 1_u32.. {
        let primary = cluster.wait_primary(STEP_TIMEOUT, || false)?.context("no primary")?;
        count += load(&mut cluster, primary);
        println!("ACKNOWLEDGED {count}");
        if round.is_multiple_of(20) {
            let victim = round as usize / 20 % cluster.len();
            cluster.kill(victim);
            cluster.restart(victim, STEP_TIMEOUT)?;
        }
    }
    Ok(())
}

/// Waits until all replicas have the same state, with at least so many requests.
fn agreed(cluster: &mut Cluster, least: u64) -> Result<u64> {
    let end = Instant::now() + STEP_TIMEOUT;
    loop {
        cluster.watch()?;
        let states: Vec<(Value, Value)> = (0..cluster.len())
            .filter_map(|place| cluster.status(place).ok())
            .map(|status| (status["count"].clone(), status["hash"].clone()))
            .collect();
        let count = states.first().and_then(|state| state.0.as_u64());
        if let Some(count) = count.filter(|count| *count >= least)
            && states.len() == cluster.len()
            && states.iter().all(|state| *state == states[0])
        {
            return Ok(count);
        }
        ensure!(Instant::now() < end, "the replicas differ, or have less than {least}: {states:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// One member in the first machine, two in the second one.
fn members() -> Vec<Member> {
    let list = "101@10.78.0.1:20000,102@10.78.0.2:20000,103@10.78.0.2:20010";
    Member::parse_list(list).expect("a valid list")
}

/// Makes the only replica of the first machine primary, and takes its RDMA away for a while.
fn lead(rsl: &Path) -> Result<()> {
    let mut cluster = start(rsl, &members(), 0..1, Path::new(BASE), "--rdma")?;
    let end = Instant::now() + STEP_TIMEOUT;
    while cluster.primary().is_none() {
        ensure!(Instant::now() < end, "the replica does not become primary");
        // It fails while there is no other primary.
        let _ = cluster.control(0)?.ask("promote", STEP_TIMEOUT);
        std::thread::sleep(Duration::from_secs(2));
    }
    let ballot = cluster.status(0)?["maxBallot"].clone();
    println!("RDMA IN USE: {} packets", until_used(&mut cluster)?);
    drop_packets(true)?;
    println!("RDMA TAKEN AWAY");
    let begin = Instant::now();
    let mut longest = Duration::ZERO;
    let mut served = 0;
    while begin.elapsed() < Duration::from_secs(20) {
        let asked = Instant::now();
        served += load(&mut cluster, 0);
        longest = longest.max(asked.elapsed());
    }
    let now = cluster.status(0)?["maxBallot"].clone();
    if served == 0 || now != ballot {
        let said = fs::read_to_string(cluster.host(0).settings().output())?;
        bail!(
            "{served} requests acknowledged, ballot {ballot} before and {now} now; the replica said:\n{said}"
        );
    }
    println!("SERVED WITHOUT RDMA: {served} requests; the longest {LOAD} took {longest:.1?}");
    drop_packets(false)?;
    println!("RDMA IN USE AGAIN: {} packets", until_used(&mut cluster)?);
    cluster.control(0)?.ask(&format!("pad {MUCH}"), STEP_TIMEOUT)?;
    // So many logs are full then that the first ones are gone, and only a checkpoint has their state.
    for _ in 0..20 {
        cluster.control(0)?.ask("replicate-random 20 65536 4", STEP_TIMEOUT)?;
    }
    println!("CHECKPOINTS SAVED");
    // The other machine starts a replica, which learns all this.
    loop {
        std::thread::park();
    }
}

/// The second machine: one replica from the beginning, and another one that has much to learn.
fn follow(rsl: &Path) -> Result<()> {
    let first = start(rsl, &members(), 1..2, Path::new(BASE), "--rdma")?;
    let own = Path::new(BASE).join("102");
    // The first log is gone once a checkpoint with the large state is there.
    while size_of(&own)? < MUCH || own.join("0.log").exists() {
        std::thread::sleep(Duration::from_millis(200));
    }
    let (before, end) = (packets(RECEIVED)?, Instant::now() + STEP_TIMEOUT);
    let second = start(rsl, &members(), 2..3, Path::new(BASE), "--rdma")?;
    loop {
        let used = packets(RECEIVED)? - before;
        // One takes 4 KiB.
        if used > MUCH / 4096 {
            println!("LEARNED OVER RDMA: {used} packets");
        }
        if used > MUCH / 4096 || Instant::now() > end {
            // For the other side, if something fails here.
            let logs = first.hosts().iter().chain(second.hosts()).map(|host| host.settings().output());
            Command::new("tail").args(["-n", "+1", "-F"]).args(logs).status()?;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Removes the card under load, with `c/removed_card.c`. Both replicas must continue over TCP.
fn remove_card(rsl: &Path) -> Result<()> {
    let members = Member::parse_list("101@10.78.0.1:20000,102@10.78.0.1:20010").expect("a valid list");
    let mut cluster = start(rsl, &members, 0..2, Path::new(BASE), "--rdma")?;
    let primary = cluster.wait_primary(STEP_TIMEOUT, || false)?.context("no primary")?;
    let logs: Vec<PathBuf> = cluster.hosts().iter().map(|host| host.settings().output()).collect();
    let mut load_until = |words: &str| {
        let end = Instant::now() + STEP_TIMEOUT;
        loop {
            let said = logs.iter().map(fs::read_to_string).collect::<Result<Vec<String>, _>>()?;
            ensure!(Instant::now() < end && !said.concat().contains("panicked"), "{}", said.concat());
            if said[primary].contains(words) && load(&mut cluster, primary) > 0 {
                return Ok(());
            }
            load(&mut cluster, primary);
        }
    };
    load_until("packets take a lane")?;
    fs::write("/tmp/card-removed", "")?;
    load_until("a lane has failed")?;
    // The primary tries another lane only after it has destroyed the failed one.
    load_until("no lane to a peer")?;
    println!("SERVED WITHOUT THE CARD");
    Ok(())
}

/// The size of the files of a replica.
fn size_of(directory: &Path) -> Result<u64> {
    let sizes = fs::read_dir(directory)?.map(|entry| Ok(entry?.metadata()?.len()));
    sizes.sum()
}

fn packets(counter: &str) -> Result<u64> {
    Ok(fs::read_to_string(counter)?.trim().parse()?)
}

/// Loads the primary until the card has received many packets. Gives their number.
fn until_used(cluster: &mut Cluster) -> Result<u64> {
    let (before, end) = (packets(RECEIVED)?, Instant::now() + STEP_TIMEOUT);
    loop {
        load(cluster, 0);
        let used = packets(RECEIVED)? - before;
        if used > 500 {
            return Ok(used);
        }
        ensure!(Instant::now() < end, "the replicas do not use RDMA: {used} packets");
    }
}

/// Starts or stops dropping the packets of RDMA, which go to the UDP port 4791.
fn drop_packets(yes: bool) -> Result<()> {
    let card = std::env::var("CARD").context("the name of the network card")?;
    let filter = "ingress protocol ip u32 match ip protocol 17 0xff match ip dport 4791 0xffff action drop";
    let commands = if yes {
        vec![format!("qdisc add dev {card} clsact"), format!("filter add dev {card} {filter}")]
    } else {
        vec![format!("qdisc del dev {card} clsact")]
    };
    for command in commands {
        ensure!(Command::new("tc").args(command.split(' ')).status()?.success(), "tc {command} failed");
    }
    Ok(())
}
