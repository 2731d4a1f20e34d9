//! Runs the steps of a plan in order, and records the timing and result of each.

use std::time::{Duration, Instant};

use super::faults;
use super::fleet::{Fleet, STEP_TIMEOUT, Seat};
use super::operations::{
    await_version, begin_copy, bootstrap, change_set, checkpoint, copy_checkpoint, grow, promote, relinquish,
};
use super::plan::{Condition, Role, Side, Step, Target, Way};
use super::recovery::recover;

/// The record of an executed step. A step that changes replicas one by one has a record for each.
#[derive(Clone, Debug)]
pub(super) struct Played {
    pub(super) name: String,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    /// Whether a replica was swapped or restarted.
    pub(super) swap: bool,
    /// Why it failed, if it did.
    pub(super) failed: Option<String>,
}

/// What changes when a replica is restarted.
#[derive(Clone, Copy)]
enum Change {
    To(Side),
    Again,
    Version(u16),
}

impl Change {
    /// The replica's target state after this change, or `None` if it is in that state already.
    fn of(self, seat: Seat) -> Option<Seat> {
        match self {
            Change::To(side) => (seat.side != side).then_some(Seat { side, ..seat }),
            Change::Version(version) => (seat.version != version).then_some(Seat { version, ..seat }),
            Change::Again => Some(seat),
        }
    }
}

/// Runs steps and records them.
pub(super) struct Course<'a, 'b> {
    fleet: &'a mut Fleet<'b>,
    pub(super) played: Vec<Played>,
}

impl<'a, 'b> Course<'a, 'b> {
    pub(super) fn new(fleet: &'a mut Fleet<'b>) -> Self {
        Self { fleet, played: Vec::new() }
    }

    /// Runs all steps, stopping at the first that fails.
    pub(super) fn play(&mut self, mut steps: impl Iterator<Item = Step>) -> Result<(), String> {
        if !self.fleet.members.is_empty() {
            self.record("start", false, |fleet| fleet.serve(fleet.served))?;
        }
        steps.try_for_each(|step| self.step(&step))
    }

    fn record(
        &mut self,
        name: &str,
        swap: bool,
        play: impl FnOnce(&mut Fleet<'b>) -> Result<(), String>,
    ) -> Result<(), String> {
        self.fleet.board.announce(name);
        let began = Instant::now();
        let failed = play(self.fleet).err();
        let result = failed.clone().map_or(Ok(()), |why| Err(format!("{name}: {why}")));
        self.played.push(Played { name: name.to_owned(), began, ended: Instant::now(), swap, failed });
        result
    }

    fn step(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Upgrade { replica, kill } => self.change_each(*replica, Change::To(Side::New), *kill),
            Step::RollBack { replica, kill } => self.change_each(*replica, Change::To(Side::Old), *kill),
            Step::Restart { replica, kill } => self.change_each(*replica, Change::Again, *kill),
            Step::Version { replica, to, kill } => self.change_each(*replica, Change::Version(*to), *kill),
            Step::AwaitVersion { version } => {
                self.record(&format!("everybody speaks version {version}"), false, |fleet| {
                    await_version(fleet, *version)
                })
            }
            Step::Kill { replica } => self.one("kill", *replica, |fleet, place| {
                fleet.stop(place, true);
                fleet.seats[place].away = true;
                Ok(())
            }),
            Step::Start { replica } => self.one("start", *replica, |fleet, place| {
                if fleet.has_run(place) {
                    let side = fleet.seats[place].side;
                    fleet.verify(place, side, true)?;
                    fleet.launch(place)?;
                } else {
                    fleet.admit(&[place])?;
                }
                fleet.caught_up(place)
            }),
            Step::Freeze { replica, seconds } => self.one("freeze", *replica, |fleet, place| {
                faults::freeze(fleet, place, Duration::from_secs(*seconds))
            }),
            Step::Pause { replica, seconds } => self.one("pause", *replica, |fleet, place| {
                faults::pause(fleet, place, Duration::from_secs(*seconds))
            }),
            Step::LoseDisk { replica } => self.one("lose the disk of", *replica, faults::lose_disk),
            Step::CorruptDisk { replica } => self.one("damage the log of", *replica, faults::corrupt_disk),
            Step::Partition { groups } => {
                let shown: Vec<String> = groups.iter().map(|group| numbers(group)).collect();
                self.record(&format!("partition {}", shown.join(" | ")), false, |fleet| {
                    faults::partition(fleet, groups)
                })
            }
            Step::Isolate { replica, way } => {
                let verb = match way {
                    Way::Both => "isolate",
                    Way::In => "make deaf",
                    Way::Out => "make mute",
                };
                self.one(verb, *replica, |fleet, place| faults::isolate(fleet, place, *way))
            }
            Step::Delay { replica, milliseconds } => {
                let by = Duration::from_millis(*milliseconds);
                self.one(&format!("{milliseconds} ms of delay around"), *replica, |fleet, place| {
                    faults::delay(fleet, place, by)
                })
            }
            Step::Duplicate { replica, every } => {
                self.one(&format!("double every {every}. packet around"), *replica, |fleet, place| {
                    faults::duplicate(fleet, place, *every)
                })
            }
            Step::Heal => self.record("heal all links", false, |fleet| faults::heal(fleet)),
            Step::Await { until, replica, within } => self.wait_for(*until, *replica, *within),
            Step::Load { on } => self.record(if *on { "load on" } else { "load off" }, false, |fleet| {
                fleet.traffic.rest(!on);
                Ok(())
            }),
            Step::Serve { requests } => {
                self.record(&format!("serve {requests} requests"), false, |fleet| fleet.serve(*requests))
            }
            Step::Checkpoint => self.record("checkpoint on every replica", false, checkpoint),
            Step::Grow { mebibytes } => {
                self.record(&format!("a state of {mebibytes} MiB"), false, |fleet| grow(fleet, *mebibytes))
            }
            Step::CopyCheckpoint { replica, wait: true } => {
                self.one("copy a checkpoint to", *replica, copy_checkpoint)
            }
            Step::CopyCheckpoint { replica, wait: false } => {
                self.one("begin to copy a checkpoint to", *replica, begin_copy)
            }
            Step::Members { set, within, wait } => {
                let verb = if *wait { "change" } else { "begin to change" };
                let within = Duration::from_secs(*within);
                self.record(&format!("{verb} the set to {}", numbers(set)), false, |fleet| {
                    change_set(fleet, set, within, *wait)
                })
            }
            Step::Recover { replica, set } => {
                let what = format!("recover replica {replica} as the set {}", numbers(set));
                self.record(&what, false, |fleet| recover(fleet, replica - 1, set))
            }
            Step::Bootstrap { set } => self.record("bootstrap", false, |fleet| bootstrap(fleet, set)),
            Step::Relinquish => self.record("the primary relinquishes", true, relinquish),
            Step::Promote { replica } => self.one("promote", *replica, promote),
            Step::Sleep { seconds } => self.record(&format!("wait {seconds} s"), false, |fleet| {
                let until = Instant::now() + Duration::from_secs(*seconds);
                let limit = Duration::from_secs(*seconds) + STEP_TIMEOUT;
                fleet.until("time to pass", limit, |_| Ok(Instant::now() >= until))
            }),
        }
    }

    /// Resolves `target` to a single replica and runs a step on it.
    fn one(
        &mut self,
        verb: &str,
        target: Target,
        play: impl FnOnce(&mut Fleet<'b>, usize) -> Result<(), String>,
    ) -> Result<(), String> {
        let place = match target {
            Target::Number(number) => number - 1,
            Target::Role(Role::Primary) => self.fleet.primary()?,
            Target::Role(_) => {
                let primary = self.fleet.primary()?;
                let mut members = self.fleet.members.clone();
                members.sort_unstable();
                let running =
                    members.into_iter().find(|place| *place != primary && !self.fleet.seats[*place].away);
                running.ok_or_else(|| format!("{verb}: no secondary runs"))?
            }
        };
        let name = format!("{verb} replica {}", self.fleet.name(place));
        self.record(&name, false, |fleet| play(fleet, place))
    }

    fn wait_for(&mut self, until: Condition, replica: Option<usize>, within: u64) -> Result<(), String> {
        let place = replica.map(|number| number - 1);
        let name = match (until, place) {
            (Condition::Primary, None) => "a primary serves".to_owned(),
            (Condition::Primary, Some(place)) => {
                format!("replica {} serves as primary", self.fleet.name(place))
            }
            (Condition::AnotherPrimary, place) => {
                let name = place.map(|place| self.fleet.name(place));
                format!("another than replica {} serves as primary", name.unwrap_or_default())
            }
            (Condition::UpToDate, None) => "every member is up to date".to_owned(),
            (Condition::UpToDate, Some(place)) => format!("replica {} is up to date", self.fleet.name(place)),
        };
        self.record(&format!("wait until {name}"), false, |fleet| {
            let within = Duration::from_secs(within);
            match (until, place) {
                (Condition::UpToDate, Some(place)) => fleet.caught_up_within(place, within),
                (Condition::UpToDate, None) => {
                    let members = fleet.members.clone();
                    let running = members.into_iter().filter(|place| !fleet.seats[*place].away);
                    let running: Vec<usize> = running.collect();
                    running.into_iter().try_for_each(|place| fleet.caught_up_within(place, within))
                }
                (Condition::Primary | Condition::AnotherPrimary, place) => {
                    fleet.until(&name, within, |fleet| {
                        let wanted = until == Condition::Primary;
                        let now = fleet.primary_now();
                        Ok(now.is_some() && place.is_none_or(|place| (now == Some(place)) == wanted))
                    })
                }
            }
        })
    }

    /// Applies a change to each replica that `target` selects.
    fn change_each(&mut self, target: Target, change: Change, kill: bool) -> Result<(), String> {
        match target {
            Target::Number(number) => self.change(&[number - 1], change, kill),
            Target::Role(Role::Primary) => {
                let primary = self.fleet.primary()?;
                self.change(&[primary], change, kill)
            }
            Target::Role(role) => {
                let mut left: Vec<usize> = (0..self.fleet.seats.len()).collect();
                left.retain(|place| !self.fleet.seats[*place].away);
                if role == Role::All {
                    return self.change(&left, change, kill);
                }
                left.retain(|place| change.of(self.fleet.seats[*place]).is_some());
                if role != Role::Each {
                    left.retain(|place| self.fleet.members.contains(place));
                }
                while !left.is_empty() {
                    // Look up the primary each time, because a change can trigger an election.
                    let primary = if role == Role::Each { None } else { Some(self.fleet.primary()?) };
                    let Some(next) = left.iter().position(|place| Some(*place) != primary) else { break };
                    self.change(&[left.remove(next)], change, kill)?;
                    if role == Role::Secondary {
                        break;
                    }
                }
                Ok(())
            }
        }
    }

    /// Changes several replicas at once, skipping those that need no change.
    fn change(&mut self, places: &[usize], change: Change, kill: bool) -> Result<(), String> {
        let seat = |place: &usize| Some((*place, change.of(self.fleet.seats[*place])?));
        let changes: Vec<(usize, Seat)> = places.iter().filter_map(seat).collect();
        let names: Vec<String> = changes.iter().map(|(place, _)| self.fleet.name(*place)).collect();
        let who = match &names[..] {
            [] => return Ok(()),
            [one] => format!("replica {one}"),
            several => format!("replicas {} at once", several.join(", ")),
        };
        let name = match change {
            Change::To(Side::New) => format!("upgrade {who}"),
            Change::To(Side::Old) => format!("roll back {who}"),
            Change::Version(version) => format!("{who} to version {version}"),
            Change::Again => format!("restart {who}"),
        };
        self.record(&name, true, |fleet| fleet.swap(&changes, kill))
    }
}

/// Formats replica numbers, separated by spaces.
fn numbers(set: &[usize]) -> String {
    set.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
