//! The checks of the state that call the application. The crate's top-level `state_check` describes the whole
//! check, and draws the conclusions.
//!
//! | file | job |
//! |---|---|
//! | `proof` | whether loading a checkpoint restores the state |
//! | `answers` | the checksums of the answers |
//! | `canary` | whether the factory's objects share their data |

pub(super) mod answers;
pub(super) mod canary;
pub(super) mod proof;
