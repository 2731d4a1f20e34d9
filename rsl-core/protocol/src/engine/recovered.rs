//! The state that is recovered from disk when a replica starts, and that its engine starts from.

use std::time::Duration;

use crate::format::Progress;
use crate::types::{Ballot, Configuration, Decree, Position};
use crate::wire::Vote;

/// All that an engine gets from the disk at its start.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restart {
    /// What the checkpoint and the log contain.
    pub recovered: Recovered,
    /// The accepted votes between the last executed decree and the newest vote.
    pub votes: Vec<Vote>,
    /// How far the log once reached, according to the progress file.
    pub progress: Progress,
    /// The application's state has to be copied from another member first. This holds until the event
    /// [`StateArrived`](super::Event::StateArrived).
    pub lacks_state: bool,
}

impl From<Recovered> for Restart {
    fn from(recovered: Recovered) -> Restart {
        Restart { recovered, votes: Vec::new(), progress: Progress::default(), lacks_state: false }
    }
}

/// The result of restoring a working directory [STOR-59] [XFER-44].
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The newest accepted vote. Without one: an empty vote with the empty ballot for decree 0, or for the
    /// first decree of a configuration. Such a vote is not in the log.
    pub accepted: Vote,
    /// The highest ballot that was promised or accepted.
    pub promised: Ballot,
    /// The last executed decree. Invariant, unless the votes are linked: `executed + 1 == accepted.decree()`, or both
    /// are 0 [PROTO-25].
    pub executed: Decree,
    /// The configuration that belongs to the executed state.
    pub state_configuration: Configuration,
    /// The configuration whose members vote on the next decrees.
    pub voting_configuration: Configuration,
    /// The newest usable checkpoint.
    pub checkpoint: Option<CheckpointInfo>,
    /// The highest defunct configuration number (`defunct.txt`).
    pub defunct: u32,
    /// Set if a part of the history is missing [HARD-374]: the newest vote that this replica is known to have
    /// accepted. The replica does not vote or stand for election before it has learned that decree again.
    pub relearn: Option<Position>,
    /// How much older the newest checkpoint is than the newest log file [XFER-32].
    pub checkpoint_lag: Duration,
    /// The log files, oldest first, from the file at which recovery began to the current file. The list is never empty [STOR-28].
    pub logs: Vec<LogFileInfo>,
}

/// A checkpoint file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointInfo {
    /// The checkpoint holds the state after this decree.
    pub decree: Decree,
    /// File size in bytes; 0 when unknown.
    pub size: u64,
}

/// A log file that other replicas can learn from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogFileInfo {
    /// The decree in its file name.
    pub name: Decree,
    /// The decrees of the file's first and last vote.
    pub votes: Option<(Decree, Decree)>,
    /// The total length of the file's records, in bytes.
    pub len: u64,
}
