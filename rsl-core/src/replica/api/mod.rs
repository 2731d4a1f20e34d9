//! The API that the application calls, and the callbacks that it implements.

mod anywhere;
mod borrowed;
mod changes;
mod handle;
mod host;
mod names;
mod state_machine;
pub(crate) mod timer;
mod wishes;

pub use crate::node::{ChangeRefused, Check};
pub(crate) use changes::learn_addresses;
pub use handle::Replica;
pub(crate) use host::{CallbackHost, ReplicaHost, answer_read};
pub(crate) use names::{LookUps, Unresolved, addresses};
pub use state_machine::{CookieSink, Execution, Snapshot, StateMachine, StateReader, default_resolve};
