//! The right to vote: may this member count towards a majority? ADR 0023 has the arguments.
//!
//! # The whole rule
//!
//! A promise or an acknowledgement counts only if all conditions in the two tables hold. Every crate keeps its part of the rule in a folder
//! named `right_to_vote`.
//!
//! | the directory | or else | decided in |
//! |---|---|---|
//! | 1. is this member's, and its small files are true for its log | the start corrects them, or marks a loss | storage: `takeover.rs`; node: `opening.rs` |
//! | 2. has the identity of a set before it takes that set's records | it waits for its list, or an inviter | here: `identity/` |
//! | 3. has the list that it has voted with, or a longer one | it waits for a later configuration | node: `opening.rs`, `identity.rs` |
//! | 4. lacks nothing that its member may have promised or accepted | it is *in doubt*, and only learns | here: `admission.rs` |
//!
//! | the receiver finds that the sender | or else | decided in |
//! |---|---|---|
//! | 5. has its set, that member's address, and its list | it refuses the sender, and says why | here: `identity/sender_filter.rs` |
//! | 6. has its history | as in 5; a member that differs from a majority stops | node: `differences.rs` |
//! | 7. has all that it has reported | as in 5; the sender is then in doubt | node: `generations.rs` |
//!
//! A directory is in doubt (may have lost promises or votes) if it is empty, if its own files show a loss, if another member remembers that
//! it held more, or if it has given up a provisional identity. Only this evidence ends the doubt (`admission/rule.rs`):
//!
//! | name | evidence |
//! |---|---|
//! | known | A primary has introduced it before the configuration began. |
//! | served | A primary has answered it, and has then got two more decrees chosen. |
//! | answered | All other voters have answered, a majority is sound, and it holds what they hold. |
//! | new | Nobody has a history. A bare majority may say so only if no absent founder is known to have run. |
//! | vouched | An operator says so. |
//!
//! A member never concludes that it is in the wrong set, however many peers belong to another set. A sole voter has no other voter that
//! would check it, so it asks its non-voting members before it leads.
//!
//! # What a directory remembers
//!
//! | file | fact | durable before |
//! |---|---|---|
//! | `promise.dat` | it is in doubt, or was introduced | it logs what it learns; the mark is gone before it votes |
//! | `progress.dat` | a lower bound of its log | nothing: an older value is still true |
//! | `vouched` | an operator's word | it is gone before the member votes, so it counts once |
//! | `identity.dat` | its set, generation, list, founding and difference | the first message or record that depends on it |
//! | `identity.dat` | the reports of the others, the founders met, the hashes of the history | nothing: without them a check only misses |
//!
//! Every read and every write of `identity.dat` checks these [invariants](crate::format::DirectoryRecord::broken_invariant). A file that
//! breaks an invariant is damaged, and a replica that would write such a file fails an assertion.
//!
//! 1. The file lists each other member once.
//! 2. Its list of members is in ascending order.
//! 3. The hashes of its history are in ascending order of their decrees.
//! 4. The range of decrees in which the replica has diverged does not end before it begins.
//! 5. Only a directory with a provisional identity is bound to a checkpoint.

mod admission;
mod identity;

pub(super) use self::admission::{Admission, Circumstances};
pub use self::admission::{Founding, Wait};
pub use self::identity::{Caller, IdentityAlert, Sender, SetIdentity, Step, View};
