//! Reads certificates from the Windows certificate stores, and validates chains with the Windows chain
//! engine. Private keys stay in the store, so even non-exportable keys can sign handshakes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rsl_windows_chain::{Chain, Engine, KeyError, Purpose, Revocation, private_key};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls_cng::cert::CertContext;
use rustls_cng::signer::CngSigningKey;
use rustls_cng::store::{CertStore, CertStoreType};

use super::Thumbprint;
use super::files::Certificates;
use super::policy::PeerRole;
use crate::types::{Instant, LogLimit};

/// The timeout for downloads during chain validation, which block the handshake's thread. After a timeout,
/// Windows finishes the download and caches the result. The revocation lists for this process's own issuer
/// are fetched earlier, when its certificate is selected.
const DOWNLOAD: Duration = Duration::from_secs(2);

/// The certificates of a store.
pub(super) struct Store(Vec<CertContext>);

impl Store {
    /// Reads the Windows certificate store `store`, which is given as `LocalMachine/NAME` or
    /// `CurrentUser/NAME`.
    pub(super) fn read(store: &str) -> io::Result<Store> {
        let (location, name) = match store.split_once('/') {
            Some(("LocalMachine", name)) => (CertStoreType::LocalMachine, name),
            Some(("CurrentUser", name)) => (CertStoreType::CurrentUser, name),
            _ => return Err(io::Error::other("LocalMachine/NAME or CurrentUser/NAME is expected")),
        };
        CertStore::open(location, name)
            .and_then(|store| store.find_all())
            .map(Store)
            .map_err(io::Error::other)
    }

    pub(super) fn digest(&self) -> Thumbprint {
        Thumbprint::sha256(&self.0.iter().map(CertContext::as_der).collect::<Vec<_>>().concat())
    }

    /// Splits the store into certificates with a usable private key, and all others. The others are kept as
    /// possible issuers, because the Windows chain engine does not search every store. A key that cannot be
    /// used is reported with its certificate [TLS-7].
    pub(super) fn decode(&self) -> Certificates {
        let mut found = Certificates { engine: Some(Engine::default()), ..Certificates::default() };
        for context in &self.0 {
            let der = CertificateDer::from(context.as_der().to_vec());
            let reason = match private_key(context).map(CngSigningKey::new) {
                Ok(Ok(key)) => {
                    let issuers = context.as_chain_der().unwrap_or_default().into_iter().skip(1);
                    let chain = std::iter::once(der).chain(issuers.map(CertificateDer::from));
                    found.own.push(Arc::new(CertifiedKey::new(chain.collect(), Arc::new(key))));
                    continue;
                }
                Ok(Err(error)) => Some(format!("its private key cannot sign handshakes: {error}")),
                Err(KeyError::Absent) => None,
                Err(error) => Some(error.to_string()),
            };
            if let Some(reason) = reason {
                found.ignored.push(format!("certificate {}: {reason}", Thumbprint::sha1(&der)));
            }
            found.intermediates.push(der);
        }
        found
    }
}

/// Validates certificate chains through Windows, as the legacy library does. Windows supplies or downloads
/// the roots, issuers and revocation lists.
#[derive(Debug)]
pub(super) struct SystemTrust {
    engine: Engine,
    /// The store's certificates that have no private key. They are used to complete chains, but are not
    /// trusted themselves.
    issuers: Vec<CertificateDer<'static>>,
    unchecked: Mutex<LogLimit<Thumbprint>>,
}

impl SystemTrust {
    pub(super) fn new(engine: Engine, issuers: Vec<CertificateDer<'static>>) -> SystemTrust {
        SystemTrust { engine, issuers, unchecked: Mutex::default() }
    }

    fn chain(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
        check_revocation: bool,
    ) -> io::Result<Chain> {
        let purpose = match role {
            PeerRole::Client => Purpose::Client,
            PeerRole::Server => Purpose::Server,
        };
        let others = sent.iter().map(|der| &der[..]).chain(self.issuers.iter().map(|der| &der[..]));
        let now = Duration::from_secs(now.as_secs());
        self.engine.chain(certificate, others, purpose, now, check_revocation, DOWNLOAD)
    }

    /// The certificate that has signed `certificate`.
    pub(super) fn issuer(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Option<Vec<u8>> {
        self.chain(certificate, sent, role, now, false).ok()?.issuer()
    }

    pub(super) fn is_revoked(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> bool {
        self.chain(certificate, sent, role, now, true).is_ok_and(|chain| chain.is_revoked())
    }

    /// Checks the chain's trust, validity period, purpose and revocation. If a revocation list cannot be
    /// fetched, it only logs a warning [TLS-19].
    pub(super) fn validate(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
        check_revocation: bool,
    ) -> Result<(), String> {
        let chain = self.chain(certificate, sent, role, now, check_revocation);
        if chain.and_then(|chain| chain.validate()).map_err(|error| error.to_string())? == Revocation::Unknown
        {
            let thumbprint = Thumbprint::sha1(certificate);
            let now = Instant(0) + Duration::from_secs(now.as_secs());
            if self.unchecked.lock().allows(now, thumbprint).is_some() {
                tracing::warn!(%thumbprint, "Windows has no revocation information about a TLS certificate");
            }
        }
        Ok(())
    }
}
