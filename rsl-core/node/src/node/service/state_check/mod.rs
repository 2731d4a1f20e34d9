//! The event loop's part of the check of the state. The crate's `state_check` describes the whole check.
//!
//! | file | job |
//! |---|---|
//! | `recording` | which digest the primary records in the log |
//! | `agreement` | what waits for a digest in the log |
//! | `delegation` | when the primary leaves a digest to the secondaries |
//! | `solitude` | when the full voters beside a witness stop waiting for the others |
//! | `verdict` | a state that contradicts the log, and an operator's choice of the right one |
//! | `comparison` | which members have other answers or another state |

pub(super) mod agreement;
pub(super) mod comparison;
pub(super) mod delegation;
pub(super) mod recording;
pub(super) mod solitude;
pub(super) mod verdict;
