//! An operator's slips: a few episodes, each a series of steps at random times. `belonging.rs` performs and judges them.

use std::time::Duration;

use super::{Defaults, Durations, Fault, Plan, Profile, Service, Stop, Weather};
use crate::disk::Crash;
use crate::rng::Rng;
use rsl_core_protocol::engine::{Limits, Settings};
use rsl_core_protocol::types::ProtocolVersion;

/// The number of machines that stay switched off until the operator needs them.
const SPARES: usize = 3;

/// What a plan with slips has besides its steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slips {
    /// The machines from this one on are spares.
    pub(crate) first_spare: usize,
    /// A replica is told whenever it cannot connect to a peer, as on a network that refuses connections at once.
    pub(crate) reports_refusals: bool,
}

/// One thing that the operator does. A number without a field name is a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Start(usize),
    /// The machine stays down until a step starts it.
    Stop(usize),
    /// The clients pause.
    Quiet(Duration),
    /// The clients of a machine submit this many requests at once, each for a vote of its own.
    Burst {
        host: usize,
        count: u64,
    },
    /// A change of the members. Without `add` and `remove`, the set enters a new configuration with the same members.
    Change {
        add: Option<usize>,
        remove: Option<usize>,
        attempts: u32,
    },
    /// A second process with the id of a member starts at another address, on an empty directory or on a copy.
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
    /// A second set begins in a network of its own. Its first members have the addresses of the `victims`.
    SecondSet {
        size: usize,
        has_same_ids: bool,
        victims: Vec<usize>,
    },
    /// The second set enters a new configuration with the same members, so that it invites those that it misses.
    ChangeSecondSet,
    /// The second set comes within reach, and the victims stop. Without `GiveBack`, that lasts until the end of the run.
    TakeOver,
    /// The processes at the victims' addresses end, and the victims return. The rest of the second set keeps connecting to those addresses.
    GiveBack,
}

impl Step {
    /// Whether the step is no mistake, so that the set still has one history after it.
    pub(crate) const fn is_ordinary(&self) -> bool {
        matches!(
            self,
            Step::Start(_)
                | Step::Stop(_)
                | Step::Quiet(_)
                | Step::Burst { .. }
                | Step::Change { .. }
                | Step::Snapshot { .. }
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A restart, a checkpoint, a partition or a change of the members.
    Ordinary,
    Twin,
    Newcomers,
    OtherList,
    OldDirectory,
    Restore,
    Wipe,
    SecondSet,
    /// A second set runs on machines that the first one has as members, mostly non-voting ones.
    Drill,
    /// A primary is cut off with many uncommitted votes, and later returns on a snapshot of that moment.
    LongTail,
    /// A founder is cut off while the set begins, and later meets a wiped member.
    LateFounder,
}

const SLIPS: [Kind; 10] = [
    Kind::Twin,
    Kind::Newcomers,
    Kind::OtherList,
    Kind::OldDirectory,
    Kind::Restore,
    Kind::Wipe,
    Kind::SecondSet,
    Kind::Drill,
    Kind::LongTail,
    Kind::LateFounder,
];

impl Plan {
    /// A small set with the shipped defaults on a sound network, with slips and a few ordinary events.
    pub(super) fn belonging(seed: u64) -> Plan {
        let mut rng = Rng::new(seed, 40);
        let is_replicated = rng.chance(500);
        let defaults = if is_replicated || rng.chance(500) { Defaults::New } else { Defaults::Ported };
        let is_new = defaults == Defaults::New;
        // A ported service gets longer steps, because its elections take so long that nothing would happen between short ones.
        let unit = Duration::from_secs(if is_new { 1 } else { 4 });
        let initial = rng.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 4, 5]);
        let mut plan = Plan {
            models: vec![false; initial],
            initial,
            settings: Settings { max_log_len: rng.pick(&[16, 64, 256, 1024]) * 1024, ..defaults.settings() },
            defaults: Some(defaults),
            weather: Weather { jitter: rng.millis(0, 5), ..Weather::FAIR },
            load: unit * rng.pick(&[2, 3, 6]) / 10,
            durations: Durations::default(),
            reads: 10,
            long_requests: false,
            safety: Duration::ZERO,
            frail: Vec::new(),
            window: None,
            liar: None,
            service: Service { is_replicated, saves_aside: rng.chance(500), ..Service::default() },
            checks_changes: is_new,
            faults: Vec::new(),
            ..Plan::new(seed, Profile::Ci)
        }
        .with_defaults();
        plan.other_defaults = None;
        plan.node.limits = Limits::DEFAULT;
        (plan.node.pipelining, plan.node.found_with_pipelining) = (false, is_new);
        plan.node.waits_for_all_founders = rng.chance(400);
        let mut kinds = vec![Kind::Ordinary; rng.index(4)];
        kinds.extend((0..rng.pick(&[0, 1, 1, 1, 1, 1, 2, 2])).map(|_| rng.pick(&SLIPS)));
        plan.with_episodes(rng, unit, &kinds)
    }

    /// Adds slips to some plans that have other faults. The manual's procedure for an incident needs a set with one history.
    pub(super) fn with_slips(mut self) -> Plan {
        let mut rng = Rng::new(self.seed, 40);
        if self.service.incident.is_some() || !rng.chance(200) {
            return self;
        }
        if rng.chance(600) {
            // The rules demand more of members that are sure to hear each other.
            self.weather = Weather { lost: 0, damaged: 0, late: 0, ..self.weather };
        }
        // With a wrong list a member may be a set of its own, in which its clock is a majority.
        self.service.bad_clock = None;
        let unit =
            (self.settings.election_delay / 2).clamp(Duration::from_millis(500), Duration::from_secs(4));
        let kinds: Vec<Kind> = (0..rng.pick(&[1, 1, 2])).map(|_| rng.pick(&SLIPS)).collect();
        self.with_episodes(rng, unit, &kinds)
    }

    /// Adds the spares, and an episode of each of these kinds. The faults last until the last episode is over.
    fn with_episodes(mut self, mut rng: Rng, unit: Duration, kinds: &[Kind]) -> Plan {
        let first_spare = self.size();
        self.slips = Some(Slips { first_spare, reports_refusals: rng.chance(700) });
        self.models = vec![false; first_spare + SPARES];
        // The account knows sets that are founded by lists, and whose members can tell each other what they know.
        (self.bootstrap, self.upgrades, self.lowest) = (false, false, ProtocolVersion::V6);
        self.versions = vec![ProtocolVersion::V6; self.size()];
        if kinds.contains(&Kind::Drill) {
            self.non_voting = rng.pick(&[500, 1000]);
        }
        let (founders, victim) = (self.initial, rng.index(self.initial));
        let mut author = Author {
            rng,
            unit,
            founders,
            first_spare,
            victim,
            snapshots: 0,
            at: Duration::ZERO,
            faults: Vec::new(),
        };
        kinds.iter().for_each(|kind| author.episode(*kind));
        let last = author.faults.iter().map(|(at, _)| *at).max().unwrap_or(unit * 8);
        self.safety = self.safety.max(last + author.units(1, 12));
        self.faults.append(&mut author.faults);
        self.faults.sort_by_key(|(at, _)| *at);
        self
    }
}

/// Draws the steps of episodes before the run, so without knowing what the members will have done by then.
struct Author {
    rng: Rng,
    unit: Duration,
    founders: usize,
    first_spare: usize,
    victim: usize,
    snapshots: usize,
    at: Duration,
    faults: Vec<(Duration, Fault)>,
}

impl Author {
    fn units(&mut self, least: u32, most: u32) -> Duration {
        self.rng.between(self.unit * least, self.unit * most)
    }

    /// Adds a step between `least` and `most` time units after the previous one.
    fn then(&mut self, least: u32, most: u32, step: Step) {
        self.then_fault(least, most, Fault::Step(step));
    }

    fn then_fault(&mut self, least: u32, most: u32, fault: Fault) {
        let pause = self.units(least, most);
        self.at += pause;
        self.faults.push((self.at, fault));
    }

    fn kill_primary(&mut self, least: u32, most: u32, down: Duration) {
        let (node, crash) = (self.founder(), self.rng.pick(&[Crash::Kill, Crash::Kill, Crash::Power]));
        self.then_fault(
            least,
            most,
            Fault::AtPrimary(Box::new(Fault::Crash { node, crash, fuse: None, down })),
        );
    }

    /// Cuts a machine off, and mostly breaks its connections too.
    fn isolate(&mut self, most: u32, node: usize, lasts: Duration) {
        self.then_fault(
            0,
            most,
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

    fn episode(&mut self, kind: Kind) {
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
                    (0..self.first_spare + SPARES).filter(|other| *other == host || self.rng.chance(share));
                let list = list.collect();
                self.then(0, 0, Step::Relist { host, list });
                self.then(2, 15, Step::CorrectList(host));
            }
            Kind::OldDirectory => self.old_directory(),
            Kind::Drill => self.drill(),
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
                let (size, has_same_ids) = (1 + self.rng.index(3), self.rng.chance(600));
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
        let (host, spare, lasts) =
            (self.founder(), self.first_spare + self.rng.index(SPARES), self.units(0, 5));
        match self.rng.below(7) {
            0 | 1 => {
                self.then(0, 10, Step::Stop(host));
                self.then(0, 6, Step::Start(host));
            }
            2 => self.kill_primary(0, 10, lasts),
            3 => self.isolate(10, host, lasts),
            4 => self.then_fault(0, 10, Fault::SaveState),
            _ => {
                let (add, remove) =
                    (self.rng.chance(600).then_some(spare), self.rng.chance(400).then_some(host));
                self.change(add, remove);
            }
        }
    }

    fn newcomers(&mut self) {
        let new: Vec<usize> =
            (self.first_spare..=self.first_spare + self.rng.pick(&[0, 1, 1, 1, 2])).collect();
        let certain = self.founder();
        let old: Vec<usize> =
            (0..self.founders).filter(|host| *host == certain || self.rng.chance(300)).collect();
        for &host in &new {
            self.then(0, 1, Step::Newcomer { host, list: [&old[..], &new].concat() });
        }
        if self.rng.chance(500) {
            old.iter().for_each(|host| self.then(0, 5, Step::Stop(*host)));
            for &host in if self.rng.chance(500) { &new[..] } else { &[] } {
                self.then(0, 1, Step::Stop(host));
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
        self.then_fault(0, 1, Fault::SaveState);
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
            for spare in self.first_spare..=self.first_spare + self.rng.pick(&[0, 1, 1]) {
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
        self.return_on(host, number, 500);
    }

    /// Puts a snapshot back. With `risk` per 1000, requests have just been acknowledged that only the primary has besides that member.
    fn return_on(&mut self, host: usize, number: usize, risk: u64) {
        if self.rng.chance(risk) {
            // While a member is isolated, new requests depend on the acknowledgements of the directory that is about to be put back.
            let (host, lasts) = (self.founder(), self.units(1, 4));
            self.isolate(0, host, lasts);
            self.at += lasts;
            let down = self.units(2, 10);
            self.kill_primary(0, 0, down);
        }
        self.then(0, 0, Step::PutBack { number });
        self.then(0, 2, Step::Start(host));
    }

    fn long_tail(&mut self) {
        let (host, number) = (self.founder(), self.snapshots);
        self.snapshots += 1;
        self.then_fault(0, 0, Fault::HandOver { node: host, at_primary: true });
        self.at += self.unit * 3;
        let (lasts, count) = (self.units(3, 6), self.rng.pick(&[10, 100, 300]));
        self.isolate(0, host, lasts);
        self.then(0, 0, Step::Burst { host, count });
        self.then(1, 2, Step::Snapshot { host, number, pause: None });
        let pause = lasts + self.rng.millis(0, 20_000);
        self.at += pause;
        self.return_on(host, number, 800);
    }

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
        let away: Vec<usize> =
            (0..self.founders).filter(|host| ![late, wiped].contains(host) && self.rng.chance(900)).collect();
        away.iter().for_each(|host| self.then(0, 0, Step::Stop(*host)));
        self.then(0, 0, Step::Wipe { host: wiped, is_listed: true });
        [late, wiped].into_iter().for_each(|host| self.then(0, 1, Step::Start(host)));
        away.iter().for_each(|host| self.then(2, 10, Step::Start(*host)));
    }

    fn drill(&mut self) {
        let victims: Vec<usize> =
            (self.first_spare..self.first_spare + self.rng.pick(&[1, 2, 2, 3])).collect();
        let (size, has_same_ids) = (victims.len(), self.rng.chance(700));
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

    fn restore(&mut self) {
        let (first, hosts, apart) = (self.snapshots, self.first_spare + SPARES, self.rng.pick(&[0, 2, 6, 6]));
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
            self.faults.push((boots, Fault::Step(Step::Start(host))));
            self.at = self.at.max(boots);
        }
        if self.rng.chance(500) {
            let down = self.units(2, 10);
            self.kill_primary(1, 10, down);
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
        self.then(0, 1, Step::Stop(stale));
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
