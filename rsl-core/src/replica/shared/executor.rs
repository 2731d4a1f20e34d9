//! Connects the node's executor to the other threads of a replica, and builds the file paths that are passed
//! to the application.

use std::path::{Path, PathBuf};

use super::run::Shared;
use crate::engine::{Event, StopReason};
use crate::format::FileName;
use crate::node::{ExecutionDriver, Executor, Host};
use crate::types::Decree;
use crate::wire::Vote;

impl Shared {
    pub(crate) fn executor<'a>(&'a self, host: &'a dyn Host) -> Executor<'a> {
        Executor { state: self, host, driver: self }
    }

    /// Returns the path of the checkpoint of `decree`, [as the application sees it](Self::name_of).
    pub(crate) fn checkpoint_name(&self, decree: Decree) -> PathBuf {
        let file = self.checkpoint_dir.lock().join(FileName::Checkpoint(decree).to_string());
        self.name_of(&file)
    }

    /// Returns the path of `file` to show to the application. As in the legacy library, the path starts with
    /// the working directory exactly as the program gave it. If that path no longer leads to the file, a path
    /// that does is returned instead [HARD-399].
    pub(crate) fn name_of(&self, file: &Path) -> PathBuf {
        // The member directory may have been moved.
        if let (Some(directory), Some(name)) = (self.stable_dir.get(), file.file_name()) {
            let moved = directory.join(name);
            if !file.exists() && moved.exists() {
                return moved;
            }
        }

        let working_dir = self.config.working_dir();
        let Ok(relative) = file.strip_prefix(working_dir) else { return file.to_owned() };
        let is_given_dir_valid = std::path::absolute(&self.given_dir).is_ok_and(|path| path == working_dir);
        if is_given_dir_valid { self.given_dir.join(relative) } else { file.to_owned() }
    }
}

impl ExecutionDriver for Shared {
    fn post(&self, event: Event, is_urgent: bool) {
        match event {
            Event::Executed { decree, save_state } => self.mailbox.executed(decree, save_state, is_urgent),
            event => self.mailbox.event(event),
        }
    }

    fn is_running(&self) -> bool {
        Shared::is_running(self)
    }

    fn stop(&self, reason: StopReason) {
        Shared::stop(self, reason);
    }

    fn replaying(&self, vote: &Vote) {
        // The peers are unknown during the replay. So report a primary only if the vote's ballot belongs to
        // this replica [API-104].
        let is_own_ballot = !self.node.id.is_empty() && self.node.id == vote.ballot().member;
        *self.current_primary.lock() = if is_own_ballot { Some(self.node.clone()) } else { None };
    }

    fn finished(&self, vote: &Vote) {
        self.reads.executed(vote.decree());
    }

    fn wake_readers(&self) {
        self.reads.wake();
    }
}
