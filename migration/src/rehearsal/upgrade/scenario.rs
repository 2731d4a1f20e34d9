//! The scenarios of `rsl demo`: plans that use only new replicas and produce the demo's report.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use rsl_core::replica::Tls;

use super::builtin;
use super::fleet::Hosts;
use super::plan::Plan;
use super::rehearse::rehearse;
use crate::hosts::host::Template;
use crate::rehearsal::demo::report::Outcome;

/// The maximum number of problems in the error message of an unfinished scenario.
const SHOWN: usize = 10;

/// A sequence of events under constant load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Scenario {
    /// Three empty replicas become a set by Bootstrap; all are killed and come back without a new call.
    /// Version 4 up.
    Bootstrap,
    /// From 3 to 5 members in one change. Version 3 up.
    Grow,
    /// From 5 members to 3, of which one is new; the primary is not among them. Version 3 up.
    Shrink,
    /// The primary's machine is replaced: once in good order, once after it died. Version 3 up.
    ReplacePrimary,
    /// The primary relinquishes, three times. Version 5 up.
    Relinquish,
    /// Each replica is promoted in turn.
    Promote,
    /// From version 3 to 4, 5 and 6, one replica at a time.
    Upgrade,
}

impl Scenario {
    /// Runs the scenario in `dir`. `shows_live_view` enables the live terminal view.
    pub(crate) fn play(
        self,
        template: &Template,
        protocol: Option<u16>,
        size: usize,
        dir: &Path,
        interrupted: &AtomicBool,
        shows_live_view: bool,
    ) -> Result<Outcome, String> {
        let scenario = clap::ValueEnum::to_possible_value(&self);
        let scenario = scenario.map(|value| value.get_name().to_owned()).unwrap_or_default();
        let name = format!("demo-{scenario}");
        let plan = Plan::parse(builtin::find(&name).unwrap_or_default(), protocol);
        let plan = plan.map_err(|why| format!("scenario {scenario}: {why}"))?;
        if self == Scenario::Upgrade && plan.version != 3 {
            return Err("scenario upgrade starts at version 3".to_owned());
        }
        let hosts = Hosts {
            old: template.clone(),
            new: template.clone(),
            commands: Default::default(),
            tls: Tls::plain(),
        };
        let played = rehearse((&name, &plan, None), &hosts, size, dir, interrupted, shows_live_view)?;
        let problems: Vec<String> = played.problems.lines().map(str::to_owned).collect();
        let replicas: Vec<_> = played.members.into_iter().map(|member| member.replica).collect();
        // An unfinished scenario has no replicas to show. The first problem is the cause, and
        // thousands may follow from it.
        let why = || problems.iter().take(SHOWN).cloned().collect::<Vec<_>>().join("; ");
        let version = replicas.first().ok_or_else(why)?.version.unwrap_or(plan.version);
        let steps = played.steps.into_iter().map(|step| (step.name, step.ended - step.began));
        Ok(Outcome {
            scenario: Some(scenario),
            steps: steps.collect(),
            version,
            replicas,
            acknowledged: played.acknowledged,
            executed: played.executed,
            failovers: Vec::new(),
            checkpoint: None,
            seconds: (played.ended - played.began).as_secs_f64(),
            problems,
        })
    }
}
