//! The state that is recovered from disk when a replica starts, and that its engine starts from.

use std::time::Duration;

use crate::format::Progress;
use crate::types::{Ballot, Configuration, Decree, Position};
use crate::wire::Vote;

/// The state that the engine recovers from disk at startup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restart {
    /// What the checkpoint and the log contain.
    pub recovered: Recovered,
    /// The accepted votes between the last executed decree and the newest vote.
    pub votes: Vec<Vote>,
    /// The vote of the last executed decree, if the start has replayed it. The engine recognizes a
    /// re-proposal of that decree by it [V7-18].
    pub last_passed: Option<Vote>,
    /// How far the log once reached, according to the progress file.
    pub progress: Progress,
    /// True if the application's state must first be copied from another member. The state counts as missing
    /// until the event [`StateArrived`](super::Event::StateArrived).
    pub lacks_state: bool,
}

impl From<Recovered> for Restart {
    fn from(recovered: Recovered) -> Restart {
        Restart {
            recovered,
            votes: Vec::new(),
            last_passed: None,
            progress: Progress::default(),
            lacks_state: false,
        }
    }
}

/// The state that was recovered from the files in a data directory [STOR-59] [XFER-44].
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The newest accepted vote. If there is none, this is an empty placeholder that is not in the log. The
    /// placeholder has the empty ballot, and its decree is 0 or the first decree of the configuration.
    pub accepted: Vote,
    /// The highest ballot that was promised or accepted.
    pub promised: Ballot,
    /// The last executed decree. Without pipelining, either `executed + 1 == accepted.decree()` holds, or
    /// both values are 0 [PROTO-25].
    pub executed: Decree,
    /// The configuration in effect after the last executed decree.
    pub state_configuration: Configuration,
    /// The configuration whose members vote on the next decrees.
    pub voting_configuration: Configuration,
    /// The newest usable checkpoint.
    pub checkpoint: Option<CheckpointInfo>,
    /// The highest configuration number known to be defunct (replaced by a later configuration), as stored in
    /// `defunct.txt`.
    pub defunct: u32,
    /// The newest vote that this replica is known to have accepted. Set only if part of the log was
    /// lost [HARD-374]. The replica must fetch that decree again before it votes or starts an election.
    pub relearn: Option<Position>,
    /// How much older the newest checkpoint is than the newest log file [XFER-32].
    pub checkpoint_lag: Duration,
    /// The log files, oldest first, from the file at which recovery began to the current file. The list is
    /// never empty [STOR-28].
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
    /// The decree in the name of the log file.
    pub name: Decree,
    /// The decrees of the file's first and last vote.
    pub votes: Option<(Decree, Decree)>,
    /// The total length of the file's records, in bytes.
    pub len: u64,
}
