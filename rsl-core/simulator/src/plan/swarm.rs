//! Swarm testing: each seed draws its own few kinds of faults and their sizes, from everything that the
//! simulator can do.
//!
//! A run with all kinds at once seldom gets far, because each kind undoes the work of another. No sequence of
//! faults is scripted.

use std::time::Duration;

use super::fault::{COMMON_KINDS, common};
use super::{Defaults, Durations, Fault, NodePlan, Plan, Service, Sites, Stop, settings, versions, weather};
use crate::rng::Rng;
use crate::world::disk::{Crash, Harm, Loss};
use crate::world::tools::Tool;
use rsl_core_protocol::engine::Window;
use rsl_core_protocol::types::ProtocolVersion;
use rsl_core_storage::Retention;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A kind that every profile has, by its number in [`common`].
    Common(u64),
    Freeze,
    Split,
    CutOff,
    Mute,
    /// A reset that loses what is in flight.
    Reset,
    Hang,
    Promote,
    /// A node is down until the faults end.
    Death,
    /// One member is added, removed or replaced. `Replace` draws a whole new list.
    Step,
    Replace,
    Save,
    Lose(Loss),
    Harm(Harm),
    Holes,
    Unload,
    CopyState,
    NewSet,
    Vouch,
}

/// Draws the kinds of faults for a seed. A kind that is listed twice happens twice as often.
fn kinds(rng: &mut Rng) -> Vec<Kind> {
    let share = rng.pick(&[50, 150, 400]);
    let mut kinds: Vec<Kind> = (0..COMMON_KINDS).map(Kind::Common).filter(|_| rng.chance(share)).collect();
    let families = [
        vec![Kind::Freeze, Kind::Split, Kind::CutOff],
        vec![Kind::Freeze, Kind::Split, Kind::CutOff, Kind::Promote, Kind::Death],
        vec![Kind::Mute, Kind::Reset, Kind::Hang, Kind::CutOff],
        vec![Kind::Step, Kind::Replace],
        [Loss::Disk].into_iter().chain(Loss::ALL).map(Kind::Lose).collect(),
        [Kind::Holes].into_iter().chain(Harm::ALL.map(Kind::Harm)).collect(),
        vec![Kind::Save, Kind::Unload, Kind::CopyState, Kind::Vouch, Kind::NewSet, Kind::NewSet],
    ];
    for family in families {
        if rng.chance(550) {
            kinds.extend((0..1 + rng.below(4)).map(|_| rng.pick(&family)));
        }
    }
    kinds
}

/// A fault of this kind that lasts up to `longest`.
fn fault(rng: &mut Rng, kind: Kind, nodes: usize, longest: Duration) -> Fault {
    let node = rng.index(nodes);
    let lasts = rng.between(longest / 10, longest);
    let down = if rng.chance(500) { lasts } else { rng.millis(10, 500) };
    let stop = rng.pick(&[Stop::Lose, Stop::Lose, Stop::Hold, Stop::Hold, Stop::Large]);
    match kind {
        Kind::Common(kind) => common(rng, kind, nodes),
        Kind::Freeze => Fault::Freeze { node, lasts },
        Kind::Split => Fault::Split { side: some_of(rng, nodes), stop, lasts },
        Kind::CutOff => Fault::Isolate { node, inbound: true, outbound: true, stop, lasts },
        Kind::Mute => Fault::Mute { node, others: some_of(rng, nodes) },
        Kind::Reset => Fault::Reset { a: node, b: rng.index(nodes), late: false },
        Kind::Hang => Fault::HangExecution { node, lasts },
        Kind::Promote => Fault::Promote { node },
        Kind::Death => {
            Fault::Crash { node, crash: Crash::Power, fuse: None, down: Duration::from_secs(3600) }
        }
        Kind::Step => Fault::Reconfigure,
        Kind::Replace => Fault::Replace { members: some_of(rng, nodes) },
        Kind::Save => Fault::SaveState,
        Kind::Lose(loss) => Fault::Lose { node, loss, down },
        Kind::Harm(harm) => Fault::Harm { node, harm, down },
        Kind::Holes => Fault::Holes { node, down },
        Kind::Unload => Fault::Unload { node },
        Kind::NewSet => {
            Fault::NewSet { left: some_of(rng, nodes), size: rng.pick(&[1, 3]), tool: rng.pick(&Tool::MIX) }
        }
        Kind::Vouch => Fault::Vouch { node },
        Kind::CopyState => Fault::CopyState { node, source: rng.index(nodes) },
    }
}

/// A random subset of the nodes, never empty.
fn some_of(rng: &mut Rng, nodes: usize) -> Vec<usize> {
    let certain = rng.index(nodes);
    let share = rng.pick(&[0, 400, 800]);
    (0..nodes).filter(|node| *node == certain || rng.chance(share)).collect()
}

/// Draws faults, alone or in bursts, at any node or at the primary.
fn faults(
    rng: &mut Rng,
    kinds: &[Kind],
    nodes: usize,
    delay: Duration,
    safety: Duration,
) -> Vec<(Duration, Fault)> {
    let max_pause = delay * rng.pick(&[1, 2, 6]);
    let longest = delay * rng.pick(&[1, 4, 12, 24]) / 4;
    let max_burst = rng.pick(&[1, 2, 4]);
    let aimed_per_mille = rng.pick(&[0, 300, 700]);
    let mut faults = Vec::new();
    let mut at = rng.between(Duration::ZERO, delay * 4);
    while at < safety && !kinds.is_empty() {
        for _ in 0..1 + rng.below(max_burst) {
            let kind = rng.pick(kinds);
            let fault = fault(rng, kind, nodes, longest);
            let is_aimed = rng.chance(aimed_per_mille);
            faults.push((at, if is_aimed { Fault::AtPrimary(Box::new(fault)) } else { fault }));
            at += rng.any_scale(delay);
        }
        at += rng.between(Duration::ZERO, max_pause);
    }
    faults
}

impl Plan {
    pub(super) fn swarm(seed: u64, is_recommended: bool) -> Plan {
        let rng = &mut Rng::new(seed, 11);
        let kinds = kinds(rng);
        let changes_members = kinds.iter().any(|kind| matches!(kind, Kind::Step | Kind::Replace));
        let initial = rng.pick(if changes_members { &[1, 1, 2, 3, 3, 4, 5] } else { &[2, 3, 3, 4, 5, 5, 5] });
        let nodes = if changes_members { (initial + rng.index(4)).max(3) } else { initial };
        let window = (rng.chance(300) || is_recommended)
            .then(|| Window { votes: rng.pick(&[1, 4, 1024]), ..Window::default() });
        let bootstrap = rng.chance(200);
        let lowest = if window.is_some() {
            ProtocolVersion::V6
        } else if changes_members || bootstrap {
            ProtocolVersion::V4
        } else {
            ProtocolVersion::V1
        };
        let defaults = Defaults::of(seed, is_recommended);
        let mut settings = settings(defaults, rng);
        settings.max_log_len = rng.pick(&[4, 16, 64, 1024, 1024]) * 1024;
        let delay = settings.election_delay;
        let safety = delay * rng.pick(&[5, 10, 20]);
        let mut weather = weather(rng);
        weather.lost = rng.pick(&[weather.lost, weather.lost, 100, 200]);
        weather.echoed = rng.pick(&[0, 0, 10, 100]);
        let is_harmed = kinds.iter().any(|kind| matches!(kind, Kind::Harm(_)));
        Plan {
            seed,
            versions: versions(rng, nodes, lowest),
            begins_as_legacy: vec![false; nodes],
            initial,
            bootstrap,
            needs_marks: false,
            lowest,
            upgrades: rng.chance(200),
            settings,
            defaults,
            other_defaults: None,
            retention: Retention { max_checkpoints: 1 + rng.index(3), max_logs: 1 + rng.index(4) },
            weather,
            // The load scales with the election delay, so that a run has about as many requests whatever its
            // timers are.
            load: delay * rng.pick(&[1, 3, 3, 10, 30]) / 100,
            reads: rng.pick(&[100, 1000]),
            writes: rng.pick(&[1000, 1000, 100, 20]),
            long_requests: rng.chance(200),
            sync: Duration::from_millis(rng.pick(&[0, 1, 10, 50])),
            durations: Durations::default(),
            writes_aside: rng.chance(500),
            zeroes_ahead: rng.pick(&[0, 0, 0, 4096, 8 * 4096]),
            journal: rng.chance(250).then(|| rng.pick(&[8, 64, 1024]) * 1024),
            journal_in_memory: rng.chance(500),
            safety,
            frail: (0..nodes).filter(|_| is_harmed && rng.chance(300)).collect(),
            steps_down_in_place: rng.chance(500),
            repairs: rng.chance(700),
            window,
            liar: None,
            loses_minority: rng.chance(500),
            exceeds_model: rng.chance(300),
            non_voting: 0,
            service: Service::default(),
            node: NodePlan::default(),
            sites: Sites::default(),
            checks_changes: false,
            preferred: None,
            copy_takes: Duration::ZERO,
            long_packet_takes: Duration::ZERO,
            faults: faults(rng, &kinds, nodes, delay, safety),
            slips: None,
            follow_ups: rng.pick(&[0, 0, 200, 500]),
            interruptions: rng.pick(&[0, 0, 100, 400]),
        }
        .with_operations()
        .with_service()
    }

    /// Adds slow links, non-voting members, checked changes, handovers, checkpoints on demand, and an
    /// operator's mistakes.
    fn with_operations(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 14);
        let nodes = self.begins_as_legacy.len();
        let delay = self.settings.election_delay;
        self.non_voting = rng.pick(&[0, 0, 300, 600]);
        self.checks_changes = rng.chance(300);
        self.preferred = rng.chance(100).then(|| rng.index(nodes));
        if rng.chance(100) {
            self.copy_takes = rng.between(delay, delay * 3);
        }
        if rng.chance(100) {
            self.long_packet_takes = rng.between(delay, delay * 3);
            self.long_requests = false;
            for _ in 0..1 + rng.below(3) {
                self.faults.push((rng.between(delay, self.safety), Fault::LongRequest));
            }
        }
        for _ in 0..rng.pick(&[0, 0, 0, 4]) {
            let fault = Fault::HandOver { node: rng.index(nodes), at_primary: rng.chance(500) };
            self.faults.push((rng.between(delay, self.safety), fault));
        }
        for _ in 0..rng.pick(&[0, 0, 0, 4]) {
            self.faults.push((rng.between(delay, self.safety), Fault::Checkpoint { node: rng.index(nodes) }));
        }
        for _ in 0..rng.pick(&[0, 0, 0, 1, 3]) {
            let node = rng.index(nodes);
            let lasts = rng.between(delay, delay * 8);
            let fault = match rng.below(5) {
                0 => Fault::RestoreOne { node, lasts },
                1 => Fault::DeleteFiles { node, checkpoints: rng.chance(500) },
                kind => Fault::OldDirectory { node, is_late: kind > 2, lasts },
            };
            self.faults.push((rng.between(delay, self.safety), fault));
        }
        for _ in 0..rng.pick(&[0, 0, 0, 2]) {
            let fault = Fault::MoveDirectory { node: rng.index(nodes), is_unmounted: rng.chance(500) };
            self.faults.push((rng.between(delay, self.safety), fault));
        }
        self.faults.sort_by_key(|(at, _)| *at);
        self
    }
}
