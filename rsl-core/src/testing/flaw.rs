//! The ways in which an application can break its contract.

/// A defect that a test has found in an application. The string in each variant says where the defect
/// appeared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Flaw {
    /// Members that have applied the same commands have different states, for instance because they read
    /// their own clocks.
    #[error("the application is not deterministic: {0}")]
    NotDeterministic(String),
    /// The state differs from the original after it is saved and loaded, or after its store is reopened.
    #[error("`load` does not undo `save`: {0}")]
    LoadDiffers(String),
    /// The same commands get different answers, although the states look alike.
    #[error("the answers are not deterministic: {0}")]
    AnswersDiffer(String),
    /// `apply` or `alarm` returns an error or panics, which would end every member.
    #[error("a batch fails, but even an invalid command needs an answer: {0}")]
    ApplyFails(String),
    /// A part of a store's earlier state survives a `load`.
    #[error("`load` does not replace a used state: {0}")]
    LoadKeepsOldState(String),
    /// `load` changes the `Notes`, the library's metadata in the store. A restarting member needs them to
    /// recognize an interrupted load.
    #[error("`load` does not leave the notes alone: {0}")]
    LoadChangesNotes(String),
    /// A snapshot writes a state that differs from the state at the time when `snapshot` was called.
    #[error("a snapshot sees later commands: {0}")]
    SnapshotSeesLaterCommands(String),
    /// While a snapshot has not been saved yet, applying a batch blocks or fails.
    #[error("a snapshot blocks later batches: {0}")]
    SnapshotBlocks(String),
    /// After a load or a restart, `alarm` fails to report a time at which the application has work to do.
    #[error("`alarm` is not restored: {0}")]
    AlarmLost(String),
    /// The application does not store the `Notes` (the library's metadata) that it receives with a batch or
    /// with `sync`, or its `note` method does not return the values that it last received.
    #[error("`note` does not return the notes that were given last: {0}")]
    NotesNotStored(String),
    /// After a crash, the store holds only part of a batch, or its state does not match the `Notes` (the
    /// library's metadata) stored with it.
    #[error("a batch and its notes are not stored in one transaction: {0}")]
    NotAtomic(String),
    /// A crash loses changes that were made before a `sync`.
    #[error("`sync` is not durable: {0}")]
    SyncNotDurable(String),
    /// This build of the application gets a different result from a checkpoint or a log than the build that
    /// wrote the file.
    #[error("this build reads the history differently: {0}")]
    HistoryDiffers(String),
}

impl Flaw {
    /// Prefixes the flaw's message with `circumstances`.
    pub(super) fn in_context(mut self, circumstances: &str) -> Flaw {
        let (Flaw::NotDeterministic(text)
        | Flaw::LoadDiffers(text)
        | Flaw::AnswersDiffer(text)
        | Flaw::ApplyFails(text)
        | Flaw::LoadKeepsOldState(text)
        | Flaw::LoadChangesNotes(text)
        | Flaw::SnapshotSeesLaterCommands(text)
        | Flaw::SnapshotBlocks(text)
        | Flaw::AlarmLost(text)
        | Flaw::NotesNotStored(text)
        | Flaw::NotAtomic(text)
        | Flaw::SyncNotDurable(text)
        | Flaw::HistoryDiffers(text)) = &mut self;
        *text = format!("{circumstances}, {text}");
        self
    }
}
