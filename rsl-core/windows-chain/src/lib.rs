//! The certificate chain engine of Windows: trust, time, purpose and revocation as the machine's
//! administrator has set them.
//!
//! It is a crate of its own because it needs `unsafe`. On other systems it is empty.

#[cfg(windows)]
mod engine;

#[cfg(windows)]
pub use engine::{Chain, Engine, Purpose, Revocation};
