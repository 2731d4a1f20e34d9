//! Supports applications that keep their state on disk themselves. Their checkpoints hold only a *pointer*:
//! the log position up to which the state was durable. After a restart, the replica executes the entries
//! after the state's own position. If the state precedes the pointer, a `Replicated` applies the missing
//! entries from its own logs. If that is not possible, the replica copies the state from another member.
//!
//! A checkpoint can also hold the *full* state, for example after a restore from a backup. [`Resume`] decides
//! what a restart does with the state on disk:
//!
//! | the state on disk | the replica |
//! |---|---|
//! | belongs to another set, or is ahead of the log without a reason | refuses to start |
//! | is unusable, and the checkpoint is full | loads the checkpoint |
//! | is unusable, and the checkpoint is a pointer or missing | copies the state from another member |
//! | is usable | executes the decrees after it |

use std::fmt;
use std::io::{self, Read, Seek, Write};

use super::checkpoint_reader::CheckpointReader;
use crate::engine::Recovered;
use crate::format::Lineage;
use crate::types::{Ballot, Decree, Fork, SetId};

/// The first bytes of a checkpoint body that holds only the log position of a state on disk. They are
/// followed by the set's identity (or zeroes) and the decree.
const MAGIC: &[u8; 8] = b"RSLSTORE";
const POINTER_SIZE: usize = 8 + StoredPosition::SIZE;

/// The position in the log that a state on disk has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredPosition {
    /// The set whose requests the state has executed, if that set had an identity.
    pub set: Option<SetId>,
    /// The last executed decree, or 0 for an empty state.
    pub decree: Decree,
}

impl fmt::Display for StoredPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "decree {}", self.decree)?;
        if let Some(set) = self.set {
            write!(f, " of set {set}")?;
        }
        Ok(())
    }
}

impl StoredPosition {
    /// The size of an encoded position in bytes.
    pub const SIZE: usize = 24;

    /// A special position that marks a partly loaded state. No request may be executed on such a state, so it
    /// must be distinguished from an empty state.
    pub const LOADING: StoredPosition = StoredPosition { set: None, decree: Decree(u64::MAX) };

    /// Whether this position marks a partly loaded state. Only the decree is compared with
    /// [`LOADING`](Self::LOADING).
    #[must_use]
    pub const fn is_loading(&self) -> bool {
        self.decree.0 == Self::LOADING.decree.0
    }

    /// Encodes the position.
    #[must_use]
    pub fn encode(&self) -> [u8; Self::SIZE] {
        let mut bytes = [0; Self::SIZE];
        bytes[..16].copy_from_slice(&self.set.map(SetId::to_bytes).unwrap_or_default());
        bytes[16..].copy_from_slice(&self.decree.0.to_le_bytes());
        bytes
    }

    /// Reads an encoded position.
    ///
    /// # Errors
    /// When the bytes cannot be read.
    pub fn read(from: &mut dyn Read) -> io::Result<StoredPosition> {
        let mut set = [0; 16];
        let mut decree = [0; 8];
        from.read_exact(&mut set)?;
        from.read_exact(&mut decree)?;
        Ok(StoredPosition { set: SetId::from_bytes(set), decree: Decree(u64::from_le_bytes(decree)) })
    }

    /// Writes this position as the body of the checkpoint for decree `at`. The written decree is capped at
    /// `at`, because the application's state on disk may be ahead of the checkpoint after a restart, or after
    /// the state was copied from another member.
    ///
    /// # Errors
    /// When writing to `into` fails.
    pub fn write_pointer(&self, at: Decree, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(MAGIC)?;
        into.write_all(&StoredPosition { decree: self.decree.min(at), ..*self }.encode())
    }

    /// Reads the log position that a checkpoint holds in place of the state, if the application keeps its
    /// state on disk. Returns `None` if the checkpoint holds the full state; the caller can then still read
    /// that state.
    ///
    /// # Errors
    /// When the checkpoint is damaged.
    pub fn pointer_in(checkpoint: &mut CheckpointReader) -> io::Result<Option<StoredPosition>> {
        if checkpoint.len() != POINTER_SIZE as u64 {
            return Ok(None);
        }
        let mut bytes = [0; POINTER_SIZE];
        checkpoint.read_exact(&mut bytes)?;
        checkpoint.rewind()?;
        let Some(mut position) = bytes.strip_prefix(MAGIC) else { return Ok(None) };
        StoredPosition::read(&mut position).map(Some)
    }
}

/// Why the application's state on disk does not match a member directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the application's state is at {stored}, and the log at {log}: {}. Give the replica its own state. If there is none, move this one \
     aside and keep it, because it may have requests that nobody else has (see docs/RECOVERY.md#a-refused-store)",
    if *is_foreign { "the state belongs to another set" } else { "the state is ahead of the log" }
)]
pub struct Mismatch {
    stored: StoredPosition,
    log: StoredPosition,
    is_foreign: bool,
}

/// The facts about a member directory that are used to check whether the application's state on disk belongs
/// to that directory.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Provenance {
    /// The identity of the directory's set, and the earlier sets from which that set descends. `None` if the
    /// set has no identity.
    pub lineage: Option<Lineage>,
    /// True if no replica is known to have voted from this directory, for example because a tool has just
    /// created it. If the application's state on disk is ahead of the log in such a directory, the cause
    /// cannot be lost log entries.
    pub is_unused: bool,
    /// Whether the member list given at startup differs from the list under which the replica has voted.
    /// Saving a checkpoint would make the given list permanent.
    pub has_other_list: bool,
}

impl Provenance {
    /// The identity of the directory's set.
    #[must_use]
    pub fn set(&self) -> Option<SetId> {
        self.lineage.as_ref().map(|lineage| lineage.set)
    }

    /// The recoveries by which the set descends from earlier sets. Each kept the history up to some decree.
    fn forks(&self) -> &[Fork] {
        self.lineage.as_ref().map_or(&[], |lineage| &lineage.forks)
    }

    /// Returns true if the stored state belongs to an unrelated set. Also returns true if this set was forked
    /// from the state's set, but the state is newer than the fork [V7-45].
    fn is_foreign(&self, stored: StoredPosition, pointer: Option<StoredPosition>) -> bool {
        let Some(set) = stored.set else { return false };
        if self.set() == Some(set) {
            return false;
        }
        match self.forks().iter().find(|fork| fork.parent == set) {
            Some(fork) => stored.decree > fork.decree,
            // An identity file without a fork does not say from which old set this one was recovered. Then
            // only the checkpoint names the old set.
            None => pointer.and_then(|pointer| pointer.set) != Some(set),
        }
    }
}

/// Decides how a restarting replica continues from the application's state on disk.
#[derive(Clone, Copy, Debug)]
pub struct Resume {
    stored: StoredPosition,
    /// The identity of the set that the member directory belongs to.
    set: Option<SetId>,
    /// Whether the application's state on disk belongs to another set.
    is_foreign: bool,
    /// Whether the application's state on disk is unusable: it is older than the checkpoint, is partly
    /// loaded, or may be left over from before a restore.
    is_unusable: bool,
    /// See [`Resume::pointer_ahead`].
    pointer_ahead: Option<Decree>,
    /// Whether a checkpoint exists and holds the whole state, not just the position of a state on disk.
    has_full_checkpoint: bool,
    /// See [`Provenance::is_unused`].
    is_unused: bool,
    /// Whether the application's state on disk is past the decree at which a recovery created this set from
    /// an old set.
    is_after_fork: bool,
}

impl Resume {
    /// Compares the application's state on disk with the checkpoint that the replica restarts from.
    ///
    /// # Errors
    /// When the checkpoint is damaged.
    pub fn of(
        stored: StoredPosition,
        directory: &Provenance,
        checkpoint: Option<&mut CheckpointReader>,
    ) -> io::Result<Resume> {
        let checkpoint_decree = checkpoint.as_ref().map(|checkpoint| checkpoint.header().executed);
        let pointer = match checkpoint {
            Some(checkpoint) => StoredPosition::pointer_in(checkpoint)?,
            None => None,
        };
        let has_full_checkpoint = checkpoint_decree.is_some() && pointer.is_none();
        // The decree that the state on disk must have reached.
        let required_decree = match pointer {
            Some(pointer) => pointer.decree,
            None => checkpoint_decree.unwrap_or(Decree::ZERO),
        };

        // A partly loaded state includes no decree. Its position holds only a marker.
        let is_loading = stored.is_loading();
        let stored = if is_loading { StoredPosition { decree: Decree::ZERO, ..stored } } else { stored };
        let is_behind = stored.decree < required_decree;

        // Distrust a state on disk that may be left over from before a backup was restored. Its decree can
        // look valid, because the restored log extends one decree past the backup, or up to the restore
        // point. But the restore may have dropped requests from the log's last decree, and the old state may
        // include those requests.
        let looks_restored = directory.is_unused && has_full_checkpoint;
        let is_at_most_one_past_backup = stored.decree <= required_decree.next();
        // A state that has executed a decree of this set would carry the set's identity.
        let lacks_set_id = stored.set.is_none() && directory.set().is_some();
        let may_predate_restore = looks_restored && (is_at_most_one_past_backup || lacks_set_id);

        let is_foreign = directory.is_foreign(stored, pointer);
        let is_only_behind = is_behind && pointer.is_some() && !is_loading && !is_foreign;
        Ok(Resume {
            stored,
            set: directory.set(),
            is_foreign,
            pointer_ahead: is_only_behind.then_some(required_decree),
            is_unusable: is_loading || is_behind || may_predate_restore,
            has_full_checkpoint,
            is_unused: directory.is_unused,
            is_after_fork: directory.forks().last().is_some_and(|fork| stored.decree > fork.decree),
        })
    }

    /// Whether the application must replace its state on disk with the state in the checkpoint.
    #[must_use]
    pub const fn loads_checkpoint(&self) -> bool {
        self.is_unusable && self.has_full_checkpoint && !self.is_foreign
    }

    /// Whether the replica has to copy the state from another member before it executes anything.
    #[must_use]
    pub const fn lacks_state(&self) -> bool {
        self.is_unusable && !self.has_full_checkpoint
    }

    /// The decree of the checkpoint's pointer, if the state is unusable only because it has not reached that.
    #[must_use]
    pub const fn pointer_ahead(&self) -> Option<Decree> {
        self.pointer_ahead
    }

    /// Returns the decree up to which the replay skips execution. The application has either executed those
    /// decrees already, or has no usable state to execute them on.
    #[must_use]
    pub const fn skips_through(&self) -> Decree {
        if self.is_foreign || self.lacks_state() {
            // There is no state to execute anything on.
            Decree(u64::MAX)
        } else if self.is_unusable {
            // The application loads the full checkpoint, and needs every decree that is replayed after it.
            Decree::ZERO
        } else {
            self.stored.decree
        }
    }

    /// The last decree that the application's state on disk includes, or 0 if that state is only partly
    /// loaded.
    #[must_use]
    pub const fn stored_decree(&self) -> Decree {
        self.stored.decree
    }

    /// Checks the application's state on disk against the log. A replica executes only decrees that are in
    /// its own log. So the state may be ahead of the log only if the member has run before and has recorded a
    /// loss of log entries.
    ///
    /// # Errors
    /// When the state belongs to another set, or is ahead of the log without such a loss.
    pub fn check(&self, recovered: &Recovered) -> Result<(), Mismatch> {
        let log = StoredPosition { set: self.set, decree: recovered.accepted.decree() };
        let may_have_lost_entries = !self.is_unused && recovered.relearn.is_some();
        let is_ahead = self.stored.decree > log.decree && !may_have_lost_entries;
        // A recovery adds only decrees without requests, and the new set has not voted yet. So a state beyond
        // the recovery's decree is left over from the old set.
        let has_never_voted = self.is_unused && recovered.accepted.ballot() == Ballot::EMPTY;
        let is_left_over = has_never_voted && self.is_after_fork;
        if self.is_foreign || is_ahead || is_left_over {
            return Err(Mismatch { stored: self.stored, log, is_foreign: self.is_foreign });
        }
        Ok(())
    }
}
