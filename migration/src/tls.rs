//! TLS for the tools: the options that all of them share, and certificates for rehearsals.

use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, DnType, KeyPair};
use rsl_core::net::tls::Thumbprint;
use rsl_core::replica::{CertificateSource, Tls};

/// How connections to replicas are protected.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TlsArgs {
    /// Use TLS: the thumbprints of the accepted certificates. The first one that is here is shown to the others.
    #[arg(long, value_name = "A[,B]")]
    ssl_thumbs: Option<String>,
    /// With TLS, also check that certificates are valid now and lead to a trusted root.
    #[arg(long)]
    ssl_validate_ca: bool,
    /// Where certificates and private keys are: dir:/path or file:/path. Default: the environment variable
    /// RSL_TLS_CERTS, else /etc/rsl/certs.
    #[arg(long, value_name = "SOURCE")]
    ssl_certificates: Option<String>,
    /// With TLS, accept a member only if its certificate names it: the alternative name URI:rsl:member:ID.
    #[arg(long)]
    ssl_member_names: bool,
    /// With TLS, end open connections when changed certificates or revocation lists no longer accept the peer.
    #[arg(long)]
    ssl_end_refused: bool,
}

impl TlsArgs {
    /// Sets TLS up for this process.
    ///
    /// # Errors
    /// When a thumbprint is malformed or matches no certificate.
    pub fn apply(&self) -> Result<(), String> {
        let tls = Tls::process();
        tls.set_member_names(self.ssl_member_names);
        tls.set_end_refused(self.ssl_end_refused);
        if let Some(source) = &self.ssl_certificates {
            let source: CertificateSource = source.parse().map_err(|error| format!("{error}"))?;
            tls.set_source(source).map_err(|error| error.to_string())?;
        }
        let Some(thumbprints) = &self.ssl_thumbs else {
            let wanted = self.ssl_validate_ca
                || self.ssl_certificates.is_some()
                || self.ssl_member_names
                || self.ssl_end_refused;
            return if wanted { Err("--ssl-thumbs is missing".to_owned()) } else { Ok(()) };
        };
        let (a, b) = match thumbprints.split_once(',') {
            Some((a, b)) => (a, Some(b)),
            None => (thumbprints.as_str(), None),
        };
        tls.set_thumbprints(Some(a), b, self.ssl_validate_ca, self.ssl_validate_ca)
            .map_err(|error| error.to_string())
    }
}

/// Creates one certificate for all members of a rehearsal in `directory`, and returns its
/// thumbprint.
///
/// # Errors
/// When it cannot be made or written.
pub fn make_certificate(directory: &Path) -> Result<String, String> {
    let failed = |error: &dyn std::fmt::Display| format!("a certificate for the replicas: {error}");
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, "rsl rehearsal");
    let certificate = parameters.self_signed(&key).map_err(|error| failed(&error))?;
    std::fs::create_dir_all(directory).map_err(|error| failed(&error))?;
    let text = certificate.pem() + &key.serialize_pem();
    std::fs::write(directory.join("rsl.pem"), text).map_err(|error| failed(&error))?;
    Ok(Thumbprint::sha1(certificate.der()).to_string())
}

/// Returns TLS settings that use a certificate from [`make_certificate`].
///
/// # Errors
/// When it cannot be read.
pub fn with_certificate(thumbprint: &str, directory: PathBuf) -> Result<Tls, String> {
    let tls = Tls::plain();
    tls.set_source(CertificateSource::Directory(directory)).map_err(|error| error.to_string())?;
    tls.set_thumbprints(Some(thumbprint), None, false, false).map_err(|error| error.to_string())?;
    Ok(tls)
}
