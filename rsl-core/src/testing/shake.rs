//! Checks that an application follows the library's rules, and runs the application under random faults.

use std::fmt::Debug;
use std::sync::Arc;

use super::contract::{self, Origin};
use super::{Flaw, TestSet};
use crate::engine::Prng;
use crate::replicated::Replicable;

/// The number of commands between two faults.
const COMMANDS_PER_ROUND: usize = 8;

/// What happens to one member in a round.
#[derive(Clone, Copy)]
enum Fault {
    /// The member is cut off during the writes.
    Partition,
    /// The member is stopped during the writes.
    Stop,
    /// The member restarts after the writes and a checkpoint.
    Restart,
    /// Like `Restart`, and the member loses its files.
    Wipe,
}

impl Fault {
    fn draw(random: &mut Prng) -> Fault {
        match random.below(4) {
            0 => Fault::Partition,
            1 => Fault::Stop,
            2 => Fault::Restart,
            _ => Fault::Wipe,
        }
    }
}

impl<A: Replicable> TestSet<A> {
    /// Checks each rule that an application must follow, and reports the first broken one. `command` makes a
    /// command from a random number. `view` turns a state into a value to compare. It must cover the whole
    /// state, use a fixed order, and not read a clock.
    ///
    /// First, copies of the application apply about 70 commands outside of the set, beginning with the set's
    /// present state. This blocks the calling thread for a few seconds. Then the set applies the same
    /// commands and more, with `faults` faults between them: stops, partitions, checkpoints and lost disks.
    /// The seed decides the commands and the faults, but not the timing. All members run afterwards.
    ///
    /// A test sees only what its commands reach, and what `view`, the digest or an answer shows. Beyond that:
    ///
    /// | flaw | the check | it does not see |
    /// |---|---|---|
    /// | [`NotDeterministic`](Flaw::NotDeterministic), [`AnswersDiffer`](Flaw::AnswersDiffer) | repeats the batches at once, with `sync` and `save` between them, and a second later. In an unused set, the machine's clock also passes the first `alarm` between two runs | a clock in minutes; what differs only between processes, for which there is [`check_history`](Self::check_history); answers whose encoding varies by itself |
    /// | [`ApplyFails`](Flaw::ApplyFails) | looks for an error or a panic | |
    /// | [`LoadDiffers`](Flaw::LoadDiffers) | loads into a new application, or opens the store again, and continues there | what needs a large state |
    /// | [`LoadKeepsOldState`](Flaw::LoadKeepsOldState), [`LoadChangesNotes`](Flaw::LoadChangesNotes) | loads into a used store, also after a crash in a load | |
    /// | [`SnapshotSeesLaterCommands`](Flaw::SnapshotSeesLaterCommands), [`SnapshotBlocks`](Flaw::SnapshotBlocks) | applies batches before it writes the snapshot | a race with a batch that runs at the same moment |
    /// | [`AlarmLost`](Flaw::AlarmLost) | tries whether something was due at an alarm that a load or a restart has lost | an alarm that is always late; anything, if `view` shows the time |
    /// | [`NotesNotStored`](Flaw::NotesNotStored) | reads the notes after each batch, load and restart | |
    /// | [`NotAtomic`](Flaw::NotAtomic) | opens copies of the files from during and between batches, and the store after a panic in a batch | two transactions of which neither reaches the files before `sync`; a very short gap between two |
    /// | [`SyncNotDurable`](Flaw::SyncNotDurable) | opens a copy of the files from right after `sync` | a missing `fsync` |
    ///
    /// A copy of the files is what a killed process leaves, not what a power failure leaves. No copy is made
    /// of a store that has more than 32 MiB, or whose files cannot be read while it is open. On Windows, no
    /// copy is made between two commits at the end of one batch, so the test does not see notes that have a
    /// commit of their own.
    ///
    /// # Errors
    /// The first flaw that the test finds in the application.
    ///
    /// # Panics
    /// When the set has fewer than three members, or when a member ends by itself.
    pub async fn shake<V: PartialEq + Debug>(
        &mut self,
        seed: u64,
        faults: u32,
        mut command: impl FnMut(u64) -> A::Command,
        view: impl Fn(&A) -> V,
    ) -> Result<(), Flaw> {
        assert!(self.members.len() >= 3, "a smaller set survives no fault");
        let mut random = Prng::new(seed);
        let mut has_restarted = false;
        let mut commands: Vec<_> = (0..contract::COMMANDS).map(|_| command(random.next_u64())).collect();
        let origin = self.origin().await?;
        contract::check(&origin, &commands, &view)
            .map_err(|flaw| flaw.in_context(&format!("with seed {seed}")))?;

        // The first round injects no fault, so that a difference in that round can come only from applying
        // the commands.
        for round in 0..=faults {
            let member = usize::try_from(random.below(self.members.len() as u64)).unwrap_or(0);
            let fault = if round == 0 { None } else { Some(Fault::draw(&mut random)) };
            match fault {
                Some(Fault::Partition) => self.partition(&[member]),
                Some(Fault::Stop) => self.stop(member).await,
                _ => {}
            }

            // Submit every generated command to the set, because the caller's `command` function may track
            // the set's state and assume that all its commands are applied.
            commands.extend((0..COMMANDS_PER_ROUND).map(|_| command(random.next_u64())));
            for command in std::mem::take(&mut commands) {
                self.write(&command).await;
            }

            if matches!(fault, Some(Fault::Restart | Fault::Wipe)) {
                // Ignore an error, because an election may interrupt the checkpoint. The member then restarts
                // from its log, which is also a useful test.
                drop(self.member(self.leader().await).checkpoint().await);
            }
            match fault {
                Some(Fault::Stop | Fault::Restart) => self.restart(member).await,
                Some(Fault::Wipe) => self.wipe(member).await,
                Some(Fault::Partition) | None => self.heal(),
            }

            // Once a member has restarted, a difference is blamed on `load`.
            has_restarted |= matches!(fault, Some(Fault::Stop | Fault::Restart | Fault::Wipe));
            let when = |what| format!("in round {round} of seed {seed}, {what}");
            match self.compare(&view).await {
                Err(views) if has_restarted => {
                    return Err(Flaw::LoadDiffers(when(format!("after a restart, {views}"))));
                }
                Err(views) => return Err(Flaw::NotDeterministic(when(views))),
                Ok(_) => self.reload(member, &view).map_err(|why| Flaw::LoadDiffers(when(why)))?,
            }
        }
        Ok(())
    }

    /// Returns the leader's current state as the starting point of the checks. An empty state would not do,
    /// because the commands may depend on the test's earlier writes, such as the creation of a table.
    pub(super) async fn origin(&self) -> Result<Origin<A>, Flaw> {
        let leader = self.member(self.leader().await);
        leader.ready().await.unwrap_or_else(|error| panic!("the leader cannot read: {error}"));
        let saved = leader.saved().map_err(|error| Flaw::LoadDiffers(error.to_string()))?;
        Ok(Origin { saved, ..self.empty_origin() })
    }

    pub(super) fn empty_origin(&self) -> Origin<A> {
        let parent = self.directory.path().to_owned();
        Origin { open: Arc::clone(&self.open), note: self.note, parent, saved: None }
    }

    /// Checks that a member's state looks the same after it is saved and loaded into a new application.
    fn reload<V: PartialEq + Debug>(&self, member: usize, view: impl Fn(&A) -> V) -> Result<(), String> {
        let directory = tempfile::tempdir_in(&self.directory).expect("a temporary directory");
        match self.member(member).save_and_load(&mut (self.open)(directory.path()), view) {
            Ok([saved, loaded]) if saved == loaded => Ok(()),
            Ok([saved, loaded]) => Err(format!("{saved:?} comes back as {loaded:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}
