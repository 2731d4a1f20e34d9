//! The node's part of the right to vote. `engine/right_to_vote/mod.rs` in the protocol crate has the whole
//! rule, and the invariants of what a directory remembers.
//!
//! | file | job |
//! |---|---|
//! | `given_list.rs` | warns if the given list could found a second set |
//! | `identity.rs` | keeps the identity file, and the statement that this replica sends |
//! | `metadata.rs` | makes the small files durable before the records and messages that depend on them |
//! | `receive.rs` | checks the sender of each message, and refuses it or joins its set |
//! | `generations.rs` | finds old directories |
//! | `summaries.rs` | exchanges the hashes of the histories, which `state_check` judges |
//!
//! The checks at a start are in `start/right_to_vote.rs`.

mod generations;
mod given_list;
mod identity;
mod metadata;
mod receive;
mod summaries;

pub(super) use self::given_list::check_given_list;
pub use self::given_list::could_found_second_set;
pub(super) use self::identity::IdentityState;
pub(super) use self::metadata::DirectoryMetadata;
pub use self::metadata::MetadataWrite;
pub(super) use self::receive::Refusals;
pub(super) use self::summaries::{MAX_CHECKSUMS, REPEAT_INTERVAL, Summaries};
