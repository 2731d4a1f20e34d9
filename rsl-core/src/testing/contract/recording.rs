//! Records the results of applying batches without any disturbance, and compares later repetitions with those
//! results.
//!
//! This is the base of the checks of `TestSet::shake`. A *subject* is one copy of the application under test,
//! and the *origin* creates subjects that all have the same initial state. The *view* is the test's function
//! that turns a state into a comparable value. A *disturbance* is an event such as a restart or a load, which
//! must not change any result.

use std::fmt::Debug;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;

use super::subject::{Origin, Subject, call_on_thread, catching_panic};
use crate::node::replicated::{Kind, RequestId, Time};
use crate::replicated::probe::Answers;
use crate::replicated::{Codec, Replicable};
use crate::testing::Flaw;
use crate::types::{Ballot, Decree, MemberId, ProtocolVersion};
use crate::wire::{Header, Vote, VoteContent};

/// The number of commands in each batch. Empty batches are skipped if the application has no clock. The first
/// batch is long, because the test's `view` function, which first runs after that batch, may expect a
/// non-empty state.
const BATCH_SIZES: [usize; 24] = [8, 1, 4, 0, 3, 2, 5, 0, 8, 1, 4, 0, 3, 2, 5, 0, 8, 1, 4, 0, 3, 2, 5, 3];
/// The total number of commands in all batches.
pub(in crate::testing) const COMMANDS: usize = 72;
/// The number of batches that a check applies between two disturbances, such as restarts or loads.
pub(super) const BATCHES_PER_ROUND: usize = 5;
/// One second in microseconds, the unit of the log's timestamps.
pub(super) const SECOND: u64 = 1_000_000;
/// The farthest that a batch advances the time to reach an alarm. An alarm more than a month ahead may stand
/// for "never".
const MAX_ALARM_DISTANCE: u64 = 31 * 86_400 * SECOND;

pub(super) const OTHER_DIGEST: &str = "another digest, although the view shows the same";

/// A batch, and the results of applying it.
pub(super) struct Step<V> {
    pub(super) vote: Vote,
    pub(super) time: Time,
    pub(super) answers: Answers,
    pub(super) view: V,
    pub(super) digest: Option<u64>,
    pub(super) alarm: Option<Time>,
}

impl<V> Step<V> {
    /// Returns the application's alarm time after this batch, if that time is in the future and at most
    /// `MAX_ALARM_DISTANCE` ahead.
    pub(super) fn pending_alarm(&self) -> Option<Time> {
        self.alarm.filter(|alarm| *alarm > self.time && alarm.0 - self.time.0 <= MAX_ALARM_DISTANCE)
    }
}

/// The batches of commands, and the results of applying them without any faults. A position in the recording
/// is the number of batches applied so far.
pub(super) struct Recording<'a, A, V> {
    pub(super) origin: &'a Origin<A>,
    commands: &'a [Vec<u8>],
    /// The test's function that turns a state into a value to compare.
    pub(super) view: &'a dyn Fn(&A) -> V,
    pub(super) steps: Vec<Step<V>>,
    /// How long the recording took in real time.
    pub(super) took: Duration,
    /// The wall-clock time one second after the recording ended. From then on, even a clock that counts only
    /// whole seconds shows a different time than during the recording.
    pub(super) later: SystemTime,
}

/// Builds the log entry for a batch. Every second command gets a new client id, so that the library's
/// metadata (`Notes`) has several entries for the store to keep.
pub(super) fn vote(decree: Decree, time: Time, commands: &[Vec<u8>]) -> Vote {
    let request = |(index, command): (u64, &Vec<u8>)| {
        let id = RequestId { client: (u64::MAX / 3) ^ (decree.0 << 8 | index), number: u64::MAX };
        let kind = if index % 2 == 0 { Kind::Numbered(id) } else { Kind::Command };
        Bytes::from([&kind.bare(Some(time))[..], command].concat())
    };
    let mut requests: Vec<_> = (0..).zip(commands).map(request).collect();
    if requests.is_empty() {
        requests.push(Kind::Alarm.bare(Some(time)));
    }
    vote_of(decree, requests)
}

pub(super) fn vote_of(decree: Decree, requests: Vec<Bytes>) -> Vote {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), decree, 1, Ballot::EMPTY);
    Vote::new(header, &VoteContent { requests, ..VoteContent::default() }).expect("the commands fit a vote")
}

/// Describes the first answer that differs between `expected` and `found`. Skips answers whose encoding is
/// not deterministic, such as a `HashSet`.
pub(super) fn first_answer_difference<T: Codec>(expected: &Answers, found: &Answers) -> Option<String> {
    let has_varying_encoding = |bytes: &Vec<u8>| {
        let recode = || {
            let mut again = Vec::new();
            T::decode(bytes).and_then(|answer| answer.encode(&mut again)).ok().map(|()| again)
        };
        let first = recode();
        (0..64).any(|_| recode() != first)
    };
    let show = |bytes: &[u8]| format!("`{}`", String::from_utf8_lossy(bytes).escape_debug());
    for (number, (expected, found)) in (1..).zip(expected.iter().zip(found)) {
        // An answer that cannot be encoded is not compared.
        let (Some(expected), Some(found)) = (expected, found) else { continue };
        if expected != found && !has_varying_encoding(expected) {
            return Some(format!(
                "command {number} is answered with {} instead of {}",
                show(found),
                show(expected)
            ));
        }
    }
    None
}

impl<'a, A: Replicable, V: PartialEq + Debug> Recording<'a, A, V> {
    /// Applies the commands for the first time and records the results. The timestamps start at the current
    /// system time, and the gaps between them grow from a millisecond to half a minute. An empty batch is
    /// applied at the application's alarm time, so that items expire whatever their lifetime is.
    pub(super) fn new(
        origin: &'a Origin<A>,
        commands: &'a [Vec<u8>],
        view: &'a dyn Fn(&A) -> V,
    ) -> Result<Self, Flaw> {
        Recording::record(origin, commands, view, &|steps, is_empty| {
            let Some(last) = steps.last() else {
                return Time::reaching(SystemTime::now()).max(origin.time());
            };
            // The gap starts at 1,000 µs, and doubles twice in every three batches.
            let usual = Time(last.time.0 + (1000 << (2 * steps.len() / 3)));
            match last.pending_alarm() {
                Some(alarm) if is_empty => alarm,
                _ => usual,
            }
        })
    }

    /// Records the same batches again, with timestamps shifted so that the first batch has the time `start`.
    pub(super) fn record_again(&self, start: Time) -> Result<Self, Flaw> {
        Recording::record(self.origin, self.commands, self.view, &|steps, _| {
            let since_first_batch = self.steps[steps.len()].time.0 - self.steps[0].time.0;
            Time(start.0 + since_first_batch)
        })
    }

    /// Applies the batches and records the results. `next_time` chooses each batch's time, given the steps
    /// recorded so far and whether the batch is empty.
    fn record(
        origin: &'a Origin<A>,
        commands: &'a [Vec<u8>],
        view: &'a dyn Fn(&A) -> V,
        next_time: &dyn Fn(&[Step<V>], bool) -> Time,
    ) -> Result<Self, Flaw> {
        let begun = Instant::now();
        let subject = origin.start()?;
        let mut steps = Vec::new();
        let mut unused_commands = commands;
        let keeps_time = subject.core.keeps_time();
        for count in BATCH_SIZES.into_iter().filter(|count| keeps_time || *count > 0) {
            let batch = steps.len() + 1;
            let time = next_time(&steps, count == 0);
            let commands = unused_commands.split_off(..count).expect("there are commands for all batches");
            let vote = vote(origin.decree(batch), time, commands);
            let answers = call_on_thread(|| subject.core.execute(&vote, || ())).map_err(Flaw::ApplyFails);
            let answers = answers
                .and_then(|answers| origin.check_notes(&subject, batch).map(|()| answers))
                .map_err(|flaw| flaw.in_context(&format!("in batch {batch}")))?;
            let view = subject.core.read(view);
            let alarm = subject.core.alarm();
            steps.push(Step { vote, time, answers, view, digest: subject.digest(), alarm });
        }
        let later = SystemTime::now() + Duration::from_secs(1);
        Ok(Recording { origin, commands, view, steps, took: begun.elapsed(), later })
    }

    /// The number of batches that `subject` has applied, according to its decree. `None` if the decree is
    /// outside of this recording.
    pub(super) fn position(&self, subject: &Subject<A>) -> Option<usize> {
        (0..=self.steps.len()).find(|position| self.origin.decree(*position) == subject.core.decree())
    }

    /// Returns the position in the recording that is reached after `batches` more batches, starting from
    /// `position`. It is capped at the end of the recording.
    pub(super) fn advanced(&self, position: usize, batches: usize) -> usize {
        self.steps.len().min(position + batches)
    }

    /// Compares the state of `subject` with the recorded state at `position`.
    pub(super) fn compare(&self, subject: &Subject<A>, position: usize) -> Result<(), String> {
        // Nothing is recorded for the state before the first batch.
        let Some(Step { view: expected, digest, .. }) = self.steps[..position].last() else { return Ok(()) };
        let found = catching_panic(|| subject.core.read(self.view))?;
        if found != *expected {
            return Err(format!("{expected:?} comes back as {found:?}"));
        }
        if subject.digest() == *digest {
            Ok(())
        } else {
            Err(format!("the state comes back with {OTHER_DIGEST}"))
        }
    }

    /// Applies the recorded batches `from..to` to `subject`, and compares each result with the recording.
    pub(super) fn replay(&self, subject: &Subject<A>, from: usize, to: usize) -> Result<(), String> {
        for (batch, Step { vote, answers, view, digest, .. }) in (from + 1..).zip(&self.steps[from..to]) {
            let answered = call_on_thread(|| subject.core.execute(vote, || ()))
                .map_err(|why| format!("batch {batch} fails: {why}"))?;
            let found = catching_panic(|| subject.core.read(self.view))?;
            if found != *view {
                return Err(format!("batch {batch} leads to {found:?} instead of {view:?}"));
            }
            if let Some(other) = first_answer_difference::<A::Answer>(answers, &answered) {
                return Err(format!("in batch {batch} {other}"));
            }
            if subject.digest() != *digest {
                return Err(format!("batch {batch} leads to {OTHER_DIGEST}"));
            }
        }
        Ok(())
    }

    /// A new copy of the application that has applied the first `position` batches.
    pub(super) fn subject_after(&self, position: usize) -> Result<Subject<A>, Flaw> {
        let subject = self.origin.start()?;
        self.replay(&subject, 0, position).map_err(Flaw::NotDeterministic)?;
        Ok(subject)
    }

    /// Applies the recorded batches again. Every few batches, `disturb` gets the application under test and
    /// the number of batches so far, and returns the application to continue with. Any difference from the
    /// recording is reported as `flaw`, with `event` as its cause.
    pub(super) fn replay_with_disturbance(
        &self,
        flaw: fn(String) -> Flaw,
        event: &str,
        mut disturb: impl FnMut(Subject<A>, usize) -> Result<Subject<A>, Flaw>,
    ) -> Result<(), Flaw> {
        let mut subject = self.origin.start()?;
        for position in (0..self.steps.len()).step_by(BATCHES_PER_ROUND) {
            let when = format!("after {event} at batch {position}");
            subject = disturb(subject, position).map_err(|flaw| flaw.in_context(&when))?;
            self.resume(&subject, position, self.advanced(position, BATCHES_PER_ROUND))
                .map_err(|why| flaw(why).in_context(&when))?;
        }
        Ok(())
    }

    /// Checks that `subject` has applied at least `earliest` batches, and that its state matches the
    /// recording at that point. Then applies the batches up to `to`.
    pub(super) fn resume(&self, subject: &Subject<A>, earliest: usize, to: usize) -> Result<(), String> {
        let Some(position) = self.position(subject).filter(|position| *position >= earliest) else {
            let found = subject.core.decree();
            let expected = self.origin.decree(earliest);
            return Err(format!("the store is at decree {found}, but it has synced decree {expected}"));
        };
        self.compare(subject, position)?;
        self.replay(subject, position, to.max(position))
    }
}
