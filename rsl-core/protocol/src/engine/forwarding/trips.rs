//! Follows this member's forwarded batches until it has applied them, and measures their *trips*: the time
//! from sending a batch to applying it here. A batch counts even after its callers have given up, because the
//! set still has to do its work [V7-68].
//!
//! Of a trip, only the delay that this member has *caused* counts. In the wait for the commit, that goes by
//! its share of the committed bytes. In the wait for the application, it goes by the time that its own
//! commands took.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::steps::Steps;
use super::{REQUEST_OVERHEAD, SMALL_BYTES};
use crate::engine::context::Context;
use crate::engine::input::ApplyTime;
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// A batch that waits in no queue is in the vote after the one in flight, at the latest.
const VOTES_WITHOUT_QUEUE: u32 = 2;
/// A commit that is this many times slower than the one before, also for its size, shows slow disks.
const SLOWDOWN: u128 = 4;

/// A moment, and the time that the application had spent on commands until then.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    at: Instant,
    apply_time: ApplyTime,
}

impl Mark {
    const fn now(cx: &Context) -> Mark {
        Mark { at: cx.now, apply_time: cx.apply_time }
    }

    fn others_since(self, cx: &Context) -> Duration {
        (cx.apply_time.all - self.apply_time.all).saturating_sub(cx.apply_time.own - self.apply_time.own)
    }

    /// The delay that this member has caused since the mark, if that includes `in_commit` before a commit.
    fn caused_since(self, cx: &Context, in_commit: Duration) -> Duration {
        let own = cx.apply_time.own - self.apply_time.own;
        let in_apply = blame(cx, own, cx.apply_time.all - self.apply_time.all);
        (in_commit + in_apply).min(cx.now.since(self.at))
    }
}

/// The part of the delay `whole` that counts against a member whose writes took `own` of it. A member with an
/// equal share answers for all of it, and one with less is not starved by the others.
fn blame(cx: &Context, own: Duration, whole: Duration) -> Duration {
    whole.min(own * members(cx))
}

pub(super) fn members(cx: &Context) -> u32 {
    u32::try_from(cx.peers.len() + 1).unwrap_or(u32::MAX)
}

/// A number of this member's writes, and of the batches that they were sent in.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    writes: u64,
    batches: u64,
}

impl Count {
    const fn add(&mut self, other: Count) {
        self.writes += other.writes;
        self.batches += other.batches;
    }

    const fn subtract(&mut self, other: Count) {
        self.writes -= other.writes;
        self.batches -= other.batches;
    }
}

/// The state of things when a batch was sent.
#[derive(Clone, Copy, Debug)]
struct Start {
    sent: Mark,
    /// The value of `Trips::progress`.
    progress: Mark,
    /// This member's writes that were under way, including the batch.
    under_way: u64,
}

/// A batch that is not committed yet.
#[derive(Debug)]
struct Sent {
    number: u64,
    count: Count,
    bytes: usize,
    start: Start,
    /// The values of `Trips::committed_at` and `Trips::committed_bytes`.
    committed_at: Instant,
    committed_bytes: u64,
    /// The size of this member's batches that were waiting for their commit, including this one.
    own_bytes: usize,
    was_limiting: bool,
    /// The batch is committed with this decree at the latest.
    decree: Option<Decree>,
}

/// Committed decrees that are not applied yet.
#[derive(Debug)]
struct Committed {
    through: Decree,
    own: Option<OwnWrites>,
}

#[derive(Clone, Copy, Debug)]
struct OwnWrites {
    count: Count,
    oldest: Start,
    /// The newest batch has waited least for its vote, so its trip shows best what the set can do.
    newest: Start,
    /// The delay that this member has caused before the commit of each of these two.
    oldest_in_commit: Duration,
    newest_in_commit: Duration,
    /// When the oldest batch was committed.
    committed: Mark,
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
    /// The delay that this member has caused. This includes the time that the decree in progress had taken
    /// before the batch was sent, because all of that decree's writes count.
    pub(super) caused: Duration,
    /// The trip of the oldest write of the same decree, without saves, digests and waits for reads.
    pub(super) without_pauses: Duration,
    /// The time in `apply` for other commands than this member's own, since that write was sent.
    pub(super) of_others: Duration,
    /// When the oldest write of the same decree was sent, and when all were applied.
    pub(super) oldest_at: Instant,
    pub(super) ended_at: Instant,
    /// This member's writes that were applied meanwhile.
    pub(super) own_writes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Trips {
    sent: VecDeque<Sent>,
    sent_bytes: usize,
    /// Begins with the first decree that was committed while a write was under way.
    committed: VecDeque<Committed>,
    under_way: Count,
    applied: Count,
    /// When a decree was last applied, or a write was sent while none was under way.
    progress: Mark,
    /// When a decree was last committed, or a batch was sent while none waited for that.
    committed_at: Instant,
    probe: Option<Probe>,
    /// The size of the votes that were committed while a write was under way.
    committed_bytes: u64,
    last_commit: Option<Commit>,
    base: Option<Duration>,
    pub(super) steps: Steps,
    /// This member throttles its votes as primary, so the pauses between its commits are no steps.
    pub(super) is_throttled: bool,
    last: Option<Trip>,
}

impl Trips {
    /// The number of writes that are sent and not applied here.
    pub(super) const fn under_way(&self) -> u64 {
        self.under_way.writes
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sent.is_empty() && self.committed.is_empty()
    }

    /// The last trip that shows what the set can do.
    pub(super) const fn last(&self) -> Option<Trip> {
        self.last
    }

    /// How long a commit takes without a queue. The first commit sets it, and any quicker one lowers it. Only
    /// a small batch that waits behind no other raises it, or a sudden slowdown, so an overload does not.
    pub(super) fn base(&self) -> Duration {
        self.base.unwrap_or_default()
    }

    /// Lowers the base to `bound`, until the next probe.
    pub(super) fn lower_base(&mut self, bound: Duration) {
        self.base = Some(self.base.unwrap_or(bound).min(bound));
    }

    /// Whether this member's writes have delayed one for longer than `threshold`, or are bound to.
    pub(super) fn is_late(&self, cx: &Context, threshold: Duration) -> bool {
        let Some(own) = self.committed.iter().find_map(|committed| committed.own) else {
            return self.sent.front().is_some_and(|batch| cx.now.since(batch.start.sent.at) > threshold);
        };
        let age = cx.now.since(own.oldest.sent.at);
        if age <= threshold {
            return false;
        }
        if own.oldest.sent.caused_since(cx, own.oldest_in_commit) > threshold {
            return true;
        }
        // A member that is behind learns late what its writes cost, so it goes by its earlier ones. If it has
        // applied none, it fears the worst, unless it has mostly waited for a read or a save.
        match self.expected_work(cx) {
            Some(work) => work > threshold && work.saturating_mul(members(cx)) > age,
            None => cx.apply_time.all - own.oldest.sent.apply_time.all > age / 2,
        }
    }

    /// The time that the writes under way will take in `apply`, if they are like the earlier ones. Going by
    /// their number alone would take a burst of cheap writes for many costly ones.
    pub(super) fn expected_work(&self, cx: &Context) -> Option<Duration> {
        let own = cx.apply_time.own.as_micros();
        let like_earlier = |open: u64, applied: u64| (own * u128::from(open)).checked_div(applied.into());
        let by_writes = like_earlier(self.under_way.writes, self.applied.writes)?;
        let by_batches = like_earlier(self.under_way.batches, self.applied.batches)?;
        Some(Duration::from_micros(u64::try_from(by_writes.min(by_batches)).unwrap_or(u64::MAX)))
    }

    /// Records a batch. While the member `is_limiting` its writes, even a few before it are a queue.
    pub(super) fn on_sent(&mut self, cx: &Context, number: u64, requests: &[Bytes], is_limiting: bool) {
        let writes = requests.len() as u64;
        let bytes = requests.iter().map(Bytes::len).sum();
        self.sent_bytes += bytes;
        // Outside a limit, one large write on a narrow link would raise the base for all the small ones.
        let is_minimal = is_limiting && self.under_way() == 0 && writes == 1;
        let is_small = self.sent_bytes <= SMALL_BYTES || is_minimal;
        if is_small && (self.sent.is_empty() || !is_limiting) {
            self.probe.get_or_insert(Probe { sent_at: cx.now, is_minimal, votes: 0, bytes: 0 });
        }
        if self.under_way() == 0 {
            self.progress = Mark::now(cx);
        }
        if self.sent.is_empty() {
            self.committed_at = cx.now;
        }
        let count = Count { writes, batches: 1 };
        self.under_way.add(count);
        self.sent.push_back(Sent {
            number,
            count,
            bytes,
            start: Start { sent: Mark::now(cx), progress: self.progress, under_way: self.under_way() },
            committed_at: self.committed_at,
            committed_bytes: self.committed_bytes,
            own_bytes: self.sent_bytes + requests.len() * REQUEST_OVERHEAD,
            was_limiting: is_limiting,
            decree: None,
        });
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
            self.under_way.subtract(batch.count);
            self.sent_bytes -= batch.bytes;
            self.probe = None;
        }
    }

    /// Forgets the batches that their term has not committed.
    pub(super) fn on_term_closed(&mut self) {
        for batch in self.sent.drain(..) {
            self.under_way.subtract(batch.count);
        }
        self.sent_bytes = 0;
        self.probe = None;
    }

    /// Records a committed vote, whoever has submitted its requests.
    pub(super) fn on_committed(&mut self, cx: &Context, vote: &Vote) {
        if self.under_way() == 0 || vote.request_count() == 0 {
            return;
        }
        self.committed_bytes += vote.encoded().len() as u64;
        if !self.sent.is_empty() && !self.is_throttled {
            self.steps.note(cx, cx.now.since(self.committed_at));
        }
        self.committed_at = cx.now;
        // When the disks become slow under load, only the first slow vote is small, and it may be another
        // member's. So the probe need not be in the vote.
        if let Some(probe) = &mut self.probe {
            probe.votes += 1;
            probe.bytes += vote.encoded().len();
            probe.is_minimal &= vote.request_count() as usize <= cx.peers.len() + 1;
            let is_small = probe.bytes <= SMALL_BYTES || probe.is_minimal;
            if probe.votes <= VOTES_WITHOUT_QUEUE && is_small {
                self.base = self.base.max(Some(cx.now.since(probe.sent_at)));
            } else {
                self.probe = None;
            }
        }
        let own = self.take_committed(cx);
        self.add_committed(cx, own);
    }

    /// Removes the batches whose decrees are committed from `sent`.
    fn take_committed(&mut self, cx: &Context) -> Option<OwnWrites> {
        let is_committed = |batch: &mut Sent| batch.decree.is_some_and(|decree| decree <= cx.passed);
        let mut own = None;
        let mut newest = None;
        while let Some(batch) = self.sent.pop_front_if(is_committed) {
            let Sent { count, start, .. } = batch;
            let bytes = self.committed_bytes - batch.committed_bytes;
            let share = batch.own_bytes as f64 / bytes.max(batch.own_bytes as u64) as f64;
            let caused = |waited: Duration| blame(cx, waited.mul_f64(share), waited);
            let of_batch = OwnWrites {
                count,
                oldest: start,
                newest: start,
                oldest_in_commit: caused(cx.now.since(start.sent.at)),
                newest_in_commit: caused(cx.now.since(batch.committed_at)),
                committed: Mark::now(cx),
            };
            own = OwnWrites::join(own, Some(of_batch));
            self.sent_bytes -= batch.bytes;
            self.probe = None;
            let took = cx.now.since(start.sent.at);
            self.lower_base(took);
            newest = (!batch.was_limiting).then_some(Commit { took, bytes });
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
            self.base = self.base.max(Some(commit.took));
        }
        self.last_commit = commit;
    }

    fn add_committed(&mut self, cx: &Context, own: Option<OwnWrites>) {
        // The decrees of an application that hangs share the last entry.
        let is_full = self.committed.len() >= cx.settings.limits.lag_samples;
        match self.committed.back_mut() {
            Some(last) if is_full => {
                last.through = cx.passed;
                last.own = OwnWrites::join(last.own, own);
            }
            Some(_) | None => self.committed.push_back(Committed { through: cx.passed, own }),
        }
    }

    /// Ends the trips of the batches that are applied.
    pub(super) fn update(&mut self, cx: &Context) {
        // A placement can arrive after its vote, and a copied checkpoint can replace the vote.
        if let Some(own) = self.take_committed(cx) {
            self.add_committed(cx, Some(own));
        }
        while let Some(applied) = self.committed.pop_front_if(|committed| committed.through <= cx.executed) {
            self.progress = Mark::now(cx);
            if let Some(own) = applied.own {
                self.under_way.subtract(own.count);
                self.applied.add(own.count);
                self.last = Some(Trip {
                    caused: own.newest.progress.caused_since(cx, own.newest_in_commit),
                    without_pauses: own.trip_without_pauses(cx),
                    of_others: own.oldest.sent.others_since(cx),
                    oldest_at: own.oldest.sent.at,
                    ended_at: cx.now,
                    own_writes: own.newest.under_way,
                });
            }
        }
        assert!(self.under_way() > 0 || self.sent.is_empty(), "every sent batch counts as under way");
    }
}

impl OwnWrites {
    fn trip_without_pauses(&self, cx: &Context) -> Duration {
        let in_commit = self.committed.at.since(self.oldest.sent.at);
        let in_apply = cx.apply_time.all - self.committed.apply_time.all;
        in_commit + in_apply.min(cx.now.since(self.committed.at))
    }

    fn join(earlier: Option<OwnWrites>, later: Option<OwnWrites>) -> Option<OwnWrites> {
        let (Some(earlier), Some(later)) = (earlier, later) else { return earlier.or(later) };
        let OwnWrites { mut count, oldest, oldest_in_commit, committed, .. } = earlier;
        count.add(later.count);
        Some(OwnWrites { count, oldest, oldest_in_commit, committed, ..later })
    }
}
