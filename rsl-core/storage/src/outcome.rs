//! The messages that a restarting replica reports to the operator, and the reasons why a restart fails.

use std::fmt;
use std::io;
use std::path::PathBuf;

use super::log_writer::LogWriteError;
use crate::format::{FaultReason, FileName, LogFault};
use crate::types::{Decree, Position};
use crate::wire::EncodeError;

/// An irregularity that did not prevent the start.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Note {
    /// A file was ignored, because its name only resembles that of a log or checkpoint [HARD-57].
    ForeignName(String),
    /// A checkpoint could not be used.
    CheckpointSkipped {
        /// The decree in the checkpoint's file name.
        decree: Decree,
        /// The reason.
        reason: String,
        /// The id of the `HARD` clause in the specification that rejects the file. It is set only if the
        /// legacy library would accept the file, or crash on it.
        clause: Option<&'static str>,
    },
    /// A torn last record was dropped [STOR-30].
    TornTail {
        /// The log file.
        path: PathBuf,
        /// The offset of the record.
        offset: u64,
        /// The unverified decree and ballot of the record. `None` if its first page is missing.
        position: Option<Position>,
    },
    /// The last log record was dropped because its checksum is wrong. The record was complete, so it may have
    /// been acknowledged [HARD-34].
    DamagedTail {
        /// The log file.
        path: PathBuf,
        /// The offset of the record.
        offset: u64,
        /// The decree and ballot in the record's header. No checksum confirms them.
        position: Position,
    },
    /// An incomplete page followed the last record [HARD-33].
    PartialPage {
        /// The log file.
        path: PathBuf,
        /// The offset of the page.
        offset: u64,
    },
    /// The logs have a gap, and the checkpoint that covers the missing decrees could not be used. The logs
    /// after the gap were set aside [HARD-374].
    HistoryEnds {
        /// The last usable vote.
        last: Position,
        /// The logs after the gap.
        set_aside: Vec<PathBuf>,
    },
    /// The replica has run before, but its logs are missing or end before its own checkpoint. So the votes
    /// that it accepted last are unknown [HARD-395].
    LogsMissing {
        /// The decree of the newest checkpoint, or 0 if there is none.
        checkpoint: Decree,
    },
    /// The logs end before the decree recorded in the progress file, or the newest log is missing [HARD-398].
    Shortfall {
        /// The decree of the newest vote in the logs.
        held: Decree,
        /// The decree that the progress file records as logged and chosen.
        proved: Decree,
    },
    /// The promise file was damaged, and is replaced. Only [`restore_or_repair`](super::restore_or_repair)
    /// does this.
    PromiseDamaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// A log record's length field is damaged: it points past the end of the file, yet complete records
    /// follow. That record and all later ones are dropped. The replica must fetch the dropped entries again
    /// before it votes [HARD-34] [HARD-374].
    RecordsBeyondTorn {
        /// The log file.
        path: PathBuf,
        /// The offset of the damaged record.
        offset: u64,
        /// The position of the last complete record after the damage.
        last: Position,
    },
    /// A log is damaged, and other members can supply the records from the damage onwards. The replica
    /// fetches the missing records before it votes. The damaged files are set aside. Only
    /// [`restore_or_repair`](super::restore_or_repair) does this.
    LogDamaged {
        /// The log file.
        path: PathBuf,
        /// The offset of the damage.
        offset: u64,
        /// What is wrong.
        reason: String,
    },
    /// A log only repeats votes from earlier logs, and was set aside. The legacy library skips such votes
    /// too, but then appends to the file and crashes.
    RepeatingLog(PathBuf),
    /// A checkpoint that a replayed request asked for could not be saved.
    SaveFailed(String),
    /// The application rejected the empty initial state, but the replica starts with that state
    /// anyway [DEC-5].
    FirstLoadRefused,
}

impl Note {
    /// The `HARD` clause of the specification, if any, under which this library handles the case differently
    /// from the legacy library.
    #[must_use]
    pub const fn clause(&self) -> Option<&'static str> {
        match self {
            Note::ForeignName(_) => Some("HARD-57"),
            Note::PartialPage { .. } => Some("HARD-33"),
            Note::HistoryEnds { .. } | Note::RecordsBeyondTorn { .. } => Some("HARD-374"),
            Note::DamagedTail { .. } => Some("HARD-34"),
            Note::LogsMissing { .. } | Note::LogDamaged { .. } | Note::PromiseDamaged { .. } => {
                Some("HARD-395")
            }
            Note::Shortfall { .. } => Some("HARD-398"),
            Note::CheckpointSkipped { clause, .. } => *clause,
            Note::TornTail { .. } | Note::RepeatingLog(_) | Note::SaveFailed(_) | Note::FirstLoadRefused => {
                None
            }
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::ForeignName(name) => {
                write!(f, "{name} is ignored: logs and checkpoints have names of another form")
            }
            Note::CheckpointSkipped { decree, reason, .. } => {
                write!(f, "{} is skipped: {reason}", FileName::Checkpoint(*decree))
            }
            Note::TornTail { path, offset, position } => write!(
                f,
                "{} at offset {offset}: {} was only partly written and is dropped",
                path.display(),
                position.map_or_else(|| "a record".to_owned(), |position| format!("record {position}"))
            ),
            Note::DamagedTail { path, offset, position } => write!(
                f,
                "{} at offset {offset}: the complete last record {position} has a wrong checksum and is dropped; it \
                 may have been acknowledged",
                path.display()
            ),
            Note::PartialPage { path, offset } => {
                write!(f, "{} at offset {offset}: an incomplete page is dropped", path.display())
            }
            Note::HistoryEnds { last, set_aside } => {
                let end = if *last == Position::default() {
                    "begins".to_owned()
                } else {
                    format!("ends at {last}")
                };
                write!(
                    f,
                    "the logs lack decrees that only an unusable checkpoint covers, so the history {end}: the replica \
                     learns the rest from other members before it votes;"
                )?;
                let names: Vec<_> = set_aside.iter().map(|path| path.display().to_string()).collect();
                write!(f, " set aside: {}", names.join(", "))
            }
            Note::LogsMissing { checkpoint } => write!(
                f,
                "log files are missing or empty: what this replica has accepted after decree {checkpoint} is unknown. It votes \
                 only after all other members have answered, and it has learned what they have"
            ),
            Note::Shortfall { held, proved } => write!(
                f,
                "the end of the log is missing: it ends at decree {held}, and has once reached beyond decree {proved}. The replica \
                 votes only after all other members have answered, and it has learned what they have"
            ),
            Note::PromiseDamaged { path, reason } => write!(
                f,
                "{} is damaged ({reason}) and is replaced. The replica votes only after all other members have answered",
                path.display()
            ),
            Note::RecordsBeyondTorn { path, offset, last } => write!(
                f,
                "{} at offset {offset}: complete records through {last} follow a record with a damaged length; they \
                 are dropped, and the replica learns their votes again from other members",
                path.display()
            ),
            Note::LogDamaged { path, offset, reason } => write!(
                f,
                "{} at offset {offset}: {reason}. The rest of the log is set aside; the replica learns it from the other members, \
                 and votes only after all of them have answered",
                path.display()
            ),
            Note::RepeatingLog(path) => {
                write!(f, "{} only repeats the records of older logs and is set aside", path.display())
            }
            Note::SaveFailed(reason) => {
                write!(f, "a checkpoint asked for during replay was not saved: {reason}")
            }
            Note::FirstLoadRefused => write!(
                f,
                "the application answered false when there was no checkpoint to load; it begins with its initial state"
            ),
        }
    }
}

/// Why a replica cannot start from its directory.
#[derive(Debug, thiserror::Error)]
#[error("{}{}: {reason}", path.display(), offset.map(|at| format!(" at offset {at}")).unwrap_or_default())]
pub struct RestoreError {
    /// The file or directory.
    pub path: PathBuf,
    /// The offset in the file.
    pub offset: Option<u64>,
    /// The reason.
    pub reason: Box<RestoreReason>,
}

/// A reason that prevents a start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreReason {
    /// The device failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The file names show that logs are missing [STOR-61].
    #[error("the logs from decree {0} on are missing")]
    MissingLog(Decree),
    /// All checkpoints are damaged, and the logs do not hold the decrees that those checkpoints
    /// covered [HARD-69].
    #[error(
        "{error}, and nothing in this directory can take its place: {without}. An empty start would forget what this replica \
         has accepted. Copy the newest .codex file of another member to {0}, check it with `rsl verify {0}`, \
         and start again. Keep these files. If no member has a checkpoint, see docs/RECOVERY.md#a-damaged-checkpoint",
        directory.display()
    )]
    Irreplaceable {
        /// A description of the damage in the newest checkpoint.
        error: String,
        /// Why the replica cannot start without the damaged checkpoint.
        without: String,
        /// The directory that needs an intact checkpoint.
        directory: PathBuf,
    },
    /// The application refused to load an intact checkpoint, and the state cannot be rebuilt from the other
    /// files [HARD-374].
    #[error(
        "the application could not load it{why}. The file shows no damage, nothing in this directory can take its place, and nothing \
         was changed: start a build of the service that can load it (see docs/RECOVERY.md#the-application-refuses-a-checkpoint)"
    )]
    Refused {
        /// The text to insert into the error message: a colon and the application's reason, or an empty
        /// string if the application gave none.
        why: String,
        /// Whether the checkpoint covers entries that the logs lack or cannot prove, as one that was copied
        /// from another member does.
        is_copy: bool,
    },
    /// A log is damaged [STOR-29].
    #[error("{0}")]
    Damaged(String),
    /// A log other than the newest ends in an incomplete page [STOR-30].
    #[error("an incomplete page at the end of a log that is not the newest")]
    PartialPage,
    /// A log other than the newest ends in a torn record, and the next log does not start with the decree of
    /// that record [HARD-35].
    #[error(
        "a torn record of decree {0} in a log that is not the newest, and the next log does not start with this decree"
    )]
    TornInside(Decree),
    /// The last record is complete but damaged, and the settings forbid dropping it [HARD-34].
    #[error("the last record ({0}) is damaged; it may have been acknowledged")]
    DamagedTail(Position),
    /// A log record has the empty ballot, which is not valid in a log [STOR-15] [HARD-375].
    #[error("a record with the empty ballot")]
    EmptyBallot,
    /// Decrees are missing [STOR-17] [HARD-375].
    #[error("vote {found} where decree {expected} was expected")]
    Gap {
        /// The decree that was expected next. A repeated vote for the decree before it would also have been
        /// valid.
        expected: Decree,
        /// The vote in the log.
        found: Position,
    },
    /// A vote does not follow the previous one [STOR-17] [HARD-375].
    #[error("vote {found} cannot follow {previous}")]
    NotNext {
        /// The previous vote.
        previous: Box<Position>,
        /// The vote in the log.
        found: Position,
    },
    /// A ReconfigurationDecision does not follow the vote that it decides [STOR-18] [HARD-375].
    #[error("the decision {0} does not follow the reconfiguration vote it decides")]
    DecisionWithoutVote(Position),
    /// The application loaded a checkpoint that turned out to be damaged, and then refused to load the
    /// initial state instead [HARD-573].
    #[error("the application loaded a damaged checkpoint, and then refused to start without one")]
    LoadRefused,
    /// The replica has run before, but neither its files nor the caller supply a member list [STOR-64].
    #[error("neither the files nor the caller name the members")]
    NoMembers,
    /// A value cannot be encoded in the configured version.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The log could not be written.
    #[error(transparent)]
    Write(#[from] LogWriteError),
}

impl RestoreReason {
    /// The `HARD` clause of the specification that requires this failure, if the legacy library behaves
    /// differently.
    #[must_use]
    pub const fn clause(&self) -> Option<&'static str> {
        match self {
            RestoreReason::TornInside(_) => Some("HARD-35"),
            RestoreReason::DamagedTail(_) => Some("HARD-34"),
            RestoreReason::EmptyBallot
            | RestoreReason::Gap { .. }
            | RestoreReason::NotNext { .. }
            | RestoreReason::DecisionWithoutVote(_) => Some("HARD-375"),
            RestoreReason::Irreplaceable { .. } => Some("HARD-69"),
            RestoreReason::LoadRefused => Some("HARD-573"),
            RestoreReason::Refused { .. } => Some("HARD-374"),
            RestoreReason::Io(_)
            | RestoreReason::MissingLog(_)
            | RestoreReason::Damaged(_)
            | RestoreReason::PartialPage
            | RestoreReason::NoMembers
            | RestoreReason::Encode(_)
            | RestoreReason::Write(_) => None,
        }
    }
}

impl RestoreError {
    pub(super) fn new(path: impl Into<PathBuf>, reason: impl Into<RestoreReason>) -> RestoreError {
        RestoreError { path: path.into(), offset: None, reason: Box::new(reason.into()) }
    }

    pub(super) fn at(path: impl Into<PathBuf>, offset: u64, reason: RestoreReason) -> RestoreError {
        RestoreError { path: path.into(), offset: Some(offset), reason: Box::new(reason) }
    }

    pub(super) fn fault(path: impl Into<PathBuf>, fault: LogFault) -> RestoreError {
        let offset = fault.offset;
        let reason = match fault.reason {
            FaultReason::Io(error) => RestoreReason::Io(error),
            damage => RestoreReason::Damaged(damage.to_string()),
        };
        RestoreError::at(path, offset, reason)
    }
}
