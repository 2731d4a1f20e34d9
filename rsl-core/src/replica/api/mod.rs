//! What the application calls, and what it implements.

mod borrowed;
mod handle;
mod newcomers;
mod state_machine;

pub use handle::Replica;
pub(crate) use state_machine::addresses;
pub use state_machine::{CookieSink, Execution, StateMachine, StateReader, default_resolve};
