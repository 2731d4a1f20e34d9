//! The program `rsl`, the operators' toolbox. The public modules are those that tests also use: file inspection, and the driver that
//! runs replica hosts as processes and checks their results.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads; see `output`.

mod admin;
mod ask;
mod bench;
pub mod check_upgrade;
mod cli;
mod client;
mod conformance;
pub mod convert;
mod decode;
mod demo;
pub mod exec_log;
mod fields;
mod help;
pub mod host;
pub mod host_state;
pub mod inspect;
mod monitor;
pub mod output;
pub mod random_requests;
pub mod recover;
pub mod replica;
mod settings;
pub mod signals;
mod status;
pub mod text_input;
pub mod tls;
mod upgrade;
pub mod verify;
pub mod vouch;

pub use cli::main;
