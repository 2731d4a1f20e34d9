//! Draws the steps of each kind of *episode*: a short story of an operator's actions, usually with a mistake.

use std::time::Duration;

use super::{Kind, SPARES, Step};
use crate::plan::{Fault, Stop};
use crate::rng::Rng;
use crate::world::disk::Crash;

/// Draws the steps of episodes before the run, so without knowing what the members will have done by then.
pub(super) struct EpisodeBuilder {
    pub(super) rng: Rng,
    /// The unit of time in which the pauses between steps are given.
    pub(super) unit: Duration,
    pub(super) founders: usize,
    pub(super) first_spare: usize,
    /// The founder whose address a second set takes.
    pub(super) victim: usize,
    /// The number of the next snapshot.
    pub(super) snapshots: usize,
    /// The time of the previous step.
    pub(super) at: Duration,
    pub(super) faults: Vec<(Duration, Fault)>,
}

impl EpisodeBuilder {
    pub(super) fn units(&mut self, min_units: u32, max_units: u32) -> Duration {
        self.rng.between(self.unit * min_units, self.unit * max_units)
    }

    /// Adds a step, after a random pause since the previous one.
    fn then(&mut self, min_units: u32, max_units: u32, step: Step) {
        self.then_fault(min_units, max_units, Fault::Step(step));
    }

    fn then_fault(&mut self, min_units: u32, max_units: u32, fault: Fault) {
        let pause = self.units(min_units, max_units);
        self.at += pause;
        self.faults.push((self.at, fault));
    }

    fn kill_primary(&mut self, min_units: u32, max_units: u32, down: Duration) {
        let node = self.founder();
        let crash = self.rng.pick(&[Crash::Kill, Crash::Kill, Crash::Power]);
        self.then_fault(
            min_units,
            max_units,
            Fault::AtPrimary(Box::new(Fault::Crash { node, crash, fuse: None, down })),
        );
    }

    /// Cuts a machine off, and mostly breaks its connections too.
    fn isolate(&mut self, max_units: u32, node: usize, lasts: Duration) {
        self.then_fault(
            0,
            max_units,
            Fault::Isolate { node, inbound: true, outbound: true, stop: Stop::Lose, lasts },
        );
        if self.rng.chance(700) {
            for other in (0..self.founders).filter(|other| *other != node) {
                self.then_fault(0, 0, Fault::Reset { a: other, b: node, late: false });
            }
        }
    }

    fn founder(&mut self) -> usize {
        self.rng.index(self.founders)
    }

    fn change(&mut self, add: Option<usize>, remove: Option<usize>) {
        self.then(1, 4, Step::Change { add, remove, attempts: 5 });
    }

    /// Adds an episode. Each begins at its own random time, so episodes may overlap.
    pub(super) fn episode(&mut self, kind: Kind) {
        self.at = self.units(4, 20);
        match kind {
            Kind::Ordinary => self.ordinary(),
            Kind::Twin => {
                let of = self.founder();
                let has_same_ip = self.rng.chance(600);
                let has_copy = self.rng.chance(400);
                self.then(0, 0, Step::Twin { of, has_same_ip, has_copy });
                if !has_copy && self.rng.chance(500) {
                    // The twin is a new machine that is to take the place of the member.
                    if self.rng.chance(600) {
                        self.then(0, 1, Step::Stop(of));
                    }
                    self.then(0, 3, Step::StateAddress { host: of, is_of_twin: true });
                }
                self.then(1, 12, Step::EndTwin);
            }
            Kind::Newcomers => self.newcomers(),
            Kind::OtherList => {
                let host = self.founder();
                let share = self.rng.pick(&[0, 300, 700]);
                let list =
                    (0..self.first_spare + SPARES).filter(|other| *other == host || self.rng.chance(share));
                let list = list.collect();
                self.then(0, 0, Step::Relist { host, list });
                self.then(2, 15, Step::CorrectList(host));
            }
            Kind::OldDirectory => self.old_directory(),
            Kind::Drill => self.drill(),
            Kind::Move => self.change_address(),
            Kind::Replacement => self.replacement(),
            Kind::LongTail => self.long_tail(),
            Kind::LateFounder => self.late_founder(),
            Kind::Restore => self.restore(),
            Kind::Wipe if self.rng.chance(500) => self.wipe_many(),
            Kind::Wipe => {
                let host = self.founder();
                self.lose(host);
                self.then(0, 3, Step::Start(host));
            }
            Kind::SecondSet => {
                let size = 1 + self.rng.index(3);
                let has_same_ids = self.rng.chance(600);
                let begins = Step::SecondSet { size, has_same_ids, victims: vec![self.victim] };
                self.faults.push((self.rng.any_scale(self.at / 2), Fault::Step(begins)));
                if self.rng.chance(500) {
                    self.then(0, 0, Step::ChangeSecondSet);
                    self.at += self.unit * 3;
                }
                self.then(0, 0, Step::TakeOver);
                if self.rng.chance(700) {
                    let host = if self.rng.chance(300) { self.victim } else { self.founder() };
                    self.lose(host);
                    self.then(0, 3, Step::Start(host));
                }
                self.then(2, 12, Step::GiveBack);
            }
        }
    }

    fn ordinary(&mut self) {
        let host = self.founder();
        let spare = self.first_spare + self.rng.index(SPARES);
        let lasts = self.units(0, 5);
        match self.rng.below(7) {
            0 | 1 => {
                self.then(0, 10, Step::Stop(host));
                self.then(0, 6, Step::Start(host));
            }
            2 => self.kill_primary(0, 10, lasts),
            3 => self.isolate(10, host, lasts),
            4 => self.then_fault(0, 10, Fault::SaveState),
            _ => {
                let add = self.rng.chance(600).then_some(spare);
                let remove = self.rng.chance(400).then_some(host);
                self.change(add, remove);
            }
        }
    }

    /// Machines that nobody has added start with a list of themselves and some founders. Those founders may
    /// then be down for a while, and the operator may add the machines after all.
    fn newcomers(&mut self) {
        let new: Vec<usize> =
            (self.first_spare..=self.first_spare + self.rng.pick(&[0, 1, 1, 1, 2])).collect();
        let always_listed = self.founder();
        let old: Vec<usize> =
            (0..self.founders).filter(|host| *host == always_listed || self.rng.chance(300)).collect();
        for &host in &new {
            self.then(0, 1, Step::Newcomer { host, list: [&old[..], &new].concat() });
        }
        if self.rng.chance(500) {
            for host in &old {
                self.then(0, 5, Step::Stop(*host));
            }
            if self.rng.chance(500) {
                for &host in &new {
                    self.then(0, 1, Step::Stop(host));
                    self.then(0, 1, Step::Start(host));
                }
            }
            for host in &old {
                self.then(1, 8, Step::Start(*host));
            }
        }
        if self.rng.chance(400) {
            for host in &new {
                self.change(Some(*host), None);
            }
        }
    }

    /// The clients pause and the set saves, so that the logs may end at a checkpoint.
    fn checkpoint_at_rest(&mut self) {
        self.then(0, 1, Step::Quiet(self.unit * 3));
        self.then_fault(0, 1, Fault::SaveState);
        self.at += self.unit;
    }

    fn snapshot(&mut self, host: usize, number: usize) {
        let pause = self.rng.chance(250).then(|| self.rng.any_scale(self.unit));
        self.then(0, 0, Step::Snapshot { host, number, pause });
    }

    /// A member returns on an earlier snapshot, perhaps after the members have changed.
    fn old_directory(&mut self) {
        let host = self.founder();
        let number = self.snapshots;
        self.snapshots += 1;
        if self.rng.chance(200) {
            self.checkpoint_at_rest();
        }
        self.snapshot(host, number);
        if self.rng.chance(500) {
            for spare in self.first_spare..=self.first_spare + self.rng.pick(&[0, 1, 1]) {
                self.change(Some(spare), None);
            }
            if self.rng.chance(500) {
                for other in (0..self.founders).filter(|other| *other != host) {
                    self.change(None, Some(other));
                }
            }
        }
        let longest = self.rng.pick(&[4, 15, 15, 80]);
        let pause = self.rng.millis(0, longest * 1_000);
        self.at += pause;
        self.return_on(host, number, 500);
    }

    /// Puts a snapshot back. With the given risk, requests have just been acknowledged that only the primary
    /// has besides that member.
    fn return_on(&mut self, host: usize, number: usize, risk_per_mille: u64) {
        if self.rng.chance(risk_per_mille) {
            // While a member is isolated, new requests depend on the acknowledgements of the directory that
            // is about to be put back.
            let host = self.founder();
            let lasts = self.units(1, 4);
            self.isolate(0, host, lasts);
            self.at += lasts;
            let down = self.units(2, 10);
            self.kill_primary(0, 0, down);
        }
        self.then(0, 0, Step::PutBack { number });
        self.then(0, 2, Step::Start(host));
    }

    /// A primary is cut off with many uncommitted votes, and later returns on a snapshot of that moment.
    fn long_tail(&mut self) {
        let host = self.founder();
        let number = self.snapshots;
        self.snapshots += 1;
        self.then_fault(0, 0, Fault::HandOver { node: host, at_primary: true });
        self.at += self.unit * 3;
        let lasts = self.units(3, 6);
        let count = self.rng.pick(&[10, 100, 300]);
        self.isolate(0, host, lasts);
        self.then(0, 0, Step::Burst { host, count });
        self.then(1, 2, Step::Snapshot { host, number, pause: None });
        let pause = lasts + self.rng.millis(0, 20_000);
        self.at += pause;
        self.return_on(host, number, 800);
    }

    /// A founder misses the beginning of the set, and later meets a wiped member while most others are down.
    fn late_founder(&mut self) {
        let late = self.founder();
        let wiped = (late + 1 + self.rng.index(self.founders - 1)) % self.founders;
        self.at = self.rng.between(Duration::ZERO, self.unit * 4);
        let lasts = self.units(6, 15);
        if self.rng.chance(500) {
            self.isolate(0, late, lasts);
        } else {
            self.then(0, 0, Step::Stop(late));
        }
        self.at += lasts;
        let stopped: Vec<usize> =
            (0..self.founders).filter(|host| ![late, wiped].contains(host) && self.rng.chance(900)).collect();
        for host in &stopped {
            self.then(0, 0, Step::Stop(*host));
        }
        self.then(0, 0, Step::Wipe { host: wiped, is_listed: true });
        for host in [late, wiped] {
            self.then(0, 1, Step::Start(host));
        }
        for host in &stopped {
            self.then(2, 10, Step::Start(*host));
        }
    }

    fn change_address(&mut self) {
        let host = if self.rng.chance(500) { self.founder() } else { self.first_spare };
        if host == self.first_spare {
            let remove = self.rng.chance(500).then(|| self.founder());
            self.change(Some(host), remove);
        }
        let pause = self.rng.any_scale(self.unit * 3);
        self.at += pause;
        self.then(0, 0, Step::ChangeAddress(host));
        if self.rng.chance(400) {
            self.change(Some(self.first_spare + 1), None);
        }
        for _ in 0..self.rng.pick(&[1, 2]) {
            self.then(0, 3, Step::StateAddress { host, is_of_twin: false });
        }
    }

    /// The spares replace all members, although they may not reach each other.
    fn replacement(&mut self) {
        let hosts = (self.first_spare..self.first_spare + SPARES).collect::<Vec<_>>();
        let lasts = self.units(8, 25);
        let share = self.rng.pick(&[0, 500, 1000]);
        for &from in &hosts {
            for &to in &hosts {
                if from != to && self.rng.chance(share) {
                    self.then_fault(0, 0, Fault::Block { from, to, stop: Stop::Lose, lasts });
                }
            }
        }
        self.then(0, 8, Step::ReplaceAll(hosts));
        self.at += lasts;
    }

    /// The set adds spares, whose addresses a second set then takes over.
    fn drill(&mut self) {
        let victims: Vec<usize> =
            (self.first_spare..self.first_spare + self.rng.pick(&[1, 2, 2, 3])).collect();
        let size = victims.len();
        let has_same_ids = self.rng.chance(700);
        self.then(0, 0, Step::SecondSet { size, has_same_ids, victims: victims.clone() });
        for &host in &victims {
            self.change(Some(host), None);
            self.at += self.unit * 3;
        }
        self.then(2, 8, Step::TakeOver);
        if self.rng.chance(300) {
            self.then(2, 12, Step::GiveBack);
        }
    }

    /// All machines are put back to snapshots, which may be from different moments.
    fn restore(&mut self) {
        let first = self.snapshots;
        let hosts = self.first_spare + SPARES;
        let max_gap = self.rng.pick(&[0, 2, 6, 6]);
        self.snapshots += hosts;
        for host in 0..hosts {
            if host < self.founders {
                let pause = self.units(0, max_gap);
                self.at += pause;
                if self.rng.chance(if host + 1 == self.founders { 600 } else { 100 }) {
                    self.checkpoint_at_rest();
                }
            }
            self.snapshot(host, first + host);
        }
        self.then(1, 6, Step::RestoreAll { first });
        let restored = self.at;
        for host in 0..hosts {
            // The machine with the newest snapshot often starts late, because the others can then contradict
            // its history.
            let is_late = self.rng.chance(if host + 1 == self.founders { 700 } else { 150 });
            let starts_at = restored + self.units(0, if is_late { 25 } else { 1 });
            self.faults.push((starts_at, Fault::Step(Step::Start(host))));
            self.at = self.at.max(starts_at);
        }
        if self.rng.chance(500) {
            let down = self.units(2, 10);
            self.kill_primary(1, 10, down);
        }
    }

    /// A machine loses its history or its identity.
    fn lose(&mut self, host: usize) {
        let is_listed = self.rng.chance(600);
        let step = match self.rng.below(10) {
            0..4 => Step::Wipe { host, is_listed },
            4..6 => Step::DamageIdentity { host, is_listed },
            6..8 => Step::CopyDirectory { host, of: self.founder() },
            _ => Step::Clean(host),
        };
        self.then(0, 2, step);
    }

    /// One member is stopped for maintenance, and most of the others lose their directories meanwhile.
    fn wipe_many(&mut self) {
        let stale = self.founder();
        let is_listed = self.rng.chance(400);
        if self.rng.chance(600) {
            self.change(None, None);
            self.at += self.unit * 3;
        }
        if self.rng.chance(700) {
            self.checkpoint_at_rest();
        }
        self.then(0, 1, Step::Stop(stale));
        let pause = self.units(1, 6);
        self.at += pause;
        for host in (0..self.founders).filter(|host| *host != stale) {
            if self.rng.chance(900) {
                self.then(0, 0, Step::Wipe { host, is_listed });
            }
        }
        for host in 0..self.founders {
            self.then(0, 2, Step::Start(host));
        }
    }
}
