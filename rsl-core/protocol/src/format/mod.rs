//! Encodes and decodes the contents of files: logs, checkpoints and small files. This module opens no file.
//!
//! | file | job |
//! |---|---|
//! | `record.rs` | log records, padded to pages |
//! | `scan.rs` | reads the records of a log file and judges its end |
//! | `stream.rs` | reads the records of a transfer |
//! | `checkpoint.rs` | checkpoint headers, versions 1 to 6 |
//! | `body.rs` | the application's bytes in a checkpoint |
//! | `names.rs` | file names |
//! | `identity.rs` | the identity file |
//! | `journal.rs` | the journal that many replicas share |
//! | `progress.rs` | the progress file |
//! | `small.rs` | `defunct.txt` and the promise file |

mod body;
mod checkpoint;
mod identity;
mod journal;
mod names;
mod past;
mod progress;
mod record;
mod repairs;
mod scan;
mod small;
mod stream;

pub use body::{BLOCK_CHECKSUM, BLOCK_SIZE, Block, BodyError, BodyLayout};
pub use checkpoint::{CheckpointHeader, HeaderEncodeError, HeaderError};
pub use identity::{DirectoryRecord, Identity, IdentityError, Lineage, MemberRecord, Subject};
pub use journal::{BLOCK_ALIGNMENT, JournalBlock, JournalEntry, JournalKey, JournalMark};
pub use journal::{FileNote, journal_id};
pub use names::{
    DEFUNCT_FILE, FileName, IDENTITY_FILE, JOURNAL_FILE, LEGACY_GUARD_FILE, LOCK_FILE, LegacyName,
    OWNER_FILE, PROMISE_FILE, TEMP_DIRECTORY, is_foreign,
};
pub use names::{copy_mark, parse_copy_mark};
pub use past::Past;
pub use progress::{PROGRESS_FILE, Progress, VOUCH_FILE};
pub use record::{PAGE, Record, RecordError, RecordId, record_head, round_to_page};
pub use repairs::{EXECUTION_FILE, ExecutionNote, MAX_SKIPS, REPAIRS_FILE, Repair, Repairs, Unfinished};
pub use scan::{FaultReason, LogEnd, LogFault, LogScanner, ReadAt, Step, Tail, TailRecord, read_exact_at};
pub use small::{Promise, PromiseError, decode_defunct, encode_defunct};
pub use stream::{RecordStream, StreamError};

#[cfg(test)]
mod tests;
