//! What the library adds to the commands and to the state of a `Replicated`, and the formats of that data.
//!
//! | file | job |
//! |---|---|
//! | `request` | the envelope of a command in the log |
//! | `rules` | the version of the set, the commands that it has skipped, and which builds may load a saved state |
//! | `clients` | the last request and answer of each client of `write_once` |
//! | `keys` | the idempotency keys with their answers |
//! | `fingerprint` | whether a repeat has the same command |
//! | `digest_record` | a digest in the log |
//! | `time_search` | the place of a time among the timestamps of a log |
//! | `unreadable` | the words that mark a command that this build cannot decode |

pub(crate) mod clients;
pub(crate) mod compression;
mod digest_record;
mod fingerprint;
mod keys;
pub(crate) mod request;
pub(crate) mod rules;
mod time_search;
mod unreadable;

pub use self::clients::{Clients, NoAnswer};
pub use self::digest_record::{Basis, DigestRecord};
pub use self::fingerprint::Fingerprint;
pub use self::keys::KEY_COST;
pub(crate) use self::keys::{KeyedCommand, PREFETCHED_KEYS};
pub use self::request::{BadRequest, Key, Kind, Request, RequestHash, RequestId, TIMEKEEPING, Time};
pub use self::rules::{Rules, SavedHead, load_head, saved_by};
pub use self::time_search::{Dating, TimePlace, TimeSearch};
pub use self::unreadable::{UNREADABLE_COMMAND, cure_of_unreadable};
pub use crate::types::CommandPosition as Position;

/// The check of the invariants adds up the sizes in a table only if it has at most this many entries.
const SUMMED_ENTRIES: usize = 16;
