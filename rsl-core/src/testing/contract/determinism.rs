//! Checks that the result of applying a batch depends only on the state and the batch.

use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use super::recording::{OTHER_DIGEST, Recording, SECOND, Step, other_answer};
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
        let again = self.again(self.steps[0].time)?;
        let pairs = || (1..).zip(self.steps.iter().zip(&again.steps));
        let state =
            pairs().find(|(_, (first, second))| first.view != second.view).map(|(batch, (first, second))| {
                Flaw::NotDeterministic(format!(
                    "batch {batch} leads to {:?} instead of {:?}",
                    second.view, first.view
                ))
            });
        let answer = || {
            pairs().find_map(|(batch, (first, second))| {
                let other = other_answer::<A::Answer>(&first.answers, &second.answers)?;
                Some(Flaw::AnswersDiffer(format!("in batch {batch} {other}")))
            })
        };
        let digest = || {
            let (batch, _) = pairs().find(|(_, (first, second))| first.digest != second.digest)?;
            Some(Flaw::NotDeterministic(format!("batch {batch} leads to {OTHER_DIGEST}")))
        };
        state.or_else(answer).or_else(digest).map_or(Ok(()), |flaw| Err(flaw.at(when)))
    }

    /// Records the batches again with shifted timestamps, so that the system clock reaches the application's
    /// first alarm time just after the recording ends. An application that wrongly reads the system clock
    /// then gives different results when the batches are replayed. Returns `None` if there is no alarm, or if
    /// the shift would move the time backwards.
    pub(super) fn just_before_alarm(&self) -> Result<Option<Self>, Flaw> {
        let Some(alarm) = self.steps.iter().find_map(Step::pending_alarm) else { return Ok(None) };
        // `lead` is the time allowed for the new recording. The alarm is moved into the whole second that
        // follows it.
        let mut lead = 2 * self.took;
        loop {
            // The times are shifted by whole seconds, because the application may round its deadlines.
            let second = Time((Time::reaching(SystemTime::now() + lead).0 / SECOND + 1) * SECOND);
            let start = Time(self.steps[0].time.0 + second.0 - alarm.0 / SECOND * SECOND);
            if start < self.origin.time() {
                return Ok(None);
            }
            let mut moved = self.again(start)?;
            if SystemTime::now() < second.system() {
                moved.later = second.system() + Duration::from_secs(1);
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
        self.disturbed(Flaw::NotDeterministic, "a call of `sync` or `save`", |subject, _| {
            subject.sync()?;
            subject.save()?;
            Ok(subject)
        })
    }
}
