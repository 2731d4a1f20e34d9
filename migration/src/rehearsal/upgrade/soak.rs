//! `rsl upgrade soak`: generates random steps from a seed until the time is up.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::plan::{Condition, Plan, Role, Step, Target, Way, default_served};
use super::plan_check::FIRST_WITH_RELINQUISH;

/// The number of replicas. At least three of them are members at any time.
const REPLICAS: usize = 5;
const SMALLEST_SET: usize = 3;
/// The first version that supports everything a soak does.
const FIRST_VERSION: u16 = 4;

/// The generator of random steps.
#[derive(Debug)]
pub(super) struct Soak {
    random_state: u64,
    /// How long to generate steps.
    time: Duration,
    /// When to stop. Set when the first step is generated.
    deadline: Option<Instant>,
    version: u16,
    /// The replica numbers of the current members.
    members: Vec<usize>,
    /// The replicas that have never been members, and whether each runs the new host.
    spares: BTreeMap<usize, bool>,
    /// Pending follow-ups of an earlier step.
    queued: VecDeque<Step>,
}

impl Soak {
    /// Creates the generator and its initial plan.
    pub(super) fn new(seed: u64, seconds: u64, protocol: Option<u16>) -> Result<(Soak, Plan), String> {
        let mut soak = Soak {
            random_state: seed,
            time: Duration::from_secs(seconds),
            deadline: None,
            // Drawn below.
            version: 0,
            members: (1..=SMALLEST_SET).collect(),
            spares: (SMALLEST_SET + 1..=REPLICAS).map(|number| (number, false)).collect(),
            queued: VecDeque::new(),
        };
        // The draw advances the generator whether or not a version is given.
        let drawn = FIRST_VERSION + u16::try_from(soak.random_below(3)).unwrap_or_default();
        soak.version = protocol.unwrap_or(drawn);
        if soak.version < FIRST_VERSION {
            return Err(format!("soak needs version {FIRST_VERSION} or later"));
        }
        let plan = Plan {
            title: format!("Random steps for {seconds} s, seed {seed}"),
            replicas: REPLICAS,
            members: Some(soak.members.clone()),
            version: soak.version,
            hosts: Vec::new(),
            arguments: Vec::new(),
            swap_seconds: 0,
            served: default_served(),
            proxies: true,
            // A replica that was never in the set joins by copying a checkpoint.
            step: vec![Step::Checkpoint],
        };
        Ok((soak, plan))
    }

    /// The next number below `bound` (splitmix64).
    fn random_below(&mut self, bound: usize) -> usize {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random_state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        usize::try_from(mixed % bound.max(1) as u64).unwrap_or_default()
    }

    /// Picks the next step, and queues its follow-ups.
    fn draw(&mut self) -> Step {
        let number = 1 + self.random_below(REPLICAS);
        let replica = Target::Number(number);
        let coin = self.random_below(2) == 0;
        match self.random_below(11) {
            0..3 => {
                self.spares.entry(number).and_modify(|is_upgraded| *is_upgraded = true);
                Step::Upgrade { replica, kill: coin }
            }
            // A directory that has never had a vote looks like one that has lost its data, so it is guarded
            // against the legacy library. The manual gives a spare a new directory.
            3..5 if self.spares.get(&number) == Some(&true) => {
                self.spares.insert(number, false);
                self.queued.push_back(Step::LoseDisk { replica });
                self.queued.push_back(Step::RollBack { replica, kill: true });
                Step::Kill { replica }
            }
            3..5 => Step::RollBack { replica, kill: coin },
            5 => Step::Checkpoint,
            6 => {
                // Kill the replica, serve some requests, then start it again.
                self.queued.push_back(Step::Serve { requests: 500 });
                self.queued.push_back(Step::Start { replica });
                Step::Kill { replica }
            }
            7 => Step::CopyCheckpoint { replica: Target::Role(Role::Secondary), wait: true },
            8 if self.version >= FIRST_WITH_RELINQUISH && coin => Step::Relinquish,
            8 => Step::Promote { replica: Target::Role(Role::Secondary) },
            9 => self.disturb(),
            _ => {
                // Add or remove only one member, so that a majority always has the history.
                if self.members.len() > SMALLEST_SET && coin {
                    let leaves = self.random_below(self.members.len());
                    self.members.remove(leaves);
                } else if let Some(joins) = (1..=REPLICAS).find(|number| !self.members.contains(number)) {
                    self.members.push(joins);
                    self.spares.remove(&joins);
                }
                Step::Members { set: self.members.clone(), within: 60, wait: true }
            }
        }
    }

    /// Picks a temporary fault for one member, favouring the primary. The others remain a majority.
    fn disturb(&mut self) -> Step {
        let replica = if self.random_below(2) == 0 {
            Target::Role(Role::Primary)
        } else {
            let member = self.random_below(self.members.len());
            Target::Number(self.members[member])
        };
        let step = match self.random_below(6) {
            0 => Step::Isolate { replica, way: Way::Both },
            1 => Step::Isolate { replica, way: Way::In },
            2 => Step::Isolate { replica, way: Way::Out },
            3 => Step::Delay { replica, milliseconds: 50 },
            4 => Step::Duplicate { replica, every: 3 },
            // A pause ends by itself, so it needs no follow-ups.
            _ => return Step::Pause { replica, seconds: 6 },
        };
        self.queued.push_back(Step::Serve { requests: 500 });
        self.queued.push_back(Step::Heal);
        self.queued.push_back(Step::Await { until: Condition::UpToDate, replica: None, within: 60 });
        step
    }
}

impl Iterator for Soak {
    type Item = Step;

    /// Returns the next step, or `None` once the time is up and no follow-up is pending.
    fn next(&mut self) -> Option<Step> {
        if let Some(step) = self.queued.pop_front() {
            return Some(step);
        }
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + self.time);
        (now < deadline).then(|| self.draw())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_steps_again() {
        let steps = |seed| {
            let (mut soak, plan) = Soak::new(seed, 60, None).unwrap();
            (plan.version, (0..200).map(|_| soak.draw()).collect::<Vec<_>>())
        };
        assert_eq!(steps(7), steps(7));
        assert_ne!(steps(7), steps(8));
        for step in steps(7).1 {
            if let Step::Members { set, .. } = step {
                assert!((SMALLEST_SET..=REPLICAS).contains(&set.len()), "{set:?}");
            }
        }
        assert!(Soak::new(1, 60, Some(3)).is_err());
    }
}
