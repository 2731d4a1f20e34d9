//! What the application calls, and what it implements.

mod anywhere;
mod borrowed;
mod changes;
mod handle;
mod names;
mod state;
mod state_machine;

pub use changes::{ChangeRefused, Check};
#[cfg(feature = "replicated")]
pub(crate) use changes::{ask_one, describe};
pub use handle::Replica;
pub(crate) use names::{LookUps, addresses};
pub(crate) use state::{LoadedState, WholeState, save_state};
pub use state_machine::{CookieSink, Execution, Snapshot, StateMachine, StateReader, default_resolve};
