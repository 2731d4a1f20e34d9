//! Runs the steps of a plan in order, and records the timing and result of each.

use std::time::{Duration, Instant};

use rsl_tool::tool::roll::{Member, Operator, Pace, Roll};

use super::directory::State;
use super::faults;
use super::fleet::{Fleet, ReplicaSpec, STEP_TIMEOUT};
use super::operations::{
    await_version, begin_copy, bootstrap, change_set, checkpoint, copy_checkpoint, grow, promote, relinquish,
};
use super::plan::{Condition, Role, Side, Step, Target, Way};
use super::recovery::recover;

const ROLL_INTERVAL: Duration = Duration::from_millis(100);

/// The record of an executed step. A step that changes replicas one by one has a record for each.
#[derive(Clone, Debug)]
pub(super) struct StepRecord {
    pub(super) name: String,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    /// Whether a replica was swapped or restarted.
    pub(super) swap: bool,
    /// Why it failed, if it did.
    pub(super) failed: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StepKind {
    /// A replica is swapped or restarted.
    Swap,
    Other,
}

/// What changes when a replica is restarted.
#[derive(Clone, Copy)]
enum Change {
    To(Side),
    Restart,
    Version(u16),
}

impl Change {
    /// The replica's target state after this change, or `None` if it is in that state already.
    fn applied_to(self, spec: ReplicaSpec) -> Option<ReplicaSpec> {
        match self {
            Change::To(side) => (spec.side != side).then_some(ReplicaSpec { side, ..spec }),
            Change::Version(version) => (spec.version != version).then_some(ReplicaSpec { version, ..spec }),
            Change::Restart => Some(spec),
        }
    }
}

/// Runs steps and records them.
pub(super) struct StepRunner<'a, 'b> {
    fleet: &'a mut Fleet<'b>,
    pub(super) played: Vec<StepRecord>,
}

impl<'a, 'b> StepRunner<'a, 'b> {
    pub(super) fn new(fleet: &'a mut Fleet<'b>) -> Self {
        Self { fleet, played: Vec::new() }
    }

    /// Runs all steps, stopping at the first that fails.
    pub(super) fn play(&mut self, steps: impl Iterator<Item = Step>) -> Result<(), String> {
        if !self.fleet.members.is_empty() {
            self.record("start", |fleet| fleet.serve(fleet.requests_per_step))?;
        }
        for step in steps {
            self.step(&step)?;
        }
        Ok(())
    }

    /// Runs a step that swaps no replica, and records it.
    fn record(
        &mut self,
        name: &str,
        play: impl FnOnce(&mut Fleet<'b>) -> Result<(), String>,
    ) -> Result<(), String> {
        self.record_as(StepKind::Other, name, play)
    }

    fn record_as(
        &mut self,
        kind: StepKind,
        name: &str,
        play: impl FnOnce(&mut Fleet<'b>) -> Result<(), String>,
    ) -> Result<(), String> {
        let swap = kind == StepKind::Swap;
        self.fleet.progress.announce(name);
        let began = Instant::now();
        let failed = play(self.fleet).err();
        let result = match &failed {
            Some(why) => Err(format!("{name}: {why}")),
            None => Ok(()),
        };
        self.played.push(StepRecord { name: name.to_owned(), began, ended: Instant::now(), swap, failed });
        result
    }

    fn step(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Upgrade { replica, kill } => self.change_each(*replica, Change::To(Side::New), *kill),
            Step::RollBack { replica, kill } => self.change_each(*replica, Change::To(Side::Old), *kill),
            Step::Roll { to } => self.roll(*to),
            Step::Restart { replica, kill } => self.change_each(*replica, Change::Restart, *kill),
            Step::Version { replica, to, kill } => self.change_each(*replica, Change::Version(*to), *kill),
            Step::AwaitVersion { version } => self
                .record(&format!("everybody speaks version {version}"), |fleet| {
                    await_version(fleet, *version)
                }),
            Step::Kill { replica } => self.step_on_replica("kill", *replica, |fleet, index| {
                fleet.cluster.kill(index);
                fleet.specs[index].is_down = true;
                Ok(())
            }),
            Step::Start { replica } => self.step_on_replica("start", *replica, |fleet, index| {
                if fleet.has_run(index) {
                    let side = fleet.specs[index].side;
                    fleet.verify(index, side, State::Killed)?;
                    fleet.launch(index)?;
                } else {
                    fleet.admit(&[index])?;
                }
                fleet.wait_caught_up(index)
            }),
            Step::Freeze { replica, seconds } => self.step_on_replica("freeze", *replica, |fleet, index| {
                faults::freeze(fleet, index, Duration::from_secs(*seconds))
            }),
            Step::Pause { replica, seconds } => self.step_on_replica("pause", *replica, |fleet, index| {
                faults::pause(fleet, index, Duration::from_secs(*seconds))
            }),
            Step::LoseDisk { replica } => {
                self.step_on_replica("lose the disk of", *replica, faults::lose_disk)
            }
            Step::CorruptDisk { replica } => {
                self.step_on_replica("damage the log of", *replica, faults::corrupt_disk)
            }
            Step::Partition { groups } => {
                let shown: Vec<String> = groups.iter().map(|group| numbers(group)).collect();
                self.record(&format!("partition {}", shown.join(" | ")), |fleet| {
                    faults::partition(fleet, groups)
                })
            }
            Step::Isolate { replica, way } => {
                let verb = match way {
                    Way::Both => "isolate",
                    Way::In => "make deaf",
                    Way::Out => "make mute",
                };
                self.step_on_replica(verb, *replica, |fleet, index| faults::isolate(fleet, index, *way))
            }
            Step::Delay { replica, milliseconds } => {
                let by = Duration::from_millis(*milliseconds);
                self.step_on_replica(
                    &format!("{milliseconds} ms of delay around"),
                    *replica,
                    |fleet, index| faults::delay(fleet, index, by),
                )
            }
            Step::Duplicate { replica, every } => self.step_on_replica(
                &format!("double every {every}. packet around"),
                *replica,
                |fleet, index| faults::duplicate(fleet, index, *every),
            ),
            Step::Heal => self.record("heal all links", |fleet| faults::heal(fleet)),
            Step::Await { until, replica, within } => self.wait_for(*until, *replica, *within),
            Step::Load { on } => self.record(if *on { "load on" } else { "load off" }, |fleet| {
                fleet.traffic.set_paused(!on);
                Ok(())
            }),
            Step::Serve { requests } => {
                self.record(&format!("serve {requests} requests"), |fleet| fleet.serve(*requests))
            }
            Step::Checkpoint => self.record("checkpoint on every replica", checkpoint),
            Step::Grow { mebibytes } => {
                self.record(&format!("a state of {mebibytes} MiB"), |fleet| grow(fleet, *mebibytes))
            }
            Step::CopyCheckpoint { replica, wait: true } => {
                self.step_on_replica("copy a checkpoint to", *replica, copy_checkpoint)
            }
            Step::CopyCheckpoint { replica, wait: false } => {
                self.step_on_replica("begin to copy a checkpoint to", *replica, begin_copy)
            }
            Step::Members { set, within, wait } => {
                let verb = if *wait { "change" } else { "begin to change" };
                let within = Duration::from_secs(*within);
                self.record(&format!("{verb} the set to {}", numbers(set)), |fleet| {
                    change_set(fleet, set, within, *wait)
                })
            }
            Step::Recover { replica, set } => {
                let what = format!("recover replica {replica} as the set {}", numbers(set));
                self.record(&what, |fleet| recover(fleet, replica - 1, set))
            }
            Step::Bootstrap { set } => self.record("bootstrap", |fleet| bootstrap(fleet, set)),
            Step::Relinquish => self.record_as(StepKind::Swap, "the primary relinquishes", relinquish),
            Step::Promote { replica } => self.step_on_replica("promote", *replica, promote),
            Step::Sleep { seconds } => self.record(&format!("wait {seconds} s"), |fleet| {
                let until = Instant::now() + Duration::from_secs(*seconds);
                let limit = Duration::from_secs(*seconds) + STEP_TIMEOUT;
                fleet.wait_until("time to pass", limit, |_| Ok(Instant::now() >= until))
            }),
        }
    }

    /// Resolves `target` to a single replica and runs a step on it.
    fn step_on_replica(
        &mut self,
        verb: &str,
        target: Target,
        play: impl FnOnce(&mut Fleet<'b>, usize) -> Result<(), String>,
    ) -> Result<(), String> {
        let index = match target {
            Target::Number(number) => number - 1,
            Target::Role(Role::Primary) => self.fleet.primary()?,
            Target::Role(_) => {
                let primary = self.fleet.primary()?;
                let secondaries = self.fleet.running_members().into_iter().filter(|index| *index != primary);
                secondaries.min().ok_or_else(|| format!("{verb}: no secondary runs"))?
            }
        };
        let name = format!("{verb} replica {}", self.fleet.name(index));
        self.record(&name, |fleet| play(fleet, index))
    }

    fn wait_for(&mut self, until: Condition, replica: Option<usize>, within: u64) -> Result<(), String> {
        let index = replica.map(|number| number - 1);
        let name = match (until, index) {
            (Condition::Primary, None) => "a primary serves".to_owned(),
            (Condition::Primary, Some(index)) => {
                format!("replica {} serves as primary", self.fleet.name(index))
            }
            (Condition::AnotherPrimary, index) => {
                let name = index.map(|index| self.fleet.name(index));
                format!("another than replica {} serves as primary", name.unwrap_or_default())
            }
            (Condition::UpToDate, None) => "every member is up to date".to_owned(),
            (Condition::UpToDate, Some(index)) => format!("replica {} is up to date", self.fleet.name(index)),
        };
        self.record(&format!("wait until {name}"), |fleet| {
            let within = Duration::from_secs(within);
            match (until, index) {
                (Condition::UpToDate, Some(index)) => fleet.wait_caught_up_within(index, within),
                (Condition::UpToDate, None) => {
                    for index in fleet.running_members() {
                        fleet.wait_caught_up_within(index, within)?;
                    }
                    Ok(())
                }
                (Condition::Primary | Condition::AnotherPrimary, index) => {
                    fleet.wait_until(&name, within, |fleet| {
                        let Some(primary) = fleet.primary_now() else { return Ok(false) };
                        Ok(match index {
                            None => true,
                            Some(index) if until == Condition::Primary => primary == index,
                            Some(index) => primary != index,
                        })
                    })
                }
            }
        })
    }

    fn roll(&mut self, to: Side) -> Result<(), String> {
        let members = self.fleet.members.iter();
        let addresses: Vec<String> = members.map(|index| self.fleet.list(&[*index])).collect();
        // The rehearsal has stricter checks of its own for a replica that has started.
        let pace = Pace {
            interval: ROLL_INTERVAL,
            settle: Duration::ZERO,
            timeout: STEP_TIMEOUT,
            allows_pause: true,
        };
        Roll::new(&addresses, pace, &mut Swapper { runner: self, to }).run()
    }

    /// Applies a change to each replica that `target` selects.
    fn change_each(&mut self, target: Target, change: Change, kill: bool) -> Result<(), String> {
        match target {
            Target::Number(number) => self.change(&[number - 1], change, kill),
            Target::Role(Role::Primary) => {
                let primary = self.fleet.primary()?;
                self.change(&[primary], change, kill)
            }
            Target::Role(Role::All) => self.change(&self.not_down(), change, kill),
            Target::Role(Role::Each) => {
                for index in self.not_down() {
                    self.change(&[index], change, kill)?;
                }
                Ok(())
            }
            Target::Role(Role::Secondary) => self.change_secondaries(1, change, kill),
            Target::Role(Role::Secondaries) => self.change_secondaries(usize::MAX, change, kill),
        }
    }

    /// The indexes of the replicas that are not marked as down.
    fn not_down(&self) -> Vec<usize> {
        (0..self.fleet.specs.len()).filter(|index| !self.fleet.specs[*index].is_down).collect()
    }

    /// Changes up to `max_count` secondaries that need the change, one after another.
    fn change_secondaries(&mut self, max_count: usize, change: Change, kill: bool) -> Result<(), String> {
        let mut pending = self.not_down();
        pending.retain(|index| change.applied_to(self.fleet.specs[*index]).is_some());
        pending.retain(|index| self.fleet.members.contains(index));
        for _ in 0..pending.len().min(max_count) {
            // Look up the primary each time, because a change can trigger an election.
            let primary = self.fleet.primary()?;
            let Some(next) = pending.iter().position(|index| *index != primary) else { break };
            self.change(&[pending.remove(next)], change, kill)?;
        }
        Ok(())
    }

    /// Changes several replicas at once, skipping those that need no change.
    fn change(&mut self, indexes: &[usize], change: Change, kill: bool) -> Result<(), String> {
        let spec = |index: &usize| Some((*index, change.applied_to(self.fleet.specs[*index])?));
        let changes: Vec<(usize, ReplicaSpec)> = indexes.iter().filter_map(spec).collect();
        let names: Vec<String> = changes.iter().map(|(index, _)| self.fleet.name(*index)).collect();
        let who = match &names[..] {
            [] => return Ok(()),
            [one] => format!("replica {one}"),
            several => format!("replicas {} at once", several.join(", ")),
        };
        let name = match change {
            Change::To(Side::New) => format!("upgrade {who}"),
            Change::To(Side::Old) => format!("roll back {who}"),
            Change::Version(version) => format!("{who} to version {version}"),
            Change::Restart => format!("restart {who}"),
        };
        self.record_as(StepKind::Swap, &name, |fleet| fleet.swap(&changes, kill))
    }
}

/// The operator of a roll, which swaps the replicas of the rehearsal.
struct Swapper<'r, 'a, 'b> {
    runner: &'r mut StepRunner<'a, 'b>,
    to: Side,
}

impl Swapper<'_, '_, '_> {
    fn index_of(&self, member: &Member) -> Result<usize, String> {
        let fleet = &self.runner.fleet;
        let index = (0..fleet.specs.len()).find(|index| fleet.id(*index) == member.id);
        index.ok_or_else(|| format!("the set has a member {} that the rehearsal has not started", member.id))
    }
}

impl Operator for Swapper<'_, '_, '_> {
    fn is_done(&mut self, member: &Member) -> Result<bool, String> {
        Ok(self.runner.fleet.specs[self.index_of(member)?].side == self.to)
    }

    fn restart(&mut self, member: &Member) -> Result<(), String> {
        let index = self.index_of(member)?;
        let is_down = self.runner.fleet.specs[index].is_down;
        self.runner.change(&[index], Change::To(self.to), is_down)
    }

    fn pause(&mut self, time: Duration) -> Result<(), String> {
        let end = Instant::now() + time;
        self.runner.fleet.wait_until("time to pass", STEP_TIMEOUT, |_| Ok(Instant::now() >= end))
    }

    fn report(&mut self, line: &str) {
        self.runner.fleet.progress.announce(line);
    }
}

/// Formats replica numbers, separated by spaces.
fn numbers(set: &[usize]) -> String {
    set.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
