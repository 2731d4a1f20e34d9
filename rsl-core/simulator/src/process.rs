//! One run of a simulated replica: what a process holds, and its clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::execution::Execution;
use super::identity::Keeper;
use super::log::SimLog;
use super::rng::Rng;
use super::transfer::Transfer;
use legacy_model::Core;
use rsl_core_node::files::Files;
use rsl_core_protocol::engine::{AppendSeq, FetchId, Input, Outbox, ReadToken};
use rsl_core_protocol::format::{Progress, Record};
use rsl_core_protocol::types::{Decree, Instant, MemberId, Position};

/// The data directory on every disk.
pub(super) const DIRECTORY: &str = "data";
/// The directory of its journal.
pub(super) const JOURNAL: &str = "journal";

/// A replica's clock: it starts anywhere and runs a little fast or slow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    started: Instant,
    offset: Duration,
    /// Its seconds per thousand seconds.
    rate: u64,
}

impl Clock {
    pub(super) fn new(rng: &mut Rng, now: Instant) -> Clock {
        let offset = rng.between(Duration::from_secs(100), Duration::from_secs(5_000_000));
        let rate = if rng.chance(500) { 1000 } else { 900 + rng.below(200) };
        Clock { started: now, offset, rate }
    }

    /// What it shows.
    pub(super) fn shows(&self, now: Instant) -> Instant {
        let ran = u64::try_from(now.since(self.started).as_micros()).unwrap_or(u64::MAX);
        Instant(ran.saturating_mul(self.rate) / 1000) + self.offset
    }

    /// When it will show `local`.
    pub(super) fn when(&self, local: Instant) -> Instant {
        let ran = (local - self.offset).0;
        self.started + Duration::from_micros(ran.saturating_mul(1000).div_ceil(self.rate))
    }
}

/// A running replica.
pub(super) struct Process {
    pub(super) member: MemberId,
    pub(super) core: Core,
    pub(super) outbox: Outbox,
    /// `None`: an old replica.
    pub(super) identity: Option<Keeper>,
    pub(super) files: Arc<Files>,
    pub(super) log: SimLog,
    pub(super) execution: Execution,
    pub(super) clock: Clock,
    pub(super) inbox: Vec<Input>,
    /// The last append of the log write under way, and what is appended meanwhile, for the next one.
    pub(super) flushing: Option<AppendSeq>,
    pub(super) next_write: Vec<(AppendSeq, Record, Option<Decree>)>,
    /// The lowest decree of a vote in the write under way.
    pub(super) flushing_from: Option<Decree>,
    /// The tokens of the requests that it has forwarded.
    pub(super) forwarded: BTreeSet<u64>,
    /// Numbers to be noted as defunct, each with the append it waits for.
    pub(super) defunct: Vec<(u32, Option<AppendSeq>)>,
    /// The loop is in a write, and runs no turn before.
    pub(super) blocked_until: Instant,
    pub(super) wake_at: Option<Instant>,
    /// Turns since time has moved.
    pub(super) spins: u32,
    /// Effect boundaries until it dies.
    pub(super) fuse: Option<u32>,
    pub(super) peers: Vec<MemberId>,
    /// The first decree of its configuration.
    pub(super) begins: Decree,
    pub(super) last_send: BTreeMap<MemberId, Instant>,
    pub(super) transfers: BTreeMap<FetchId, Transfer>,
    /// The node that it has last asked for votes.
    pub(super) last_source: usize,
    pub(super) saving_refused: bool,
    /// The last request it takes [PROTO-99].
    pub(super) last_request: Option<u64>,
    /// It has to learn a part of its history anew [HARD-374].
    pub(super) relearns: bool,
    /// Damage has taken promises or votes.
    pub(super) is_repaired: bool,
    /// Turns go on during every log write, not only during a long one.
    pub(super) writes_aside: bool,
    /// What the directory says of a return without history.
    pub(super) return_mark: Option<Position>,
    /// The consistent reads that wait, each with the last decree that somebody had executed when it began.
    pub(super) reads: BTreeMap<ReadToken, Decree>,
    /// Nothing of the process runs before.
    pub(super) frozen_until: Instant,
    /// Until when, by its own clock, its application reads without a turn.
    pub(super) lease: Option<Instant>,
    /// The directory has been told that nothing is missing.
    pub(super) has_relearned: bool,
    /// The engine knows that the operator has vouched.
    pub(super) is_vouched: bool,
    /// The progress that goes with the write under way, and with the next one.
    pub(super) progress: PendingProgress,
    pub(super) next_progress: PendingProgress,
}

impl Process {
    /// The lowest decree of a vote that is not durable yet.
    pub(super) fn first_unlogged(&self) -> Option<Decree> {
        let votes = self.next_write.iter().filter(|(_, record, _)| matches!(record, Record::Vote(_)));
        votes.map(|(_, record, _)| record.position().decree).chain(self.flushing_from).min()
    }

    pub(super) fn is_logged(&self, decree: Decree) -> bool {
        self.first_unlogged().is_none_or(|first| decree < first)
    }
}

/// What the engine wants noted after a write, and the simulator's own account of the last turn in it.
pub(super) type PendingProgress = (Option<Progress>, Option<(Instant, Decree)>);
