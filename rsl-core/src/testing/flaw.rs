//! The ways in which an application can break its contract.

/// A fault of an application. The text says where the fault appeared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Flaw {
    /// Members that have applied the same commands have different states, for instance because they read their own clocks.
    #[error("the application is not deterministic: {0}")]
    NotDeterministic(String),
    /// A state that was saved and loaded, or opened again, is not the same.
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
    /// `load` changes the stored `Notes`, which a restarting member needs to recognize an interrupted load.
    #[error("`load` does not leave the notes alone: {0}")]
    LoadChangesNotes(String),
    /// A snapshot writes a state that differs from the state at the time when `snapshot` was called.
    #[error("a snapshot sees later commands: {0}")]
    SnapshotSeesLaterCommands(String),
    /// While a snapshot has not been saved yet, applying a batch blocks or fails.
    #[error("a snapshot blocks later batches: {0}")]
    SnapshotBlocks(String),
    /// After a load or a restart, `alarm` misses a time at which something is due.
    #[error("`alarm` is not restored: {0}")]
    AlarmLost(String),
    /// The application does not store the `Notes` of a batch or of `sync`, or `note` returns different values.
    #[error("`note` does not return the notes that were given last: {0}")]
    NotesNotStored(String),
    /// After a crash, the store holds only part of a batch, or its state does not match its stored `Notes`.
    #[error("a batch and its notes are not stored in one transaction: {0}")]
    NotAtomic(String),
    /// A crash loses changes that were made before a `sync`.
    #[error("`sync` is not durable: {0}")]
    SyncNotDurable(String),
    /// This build gets a different result from a checkpoint or a log than the build that recorded it.
    #[error("this build reads the history differently: {0}")]
    HistoryDiffers(String),
}

impl Flaw {
    /// Prefixes the flaw's message with `circumstances`.
    pub(super) fn at(mut self, circumstances: &str) -> Flaw {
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
