//! The clients of a service. They turn payloads into requests by the rules of the core, and check what
//! becomes of them.
//!
//! A repeat has the id of the first request but a different payload, because the history identifies a request
//! by its bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rsl_core_node::replicated::{
    Basis, DigestRecord, Done, Failure, KEY_COST, Key, Kind, Next, Position, Request, RequestId, Retries,
    Submission, Time, TooEarly,
};
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::{Vote, checksum};

use super::application::is_of_spoiled_state;
use super::audit::{Audit, Check, fingerprint};
use super::build::needs;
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
/// How far a wrong clock is off, in microseconds.
pub(crate) const YEAR: u64 = 365 * 86_400_000_000;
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

/// A unique payload that is given to a member.
#[derive(Clone, Copy)]
pub(crate) struct WriteAttempt<'a> {
    pub(crate) service: &'a Service,
    /// What [`Population::admit`] has returned.
    pub(crate) time: Option<Time>,
    pub(crate) now: Instant,
    /// The node and the reading of its monotonic clock. `None` if the service runs without a node.
    pub(crate) member: Option<(usize, Instant)>,
    pub(crate) payload: &'a [u8],
}

/// One write at any member, with all its attempts.
#[derive(Clone, Debug)]
struct Forwarded {
    head: Bytes,
    retries: Retries,
    begun: Instant,
    applied: Option<Position>,
    /// The caller was told that the write is never executed.
    is_denied: bool,
}

impl Forwarded {
    fn check(&self) -> Check {
        let Some(at) = self.applied else { return Ok(()) };
        if !self.is_denied {
            return Ok(());
        }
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
    /// How many microseconds each node's wall clock is ahead.
    skews: BTreeMap<usize, u64>,
    /// The node whose clock may be wrong. `wrong_clock` says whether that clock is ahead, and until when it
    /// is wrong.
    pub(crate) bad_clock: Option<usize>,
    wrong_clock: (bool, Instant),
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
    /// The place in `forwarded` of each attempt, by its token and by the checksum of its request.
    by_token: BTreeMap<u64, usize>,
    by_request: BTreeMap<u64, usize>,
    forks: Forks,
    /// How often a member has answered a repeat: from its table at once, and when it executed the repeat.
    pub(crate) repeats_kept_out: u64,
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
            wrong_clock: Default::default(),
            planted: BTreeSet::new(),
            agreed: BTreeMap::new(),
            spoiled: Vec::new(),
            is_spoiled_proposed: false,
            forwarded: Vec::new(),
            by_token: BTreeMap::new(),
            by_request: BTreeMap::new(),
            forks: Forks::new(),
            repeats_kept_out: 0,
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
        let right = EPOCH + now.0 + *self.skews.entry(node).or_insert_with(|| self.rng.below(MAX_SKEW));
        match self.wrong_clock {
            (ahead, until) if self.bad_clock == Some(node) && now < until => {
                Time(if ahead { right + YEAR } else { right - YEAR })
            }
            _ => Time(right),
        }
    }

    pub(crate) const fn set_wrong_clock(&mut self, ahead: bool, until: Instant) {
        self.wrong_clock = (ahead, until);
    }

    /// Asks the core whether a command may enter the log at `now`, when the node's own clock shows `local`. A
    /// command that needs a later version of the set is replaced. Returns the time for the request, or `None`
    /// if the client has to wait.
    pub(crate) fn admit(
        &mut self,
        service: &Service,
        (node, now, local): (usize, Instant, Instant),
        payload: &mut Vec<u8>,
    ) -> Result<Option<Option<Time>>, Violation> {
        match service
            .core
            .admit((needs(payload), Kind::Command), &service.shared, || (self.wall_time(node, now), local))
            .map(|(_, time)| time)
        {
            Ok(Some(time)) if time.0 > EPOCH + now.0 + MAX_AHEAD => Err(Violation::new(
                "V7-51",
                format!("node {node} writes {time:?}, which only a minority of the clocks shows"),
            )),
            Ok(time) => Ok(Some(time)),
            Err(TooEarly::Clocks | TooEarly::Keys { .. }) => Ok(None),
            Err(TooEarly::Version { .. }) => {
                *payload = without_version(std::mem::take(payload));
                self.admit(service, (node, now, local), payload)
            }
        }
    }

    /// Numbers half of the writes. A client mostly repeats its request until it is applied, and sometimes
    /// afterwards.
    fn choose_id(&mut self) -> Option<RequestId> {
        let client = self.rng.index(2 * CLIENTS);
        let number = self.numbers.get_mut(client)?;
        let last = RequestId { client: client as u64, number: *number };
        let is_applied = self.forks.audits().any(|audit| audit.is_applied(last));
        *number += u64::from(self.rng.chance(if is_applied { 700 } else { 200 }));
        let is_delayed = self.rng.chance(50);
        Some(RequestId { number: *number - u64::from(is_delayed), ..last })
    }

    /// Gives some writes an idempotency key, if the core admits one. The keys are few, so each recurs before
    /// and after it expires.
    fn choose_key(&mut self, at: WriteAttempt<'_>) -> Option<(Kind, Option<Time>)> {
        let (node, local) = at.member?;
        if !self.rng.chance(300) {
            return None;
        }
        let core = &at.service.core;
        let shared = &at.service.shared;
        let hash = self.rng.below(KEYS);
        let short = self.rng.pick(&[1_000_000, 3_000_000, 20_000_000]);
        let retention = if hash < LASTING_KEYS { YEAR / 365 } else { short };
        let memory = KEY_COST * self.rng.pick(&[8, KEYS, KEYS]);
        let plain = core.key([hash, 0], retention, memory);
        // Mix `write_with_key` (`None`) and `write_idempotent` under one key. The latter has one of two
        // request hashes, whatever the command's fingerprint is.
        let request = match checksum(at.payload) % 7 {
            0 | 1 => None,
            2 | 3 => Some([1; 32]),
            _ => Some([2; 32]),
        };
        let mut admit =
            |key| core.admit((0, Kind::Keyed(key)), shared, || (self.wall_time(node, at.now), local));
        match admit(Key { request, ..plain }) {
            Err(TooEarly::Keys { .. }) => admit(plain).ok(),
            admitted => admitted.ok(),
        }
    }

    /// The request of `write`, or of `checkpoint` if the payload asks for one.
    pub(crate) fn plain(&self, at: WriteAttempt<'_>) -> Bytes {
        let head = if at.payload.starts_with(SAVE) {
            Kind::Checkpoint.bare(None)
        } else {
            Kind::Command.bare(at.time)
        };
        with_payload(&head, at.payload)
    }

    /// The request of `write` or `write_once`. If the member does not submit a numbered request, a plain one
    /// takes its place.
    pub(crate) fn write(&mut self, at: WriteAttempt<'_>, is_leader: bool) -> Result<Bytes, Violation> {
        let Some(id) = self.choose_id() else { return Ok(self.plain(at)) };
        let core = &at.service.core;
        let numbered = (id, fingerprint(at.payload));
        match core.submit_numbered((id, core.fingerprint(at.payload)), is_leader, || {
            Kind::Numbered(id).bare(at.time)
        }) {
            Submission::Submitted(head) => return Ok(with_payload(&head, at.payload)),
            Submission::Known(answer) => {
                self.repeats_kept_out += 1;
                let next = core.state().next_position();
                let (audit, next) = self.forks.audit_at(at.service.state_id(), next)?;
                audit.repeated(numbered, next, &answer)?;
            }
            Submission::NotLeader | Submission::Recovering => {}
        }
        Ok(self.plain(at))
    }

    /// The request of `write_anywhere`, `write_once_anywhere`, `write_idempotent` or `write_with_key`.
    pub(crate) fn forward(
        &mut self,
        at: WriteAttempt<'_>,
        token: u64,
        timeout: Duration,
    ) -> Result<Bytes, Violation> {
        let (kind, time) =
            self.choose_key(at).unwrap_or_else(|| (Kind::forwarded(self.choose_id()), at.time));
        let retries = at.service.core.begin_forwarding(kind, timeout);
        let retries =
            retries.map_err(|why| Violation::new("outcomes", format!("{kind:?} is refused as {why:?}")))?;
        let head = kind.bare(time);
        self.forwarded.push(Forwarded { head, retries, begun: at.now, applied: None, is_denied: false });
        Ok(self.attempt(self.forwarded.len() - 1, token, at.payload))
    }

    fn attempt(&mut self, write: usize, token: u64, payload: &[u8]) -> Bytes {
        let request = with_payload(&self.forwarded[write].head, payload);
        self.by_token.insert(token, write);
        self.by_request.insert(checksum(&request), write);
        request
    }

    /// Handles the abort of the request with this token. Returns the time limit of a [`retry`](Self::retry),
    /// if the core wants one.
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

    pub(crate) fn set_version(&self) -> u32 {
        self.forks.audits().map(Audit::version).max().unwrap_or_default()
    }

    pub(crate) fn proposed(&mut self, vote: &Vote) {
        self.is_spoiled_proposed |= vote.request_slices().any(|request| {
            matches!(Request::parse(request), Ok(Request { kind: Kind::Digest(record), .. })
                if !matches!(record.basis, Basis::OlderBuild(_)) && is_of_spoiled_state(record.digest))
        });
    }

    /// Checks the execution of a vote. Call it for every execution at every member, replays included.
    pub(crate) fn executed(&mut self, vote: &Vote, executed: &Executed) -> Check {
        if executed.error.is_some() && executed.outcomes.is_empty() {
            return Ok(());
        }
        let branch = self.forks.follow(vote.decree(), executed.from, executed.to)?;
        branch.audit.executed(vote, executed)?;
        for ((index, request), done) in (0..).zip(vote.request_slices()).zip(&executed.outcomes) {
            if [POISON, STRAY].iter().any(|start| payload_of(request).starts_with(*start)) {
                self.planted.insert(Position { decree: vote.decree(), index });
            }
            if let Ok(Request { kind: Kind::Digest(record), .. }) = Request::parse(request)
                && !matches!(record.basis, Basis::OlderBuild(_))
                && !self.agreed.contains_key(&record.decree)
            {
                self.agreed.insert(record.decree, vote.decree());
                self.spoiled.extend(is_of_spoiled_state(record.digest).then_some(record));
            }
            self.repeats_executed += u64::from(matches!(done, Done::Repeated(_)));
            let at = Position { decree: vote.decree(), index };
            if let Done::Repeated(_) = done
                && let Ok(Request { kind: Kind::Keyed(key), .. }) = Request::parse(request)
            {
                self.repeats_across_resets += u64::from(branch.audit.is_reset_since_use(&key, at));
            }
            // Of all attempts of a forwarded write, only one may be applied.
            if let Done::Applied(_) = done
                && let Some(write) = self.by_request.get(&checksum(request))
            {
                let first = *branch.writes.entry(*write).or_insert(at);
                let write = &mut self.forwarded[*write];
                write.applied = Some(at);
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
