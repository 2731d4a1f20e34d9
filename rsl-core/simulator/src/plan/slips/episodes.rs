//! Draws the steps of each kind of *episode*: a short story of an operator's actions, usually with a mistake.

use std::ops::Range;
use std::time::Duration;

use super::{Kind, SPARES, Step};
use crate::plan::{Fault, Stop};
use crate::rng::Rng;
use crate::world::disk::Crash;

/// No pause before a step.
const AT_ONCE: Range<u32> = 0..0;

/// Draws the steps of episodes before the run, so without knowing what the members will have done by then.
pub(super) struct EpisodeBuilder {
    pub(super) rng: Rng,
    /// The unit of time in which the pauses between steps are given.
    pub(super) unit: Duration,
    pub(super) founders: usize,
    pub(super) first_spare: usize,
    /// The founder whose address a second set takes.
    pub(super) victim: usize,
    pub(super) next_snapshot: usize,
    /// The time of the previous step.
    pub(super) time: Duration,
    pub(super) faults: Vec<(Duration, Fault)>,
}

impl EpisodeBuilder {
    /// Draws a duration in this range of units.
    pub(super) fn units(&mut self, units: Range<u32>) -> Duration {
        self.rng.between(self.unit * units.start, self.unit * units.end)
    }

    /// Adds a step, after a random pause since the previous one. `pause` is a range of units.
    fn then(&mut self, pause: Range<u32>, step: Step) {
        self.then_fault(pause, Fault::Step(step));
    }

    fn then_fault(&mut self, pause: Range<u32>, fault: Fault) {
        self.wait_units(pause);
        self.faults.push((self.time, fault));
    }

    /// Delays the next step by a random duration in this range of units.
    fn wait_units(&mut self, units: Range<u32>) {
        let pause = self.units(units);
        self.time += pause;
    }

    fn kill_primary(&mut self, pause: Range<u32>, down: Duration) {
        // `AtPrimary` replaces this node by the primary of that moment.
        let node = self.random_founder();
        let crash = self.rng.pick(&[Crash::Kill, Crash::Kill, Crash::Power]);
        self.then_fault(pause, Fault::AtPrimary(Box::new(Fault::Crash { node, crash, fuse: None, down })));
    }

    /// Cuts a machine off, and mostly breaks its connections too.
    fn isolate(&mut self, pause: Range<u32>, node: usize, lasts: Duration) {
        self.then_fault(
            pause,
            Fault::Isolate { node, inbound: true, outbound: true, stop: Stop::Lose, lasts },
        );
        if self.rng.chance(700) {
            for other in (0..self.founders).filter(|other| *other != node) {
                self.then_fault(AT_ONCE, Fault::Reset { a: other, b: node, late: false });
            }
        }
    }

    fn random_founder(&mut self) -> usize {
        self.rng.index(self.founders)
    }

    /// The first few spares. Their number is drawn from `counts`.
    fn some_spares(&mut self, counts: &[usize]) -> Vec<usize> {
        let count = self.rng.pick(counts);
        (self.first_spare..self.first_spare + count).collect()
    }

    fn change_members(&mut self, add: Option<usize>, remove: Option<usize>) {
        self.then(1..4, Step::Change { add, remove, attempts: 5 });
    }

    fn add_member(&mut self, host: usize) {
        self.change_members(Some(host), None);
    }

    fn remove_member(&mut self, host: usize) {
        self.change_members(None, Some(host));
    }

    /// The set enters a new configuration with the same members.
    fn renew_configuration(&mut self) {
        self.change_members(None, None);
    }

    /// Adds an episode. Each begins at its own random time, so episodes may overlap.
    pub(super) fn episode(&mut self, kind: Kind) {
        self.time = self.units(4..20);
        match kind {
            Kind::Ordinary => self.ordinary(),
            Kind::Twin => self.twin(),
            Kind::Newcomers => self.newcomers(),
            Kind::OtherList => self.other_list(),
            Kind::OldDirectory => self.old_directory(),
            Kind::Drill => self.drill(),
            Kind::Move => self.change_address(),
            Kind::Replacement => self.replacement(),
            Kind::LongTail => self.long_tail(),
            Kind::LateFounder => self.late_founder(),
            Kind::Restore => self.restore(),
            Kind::Wipe if self.rng.chance(500) => self.wipe_many(),
            Kind::Wipe => {
                let host = self.random_founder();
                self.lose_data_and_restart(host);
            }
            Kind::SecondSet => self.second_set(),
        }
    }

    /// A second process runs with the id of a founder for a while.
    fn twin(&mut self) {
        let original = self.random_founder();
        let has_same_ip = self.rng.chance(600);
        let has_copy = self.rng.chance(400);
        self.then(AT_ONCE, Step::Twin { of: original, has_same_ip, has_copy });
        if !has_copy && self.rng.chance(500) {
            // The twin is a new machine that is to take the place of the member.
            if self.rng.chance(600) {
                self.then(0..1, Step::Stop(original));
            }
            self.then(0..3, Step::StateAddress { host: original, is_of_twin: true });
        }
        self.then(1..12, Step::EndTwin);
    }

    /// A founder runs for a while with a list of itself and random other machines.
    fn other_list(&mut self) {
        let host = self.random_founder();
        let listed_per_mille = self.rng.pick(&[0, 300, 700]);
        let machines = 0..self.first_spare + SPARES;
        let list = machines.filter(|other| *other == host || self.rng.chance(listed_per_mille)).collect();
        self.then(AT_ONCE, Step::Relist { host, list });
        self.then(2..15, Step::CorrectList(host));
    }

    /// An unrelated set takes the address of a founder for a while. A founder often loses data meanwhile.
    fn second_set(&mut self) {
        let size = 1 + self.rng.index(3);
        let has_same_ids = self.rng.chance(600);
        // The second set is founded early, because it must have served before it takes over.
        let founding = Step::SecondSet { size, has_same_ids, victims: vec![self.victim] };
        let founded_at = self.rng.any_scale(self.time / 2);
        self.faults.push((founded_at, Fault::Step(founding)));
        if self.rng.chance(500) {
            self.then(AT_ONCE, Step::ChangeSecondSet);
            self.time += self.unit * 3;
        }
        self.then(AT_ONCE, Step::TakeOver);
        if self.rng.chance(700) {
            let host = if self.rng.chance(300) { self.victim } else { self.random_founder() };
            self.lose_data_and_restart(host);
        }
        self.then(2..12, Step::GiveBack);
    }

    /// An event that is no mistake: a restart, a crash, a partition, a checkpoint or a change of the members.
    fn ordinary(&mut self) {
        let host = self.random_founder();
        let spare = self.first_spare + self.rng.index(SPARES);
        let lasts = self.units(0..5);
        match self.rng.below(7) {
            0 | 1 => {
                self.then(0..10, Step::Stop(host));
                self.then(0..6, Step::Start(host));
            }
            2 => self.kill_primary(0..10, lasts),
            3 => self.isolate(0..10, host, lasts),
            4 => self.then_fault(0..10, Fault::SaveState),
            _ => {
                let add = self.rng.chance(600).then_some(spare);
                let remove = self.rng.chance(400).then_some(host);
                self.change_members(add, remove);
            }
        }
    }

    /// Machines that nobody has added start with a list of themselves and some founders. Those founders may
    /// then be down for a while, and the operator may add the machines after all.
    fn newcomers(&mut self) {
        let newcomers = self.some_spares(&[1, 2, 2, 2, 3]);
        let always_listed = self.random_founder();
        let listed_founders: Vec<usize> =
            (0..self.founders).filter(|host| *host == always_listed || self.rng.chance(300)).collect();
        for &host in &newcomers {
            self.then(0..1, Step::Newcomer { host, list: [&listed_founders[..], &newcomers].concat() });
        }
        if self.rng.chance(500) {
            for host in &listed_founders {
                self.then(0..5, Step::Stop(*host));
            }
            if self.rng.chance(500) {
                for &host in &newcomers {
                    self.then(0..1, Step::Stop(host));
                    self.then(0..1, Step::Start(host));
                }
            }
            for host in &listed_founders {
                self.then(1..8, Step::Start(*host));
            }
        }
        if self.rng.chance(400) {
            for host in &newcomers {
                self.add_member(*host);
            }
        }
    }

    /// The clients pause and the set saves, so that the logs may end at a checkpoint.
    fn checkpoint_at_rest(&mut self) {
        self.then(0..1, Step::Quiet(self.unit * 3));
        self.then_fault(0..1, Fault::SaveState);
        self.time += self.unit;
    }

    fn snapshot(&mut self, host: usize, number: usize) {
        let pause = self.rng.chance(250).then(|| self.rng.any_scale(self.unit));
        self.then(AT_ONCE, Step::Snapshot { host, number, pause });
    }

    /// A member returns on an earlier snapshot, perhaps after the members have changed.
    fn old_directory(&mut self) {
        let host = self.random_founder();
        let number = self.next_snapshot;
        self.next_snapshot += 1;
        if self.rng.chance(200) {
            self.checkpoint_at_rest();
        }
        self.snapshot(host, number);
        if self.rng.chance(500) {
            for spare in self.some_spares(&[1, 2, 2]) {
                self.add_member(spare);
            }
            if self.rng.chance(500) {
                for other in (0..self.founders).filter(|other| *other != host) {
                    self.remove_member(other);
                }
            }
        }
        let max_age_in_seconds = self.rng.pick(&[4, 15, 15, 80]);
        let pause = self.rng.millis(0, max_age_in_seconds * 1_000);
        self.time += pause;
        let is_risky = self.rng.chance(500);
        self.return_on_snapshot(host, number, is_risky);
    }

    /// Puts a snapshot back. If that is risky, the set has just acknowledged requests that only this host
    /// and the primary have, and the primary dies.
    fn return_on_snapshot(&mut self, host: usize, number: usize, is_risky: bool) {
        if is_risky {
            // While a member is isolated, new requests depend on the acknowledgements of the directory that
            // is about to be put back.
            let isolated = self.random_founder();
            let lasts = self.units(1..4);
            self.isolate(AT_ONCE, isolated, lasts);
            self.time += lasts;
            let down = self.units(2..10);
            self.kill_primary(AT_ONCE, down);
        }
        self.then(AT_ONCE, Step::PutBack { number });
        self.then(0..2, Step::Start(host));
    }

    /// A primary is cut off with many uncommitted votes, and later returns on a snapshot of that moment.
    fn long_tail(&mut self) {
        let host = self.random_founder();
        let number = self.next_snapshot;
        self.next_snapshot += 1;
        self.then_fault(AT_ONCE, Fault::HandOver { node: host, at_primary: true });
        self.time += self.unit * 3;
        let lasts = self.units(3..6);
        let count = self.rng.pick(&[10, 100, 300]);
        self.isolate(AT_ONCE, host, lasts);
        self.then(AT_ONCE, Step::Burst { host, count });
        self.then(1..2, Step::Snapshot { host, number, pause: None });
        let pause = lasts + self.rng.millis(0, 20_000);
        self.time += pause;
        let is_risky = self.rng.chance(800);
        self.return_on_snapshot(host, number, is_risky);
    }

    /// A founder misses the beginning of the set, and later meets a wiped member while most others are down.
    fn late_founder(&mut self) {
        let late = self.random_founder();
        let offset_to_another = 1 + self.rng.index(self.founders - 1);
        let wiped = (late + offset_to_another) % self.founders;
        // This episode begins earlier than the others, while the set is founded.
        self.time = self.rng.between(Duration::ZERO, self.unit * 4);
        let lasts = self.units(6..15);
        if self.rng.chance(500) {
            self.isolate(AT_ONCE, late, lasts);
        } else {
            self.then(AT_ONCE, Step::Stop(late));
        }
        self.time += lasts;
        let stopped: Vec<usize> =
            (0..self.founders).filter(|host| ![late, wiped].contains(host) && self.rng.chance(900)).collect();
        for host in &stopped {
            self.then(AT_ONCE, Step::Stop(*host));
        }
        self.then(AT_ONCE, Step::Wipe { host: wiped, is_listed: true });
        for host in [late, wiped] {
            self.then(0..1, Step::Start(host));
        }
        for host in &stopped {
            self.then(2..10, Step::Start(*host));
        }
    }

    /// A founder, or a spare that is being added, restarts at another address. The operator tells the set.
    fn change_address(&mut self) {
        let host = if self.rng.chance(500) { self.random_founder() } else { self.first_spare };
        if host == self.first_spare {
            let remove = self.rng.chance(500).then(|| self.random_founder());
            self.change_members(Some(host), remove);
        }
        let pause = self.rng.any_scale(self.unit * 3);
        self.time += pause;
        self.then(AT_ONCE, Step::ChangeAddress(host));
        if self.rng.chance(400) {
            self.add_member(self.first_spare + 1);
        }
        for _ in 0..self.rng.pick(&[1, 2]) {
            self.then(0..3, Step::StateAddress { host, is_of_twin: false });
        }
    }

    /// The spares replace all members, although they may not reach each other.
    fn replacement(&mut self) {
        let hosts = (self.first_spare..self.first_spare + SPARES).collect::<Vec<_>>();
        let lasts = self.units(8..25);
        let blocked_per_mille = self.rng.pick(&[0, 500, 1000]);
        for &from in &hosts {
            for &to in &hosts {
                if from != to && self.rng.chance(blocked_per_mille) {
                    self.then_fault(AT_ONCE, Fault::Block { from, to, stop: Stop::Lose, lasts });
                }
            }
        }
        self.then(0..8, Step::ReplaceAll(hosts));
        self.time += lasts;
    }

    /// The set adds spares, whose addresses a second set then takes over.
    fn drill(&mut self) {
        let victims = self.some_spares(&[1, 2, 2, 3]);
        let size = victims.len();
        let has_same_ids = self.rng.chance(700);
        self.then(AT_ONCE, Step::SecondSet { size, has_same_ids, victims: victims.clone() });
        for &host in &victims {
            self.add_member(host);
            self.time += self.unit * 3;
        }
        self.then(2..8, Step::TakeOver);
        if self.rng.chance(300) {
            self.then(2..12, Step::GiveBack);
        }
    }

    /// All machines are put back to snapshots, which may be from different moments.
    fn restore(&mut self) {
        let first = self.next_snapshot;
        let hosts = self.first_spare + SPARES;
        let max_gap = self.rng.pick(&[0, 2, 6, 6]);
        self.next_snapshot += hosts;
        let last_founder = self.founders - 1;
        for host in 0..hosts {
            if host < self.founders {
                self.wait_units(0..max_gap);
                if self.rng.chance(if host == last_founder { 600 } else { 100 }) {
                    self.checkpoint_at_rest();
                }
            }
            self.snapshot(host, first + host);
        }
        self.then(1..6, Step::RestoreAll { first });
        let restored_at = self.time;
        for host in 0..hosts {
            // The last founder has the newest snapshot. It often starts late, because the others can then
            // contradict its history.
            let is_late = self.rng.chance(if host == last_founder { 700 } else { 150 });
            let starts_at = restored_at + self.units(if is_late { 0..25 } else { 0..1 });
            self.faults.push((starts_at, Fault::Step(Step::Start(host))));
            self.time = self.time.max(starts_at);
        }
        if self.rng.chance(500) {
            let down = self.units(2..10);
            self.kill_primary(1..10, down);
        }
    }

    /// A machine loses its history or its identity, and starts again.
    fn lose_data_and_restart(&mut self, host: usize) {
        let is_listed = self.rng.chance(600);
        let step = match self.rng.below(10) {
            0..4 => Step::Wipe { host, is_listed },
            4..6 => Step::DamageIdentity { host, is_listed },
            6..8 => Step::CopyDirectory { host, of: self.random_founder() },
            _ => Step::Clean(host),
        };
        self.then(0..2, step);
        self.then(0..3, Step::Start(host));
    }

    /// One member is stopped for maintenance, and most of the others lose their directories meanwhile.
    fn wipe_many(&mut self) {
        let stale = self.random_founder();
        let is_listed = self.rng.chance(400);
        if self.rng.chance(600) {
            self.renew_configuration();
            self.time += self.unit * 3;
        }
        if self.rng.chance(700) {
            self.checkpoint_at_rest();
        }
        self.then(0..1, Step::Stop(stale));
        self.wait_units(1..6);
        for host in (0..self.founders).filter(|host| *host != stale) {
            if self.rng.chance(900) {
                self.then(AT_ONCE, Step::Wipe { host, is_listed });
            }
        }
        for host in 0..self.founders {
            self.then(0..2, Step::Start(host));
        }
    }
}
