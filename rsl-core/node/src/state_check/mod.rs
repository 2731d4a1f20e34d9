//! Decides whether this member's state is right [V7-47] [V7-49] [V7-58].
//!
//! The members compare three things. For the committed requests and for the answers, they exchange running
//! checksums, and a majority decides who differs. For the state, the primary writes an agreed digest to the
//! log, and each member compares its own digest with that one.
//!
//! This folder has the facts and the judges:
//!
//! | file | job |
//! |---|---|
//! | `agreed.rs` | compares the state with the digests in the log; start reading there |
//! | `applied.rs` | the digests that this member has taken, and how far they check its state |
//! | `schedule.rs` | the pause between two digests |
//! | `checksums.rs`, `history.rs`, `command_checksums.rs` | the running checksums of requests and answers |
//! | `differences.rs` | finds the members with other checksums, and decides by majority |
//! | `findings.rs` | which difference stops this member, and what the operator is told |
//!
//! Three higher layers keep their part under the same name:
//!
//! | where | job |
//! |---|---|
//! | `replicated/state_check` | asks the application: its answers, its digest, and a test load |
//! | `node/service/state_check` | compares the members' reports, and records a digest in the log |
//! | `shared/state_check.rs` | tells `execution` and `files` whether a checkpoint or a copy has to wait |

mod agreed;
mod applied;
mod checksums;
mod command_checksums;
mod differences;
mod findings;
mod history;
mod schedule;

pub(crate) use self::agreed::{Agreement, DigestKind, DigestNeed, StoredVerdict, Verdict};
pub(crate) use self::applied::{Applied, MAX_DIGESTS, MIN_DIGEST_PAUSE, QUICK_DIGEST};
pub use self::checksums::samples_differ;
pub(crate) use self::checksums::{Checksums, Comparison, compare};
pub(crate) use self::command_checksums::{CommandChecksums, SAMPLE_PARTS, Span, span_of};
pub(crate) use self::differences::{Differences, MAJORITY_TIMEOUT};
pub(crate) use self::findings::{Decrees, Difference, Finding, cause_to_stop};
pub(crate) use self::history::History;
pub(crate) use self::schedule::{AWAITED_PAUSE, DigestSchedule, ROUTINE_PAUSE};
