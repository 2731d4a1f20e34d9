//! CopyStateFromReplica: copies a checkpoint for the application on a separate thread [XFER-26].

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;

use super::files::Files;
use super::shared::Shared;
use super::{Cookie, StateMachine};
use crate::engine::{CheckpointInfo, Command, Input};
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
#[derive(Debug)]
pub(super) struct Copier {
    pub(super) shared: Arc<Shared>,
    pub(super) files: Arc<Files>,
    pub(super) timeouts: LearnTimeouts,
    pub(super) tls: Tls,
}

impl Copier {
    /// Tries the peers in random order. Tells the application the result in any case [API-101].
    pub(super) fn run(
        &self,
        machine: &dyn StateMachine,
        cookie: Cookie,
        mut sources: Sources,
        canceller: &LearnCanceller,
    ) {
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
        machine.state_copied(decree, path.as_deref(), cookie);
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
