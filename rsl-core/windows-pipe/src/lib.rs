//! Named pipes of Windows that behave like local sockets: they have an owner, timeouts, and a shutdown from
//! another thread. Also files and directories with the same access list as such a pipe.
//!
//! It is a crate of its own because it needs `unsafe`. On other systems it is empty.
//!
//! The pipes of `mio` take no access rights, and a write that the peer never takes keeps them open. Those of
//! `interprocess` have no timeouts, and their clients let the server act in their name.

#![cfg(windows)]

mod account;
mod event;
mod files;
mod listener;
mod pipe;
#[cfg(test)]
mod tests;

pub use account::Account;
pub use files::{create_private, protect};
pub use listener::{Listener, Stopper};
pub use pipe::Pipe;

/// The result of a function that returns zero when it fails.
fn check(result: windows_sys::core::BOOL) -> std::io::Result<()> {
    if result == 0 { Err(std::io::Error::last_os_error()) } else { Ok(()) }
}

/// Whether `error` is the error of Windows with this number.
fn is(error: &std::io::Error, code: u32) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

/// Text as Windows takes it.
fn wide(text: &str) -> Vec<u16> {
    text.encode_utf16().chain([0]).collect()
}
