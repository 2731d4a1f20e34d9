//! The program `rsl`. The public modules are those that tests also use: file inspection, and the driver that
//! runs replica hosts as processes and checks their results.
//!
//! | folder | job |
//! |---|---|
//! | `common` | input, output, and formats that several commands read |
//! | `tool` | the operator's commands |
//! | `hosts` | replicas as test programs, and their driver |
//! | `rehearsal` | `rsl upgrade`, `rsl conformance` and `rsl demo` |
//! | `bench` | `rsl bench` |
//!
//! Each folder uses only those above it.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads; see `output`.

mod bench;
mod cli;
mod common;
mod help;
mod hosts;
mod rehearsal;
mod tool;

pub use cli::main;
pub use common::{host_state, output, signals, text_input, tls};
pub use hosts::{exec_log, host, random_requests, replica};
pub use tool::{check_upgrade, convert, inspect, recover, verify, vouch};
