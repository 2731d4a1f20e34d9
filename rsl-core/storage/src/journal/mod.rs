//! The journal: many replicas of a process make their log records durable with one write and one sync.
//!
//! Every replica also writes its records to its own log, but does not wait for the disk there. After a power
//! failure, the restarted replica takes the missing records from the journal. A journal file is reused when
//! all logs with records in it are synced.
//!
//! | file | job |
//! |---|---|
//! | `writer.rs` | commits blocks and changes files |
//! | `writer/invariants.rs` | what must hold for the writer, for tests |
//! | `reader.rs` | reads the files, and tells an interrupted write from damage |
//! | `recovery.rs` | repeats the writes that the logs of a directory lack |
//! | `repair.rs` | sets a damaged journal aside, and marks the directories that needed it |
//! | `journaled_log.rs` | a log file that both its replica and the journal sync |

mod journaled_log;
mod reader;
mod recovery;
mod repair;
mod writer;

pub(super) use journaled_log::JournaledLog;
#[cfg(all(feature = "os", windows))]
pub(super) use reader::name_of;
pub use recovery::{EarlierRuns, journal_path_from};
pub(super) use recovery::{missing_from_logs, read_journal_mark, recover, recover_from_journal};
pub use repair::{give_up_damaged_journal, set_damaged_journal_aside};
pub use writer::{FullJournal, JOURNAL_SIZE, Journal, SpareJournal};
