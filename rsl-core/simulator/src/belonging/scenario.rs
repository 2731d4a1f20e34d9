//! What a seed determines: a set, its settings, and a few incidents, each a series of steps at random times.

use std::time::Duration;

use crate::plan::{Defaults, Plan, Profile, Service};
use crate::rng::Rng;
use rsl_core_protocol::engine::{Parameters, Settings};

/// The number of hosts after the founders that may join the set. Then follow the twin's host and the hosts of the second set.
pub(super) const SPARES: usize = 3;

/// One thing that the operator or the world does. A number without a field name is a host.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Start(usize),
    Kill(usize),
    KillPrimary {
        down: Duration,
    },
    Isolate {
        host: usize,
        lasts: Duration,
    },
    /// The clients pause.
    Quiet(Duration),
    Checkpoint,
    /// A change of the members. Without `add` and `remove`, the set enters a new configuration with the same members.
    Change {
        add: Option<usize>,
        remove: Option<usize>,
        attempts: u32,
    },
    Twin {
        of: usize,
        has_same_ip: bool,
        has_copy: bool,
    },
    EndTwin,
    /// A host that nobody has added starts with this list.
    Newcomer {
        host: usize,
        list: Vec<usize>,
    },
    /// A member restarts with this list.
    Relist {
        host: usize,
        list: Vec<usize>,
    },
    CorrectList(usize),
    /// Copies a host's directory. With a pause, the files are copied one at a time while the host runs.
    Snapshot {
        host: usize,
        number: usize,
        pause: Option<Duration>,
    },
    PutBack {
        number: usize,
    },
    /// Each host is put back from the snapshot whose number is `first` plus the host's number.
    RestoreAll {
        first: usize,
    },
    Wipe {
        host: usize,
        is_listed: bool,
    },
    DamageIdentity {
        host: usize,
        is_listed: bool,
    },
    /// The second set comes within reach, and one of its members has the address of the victim.
    TakeOver,
    /// The process at the victim's address ends, and the victim returns. The rest of the second set keeps connecting to that address.
    GiveBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A restart, a checkpoint, a partition or a change of the members.
    Ordinary,
    Twin,
    Newcomers,
    OtherList,
    OldDirectory,
    Restore,
    Wipe,
    SecondSet,
}

pub(super) struct Incident {
    pub(super) kind: Kind,
    pub(super) steps: Vec<(Duration, Step)>,
}

/// A second set that runs beside the first, initially in a separate network.
pub(super) struct SecondSet {
    pub(super) size: usize,
    pub(super) has_same_ids: bool,
    /// The founder of the first set whose address the second set's first member has.
    pub(super) victim: usize,
}

pub(super) struct Scenario {
    /// A plan of the main simulator. Only the load, and the fields that a [`Member`](crate::member::Member) reads, matter.
    pub(super) plan: Plan,
    pub(super) defaults: Defaults,
    pub(super) founders: usize,
    pub(super) second_set: Option<SecondSet>,
    pub(super) incidents: Vec<Incident>,
    /// When the slips end.
    pub(super) heals_at: Duration,
}

impl Scenario {
    pub(super) fn new(seed: u64) -> Scenario {
        let mut rng = Rng::new(seed, 40);
        let is_replicated = rng.chance(500);
        let defaults = if is_replicated || rng.chance(500) { Defaults::New } else { Defaults::Ported };
        // A ported service gets longer steps, because its elections take so long that nothing would happen between short ones.
        let unit = Duration::from_secs(if defaults == Defaults::New { 1 } else { 4 });
        let mut plan = Plan::new(seed, Profile::Ci);
        plan.settings =
            Settings { max_log_len: rng.pick(&[16, 64, 256, 1024]) * 1024, ..defaults.settings() };
        plan.service = Service { is_replicated, saves_aside: rng.chance(500), ..Service::default() };
        (plan.node.queue_limit, plan.node.execution_limit) = (1 << 30, 1 << 30);
        (plan.node.pipelining, plan.node.found_with_pipelining) = (false, defaults == Defaults::New);
        plan.node.waits_for_all_founders = rng.chance(400);
        plan.load = unit * rng.pick(&[2, 3, 6]) / 10;

        let founders = rng.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 4, 5]);
        let second_set =
            SecondSet { size: 1 + rng.index(3), has_same_ids: rng.chance(600), victim: rng.index(founders) };
        let slips = [
            Kind::Twin,
            Kind::Newcomers,
            Kind::OtherList,
            Kind::OldDirectory,
            Kind::Restore,
            Kind::Wipe,
            Kind::SecondSet,
        ];
        let mut kinds = vec![Kind::Ordinary; rng.index(4)];
        kinds.extend((0..rng.pick(&[0, 1, 1, 1, 1, 1, 2, 2])).map(|_| rng.pick(&slips)));
        let second_set = kinds.contains(&Kind::SecondSet).then_some(second_set);
        let victim = second_set.as_ref().map_or(0, |second| second.victim);
        let mut author =
            Author { rng, unit, founders, victim, snapshots: 0, at: Duration::ZERO, steps: Vec::new() };
        let incidents: Vec<Incident> = kinds.into_iter().map(|kind| author.incident(kind)).collect();
        let last = incidents.iter().flat_map(|incident| &incident.steps).map(|(at, _)| *at).max();
        let heals_at = last.unwrap_or(unit * 8) + author.units(1, 12);
        Scenario { plan, defaults, founders, second_set, incidents, heals_at }
    }

    pub(super) const fn twin(&self) -> usize {
        self.founders + SPARES
    }

    pub(super) fn engine(&self) -> Parameters {
        let (mut engine, is_new) =
            (Parameters::from(self.plan.settings.clone()), self.defaults == Defaults::New);
        (engine.fast_failover, engine.watches_execution, engine.saves_in_turn) = (is_new, is_new, is_new);
        engine.waits_for_all_founders = self.plan.node.waits_for_all_founders;
        engine
    }

    pub(super) fn describe(&self) -> String {
        let kinds = self.incidents.iter().map(|incident| incident.kind);
        let slips: Vec<Kind> = kinds.filter(|kind| *kind != Kind::Ordinary).collect();
        let application = if self.plan.service.is_replicated { "Replicated" } else { "callbacks" };
        let founding = if self.plan.node.waits_for_all_founders { "all" } else { "a majority" };
        format!(
            "{} founders, {application}, {:?} defaults, founded by {founding}, slips {slips:?}",
            self.founders, self.defaults
        )
    }
}

/// Draws the steps of incidents before the run, so without knowing what the members will have done by then.
struct Author {
    rng: Rng,
    unit: Duration,
    founders: usize,
    victim: usize,
    snapshots: usize,
    at: Duration,
    steps: Vec<(Duration, Step)>,
}

impl Author {
    fn units(&mut self, least: u32, most: u32) -> Duration {
        self.rng.between(self.unit * least, self.unit * most)
    }

    /// Adds a step between `least` and `most` time units after the previous one.
    fn then(&mut self, least: u32, most: u32, step: Step) {
        let pause = self.units(least, most);
        self.at += pause;
        self.steps.push((self.at, step));
    }

    fn founder(&mut self) -> usize {
        self.rng.index(self.founders)
    }

    fn change(&mut self, add: Option<usize>, remove: Option<usize>) {
        self.then(1, 4, Step::Change { add, remove, attempts: 5 });
    }

    fn incident(&mut self, kind: Kind) -> Incident {
        self.at = self.units(4, 20);
        match kind {
            Kind::Ordinary => self.ordinary(),
            Kind::Twin => {
                let (of, has_same_ip, has_copy) =
                    (self.founder(), self.rng.chance(600), self.rng.chance(400));
                self.then(0, 0, Step::Twin { of, has_same_ip, has_copy });
                self.then(1, 12, Step::EndTwin);
            }
            Kind::Newcomers => self.newcomers(),
            Kind::OtherList => {
                let (host, share) = (self.founder(), self.rng.pick(&[0, 300, 700]));
                let list =
                    (0..self.founders + SPARES).filter(|other| *other == host || self.rng.chance(share));
                let list = list.collect();
                self.then(0, 0, Step::Relist { host, list });
                self.then(2, 15, Step::CorrectList(host));
            }
            Kind::OldDirectory => self.old_directory(),
            Kind::Restore => self.restore(),
            Kind::Wipe if self.rng.chance(500) => self.wipe_many(),
            Kind::Wipe => {
                let host = self.founder();
                self.lose(host);
                self.then(0, 3, Step::Start(host));
            }
            Kind::SecondSet => {
                self.then(0, 0, Step::TakeOver);
                if self.rng.chance(700) {
                    let host = if self.rng.chance(300) { self.victim } else { self.founder() };
                    self.lose(host);
                    self.then(0, 3, Step::Start(host));
                }
                self.then(2, 12, Step::GiveBack);
            }
        }
        Incident { kind, steps: std::mem::take(&mut self.steps) }
    }

    fn ordinary(&mut self) {
        let (host, spare, lasts) = (self.founder(), self.founders + self.rng.index(SPARES), self.units(0, 5));
        match self.rng.below(7) {
            0 | 1 => {
                self.then(0, 10, Step::Kill(host));
                self.then(0, 6, Step::Start(host));
            }
            2 => self.then(0, 10, Step::KillPrimary { down: lasts }),
            3 => self.then(0, 10, Step::Isolate { host, lasts }),
            4 => self.then(0, 10, Step::Checkpoint),
            _ => {
                let (add, remove) =
                    (self.rng.chance(600).then_some(spare), self.rng.chance(400).then_some(host));
                self.change(add, remove);
            }
        }
    }

    fn newcomers(&mut self) {
        let new: Vec<usize> = (self.founders..=self.founders + self.rng.pick(&[0, 1, 1, 1, 2])).collect();
        let certain = self.founder();
        let old: Vec<usize> =
            (0..self.founders).filter(|host| *host == certain || self.rng.chance(300)).collect();
        for &host in &new {
            self.then(0, 1, Step::Newcomer { host, list: [&old[..], &new].concat() });
        }
        if self.rng.chance(500) {
            old.iter().for_each(|host| self.then(0, 5, Step::Kill(*host)));
            for &host in if self.rng.chance(500) { &new[..] } else { &[] } {
                self.then(0, 1, Step::Kill(host));
                self.then(0, 1, Step::Start(host));
            }
            old.iter().for_each(|host| self.then(1, 8, Step::Start(*host)));
        }
        if self.rng.chance(400) {
            new.iter().for_each(|host| self.change(Some(*host), None));
        }
    }

    /// The clients pause and the set saves, so that the logs may end at a checkpoint.
    fn checkpoint_at_rest(&mut self) {
        self.then(0, 1, Step::Quiet(self.unit * 3));
        self.then(0, 1, Step::Checkpoint);
        self.at += self.unit;
    }

    fn snapshot(&mut self, host: usize, number: usize) {
        let pause = self.rng.chance(250).then(|| self.rng.any_scale(self.unit));
        self.then(0, 0, Step::Snapshot { host, number, pause });
    }

    fn old_directory(&mut self) {
        let (host, number) = (self.founder(), self.snapshots);
        self.snapshots += 1;
        if self.rng.chance(200) {
            self.checkpoint_at_rest();
        }
        self.snapshot(host, number);
        if self.rng.chance(500) {
            for spare in self.founders..=self.founders + self.rng.pick(&[0, 1, 1]) {
                self.change(Some(spare), None);
            }
            for other in
                (0..if self.rng.chance(500) { self.founders } else { 0 }).filter(|other| *other != host)
            {
                self.change(None, Some(other));
            }
        }
        let longest = self.rng.pick(&[4, 15, 15, 80]);
        let pause = self.rng.millis(0, longest * 1_000);
        self.at += pause;
        if self.rng.chance(500) {
            // While a member is isolated, new requests depend on the acknowledgements of the directory that is about to be put back.
            let (host, lasts) = (self.founder(), self.units(1, 4));
            self.then(0, 0, Step::Isolate { host, lasts });
            self.at += lasts;
            let down = self.units(2, 10);
            self.then(0, 0, Step::KillPrimary { down });
        }
        self.then(0, 0, Step::PutBack { number });
        self.then(0, 2, Step::Start(host));
    }

    fn restore(&mut self) {
        let (first, hosts, apart) = (self.snapshots, self.founders + SPARES, self.rng.pick(&[0, 2, 6, 6]));
        self.snapshots += hosts;
        for host in 0..hosts {
            if host < self.founders {
                let pause = self.units(0, apart);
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
            // The machine with the newest snapshot often starts late, because the others can then contradict its history.
            let is_late = self.rng.chance(if host + 1 == self.founders { 700 } else { 150 });
            let boots = restored + self.units(0, if is_late { 25 } else { 1 });
            self.steps.push((boots, Step::Start(host)));
            self.at = self.at.max(boots);
        }
        if self.rng.chance(500) {
            let down = self.units(2, 10);
            self.then(1, 10, Step::KillPrimary { down });
        }
    }

    fn lose(&mut self, host: usize) {
        let is_listed = self.rng.chance(600);
        let step = if self.rng.chance(650) {
            Step::Wipe { host, is_listed }
        } else {
            Step::DamageIdentity { host, is_listed }
        };
        self.then(0, 2, step);
    }

    /// One member is stopped for maintenance, and most of the others lose their directories meanwhile.
    fn wipe_many(&mut self) {
        let (stale, is_listed) = (self.founder(), self.rng.chance(400));
        if self.rng.chance(600) {
            self.change(None, None);
            self.at += self.unit * 3;
        }
        if self.rng.chance(700) {
            self.checkpoint_at_rest();
        }
        self.then(0, 1, Step::Kill(stale));
        let pause = self.units(1, 6);
        self.at += pause;
        for host in (0..self.founders).filter(|host| *host != stale) {
            if self.rng.chance(900) {
                self.then(0, 0, Step::Wipe { host, is_listed });
            }
        }
        (0..self.founders).for_each(|host| self.then(0, 2, Step::Start(host)));
    }
}
