//! Draws an operator's mistakes (*slips*). A run has a few *episodes*, each a series of steps at random
//! times, such as: take a snapshot, stop the machine, put the snapshot back. `faults/belonging.rs` performs
//! the steps and checks the result.

mod episodes;

use std::time::Duration;

use self::episodes::EpisodeBuilder;
use super::{Defaults, Durations, Plan, Profile, Service, Weather};
use crate::rng::Rng;
use rsl_core_protocol::engine::{Limits, Parameters};
use rsl_core_protocol::types::ProtocolVersion;

/// The number of machines that stay switched off until the operator needs them.
const SPARES: usize = 3;

/// What a plan with slips has besides its steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slips {
    /// The machines from this one on are spares.
    pub(crate) first_spare: usize,
    /// A replica is told whenever it cannot connect to a peer, as on a network that refuses connections at
    /// once.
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
    /// A change of the members. Without `add` and `remove`, the set enters a new configuration with the same
    /// members.
    Change {
        add: Option<usize>,
        remove: Option<usize>,
        attempts: u32,
    },
    /// A second process with the id of a member starts at another address, on an empty directory or on a
    /// copy.
    Twin {
        of: usize,
        has_same_ip: bool,
        has_copy: bool,
    },
    EndTwin,
    /// A machine restarts at another address.
    ChangeAddress(usize),
    /// The operator asks to move a member to the address of its machine, or of its twin.
    StateAddress {
        host: usize,
        is_of_twin: bool,
    },
    /// The operator asks for these machines in place of all members.
    ReplaceAll(Vec<usize>),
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
    /// A machine loses its directory. With `is_listed`, it always restarts with the list of the founders.
    Wipe {
        host: usize,
        is_listed: bool,
    },
    DamageIdentity {
        host: usize,
        is_listed: bool,
    },
    /// A machine gets a copy of the directory of another member, as when the wrong volume is mounted.
    CopyDirectory {
        host: usize,
        of: usize,
    },
    /// A script deletes the logs and checkpoints of a stopped machine, and leaves the small files.
    Clean(usize),
    /// A second set begins in a network of its own. Its first members have the addresses of the `victims`.
    SecondSet {
        size: usize,
        has_same_ids: bool,
        victims: Vec<usize>,
    },
    /// The second set enters a new configuration with the same members, so that it invites those that it
    /// misses.
    ChangeSecondSet,
    /// The second set comes within reach, and the victims stop. Without `GiveBack`, that lasts until the end
    /// of the run.
    TakeOver,
    /// The processes at the victims' addresses end, and the victims return. The rest of the second set keeps
    /// connecting to those addresses.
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
                | Step::ReplaceAll(_)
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
    /// A member comes back at another address, perhaps while it is being added.
    Move,
    /// All members are replaced by machines that may not reach each other.
    Replacement,
}

const SLIPS: [Kind; 12] = [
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
    Kind::Move,
    Kind::Replacement,
];

impl Plan {
    /// A small set with the shipped defaults on a sound network, with slips and a few ordinary events.
    pub(super) fn belonging(seed: u64) -> Plan {
        let mut rng = Rng::new(seed, 40);
        let is_replicated = rng.chance(500);
        let defaults = if is_replicated || rng.chance(500) { Defaults::New } else { Defaults::Ported };
        let is_new = defaults == Defaults::New;
        // A ported service gets longer steps, because its elections take so long that nothing would happen
        // between short ones.
        let unit = Duration::from_secs(if is_new { 1 } else { 4 });
        let initial = rng.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 4, 5]);
        let mut plan = Plan {
            begins_as_legacy: vec![false; initial],
            initial,
            settings: Parameters {
                max_log_len: rng.pick(&[16, 64, 256, 1024]) * 1024,
                ..defaults.settings()
            },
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
            ..Plan::of_profile(seed, Profile::Ci)
        }
        .with_defaults();
        plan.other_defaults = None;
        plan.node.limits = Limits::DEFAULT;
        plan.node.pipelining = false;
        plan.node.found_with_pipelining = is_new;
        plan.node.waits_for_all_founders = rng.chance(400);

        let mut kinds = vec![Kind::Ordinary; rng.index(4)];
        let slip_count = rng.pick(&[0, 1, 1, 1, 1, 1, 2, 2]);
        for _ in 0..slip_count {
            kinds.push(rng.pick(&SLIPS));
        }
        plan.with_episodes(rng, unit, &kinds)
    }

    /// Adds slips to some plans that have other faults. The manual's procedure for an incident needs a set
    /// with one history.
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

    /// Adds the spares, and an episode of each of these kinds. The faults last until the last episode is
    /// over.
    fn with_episodes(mut self, mut rng: Rng, unit: Duration, kinds: &[Kind]) -> Plan {
        let first_spare = self.size();
        self.slips = Some(Slips { first_spare, reports_refusals: rng.chance(700) });
        self.begins_as_legacy = vec![false; first_spare + SPARES];
        // The checks of slips assume a set that is founded with a list of members, and runs version 6.
        self.bootstrap = false;
        self.upgrades = false;
        self.lowest = ProtocolVersion::V6;
        self.versions = vec![ProtocolVersion::V6; self.size()];
        if kinds.contains(&Kind::Drill) {
            self.non_voting = rng.pick(&[500, 1000]);
        }
        let founders = self.initial;
        let victim = rng.index(self.initial);
        let mut builder = EpisodeBuilder {
            rng,
            unit,
            founders,
            first_spare,
            victim,
            next_snapshot: 0,
            time: Duration::ZERO,
            faults: Vec::new(),
        };
        for kind in kinds {
            builder.episode(*kind);
        }
        let last = builder.faults.iter().map(|(at, _)| *at).max().unwrap_or(unit * 8);
        self.safety = self.safety.max(last + builder.units(1..12));
        self.faults.append(&mut builder.faults);
        self.faults.sort_by_key(|(at, _)| *at);
        self
    }
}
