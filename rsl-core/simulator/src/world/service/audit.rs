//! Checks the promises of `write_once`, of idempotency keys, and of the set's time and version. It uses the
//! whole history, and not the core's table of clients.

use std::collections::BTreeMap;

use rsl_core_node::replicated::{
    Done, KEY_COST, Key, Kind, NoAnswer, Position, Request, RequestHash, RequestId, Time,
};
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::{Vote, checksum};

use super::build::needed_version;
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
    /// The numbered requests, by client and number.
    applied: BTreeMap<(u64, u64), AppliedRequest>,
    /// The time and the version of the set after each decree.
    set_after: BTreeMap<Decree, SetState>,
    /// By how many microseconds the time has gone back in each decree that has reset it.
    resets: BTreeMap<Decree, u64>,
    /// Each use of an idempotency key, by the key's hash and the request's position.
    keys: BTreeMap<(u64, Position), KeyUse>,
}

#[derive(Clone, Debug)]
struct AppliedRequest {
    position: Position,
    answer: Vec<u8>,
    fingerprint: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct SetState {
    time: Time,
    version: u32,
}

/// The answer that a request must get instead of being applied.
type StoredAnswer = Result<Vec<u8>, NoAnswer>;

/// A request that was applied under a key.
#[derive(Clone, Debug)]
struct KeyUse {
    /// The end of its retention, on a clock without resets.
    until: u64,
    answer: Vec<u8>,
    command: Vec<u8>,
    request: Option<RequestHash>,
}

impl Audit {
    pub(super) fn is_applied(&self, id: RequestId) -> bool {
        self.applied.contains_key(&(id.client, id.number))
    }

    /// Keeps the history up to this decree, where another one branches off.
    pub(super) fn forget_after(&mut self, last: Decree) {
        self.applied.retain(|_, request| request.position.decree <= last);
        self.set_after.retain(|decree, _| *decree <= last);
        self.resets.retain(|decree, _| *decree <= last);
        self.keys.retain(|(_, position), _| position.decree <= last);
    }

    /// Whether the time has been reset between the last use of a key and this position.
    pub(super) fn is_reset_since_use(&self, key: &Key, position: Position) -> bool {
        let Some((used_at, _)) = self.last_use(key.hash[0], position) else { return false };
        self.resets.range(used_at.decree..position.decree).next().is_some()
    }

    /// The last use of the key with this hash before a position.
    fn last_use(&self, hash: u64, before: Position) -> Option<(Position, &KeyUse)> {
        let ((_, position), key_use) =
            self.keys.range((hash, Position::default())..(hash, before)).next_back()?;
        Some((*position, key_use))
    }

    /// Like `last_use`, but `None` if the retention of that use has ended by `now`.
    fn retained_use(&self, hash: u64, before: Position, now: u64) -> Option<&KeyUse> {
        let (_, key_use) = self.last_use(hash, before)?;
        (now < key_use.until).then_some(key_use)
    }

    /// The set's time in microseconds, with its resets undone. Only those after the first use of any key
    /// count.
    fn time_without_resets(&self, time: Time, decree: Decree) -> u64 {
        let Some(first_use) = self.keys.keys().map(|(_, position)| position.decree).min() else {
            return time.0;
        };
        let resets = self.resets.range(..=decree).filter(|(reset_in, _)| **reset_in > first_use);
        time.0 + resets.map(|(_, micros)| micros).sum::<u64>()
    }

    /// The version of the set after the newest decree that any member has executed.
    pub(super) fn version(&self) -> u32 {
        self.set_after.last_key_value().map_or(0, |(_, set)| set.version)
    }

    /// Checks the outcome of each request of a decree, and the resulting time and version of the set.
    pub(super) fn executed(&mut self, vote: &Vote, executed: &Executed) -> Check {
        let Executed { outcomes, commands, time, .. } = executed;
        // An error that ends the member leaves some requests without an outcome to check.
        let is_cut_short = executed.error.is_some() && outcomes.len() < vote.request_count() as usize;
        if is_cut_short {
            return Ok(());
        }
        let decree = vote.decree();
        let applied = outcomes.iter().filter(|done| matches!(done, Done::Applied(_))).count() as u64;
        if outcomes.len() != vote.request_count() as usize || applied != *commands {
            let text = format!("decree {decree} applies {commands} commands, with the outcomes {outcomes:?}");
            return Err(Violation::new("outcomes", text));
        }

        // Derive the time and the version from those of the previous decree, and from the requests.
        let previous = self.set_after.range(..decree).next_back().map(|(_, set)| *set).unwrap_or_default();
        let mut latest_time = previous.time;
        let mut version = previous.version;
        let mut time_of_reset = None;
        if *time < previous.time {
            self.resets.insert(decree, previous.time.0 - time.0);
        }
        for ((index, request), done) in (0..).zip(vote.request_slices()).zip(outcomes) {
            let request =
                Request::parse(request).map_err(|error| Violation::new("simulator", error.to_string()))?;
            latest_time = latest_time.max(request.time.unwrap_or_default());
            match request.kind {
                Kind::Version(higher) => version = version.max(higher),
                Kind::ResetTime => time_of_reset = request.time,
                kind if kind.has_command() && needed_version(request.command) > previous.version => {
                    return Err(Violation::new(
                        "V7-53",
                        format!("a command of decree {decree} needs more than version {}", previous.version),
                    ));
                }
                _ => {}
            }
            let is_skipped_poison = *done == Done::Skipped && request.command.starts_with(POISON);
            if !is_skipped_poison {
                self.check_outcome(&request, Position { decree, index }, *time, done)?;
            }
        }

        if executed.version != version {
            return Err(Violation::new(
                "V7-53",
                format!("decree {decree} is applied in version {}, not {version}", executed.version),
            ));
        }
        if *time != time_of_reset.unwrap_or(latest_time) {
            let text = format!("decree {decree} has {time:?}, and the latest in the log is {latest_time:?}");
            return Err(Violation::new("time never goes back", text));
        }
        self.set_after.insert(decree, SetState { time: *time, version });
        Ok(())
    }

    /// Checks that a request has ended as its kind and the history demand.
    fn check_outcome(
        &mut self,
        request: &Request<'_>,
        position: Position,
        time: Time,
        done: &Done<Vec<u8>>,
    ) -> Check {
        let fingerprint = fingerprint(request.command);
        match (request.kind, done) {
            (Kind::Keyed(key), _) => self.check_keyed(key, request, position, time, done),
            (Kind::Numbered(id) | Kind::Checked(id), Done::Applied(answer)) => {
                if self.answer_to_repeat(id, fingerprint, position).is_some() {
                    let text = format!(
                        "{id:?} is applied at {position:?}, after itself or a later request of its client"
                    );
                    return Err(Violation::new("at most once", text));
                }
                self.applied.entry((id.client, id.number)).or_insert_with(|| AppliedRequest {
                    position,
                    answer: answer.clone(),
                    fingerprint,
                });
                Ok(())
            }
            (Kind::Numbered(id) | Kind::Checked(id), Done::Repeated(answer)) => {
                self.check_repeat(id, fingerprint, position, answer)
            }
            // The library's other requests have no outcome of their own, and end like an alarm.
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
            (kind, done) => {
                Err(Violation::new("outcomes", format!("{kind:?} at {position:?} ends as {done:?}")))
            }
        }
    }

    /// A key is applied once within its retention, and a request is refused only for a stated reason [V7-62].
    fn check_keyed(
        &mut self,
        key: Key,
        request: &Request<'_>,
        position: Position,
        time: Time,
        done: &Done<Vec<u8>>,
    ) -> Check {
        let hash = key.hash[0];
        let now = self.time_without_resets(time, position.decree);
        let retained = self.retained_use(hash, position, now);
        // `turned_back` undoes the resets in the request's time, as `now` does in the set's.
        let submitted_at = request.time.unwrap_or_default().0 + key.turned_back;
        let is_too_old = submitted_at + key.retention <= now;

        // The lasting keys outlive every run, unless an incident has taken the set's time into the future.
        let has_expired = retained.is_none() && (is_too_old || self.last_use(hash, position).is_some());
        if hash < LASTING_KEYS && has_expired {
            let is_ahead = |time: Time| time.0 > EPOCH + YEAR / 2;
            let was_ever_ahead = is_ahead(time) || self.set_after.values().any(|set| is_ahead(set.time));
            if !was_ever_ahead {
                let text = format!("{key:?} has expired at {position:?}, within its retention");
                return Err(Violation::new("V7-62", text));
            }
        }

        // The hashes of the requests decide if both have one. Beside its hash, the first request has no
        // fingerprint, so only the same bytes repeat it.
        let is_repeat_of = |first: &KeyUse| match (first.request, key.request) {
            (Some(first_hash), Some(later_hash)) => first_hash == later_hash,
            (Some(_), None) => first.command == request.command,
            (None, _) => fingerprint(&first.command) == fingerprint(request.command),
        };
        let is_table_full = || {
            let retained_keys = (0..KEYS).filter(|hash| self.retained_use(*hash, position, now).is_some());
            retained_keys.count() as u64 >= key.memory / KEY_COST
        };
        // `None` means that the request must be applied.
        let expected: Option<StoredAnswer> = match retained {
            Some(first) if is_repeat_of(first) => Some(Ok(first.answer.clone())),
            Some(_) => Some(Err(NoAnswer::OtherCommand)),
            None if is_too_old => Some(Err(NoAnswer::KeyExpired)),
            None if is_table_full() => Some(Err(NoAnswer::KeysFull)),
            None => None,
        };
        match (expected, done) {
            (None, Done::Applied(answer)) => {
                self.keys.entry((hash, position)).or_insert(KeyUse {
                    until: now + key.retention,
                    answer: answer.clone(),
                    command: request.command.to_vec(),
                    request: key.request,
                });
                Ok(())
            }
            (Some(expected), Done::Repeated(answer)) if expected == *answer => Ok(()),
            (expected, _) => Err(Violation::new(
                "V7-62",
                format!("{key:?} at {position:?} ends as {done:?}, not {expected:?}"),
            )),
        }
    }

    /// The answer that a repeat at this position must get, or `None` for a new request. The clients are too
    /// few for the set to evict any.
    fn answer_to_repeat(&self, id: RequestId, fingerprint: u64, position: Position) -> Option<StoredAnswer> {
        let same_or_later = self.applied.range((id.client, id.number)..=(id.client, u64::MAX));
        let ((_, number), newest) =
            same_or_later.take_while(|(_, request)| request.position < position).last()?;
        Some(if *number != id.number {
            Err(NoAnswer::Outdated)
        } else if newest.fingerprint != fingerprint {
            Err(NoAnswer::OtherCommand)
        } else {
            Ok(newest.answer.clone())
        })
    }

    /// Checks the answer that a repeat of a numbered request has got.
    pub(super) fn check_repeat(
        &self,
        id: RequestId,
        fingerprint: u64,
        position: Position,
        answer: &StoredAnswer,
    ) -> Check {
        let expected = self.answer_to_repeat(id, fingerprint, position);
        if expected.as_ref() == Some(answer) {
            return Ok(());
        }
        Err(Violation::new(
            "a repeat gets the first answer",
            format!("({id:?}, {fingerprint}) gets {answer:?} at {position:?}, not {expected:?}"),
        ))
    }
}
