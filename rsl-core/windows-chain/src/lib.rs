//! The certificate chain engine of Windows: trust, time, purpose and revocation as the machine's
//! administrator has set them. The crate also opens the private keys of certificates.
//!
//! It is a crate of its own because it needs `unsafe`. On other systems it is empty.

#[cfg(windows)]
mod engine;
#[cfg(windows)]
mod key;

#[cfg(windows)]
pub use engine::{Chain, Engine, Purpose, Revocation};
#[cfg(windows)]
pub use key::{KeyError, private_key};
