//! Checks that the result of applying a batch depends only on the state and the batch.

use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use super::recording::{OTHER_DIGEST, Recording, SECOND, Step, first_answer_difference};
use crate::node::replicated::Time;
use crate::replicated::Replicable;
use crate::testing::Flaw;

impl<A: Replicable, V: PartialEq + Debug> Recording<'_, A, V> {
    pub(super) fn repeat_at_once(&self) -> Result<(), Flaw> {
        self.repeat("in a second run (random numbers, the order of a hash table, or the machine's clock?)")
    }

    pub(super) fn repeat_later(&self) -> Result<(), Flaw> {
        std::thread::sleep(self.later.duration_since(SystemTime::now()).unwrap_or_default());
        self.repeat("in a run at a later time (the machine's clock?)")
    }

    /// Applies the recorded batches again, and compares the results. A difference in any state is reported
    /// first, because it would explain different answers.
    fn repeat(&self, when: &str) -> Result<(), Flaw> {
        let again = self.record_again(self.steps[0].time)?;
        let pairs = || (1..).zip(self.steps.iter().zip(&again.steps));

        for (batch, (first, second)) in pairs() {
            if first.view != second.view {
                let why = format!("batch {batch} leads to {:?} instead of {:?}", second.view, first.view);
                return Err(Flaw::NotDeterministic(why).in_context(when));
            }
        }
        for (batch, (first, second)) in pairs() {
            if let Some(difference) = first_answer_difference::<A::Answer>(&first.answers, &second.answers) {
                return Err(Flaw::AnswersDiffer(format!("in batch {batch} {difference}")).in_context(when));
            }
        }
        for (batch, (first, second)) in pairs() {
            if first.digest != second.digest {
                return Err(
                    Flaw::NotDeterministic(format!("batch {batch} leads to {OTHER_DIGEST}")).in_context(when)
                );
            }
        }
        Ok(())
    }

    /// Records the batches again with shifted timestamps, so that the system clock reaches the application's
    /// first alarm time just after the recording ends. An application that wrongly reads the system clock
    /// then gives different results when the batches are replayed. Returns `None` if there is no alarm, or if
    /// the shift would move the time backwards.
    pub(super) fn record_just_before_alarm(&self) -> Result<Option<Self>, Flaw> {
        let Some(alarm) = self.steps.iter().find_map(Step::pending_alarm) else { return Ok(None) };
        // `lead` is the time allowed for the new recording. The alarm is moved into the whole second that
        // follows it.
        let mut lead = 2 * self.took;
        loop {
            // The times are shifted by whole seconds, because the application may round its deadlines.
            let earliest = Time::reaching(SystemTime::now() + lead);
            let alarm_second = Time((earliest.0 / SECOND + 1) * SECOND);
            let recorded_alarm_second = alarm.0 / SECOND * SECOND;
            let start = Time(self.steps[0].time.0 + alarm_second.0 - recorded_alarm_second);
            if start < self.origin.time() {
                return Ok(None);
            }
            let mut moved = self.record_again(start)?;
            if SystemTime::now() < alarm_second.system() {
                moved.later = alarm_second.system() + Duration::from_secs(1);
                return Ok(Some(moved));
            }
            // The computer was so busy that the application's alarm time passed before all batches were
            // recorded. Try again with a later alarm.
            lead += 2 * moved.took;
        }
    }

    /// Checks that neither `sync` nor `save` changes the state. This matters because the members call them at
    /// different log positions.
    pub(super) fn check_pauses(&self) -> Result<(), Flaw> {
        self.replay_with_disturbance(Flaw::NotDeterministic, "a call of `sync` or `save`", |subject, _| {
            subject.sync()?;
            subject.save()?;
            Ok(subject)
        })
    }
}
