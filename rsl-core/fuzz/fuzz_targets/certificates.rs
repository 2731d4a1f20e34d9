//! Any bytes as a file of certificates, keys and revocation lists: no panic, and without the certificate that
//! the settings name, the process refuses every connection.

#![no_main]

use std::fs;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use rsl_core_net::tls::{CertificateSource, Tls};
use tempfile::TempDir;

/// No certificate with this thumbprint is known.
const THUMBPRINT: &str = "0123456789abcdef0123456789abcdef01234567";

static DIRECTORY: LazyLock<TempDir> = LazyLock::new(|| tempfile::tempdir().expect("a temporary directory"));

fuzz_target!(|data: &[u8]| {
    let file = DIRECTORY.path().join("all.pem");
    fs::write(&file, data).expect("the directory has room");
    let tls = Tls::plain();
    tls.set_source(CertificateSource::File(file)).expect("without TLS, any source will do");
    assert!(tls.set_thumbprints(Some(THUMBPRINT), None, false, true).is_err());
    assert!(tls.is_refusing());
    tls.stop_watching();
});
