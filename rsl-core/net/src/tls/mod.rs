//! TLS for packet and learn connections [WIRE-43] [WIRE-44].
//!
//! | file | job |
//! |---|---|
//! | `switch.rs` | [`Tls`]: the settings, and what new connections use |
//! | `thumbprint.rs` | thumbprints and lists of them |
//! | `active.rs` | the certificates in use, which follow their source and the clock |
//! | `secret.rs` | a shared secret in place of certificates |
//! | `watcher.rs` | the thread that reads the certificates or the secret again |
//! | `exposure.rs` | secrets and keys that every user can read |
//! | `own.rs` | which certificate is shown |
//! | `files.rs` | the sources of certificates, keys and revocation lists |
//! | `formats.rs`, `pkcs12.rs`, `der.rs` | the formats of files |
//! | `x509.rs` | names, dates and signatures of certificates |
//! | `policy.rs` | which peers are accepted |
//! | `chain.rs`, `revocation.rs` | validate chains with files as the source |
//! | `windows_store.rs` | the certificate stores of Windows, and its chain engine |
//! | `verifier.rs` | puts the policy and the own certificate into rustls |
//! | `absent.rs` | takes the place of all this without the feature `tls` |
//! | `session.rs` | one connection: handshake, reading, writing |
//!
//! TLS carries the same bytes as a plain connection. Both ends present a certificate, and each accepts its
//! peer by the thumbprint or the subject of the peer's certificate, or because that certificate comes from
//! the same secret. Host names play no role.

mod active;
mod chain;
mod der;
mod exposure;
mod files;
#[cfg(feature = "fixture")]
pub mod fixture;
mod formats;
mod own;
mod pkcs12;
mod policy;
mod revocation;
mod secret;
mod session;
mod switch;
mod thumbprint;
mod verifier;
mod watcher;
#[cfg(windows)]
mod windows_store;
mod x509;

pub use files::CertificateSource;
pub(super) use secret::write_new_secret;
pub(super) use session::Session;
pub(super) use switch::Mode;
pub use switch::{Accepted, Tls, TlsError};
pub use thumbprint::{Thumbprint, ThumbprintError};

#[cfg(test)]
mod tests;
