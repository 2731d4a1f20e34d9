//! The faults of a plan, and how they are drawn.

use std::time::Duration;

use crate::disk::{Crash, Harm, Loss};
use crate::misreport::Misreport;
use crate::rng::Rng;
use crate::tools::Tool;

/// What happens to messages that a partition stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// They are lost.
    Lose,
    /// They arrive when it is over, as with a TCP connection that survives.
    Hold,
    /// Small packets pass. A large one never arrives, and holds up all after it on its connection.
    Large,
    /// Packets pass, and the learn port is silent.
    Transfers,
}

/// Something that goes wrong, or that an operator does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A replica dies after `fuse` more effect boundaries (`None` = now, whatever is under way).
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
    /// The connections between a replica and some others stay open, and deliver nothing ever again. New ones work.
    Mute { node: usize, others: Vec<usize> },
    /// Syncs take long.
    SlowDisk { node: usize, lasts: Duration },
    /// The next sync fails.
    BrokenSync { node: usize, down: Duration },
    /// Writes fail for a while.
    FullDisk { node: usize, lasts: Duration },
    /// Decrees take long to execute.
    SlowExecution { node: usize, lasts: Duration },
    /// The application stands still in one call.
    HangExecution { node: usize, lasts: Duration },
    /// The application declines to save.
    RefuseSaves { node: usize, lasts: Duration },
    /// The application declines to lead.
    Unelectable { node: usize, lasts: Duration },
    /// The accept gate is closed.
    CloseGate { node: usize, lasts: Duration },
    /// The operator asks the primary to give up.
    Relinquish,
    /// The operator wants this replica as primary.
    Promote { node: usize },
    /// The operator names the next primary, to the present one or to that node.
    HandOver { node: usize, at_primary: bool },
    /// A request that takes longer on a link than any timer waits.
    LongRequest,
    /// The operator changes the member set.
    Reconfigure,
    /// The application asks for a checkpoint with a request.
    SaveState,
    /// `rsl checkpoint` at one member.
    Checkpoint { node: usize },
    /// The store of an application fails after so many writes.
    StoreFails { node: usize, writes: u64 },
    /// The store is deleted, and the directory stays.
    LoseStore { node: usize, down: Duration },
    /// Checkpoints get longer or shorter.
    Pad { length: u64 },
    /// The primary replicates its last decree, and is ended later [PROTO-99].
    Drain { lasts: Duration },
    /// The replica dies, and what it had stored is damaged.
    Harm { node: usize, harm: Harm, down: Duration },
    /// Power fails, and of what was not synced later pages are there and earlier ones are not.
    Holes { node: usize, down: Duration },
    /// The replica dies, and comes back without some of its files.
    Lose { node: usize, loss: Loss, down: Duration },
    /// The directory of a node is put back after this time, as it is now. `is_late`: the volume is not mounted meanwhile.
    OldDirectory { node: usize, is_late: bool, lasts: Duration },
    /// The operator restores a backup at one member while the others run, and empties its directory after this time.
    RestoreOne { node: usize, lasts: Duration },
    /// The logs are deleted while the replica runs, and perhaps the checkpoints too.
    DeleteFiles { node: usize, checkpoints: bool },
    /// The directory is renamed or its volume is detached while the replica runs.
    MoveDirectory { node: usize, is_unmounted: bool },
    /// The process stands still, and then handles all that has piled up in one turn.
    Freeze { node: usize, lasts: Duration },
    /// Messages between these nodes and the others are stopped.
    Split { side: Vec<usize>, stop: Stop, lasts: Duration },
    /// The operator makes these nodes the members, whichever they were.
    Replace { members: Vec<usize> },
    /// The operator makes a new set of `size` members from copies of these directories.
    NewSet { left: Vec<usize>, size: usize, tool: Tool },
    /// The operator vouches for the directory, if it is new.
    Vouch { node: usize },
    /// The wall clock of the node with the bad one is a year ahead or behind.
    WrongClock { ahead: bool, lasts: Duration },
    /// The fault hits the primary, if there is one.
    AtPrimary(Box<Fault>),
    /// The operator ends the replica in good order, and starts it again.
    Unload { node: usize },
    /// The application has another replica's checkpoint copied [XFER-26].
    CopyState { node: usize, source: usize },
    /// From now on, and after everything else is healed, the replica says something wrong [HARD-391].
    Misreport { node: usize, says: Misreport },
}

impl Fault {
    /// Whether it ends soon by itself, and loses nothing that was durable.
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

    pub(crate) fn changes_members(&self) -> bool {
        match self {
            Fault::AtPrimary(fault) => fault.changes_members(),
            fault => matches!(fault, Fault::Reconfigure | Fault::Replace { .. }),
        }
    }

    /// Directs the fault at a node, if it has one.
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

/// Draws the kinds of faults this seed knows, then faults of these kinds at random times.
pub(super) fn faults(
    rng: &mut Rng,
    members: usize,
    safety: Duration,
    reconfigures: bool,
) -> Vec<(Duration, Fault)> {
    if rng.chance(30) {
        return Vec::new();
    }
    let mut kinds: Vec<u64> = (0..COMMON_KINDS).filter(|_| rng.chance(550)).collect();
    if reconfigures {
        kinds.extend([COMMON_KINDS; 2]);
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

/// Something that the disk of the frail node does.
pub(super) fn harmful(rng: &mut Rng, node: usize, safety: Duration) -> (Duration, Fault) {
    let (at, down) = (rng.between(Duration::ZERO, safety), rng.millis(10, 3_000));
    let fault = match rng.below(4) {
        0 => Fault::Holes { node, down },
        _ => Fault::Harm { node, harm: rng.pick(&[Harm::Flip, Harm::Zero, Harm::Misdirected]), down },
    };
    (at, fault)
}

/// Which of the first members says what from when on, if those left are a majority of ours. Old replicas believe every
/// member, so that another one of them would not be sound for long.
pub(super) fn lie(
    rng: &mut Rng,
    models: &[bool],
    frail: Option<usize>,
    safety: Duration,
) -> Option<(usize, Duration, Misreport)> {
    let old: Vec<usize> = (0..models.len()).filter(|node| models[*node]).collect();
    let node = frail.or(old.first().copied()).unwrap_or_else(|| rng.index(models.len()));
    let sound = models.len() >= 3 && node < models.len() && old.iter().all(|old| *old == node);
    let (at, says) = (rng.between(Duration::ZERO, safety), Misreport::draw(rng));
    (rng.chance(200) && sound).then_some((node, at, says))
}

/// What operators and applications ask of replicas now and then.
pub(super) fn errands(rng: &mut Rng, members: usize, safety: Duration) -> Vec<(Duration, Fault)> {
    let count = if rng.chance(400) { 1 + rng.below(8) } else { 0 };
    let mut errand = || {
        let (at, node, source) =
            (rng.between(Duration::ZERO, safety), rng.index(members), rng.index(members));
        let unloads = rng.chance(500);
        (at, if unloads { Fault::Unload { node } } else { Fault::CopyState { node, source } })
    };
    (0..count).map(|_| errand()).collect()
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
        18 => Fault::Reconfigure,
        17 => Fault::Drain { lasts },
        _ => {
            if rng.chance(600) {
                Fault::SaveState
            } else {
                Fault::Pad { length: rng.pick(&[0, 100, 3_000, 40_000]) }
            }
        }
    }
}
