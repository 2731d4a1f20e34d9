//! Two sites with a witness at a third serve through one fault at a time, keep every acknowledged write, and
//! bring the lead home [V7-71] [V7-72] [V7-73] [V7-74].

mod ballast;
mod disk;
mod layout;
mod set;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use self::ballast::Ballast;
use self::disk::Disk;
use self::layout::{HOME, Layout, WITNESS};
use self::set::Set;
use super::image::{self, Image};
use super::load::Load;
use super::stack::{Member, Stack};
use super::{PATIENCE, TIME_TO_SERVE, docker, until, with_compose};
use crate::base::prerequisites;
use crate::base::steps::{Outcome, Steps};
use crate::suites::examples;

/// What docs/SITES.md promises for the return of the lead.
const RETURN_TIME: Duration = Duration::from_secs(15);
/// Even four fifths of this, as in a compressed checkpoint, would fill the memory of the witness.
const LARGE_STATE_MIB: usize = 80;
/// The memory that the witness may have, in KiB. The limit of its container does not count shared pages.
const WITNESS_MEMORY: u64 = 64 << 10;
/// The pause of each client. All its writes are read again at the end.
const PAUSE: Duration = Duration::from_millis(200);
/// The port from which members fetch logs and checkpoints.
const LEARN_PORT: u16 = 4101;
/// Runs only the faults whose names have one of the parts that this variable lists, between commas.
const ONLY: &str = "RSL_SITES_FAULT";
/// This variable sets another size of the state, in MiB.
const SIZE: &str = "RSL_SITES_MIB";

/// A fault with its repair.
type Fault = (&'static str, fn(&mut Set<'_>) -> Result<()>);

const HOME_SITE_IS_LOST: Fault =
    ("the home site is lost", |set| lose(set, set.layout.home_site, set.layout.other_site));
const WITNESS_IS_WIPED: Fault = ("the witness loses its disk", wipe_witness);

const ALL_FAULTS: [Fault; 9] = [
    HOME_SITE_IS_LOST,
    ("the other site is lost", |set| lose(set, set.layout.other_site, set.layout.home_site)),
    ("the witness's site is lost", |set| lose(set, &[WITNESS], &set.layout.full_members())),
    ("the two large sites are cut apart", cut_sites_apart),
    ("the home site stays away beyond all retention", stay_away),
    ("the only running site restarts", restart_last_site),
    WITNESS_IS_WIPED,
    ("the witness's disk is full", fill_witness_disk),
    ("only a witness that was wiped has the newest writes", leave_writes_to_witness),
];

/// How hard a check is.
struct Plan<'a> {
    layout: Layout,
    state_mib: usize,
    return_time: Duration,
    disk: Option<&'a Disk>,
    faults: &'a [Fault],
}

/// The check of every change. Its store is not optimised and shares the machine with the simulator, so it has
/// a small state, and no limit for the return of the lead.
pub(super) fn check_briefly(compose: &'static [&'static str], image: &Image) -> Result<()> {
    let faults = &[WITNESS_IS_WIPED, HOME_SITE_IS_LOST];
    let plan = Plan { layout: Layout::SMALL, state_mib: 4, return_time: PATIENCE, disk: None, faults };
    check(compose, image, &plan).map(drop)
}

/// A step for each layout, with all faults. They need root.
pub(crate) fn add_nightly_steps(steps: &mut Steps) {
    let only = std::env::var(ONLY).unwrap_or_default();
    let is_chosen = |(name, _): &Fault| only.split(',').any(|part| name.contains(part));
    let faults: &Vec<Fault> = &ALL_FAULTS.into_iter().filter(is_chosen).collect();
    for layout in [Layout::SMALL, Layout::LARGE] {
        with_compose(steps, &format!("sites {}", layout.name), |compose| {
            ensure!(!faults.is_empty(), "{ONLY} names no fault");
            let size = std::env::var(SIZE);
            let state_mib = size.map_or(Ok(LARGE_STATE_MIB), |size| size.parse()).context(SIZE)?;
            ensure!(state_mib > 0, "{SIZE} is 0");
            prerequisites::install(&[("iptables", "iptables"), ("mkfs.ext4", "e2fsprogs")])?;
            ensure!(examples::build_with_optimised_store()?.is_ok(), "the examples do not compile");
            let disk = Some(&Disk::new()?);
            let plan = Plan { layout, state_mib, return_time: RETURN_TIME, disk, faults };
            let peak = check(compose, &image::build()?, &plan)?;
            ensure!(peak < WITNESS_MEMORY, "the witness must stay below {WITNESS_MEMORY} KiB");
            Ok(Outcome::check(true))
        });
    }
}

/// Returns the witness's highest resident memory, in KiB.
fn check(compose: &'static [&'static str], image: &Image, plan: &Plan<'_>) -> Result<u64> {
    let Plan { layout, state_mib, return_time, disk, faults } = *plan;
    println!("the layout is {}, with a state of {state_mib} MiB", layout.name);
    let file = layout.compose_file(state_mib, disk.map(Disk::volume).as_deref())?;
    let stack = &Stack::new(compose, image, &file, &layout.members())?;
    let load = &Load::new(stack, &layout.full_members(), PAUSE);
    let ballast = Ballast::new(state_mib);
    let mut set = Set { layout, stack, load, disk, ballast, return_time, witness_peak: 0 };
    run(&mut set, faults).inspect_err(|_| stack.print_logs())?;
    Ok(set.witness_peak)
}

fn run(set: &mut Set<'_>, faults: &[Fault]) -> Result<()> {
    let (members, full_members) = (set.layout.members(), set.layout.full_members());
    set.stack.start(&members)?;
    // A majority begins the set, and the others join it.
    for member in &full_members[..=members.len() / 2] {
        set.stack.compose(&format!("exec -T store-{member} rsl init data/{member}"))?;
    }
    set.await_ready(&members)?;

    let first: Fault = ("the state grows", grow);
    set.load.beside(|| {
        for (name, fault) in [&[first], faults].concat() {
            println!("{name}");
            let began = Instant::now();
            set.load.take_longest_outage();
            fault(set).and_then(|()| set.await_whole()).context(name)?;
            let outage = set.load.take_longest_outage();
            println!("  it took {:.0?}, with at most {outage:.1?} between two writes", began.elapsed());
        }
        Ok(())
    })?;
    full_members.iter().try_for_each(|member| set.ballast.check(set.stack, *member))?;
    set.check_processes(&members)?;
    println!("the witness has needed {} KiB of resident memory", set.witness_peak);
    Ok(())
}

/// Afterwards a member without a state gets all of it as one checkpoint.
fn grow(set: &mut Set<'_>) -> Result<()> {
    set.write_ballast(HOME, set.ballast.keys)?;
    take_checkpoint(set)
}

fn take_checkpoint(set: &Set<'_>) -> Result<()> {
    let container = set.stack.container(HOME)?;
    let order = ["exec", &container, "rsl", "checkpoint", "127.0.0.1:4100"];
    until("the set has a checkpoint", || docker(&order)).map(drop)
}

fn lose(set: &mut Set<'_>, site: &[Member], rest: &[Member]) -> Result<()> {
    set.kill(site)?;
    set.load.progress(rest)?;
    set.write_ballast(rest[0], 4)?;
    set.revive(site)
}

/// Both sites still reach the witness, which must keep the other site from deposing the leader.
fn cut_sites_apart(set: &mut Set<'_>) -> Result<()> {
    let Layout { home_site, other_site, .. } = set.layout;
    for (site, far_site) in [(home_site, other_site), (other_site, home_site)] {
        for (member, far) in site.iter().flat_map(|member| far_site.iter().map(move |far| (member, far))) {
            set.filter(*member, &format!("--append INPUT --source {} --jump DROP", set.stack.address(*far)))?;
        }
    }
    let began = Instant::now();
    while began.elapsed() < 3 * TIME_TO_SERVE {
        set.load.progress(home_site)?;
        set.write_ballast(HOME, 1)?;
    }
    set.layout.full_members().into_iter().try_for_each(|member| set.filter(member, "--flush"))
}

fn stay_away(set: &mut Set<'_>) -> Result<()> {
    set.kill(set.layout.home_site)?;
    set.outrun_retention(set.layout.other_site)?;
    set.revive(set.layout.home_site)
}

fn restart_last_site(set: &mut Set<'_>) -> Result<()> {
    let Layout { home_site, other_site, .. } = set.layout;
    set.kill(home_site)?;
    set.load.progress(other_site)?;
    set.kill(other_site)?;
    set.revive(other_site)?;
    set.await_ready(other_site)?;
    set.load.progress(other_site)?;
    set.revive(home_site)
}

fn wipe_witness(set: &mut Set<'_>) -> Result<()> {
    set.destroy(&[WITNESS])?;
    set.load.progress(&set.layout.full_members())?;
    set.stack.start(&[WITNESS])?;
    set.await_ready(&[WITNESS])?;
    let size = set.metric(WITNESS, "rsl_checkpoint_bytes", "")?;
    println!("  the witness has a checkpoint of {} MiB", size >> 20);
    ensure!(size >> 20 >= set.ballast.keys as u64 * 4 / 5, "the witness is ready without the whole state");
    Ok(())
}

/// The witness ends, and Docker restarts it in vain until the disk has room.
fn fill_witness_disk(set: &mut Set<'_>) -> Result<()> {
    let disk = set.disk.context("the witness has no disk of its own")?;
    set.check_processes(&[WITNESS])?;
    until("the witness has ended", || {
        disk.fill()?;
        set.write_ballast(HOME, 2)?;
        ensure!(set.restarts(WITNESS)? > 0, "it still runs");
        Ok(())
    })?;
    set.write_ballast(HOME, 8)?;
    set.load.progress(&set.layout.full_members())?;
    disk.free()?;
    // Docker's pauses between restarts grow to a minute.
    docker(&["restart", "--time", "0", &set.stack.container(WITNESS)?])?;
    set.stack.find_address(WITNESS)
}

/// The other site answers all the time, as the witness's return needs, but cannot catch up. So it can get the
/// state and the writes that it has missed only from the witness.
fn leave_writes_to_witness(set: &mut Set<'_>) -> Result<()> {
    let Layout { home_site, other_site, .. } = set.layout;
    for member in other_site {
        set.filter(*member, &format!("--append OUTPUT --protocol tcp --dport {LEARN_PORT} --jump REJECT"))?;
        set.filter(*member, "--append INPUT --jump DROP")?;
    }
    set.write_ballast(HOME, 4)?;
    set.load.progress(home_site)?;
    take_checkpoint(set)?;
    set.destroy(&[WITNESS])?;
    other_site.iter().try_for_each(|member| set.filter(*member, "--flush INPUT"))?;
    set.stack.start(&[WITNESS])?;
    set.await_ready(&[WITNESS])?;
    set.load.progress(home_site)?;

    set.destroy(home_site)?;
    for member in other_site {
        let (applied, copied) = (set.decree(*member)?, set.oldest_file(WITNESS, ".codex")?);
        ensure!(
            applied < copied,
            "member {member} has applied {applied}, and so needs no checkpoint of {copied}"
        );
    }
    other_site.iter().try_for_each(|member| set.filter(*member, "--flush"))?;
    set.load.progress(other_site)?;
    set.ballast.check(set.stack, other_site[0])?;
    set.stack.start(home_site)
}
