//! The application, as a restart or a replay calls it.

use std::io::{self, Write};
use std::path::Path;

use crate::engine::CheckpointInfo;
use crate::format::FileName;
use crate::node::start::StartTarget;
use crate::replica::api::{LoadedState, StateMachine, save_state};
use crate::replica::apply::{change_configuration, execute_requests};
use crate::replica::shared::Shared;
use crate::storage::{CheckpointReader, RestoreTarget, Resume, SaveAnswer, StoredPosition};
use crate::types::{Configuration, Decree, SetId};
use crate::wire::Vote;

/// The application as the restart calls it.
pub(crate) struct Target<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) machine: &'a dyn StateMachine,
    /// The directory with the checkpoints.
    pub(crate) directory: &'a Path,
    /// Whether the application is asked for a state on disk, and what has followed from its answer.
    pub(crate) resumes: bool,
    pub(crate) resume: Option<Resume>,
}

impl<'a> Target<'a> {
    pub(crate) const fn new(
        shared: &'a Shared,
        machine: &'a dyn StateMachine,
        directory: &'a Path,
    ) -> Target<'a> {
        Target { shared, machine, directory, resumes: false, resume: None }
    }

    /// Whether the application is given the checkpoint. One with a state on disk may not need it.
    fn needs(&mut self, checkpoint: Option<&mut CheckpointReader>) -> io::Result<bool> {
        let stored = if self.resumes { self.machine.stored_position() } else { Ok(None) };
        match stored
            .inspect_err(|error| self.shared.fail(format!("its stored position cannot be read: {error}")))?
        {
            Some(stored) => {
                let resume =
                    self.resume.insert(Resume::new(stored, *self.shared.set_identity.lock(), checkpoint)?);
                self.shared.stored.resume(resume);
                Ok(resume.loads_checkpoint())
            }
            None if checkpoint.map(StoredPosition::pointer_in).transpose()?.flatten().is_some() => {
                Err(io::Error::other("it points to a state on disk, which this application does not keep"))
            }
            None => Ok(true),
        }
    }
}

impl RestoreTarget for Target<'_> {
    fn load(&mut self, mut state: Option<&mut CheckpointReader>) -> bool {
        let _inside = self.shared.callbacks.unlocked();
        let decree = state.as_ref().map_or(Decree::ZERO, |reader| reader.header().executed);
        // Inside the callback, the current sequence number is the checkpoint's decree.
        self.shared.progress.set_executed(decree);
        let path = &self.directory.join(FileName::Checkpoint(decree).to_string());
        match (self.needs(state.as_deref_mut()), state) {
            (Ok(true), Some(reader)) => self.machine.load_state(Some(&mut LoadedState { reader, path })),
            (Ok(_), _) => self.machine.load_state(None),
            (Err(error), _) => {
                tracing::error!(path = %path.display(), %error, "the checkpoint cannot be used");
                false
            }
        }
    }

    fn configured(&mut self, configuration: &Configuration) {
        *self.shared.configuration.lock() = configuration.clone();
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        // The peers are not known yet [API-104].
        let own =
            Some(&self.shared.node).filter(|node| !node.id.is_empty() && node.id == vote.ballot().member);
        *self.shared.current_primary.lock() = own.cloned();
        if self.shared.failure().is_some() {
            return false;
        }
        let (_guard, _inside) = self.shared.callbacks.exclusive();
        execute_requests(self.shared, self.machine, vote, Vec::new())
    }

    fn reconfigured(&mut self, configuration: &Configuration) {
        let (_guard, _inside) = self.shared.callbacks.exclusive();
        change_configuration(self.shared, self.machine, configuration.clone(), None);
    }

    fn save(&mut self, into: &mut dyn Write) -> SaveAnswer {
        let (_guard, _inside) = self.shared.callbacks.shared();
        if self.shared.failure().is_some() {
            SaveAnswer::Failed
        } else {
            save_state(self.shared, self.machine, into)
        }
    }

    fn saved(&mut self, checkpoint: &CheckpointInfo) {
        let (_guard, _inside) = self.shared.callbacks.shared();
        let path = self.directory.join(FileName::Checkpoint(checkpoint.decree).to_string());
        self.machine.state_saved(checkpoint.decree, &path);
    }
}

impl StartTarget for Target<'_> {
    fn identified(&mut self, set: Option<SetId>) {
        *self.shared.set_identity.lock() = set;
    }

    fn resume(&self) -> Option<Resume> {
        self.resume
    }

    fn failure(&self) -> Option<String> {
        self.shared.failure().map(str::to_owned)
    }
}
