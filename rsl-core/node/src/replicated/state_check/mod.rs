//! Asks the application for the facts that the crate's `state_check` judges.
//!
//! | file | job |
//! |---|---|
//! | `proof` | whether loading a checkpoint restores the state |
//! | `answers` | the checksums of the answers |
//! | `canary` | whether the factory's objects share their data |

pub(super) mod answers;
pub(super) mod canary;
pub(super) mod proof;
