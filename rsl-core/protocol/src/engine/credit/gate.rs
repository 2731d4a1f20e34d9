//! Decides how much a primary admits to the log. A vote uses credit from its proposal until the most advanced
//! voter has applied it. So a long read or a slow machine at the primary does not hold the set [V7-68].

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use super::{HALF_LIFE, LinkCredit, Load, PORTIONS, QUEUE_TIME, Ramp, portion_of, queue_time_for, work_of};
use crate::engine::context::Context;
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// This many votes are always allowed, so that the next one is ready when the application ends the first.
const FREE_VOTES: usize = 2;

/// A vote with requests that no voter has applied.
#[derive(Debug)]
struct OpenVote {
    decree: Decree,
    load: Load,
    /// The requests of all open votes when this one was proposed.
    open_count: u64,
}

/// A vote with requests that has not reached a majority yet.
#[derive(Debug)]
struct VoteOnLink {
    decree: Decree,
    sent_at: Instant,
    bytes: u64,
    /// The bytes on the link when this vote was sent, with its own.
    queued_bytes: u64,
}

/// What a primary may admit now.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Room {
    pub(in crate::engine) total: Load,
    /// The most that one member gets while others wait too.
    pub(in crate::engine) portion: Load,
}

/// A primary's credit, during one term.
#[derive(Debug, Default)]
pub(in crate::engine) struct Gate {
    /// The work of the writes that are admitted, and not proposed yet.
    admitted: Option<Duration>,
    open_votes: VecDeque<OpenVote>,
    open: Load,
    ramp: Ramp,
    /// The last decree that another voter has reported as applied.
    applied_by_others: Decree,
    /// The last decree that this replica has applied, and since when.
    applied_here: (Decree, Instant),
    last_commit_took: Duration,
    /// A queue that is shorter than usual because writes with a short timeout wait, and until when it is.
    short_queue: Option<(Duration, Instant)>,

    on_link: VecDeque<VoteOnLink>,
    bytes_on_link: u64,
    link: LinkCredit,
    /// The round trip to a majority without a queue. Without heartbeats it is unknown, and bytes are free.
    round_trip: Option<Duration>,
}

impl Gate {
    /// Returns `None` if the credit is used up. `oldest_in_flight` is when the oldest vote that is not
    /// committed was proposed.
    pub(in crate::engine) fn room(&self, cx: &Context, oldest_in_flight: Option<Instant>) -> Option<Room> {
        let commit =
            self.last_commit_took.max(oldest_in_flight.map_or(Duration::ZERO, |at| cx.now.since(at)));
        let credit = Load {
            work: self.queue_time(cx) + commit,
            count: self.ramp.credit(cx.now, commit),
            bytes: if self.round_trip.is_some() { self.link.credit(cx.now) } else { u64::MAX },
        };
        let left =
            credit - Load { work: self.open_work(cx), count: self.open.count, bytes: self.bytes_on_link };
        if left.is_used_up() && self.open_votes.len() >= FREE_VOTES {
            return None;
        }
        let portion = Load {
            work: portion_of(cx, credit.work),
            count: credit.count / u64::from(PORTIONS),
            bytes: credit.bytes / u64::from(PORTIONS),
        };
        // Credit returns in whole votes, so they stay small. Without pipelining, one must last for a commit.
        let one_vote = Load { work: portion.work + commit, ..Load::UNLIMITED };
        Some(Room { total: left.at_least(portion).at_most(one_vote), portion })
    }

    /// The time that the open votes will take. A member that is behind may state too little for its writes.
    pub(in crate::engine) fn open_work(&self, cx: &Context) -> Duration {
        let commands = self.open.work.max(work_of(cx.apply_time.per_command, self.open.count));
        commands.saturating_add(work_of(cx.apply_time.per_batch, self.open_votes.len() as u64))
    }

    pub(in crate::engine) fn is_empty(&self) -> bool {
        self.open_votes.is_empty()
    }

    pub(in crate::engine) const fn last_commit_took(&self) -> Duration {
        self.last_commit_took
    }

    fn queue_time(&self, cx: &Context) -> Duration {
        self.short_queue.filter(|(_, until)| cx.now < *until).map_or(QUEUE_TIME, |(time, _)| time)
    }

    /// Shortens the queue for a while, if a write with this timeout could not wait in it.
    pub(in crate::engine) fn on_timeout_seen(&mut self, cx: &Context, timeout: Duration) {
        let time = queue_time_for(timeout);
        if time < QUEUE_TIME && time <= self.queue_time(cx) {
            self.short_queue = Some((time, cx.now + HALF_LIFE));
        }
    }

    /// Whether the queue may still have admitted writes.
    pub(in crate::engine) const fn has_admitted(&self) -> bool {
        self.admitted.is_some()
    }

    pub(in crate::engine) const fn on_admitted(&mut self, work: Duration) {
        self.admitted = Some(work);
    }

    /// Charges for a queued vote. Nothing is admitted while the queue `has_more`.
    pub(in crate::engine) fn on_proposed(&mut self, cx: &Context, vote: &Vote, has_more: bool) {
        let work = mem::replace(&mut self.admitted, has_more.then_some(Duration::ZERO));
        // Beside a slow store, the library's own votes could use up all credit.
        let is_free = work.is_none() && cx.apply_time.per_batch >= QUEUE_TIME / PORTIONS;
        if is_free || vote.request_count() == 0 {
            return;
        }
        let work = work.unwrap_or_default();
        let (decree, bytes) = (vote.decree(), vote.encoded().len() as u64);
        let load = Load { work, count: vote.request_count().into(), bytes };
        self.open = self.open + load;
        self.open_votes.push_back(OpenVote { decree, load, open_count: self.open.count });
        self.bytes_on_link += bytes;
        self.on_link.push_back(VoteOnLink {
            decree,
            sent_at: cx.now,
            bytes,
            queued_bytes: self.bytes_on_link,
        });
    }

    pub(in crate::engine) fn on_committed(&mut self, cx: &Context, decree: Decree, took: Duration) {
        self.last_commit_took = took;
        self.end_deliveries(cx, |vote| vote.decree <= decree);
    }

    /// Records that a majority has answered the heartbeat of `sent_at`, and so has every earlier vote.
    pub(in crate::engine) fn on_heartbeat_delivered(
        &mut self,
        cx: &Context,
        sent_at: Instant,
        round_trip: Duration,
    ) {
        self.round_trip = Some(round_trip);
        self.end_deliveries(cx, |vote| vote.sent_at < sent_at);
    }

    fn end_deliveries(&mut self, cx: &Context, is_delivered: impl Fn(&VoteOnLink) -> bool) {
        while let Some(vote) = self.on_link.pop_front_if(|vote| is_delivered(vote)) {
            self.bytes_on_link -= vote.bytes;
            if let Some(round_trip) = self.round_trip {
                // Beside slow disks, only the next heartbeat shows the delivery.
                let allowed = round_trip * 2 + self.queue_time(cx).max(cx.heartbeat_period() * 2);
                self.link.on_trip(cx.now, vote.queued_bytes, cx.now.since(vote.sent_at), allowed);
            }
        }
    }

    /// Records the last decree that another voter has applied.
    pub(in crate::engine) fn on_report(&mut self, cx: &Context, executed: Decree) {
        self.applied_by_others = self.applied_by_others.max(executed.min(cx.passed));
    }

    /// Returns the credit of the votes that a voter has applied. If this primary `must_keep_up`, only its own
    /// application counts, as long as that advances.
    pub(in crate::engine) fn collect(&mut self, cx: &Context, must_keep_up: bool) {
        if self.applied_here.0 != cx.executed {
            self.applied_here = (cx.executed, cx.now);
        }
        let sets_pace = must_keep_up && cx.now.since(self.applied_here.1) <= QUEUE_TIME * 2;
        let applied = if sets_pace { cx.executed } else { cx.executed.max(self.applied_by_others) };
        while let Some(vote) = self.open_votes.pop_front_if(|vote| vote.decree <= applied) {
            self.open = self.open - vote.load;
            self.ramp.on_trip(cx.now, self.last_commit_took, vote.open_count);
        }
        assert!(self.open.count == 0 || !self.open_votes.is_empty(), "only open votes use credit");
    }
}
