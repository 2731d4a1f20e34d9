//! The clients of a service. They turn payloads into requests by the rules of the core, and check what
//! becomes of them.
//!
//! A repeat has the id of the first request but a different payload, because the history identifies a request
//! by its bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rsl_core_node::Early;
use rsl_core_node::replicated::{
    DigestRecord, Done, Failure, KEY_COST, Key, Kind, Next, Position, Request, RequestId, Retries, Time,
    TooEarly,
};
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::{Vote, checksum};

use super::application::is_of_spoiled_state;
use super::audit::{Audit, Check};
use super::build::needed_version;
use super::forks::Forks;
use super::{Executed, POISON, STRAY, Service, without_version};
use crate::checks::checker::Violation;
use crate::rng::Rng;
use crate::world::app::SAVE;

const CLIENTS: usize = 5;
pub(super) const KEYS: u64 = 16;
/// The first keys have a retention of a day, which outlasts every run.
pub(super) const LASTING_KEYS: u64 = 3;
/// The slowest wall clock at the beginning of a run, and the most that another clock is ahead of it, in
/// microseconds.
pub(super) const EPOCH: u64 = 1_800_000_000_000_000;
const MAX_SKEW: u64 = 2_000_000;
const DAY: u64 = 86_400_000_000;
/// How far a wrong clock is off, in microseconds.
pub(crate) const YEAR: u64 = 365 * DAY;
/// How far the time of a request may be ahead of the true time. Members extrapolate clock reports with clocks
/// that may run fast.
const MAX_AHEAD: u64 = 60_000_000;

/// Whether the library has made this request by itself.
pub(crate) fn is_of_library(request: &[u8]) -> bool {
    Request::parse(request).is_ok_and(|request| match request.kind {
        Kind::Check { .. }
        | Kind::Version(_)
        | Kind::ResetTime
        | Kind::Skip(_)
        | Kind::Digest(_)
        | Kind::Readable(_) => true,
        kind => kind == Kind::Checkpoint && request.command.is_empty(),
    })
}

/// Completes a request. The core ignores the payload of an alarm or a checkpoint, where it only makes the
/// bytes unique.
pub(crate) fn with_payload(head: &[u8], payload: &[u8]) -> Bytes {
    [head, payload].concat().into()
}

/// The payload in a request, or all of it if it has no envelope.
pub(crate) fn payload_of(request: &[u8]) -> &[u8] {
    Request::parse(request).map_or(request, |request| request.command)
}

/// The agreed digest that a request records, if any. An objection or a tie does not count.
fn agreed_digest_in(request: &[u8]) -> Option<DigestRecord> {
    match Request::parse(request).ok()?.kind {
        Kind::Digest(record) if record.basis.decides() => Some(record),
        _ => None,
    }
}

/// A unique payload that is given to a member.
#[derive(Clone, Copy)]
pub(crate) struct WriteAttempt<'a> {
    pub(crate) service: &'a Service,
    pub(crate) admission: Admission,
    pub(crate) now: Instant,
    /// The node and the reading of its monotonic clock. `None` if the service runs without a node.
    pub(crate) member: Option<(usize, Instant)>,
    pub(crate) payload: &'a [u8],
}

/// Whether a command may enter the log.
#[derive(Clone, Copy)]
pub(crate) enum Admission {
    /// It may, with this time.
    Admitted(Time),
    /// The node has to hold it, until it knows the time and the set has this version.
    TooEarly(u32),
}

/// The request of a write, as `Replicated` passes it to its node.
pub(crate) struct Encoded {
    pub(crate) request: Bytes,
    pub(crate) early: Option<Arc<Early>>,
}

impl Encoded {
    /// The request, unless it has to wait.
    pub(crate) fn if_ready(self) -> Option<Bytes> {
        self.early.is_none().then_some(self.request)
    }
}

impl From<Bytes> for Encoded {
    fn from(request: Bytes) -> Encoded {
        Encoded { request, early: None }
    }
}

impl Admission {
    /// The time to encode, and the mark of a write that has none yet.
    fn time_and_mark(self) -> (Time, Option<Arc<Early>>) {
        match self {
            Admission::Admitted(time) => (time, None),
            Admission::TooEarly(version) => (Time::default(), Some(Arc::new(Early::new(version)))),
        }
    }
}

/// A time during which a clock is a year off.
#[derive(Clone, Copy, Debug, Default)]
struct ClockFault {
    is_ahead: bool,
    until: Instant,
}

/// One write, with all its attempts.
#[derive(Clone, Debug)]
struct Forwarded {
    /// The envelope, which all attempts share.
    head: Bytes,
    early: Option<Arc<Early>>,
    retries: Retries,
    begun: Instant,
    applied: Option<Position>,
    /// The caller was told that the write is never executed.
    is_denied: bool,
}

impl Forwarded {
    /// Checks that a write is not both denied and applied.
    fn check_denial(&self) -> Check {
        let Some(position) = self.applied else { return Ok(()) };
        if !self.is_denied {
            return Ok(());
        }
        Err(Violation::new(
            "not executed",
            format!("a write that failed as not executed is applied at {position:?}"),
        ))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Population {
    rng: Rng,
    /// The number of each client's newest request.
    numbers: [u64; CLIENTS],
    /// How many microseconds each node's wall clock is ahead.
    skews: BTreeMap<usize, u64>,
    /// The node whose clock suffers `clock_fault`.
    pub(crate) bad_clock: Option<usize>,
    clock_fault: ClockFault,
    /// Where the mistake of an incident is in the log.
    pub(crate) planted: BTreeSet<Position>,
    /// The decrees whose agreed digests are in the log, each with the decree of the entry that holds the
    /// digest.
    pub(crate) agreed: BTreeMap<Decree, Decree>,
    /// The agreed digests of a state that a planted bug has corrupted (*spoiled*), in the order of the log.
    pub(crate) spoiled: Vec<DigestRecord>,
    /// A primary has proposed such a record. A start is judged by it even before it is committed.
    pub(crate) is_spoiled_proposed: bool,
    forwarded: Vec<Forwarded>,
    /// The index in `forwarded` of each attempt, by its token and by the checksum of its payload.
    by_token: BTreeMap<u64, usize>,
    by_payload: BTreeMap<u64, usize>,
    forks: Forks,
    /// How often a member has answered a repeat when it executed it.
    pub(crate) repeats_executed: u64,
    /// How often a key was repeated across a reset of the time.
    pub(crate) repeats_across_resets: u64,
}

impl Population {
    pub(crate) fn new(rng: Rng) -> Population {
        Population {
            rng,
            numbers: [1; CLIENTS],
            skews: BTreeMap::new(),
            bad_clock: None,
            clock_fault: ClockFault::default(),
            planted: BTreeSet::new(),
            agreed: BTreeMap::new(),
            spoiled: Vec::new(),
            is_spoiled_proposed: false,
            forwarded: Vec::new(),
            by_token: BTreeMap::new(),
            by_payload: BTreeMap::new(),
            forks: Forks::new(),
            repeats_executed: 0,
            repeats_across_resets: 0,
        }
    }

    pub(crate) const fn allow_forks(&mut self) {
        self.forks.are_allowed = true;
    }

    /// Reads the wall clock of a node. Now and then the clock first jumps forward or back.
    pub(crate) fn wall_time(&mut self, node: usize, now: Instant) -> Time {
        if self.rng.chance(10) {
            self.skews.remove(&node);
        }
        self.clock(node, now)
    }

    /// Reads the wall clock of a node, without a jump.
    pub(crate) fn clock(&mut self, node: usize, now: Instant) -> Time {
        let skew = *self.skews.entry(node).or_insert_with(|| self.rng.below(MAX_SKEW));
        let micros = EPOCH + now.0 + skew;
        let is_wrong = self.bad_clock == Some(node) && now < self.clock_fault.until;
        if !is_wrong {
            Time(micros)
        } else if self.clock_fault.is_ahead {
            Time(micros + YEAR)
        } else {
            Time(micros - YEAR)
        }
    }

    pub(crate) const fn set_wrong_clock(&mut self, is_ahead: bool, until: Instant) {
        self.clock_fault = ClockFault { is_ahead, until };
    }

    /// Asks the core whether a command may enter the log at `now`, when the node's own clock shows `local`. A
    /// command that needs a later version of the set is replaced, unless its client `is_patient` and that
    /// version may come.
    pub(crate) fn admit(
        &mut self,
        service: &Service,
        (node, now, local): (usize, Instant, Instant),
        payload: &mut Vec<u8>,
        is_patient: bool,
    ) -> Result<Admission, Violation> {
        let read_clocks = || (self.wall_time(node, now), local);
        let admitted =
            service.core.admit((needed_version(payload), Kind::Command), &service.shared, read_clocks);
        match admitted.map(|(_, time)| time) {
            Ok(time) if time.0 > EPOCH + now.0 + MAX_AHEAD => Err(Violation::new(
                "V7-51",
                format!("node {node} writes {time:?}, which only a minority of the clocks shows"),
            )),
            Ok(time) => Ok(Admission::Admitted(time)),
            Err(TooEarly::Clocks | TooEarly::ClocksDiffer) => Ok(Admission::TooEarly(0)),
            Err(TooEarly::Version { may_rise: true, .. }) if is_patient => {
                Ok(Admission::TooEarly(needed_version(payload)))
            }
            Err(TooEarly::Version { .. }) => {
                // The client sends a command that needs no particular version instead.
                *payload = without_version(std::mem::take(payload));
                self.admit(service, (node, now, local), payload, is_patient)
            }
        }
    }

    /// Numbers half of the writes. A client mostly repeats its request until it is applied, and sometimes
    /// afterwards.
    fn choose_id(&mut self) -> Option<RequestId> {
        // One draw decides both whether the write is numbered, and for which client.
        let client = self.rng.index(2 * CLIENTS);
        if client >= CLIENTS {
            return None;
        }
        let number = &mut self.numbers[client];
        let last = RequestId { client: client as u64, number: *number };
        let is_applied = self.forks.audits().any(|audit| audit.is_applied(last));
        if self.rng.chance(if is_applied { 700 } else { 200 }) {
            *number += 1;
        }
        // A delayed request arrives after the client's next one.
        let is_delayed = self.rng.chance(50);
        Some(RequestId { number: if is_delayed { *number - 1 } else { *number }, ..last })
    }

    /// Gives some writes an idempotency key. The keys are few, so each recurs before and after it expires.
    fn choose_key(&mut self, attempt: WriteAttempt<'_>) -> Option<(Kind, Admission)> {
        let (node, local) = attempt.member?;
        if !self.rng.chance(300) {
            return None;
        }
        let core = &attempt.service.core;
        let shared = &attempt.service.shared;
        let hash = self.rng.below(KEYS);
        let short_retention = self.rng.pick(&[1_000_000, 3_000_000, 20_000_000]);
        let retention = if hash < LASTING_KEYS { DAY } else { short_retention };
        let memory = KEY_COST * self.rng.pick(&[8, KEYS, KEYS]);
        let key = core.key([hash, 0], retention, memory);
        let key_without_hash = core.within_share(key, shared, || (self.wall_time(node, attempt.now), local));
        // Mix writes with and without a request under one key. A request has one of two hashes, whatever the
        // command's fingerprint is.
        let request_hash = match checksum(attempt.payload) % 7 {
            0 | 1 => None,
            2 | 3 => Some([1; 32]),
            _ => Some([2; 32]),
        };
        let kind = Kind::Keyed(Key { request: request_hash, ..key_without_hash });
        if let Admission::TooEarly(_) = attempt.admission {
            return Some((kind, attempt.admission));
        }
        let min_version = 0;
        let read_clocks = || (self.wall_time(node, attempt.now), local);
        Some(match core.admit((min_version, kind), shared, read_clocks) {
            Ok((kind, time)) => (kind, Admission::Admitted(time)),
            Err(_) => (kind, Admission::TooEarly(min_version)),
        })
    }

    /// A request that is not watched: a plain command, or that of `checkpoint` if the payload asks for one.
    pub(crate) fn plain(&self, attempt: WriteAttempt<'_>) -> Encoded {
        let (time, early) = attempt.admission.time_and_mark();
        let head = if attempt.payload.starts_with(SAVE) {
            Kind::Checkpoint.bare(None)
        } else {
            Kind::Command.bare(Some(time))
        };
        Encoded { request: with_payload(&head, attempt.payload), early }
    }

    /// The request of `write`, or perhaps of `write_once` if it `may_be_once`.
    pub(crate) fn write(
        &mut self,
        attempt: WriteAttempt<'_>,
        token: u64,
        may_be_once: bool,
    ) -> Result<Encoded, Violation> {
        let kind = Kind::of_write(if may_be_once { self.choose_id() } else { None });
        self.begin(attempt, kind, token, Duration::ZERO)
    }

    /// The request of `write_anywhere`, `write_once_anywhere` or `write_idempotent`.
    pub(crate) fn forward(
        &mut self,
        attempt: WriteAttempt<'_>,
        token: u64,
        timeout: Duration,
    ) -> Result<Encoded, Violation> {
        let (kind, admission) = match self.choose_key(attempt) {
            Some(keyed) => keyed,
            None => (Kind::of_write(self.choose_id()), attempt.admission),
        };
        self.begin(WriteAttempt { admission, ..attempt }, kind, token, timeout)
    }

    /// Begins a write that may be repeated for `timeout`.
    fn begin(
        &mut self,
        attempt: WriteAttempt<'_>,
        kind: Kind,
        token: u64,
        timeout: Duration,
    ) -> Result<Encoded, Violation> {
        let checked = attempt.service.core.check_client(kind);
        checked.map_err(|why| Violation::new("outcomes", format!("{kind:?} is refused as {why:?}")))?;
        let (time, early) = attempt.admission.time_and_mark();
        self.forwarded.push(Forwarded {
            head: kind.bare(Some(time)),
            early,
            retries: Retries::new(kind, timeout),
            begun: attempt.now,
            applied: None,
            is_denied: false,
        });
        Ok(self.request_of_attempt(self.forwarded.len() - 1, token, attempt.payload))
    }

    fn request_of_attempt(&mut self, index: usize, token: u64, payload: &[u8]) -> Encoded {
        self.by_token.insert(token, index);
        self.by_payload.insert(checksum(payload), index);
        let write = &mut self.forwarded[index];
        if let Some(stamped) = write.early.as_ref().and_then(|early| early.stamped()) {
            write.head = stamped.slice(..stamped.len() - payload_of(stamped).len());
            write.early = None;
        }
        Encoded { request: with_payload(&write.head, payload), early: write.early.clone() }
    }

    /// Handles the abort of the request with this token. Returns the time limit of a [`retry`](Self::retry),
    /// if the core wants one.
    pub(crate) fn failed(
        &mut self,
        token: u64,
        failure: Failure,
        now: Instant,
    ) -> Result<Option<Duration>, Violation> {
        let Some(&index) = self.by_token.get(&token) else { return Ok(None) };
        let write = &mut self.forwarded[index];
        let elapsed = now.since(write.begun);
        let next = write.retries.failed(failure, elapsed);
        write.is_denied = next == Next::Fail && failure != Failure::Unknown;
        write.check_denial()?;
        Ok((next == Next::Retry).then(|| write.retries.time_left(elapsed)))
    }

    /// The request to forward in place of the one with the token `failed`.
    pub(crate) fn retry(&mut self, failed: u64, token: u64, payload: &[u8]) -> Encoded {
        self.request_of_attempt(self.by_token[&failed], token, payload)
    }

    /// Whether a primary has proposed the digest of a spoiled state as the agreed one.
    pub(crate) const fn has_spoiled_digest(&self) -> bool {
        self.is_spoiled_proposed || !self.spoiled.is_empty()
    }

    pub(crate) fn set_version(&self) -> u32 {
        self.forks.audits().map(Audit::version).max().unwrap_or_default()
    }

    /// Records whether a primary proposes the digest of a spoiled state as the agreed one.
    pub(crate) fn proposed(&mut self, vote: &Vote) {
        let mut digests = vote.request_slices().filter_map(agreed_digest_in);
        self.is_spoiled_proposed |= digests.any(|record| is_of_spoiled_state(record.digest));
    }

    /// Checks the execution of a vote. Call it for every execution at every member, replays included.
    pub(crate) fn executed(&mut self, vote: &Vote, executed: &Executed) -> Check {
        let has_failed_at_once = executed.error.is_some() && executed.outcomes.is_empty();
        if has_failed_at_once {
            return Ok(());
        }
        let branch = self.forks.follow(vote.decree(), executed.from, executed.to)?;
        branch.audit.executed(vote, executed)?;
        for ((index, request), done) in (0..).zip(vote.request_slices()).zip(&executed.outcomes) {
            let position = Position { decree: vote.decree(), index };
            let payload = payload_of(request);
            if payload.starts_with(POISON) || payload.starts_with(STRAY) {
                self.planted.insert(position);
            }
            if let Some(record) = agreed_digest_in(request)
                && !self.agreed.contains_key(&record.decree)
            {
                self.agreed.insert(record.decree, vote.decree());
                if is_of_spoiled_state(record.digest) {
                    self.spoiled.push(record);
                }
            }
            if let Done::Repeated(_) = done {
                self.repeats_executed += 1;
                if let Ok(Request { kind: Kind::Keyed(key), .. }) = Request::parse(request) {
                    self.repeats_across_resets += u64::from(branch.audit.is_reset_since_use(&key, position));
                }
            }
            // Of all attempts of a forwarded write, only one may be applied.
            if let Done::Applied(_) = done
                && let Some(&write_index) = self.by_payload.get(&checksum(payload))
            {
                let first = *branch.writes.entry(write_index).or_insert(position);
                let write = &mut self.forwarded[write_index];
                write.applied = Some(position);
                if first != position {
                    return Err(Violation::new(
                        "at most once",
                        format!("a write is applied at {first:?} and {position:?}"),
                    ));
                }
                write.check_denial()?;
            }
        }
        Ok(())
    }
}
