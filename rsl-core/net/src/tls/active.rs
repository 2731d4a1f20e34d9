//! The certificates in use. They are updated when their source changes, and when they expire or become valid [TLS-37].

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;

use super::files::{CertificateSource, Certificates};
use super::own::{Choice, candidates, choose, no_certificate};
use super::policy::{Policy, Rules};
use super::switch::Mode;
use super::verifier::configurations;
use super::x509::expiry;
use super::{Thumbprint, TlsError};

/// The interval, in seconds, for reloading and reporting certificates that have a problem. They are reloaded even if unchanged, because the
/// cause may be external, such as a missing system root or a missing permission to use a key.
const RETRY: u64 = 60;

/// The source, the certificates and the policy behind the current TLS settings.
#[derive(Debug)]
pub(super) struct Active {
    source: CertificateSource,
    /// A hash of the contents of the certificate source, or `None` if that source could not be read.
    digest: Option<Thumbprint>,
    loaded: UnixTime,
    /// Whether the last reload found no certificate for this process, so that the previous certificates are still in use.
    is_stale: bool,
    certificates: Certificates,
    policy: Arc<Policy>,
    choice: Choice,
}

impl Active {
    pub(super) fn new(rules: &Rules, source: CertificateSource, now: UnixTime) -> Result<Active, TlsError> {
        let content = source.read()?;
        let certificates = content.decode();
        let policy = Arc::new(Policy::new(rules.clone(), &certificates));
        let choice = choose(&candidates(rules, &certificates), &policy, now)
            .ok_or_else(|| no_certificate(rules, &source, &certificates))?;
        let digest = Some(content.digest());
        let active = Active { source, digest, loaded: now, is_stale: false, certificates, policy, choice };
        active.report();
        Ok(active)
    }

    pub(super) fn mode(&self) -> Result<Mode, TlsError> {
        let own = &self.choice.own;
        let expires = expiry(&own.cert[0]).and_then(|end| UNIX_EPOCH.checked_add(Duration::from_secs(end)));
        let (client, server) = configurations(Arc::clone(own), Arc::clone(&self.policy))?;
        Ok(Mode::Tls { client, server, policy: Some(Arc::clone(&self.policy)), expires })
    }

    /// Reloads the certificates if they have changed, and selects this process's certificate again. Returns whether the TLS configuration
    /// must be rebuilt.
    pub(super) fn refresh(&mut self, now: UnixTime) -> bool {
        let is_reloaded = self.reload(now);
        let candidates = candidates(&self.policy.rules, &self.certificates);
        let Some(choice) = choose(&candidates, &self.policy, now) else { return is_reloaded };
        let is_other = choice.own.cert[0] != self.choice.own.cert[0];
        let has_news = is_reloaded || is_other || choice.flaw != self.choice.flaw;
        self.choice = choice;
        if is_other {
            let thumbprint = Thumbprint::sha1(&self.choice.own.cert[0]);
            tracing::info!(%thumbprint, "new connections show another TLS certificate");
        }
        if has_news {
            self.report();
        }
        is_reloaded || is_other
    }

    /// Reloads the certificates if needed. Returns whether there is a new policy.
    fn reload(&mut self, now: UnixTime) -> bool {
        let content = self.source.read();
        let digest = content.as_ref().ok().map(|content| content.digest());
        let is_troubled = self.is_stale || self.choice.flaw.is_some();
        if digest == self.digest && !(is_troubled && now.as_secs().abs_diff(self.loaded.as_secs()) >= RETRY) {
            return false;
        }
        (self.digest, self.loaded, self.is_stale) = (digest, now, true);
        let mut found = match content {
            Ok(content) => content.decode(),
            Err(error) => {
                tracing::error!(%error, "the earlier TLS certificates stay in use");
                return false;
            }
        };
        let rules = self.policy.rules.clone();
        if candidates(&rules, &found).is_empty() {
            let error = no_certificate(&rules, &self.source, &found);
            tracing::error!(%error, "the earlier TLS certificates stay in use");
            // The reload found no suitable certificate for this process, so keep the previous ones. Still add the newly read certificates
            // and revocation lists, so that they take effect before the certificate source is repaired.
            let own = &mut self.certificates.own;
            own.retain(|earlier| found.own.iter().all(|new| new.cert[0] != earlier.cert[0]));
            own.extend(found.own);
            found.lists.keep(&self.certificates.lists, |_| true);
            self.certificates.lists = found.lists;
        } else {
            tracing::info!(path = %self.source.path().display(), "TLS certificates were read again");
            // If a file has become unusable, keep the revocation lists that were read from it earlier. Do this for any file: a failed
            // download leaves an empty file, whose name may not show that it held a revocation list.
            found
                .lists
                .keep(&self.certificates.lists, |path| found.useless.iter().any(|useless| useless == path));
            (self.certificates, self.is_stale) = (found, false);
        }
        self.policy = Arc::new(Policy::new(rules, &self.certificates));
        true
    }

    fn report(&self) {
        for reason in &self.certificates.ignored {
            tracing::warn!(reason, "a certificate file is ignored, or a part of it");
        }
        if self.policy.rules.validate_chain && self.policy.rules.check_revocation {
            for reason in &self.certificates.lists.unusable {
                tracing::error!(
                    reason,
                    "a revocation list cannot be used: peers are refused until it is repaired or removed"
                );
            }
        }
        if let Some(reason) = &self.choice.flaw {
            let thumbprint = Thumbprint::sha1(&self.choice.own.cert[0]);
            tracing::warn!(%thumbprint, reason, "the own TLS certificate has a flaw");
        }
    }
}
