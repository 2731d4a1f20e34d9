//! What the Replicated State Library takes from the operating system beside files and sockets: [`threads`], within the
//! [`limits`] of the process. Services depend on `rsl-core`, not on this crate.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic if the output is closed or the disk is full [HARD-581].

pub mod limits;
pub mod threads;
