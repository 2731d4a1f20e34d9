//! `cargo xtask guest`: replicas in virtual machines with persistent memory and RDMA.
//!
//! `machine.rs` starts a virtual machine, reads what it prints, and takes its power. The program `in_guest`
//! runs there.

mod machine;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use compat_support::guest::Role;

use crate::base::steps::{Outcome, Steps};
use machine::Guest;

/// The number of power failures.
const FAILURES: u64 = 5;
/// The replicas of an emulated machine need up to a minute to start.
const LINE_TIMEOUT: Duration = Duration::from_secs(150);

/// Runs the replicas with the given `rsl`, or with one that is built for it. True when all went well.
pub(crate) fn run(rsl: Option<PathBuf>, only: Vec<String>) -> Result<bool> {
    let mut steps = Steps::only(only);
    add_steps(&mut steps, rsl);
    Ok(steps.summary())
}

/// Runs the steps, for `cargo xtask release` too.
pub(crate) fn add_steps(steps: &mut Steps, rsl: Option<PathBuf>) {
    let rsl = || machine::without_symbols(&rsl.clone().map_or_else(crate::base::optimised::rsl, Ok)?);
    steps.run("virtual machine: power failures with persistent memory", || lose_power(&rsl()?));
    steps.run("virtual machines: RDMA taken away", || take_rdma_away(&rsl()?));
    steps.run("virtual machine: RDMA card removed", || {
        let mut guest = Guest::start("first", Some(1), &Role::Removal { rsl: rsl()? })?;
        println!("{}", guest.line("SERVED WITHOUT THE CARD", 2 * LINE_TIMEOUT)?);
        Ok(Outcome::check(true))
    });
}

/// Takes the power at random moments under load, and looks each time whether everything acknowledged is
/// there.
fn lose_power(rsl: &Path) -> Result<Outcome> {
    let mut acknowledged = 0;
    for failure in 0..=FAILURES {
        let mut guest =
            Guest::start("memory", None, &Role::Memory { rsl: rsl.to_owned(), least: acknowledged })?;
        let recovered = guest.number("RECOVERED", LINE_TIMEOUT)?;
        println!("after {failure} power failures: {acknowledged} acknowledged, {recovered} there");
        ensure!(recovered >= acknowledged, "acknowledged requests are lost");
        if failure < FAILURES {
            acknowledged = guest.number("ACKNOWLEDGED", LINE_TIMEOUT)?;
            // Different moments in each run.
            let moment =
                Duration::from_micros(u64::from(std::process::id()) * (failure + 7) * 7919 % 6_000_000);
            acknowledged = guest.watch("ACKNOWLEDGED", moment)?.unwrap_or(acknowledged);
        }
        guest.take_power();
    }
    Ok(Outcome::check(true))
}

/// Three replicas on two machines use RDMA until its packets are dropped: TCP takes over without an election.
/// Then RDMA works again, and a new replica learns through it.
fn take_rdma_away(rsl: &Path) -> Result<Outcome> {
    let role = |number| Role::Rdma { rsl: rsl.to_owned(), number };
    let mut first = Guest::start("first", Some(1), &role(1))?;
    // Whatever it says, its network is there.
    first.line("", LINE_TIMEOUT)?;
    let mut second = Guest::start("second", Some(2), &role(2))?;
    for expected in
        ["RDMA IN USE", "RDMA TAKEN AWAY", "SERVED WITHOUT RDMA", "RDMA IN USE AGAIN", "CHECKPOINTS SAVED"]
    {
        match first.line(expected, LINE_TIMEOUT) {
            Ok(line) => println!("{line}"),
            Err(error) => bail!("{error}\nmachine second:\n{}", second.rest()),
        }
    }
    println!("{}", second.line("LEARNED OVER RDMA", LINE_TIMEOUT)?);
    Ok(Outcome::check(true))
}
