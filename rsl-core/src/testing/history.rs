//! Records what one build makes of random commands, and checks another build against that.

use std::path::Path;

use super::contract::{self, View};
use super::{Flaw, TestSet};
use crate::engine::Prng;
use crate::replicated::Replicable;

/// The most commands that are drawn in search of those that a version of the set allows.
const MAX_DRAWS: usize = 100 * contract::COMMANDS;

fn write(file: &Path, bytes: &[u8]) {
    std::fs::write(file, bytes)
        .unwrap_or_else(|error| panic!("{} cannot be written: {error}", file.display()));
}

impl<A: Replicable> TestSet<A> {
    /// Writes a file for [`check_history`](Self::check_history). Keep the file with your tests. It holds
    /// about 70 commands with their answers and digests, and some checkpoints. The commands are applied to a
    /// copy of the present state, not to the set itself.
    ///
    /// # Errors
    /// When the application fails.
    ///
    /// # Panics
    /// When the file cannot be written.
    pub async fn record_history(
        &self,
        file: impl AsRef<Path>,
        seed: u64,
        mut command: impl FnMut(u64) -> A::Command,
    ) -> Result<(), Flaw> {
        let mut random = Prng::new(seed);
        let commands: Vec<_> = (0..contract::COMMANDS).map(|_| command(random.next_u64())).collect();
        let bytes = contract::record_history(&self.origin().await?, &commands)?;
        write(file.as_ref(), &bytes);
        Ok(())
    }

    /// Loads the checkpoints and replays the commands in a file from
    /// [`record_history`](Self::record_history), and checks that this build and process produce the recorded
    /// digests. If there is no digest, it compares the answers.
    ///
    /// # Errors
    /// [`Flaw::HistoryDiffers`] names the first difference.
    ///
    /// # Panics
    /// When the file cannot be read, or is damaged.
    pub fn check_history(&self, file: impl AsRef<Path>) -> Result<(), Flaw> {
        self.check_file(file.as_ref(), None)
    }

    /// Like [`record_history`](Self::record_history), for the test of an upgrade. The history begins with an
    /// empty state in a set that has `set_version`, and leaves out the commands that need a higher version.
    /// With the version of the earlier build, the file therefore holds what that build meets during the
    /// upgrade.
    ///
    /// The file also holds the texts of `view`, which shows what the state means. They reveal a build that
    /// gives the same bytes another meaning, which no digest can do.
    ///
    /// # Errors
    /// When the application fails, or has a lower version than `set_version`.
    ///
    /// # Panics
    /// When the file cannot be written, or nearly all commands need a higher version.
    pub fn record_history_with(
        &self,
        file: impl AsRef<Path>,
        set_version: u32,
        seed: u64,
        mut command: impl FnMut(u64) -> A::Command,
        view: impl Fn(&A) -> String,
    ) -> Result<(), Flaw> {
        let mut random = Prng::new(seed);
        let drawn = (0..MAX_DRAWS).map(|_| command(random.next_u64()));
        let allowed = drawn.filter(|command| A::version_for(command) <= set_version);
        let commands = Vec::from_iter(allowed.take(contract::COMMANDS));
        assert!(
            commands.len() == contract::COMMANDS,
            "nearly all commands need a version above {set_version}"
        );
        write(file.as_ref(), &contract::record_views(self.empty_origin(), set_version, &commands, &view)?);
        Ok(())
    }

    /// Like [`check_history`](Self::check_history), for a file from
    /// [`record_history_with`](Self::record_history_with). It first checks that `view` gives the recorded
    /// texts.
    ///
    /// # Errors
    /// [`Flaw::HistoryDiffers`] names the first difference.
    ///
    /// # Panics
    /// When the file cannot be read, is damaged, or has no views.
    pub fn check_history_with(
        &self,
        file: impl AsRef<Path>,
        view: impl Fn(&A) -> String,
    ) -> Result<(), Flaw> {
        self.check_file(file.as_ref(), Some(&view))
    }

    fn check_file(&self, file: &Path, view: Option<View<'_, A>>) -> Result<(), Flaw> {
        std::fs::read(file)
            .and_then(|bytes| contract::check_history(&self.empty_origin(), &bytes, view))
            .unwrap_or_else(|error| panic!("{} cannot be read: {error}", file.display()))
    }
}
