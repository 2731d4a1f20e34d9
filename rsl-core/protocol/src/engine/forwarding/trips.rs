//! Follows this member's forwarded batches until it has applied them, and measures their *trips*: the time
//! from sending a batch to applying it here. A batch counts even after its callers have given up, because the
//! set still has to do its work [V7-68].

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::engine::context::Context;
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// Up to this many bytes, the time of a commit hardly depends on its size.
const SMALL_BYTES: usize = 32 << 10;
/// A batch that waits in no queue is in the vote after the one in flight, at the latest.
const VOTES_WITHOUT_QUEUE: u32 = 2;
/// A commit that is this many times slower than the one before, also for its size, shows slow disks.
const SLOWDOWN: u128 = 4;

/// The state of things when a batch was sent.
#[derive(Clone, Copy, Debug)]
struct Start {
    at: Instant,
    /// The value of `Trips::progress_at`.
    progress_at: Instant,
    /// This member's writes that were under way, including the batch.
    under_way: u64,
    /// The values of `Trips::applied_requests` and `Trips::paused_for`.
    applied_requests: u64,
    paused_for: Duration,
}

/// A batch that is not committed yet.
#[derive(Debug)]
struct Sent {
    number: u64,
    writes: u64,
    bytes: usize,
    start: Start,
    /// The value of `Trips::committed_bytes`, unless the member was limiting its writes.
    committed_bytes: Option<u64>,
    /// The batch is committed with this decree at the latest.
    decree: Option<Decree>,
}

/// Committed decrees that are not applied yet.
#[derive(Debug)]
struct Committed {
    through: Decree,
    /// The requests of all members.
    requests: u64,
    own: Option<OwnWrites>,
}

#[derive(Clone, Copy, Debug)]
struct OwnWrites {
    writes: u64,
    oldest: Start,
    /// The newest batch has waited least for its vote, so its trip shows best what the set can do.
    newest: Start,
}

/// A small batch that was sent while no queue was waiting for its commit.
#[derive(Debug)]
struct Probe {
    sent_at: Instant,
    /// The limit has left one write under way, and each vote since has had at most one request for each
    /// member. That counts as small whatever its size, because no limit can make a commit smaller.
    is_minimal: bool,
    /// The votes with requests that were committed since, and their size.
    votes: u32,
    bytes: usize,
}

/// How long a batch has waited for its commit, and the size of the votes that were committed meanwhile.
#[derive(Clone, Copy, Debug)]
struct Commit {
    took: Duration,
    bytes: u64,
}

impl Commit {
    /// More load makes commits slower only by making them larger.
    fn is_slowdown_after(self, earlier: Commit) -> bool {
        let earlier_bytes = u128::from(earlier.bytes);
        let bytes = u128::from(self.bytes).max(earlier_bytes);
        self.took.as_micros() * earlier_bytes > SLOWDOWN * earlier.took.as_micros() * bytes
    }
}

/// A completed trip.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trip {
    /// This includes the time that the decree in progress had taken before the batch was sent, because all of
    /// that decree's writes count.
    pub(super) took: Duration,
    /// When the oldest write of the same decree was sent, and when all were applied.
    pub(super) oldest_at: Instant,
    pub(super) ended_at: Instant,
    /// This member's writes that were applied meanwhile.
    pub(super) own_writes: u64,
    /// The requests of all members that were applied meanwhile.
    pub(super) requests: u64,
}

#[derive(Debug, Default)]
pub(super) struct Trips {
    sent: VecDeque<Sent>,
    sent_bytes: usize,
    /// Begins with the first decree that was committed while a write was under way.
    committed: VecDeque<Committed>,
    under_way: u64,
    applied_requests: u64,
    /// When a decree was last applied, or a write was sent while none was under way.
    progress_at: Instant,
    /// The total length of the pauses that have ended, and the beginning of the present one.
    paused_for: Duration,
    paused_since: Option<Instant>,
    probe: Option<Probe>,
    /// The size of the votes that were committed while a write was under way.
    committed_bytes: u64,
    last_commit: Option<Commit>,
    base: Duration,
    last: Option<Trip>,
}

impl Trips {
    /// The number of writes that are sent and not applied here.
    pub(super) const fn under_way(&self) -> u64 {
        self.under_way
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sent.is_empty() && self.committed.is_empty()
    }

    /// The last trip that shows what the set can do.
    pub(super) const fn last(&self) -> Option<Trip> {
        self.last
    }

    /// How long a commit takes without a queue. Only a small batch that waits behind no other raises it, or a
    /// sudden slowdown, so an overload does not. Any quicker commit lowers it.
    pub(super) const fn base(&self) -> Duration {
        self.base
    }

    /// Lowers the base to `bound`, until the next probe.
    pub(super) fn doubt_base(&mut self, bound: Duration) {
        self.base = self.base.min(bound);
    }

    /// Whether a write has been under way for longer than `threshold`. Pauses do not count, except at a
    /// member that has completed no trip and has outlasted `timeout`. It may have joined an overloaded set.
    pub(super) fn is_late(&self, now: Instant, threshold: Duration, timeout: Duration) -> bool {
        let committed = self.committed.iter().find_map(|committed| committed.own);
        let Some(oldest) = committed.map(|own| own.oldest).or_else(|| Some(self.sent.front()?.start)) else {
            return false;
        };
        let age = now.since(oldest.at);
        let paused_for = self.paused_by(now) - oldest.paused_for;
        age > threshold + paused_for || (self.last.is_none() && age > threshold.max(timeout))
    }

    /// Records a batch. While the member `is_limiting` its writes, even a few before it are a queue.
    pub(super) fn on_sent(&mut self, cx: &Context, number: u64, requests: &[Bytes], is_limiting: bool) {
        let writes = requests.len() as u64;
        let bytes = requests.iter().map(Bytes::len).sum();
        self.sent_bytes += bytes;
        // Outside a limit, one large write on a narrow link would raise the base for all the small ones.
        let is_minimal = is_limiting && self.under_way == 0 && writes == 1;
        let is_small = self.sent_bytes <= SMALL_BYTES || is_minimal;
        if is_small && (self.sent.is_empty() || !is_limiting) {
            self.probe.get_or_insert(Probe { sent_at: cx.now, is_minimal, votes: 0, bytes: 0 });
        }
        if self.under_way == 0 {
            self.progress_at = cx.now;
        }
        self.under_way += writes;
        let start = Start {
            at: cx.now,
            progress_at: self.progress_at,
            under_way: self.under_way,
            applied_requests: self.applied_requests,
            paused_for: self.paused_by(cx.now),
        };
        let committed_bytes = if is_limiting { None } else { Some(self.committed_bytes) };
        self.sent.push_back(Sent { number, writes, bytes, start, committed_bytes, decree: None });
    }

    /// Records the decree of a batch. The primary proposes batches in order, so this also settles the earlier
    /// ones whose placement was lost.
    pub(super) fn on_placed(&mut self, number: u64, decree: Decree) {
        let end = self.sent.partition_point(|batch| batch.number <= number);
        for batch in self.sent.range_mut(..end).rev().take_while(|batch| batch.decree.is_none()) {
            batch.decree = Some(decree);
        }
    }

    /// Forgets a batch that the primary has refused.
    pub(super) fn on_refused(&mut self, number: u64) {
        if let Ok(index) = self.sent.binary_search_by_key(&number, |batch| batch.number)
            && let Some(batch) = self.sent.remove(index)
        {
            self.under_way -= batch.writes;
            self.sent_bytes -= batch.bytes;
            self.probe = None;
        }
    }

    /// Forgets the batches that their term has not committed.
    pub(super) fn on_term_closed(&mut self) {
        self.under_way -= self.sent.drain(..).map(|batch| batch.writes).sum::<u64>();
        self.sent_bytes = 0;
        self.probe = None;
    }

    /// Records a committed vote, whoever has submitted its requests.
    pub(super) fn on_committed(&mut self, cx: &Context, vote: &Vote) {
        if self.under_way == 0 || vote.request_count() == 0 {
            return;
        }
        self.committed_bytes += vote.encoded().len() as u64;
        // When the disks become slow under load, only the first slow vote is small, and it may be another
        // member's. So the probe need not be in the vote.
        if let Some(probe) = &mut self.probe {
            probe.votes += 1;
            probe.bytes += vote.encoded().len();
            probe.is_minimal &= vote.request_count() as usize <= cx.peers.len() + 1;
            let is_small = probe.bytes <= SMALL_BYTES || probe.is_minimal;
            if probe.votes <= VOTES_WITHOUT_QUEUE && is_small {
                self.base = self.base.max(cx.now.since(probe.sent_at));
            } else {
                self.probe = None;
            }
        }
        let own = self.take_committed(cx);
        self.add_committed(cx, vote.request_count().into(), own);
    }

    /// Removes the batches whose decrees are committed from `sent`.
    fn take_committed(&mut self, cx: &Context) -> Option<OwnWrites> {
        let is_committed = |batch: &mut Sent| batch.decree.is_some_and(|decree| decree <= cx.passed);
        let mut own = None;
        let mut newest = None;
        while let Some(Sent { writes, bytes, start, committed_bytes, .. }) =
            self.sent.pop_front_if(is_committed)
        {
            self.sent_bytes -= bytes;
            own = OwnWrites::join(own, Some(OwnWrites { writes, oldest: start, newest: start }));
            self.base = self.base.min(cx.now.since(start.at));
            self.probe = None;
            let took = cx.now.since(start.at);
            newest = committed_bytes.map(|before| Commit { took, bytes: self.committed_bytes - before });
        }
        if own.is_some() {
            self.note_commit(newest);
        }
        own
    }

    /// A busy set has no small commit, so only the change shows that its disks have become slow.
    fn note_commit(&mut self, commit: Option<Commit>) {
        if let (Some(earlier), Some(commit)) = (self.last_commit, commit)
            && commit.is_slowdown_after(earlier)
        {
            self.base = self.base.max(commit.took);
        }
        self.last_commit = commit;
    }

    fn add_committed(&mut self, cx: &Context, requests: u64, own: Option<OwnWrites>) {
        // The decrees of an application that hangs share the last entry.
        let is_full = self.committed.len() >= cx.settings.limits.lag_samples;
        match self.committed.back_mut() {
            Some(last) if is_full => {
                last.through = cx.passed;
                last.requests += requests;
                last.own = OwnWrites::join(last.own, own);
            }
            Some(_) | None => self.committed.push_back(Committed { through: cx.passed, requests, own }),
        }
    }

    /// Ends the trips of the batches that are applied. `is_paused` means that writes make no progress at
    /// present, for another reason than the load.
    pub(super) fn update(&mut self, cx: &Context, is_paused: bool) {
        self.paused_for = self.paused_by(cx.now);
        self.paused_since = is_paused.then_some(cx.now);
        // A placement can arrive after its vote, and a copied checkpoint can replace the vote.
        if let Some(own) = self.take_committed(cx) {
            self.add_committed(cx, 0, Some(own));
        }
        while let Some(applied) = self.committed.pop_front_if(|committed| committed.through <= cx.executed) {
            self.applied_requests += applied.requests;
            self.progress_at = cx.now;
            if let Some(own) = applied.own {
                self.under_way -= own.writes;
                self.measure(cx.now, own);
            }
        }
        assert!(self.under_way > 0 || self.sent.is_empty(), "every sent batch counts as under way");
    }

    fn measure(&mut self, now: Instant, own: OwnWrites) {
        let start = own.newest;
        let took = now.since(start.progress_at);
        // A short pause does not spoil a trip, or frequent digests would leave none to go by.
        let was_paused = self.paused_for - start.paused_for > took / 4;
        if !was_paused {
            let requests = self.applied_requests - start.applied_requests;
            self.last = Some(Trip {
                took,
                oldest_at: own.oldest.at,
                ended_at: now,
                own_writes: start.under_way,
                requests,
            });
        }
    }

    fn paused_by(&self, now: Instant) -> Duration {
        self.paused_for + self.paused_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl OwnWrites {
    fn join(earlier: Option<OwnWrites>, later: Option<OwnWrites>) -> Option<OwnWrites> {
        let (Some(earlier), Some(later)) = (earlier, later) else { return earlier.or(later) };
        Some(OwnWrites { writes: earlier.writes + later.writes, newest: later.newest, ..earlier })
    }
}
