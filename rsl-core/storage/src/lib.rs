//! The files of a replica: the log and its index, checkpoints, restart and retention. Everything works on any
//! [`Disk`].
//!
//! # Files
//!
//! | file | job |
//! |---|---|
//! | `disk.rs` | [`Disk`]: the file system operations, and what survives a power failure |
//! | `os.rs` | [`OsDisk`]: the file system of the operating system |
//! | `store_lock.rs` | [`StoreLock`]: one user for an application's store |
//! | `background_sync.rs` | syncs a file on another thread while it is written |
//! | `sys.rs` | the system calls that differ between operating systems |
//! | `windows/` | shares files with other programs on Windows, and waits for those that are in use |
//! | `mem/` | [`MemDisk`]: the file system in memory, for tests and the simulator |
//! | `directory.rs` | [`Directory`]: the data directory with its lock, small files and listing |
//! | `place.rs`, `held.rs` | a directory that is moved, deleted or replaced while its replica runs |
//! | `right_to_vote/` | the identity, progress, vouch and founder files, and their correction after another program has run |
//! | `log_writer.rs` | [`AppendLog`]: what a replica needs of its log; [`LogWriter`]: writes log files |
//! | `preallocation.rs` | [`Preallocation`]: preallocated space after the records of a log |
//! | `journal/` | [`Journal`]: makes the records of many replicas durable at once |
//! | `log_index.rs` | [`LogIndex`]: the position of each vote, for reading and serving the log |
//! | `log_writer/invariants.rs`, `log_index/invariants.rs` | what must hold for the two, for tests |
//! | `older_logs.rs` | the logs before those of a restart, for learners |
//! | `partial_copy.rs` | continues the copy of a checkpoint that has broken off |
//! | `checkpoint_writer.rs` | saves or copies a checkpoint and publishes it under its final name |
//! | `checkpoint_writer/receive.rs` | receives the header and the body of a copied checkpoint |
//! | `checkpoint_reader.rs` | [`CheckpointReader`]: reads and verifies a checkpoint |
//! | `header_check.rs` | detects wrong fields in the header of a checkpoint |
//! | `retention.rs` | deletes obsolete checkpoints and logs |
//! | `restore.rs` | [`restore`]: a restart, up to the open log |
//! | `replay.rs` | the part of a restart that reads: a checkpoint, then the logs |
//! | `replay/choice.rs` | selects the checkpoint |
//! | `replay/records.rs` | reads the logs record by record |
//! | `replay/gap.rs` | handles missing votes that only a damaged checkpoint covers |
//! | `replay/damage.rs` | ends the history before damage that other members can repair |
//! | `replay/after_damage.rs` | reads what the records after that damage prove |
//! | `replay/loss.rs` | notices missing, emptied and shortened logs |
//! | `replay/tail.rs` | handles the end of a log |
//! | `replay/repeated_log.rs` | checks a log that repeats others |
//! | `replay/promises.rs` | reads promises from the logs that are not replayed |
//! | `replay/saving.rs` | saves the checkpoints that replayed requests ask for |
//! | `outcome.rs` | the notes of a restart for the operator, and its errors |
//! | `plan.rs` | [`plan()`]: predicts a restart without changing any file |
//! | `offline_replay.rs` | [`offline_replay()`]: executes the history up to a decree without writing to it |
//! | `rewrite.rs` | creates and changes checkpoint files while no replica uses them |
//! | `log_update.rs` | truncates and changes log files while no replica uses them |
//! | `guard.rs` | the file that keeps a legacy program from starting, and the reasons for it |
//! | `history.rs` | the history that a replica would start with, for tools that check their result |
//! | `conversion.rs` | [`Conversion`]: checks and changes a whole directory while no replica uses it |
//! | `new_set.rs` | [`Survivor`]: creates a new set from the surviving files of an old set |
//! | `tools/` | all that `rsl init`, `backup`, `restore`, `recover`, `convert` and `vouch` decide and write |
//! | `tests/` | the tests |
//!
//! # Threads
//!
//! The only thread that this module creates is `rsl write-back`, which syncs a large checkpoint while it is
//! written. In a running replica these threads use the module:
//!
//! | thread | uses |
//! |---|---|
//! | the caller of the start | [`restore`], before any other thread exists |
//! | `rsl loop` or `rsl log`, one at a time | the [`LogWriter`], which belongs to them |
//! | `rsl execute` | [`CheckpointWriter`]; the [`LogIndex`] for chosen votes that are only on disk |
//! | threads of the learn port | the [`LogIndex`] and checkpoint files, only for reading |
//! | `transfer` | [`copy_checkpoint`] |
//! | `clean-up` | [`Directory::retain_from`] |

#![forbid(unsafe_code)]
// The print macros panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod aside;
#[cfg(feature = "os")]
mod background_sync;
mod checkpoint_reader;
mod checkpoint_writer;
mod conversion;
mod directory;
mod disk;
mod guard;
mod header_check;
#[cfg(all(feature = "os", target_os = "linux"))]
mod held;
mod history;
mod journal;
mod log_index;
mod log_update;
mod log_writer;
#[doc(hidden)]
pub mod mem;
mod new_set;
mod offline_replay;
mod older_logs;
#[cfg(feature = "os")]
mod os;
mod outcome;
mod partial_copy;
mod place;
mod plan;
mod preallocation;
mod record_buffers;
mod repairs;
mod replay;
mod restore;
mod retention;
mod rewrite;
mod right_to_vote;
#[cfg(feature = "os")]
mod store_lock;
mod stored_state;
#[cfg(feature = "os")]
mod sys;
#[cfg(feature = "os")]
mod tool_disk;
pub mod tools;
#[cfg(all(feature = "os", windows))]
mod windows;
mod write_back;

use rsl_core_protocol::{engine, format, types, wire};
#[cfg(feature = "os")]
use rsl_core_system::{descriptors, limits};

pub use checkpoint_reader::{CheckpointError, CheckpointReader};
pub use checkpoint_writer::{
    CheckpointWriter, CopyRequest, NewCheckpoint, PublishError, SAVED_BY, TemporaryCheckpoint,
    UnpublishedCheckpoint, copy_checkpoint,
};
pub use conversion::{Conversion, ConversionPlan};
pub use directory::{Directory, DirectoryError, Listing, data_directory, read_defunct, read_promise};
pub use disk::{DirEntry, DirLock, Disk, DiskFile, LockError, LockPlace, OpenMode, read_file};
pub use guard::LegacyBarrier;
pub use journal::{
    EarlierRuns, FullJournal, JOURNAL_SIZE, Journal, SpareJournal, give_up_damaged_journal,
    journal_path_from, set_damaged_journal_aside,
};
pub use log_index::{IndexedLog, LogIndex, Place, ReadBackError, Segment};
pub use log_update::LogUpdateError;
pub use log_writer::{AppendLog, LogWriteError, LogWriter};
pub use mem::MemDisk;
pub use new_set::Survivor;
pub use offline_replay::{Replayed, SaveReplayError, offline_replay, save_offline_replay};
#[cfg(feature = "os")]
pub use os::OsDisk;
pub use outcome::{Note, RestoreError, RestoreReason};
pub use partial_copy::{PartialCopy, continuation};
pub use place::Whereabouts;
pub use plan::{Plan, PlannedStart};
pub use preallocation::Preallocation;
pub use repairs::{read_execution, read_repairs};
pub use restore::{
    Restore, RestoreSettings, RestoreTarget, Restored, SaveAnswer, restore, restore_or_learn,
    restore_or_repair,
};
pub use retention::{DeleteError, Retention};
pub use rewrite::{CheckpointRewrite, RewriteError, change_checkpoint, made_header, make_checkpoint};
pub use right_to_vote::founder::{has_had_history, holds_history};
pub use right_to_vote::identity::{IdentityAtStart, difference, read_identity, read_lineage, read_record};
pub use right_to_vote::progress::vouch;
pub use right_to_vote::takeover::{SIGN_DIRECTORY, SIGN_FILE, Takeover, checkpoint_fingerprint};
#[cfg(feature = "os")]
pub use store_lock::{StoreInUse, StoreLock};
pub use stored_state::{Mismatch, Provenance, Resume, StoredPosition};
#[cfg(feature = "os")]
pub use tool_disk::ToolDisk;
#[cfg(all(feature = "os", unix))]
#[doc(hidden)]
pub use tool_disk::guarded::copy_owner;
pub use write_back::WriteBack;

#[cfg(test)]
mod tests;
