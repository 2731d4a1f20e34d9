//! The clients of a service. They turn payloads into requests by the rules of the core, and check what becomes of them.
//!
//! A repeat has the id of the first request and a payload of its own, because the history knows a request by its bytes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rsl_core_node::replicated::{
    Admission, Done, Failure, Kind, Next, Position, Request, RequestId, Retries, Time,
};
use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::{Vote, checksum};

use super::audit::{Audit, Check};
use super::{Executed, Service};
use crate::app::SAVE;
use crate::checker::Violation;
use crate::rng::Rng;

const CLIENTS: usize = 5;
/// The slowest wall clock at the beginning of a run, and the most that another one is ahead, in microseconds.
const EPOCH: u64 = 1_800_000_000_000_000;
const MAX_SKEW: u64 = 2_000_000;

/// Completes a request. The core ignores the payload of an alarm or a checkpoint, where it only makes the bytes unique.
pub(crate) fn with_payload(head: &[u8], payload: &[u8]) -> Bytes {
    [head, payload].concat().into()
}

/// The payload in a request, or all of it if it has no envelope.
pub(crate) fn payload_of(request: &[u8]) -> &[u8] {
    Request::parse(request).map_or(request, |request| request.command)
}

/// A unique payload that is given to a member.
#[derive(Clone, Copy)]
pub(crate) struct Submission<'a> {
    pub(crate) service: &'a Service,
    pub(crate) node: usize,
    pub(crate) now: Instant,
    pub(crate) payload: &'a [u8],
}

/// One write at any member, with all its attempts.
#[derive(Clone, Debug)]
struct Forwarded {
    head: Bytes,
    retries: Retries,
    begun: Instant,
    applied: Option<Position>,
    /// Its caller was told that it is never executed.
    is_denied: bool,
}

impl Forwarded {
    fn check(&self) -> Check {
        let Some(at) = self.applied.filter(|_| self.is_denied) else { return Ok(()) };
        Err(Violation::new(
            "not executed",
            format!("a write that failed as not executed is applied at {at:?}"),
        ))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Population {
    rng: Rng,
    /// The number of each client's newest request.
    numbers: [u64; CLIENTS],
    skews: BTreeMap<usize, u64>,
    forwarded: Vec<Forwarded>,
    /// The place in `forwarded` of each attempt, by its token and by the checksum of its request.
    by_token: BTreeMap<u64, usize>,
    by_request: BTreeMap<u64, usize>,
    audit: Audit,
    /// How often a member has answered a repeat: from its table at once, and when it executed the repeat.
    pub(crate) repeats_kept_out: u64,
    pub(crate) repeats_executed: u64,
}

impl Population {
    pub(crate) fn new(rng: Rng) -> Population {
        Population {
            rng,
            numbers: [1; CLIENTS],
            skews: BTreeMap::new(),
            forwarded: Vec::new(),
            by_token: BTreeMap::new(),
            by_request: BTreeMap::new(),
            audit: Audit::default(),
            repeats_kept_out: 0,
            repeats_executed: 0,
        }
    }

    /// Reads the wall clock of a node. At times it is set, forward or back.
    pub(crate) fn wall_time(&mut self, node: usize, now: Instant) -> Time {
        if self.rng.chance(10) {
            self.skews.remove(&node);
        }
        Time(EPOCH + now.0 + *self.skews.entry(node).or_insert_with(|| self.rng.below(MAX_SKEW)))
    }

    /// Half of the writes are numbered. A client mostly repeats its request until that is applied, and sometimes afterwards.
    fn choose_id(&mut self) -> Option<RequestId> {
        let client = self.rng.index(2 * CLIENTS);
        let number = self.numbers.get_mut(client)?;
        let last = RequestId { client: client as u64, number: *number };
        *number += u64::from(self.rng.chance(if self.audit.is_applied(last) { 700 } else { 200 }));
        let is_delayed = self.rng.chance(50);
        Some(RequestId { number: *number - u64::from(is_delayed), ..last })
    }

    fn head(&mut self, kind: Kind, at: Submission<'_>) -> Bytes {
        kind.bare(at.service.core.timestamp(|| self.wall_time(at.node, at.now)))
    }

    /// The request of `write`, or of `checkpoint` if the payload asks for one.
    pub(crate) fn plain(&mut self, at: Submission<'_>) -> Bytes {
        let head = if at.payload.starts_with(SAVE) {
            Kind::Checkpoint.bare(None)
        } else {
            self.head(Kind::Command, at)
        };
        with_payload(&head, at.payload)
    }

    /// The request of `write` or `write_once`. If the member keeps a numbered one out of the log, a plain one takes its place.
    pub(crate) fn write(&mut self, at: Submission<'_>, is_leader: bool) -> Result<Bytes, Violation> {
        let Some(id) = self.choose_id() else { return Ok(self.plain(at)) };
        let core = &at.service.core;
        match core.submit_numbered(id, is_leader, || self.head(Kind::Numbered(id), at)) {
            Admission::Submitted(head) => return Ok(with_payload(&head, at.payload)),
            Admission::Known(answer) => {
                self.repeats_kept_out += 1;
                self.audit.repeated(id, core.state().next_position(), &answer)?;
            }
            Admission::NotLeader | Admission::Recovering => {}
        }
        Ok(self.plain(at))
    }

    /// The request of `write_anywhere` or `write_once_anywhere`.
    pub(crate) fn forward(
        &mut self,
        at: Submission<'_>,
        token: u64,
        timeout: Duration,
    ) -> Result<Bytes, Violation> {
        let id = self.choose_id();
        let retries = at.service.core.begin_forwarding(id, timeout);
        let retries =
            retries.map_err(|why| Violation::new("outcomes", format!("{id:?} is refused as {why:?}")))?;
        let head = self.head(Kind::forwarded(id), at);
        self.forwarded.push(Forwarded { head, retries, begun: at.now, applied: None, is_denied: false });
        Ok(self.attempt(self.forwarded.len() - 1, token, at.payload))
    }

    fn attempt(&mut self, write: usize, token: u64, payload: &[u8]) -> Bytes {
        let request = with_payload(&self.forwarded[write].head, payload);
        self.by_token.insert(token, write);
        self.by_request.insert(checksum(&request), write);
        request
    }

    /// The request with this token is aborted. Returns the time limit of a [`retry`](Self::retry), if the core wants one.
    pub(crate) fn failed(
        &mut self,
        token: u64,
        failure: Failure,
        now: Instant,
    ) -> Result<Option<Duration>, Violation> {
        let Some(write) = self.by_token.get(&token).map(|write| &mut self.forwarded[*write]) else {
            return Ok(None);
        };
        let elapsed = now.since(write.begun);
        let next = write.retries.failed(failure, elapsed);
        write.is_denied = next == Next::Fail && failure != Failure::Unknown;
        write.check()?;
        Ok((next == Next::Retry).then(|| write.retries.time_left(elapsed)))
    }

    /// The request to forward in place of the one with the token `failed`.
    pub(crate) fn retry(&mut self, failed: u64, token: u64, payload: &[u8]) -> Bytes {
        self.attempt(self.by_token[&failed], token, payload)
    }

    /// Checks an execution. It has to see those of all members, replays included.
    pub(crate) fn executed(&mut self, vote: &Vote, executed: &Executed) -> Check {
        self.audit.executed(vote, executed)?;
        for ((index, request), done) in (0..).zip(vote.request_slices()).zip(&executed.outcomes) {
            self.repeats_executed += u64::from(matches!(done, Done::Repeated(_)));
            if let Done::Applied(_) = done
                && let Some(write) = self.by_request.get(&checksum(request))
            {
                let (write, at) = (&mut self.forwarded[*write], Position { decree: vote.decree(), index });
                let first = *write.applied.get_or_insert(at);
                if first != at {
                    return Err(Violation::new(
                        "at most once",
                        format!("a write is applied at {first:?} and {at:?}"),
                    ));
                }
                write.check()?;
            }
        }
        Ok(())
    }
}
