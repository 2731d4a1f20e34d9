//! The core of `Replicated`, over bytes. The typed async interface and the simulator both run it.
//!
//! | file | job |
//! |---|---|
//! | `application` | what the core needs of an application, and of the code that runs it |
//! | `machine` | [`Core`]: executes, loads and saves, and releases answers; start reading there |
//! | `state` | the application with its time and position; when a store is synced |
//! | `batch` | which requests of a decree reach the application |
//! | `request` | the envelope of a command in the log |
//! | `rules` | the version of the set, the commands that it has skipped, and which builds may load a saved state |
//! | `proof` | whether loading a checkpoint restores the state |
//! | `unknown_values`, `unreadable` | the messages about a saved value or a command that this build does not know |
//! | `answers` | the checksums of the answers |
//! | `clients` | the last request and answer of each client of `write_once` |
//! | `keys` | the idempotency keys with their answers |
//! | `fingerprint` | whether a repeat has the same command |
//! | `notes` | position, time and clients in the store of a state on disk |
//! | `submit` | which writes are submitted, answered at once, or retried |
//! | `alarm` | when the leader submits a request that only carries a time |
//! | `handover` | the steps of a shutdown, and of a transfer of the leadership |
//! | `recent` | the newest decrees, for streams |

mod alarm;
mod answers;
mod application;
mod batch;
mod canary;
mod clients;
mod fingerprint;
mod handover;
mod keys;
mod machine;
mod notes;
mod proof;
mod recent;
mod request;
mod rules;
mod state;
mod streams;
mod submit;
mod unknown_values;
mod unreadable;

pub use crate::shared::{Basis, DigestRecord, Traits};
pub use alarm::Alarm;
pub use application::{Answer, Application, Callers, CoreHost, Snapshot, Store};
pub use batch::{Batch, Done, NoAnswer};
pub use clients::Clients;
pub use fingerprint::Fingerprint;
pub use handover::{LeaderTransfer, Shutdown, ShutdownStep, TransferStep};
pub use keys::KEY_COST;
pub use machine::{Core, Create, DueDigest, Ended};
pub use notes::{Notebook, Notes, ReadNote, read_head};
pub use proof::Objects;
pub use recent::{AppliedDecree, Recent};
pub use request::{BadRequest, Key, Kind, Request, RequestHash, RequestId, TIMEKEEPING, Time};
pub use rsl_core_protocol::types::CommandPosition as Position;
pub use rules::saved_by;
pub use rules::{Rules, load_head};
pub use state::State;
pub use submit::{Failure, NUMBERED_SLOTS, Next, Retries, Submission, Term, TooEarly};
pub use unknown_values::note_unknown_value;
pub use unreadable::{UNREADABLE_COMMAND, cure_of_unreadable};
#[doc(hidden)] // The names in release 1.1.0.
pub use {application::CoreHost as Host, submit::Submission as Admission};
