//! Saves the checkpoints that replayed requests ask for [XFER-46].

use super::{LoadedCheckpoint, Replay};
use crate::checkpoint_writer::{CheckpointWriter, NewCheckpoint, PublishError};
use crate::directory::Directory;
use crate::engine::CheckpointInfo;
use crate::format::FileName;
use crate::outcome::Note;
use crate::restore::{RestoreTarget, SaveAnswer};
use crate::wire::Vote;

impl Replay<'_> {
    /// Saves a checkpoint if an executed request has asked for one. `next` is the vote that follows the
    /// checkpoint.
    pub(super) fn save_if_asked(
        &mut self,
        is_asked: bool,
        next: &Vote,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) {
        // Do not save a checkpoint while the member list is empty, because a replica could not start from
        // that checkpoint.
        let can_save = !self.saving_refused && !self.state_configuration.members.nodes.is_empty();
        if is_asked
            && can_save
            && let Some(directory) = save_to
        {
            self.save(directory, next, target);
        }
    }

    /// Saves a checkpoint at the last executed decree, because a replayed request asked for one [XFER-46]. A
    /// failure does not stop startup [HARD-362].
    fn save(&mut self, directory: &Directory, next_vote: &Vote, target: &mut dyn RestoreTarget) {
        if self.refused_checkpoints.iter().any(|refused| refused.decree >= self.executed) {
            return self.save_and_discard(target);
        }
        let new = NewCheckpoint {
            member: self.settings.member,
            version: self.settings.version,
            executed: self.executed,
            next_vote: next_vote.clone(),
            promised: self.promised,
            configuration: self.state_configuration.clone(),
            state_saved: true,
        };
        match self.try_save(directory, new, target) {
            Ok(Some(loaded)) => {
                target.saved(&loaded.info);
                self.saved.push(loaded.info);
                self.checkpoint = Some(loaded);
            }
            Ok(None) => self.saving_refused = true,
            Err(error) => self.notes.push(Note::SaveFailed(error.to_string())),
        }
    }

    /// Asks the application to save its state, as the legacy library does, but discards the output. A real
    /// checkpoint could overwrite one that the application has refused to load, or cause its deletion.
    fn save_and_discard(&mut self, target: &mut dyn RestoreTarget) {
        let decree = self.executed;
        let size = self.listing.size(FileName::Checkpoint(self.executed));
        match target.save(&mut std::io::sink()) {
            // Report success only if a checkpoint of this decree is on disk already.
            SaveAnswer::Saved if size > 0 => target.saved(&CheckpointInfo { decree, size }),
            SaveAnswer::Saved | SaveAnswer::Failed => {}
            SaveAnswer::Refused => self.saving_refused = true,
        }
    }

    /// Writes and publishes the checkpoint. Returns `None` if the application declines to save.
    fn try_save(
        &self,
        directory: &Directory,
        new: NewCheckpoint,
        target: &mut dyn RestoreTarget,
    ) -> Result<Option<LoadedCheckpoint>, PublishError> {
        let next_vote = new.next_vote.clone();
        let promised = new.promised;
        let mut writer = CheckpointWriter::new(directory, new)?;
        let version = writer.version();
        match target.save(&mut writer) {
            SaveAnswer::Saved => {}
            SaveAnswer::Refused => return Ok(None),
            SaveAnswer::Failed => {
                return Err(std::io::Error::other("the application failed to save its state").into());
            }
        }
        let info = writer.finish()?;
        Ok(Some(LoadedCheckpoint { info, version, promised, next_vote, is_copy: false }))
    }
}
