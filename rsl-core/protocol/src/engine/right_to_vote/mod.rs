//! The right to vote: may this member count towards a majority? ADR 0023 has the arguments.
//!
//! # The whole rule
//!
//! A promise or an acknowledgement counts only if all conditions in the two tables hold. Every crate keeps
//! its part of the rule in a folder named `right_to_vote`.
//!
//! | the member | or else | decided in |
//! |---|---|---|
//! | 1. owns the directory, whose small files fit the log | it fixes them or records a loss | storage: `takeover.rs`; node: `start/right_to_vote.rs` |
//! | 2. has the identity of a set before it takes that set's votes | it waits for listed members or an inviter | here: `identity/` |
//! | 3. has the member list that it voted with, or a longer one | it waits for a later configuration | node: `start/right_to_vote.rs`, `identity.rs` |
//! | 4. lacks nothing that it may have promised or accepted | it is *in doubt*, and only learns | here: `admission.rs` |
//!
//! | the receiver finds that the sender | or else | decided in |
//! |---|---|---|
//! | 5. has the same set and member list, and the right address | it refuses the sender, and says why | here: `identity/sender_filter.rs` |
//! | 6. has the same history | as in 5; a member that differs from a majority stops | node: `state_check/differences.rs` |
//! | 7. still holds all that it once reported | as in 5; the sender is then in doubt | node: `generations.rs` |
//!
//! A member is *in doubt* if it may have lost promises or votes. That is so if its directory is empty, if its
//! files show a loss, if another member remembers that it held more, or if it has given up a provisional
//! identity. It votes again only with one of these kinds of evidence (`admission/rule.rs`):
//!
//! | name | evidence |
//! |---|---|
//! | known | A primary knew the member's process before the configuration began. |
//! | served | A primary has answered the member, and has then committed two more decrees. |
//! | answered | All other voters have answered, a majority is sound, and the member has caught up with them. |
//! | new | Nobody has a history. A bare majority may say so only if no absent founder is known to have run. |
//! | vouched | An operator says so. |
//!
//! To begin the first configuration from the empty state, a new service also needs the mark
//! of `rsl init` (`admission/empty_state.rs`).
//!
//! A member never concludes that it is in the wrong set, however many peers belong to another set. A sole
//! voter has no other voter that could detect its loss of data, so it asks its non-voting members before it
//! leads.
//!
//! # What a member stores in its directory
//!
//! | file | fact | durable before |
//! |---|---|---|
//! | `promise.dat` | the member is in doubt, or known to a primary | it logs what it learns; the marker is removed before it votes |
//! | `progress.dat` | a lower bound of its log | nothing: an older value is still true |
//! | `vouched` | an operator has vouched | the file is removed before the member votes, so it counts once |
//! | `founder` | an operator has run `rsl init` | nothing: it is removed once the directory has a history |
//! | `identity.dat` | its set, generation, list, founding and difference | the first message or record that depends on it |
//! | `identity.dat` | the reports of the others, the founders met, the hashes of the history | nothing: if lost, a check may miss a fault |
//!
//! Every read and every write of `identity.dat` checks these
//! [invariants](crate::format::DirectoryRecord::broken_invariant). A file that breaks an invariant is
//! damaged, and a replica that would write such a file fails an assertion.
//!
//! 1. The file lists each other member once.
//! 2. Its list of members is in ascending order.
//! 3. The hashes of its history are in ascending order of their decrees.
//! 4. The range of decrees in which the replica has diverged does not end before it begins.
//! 5. Only a directory with a provisional identity is bound to a checkpoint.

mod admission;
mod identity;

pub(super) use self::admission::{Admission, Circumstances};
pub use self::admission::{Founding, FoundingSigns, Wait};
pub use self::identity::{Caller, IdentityAlert, SetIdentity, Step, View};
