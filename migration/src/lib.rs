//! The parts of the `rsl` binary that tests also use: file inspection, and the driver that runs
//! replica hosts as processes and checks their results.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads; see `output`.

pub mod check_upgrade;
pub mod convert;
pub mod exec_log;
pub mod host;
pub mod host_state;
pub mod inspect;
pub mod output;
pub mod random_requests;
pub mod recover;
pub mod replica;
pub mod signals;
pub mod text_input;
pub mod tls;
pub mod verify;
pub mod vouch;
