//! The program `rsl`. The public modules are those that tests also use: file inspection, and the driver that
//! runs replica hosts as processes and checks their results.
//!
//! | folder | job |
//! |---|---|
//! | `hosts` | replicas as test programs, and their driver |
//! | `rehearsal` | `rsl upgrade`, `rsl conformance` and `rsl demo` |
//! | `bench` | `rsl bench` |
//!
//! Each folder uses only those above it, and the crate `rsl-tool`, which has the operator's commands.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads; see `output`.

mod bench;
mod cli;
mod help;
mod hosts;
mod rehearsal;

pub use cli::main;
pub use hosts::{exec_log, host, replica};
pub use rsl_tool::common::{host_state, random_requests, tls};
pub use rsl_tool::tool::inspect;
