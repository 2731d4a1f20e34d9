//! Connects a node to its [`StateMachine`], and to the threads of the replica.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::state_machine::{Snapshot, StateMachine, StateReader};
use crate::engine::{Event, StopReason};
use crate::format::FileName;
use crate::node::{Cookie, Executor, Host, Notification, Proof, Refused};
use crate::replica::shared::Shared;
use crate::storage::{CheckpointReader, SaveAnswer, StoredPosition};
use crate::types::Decree;
use crate::wire::Vote;

/// The application of a running replica.
pub(crate) struct MachineHost<'a> {
    shared: &'a Shared,
    machine: &'a dyn StateMachine,
    /// The directory with the checkpoints.
    directory: &'a Path,
}

impl<'a> MachineHost<'a> {
    pub(crate) const fn new(shared: &'a Shared, machine: &'a dyn StateMachine, directory: &'a Path) -> Self {
        MachineHost { shared, machine, directory }
    }

    pub(crate) fn executor(&self) -> Executor<'_> {
        Executor { state: self.shared, host: self }
    }

    /// The name of a file for the application. As in legacy it begins with the working directory that the program has given, unless
    /// that leads elsewhere by now, or the directory has moved [HARD-399].
    pub(crate) fn name_of(&self, file: &Path) -> PathBuf {
        let (given, own) = (&self.shared.given_dir, self.shared.config.working_dir());
        let held = self.shared.held.get().zip(file.file_name()).map(|(directory, name)| directory.join(name));
        match file.strip_prefix(own) {
            _ if let Some(held) = held.filter(|held| !file.exists() && held.exists()) => held,
            Ok(rest) if std::path::absolute(given).is_ok_and(|now| now == own) => given.join(rest),
            _ => file.to_owned(),
        }
    }
}

impl Host for MachineHost<'_> {
    fn load(&self, checkpoint: Option<(&mut CheckpointReader, &Path)>) -> bool {
        let (reader, path) = checkpoint.map(|(reader, path)| (reader, self.name_of(path))).unzip();
        let mut checkpoint = reader.zip(path.as_deref()).map(|(reader, path)| LoadedState { reader, path });
        self.machine.load_state(checkpoint.as_mut().map(|checkpoint| checkpoint as _))
    }

    fn execute(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie) -> bool {
        self.machine.execute_decree(vote, cookies, &|| self.shared.failure().is_some())
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        self.machine.stored_position()
    }

    fn save(&self, into: &mut dyn Write) -> SaveAnswer {
        self.machine.save_state(into)
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        self.machine.snapshot()
    }

    fn proof(&self) -> Option<Proof> {
        self.machine.checkpoint_proof()
    }

    fn notify(&self, notification: Notification) {
        let MachineHost { shared, machine, directory } = self;
        let path = |decree| self.name_of(&directory.join(FileName::Checkpoint(decree).to_string()));
        match notification {
            Notification::Abort(cookie, why) => machine.abort_request(why, cookie),
            Notification::AbortChange(cookie, why) => machine.abort_change_configuration(why, cookie),
            Notification::Status(is_primary) => {
                shared.is_promoting.store(is_primary, Ordering::Relaxed);
                machine.notify_status(is_primary);
                if shared.is_promoting.swap(false, Ordering::Relaxed) {
                    shared.mailbox.wake();
                }
            }
            Notification::PrimaryRecovered => machine.notify_primary_recovered(),
            Notification::ConfigurationChanged(cookie) => machine.notify_configuration_changed(cookie),
            Notification::StateSaved(decree) => machine.state_saved(decree, &path(decree)),
            Notification::StateCopied(decree) => {
                machine.state_copied(decree, Some(&path(decree)), Cookie::NONE)
            }
        }
    }

    fn post(&self, event: Event, is_urgent: bool) {
        match event {
            Event::Executed { decree, save_state } => {
                self.shared.mailbox.executed(decree, save_state, is_urgent)
            }
            event => self.shared.mailbox.event(event),
        }
    }

    fn is_running(&self) -> bool {
        self.shared.is_running()
    }

    fn stop(&self, reason: StopReason) {
        self.shared.stop(reason);
    }

    fn replaying(&self, vote: &Vote) {
        // The peers are not known yet [API-104].
        let own =
            Some(&self.shared.node).filter(|node| !node.id.is_empty() && node.id == vote.ballot().member);
        *self.shared.current_primary.lock() = own.cloned();
    }

    fn finished(&self, vote: &Vote) {
        self.shared.reads.executed(vote.decree());
    }

    fn wake_readers(&self) {
        self.shared.reads.wake();
    }
}

/// Passes a fast read to the application, or aborts one that comes without its request because it is stale.
pub(crate) fn answer_read(machine: &dyn StateMachine, request: Option<&[u8]>, cookie: Cookie) {
    match request {
        Some(request) => machine.execute_fast_read(request, cookie),
        None => machine.abort_request(Refused::FastReadStale, cookie),
    }
}

/// The checkpoint that the application is loading.
#[derive(Debug)]
struct LoadedState<'a> {
    reader: &'a mut CheckpointReader,
    path: &'a Path,
}

impl Read for LoadedState<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reader.read(into)
    }
}

impl Seek for LoadedState<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.reader.seek(to)
    }
}

impl StateReader for LoadedState<'_> {
    fn size(&self) -> u64 {
        self.reader.len()
    }

    fn path(&self) -> &Path {
        self.path
    }

    fn block_len(&self) -> Option<u64> {
        self.reader.block_len()
    }

    fn header_len(&self) -> u64 {
        self.reader.header_len()
    }

    fn decree(&self) -> Decree {
        self.reader.header().executed
    }
}
