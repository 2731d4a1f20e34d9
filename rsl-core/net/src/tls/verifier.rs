//! Configures rustls with this process's certificate and the policy for peers.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ClientConfig, Resumption};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::Thumbprint;
use super::policy::{PeerRole, Peers};
use super::x509::parse;
use crate::types::{Instant, LogLimit};

/// A certificate verifier that checks both clients and servers against the same rules.
#[derive(Debug)]
struct Verifier {
    peers: Peers,
    provider: Arc<CryptoProvider>,
    started: std::time::Instant,
    /// Limits how often the acceptance of each certificate is logged.
    accepted: Mutex<LogLimit<Thumbprint>>,
}

impl Verifier {
    fn judge(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<(), Error> {
        let rule = self.peers.judge(certificate, chain, role, now).map_err(Error::General)?;
        // A thumbprint would let the readers of the log test their guesses of the secret.
        if matches!(self.peers, Peers::Secret(_)) {
            return Ok(());
        }
        let thumbprint = Thumbprint::sha1(certificate);
        let now = Instant(0) + self.started.elapsed();
        if self.accepted.lock().allows(now, thumbprint).is_some() {
            // The legacy library logs a warning here, although nothing is wrong [TLS-21].
            tracing::info!(%thumbprint, rule, ?role, "TLS peer accepted");
        }
        Ok(())
    }
}

/// Extracts the public key for signature checks. Given the whole certificate, rustls would reject X.509
/// version 1 and unknown critical extensions, even if the peer is accepted by thumbprint alone [TLS-20].
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
    Ok(parsed.public_key().raw.to_vec().into())
}

/// Implements the signature checks for both the client and the server verifier. They prove that the peer has
/// the private key of its certificate [TLS-16].
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = public_key(certificate)?;
            let key =
                webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
            // A TLS 1.2 signature scheme does not specify the curve, so try every algorithm of the scheme.
            let schemes = self.provider.signature_verification_algorithms.mapping.iter();
            let is_valid = schemes
                .filter(|(scheme, _)| *scheme == signature.scheme)
                .flat_map(|(_, algorithms)| algorithms.iter())
                .any(|algorithm| key.verify_signature(*algorithm, message, signature.signature()).is_ok());
            if is_valid {
                Ok(HandshakeSignatureValid::assertion())
            } else {
                Err(CertificateError::BadSignature.into())
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.judge(certificate, chain, PeerRole::Server, now).map(|()| ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for Verifier {
    /// Sends no hints about accepted roots, because a legacy client might have no certificate that matches
    /// them.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.judge(certificate, chain, PeerRole::Client, now).map(|()| ClientCertVerified::assertion())
    }

    signatures!();
}

/// Returns the cryptography provider that is based on `ring`. Although rustls recommends `aws-lc`, only
/// `ring` builds on all platforms of this library with just a C compiler. It lacks post-quantum key exchange,
/// but so do legacy peers.
#[expect(deprecated, reason = "deprecated for its lack of post-quantum algorithms alone")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Builds the client and server configurations. They use TLS 1.3, or with certificates TLS 1.2 for legacy
/// peers. Session resumption is off, so that every connection verifies the peer's certificate [TLS-12]
/// [TLS-15].
pub(super) fn configurations(
    own: Arc<CertifiedKey>,
    peers: Peers,
) -> Result<(Arc<ClientConfig>, Arc<ServerConfig>), Error> {
    let provider = Arc::new(provider());
    let versions: &[_] = match peers {
        Peers::Secret(_) => &[&rustls::version::TLS13],
        Peers::Certified(_) => rustls::DEFAULT_VERSIONS,
    };
    let verifier = Arc::new(Verifier {
        peers,
        provider: Arc::clone(&provider),
        started: std::time::Instant::now(),
        accepted: Mutex::default(),
    });
    let certificate = Arc::new(SingleCertAndKey::from((*own).clone()));
    let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
        .with_client_cert_resolver(Arc::clone(&certificate) as _);
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok((Arc::new(client), Arc::new(server)))
}
