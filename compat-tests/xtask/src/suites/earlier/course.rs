//! Takes a set through a checkpoint, a restart, and a rolling upgrade of its library and back.

use anyhow::{Context as _, Result};

use super::services::{Builds, Service};
use super::set::{self, Exchange, Program, Set};

/// Runs a set that begins with the program `old`, is upgraded to `new`, and goes back.
pub(super) fn run(service: &Service, old: &Program, new: &Program) -> Result<Vec<Exchange>> {
    let exchanges = set::attempt(|files| {
        let mut set = Set::new(service, files)?;
        begin(&mut set, service, old)?;
        match service.builds {
            Builds::One => upgrade_and_go_back(&mut set, old, new, 1)?,
            Builds::UpTo(last_build) => upgrade_and_go_back(&mut set, old, new, last_build)?,
            Builds::SecondIsHeld => {
                hold_and_take_back(&mut set, old, new)?;
                hold_and_take_back(&mut set, new, old)?;
                // Only the hold has kept the version from rising.
                roll_out_next_build(&mut set, old)?;
            }
        }
        Ok(set.exchanges)
    });
    exchanges.with_context(|| format!("from {} to {} and back", old.library, new.library))
}

fn begin(set: &mut Set<'_>, service: &Service, program: &Program) -> Result<()> {
    set.found(program)?;
    if service.builds != Builds::One {
        set.wait_for_version()?;
    }
    set.play_round_and_checkpoint("at the start")?;
    set.play_round("after the checkpoint")?;
    set.start_all(program)?;
    set.play_round("after a crash of all members")
}

/// The later builds of the service are rolled out before the way back.
fn upgrade_and_go_back(set: &mut Set<'_>, old: &Program, new: &Program, last_build: u32) -> Result<()> {
    set.roll(new, "upgrade")?;
    while set.build < last_build {
        roll_out_next_build(set, new)?;
    }
    // The way back must load what the new library has saved.
    set.play_round_and_checkpoint("after the upgrade")?;
    set.roll(old, "way back")
}

fn roll_out_next_build(set: &mut Set<'_>, program: &Program) -> Result<()> {
    set.build += 1;
    set.roll(program, &format!("build {}", set.build))
}

/// Follows "Upgrade your service" in `docs/SERVICES.md`. The library changes during the hold, so build 1
/// comes back with the checkpoint and the logs that both libraries have kept for it.
fn hold_and_take_back(set: &mut Set<'_>, first: &Program, second: &Program) -> Result<()> {
    let stage = |step: &str| format!("hold that {} begins, {step}", first.library);
    set.play_round_and_checkpoint(&stage("before it"))?;
    (set.build, set.held_version) = (2, Some(1));
    for (program, step) in [(first, "build 2"), (second, "other library")] {
        set.roll(program, &stage(step))?;
        set.play_round_and_checkpoint(&stage(step))?;
    }
    (set.build, set.held_version) = (1, None);
    set.roll(second, &stage("build 1 again"))
}
