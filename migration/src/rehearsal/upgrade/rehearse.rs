//! Runs one rehearsal: starts the processes, runs the steps, and checks the result.

use std::hash::{BuildHasher as _, Hasher as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

use super::checks::{Check, Findings};
use super::course::StepRunner;
use super::fleet::{Fleet, Hosts};
use super::plan::Plan;
use super::report::{FinalState, Rehearsal};
use super::soak::Soak;
use super::verdict;
use super::view::{Progress, View};
use crate::hosts::host::Network;
use crate::rehearsal::client::Load;

/// Runs a plan in `dir` with requests of `size` bytes, followed by the steps of a soak if there is
/// one. `shows_live_view` enables the live terminal view.
pub(super) fn rehearse(
    (name, plan, soak): (&str, &Plan, Option<Soak>),
    hosts: &Hosts,
    size: usize,
    dir: &Path,
    interrupted: &AtomicBool,
    shows_live_view: bool,
) -> Result<Rehearsal, String> {
    let began = Instant::now();
    let date = date();
    let progress = Arc::new(Progress::default());
    progress.announce("start the processes");
    let load = Load::new(std::hash::RandomState::new().build_hasher().finish(), size);
    let mut fleet = Fleet::start(plan, hosts, load, dir, Arc::clone(&progress), interrupted)?;
    let view = shows_live_view.then(|| View::start(progress, fleet.sampler.watch(), fleet.traffic.watch()));

    let mut runner = StepRunner::new(&mut fleet);
    let random_steps = soak.into_iter().flatten();
    let outcome = runner.play(plan.step.iter().cloned().chain(random_steps));
    let steps = runner.played;
    let ended = Instant::now();

    fleet.progress.announce("judge what was executed");
    let mut problems = Findings::default();
    problems.add(Check::Course, outcome.err());
    if interrupted.load(Ordering::Relaxed) {
        return Err("interrupted".to_owned());
    }
    let samples = fleet.sampler.end();
    let answered = fleet.traffic.answered();
    let load = fleet.traffic.end()?;

    if let Some(network) = &fleet.network {
        network.heal();
    }
    // The final states are collected only if every step has succeeded.
    let mut members = Vec::new();
    if problems.is_empty() {
        match fleet.settle() {
            Ok(settled) => members = settled,
            Err(why) => problems.add(Check::Course, [why]),
        }
    }
    fleet.close();
    let judgement = verdict::judge(&fleet, &load, &members);
    problems.append(std::mem::take(&mut fleet.problems));
    problems.append(judgement.problems);
    drop(view);

    let [old, new] = hosts.commands.clone();
    Ok(Rehearsal {
        name: name.to_owned(),
        title: plan.title.clone(),
        old,
        new,
        version: plan.version,
        date,
        began,
        ended,
        steps,
        members: members
            .into_iter()
            .map(|(index, replica)| FinalState { side: fleet.specs[index].side, replica })
            .collect(),
        ids: (0..fleet.specs.len()).map(|index| fleet.id(index).to_owned()).collect(),
        samples,
        starts: std::mem::take(&mut fleet.starts),
        answered,
        acknowledged: load.acknowledged(),
        executed: judgement.executed,
        history: judgement.history,
        directories: std::mem::take(&mut fleet.directories),
        decided: fleet.ledger.len(),
        network: fleet.network.as_ref().map(Network::traffic),
        problems,
    })
}

/// The current time in UTC, to the second.
fn date() -> String {
    let mut date = String::new();
    // If the time cannot be formatted, the date stays empty.
    let _ = SystemTime.format_time(&mut Writer::new(&mut date));
    date.truncate("2000-01-01T00:00:00".len());
    date.replace('T', " ") + " UTC"
}
