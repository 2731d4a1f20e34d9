//! CopyStateFromReplica: copies a checkpoint for the application on a separate thread [XFER-26].

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::engine::{CheckpointInfo, Command, Event, StopReason};
use crate::net::learn::{self, LearnCanceller};
use crate::node::{Offer, Sources};
use crate::replica::api::ReplicaHost;
use crate::replica::files::Files;
use crate::replica::shared::{Cookie, Shared};
use crate::runtime::{Membership, Priority, ThreadGroup, ThreadSpawner, random};
use crate::types::Decree;

/// Copies checkpoints for the application.
pub(crate) struct Copier {
    shared: Arc<Shared>,
    machine: Arc<dyn ReplicaHost>,
    files: Arc<Files>,
    spawner: Arc<dyn ThreadSpawner>,
    /// Tracks the copies that are prepared or running.
    group: ThreadGroup,
    cancellers: Mutex<Vec<LearnCanceller>>,
}

/// A checkpoint copy that is prepared but not started. The loop does not start the copy itself, because the
/// application's `ThreadSpawner` may block. A stopping replica waits for the copy to finish.
pub(crate) struct StateCopy {
    copier: Arc<Copier>,
    cookie: Cookie,
    sources: Sources,
    canceller: LearnCanceller,
    _membership: Membership,
}

impl fmt::Debug for StateCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateCopy").field("cookie", &self.cookie).finish_non_exhaustive()
    }
}

impl StateCopy {
    /// Starts the thread that copies the checkpoint.
    pub(crate) fn start(self) -> io::Result<()> {
        let StateCopy { copier, cookie, sources, canceller, _membership } = self;
        let spawner = Arc::clone(&copier.spawner);
        let group = copier.group.clone();
        let shared = Arc::clone(&copier.shared);
        let copy = move || copier.run(cookie, sources, &canceller);
        let panicked = move |text| shared.stop(StopReason::Panicked(text));
        let spawned = group.spawn(&*spawner, "rsl copy", Priority::Normal, copy, panicked);
        spawned.inspect_err(|error| tracing::error!(%error, "cannot create a thread to copy a checkpoint"))
    }

    /// Like `start`, but does not return an error. If the thread for the copy cannot be created, the
    /// application is told that no source was found.
    pub(crate) fn start_or_report(self) {
        let copier = Arc::clone(&self.copier);
        let cookie = self.cookie;
        if self.start().is_err() {
            copier.report(None, cookie);
        }
    }
}

impl Copier {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        machine: &Arc<dyn ReplicaHost>,
        files: &Arc<Files>,
        spawner: &Arc<dyn ThreadSpawner>,
    ) -> Arc<Copier> {
        let shared = Arc::clone(shared);
        let machine = Arc::clone(machine);
        let files = Arc::clone(files);
        let spawner = Arc::clone(spawner);
        Arc::new(Copier {
            shared,
            machine,
            files,
            spawner,
            group: ThreadGroup::default(),
            cancellers: Mutex::default(),
        })
    }

    pub(crate) fn prepare(self: &Arc<Self>, cookie: Cookie, sources: Sources) -> StateCopy {
        let canceller = LearnCanceller::default();
        let mut cancellers = self.cancellers.lock();
        // Forget the finished copies, which have cancelled their own transfers.
        cancellers.retain(|canceller| !canceller.is_cancelled());
        cancellers.push(canceller.clone());
        StateCopy {
            copier: Arc::clone(self),
            cookie,
            sources,
            canceller,
            _membership: self.group.register_thread(),
        }
    }

    /// Cancels all copies, and waits for their callbacks.
    pub(crate) fn end(&self) {
        for canceller in self.cancellers.lock().iter() {
            canceller.cancel();
        }
        self.group.join();
    }

    /// Copies a checkpoint from a peer, trying the peers in random order. Reports the result to the
    /// application, whether or not the copy succeeds [API-101].
    fn run(&self, cookie: Cookie, mut sources: Sources, canceller: &LearnCanceller) {
        let mut copied = None;
        let _span = self.shared.span.enter();
        while copied.is_none() && !sources.peers.is_empty() && !canceller.is_cancelled() {
            let index = usize::try_from(random() >> 32).unwrap_or_default() % sources.peers.len();
            let peer = sources.peers.swap_remove(index);
            match self.copy(peer, &sources, canceller) {
                Ok(info) => copied = Some(info),
                Err(why) => tracing::info!(%peer, why, "no checkpoint from this replica"),
            }
        }
        // Cancel the finished transfer, to close its connection.
        canceller.cancel();
        if let Some(info) = copied
            && info.size > 0
        {
            // From this point on, other replicas can copy this checkpoint [XFER-27].
            self.files.set_checkpoint(info.decree);
            self.shared.mailbox.event(Event::Command(Command::InstallCheckpoint(info)));
        }
        self.report(copied.map(|info| info.decree), cookie);
    }

    /// Tells the state machine which checkpoint was copied at its request, if any.
    fn report(&self, copied: Option<Decree>, cookie: Cookie) {
        let Some(machine) = self.machine.state_machine() else { return };
        let path = copied.map(|decree| self.shared.name_of(&self.files.checkpoint_path(decree)));
        let (_guard, _in_callback) = self.shared.callbacks.shared();
        machine.state_copied(copied.unwrap_or(Decree::ZERO), path.as_deref(), cookie);
    }

    fn copy(
        &self,
        peer: SocketAddr,
        sources: &Sources,
        canceller: &LearnCanceller,
    ) -> Result<CheckpointInfo, String> {
        let answer =
            learn::status_with(peer, &sources.query(), self.shared.learn_timeouts(), &self.shared.tls);
        let (status, _) = answer.map_err(|error| error.to_string())?;
        let (request, info) = match sources.judge(&status.log, &self.files) {
            Offer::Copy(request, info) => (request, info),
            Offer::Same(info) => return Ok(info),
            Offer::TooOld => return Err(format!("its checkpoint is {}", status.log.checkpointed_decree)),
        };
        let mut stream =
            learn::open_with(peer, &request, self.shared.learn_timeouts(), canceller, &self.shared.tls)
                .map_err(|error| error.to_string())?;
        self.files
            .copy(info.decree, info.size, sources.promised, &mut stream)
            .map_err(|error| error.to_string())
    }
}
