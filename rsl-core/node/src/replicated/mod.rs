//! The logic of `Replicated`, with commands and answers as plain bytes. The typed async interface and the
//! simulator both run it.
//!
//! | file | job |
//! |---|---|
//! | `application` | what the core needs of an application, and of the code that runs it |
//! | `machine` | [`Core`]: executes, loads and saves, and releases answers; start reading there |
//! | `state` | the application with its time and position; when a store is synced |
//! | `batch` | which requests of a decree reach the application |
//! | `state_check/` | the checksums of the answers, and whether loading a checkpoint restores the state |
//! | `unknown_values` | the alert for a saved value that this build does not know |
//! | `value_check` | whether a value of a command that this build does not know stops the member |
//! | `notes` | position, time and clients in the store of a state on disk |
//! | `submit` | the time of a write, and which writes are retried |
//! | `alarm` | when the leader submits a request that only carries a time |
//! | `handover` | the steps of a shutdown, and of a transfer of the leadership |
//! | `recent` | the newest decrees, for streams |

mod alarm;
mod application;
mod batch;
mod handover;
mod machine;
mod meter;
mod notes;
mod recent;
mod state;
mod state_check;
mod streams;
mod submit;
mod unknown_values;
mod value_check;

pub use crate::service_data::{
    BadRequest, Basis, Clients, Dating, DigestRecord, Fingerprint, KEY_COST, Key, Kind, NoAnswer, Position,
    Request, RequestHash, RequestId, Rules, SavedHead, TIMEKEEPING, Time, TimePlace, TimeSearch,
    UNREADABLE_COMMAND, cure_of_unreadable, load_head, saved_by,
};
pub use crate::shared::{TooEarly, Traits};
pub use alarm::Alarm;
pub use application::{Answer, ByteApplication, Callers, CoreHost, Snapshot, Store};
pub use batch::{Batch, Done};
pub use handover::{LeaderTransfer, OpenWrites, Shutdown, ShutdownStep, TransferStep};
pub use machine::{ANSWERS_PER_RELEASE, Core, Create, DueDigest, Ended};
pub use notes::{Notebook, Notes, ReadNote, read_head};
pub use recent::{AppliedDecree, Recent};
pub use state::State;
pub use state_check::proof::Objects;
pub use submit::{Failure, Next, Retries, Term};
pub use unknown_values::note_unknown_value;
pub use value_check::ValueCheck;
