//! The readings of the other members' clocks [V7-51].
//!
//! A report is dated when it is read. One that has waited, as in the socket of a paused process, therefore
//! looks like a slow clock. The sender's monotonic clock shows such a delay. The member then keeps the
//! earlier reading, and asks for a new one.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::service_data::Time;
use crate::shared::Offset;
use crate::types::{Instant, MemberId, MemberSet, RareBranch};
use crate::wire::ServiceReport;

/// A report is late if it has taken this much longer than the last one that counted.
const MAX_DELAY: Duration = Duration::from_millis(500);
/// Without an answer for this long, late reports count, because the way itself has become slower.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// What a member's report has said about the time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) at: Instant,
    pub(super) clock: Offset,
    /// The majority's clock, if the sender has measured it.
    pub(super) majority_clock: Option<Offset>,
    incarnation: u64,
    sent_at: Instant,
    question: Question,
}

/// The question for a new reading, after a late report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Question {
    Needless,
    Due,
    AskedAt(Instant),
}

#[derive(Debug, Default)]
pub(super) struct Readings(BTreeMap<MemberId, Reading>);

impl Readings {
    /// Takes the newest report of a member. It may be the answer to a question.
    pub(super) fn take(&mut self, now: Instant, member: MemberId, report: &ServiceReport, is_answer: bool) {
        if let Some(last) = self.0.get_mut(&member)
            && last.incarnation == report.incarnation
            && now.since(last.at).saturating_sub(report.sent_at.since(last.sent_at)) > MAX_DELAY
        {
            match last.question {
                Question::AskedAt(at) if is_answer || now.since(at) >= ANSWER_TIMEOUT => {}
                Question::AskedAt(_) => return,
                Question::Needless | Question::Due => {
                    RareBranch::ClockAskedAgain.reached();
                    last.question = Question::Due;
                    return;
                }
            }
        }
        let offset = |time| Offset::from_reading(Time(time), now);
        let reading = Reading {
            at: now,
            clock: offset(report.clock),
            majority_clock: (report.majority_clock > 0).then(|| offset(report.majority_clock)),
            incarnation: report.incarnation,
            sent_at: report.sent_at,
            question: Question::Needless,
        };
        self.0.insert(member, reading);
    }

    /// Makes all readings doubtful. After a jump of the wall clock, the monotonic clock may have stood still.
    pub(super) fn doubt_all(&mut self) {
        for reading in self.0.values_mut() {
            reading.question = Question::Due;
        }
    }

    /// Whether to ask `member` for its clock now. The caller must then do so.
    pub(super) fn begin_question(&mut self, now: Instant, member: MemberId) -> bool {
        let due = self.0.get_mut(&member).filter(|reading| reading.question == Question::Due);
        due.map(|reading| reading.question = Question::AskedAt(now)).is_some()
    }

    pub(super) fn retain_members(&mut self, members: &MemberSet) {
        self.0.retain(|member, _| members.contains(*member));
    }

    /// The readings that are younger than `lifetime`. An older one only shows whether a report is late.
    pub(super) fn recent(
        &self,
        now: Instant,
        lifetime: Duration,
    ) -> impl Iterator<Item = (MemberId, &Reading)> {
        let all = self.0.iter().map(|(member, reading)| (*member, reading));
        all.filter(move |(_, reading)| now.since(reading.at) < lifetime)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Takes a report of a right clock, and returns by how many seconds the reading is then behind.
    fn error_after(readings: &mut Readings, sent_at: u64, read_at: u64, is_answer: bool) -> u64 {
        let now = Instant(read_at * SECOND);
        let mut report = ServiceReport::default();
        report.sent_at = Instant(sent_at * SECOND);
        report.clock = sent_at * SECOND;
        readings.take(now, MemberId::EMPTY, &report, is_answer);
        let (_, reading) = readings.recent(now, Duration::MAX).next().unwrap();
        read_at - reading.clock.time_at(now).0 / SECOND
    }

    /// [V7-51]
    #[test]
    fn a_report_that_has_waited_does_not_count_and_causes_a_question() {
        let readings = &mut Readings::default();
        assert_eq!(error_after(readings, 100, 100, false), 0);
        assert!(!readings.begin_question(Instant(100 * SECOND), MemberId::EMPTY));
        assert_eq!(error_after(readings, 102, 112, false), 0);
        assert_eq!(error_after(readings, 103, 112, true), 0, "it answers a question from before the pause");
        assert!(readings.begin_question(Instant(112 * SECOND), MemberId::EMPTY));
        assert_eq!(error_after(readings, 104, 112, false), 0);
        assert_eq!(error_after(readings, 112, 113, true), 1, "an answer counts, however slow the way is");
    }
}
