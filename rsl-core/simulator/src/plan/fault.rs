//! The faults of a plan, and how they are drawn.

use std::time::Duration;

use super::Step;
use crate::faults::misreport::Misreport;
use crate::rng::Rng;
use crate::world::disk::{Crash, Harm, Loss};
use crate::world::tools::Tool;

/// What happens to messages that a partition stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// They are lost.
    Lose,
    /// They arrive when the partition ends, as on a TCP connection that survives.
    Hold,
    /// Small packets pass. A large one never arrives, and blocks all later packets on its connection.
    Large,
    /// Packets pass, and the learn port is silent.
    Transfers,
}

/// Something that goes wrong, or that an operator does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A replica dies after `fuse` more actions or steps, and `crash` and `down` are drawn anew. With `None`
    /// it dies at once.
    Crash { node: usize, crash: Crash, fuse: Option<u32>, down: Duration },
    /// All replicas lose power at once.
    Blackout { down: Duration },
    /// Messages of one direction are stopped.
    Block { from: usize, to: usize, stop: Stop, lasts: Duration },
    /// A replica is cut off in one or both directions.
    Isolate { node: usize, inbound: bool, outbound: bool, stop: Stop, lasts: Duration },
    /// Losses, duplicates and delays for everyone.
    Storm { lasts: Duration },
    /// The connections between two replicas break; what is in flight is lost, or arrives late.
    Reset { a: usize, b: usize, late: bool },
    /// The connections between a replica and some others stay open, but never deliver anything again. New
    /// connections work.
    Mute { node: usize, others: Vec<usize> },
    /// Syncs take long.
    SlowDisk { node: usize, lasts: Duration },
    /// The next sync fails.
    BrokenSync { node: usize, down: Duration },
    /// Writes fail for a while.
    FullDisk { node: usize, lasts: Duration },
    /// Decrees take long to execute.
    SlowExecution { node: usize, lasts: Duration },
    /// The application hangs in one call.
    HangExecution { node: usize, lasts: Duration },
    /// The application does not return from a save.
    HangSave { node: usize, lasts: Duration },
    /// A page of a log or a checkpoint goes bad while its member runs.
    Rot { node: usize, harm: Harm },
    /// A checkpoint or a log goes bad just before a member next sends such a file.
    RotInTransfer { is_checkpoint: bool },
    /// The application declines to save.
    RefuseSaves { node: usize, lasts: Duration },
    /// The application declines to lead.
    Unelectable { node: usize, lasts: Duration },
    /// The application declines the messages of other members.
    CloseGate { node: usize, lasts: Duration },
    /// The operator asks the primary to step down.
    Relinquish,
    /// The operator wants this replica as primary.
    Promote { node: usize },
    /// The operator names `node` as the next primary. The request goes to the present primary, or else to
    /// `node` itself.
    HandOver { node: usize, at_primary: bool },
    /// A request whose transmission may outlast the protocol's timeouts.
    LongRequest,
    /// The operator changes the member set.
    Reconfigure,
    /// The application asks for a checkpoint with a request.
    SaveState,
    /// `rsl checkpoint` at one member.
    Checkpoint { node: usize },
    /// The store of an application fails after this many writes.
    StoreFails { node: usize, writes: u64 },
    /// The store is deleted, and the directory stays.
    LoseStore { node: usize, down: Duration },
    /// Checkpoints get longer or shorter.
    Pad { length: u64 },
    /// The primary takes its last request, and the operator ends it after `lasts` [PROTO-99].
    Drain { lasts: Duration },
    /// The replica dies, and what it had stored is damaged.
    Harm { node: usize, harm: Harm, down: Duration },
    /// The power fails and leaves holes in unsynced data: later pages survive, and earlier ones do not.
    Holes { node: usize, down: Duration },
    /// The replica dies, and comes back without some of its files.
    Lose { node: usize, loss: Loss, down: Duration },
    /// The directory is copied at once, and the copy replaces it after `lasts`. With `is_late`, the node runs
    /// on an empty one meanwhile.
    OldDirectory { node: usize, is_late: bool, lasts: Duration },
    /// The operator restores a backup at one member while the others run, and empties its directory after
    /// this time.
    RestoreOne { node: usize, lasts: Duration },
    /// The logs are deleted while the replica runs, and perhaps the checkpoints too.
    DeleteFiles { node: usize, checkpoints: bool },
    /// The directory is renamed or its volume is detached while the replica runs.
    MoveDirectory { node: usize, is_unmounted: bool },
    /// The process is frozen, and then handles everything that has piled up in one turn.
    Freeze { node: usize, lasts: Duration },
    /// Messages between these nodes and the others are stopped.
    Split { side: Vec<usize>, stop: Stop, lasts: Duration },
    /// The operator replaces the list of members with these nodes.
    Replace { members: Vec<usize> },
    /// The operator makes a new set of `size` members from copies of these directories.
    NewSet { left: Vec<usize>, size: usize, tool: Tool },
    /// The operator vouches for the directory, if it is new.
    Vouch { node: usize },
    /// The wall clock of [`Service::bad_clock`](super::Service::bad_clock) is a year ahead or behind.
    WrongClock { ahead: bool, lasts: Duration },
    /// The fault hits the primary, if there is one.
    AtPrimary(Box<Fault>),
    /// The operator stops the replica in an orderly way, and starts it again.
    Unload { node: usize },
    /// The application asks its replica to copy the checkpoint of `source` [XFER-26].
    CopyState { node: usize, source: usize },
    /// The replica reports one wrong value for the rest of the run, even after the healing [HARD-391].
    Misreport { node: usize, says: Misreport },
    /// A step of an operator who makes slips.
    Step(Step),
}

impl Fault {
    /// Whether the fault ends soon by itself, loses no durable data, and keeps the members.
    pub(crate) fn is_mild(&self) -> bool {
        match self {
            Fault::AtPrimary(fault) => fault.is_mild(),
            Fault::Crash { down, .. } => *down < Duration::from_secs(600),
            Fault::Harm { .. }
            | Fault::Holes { .. }
            | Fault::Lose { .. }
            | Fault::LoseStore { .. }
            | Fault::OldDirectory { .. }
            | Fault::RestoreOne { .. }
            | Fault::DeleteFiles { .. }
            | Fault::NewSet { .. }
            | Fault::Misreport { .. } => false,
            fault => !fault.changes_members(),
        }
    }

    pub(crate) fn makes_new_set(&self) -> bool {
        match self {
            Fault::AtPrimary(fault) => fault.makes_new_set(),
            fault => matches!(fault, Fault::NewSet { .. }),
        }
    }

    pub(crate) fn changes_members(&self) -> bool {
        match self {
            Fault::AtPrimary(fault) => fault.changes_members(),
            fault => matches!(fault, Fault::Reconfigure | Fault::Replace { .. }),
        }
    }

    /// Directs the fault at `target`. The kinds that are not listed here keep their own node.
    pub(crate) fn aim_at(&mut self, target: usize) {
        if let Fault::Crash { node, .. }
        | Fault::Block { from: node, .. }
        | Fault::Isolate { node, .. }
        | Fault::Reset { a: node, .. }
        | Fault::SlowDisk { node, .. }
        | Fault::BrokenSync { node, .. }
        | Fault::FullDisk { node, .. }
        | Fault::Mute { node, .. }
        | Fault::SlowExecution { node, .. }
        | Fault::HangExecution { node, .. }
        | Fault::HangSave { node, .. }
        | Fault::Rot { node, .. }
        | Fault::RefuseSaves { node, .. }
        | Fault::Unelectable { node, .. }
        | Fault::CloseGate { node, .. }
        | Fault::Harm { node, .. }
        | Fault::Holes { node, .. }
        | Fault::Lose { node, .. }
        | Fault::OldDirectory { node, .. }
        | Fault::RestoreOne { node, .. }
        | Fault::DeleteFiles { node, .. }
        | Fault::MoveDirectory { node, .. }
        | Fault::StoreFails { node, .. }
        | Fault::LoseStore { node, .. }
        | Fault::Freeze { node, .. }
        | Fault::Unload { node } = self
        {
            *node = target;
        }
    }
}

/// The number of kinds that [`common`] knows, without the change of members.
pub(super) const COMMON_KINDS: u64 = 18;
/// The kind that changes the members. It follows the other kinds.
const RECONFIGURE_KIND: u64 = COMMON_KINDS;

/// Draws the kinds of faults for this seed, then faults of these kinds at random times.
pub(super) fn faults(
    rng: &mut Rng,
    members: usize,
    safety: Duration,
    reconfigures: bool,
) -> Vec<(Duration, Fault)> {
    // A few runs have none of these faults.
    if rng.chance(30) {
        return Vec::new();
    }
    let mut kinds: Vec<u64> = (0..COMMON_KINDS).filter(|_| rng.chance(550)).collect();
    if reconfigures {
        // A kind that is listed twice happens twice as often.
        kinds.extend([RECONFIGURE_KIND; 2]);
    }
    let pause = rng.millis(300, 4_000);
    let mut faults = Vec::new();
    let mut at = rng.between(Duration::ZERO, pause * 2);
    while at < safety && !kinds.is_empty() {
        let kind = rng.pick(&kinds);
        faults.push((at, common(rng, kind, members)));
        at += rng.between(Duration::ZERO, pause * 2);
    }
    faults
}

/// Draws a fault that damages the stored data of `node`, and its time.
pub(super) fn storage_damage(rng: &mut Rng, node: usize, safety: Duration) -> (Duration, Fault) {
    let at = rng.between(Duration::ZERO, safety);
    let down = rng.millis(10, 3_000);
    let fault = match rng.below(4) {
        0 => Fault::Holes { node, down },
        _ => Fault::Harm { node, harm: rng.pick(&[Harm::Flip, Harm::Zero, Harm::Misdirected]), down },
    };
    (at, fault)
}

/// May draw a liar among the first members: the node, the time from which it lies, and the wrong value. The
/// other members must be a majority, and not legacy: a legacy replica believes every member, so it would not
/// stay sound for long.
pub(super) fn draw_liar(
    rng: &mut Rng,
    begins_as_legacy: &[bool],
    frail: Option<usize>,
    safety: Duration,
) -> Option<(usize, Duration, Misreport)> {
    let legacy_nodes: Vec<usize> =
        (0..begins_as_legacy.len()).filter(|node| begins_as_legacy[*node]).collect();
    // A node that is faulty anyway is preferred, so that the set has only one such member.
    let node = frail.or(legacy_nodes.first().copied()).unwrap_or_else(|| rng.index(begins_as_legacy.len()));
    let time = rng.between(Duration::ZERO, safety);
    let says = Misreport::draw(rng);
    let is_drawn = rng.chance(200);

    let is_founder_of_large_set = begins_as_legacy.len() >= 3 && node < begins_as_legacy.len();
    let is_other_legacy = legacy_nodes.iter().any(|other| *other != node);
    let can_be_outvoted = is_founder_of_large_set && !is_other_legacy;
    (is_drawn && can_be_outvoted).then_some((node, time, says))
}

/// Draws occasional orderly stops and checkpoint copies, which operators and applications ask for.
pub(super) fn stops_and_copies(rng: &mut Rng, members: usize, safety: Duration) -> Vec<(Duration, Fault)> {
    let count = if rng.chance(400) { 1 + rng.below(8) } else { 0 };
    let mut faults = Vec::new();
    for _ in 0..count {
        let time = rng.between(Duration::ZERO, safety);
        let node = rng.index(members);
        let source = rng.index(members);
        let fault = if rng.chance(500) { Fault::Unload { node } } else { Fault::CopyState { node, source } };
        faults.push((time, fault));
    }
    faults
}

/// A fault of a kind that every profile has.
pub(super) fn common(rng: &mut Rng, kind: u64, members: usize) -> Fault {
    let node = rng.index(members);
    let other = (node + 1 + rng.index(members.saturating_sub(1))) % members;
    let lasts = rng.millis(200, 8_000);
    let down = if rng.chance(800) { rng.millis(10, 3_000) } else { rng.millis(3_000, 20_000) };
    let crash = if rng.chance(600) { Crash::Power } else { Crash::Kill };
    let stop = if rng.chance(500) { Stop::Lose } else { Stop::Hold };
    match kind {
        0 => {
            Fault::Crash { node, crash, fuse: Some(rng.pick(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11])), down }
        }
        1 => Fault::Crash { node, crash, fuse: u32::try_from(rng.below(60)).ok(), down },
        2 => Fault::Crash { node, crash, fuse: None, down },
        3 => Fault::Blackout { down },
        4 => Fault::Block { from: node, to: other, stop, lasts },
        5 => {
            let inbound = rng.chance(500);
            Fault::Isolate { node, inbound, outbound: !inbound || rng.chance(600), stop, lasts }
        }
        6 => Fault::Storm { lasts },
        7 => Fault::Reset { a: node, b: other, late: rng.chance(500) },
        8 => Fault::SlowDisk { node, lasts },
        9 => {
            if rng.chance(500) {
                Fault::BrokenSync { node, down }
            } else {
                Fault::FullDisk { node, lasts }
            }
        }
        10 => Fault::SlowExecution { node, lasts },
        11 => Fault::RefuseSaves { node, lasts },
        12 => Fault::Unelectable { node, lasts },
        13 => Fault::CloseGate { node, lasts },
        14 => Fault::Relinquish,
        15 => Fault::Promote { node },
        17 => Fault::Drain { lasts },
        RECONFIGURE_KIND => Fault::Reconfigure,
        // Kind 16.
        _ => {
            if rng.chance(600) {
                Fault::SaveState
            } else {
                Fault::Pad { length: rng.pick(&[0, 100, 3_000, 40_000]) }
            }
        }
    }
}
