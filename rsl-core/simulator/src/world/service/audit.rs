//! Checks the promises of `write_once`, of idempotency keys, and of the set's time and version. It uses the
//! whole history, and not the core's table of clients.

use std::collections::BTreeMap;

use rsl_core_node::replicated::{
    Done, KEY_COST, Key, Kind, NoAnswer, Position, Request, RequestHash, RequestId, Time,
};
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::{Vote, checksum};

use super::build::needs;
use super::population::{EPOCH, KEYS, LASTING_KEYS, YEAR};
use super::{Executed, POISON};
use crate::checks::checker::Violation;

pub(super) type Check = Result<(), Violation>;

/// Every attempt has its own payload. This fingerprint lets most payloads count as the same command, and a
/// few as a different one.
pub(super) fn fingerprint(command: &[u8]) -> u64 {
    u64::from(checksum(command).is_multiple_of(8))
}

#[derive(Clone, Debug, Default)]
pub(super) struct Audit {
    /// Where each numbered request was applied, its answer and its fingerprint, by client and number.
    applied: BTreeMap<(u64, u64), (Position, Vec<u8>, u64)>,
    /// The time and the version of the set after each decree.
    times: BTreeMap<Decree, (Time, u32)>,
    /// By how many microseconds the time has gone back in each decree that has reset it.
    resets: BTreeMap<Decree, u64>,
    /// Each use of an idempotency key, by the key's hash and the request's position.
    keys: BTreeMap<(u64, Position), KeyUse>,
}

/// A request that was applied under a key.
#[derive(Clone, Debug)]
struct KeyUse {
    /// The end of its retention, on a clock without resets.
    until: u64,
    answer: Vec<u8>,
    fingerprint: u64,
    request: Option<RequestHash>,
}

impl Audit {
    pub(super) fn is_applied(&self, id: RequestId) -> bool {
        self.applied.contains_key(&(id.client, id.number))
    }

    /// Keeps the history up to this decree, where another one branches off.
    pub(super) fn forget_after(&mut self, last: Decree) {
        self.applied.retain(|_, (at, ..)| at.decree <= last);
        self.times.retain(|decree, _| *decree <= last);
        self.resets.retain(|decree, _| *decree <= last);
        self.keys.retain(|(_, at), _| at.decree <= last);
    }

    /// Whether the time has been reset between the last use of a key and this position.
    pub(super) fn is_reset_since_use(&self, key: &Key, at: Position) -> bool {
        let used = self.keys.range((key.hash[0], Position::default())..(key.hash[0], at)).next_back();
        used.is_some_and(|((_, used), _)| self.resets.range(used.decree..at.decree).next().is_some())
    }

    /// The version of the set after the newest decree that any member has executed.
    pub(super) fn version(&self) -> u32 {
        self.times.last_key_value().map_or(0, |(_, (_, version))| *version)
    }

    /// Checks the outcome of each request of a decree, and the resulting time and version of the set.
    pub(super) fn executed(&mut self, vote: &Vote, executed: &Executed) -> Check {
        let Executed { outcomes, commands, time, .. } = executed;
        if executed.error.is_some() && outcomes.len() < vote.request_count() as usize {
            return Ok(());
        }
        let decree = vote.decree();
        let applied = outcomes.iter().filter(|done| matches!(done, Done::Applied(_))).count() as u64;
        if outcomes.len() != vote.request_count() as usize || applied != *commands {
            let text = format!("decree {decree} applies {commands} commands, with the outcomes {outcomes:?}");
            return Err(Violation::new("outcomes", text));
        }
        // Derive the time and the version from those of the previous decree, and from the requests.
        let (mut latest, mut version) =
            self.times.range(..decree).next_back().map(|(_, both)| *both).unwrap_or_default();
        let before = version;
        let mut reset = None;
        if *time < latest {
            self.resets.insert(decree, latest.0 - time.0);
        }
        for ((index, request), done) in (0..).zip(vote.request_slices()).zip(outcomes) {
            let request =
                Request::parse(request).map_err(|error| Violation::new("simulator", error.to_string()))?;
            latest = latest.max(request.time.unwrap_or_default());
            match request.kind {
                Kind::Version(higher) => version = version.max(higher),
                Kind::ResetTime => reset = request.time,
                kind if kind.has_command() && needs(request.command) > before => {
                    return Err(Violation::new(
                        "V7-53",
                        format!("a command of decree {decree} needs more than version {before}"),
                    ));
                }
                _ => {}
            }
            if *done != Done::Skipped || !request.command.starts_with(POISON) {
                self.outcome(&request, (Position { decree, index }, *time), done)?;
            }
        }
        if executed.version != version {
            return Err(Violation::new(
                "V7-53",
                format!("decree {decree} is applied in version {}, not {version}", executed.version),
            ));
        } else if *time != reset.unwrap_or(latest) {
            let text = format!("decree {decree} has {time:?}, and the latest in the log is {latest:?}");
            return Err(Violation::new("time never goes back", text));
        }
        self.times.insert(decree, (*time, version));
        Ok(())
    }

    /// Checks that a request has ended as its kind and the history demand.
    fn outcome(
        &mut self,
        request: &Request<'_>,
        (at, time): (Position, Time),
        done: &Done<Vec<u8>>,
    ) -> Check {
        let fingerprint = fingerprint(request.command);
        match (request.kind, done) {
            (Kind::Keyed(key), _) => self.keyed(key, request, (at, time), done),
            (Kind::Numbered(id) | Kind::Checked(id), Done::Applied(answer)) => {
                if self.due_to_repeat((id, fingerprint), at).is_some() {
                    let text =
                        format!("{id:?} is applied at {at:?}, after itself or a later request of its client");
                    return Err(Violation::new("at most once", text));
                }
                self.applied
                    .entry((id.client, id.number))
                    .or_insert_with(|| (at, answer.clone(), fingerprint));
                Ok(())
            }
            (Kind::Numbered(id) | Kind::Checked(id), Done::Repeated(answer)) => {
                self.repeated((id, fingerprint), at, answer)
            }
            (Kind::Command, Done::Applied(_))
            | (Kind::Checkpoint, Done::Checkpoint)
            | (
                Kind::Alarm
                | Kind::Check { .. }
                | Kind::Version(_)
                | Kind::ResetTime
                | Kind::Skip(_)
                | Kind::Digest(_)
                | Kind::Readable(_),
                Done::Alarm,
            ) => Ok(()),
            (kind, done) => Err(Violation::new("outcomes", format!("{kind:?} at {at:?} ends as {done:?}"))),
        }
    }

    /// A key is applied once within its retention, and a request is refused only for a stated reason [V7-62].
    fn keyed(
        &mut self,
        key: Key,
        request: &Request<'_>,
        (at, time): (Position, Time),
        done: &Done<Vec<u8>>,
    ) -> Check {
        let fingerprint = fingerprint(request.command);
        // `now` is the set's time with its resets undone. Only those after the first use of any key count.
        let first = self.keys.keys().map(|(_, at)| at.decree).min();
        let undone =
            self.resets.range(..=at.decree).filter(|(decree, _)| first.is_some_and(|first| first < **decree));
        let now = time.0 + undone.map(|(_, by)| by).sum::<u64>();
        // The last use of a key before this request, unless it has expired.
        let kept = |key: u64| {
            let last = self.keys.range((key, Position::default())..(key, at)).next_back();
            last.map(|(_, last)| last).filter(|last| now < last.until)
        };
        let is_old = request.time.unwrap_or_default().0 + key.turned_back + key.retention <= now;
        let is_repeat_of = |first: &KeyUse| match first.request.zip(key.request) {
            Some((first, later)) => first == later,
            None => first.fingerprint == fingerprint,
        };
        // The answer that the request must get in place of being applied, if any.
        let due = match kept(key.hash[0]) {
            Some(first) if is_repeat_of(first) => Some(Ok(first.answer.clone())),
            Some(_) => Some(Err(NoAnswer::OtherCommand)),
            None if is_old => Some(Err(NoAnswer::KeyExpired)),
            None => ((0..KEYS).filter_map(kept).count() as u64 >= key.memory / KEY_COST)
                .then_some(Err(NoAnswer::KeysFull)),
        };
        // The lasting keys outlive every run, unless an incident has taken the set's time into the future.
        let is_ahead = |time: &Time| time.0 > EPOCH + YEAR / 2;
        let was_used =
            self.keys.range((key.hash[0], Position::default())..(key.hash[0], at)).next().is_some();
        if key.hash[0] < LASTING_KEYS
            && kept(key.hash[0]).is_none()
            && (was_used || is_old)
            && !self.times.values().map(|(time, _)| time).chain([&time]).any(is_ahead)
        {
            return Err(Violation::new(
                "V7-62",
                format!("{key:?} has expired at {at:?}, within its retention"),
            ));
        }
        match (due, done) {
            (None, Done::Applied(answer)) => {
                self.keys.entry((key.hash[0], at)).or_insert(KeyUse {
                    until: now + key.retention,
                    answer: answer.clone(),
                    fingerprint,
                    request: key.request,
                });
                Ok(())
            }
            (Some(due), Done::Repeated(answer)) if due == *answer => Ok(()),
            (due, _) => {
                Err(Violation::new("V7-62", format!("{key:?} at {at:?} ends as {done:?}, not {due:?}")))
            }
        }
    }

    /// The answer that a repeat at this position must get, or `None` for a new request. The clients are too
    /// few for the set to evict any.
    fn due_to_repeat(
        &self,
        (id, fingerprint): (RequestId, u64),
        at: Position,
    ) -> Option<Result<Vec<u8>, NoAnswer>> {
        let not_lower = self.applied.range((id.client, id.number)..=(id.client, u64::MAX));
        let ((_, number), (_, answer, of_first)) =
            not_lower.take_while(|(_, (first, ..))| *first < at).last()?;
        Some(match (*number == id.number, *of_first == fingerprint) {
            (true, true) => Ok(answer.clone()),
            (true, false) => Err(NoAnswer::OtherCommand),
            (false, _) => Err(NoAnswer::Outdated),
        })
    }

    pub(super) fn repeated(
        &self,
        id: (RequestId, u64),
        at: Position,
        answer: &Result<Vec<u8>, NoAnswer>,
    ) -> Check {
        let due = self.due_to_repeat(id, at);
        if due.as_ref() == Some(answer) {
            return Ok(());
        }
        Err(Violation::new(
            "a repeat gets the first answer",
            format!("{id:?} gets {answer:?} at {at:?}, not {due:?}"),
        ))
    }
}
