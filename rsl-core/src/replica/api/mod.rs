//! What the application calls, and what it implements.

mod borrowed;
mod changes;
mod handle;
mod names;
mod state_machine;

pub use changes::{ChangeRefused, Check};
#[cfg(feature = "replicated")]
pub(crate) use changes::{ask_one, describe};
pub use handle::Replica;
pub(crate) use names::{LookUps, addresses};
pub use state_machine::{CookieSink, Execution, StateMachine, StateReader, default_resolve};
