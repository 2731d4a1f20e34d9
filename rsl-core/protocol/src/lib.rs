//! The deterministic part of the Replicated State Library. It has no clock, thread, file or socket.
//!
//! | module | job |
//! |---|---|
//! | [`types`] | decrees, ballots, member ids, member sets |
//! | [`wire`] | encodes and decodes messages; packets, the 64-bit checksum |
//! | [`mod@format`] | encodes and decodes the contents of files |
//! | [`engine`] | the consensus core; start reading there |
//!
//! Services depend on `rsl-core`, not on this crate.
//!
//! # References in comments
//!
//! `[PROTO-66]` at the end of a sentence cites a clause of the specification, which supports that sentence.
//! `cargo xtask clause PROTO-66` prints the clause; `docs/spec/README.md` lists the files with all of them.
//! HARD clauses describe faults of the legacy library that this one avoids. DEC clauses are the product's
//! decisions, in the same README. Names in capitals (ACCEPT, LOGV) are procedures of `docs/spec/protocol.md`.

#![forbid(unsafe_code)]
// They panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod engine;
pub mod format;
pub mod types;
pub mod wire;
