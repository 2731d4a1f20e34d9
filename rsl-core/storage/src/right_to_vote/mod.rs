//! Reads and writes the files that determine whether the member of a directory may vote.
//! `engine/right_to_vote/mod.rs` in the protocol crate has the whole rule, and the invariants of these files.
//!
//! | file | job |
//! |---|---|
//! | `founder.rs` | the mark of `rsl init` |
//! | `identity.rs` | the identity file |
//! | `progress.rs` | the progress file, and the file with which an operator vouches |
//! | `takeover.rs` | corrects the identity and progress files after another program or an operator has changed the directory |

pub(crate) mod founder;
pub(crate) mod identity;
pub(crate) mod progress;
pub(crate) mod takeover;
