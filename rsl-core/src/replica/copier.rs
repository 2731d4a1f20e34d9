//! CopyStateFromReplica: copies a checkpoint for the application on a separate thread [XFER-26].

use std::fmt;
use std::io;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::files::Files;
use super::shared::Shared;
use super::threads::{Membership, Priority, ThreadGroup, ThreadSpawner};
use super::{Cookie, StateMachine};
use crate::engine::{CheckpointInfo, Command, Input, StopReason};
use crate::net::learn::{self, LearnCanceller, LearnTimeouts};
use crate::net::tls::Tls;
use crate::types::{Ballot, Decree, ProtocolVersion};
use crate::wire::{Header, Message};

/// The possible sources of a checkpoint, and what it must satisfy.
#[derive(Debug)]
pub(super) struct Sources {
    /// Learn ports of the peers.
    pub(super) peers: Vec<SocketAddrV4>,
    /// The protocol version of the requests.
    pub(super) version: ProtocolVersion,
    /// The highest ballot of the copy is raised to this value.
    pub(super) promised: Ballot,
    /// Older checkpoints are rejected.
    pub(super) at_least: Decree,
}

/// Copies checkpoints for the application.
pub(super) struct Copier {
    pub(super) shared: Arc<Shared>,
    pub(super) machine: Arc<dyn StateMachine>,
    pub(super) files: Arc<Files>,
    pub(super) timeouts: LearnTimeouts,
    pub(super) tls: Tls,
    pub(super) spawner: Arc<dyn ThreadSpawner>,
    /// The copies that are prepared or run.
    pub(super) group: ThreadGroup,
    pub(super) cancellers: Mutex<Vec<LearnCanceller>>,
}

/// A copy that the end of the replica waits for. The loop cannot start it, because the application's spawner may block.
pub(super) struct StateCopy {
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
    /// Starts the thread of the copy.
    pub(super) fn start(self) -> io::Result<()> {
        let StateCopy { copier, cookie, sources, canceller, _membership } = self;
        let (spawner, group, shared) =
            (Arc::clone(&copier.spawner), copier.group.clone(), Arc::clone(&copier.shared));
        let copy = move || copier.run(cookie, sources, &canceller);
        let panicked = move |text| shared.stop(StopReason::Panicked(text));
        let spawned = group.spawn(&*spawner, "rsl copy", Priority::Normal, copy, panicked);
        spawned.inspect_err(|error| tracing::error!(%error, "cannot create a thread to copy a checkpoint"))
    }

    /// For a caller that does not wait: without a thread the application is told that no source was found.
    pub(super) fn start_or_report(self) {
        let (copier, cookie) = (Arc::clone(&self.copier), self.cookie);
        if self.start().is_err() {
            let (_guard, _inside) = copier.shared.callbacks.shared();
            copier.machine.state_copied(Decree::ZERO, None, cookie);
        }
    }
}

impl Copier {
    pub(super) fn prepare(self: &Arc<Self>, cookie: Cookie, sources: Sources) -> StateCopy {
        let canceller = LearnCanceller::default();
        let mut cancellers = self.cancellers.lock();
        cancellers.retain(|canceller| !canceller.is_cancelled());
        cancellers.push(canceller.clone());
        StateCopy { copier: Arc::clone(self), cookie, sources, canceller, _membership: self.group.join_in() }
    }

    /// Cancels all copies, and waits for their callbacks.
    pub(super) fn end(&self) {
        self.cancellers.lock().iter().for_each(LearnCanceller::cancel);
        self.group.join();
    }

    /// Tries the peers in random order. Tells the application the result in any case [API-101].
    fn run(&self, cookie: Cookie, mut sources: Sources, canceller: &LearnCanceller) {
        let mut copied = None;
        while copied.is_none() && !sources.peers.is_empty() && !canceller.is_cancelled() {
            let at = random_below(sources.peers.len());
            let peer = sources.peers.swap_remove(at);
            match self.copy(peer, &sources, canceller) {
                Ok(info) => copied = Some(info),
                Err(why) => tracing::info!(%peer, why, "no checkpoint from this replica"),
            }
        }
        // This closes the connection.
        canceller.cancel();
        if let Some(info) = copied.filter(|info| info.size > 0) {
            // From this point on, other replicas can copy this checkpoint [XFER-27].
            self.files.set_checkpoint(info.decree);
            self.shared.mailbox.input(Input::Command(Command::InstallCheckpoint(info)));
        }
        let path: Option<PathBuf> = copied.map(|info| self.files.checkpoint_path(info.decree));
        let decree = copied.map_or(Decree::ZERO, |info| info.decree);
        let (_guard, _inside) = self.shared.callbacks.shared();
        self.machine.state_copied(decree, path.as_deref(), cookie);
    }

    fn copy(
        &self,
        peer: SocketAddrV4,
        sources: &Sources,
        canceller: &LearnCanceller,
    ) -> Result<CheckpointInfo, String> {
        let header = |decree| Header::new(sources.version, self.shared.node.id, decree, 1, Ballot::EMPTY);
        let query = Message::StatusQuery(header(Decree::ZERO));
        let answer = learn::status_with(peer, &query, self.timeouts, &self.tls);
        let (status, _) = answer.map_err(|error| error.to_string())?;
        let decree = status.log.checkpointed_decree;
        let is_bootstrap = decree == Decree::ZERO && sources.at_least == Decree::ZERO;
        if is_bootstrap && status.log.checkpoint_size == 0 && self.files.checkpoint_path(decree).exists() {
            // Both have only the checkpoint of their bootstrap. Legacy keeps the file that exists, and reports success.
            return Ok(CheckpointInfo { decree, size: 0 });
        }
        if decree < sources.at_least || decree == Decree::ZERO && status.log.checkpoint_size == 0 {
            return Err(format!("its checkpoint is {decree}"));
        }
        let request = Message::FetchCheckpoint(header(decree));
        let mut stream = learn::open_with(peer, &request, self.timeouts, canceller, &self.tls)
            .map_err(|error| error.to_string())?;
        self.files
            .copy(decree, status.log.checkpoint_size, sources.promised, &mut stream)
            .map_err(|error| error.to_string())
    }
}

/// A random index. Its quality does not matter, as long as the order of the peers varies.
fn random_below(count: usize) -> usize {
    let mut bytes = [0; 4];
    // Without entropy the first peer is a good choice too.
    let _ = getrandom::fill(&mut bytes);
    u32::from_le_bytes(bytes) as usize % count
}
