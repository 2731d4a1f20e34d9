//! What a replica needs from its application, and how the callbacks of a [`StateMachine`] provide it.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::handle::Replica;
use super::state_machine::{Execution, Snapshot, StateMachine, StateReader};
use crate::node::{Cookie, Host, Notification, Refused};
use crate::storage::{CheckpointReader, SaveAnswer, StoredPosition};
use crate::types::Decree;
use crate::wire::Vote;

/// Extends [`Host`] with the calls to the application that the executor does not make.
pub(crate) trait ReplicaHost: Host + Send + Sync {
    /// The application's [`StateMachine`], if it has one. Only such an application handles fast reads,
    /// requests checkpoint copies, resolves names, and decides about elections and restarts.
    fn state_machine(&self) -> Option<&dyn StateMachine> {
        None
    }

    /// Called when the replica's role, or the member that it considers primary, has changed. This runs on the
    /// loop's thread, and must not block.
    fn leader_may_have_changed(&self) {}

    /// Whether the service may be waiting for the next decree to be applied. With callbacks the library
    /// cannot know that it is not.
    fn is_watched(&self) -> bool {
        true
    }

    /// Aborts a forwarded request on the loop's thread, so that the request can time out even while a
    /// checkpoint is being saved or loaded. This method must not block. If it returns `false`,
    /// [`Notification::Abort`] is delivered later, in the usual order.
    fn try_abort_on_loop(&self, _why: Refused, _cookie: Cookie) -> bool {
        false
    }

    /// The replica has ended or is about to end. This is the last call [API-106].
    fn shut_down(&self);
}

/// Runs the callbacks of a [`StateMachine`].
pub(crate) struct CallbackHost {
    machine: Arc<dyn StateMachine>,
    replica: Replica,
}

impl CallbackHost {
    pub(crate) fn new(machine: Arc<dyn StateMachine>, replica: &Replica) -> CallbackHost {
        CallbackHost { machine, replica: replica.clone() }
    }

    /// Calls the state machine's first callback, `attach`, to pass it the replica's handle. Returns a host
    /// that wraps the state machine.
    pub(crate) fn attach(machine: Arc<dyn StateMachine>, replica: &Replica) -> Arc<dyn ReplicaHost> {
        machine.attach(replica);
        Arc::new(CallbackHost::new(machine, replica))
    }
}

impl ReplicaHost for CallbackHost {
    fn state_machine(&self) -> Option<&dyn StateMachine> {
        Some(&*self.machine)
    }

    fn shut_down(&self) {
        self.machine.shut_down(Refused::ShuttingDown);
    }
}

impl Host for CallbackHost {
    fn load(&self, checkpoint: Option<(&mut CheckpointReader, &Path)>) -> bool {
        let Some((reader, path)) = checkpoint else { return self.machine.load_state(None) };
        let path = self.replica.shared().name_of(path);
        self.machine.load_state(Some(&mut LoadedState { reader, path: &path }))
    }

    fn execute(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie) -> bool {
        let shared = self.replica.shared();
        let mut save_state = false;
        self.machine.before_execute();
        for request in vote.request_slices() {
            let mut execution = Execution::new(vote.decree(), cookies());
            if shared.failure().is_none() {
                self.machine.execute(request, &mut execution);
            } else if execution.cookie() != Cookie::NONE {
                self.machine.abort_request(Refused::ShuttingDown, execution.cookie());
            }
            save_state |= execution.wants_save();
        }
        // Skip `after_execute` after a failure. It would make the application commit a partly executed log
        // entry to its store, and a restart would then skip the rest of that entry.
        if shared.failure().is_none() {
            self.machine.after_execute();
        }
        save_state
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

    fn notify(&self, notification: Notification) {
        let machine = &self.machine;
        let shared = self.replica.shared();
        match notification {
            Notification::Abort(cookie, why) => machine.abort_request(why, cookie),
            Notification::AbortChange(cookie, why) => machine.abort_change_configuration(why, cookie),
            Notification::Status(is_primary) => {
                // With `legacy_main_thread`, the loop pauses while this flag is set.
                shared.is_promoting.store(is_primary, Ordering::Relaxed);
                machine.notify_status(is_primary);
                if shared.is_promoting.swap(false, Ordering::Relaxed) {
                    shared.mailbox.wake();
                }
            }
            Notification::PrimaryRecovered => machine.notify_primary_recovered(),
            Notification::ConfigurationChanged(cookie) => machine.notify_configuration_changed(cookie),
            Notification::StateSaved(decree) => machine.state_saved(decree, &shared.checkpoint_name(decree)),
            Notification::StateCopied(decree) => {
                machine.state_copied(decree, Some(&shared.checkpoint_name(decree)), Cookie::NONE)
            }
        }
    }
}

/// Passes a fast read to the application. If `request` is `None`, the read is stale and is aborted.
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
