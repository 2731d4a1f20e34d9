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
//! | `right_to_vote/` | the identity file, the progress file and the promise file |
//! | `journal.rs` | the journal that many replicas share |
//! | `repairs.rs` | an operator's repairs, and how far the application has executed |
//! | `defunct.rs` | `defunct.txt` |

mod body;
mod checkpoint;
mod defunct;
mod journal;
mod names;
mod read_ahead;
mod record;
mod repairs;
mod right_to_vote;
mod scan;
mod stream;

pub use body::{BLOCK_CHECKSUM, BLOCK_SIZE, Block, BodyError, BodyLayout};
pub use checkpoint::{
    CheckpointHeader, HeaderEncodeError, HeaderError, HeaderFields, HeaderPrefix, SavedFields, header_len,
    unverified_next_vote,
};
pub use defunct::{decode_defunct, encode_defunct};
pub use journal::{BLOCK_ALIGNMENT, JournalBlock, JournalEntry, JournalKey, JournalMark};
pub use journal::{FileNote, journal_id};
pub use names::{
    DEFUNCT_FILE, FileName, IDENTITY_FILE, JOURNAL_FILE, LEGACY_GUARD_FILE, LOCK_FILE, LegacyName,
    OWNER_FILE, PROMISE_FILE, RESTORING_FILE, TEMP_DIRECTORY, is_foreign,
};
pub use names::{copy_mark, parse_copy_mark};
pub use read_ahead::{ReadAhead, is_zero};
pub use record::{PAGE, PAGE_LEN, Record, RecordError, RecordId, record_head, round_to_page};
pub use repairs::{EXECUTION_FILE, ExecutionNote, MAX_SKIPS, REPAIRS_FILE, Repair, Repairs, Unfinished};
pub use right_to_vote::{
    DirectoryRecord, FOUNDER_FILE, Identity, IdentityError, Lineage, MemberRecord, PROGRESS_FILE, Past,
    Progress, Promise, PromiseError, Subject, VOUCH_FILE,
};
pub use scan::{FaultReason, LogEnd, LogFault, LogScanner, ReadAt, Step, Tail, TailRecord, read_exact_at};
pub use stream::{RecordStream, StreamError};

#[cfg(test)]
mod tests;
