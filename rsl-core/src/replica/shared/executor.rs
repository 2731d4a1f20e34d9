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
        let given = &self.given_dir;
        let own = self.config.working_dir();
        let held = self.held.get().zip(file.file_name()).map(|(directory, name)| directory.join(name));
        match file.strip_prefix(own) {
            _ if let Some(held) = held.filter(|held| !file.exists() && held.exists()) => held,
            Ok(rest) if std::path::absolute(given).is_ok_and(|now| now == own) => given.join(rest),
            _ => file.to_owned(),
        }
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
        let own = Some(&self.node).filter(|node| !node.id.is_empty() && node.id == vote.ballot().member);
        *self.current_primary.lock() = own.cloned();
    }

    fn finished(&self, vote: &Vote) {
        self.reads.executed(vote.decree());
    }

    fn wake_readers(&self) {
        self.reads.wake();
    }
}
