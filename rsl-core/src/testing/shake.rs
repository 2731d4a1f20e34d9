//! Runs an application through random faults.

use std::fmt::Debug;

use super::TestSet;
use crate::engine::Prng;
use crate::replicated::Replicable;

/// The commands between two faults.
const COMMANDS: usize = 8;

/// A fault of an application.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Flaw {
    /// Members that have applied the same commands have different states.
    #[error("the application is not deterministic: {0}")]
    NotDeterministic(String),
    /// A state that was saved and loaded, or opened again, is not the same.
    #[error("`load` does not undo `save`: {0}")]
    LoadDiffers(String),
}

impl<A: Replicable> TestSet<A> {
    /// Writes commands, with `faults` stops, partitions, checkpoints and lost disks between them, and compares what `view` shows of
    /// the states after each. `command` makes one from a random number. The seed decides the commands and the faults, but not the
    /// timing. All members run afterwards.
    ///
    /// # Errors
    /// The first flaw of the application that shows.
    ///
    /// # Panics
    /// With fewer than three members, and when one ends.
    pub async fn shake<V: PartialEq + Debug>(
        &mut self,
        seed: u64,
        faults: u32,
        mut command: impl FnMut(u64) -> A::Command,
        view: impl Fn(&A) -> V,
    ) -> Result<(), Flaw> {
        assert!(self.members.len() >= 3, "a smaller set survives no fault");
        let (mut random, mut has_loaded) = (Prng::new(seed), false);
        // The first round has no fault, so that a difference there has one cause only.
        for round in 0..=faults {
            let member = usize::try_from(random.below(self.members.len() as u64)).unwrap_or(0);
            let fault = (round > 0).then(|| random.below(4));
            match fault {
                Some(0) => self.partition(&[member]),
                Some(1) => self.stop(member).await,
                _ => {}
            }
            for _ in 0..COMMANDS {
                self.write(&command(random.next_u64())).await;
            }
            if fault >= Some(2) {
                // An election may interrupt it. The member then restarts from its log, which is as good a test.
                drop(self.member(self.leader().await).checkpoint().await);
            }
            match fault {
                Some(1 | 2) => self.restart(member).await,
                Some(3) => self.wipe(member).await,
                _ => self.heal(),
            }
            has_loaded |= fault > Some(0);
            let when = |what| format!("in round {round} of seed {seed}, {what}");
            match self.compare(&view).await {
                Err(views) if has_loaded => {
                    return Err(Flaw::LoadDiffers(when(format!("after a restart, {views}"))));
                }
                Err(views) => return Err(Flaw::NotDeterministic(when(views))),
                Ok(_) => self.reload(member, &view).map_err(|why| Flaw::LoadDiffers(when(why)))?,
            }
        }
        Ok(())
    }

    fn reload<V: PartialEq + Debug>(&self, member: usize, view: impl Fn(&A) -> V) -> Result<(), String> {
        let directory = tempfile::tempdir_in(&self.directory).expect("a temporary directory");
        match self.member(member).save_and_load(&mut (self.open)(directory.path()), view) {
            Ok([saved, loaded]) if saved == loaded => Ok(()),
            Ok([saved, loaded]) => Err(format!("{saved:?} comes back as {loaded:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}
