//! Reads PKCS#12 files, the format in which Windows exports certificates with their keys.

use std::io;

use rustls::pki_types::PrivateKeyDer;
use x509_parser::asn1_rs::{Any, FromBer as _};

/// The environment variable with the password of all PKCS#12 files. If it is not set, the password is empty.
const PASSWORD: &str = "RSL_TLS_PASSWORD";

pub(super) fn password() -> String {
    std::env::var(PASSWORD).unwrap_or_default()
}

pub(super) struct Content {
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    /// The certificates, in DER form.
    pub(super) certificates: Vec<Vec<u8>>,
}

/// Returns whether `der` is a PKCS#12 archive. An archive starts with the version number 3, whereas a key
/// starts with 0 or 1.
pub(super) fn is_archive(der: &[u8]) -> bool {
    Any::from_ber(der).is_ok_and(|(_, sequence)| sequence.data.starts_with(&[2, 1, 3]))
}

/// Whether `bytes` are an archive that does not open without a password.
pub(super) fn needs_password(bytes: &[u8]) -> bool {
    is_archive(bytes) && read(bytes, "").is_err()
}

#[cfg(feature = "pkcs12")]
pub(super) fn read(bytes: &[u8], password: &str) -> io::Result<Content> {
    let archive = p12_keystore::Pkcs12Archive::from_pkcs12(bytes, password).map_err(|error| {
        io::Error::other(format!("a PKCS#12 file cannot be opened with the password of {PASSWORD}: {error}"))
    })?;
    Ok(Content {
        keys: archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())).collect(),
        certificates: archive.certs.iter().map(|bag| bag.cert.as_der().to_vec()).collect(),
    })
}

#[cfg(not(feature = "pkcs12"))]
pub(super) fn read(_: &[u8], _: &str) -> io::Result<Content> {
    Err(io::Error::other("a PKCS#12 file needs the feature `pkcs12` of rsl-core; or convert it to PEM"))
}
