//! The reasons why a replica cannot start from its directory.

use std::io;
use std::path::PathBuf;

use rsl_core_protocol::types::MemberId;
use rsl_core_storage::tools::UNFINISHED_RESTORE;
use rsl_core_storage::{DirectoryError, Mismatch, ReadBackError, RestoreError};

/// Why a replica cannot start from its directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The member directory or its journal cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The directory belongs to another member [V7-25].
    #[error(transparent)]
    OtherMember(Box<OtherMember>),
    /// The member list given at startup omits members that the directory's stored list contains. This error
    /// is never returned. Instead, the replica waits for a later configuration, and reports why it
    /// waits [V7-54].
    #[error(
        "this directory has voted with members that the given list lacks, or has with another right to vote: start it with its earlier \
         list, and change the members while the set runs (see docs/RECOVERY.md#the-lists-of-members-differ)"
    )]
    OtherMembers,
    /// A restore into this directory has not finished [HARD-70].
    #[error("{}: {UNFINISHED_RESTORE}", .0.display())]
    UnfinishedRestore(PathBuf),
    /// The application has reported a failure.
    #[error("the application has failed: {0}")]
    Application(String),
    /// The files do not allow a safe start.
    #[error("{}", with_entry(.0))]
    Restore(#[from] RestoreError),
    /// The state on disk does not belong to the log.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// The state on disk of a sole member is too old.
    #[error(
        "the application's state is older than the checkpoint, the logs do not reach back to it, and there is no other \
         member to copy it from (see docs/RECOVERY.md#a-refused-store)"
    )]
    NoSource,
    /// The log entries after the last executed decree cannot be read.
    #[error(transparent)]
    Votes(#[from] ReadBackError),
    /// The progress file cannot be read.
    #[error(transparent)]
    Progress(io::Error),
    /// The list of members has witnesses that do not suit this process, as the text says.
    #[error("{0}")]
    Witness(&'static str),
}

/// The text of an error, with the entry of the runbook that says what to do.
fn with_entry(error: &RestoreError) -> String {
    let text = error.to_string();
    // An error that already names an entry of the runbook keeps that more specific entry.
    if text.contains("docs/RECOVERY.md") {
        text
    } else {
        format!("{text} (see docs/RECOVERY.md#a-replica-does-not-start)")
    }
}

/// The member directory belongs to a different member, which is not in the member list given at startup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} says that this directory belongs to member {found}, not to {own}: start {own} on its own directory. If this one is \
     to be its directory from now on, remove that file first (see docs/RECOVERY.md#a-replica-does-not-start)",
    path.display()
)]
pub struct OtherMember {
    /// The identity file.
    pub path: PathBuf,
    /// The member id that the identity file contains.
    pub found: MemberId,
    /// The member to start.
    pub own: MemberId,
}
