//! The operator's commands of the program `rsl`, which the package `rsl-cli` builds. This crate is an
//! internal part of that program, and its interface may change in any release.
//!
//! | folder | job |
//! |---|---|
//! | `common` | input, output, and formats that several commands read |
//! | `tool` | the operator's commands, and the archive |

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads; see `output`.

pub mod common;
pub mod tool;
