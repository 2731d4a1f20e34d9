//! Offline replay: the application executes the log of a member directory. The replay opens no ports, starts
//! no threads and writes nothing.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::errors::ReplayError;
use crate::engine::StopReason;
use crate::node::Restoring;
use crate::replica::api::{CallbackHost, Replica, StateMachine};
use crate::replica::shared::Shared;
use crate::settings::{Config, Setup};
use crate::storage::{Disk, OsDisk, Replayed, offline_replay, save_offline_replay};
use crate::types::{Decree, MemberId, Node, ProtocolVersion};

impl Replica {
    /// Loads the newest usable checkpoint of `directory` at or below decree `max`, and executes the later
    /// decrees up to `max` [API-57] [API-58]. The replay stops earlier if the logs do not show that the next
    /// decree is committed. [`current_sequence_number`] returns the last executed decree. All callbacks run
    /// on this thread: `load_state`, execution without cookies, and `notify_configuration_changed`. The
    /// replay takes no lock and writes nothing, so it also works on a read-only copy.
    ///
    /// The returned replica has already ended. Its `current_sequence_number` and `configuration` describe the
    /// final state. If `max` is 0, nothing is executed [API-59].
    ///
    /// [`current_sequence_number`]: Replica::current_sequence_number
    ///
    /// # Errors
    /// When the files are damaged or incomplete.
    pub fn replay(
        directory: &Path,
        max: Decree,
        machine: &Arc<dyn StateMachine>,
    ) -> Result<Replica, ReplayError> {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        replay_from(&disk, directory, max, machine).map(|(replica, _)| replica)
    }

    /// Like [`replay`](Replica::replay), but then writes the state as a checkpoint to the directory `into`.
    /// The checkpoint is labelled with decree `named`, regardless of the decree that the state has
    /// reached [API-60] [STOR-69]. If `max` is 0, there is no state to write.
    ///
    /// # Errors
    /// Like [`replay`](Replica::replay). Also fails if `named` is 0, if `into` is an empty path or equals
    /// `directory`, or if the checkpoint cannot be written.
    pub fn replay_to_checkpoint(
        directory: &Path,
        max: Decree,
        named: Decree,
        into: &Path,
        machine: &Arc<dyn StateMachine>,
    ) -> Result<Replica, ReplayError> {
        // Compare the paths as text, as the legacy library does. Ignore trailing separators, because the
        // legacy library appends one if it is missing.
        let text = |path: &Path| path.to_string_lossy().trim_end_matches(std::path::is_separator).to_owned();
        if named == Decree::ZERO || into.as_os_str().is_empty() || text(into) == text(directory) {
            return Err(ReplayError::Output);
        }
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        let (replica, replayed) = replay_from(&disk, directory, max, machine)?;
        if let Some(replayed) = replayed {
            let shared = replica.shared();
            *shared.checkpoint_dir.lock() = into.to_owned();
            let host = CallbackHost::new(Arc::clone(machine), &replica);
            let mut target = Restoring::for_replay(shared.executor(&host), into);
            save_offline_replay(&disk, into, &replayed, named, &mut target)?;
        }
        Ok(replica)
    }
}

/// Replays `directory` up to decree `max`. Returns the replica, and what was replayed unless `max` is 0.
fn replay_from(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    max: Decree,
    machine: &Arc<dyn StateMachine>,
) -> Result<(Replica, Option<Replayed>), ReplayError> {
    let placeholder_node = Node {
        id: MemberId::EMPTY,
        ip: Ipv4Addr::UNSPECIFIED,
        rsl_port: 0,
        learn_port: 0,
        app_port: 0,
        host_name: Bytes::new(),
    };
    let config = Config::builder(directory).build()?;
    let shared = Arc::new(Shared::new(&Setup::new(config, ProtocolVersion::V6, placeholder_node)));
    // A replay has no threads that could answer reads or messages.
    shared.reads.close();
    shared.mailbox.close();
    let replica = Replica::new(Arc::clone(&shared));
    if max == Decree::ZERO {
        shared.end(StopReason::Unloaded, None);
        return Ok((replica, None));
    }
    *shared.checkpoint_dir.lock() = directory.to_owned();
    let host = CallbackHost::attach(Arc::clone(machine), &replica);
    let mut target = Restoring::for_replay(shared.executor(&*host), directory);
    let replayed = offline_replay(disk, directory, max, &mut target);
    if let Some(why) = shared.failure() {
        return Err(ReplayError::Application(why.to_owned()));
    }
    let replayed = replayed?;
    for note in &replayed.notes {
        tracing::warn!(?note, "while replaying");
    }
    *shared.configuration.lock() = replayed.configuration.clone();
    shared.end(StopReason::Unloaded, None);
    Ok((replica, Some(replayed)))
}
