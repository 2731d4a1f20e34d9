//! Draws the features of the simulated service, such as fast fail-over, leases, forwarded requests and a
//! state on disk. Also draws the bugs that are planted in the service.

use std::time::Duration;

use rsl_core_node::replicated::Objects;

use super::{Fault, Plan, Profile};
use crate::rng::Rng;
use crate::world::disk::{Crash, Loss};
use crate::world::service::{Defect, DigestChange, Flaw};

/// The features of the service. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    /// Per 1000 starts, how many have this switch on. The same goes for `watches_execution`.
    pub(crate) fast_failover: u64,
    pub(crate) watches_execution: u64,
    pub(crate) lease: Option<Duration>,
    pub(crate) saves_in_turn: bool,
    pub(crate) spaces_checkpoints: bool,
    /// Checkpoints are written from a snapshot.
    pub(crate) saves_aside: bool,
    /// The application runs on the core of `Replicated`. An application with a state on disk does so even
    /// without this flag.
    pub(crate) is_replicated: bool,
    pub(crate) is_timed: bool,
    pub(crate) stores_state: bool,
    /// The application asks for checkpoints from within its execute callback, as a C++ service with a state
    /// on disk does.
    pub(crate) saves_like_ported: bool,
    /// Per 1000 loads of a state, how often the store fails during the load.
    pub(crate) dies_in_load: u64,
    /// The share of requests that go to any member, per thousand.
    pub(crate) forwards: u64,
    /// The service offers a digest of its state.
    pub(crate) has_digest: bool,
    /// The service is upgraded during the run.
    pub(crate) has_versions: bool,
    /// The operator rolls a release out with the setting `max_set_version`.
    pub(crate) holds_version: bool,
    /// The version rises only on the operator's order, as by default.
    pub(crate) awaits_order: bool,
    /// The memory that a member's container leaves for the keys.
    pub(crate) key_share: Option<u64>,
    /// A member stops if its answers differ from those of the others.
    pub(crate) stops_for_answers: bool,
    pub(crate) digest_change: Option<DigestChange>,
    /// Whether the objects of the service's factory may share data. That decides where a checkpoint is
    /// proved.
    pub(crate) objects: Objects,
    pub(crate) stream_memory: usize,
    /// The service has turned `prove_checkpoints` off, unless it has bad releases.
    pub(crate) saves_memory: bool,
    /// The node whose clock is wrong at times.
    pub(crate) bad_clock: Option<usize>,
    pub(crate) incident: Option<Incident>,
    /// A defect, and how many of 1000 starts have it.
    pub(crate) defect: Option<(Defect, u64)>,
}

impl Service {
    pub(crate) const fn spoils_stores(&self) -> bool {
        matches!(self.defect, Some((Defect::Snapshot | Defect::Load | Defect::Open, _)))
    }

    pub(crate) const fn has_proofs(&self) -> bool {
        !self.saves_memory || matches!(self.incident, Some(Incident::BadRelease(_)))
    }
}

/// A mistake of the service or its operator, which the manual has a procedure for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Incident {
    /// A command makes the application fail at every member, except at `immune`.
    Poison { immune: Option<usize> },
    /// A command makes the application fail only at this member, and the operator orders a skip there without
    /// asking the others.
    BadBuild { node: usize },
    /// A command has a different answer and effect at this member.
    Stray { node: usize },
    /// The operator has a sound member take the state of another one.
    NeedlessRepair,
    /// The log has a time that is years ahead.
    TimeAhead,
    /// A new build, mostly with a flaw, is rolled out and back, again and again.
    BadRelease(Flaw),
}

impl Plan {
    /// The features that our members may have beside legacy ones.
    pub(super) fn with_features_beside_legacy(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 15);
        let delay = self.settings.election_delay;
        if rng.chance(500) {
            self.service = Service {
                fast_failover: rng.pick(&[0, 500, 1000]),
                watches_execution: rng.pick(&[0, 1000]),
                lease: rng.chance(300).then(|| rng.between(delay / 2, delay)),
                saves_in_turn: rng.chance(500),
                forwards: rng.pick(&[0, 300]),
                ..Service::default()
            };
        }
        self
    }

    /// Draws the features for a set without legacy members, and the faults of a state on disk.
    pub(super) fn with_service(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 15);
        let delay = self.settings.election_delay;
        if rng.chance(500) {
            self.service = Service {
                fast_failover: rng.pick(&[0, 500, 1000, 1000]),
                watches_execution: rng.pick(&[0, 500, 1000, 1000]),
                lease: rng.chance(400).then(|| rng.between(delay / 2, delay * 3)),
                saves_in_turn: rng.chance(500),
                saves_aside: rng.chance(300),
                stores_state: rng.chance(400),
                forwards: rng.pick(&[0, 300, 1000]),
                is_replicated: rng.chance(600),
                is_timed: rng.chance(500),
                saves_like_ported: rng.chance(300),
                dies_in_load: rng.pick(&[0, 300, 700]),
                ..Service::default()
            };
        }
        let store_faults = if self.service.stores_state { rng.pick(&[0, 4, 12]) } else { 0 };
        for _ in 0..store_faults {
            let node = rng.index(self.begins_as_legacy.len());
            let fault = match rng.below(4) {
                0 => Fault::StoreFails { node, writes: rng.below(8) },
                1 => Fault::LoseStore { node, down: rng.any_scale(delay) },
                2 => Fault::Lose { node, loss: Loss::Disk, down: rng.any_scale(delay) },
                _ => Fault::Checkpoint { node },
            };
            self.faults.push((rng.between(delay, self.safety), fault));
        }
        self.faults.sort_by_key(|(at, _)| *at);
        self
    }

    /// May give a defect to a service that makes no other mistake. A defect is a bug that comes without a new
    /// version.
    pub(super) fn with_defect(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 105);
        let service = &mut self.service;
        let is_correct = matches!(service.incident, None | Some(Incident::BadRelease(Flaw::Nothing)));
        let may_get_defect = is_correct && service.has_digest && self.slips.is_none();
        if !may_get_defect || rng.chance(400) {
            return self;
        }
        let defect = if service.stores_state && rng.chance(750) {
            // Only builds with one kind of digest can check each other, and nothing checks a backup.
            service.digest_change = None;
            self.faults.retain(|(_, fault)| !fault.makes_new_set());
            rng.pick(&[Defect::Snapshot, Defect::Load, Defect::Open])
        } else {
            Defect::DigestFails { every: rng.pick(&[1, 1, 3]) }
        };
        // The defect takes the place of a release without a flaw.
        service.incident = None;
        let starts_per_mille = if defect == Defect::Open { 150 } else { rng.pick(&[300, 1000]) };
        service.defect = Some((defect, starts_per_mille));
        if service.spoils_stores() {
            self.add_copies(rng);
        }
        self
    }

    /// Prolongs the run by faults after which a store is copied or opened. Few copies end in a usual run.
    fn add_copies(&mut self, rng: &mut Rng) {
        let delay = self.settings.election_delay;
        let changes_members = self.faults.iter().any(|(_, fault)| fault.changes_members());
        for _ in 0..8 {
            let node = rng.index(self.size());
            let down = rng.any_scale(delay);
            let fault = match rng.below(if changes_members { 6 } else { 3 }) {
                0 => Fault::SaveState,
                1 => Fault::LoseStore { node, down },
                2 => Fault::Crash { node, crash: Crash::Kill, fuse: None, down },
                _ => Fault::Reconfigure,
            };
            self.faults.push((self.safety, fault));
            self.safety += rng.between(delay, delay * 4 + self.copy_takes);
        }
        self.faults.sort_by_key(|(at, _)| *at);
    }

    /// Adds the mistakes of a service on `Replicated`. Call it last, because an incident removes the faults
    /// that lose data.
    pub(super) fn with_mistakes(mut self, profile: Profile) -> Plan {
        let rng = &mut Rng::new(self.seed, 30);
        let release_rng = &mut Rng::new(self.seed, 74);
        let needs_release = profile == Profile::Releases;
        if needs_release {
            // A rollout takes several seconds for each member.
            self.service.is_replicated = true;
            self.safety *= rng.pick(&[1, 2, 4]);
        }
        if !self.service.is_replicated && !self.service.stores_state {
            return self;
        }
        self.service.has_digest = rng.chance(600);
        self.service.has_versions = rng.chance(500);
        self.service.stops_for_answers = rng.chance(300);
        let faulty_node = rng.index(self.initial);

        let may_have_incident = self.initial > 1 && !self.has_legacy() && !needs_release;
        if may_have_incident && rng.chance(300) {
            self.add_incident(faulty_node, rng);
        }

        if release_rng.chance(300) {
            self.service.digest_change =
                Some(release_rng.pick(&[DigestChange::OfService, DigestChange::OfHelper]));
        } else {
            self.service.digest_change = None;
        }
        self.service.objects = release_rng.pick(&[Objects::MayShare, Objects::Separate]);
        self.service.stream_memory = Rng::new(self.seed, 75).pick(&[0, 3_000, 1 << 20]);

        // A change of the members may leave a sole voter, whose wrong clock or build would be a majority.
        let changes_members = self.faults.iter().any(|(_, fault)| fault.changes_members());
        let can_outvote_one = self.initial > 1 && !changes_members;
        let may_have_release = self.service.incident.is_none() && !self.has_legacy();
        if may_have_release && (needs_release || release_rng.chance(500)) {
            let flaw = self.draw_flaw(can_outvote_one, release_rng);
            self.add_release(flaw);
        }
        if can_outvote_one && rng.chance(500) {
            self.add_wrong_clock(faulty_node, rng, release_rng);
        }
        self
    }

    /// Draws an incident that the operator has to repair. `node` is the member that differs from the others.
    fn add_incident(&mut self, node: usize, rng: &mut Rng) {
        let immune = rng.chance(300).then_some(node);
        let kinds = [
            Incident::Poison { immune },
            Incident::Poison { immune },
            Incident::BadBuild { node },
            Incident::Stray { node },
            Incident::NeedlessRepair,
        ];
        let is_timed = self.service.is_timed || self.service.stores_state;
        let incident = if is_timed && rng.chance(150) { Incident::TimeAhead } else { rng.pick(&kinds) };
        self.service.incident = Some(incident);
        if matches!(incident, Incident::Stray { .. }) {
            // Only digests reveal this difference permanently, and members at different versions do not
            // compare digests.
            self.service.has_digest = true;
            self.service.has_versions = false;
        }
        self.keep_only_mild_faults();
    }

    /// The healing waits for the operator, who needs a set that can serve.
    fn keep_only_mild_faults(&mut self) {
        self.faults.retain(|(_, fault)| fault.is_mild());
        self.frail.clear();
    }

    /// Draws what a new build gets wrong.
    fn draw_flaw(&self, can_outvote_one: bool, rng: &mut Rng) -> Flaw {
        let stores_state = self.service.stores_state;
        // A store has no checkpoints to prove, and replays little. `with_defect` spoils its copies.
        let in_memory = [Flaw::Nothing, Flaw::Saves, Flaw::SavesWhatNobodyLoads, Flaw::Loads, Flaw::Replays];
        let fallback = if stores_state { Flaw::Nothing } else { rng.pick(&in_memory) };
        if self.initial > 1 && rng.chance(if stores_state { 600 } else { 300 }) {
            return Flaw::AppliesAtSeveral;
        }
        let may_flaw_one_member = can_outvote_one && !stores_state;
        if may_flaw_one_member && rng.chance(300) {
            return Flaw::Applies;
        }
        // Half of the builds that cannot save report their error.
        if fallback == Flaw::SavesWhatNobodyLoads && Rng::new(self.seed, 76).chance(500) {
            return Flaw::FailsToSave;
        }
        fallback
    }

    /// Adds the rollout of a new build with this flaw.
    pub(super) fn add_release(&mut self, flaw: Flaw) {
        if flaw == Flaw::AppliesAtSeveral {
            self.keep_only_mild_faults();
        }
        let service = &mut self.service;
        service.incident = Some(Incident::BadRelease(flaw));
        service.holds_version = Rng::new(self.seed, 120).chance(400);
        service.awaits_order = Rng::new(self.seed, 121).chance(400);
        service.key_share = Rng::new(self.seed, 122).chance(300).then_some(600);
        if flaw != Flaw::Nothing {
            // Only a digest shows a spoiled state.
            service.has_digest |= !matches!(flaw, Flaw::SavesWhatNobodyLoads | Flaw::FailsToSave);
            service.digest_change = None;
        }
        service.has_versions = false;
        // No `Replicated` asks for a checkpoint during a replay.
        service.saves_like_ported = false;
    }

    /// Makes the clock of `node` wrong at times.
    fn add_wrong_clock(&mut self, node: usize, rng: &mut Rng, crash_rng: &mut Rng) {
        self.service.bad_clock = Some(node);
        for _ in 0..4 {
            let time = rng.between(Duration::ZERO, self.safety);
            let lasts = rng.any_scale(self.safety);
            self.faults.push((time, Fault::WrongClock { ahead: rng.chance(500), lasts }));
            // A crash makes the case harder: while all members run, the right clocks outvote the wrong one.
            if crash_rng.chance(500) {
                let crashed = crash_rng.index(self.initial);
                let down = crash_rng.between(Duration::ZERO, lasts).min(self.safety - time);
                self.faults
                    .push((time, Fault::Crash { node: crashed, crash: Crash::Kill, fuse: None, down }));
            }
        }
        self.faults.sort_by_key(|(time, _)| *time);
    }
}
