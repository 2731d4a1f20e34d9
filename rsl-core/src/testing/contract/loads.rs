//! Checks that `load` restores the state that `save` or a snapshot has written, including the time of the
//! application's next alarm.

use std::fmt::Debug;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use super::recording::{BATCHES_PER_ROUND, Recording, SECOND, vote};
use super::subject::{Subject, call_on_thread, catching_panic};
use crate::node::replicated::Time;
use crate::replicated::{Replicable, Snapshot};
use crate::testing::Flaw;

fn write_snapshot(snapshot: Snapshot) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    call_on_thread(|| snapshot(&mut bytes))
        .map_err(|why| format!("the snapshot cannot be written: {why}"))?;
    Ok(bytes)
}

impl<A: Replicable> Subject<A> {
    fn snapshot(&self) -> Result<Option<Snapshot>, Flaw> {
        call_on_thread(|| self.core.snapshot())
            .map_err(|why| Flaw::LoadDiffers(format!("`snapshot` fails: {why}")))
    }
}

impl<A: Replicable, V: PartialEq + Debug> Recording<'_, A, V> {
    /// Loads `bytes`, the state after `position` batches, into a new copy of the application.
    fn loaded(&self, bytes: &[u8], position: usize, flaw: fn(String) -> Flaw) -> Result<Subject<A>, Flaw> {
        let subject = self.origin.empty()?;
        self.origin.load(&subject, bytes, position, flaw)?;
        Ok(subject)
    }

    pub(super) fn check_load(&self) -> Result<(), Flaw> {
        self.replay_with_restores(Flaw::LoadDiffers, "a restart from a checkpoint", |subject, position| {
            self.loaded(&subject.save()?, position, Flaw::LoadDiffers)
        })?;
        // A state on disk is always saved through a snapshot, so the check above has covered snapshots.
        let is_on_disk = self.origin.note.is_some();
        if is_on_disk {
            return Ok(());
        }
        self.replay_with_restores(Flaw::LoadDiffers, "a restart from a snapshot", |subject, position| {
            let Some(snapshot) = subject.snapshot()? else { return Ok(subject) };
            self.loaded(&write_snapshot(snapshot).map_err(Flaw::LoadDiffers)?, position, Flaw::LoadDiffers)
        })
    }

    /// Checks that `load` removes a store's previous contents. The check loads an older state over a newer
    /// state, so that there are rows to remove even if no command deletes any.
    pub(super) fn check_load_into_used_store(&self) -> Result<(), Flaw> {
        self.replay_with_restores(Flaw::LoadKeepsOldState, "a load of the state", |subject, position| {
            let bytes = subject.save()?;
            self.replay(&subject, position, self.advanced(position, BATCHES_PER_ROUND))
                .map_err(Flaw::LoadKeepsOldState)?;
            self.origin.load(&subject, &bytes, position, Flaw::LoadKeepsOldState)?;
            Ok(subject)
        })
    }

    /// Checks that a snapshot which is written late neither sees the later batches nor blocks them.
    pub(super) fn check_snapshot(&self) -> Result<(), Flaw> {
        // On a busy computer, the batches may occasionally take longer than `timeout`. So report that
        // snapshots block batches only if the batches time out after every snapshot.
        let timeout = Duration::from_secs(1) + 2 * self.took;
        let mut always_blocks = true;
        self.replay_with_disturbance(Flaw::SnapshotSeesLaterCommands, "a snapshot", |subject, position| {
            let Some(snapshot) = subject.snapshot()? else {
                always_blocks = false;
                return Ok(subject);
            };
            let (applying, applied) = mpsc::channel::<()>();
            let (replayed, written) = thread::scope(|scope| {
                // Write the snapshot after the batches are applied. The timeout avoids a deadlock if the
                // unwritten snapshot blocks the batches.
                let writer = scope.spawn(move || (applied.recv_timeout(timeout), write_snapshot(snapshot)));
                let replayed = self
                    .replay(&subject, position, self.advanced(position, BATCHES_PER_ROUND))
                    .map_err(Flaw::SnapshotBlocks);
                let replayed = replayed.and_then(|()| subject.sync());
                drop(applying);
                (replayed, writer.join())
            });
            replayed?;
            let (waited, bytes) = written.expect("the writer catches a panic");
            always_blocks &= waited == Err(RecvTimeoutError::Timeout);
            self.loaded(
                &bytes.map_err(Flaw::SnapshotSeesLaterCommands)?,
                position,
                Flaw::SnapshotSeesLaterCommands,
            )
        })?;
        if always_blocks {
            return Err(Flaw::SnapshotBlocks(format!("they wait for {timeout:.1?}, until it is written")));
        }
        Ok(())
    }

    /// Replays the recorded batches like [`replay_with_disturbance`](Self::replay_with_disturbance), and
    /// calls `restore` every few batches. Checks that `restore` loses neither an applied batch nor the
    /// application's alarm.
    pub(super) fn replay_with_restores(
        &self,
        flaw: fn(String) -> Flaw,
        event: &str,
        restore: impl Fn(Subject<A>, usize) -> Result<Subject<A>, Flaw>,
    ) -> Result<(), Flaw> {
        // Collect the places at which `restore` has dropped or delayed the alarm, and examine them
        // afterwards.
        let mut postponed = Vec::new();
        self.replay_with_disturbance(flaw, event, |subject, position| {
            let subject = restore(subject, position)?;
            let recorded_alarm = self.steps[..position].last().and_then(|step| step.pending_alarm());
            if let Some(alarm) = recorded_alarm
                && subject.core.alarm().is_none_or(|restored| restored > alarm)
            {
                postponed.push((position, alarm));
            }
            Ok(subject)
        })?;

        for (position, alarm) in postponed {
            let subject = restore(self.subject_after(position)?, position)?;
            self.check_nothing_is_due(&subject, position, alarm).map_err(|why| {
                Flaw::AlarmLost(why).in_context(&format!("after {event} at batch {position}"))
            })?;
        }
        Ok(())
    }

    /// After a load or a restart, the application no longer reports its alarm for the time `lost`. Checks
    /// that this is harmless, as it is when the alarm belonged to a lease that has been renewed. The check
    /// fails only if the state stays unchanged until just before `lost`, and then changes when the time
    /// passes `lost`.
    fn check_nothing_is_due(&self, subject: &Subject<A>, position: usize, lost: Time) -> Result<(), String> {
        let step = &self.steps[position - 1];
        let restored_alarm = subject.core.alarm();
        // Applies an empty batch that advances the time, and returns the view of the state.
        let view_at = |batch, time| {
            let vote = vote(self.origin.decree(batch), Time(time), &[]);
            call_on_thread(|| subject.core.execute(&vote, || ()))?;
            catching_panic(|| subject.core.read(self.view))
        };
        // Allow a margin, because the application may round times, or act only after a deadline has passed.
        let margin = (lost.0 - step.time.0 - 1).min(2 * SECOND);
        // Stop short of the restored alarm, at which the state may rightly change.
        let soon_after = (lost.0 + margin).min(restored_alarm.map_or(u64::MAX, |restored| restored.0 - 1));
        let changes_earlier = view_at(position + 1, lost.0 - 1)? != step.view;
        if changes_earlier {
            return Ok(());
        }
        let changes_at_alarm = view_at(position + 2, soon_after)? != step.view;
        if !changes_at_alarm {
            return Ok(());
        }
        let wait = Duration::from_micros(lost.0 - step.time.0);
        Err(format!("something is due in {wait:?}, but `alarm` names no time until then"))
    }
}
