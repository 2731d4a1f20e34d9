//! The half of a node that calls the application. It runs on a different thread from the event loop, so that
//! a slow callback does not delay replication.
//!
//! [`ExecutionOrder`](crate::ExecutionOrder) chooses the next step, and an [`Executor`] performs that step.

mod attempts;
mod executor;
mod host;
mod restore;
mod saving;
mod state_transfer;
mod witness;

pub use attempts::{Attempts, SPARES_PRIMARY};
pub use executor::{Executor, Performed};
pub use host::{ExecutionDisk, ExecutionDriver, Host, Proof, Snapshot};
pub use restore::Restoring;
pub use saving::SnapshotSave;
pub use state_transfer::{CopyPosition, CopyStep, Recipient, WholeState};
pub use witness::WitnessHost;
