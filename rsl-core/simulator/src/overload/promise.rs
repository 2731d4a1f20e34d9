//! What the limit promises for a workload. Nothing here depends on the run with the limit [V7-68].
//!
//! A workload *fits* if the run without the limit answers every write within half the shortest timeout. With
//! the limit, no write may then fail, and the slowest may take at most twice as long, plus the threshold.
//!
//! That is not promised *near the capacity*: the run without the limit has a write that takes longer than the
//! threshold, so that a limit can begin, and a member that holds writes would have no room to catch up. No
//! member has room *above the capacity*, where a workload fits only because it ends soon.

use std::time::Duration;

use super::Answers;
use super::workload::{Call, Delay, Rhythm, Source, Workload};

/// The threshold with the default settings, unless all timeouts are short.
const MAX_THRESHOLD: Duration = Duration::from_secs(2);
/// The delay that a limit aims at.
const TARGET: Duration = Duration::from_secs(1);
/// A member recognizes an import whose steps are longer, and does not hold writes beside it.
const SHORT_STEP: Duration = Duration::from_millis(250);
/// About the bytes of a vote that a request takes beside its command.
const ENVELOPE: usize = 100;

/// Below the capacity, a member gets this share of it even under a limit.
const SURE_SHARE: f64 = 0.25;
/// The set is near its capacity above this share of the time in `apply`.
const MAX_IN_APPLY: f64 = 0.8;
/// The same for a link. It is lower, because the news of a commit queues behind further votes.
const MAX_ON_LINK: f64 = 0.5;

/// Whether the `answers` of the run without the limit show that the set is not overloaded.
pub(super) fn fits(workload: &Workload, answers: Answers) -> bool {
    let (shortest, _) = workload.timeouts();
    answers.failed == 0 && answers.slowest <= shortest / 2
}

/// Every write is answered within this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Promise(Duration);

impl Promise {
    /// The promise for a workload that fits, and has had these answers `without` the limit.
    pub(super) fn new(workload: &Workload, without: Answers) -> Option<Promise> {
        let (_, longest) = workload.timeouts();
        let threshold = (longest * 2 / 3).min(MAX_THRESHOLD);
        // The load rises only when a source begins.
        let mut rises = workload.sources.iter().map(|source| source.from);
        let is_near_capacity = without.slowest > threshold
            && rises.any(|at| exceeds_capacity(workload, at) || lacks_room(workload, at));
        (!is_near_capacity).then_some(Promise(without.slowest * 2 + threshold))
    }

    pub(super) fn is_kept_by(self, answers: Answers) -> bool {
        answers.failed == 0 && answers.slowest <= self.0
    }
}

fn active_sources(workload: &Workload, at: Duration) -> impl Iterator<Item = &Source> {
    workload.sources.iter().filter(move |source| (source.from..source.until).contains(&at))
}

/// Whether the *steady* load, whose callers do not wait for answers, makes a queue grow without end at this
/// time. What larger batches would save does not count, nor does a member that is slower than the others.
fn exceeds_capacity(workload: &Workload, at: Duration) -> bool {
    let (mut in_apply, mut on_link) = (0.0, 0.0);
    for source in active_sources(workload, at) {
        if let Rhythm::Every(period) = source.rhythm {
            in_apply += (source.command.cost * source.writes).div_duration_f64(period);
            on_link += time_on_link(workload, source).div_duration_f64(period);
        }
    }
    in_apply > 1.0 || on_link > 1.0
}

/// Whether a member needs more than its sure share at this time, and the set has little to spare. Only the
/// steady load counts, and the workers that await short steps.
fn lacks_room(workload: &Workload, at: Duration) -> bool {
    let (mut in_apply, mut on_link) = (0.0, 0.0);
    let mut shares = vec![0.0; workload.members];
    for source in active_sources(workload, at) {
        let step = time_in_apply(workload, source);
        match source.rhythm {
            Rhythm::Every(period) => {
                let transfer = time_on_link(workload, source);
                in_apply += step.div_duration_f64(period);
                on_link += transfer.div_duration_f64(period);
                if let Call::Timed { member, .. } = source.call {
                    shares[member] += step.max(transfer).div_duration_f64(period);
                }
            }
            // Under a limit, a worker gets one step in each trip.
            Rhythm::AfterAnswers(_) if step <= SHORT_STEP => in_apply += step.div_duration_f64(TARGET),
            Rhythm::AfterAnswers(_) => {}
        }
    }
    let has_little_to_spare =
        |member| in_apply + recurring_pauses(workload, member) > MAX_IN_APPLY || on_link > MAX_ON_LINK;
    (0..workload.members).any(|member| shares[member] > SURE_SHARE && has_little_to_spare(member))
}

/// The share of the time in which reads and saves keep a member from applying. A single one costs no
/// capacity, because the member catches up afterwards.
fn recurring_pauses(workload: &Workload, paused: usize) -> f64 {
    let pauses = workload.delays.iter().filter_map(|(_, delay)| match *delay {
        Delay::Read { member, lasts } | Delay::Save { member, lasts } => (member == paused).then_some(lasts),
        Delay::Syncs(_) => None,
    });
    pauses.skip(1).sum::<Duration>().div_duration_f64(workload.lasts)
}

/// What the writes that a source begins at once cost the slowest member.
fn time_in_apply(workload: &Workload, source: &Source) -> Duration {
    let slowness = if workload.slow_member.is_some() { 2 } else { 1 };
    source.command.cost * source.writes * slowness + workload.cost_per_batch
}

fn time_on_link(workload: &Workload, source: &Source) -> Duration {
    workload.byte_takes * source.writes * u32::try_from(source.command.len + ENVELOPE).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn only_a_late_write_near_the_capacity_ends_the_promise() {
        // The steady load in percent, the number of workers and their step, the slowest write without the
        // limit, and the promise.
        let cases = [
            (75, 1, 1_000, 3_000, Some(8_000)),
            (85, 1, 1_000, 3_000, None),
            (85, 1, 1_000, 1_500, Some(5_000)),
            (50, 2, 50, 3_000, Some(8_000)),
            (50, 20, 50, 3_000, None),
            (20, 20, 50, 3_000, Some(8_000)),
        ];
        for (percent, workers, step, slowest, promised) in cases {
            let mut sources = vec![Source::worker(MILLISECOND * step); workers];
            sources.push(Source::users(MILLISECOND * 100, MILLISECOND * percent));
            let workload = Workload::of(sources);
            let without = Answers { answered: 1, failed: 0, slowest: MILLISECOND * slowest };
            let expected = promised.map(|millis| Promise(MILLISECOND * millis));
            assert_eq!(Promise::new(&workload, without), expected, "{percent} % beside {workers} workers");
        }
    }

    #[test]
    fn a_member_with_a_small_share_has_its_promise_up_to_the_capacity() {
        for (percent, is_promised) in [(79, true), (81, false)] {
            let users = |percent| Source::users(MILLISECOND * 100, MILLISECOND * percent);
            let workload = Workload::of(vec![users(20), Source { call: Call::AtLeader, ..users(percent) }]);
            let without = Answers { answered: 1, failed: 0, slowest: MILLISECOND * 3_000 };
            assert_eq!(Promise::new(&workload, without).is_some(), is_promised, "beside {percent} %");
        }
    }

    #[test]
    fn only_recurring_pauses_of_the_busy_member_take_its_room() {
        let second = MILLISECOND * 1_000;
        for (member, saves, is_promised) in [(1, 1, true), (1, 2, false), (0, 2, true)] {
            let save = |number| (second * 20 * number, Delay::Save { member, lasts: second * 10 });
            let users = Source::users(MILLISECOND * 100, MILLISECOND * 70);
            let workload = Workload { delays: (0..saves).map(save).collect(), ..Workload::of(vec![users]) };
            let without = Answers { answered: 1, failed: 0, slowest: second * 12 };
            assert_eq!(Promise::new(&workload, without).is_some(), is_promised, "{saves} at {member}");
        }
    }
}
