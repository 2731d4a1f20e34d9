//! All that a replica decides, without threads, sockets or clocks. The replica, the simulator and the model check run this code.
//!
//! Services depend on `rsl-core`, not on this crate.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod files;
pub mod replicated;
pub mod start;
