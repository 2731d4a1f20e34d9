//! The certificates in use. They are updated when their source changes, and when they expire or become
//! valid [TLS-37].

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;

use super::files::{CertificateSource, Certificates, Content};
use super::own::{Choice, SelfCheck, candidates, no_certificate};
use super::policy::{Policy, Rules};
use super::revocation::Lists;
use super::switch::Mode;
use super::verifier::configurations;
use super::x509::expiry;
use super::{Thumbprint, TlsError};

/// The interval, in seconds, for reloading and reporting certificates that have a problem. They are reloaded
/// even if unchanged, because the cause may be external, such as a missing system root or a missing
/// permission to use a key.
const RETRY_SECONDS: u64 = 60;

/// Certificates, and the policy that trusts them.
#[derive(Debug)]
struct Loaded {
    certificates: Certificates,
    policy: Arc<Policy>,
}

impl Loaded {
    fn new(rules: &Rules, certificates: Certificates) -> Loaded {
        Loaded { policy: Arc::new(Policy::new(rules.clone(), &certificates)), certificates }
    }

    fn choose(&self, check: SelfCheck<'_>) -> Option<Choice> {
        check.choose(candidates(&self.policy.rules, &self.certificates), &self.policy)
    }
}

/// The certificates that stay in use after a bad update of the source. An update is bad if its best
/// certificate ranks lower in the self-check (see `own.rs`).
#[derive(Debug)]
struct Fallback {
    /// The last content of the source that needed no fallback.
    earlier: Certificates,
    /// That content and the present one, so that new authorities and revocation lists apply at once.
    merged: Loaded,
}

impl Fallback {
    fn choose(&self, check: SelfCheck<'_>) -> Option<Choice> {
        let Loaded { certificates, policy } = &self.merged;
        let mut candidates = candidates(&policy.rules, certificates);
        // A new certificate comes last, because it may pass only thanks to an issuer that the peers lack.
        candidates.sort_by_key(|own| !self.earlier.own.iter().any(|earlier| Arc::ptr_eq(earlier, own)));
        check.choose(candidates, policy)
    }
}

/// The source, the certificates and the policy behind the current TLS settings.
#[derive(Debug)]
pub(super) struct Active {
    source: CertificateSource,
    /// A hash of the content of the source, or why the source cannot be read.
    digest: Result<Thumbprint, String>,
    loaded_at: UnixTime,
    /// What the source held when it was last read.
    present: Loaded,
    fallback: Option<Fallback>,
    choice: Choice,
    /// What is wrong with the source while earlier certificates stay in use. A restart would lose those.
    source_flaw: Option<String>,
}

impl Active {
    /// Reads the source. The certificates of `previous` remain as the fallback, unless the service names
    /// other thumbprints now.
    pub(super) fn new(
        rules: &Rules,
        source: CertificateSource,
        previous: Option<&Active>,
        check: SelfCheck<'_>,
    ) -> Result<Active, TlsError> {
        let content = source.read()?;
        let present = Loaded::new(rules, content.decode());
        let choice =
            present.choose(check).ok_or_else(|| no_certificate(rules, &source, &present.certificates))?;
        let previous = previous.filter(|previous| previous.rules().thumbprints == rules.thumbprints);
        let mut active = Active {
            source,
            digest: Ok(content.digest()),
            loaded_at: check.now,
            fallback: previous.map(|previous| previous.fallback_for(&present)),
            present,
            choice,
            source_flaw: None,
        };
        if active.fallback.is_some() {
            active.select(check);
        }
        active.report();
        Ok(active)
    }

    fn rules(&self) -> &Rules {
        &self.present.policy.rules
    }

    const fn is_flawed(&self) -> bool {
        self.source_flaw.is_some() || self.choice.flaw.is_some()
    }

    pub(super) fn mode(&self) -> Result<Mode, TlsError> {
        let Choice { own, policy, .. } = &self.choice;
        let expires = expiry(&own.cert[0]).and_then(|end| UNIX_EPOCH.checked_add(Duration::from_secs(end)));
        let (client, server) = configurations(Arc::clone(own), Arc::clone(policy))?;
        Ok(Mode::Tls {
            client,
            server,
            policy: Some(Arc::clone(policy)),
            expires,
            is_flawed: self.is_flawed(),
        })
    }

    /// Reloads the certificates if they have changed, and selects this process's certificate again. Returns
    /// whether the TLS configuration must be rebuilt.
    pub(super) fn refresh(&mut self, check: SelfCheck<'_>) -> bool {
        let is_reloaded = self.reload(check.now);
        let has_changed = self.select(check) || is_reloaded;
        if has_changed {
            self.report();
        }
        has_changed
    }

    /// Reloads the certificates if the source has changed or a retry is due. Returns whether it tried.
    fn reload(&mut self, now: UnixTime) -> bool {
        let content = self.source.read();
        let digest = content.as_ref().map(Content::digest).map_err(ToString::to_string);
        let should_retry =
            self.is_flawed() && now.as_secs().abs_diff(self.loaded_at.as_secs()) >= RETRY_SECONDS;
        if digest == self.digest && !should_retry {
            return false;
        }
        self.digest = digest;
        self.loaded_at = now;
        if let Ok(content) = content {
            tracing::info!(path = %self.source.path().display(), "TLS certificates were read again");
            let mut found = content.decode();
            // A file that has become unusable keeps its revocation lists, whatever its name: a failed
            // download leaves an empty file.
            found.lists.keep(self.lists(), |path| found.useless.iter().any(|useless| useless == path));
            let next = Loaded::new(self.rules(), found);
            self.fallback = Some(self.fallback_for(&next));
            self.present = next;
        }
        true
    }

    fn lists(&self) -> &Lists {
        &self.fallback.as_ref().map_or(&self.present, |fallback| &fallback.merged).certificates.lists
    }

    /// Builds the fallback for the new content `next`, by merging the earlier certificates into it.
    fn fallback_for(&self, next: &Loaded) -> Fallback {
        let earlier = self.fallback.as_ref().map_or(&self.present.certificates, |fallback| &fallback.earlier);
        let mut merged = next.certificates.clone();
        // The earlier ones come first, because a certificate may have lost the issuers that are sent with it.
        merged.own.splice(..0, earlier.own.iter().cloned());
        for (all, previous) in [
            (&mut merged.roots, &earlier.roots),
            (&mut merged.own_roots, &earlier.own_roots),
            (&mut merged.intermediates, &earlier.intermediates),
        ] {
            all.retain(|certificate| !previous.contains(certificate));
            all.extend_from_slice(previous);
        }
        // An authority must not outlive its revocations.
        merged.lists.keep(self.lists(), |_| true);
        Fallback { earlier: earlier.clone(), merged: Loaded::new(&next.policy.rules, merged) }
    }

    /// Chooses from the present content, or from the fallback if that does better. Returns whether anything
    /// has changed.
    fn select(&mut self, check: SelfCheck<'_>) -> bool {
        let previous = self.fallback.as_ref().and_then(|fallback| fallback.choose(check));
        // A lower rank is better.
        let (choice, source_flaw) = match (self.present.choose(check), previous) {
            (None, None) => return false,
            (None, Some(previous)) => (
                previous,
                Some(no_certificate(self.rules(), &self.source, &self.present.certificates).to_string()),
            ),
            (Some(new), Some(previous)) if previous.rank < new.rank => {
                let flaw = new.flaw.as_deref().unwrap_or("it is about to expire");
                (previous, Some(format!("certificate {}: {flaw}", Thumbprint::sha1(&new.own.cert[0]))))
            }
            (Some(new), _) => {
                // Drop the fallback, unless an unusable revocation list has spoiled the comparison by failing
                // every certificate.
                if new.flaw.is_none() || self.present.certificates.lists.unusable.is_empty() {
                    self.fallback = None;
                }
                (new, None)
            }
        };
        let source_flaw = self.digest.clone().err().or(source_flaw);
        let is_other_certificate = choice.own.cert[0] != self.choice.own.cert[0];
        if is_other_certificate {
            let thumbprint = Thumbprint::sha1(&choice.own.cert[0]);
            tracing::info!(%thumbprint, "new connections show another TLS certificate");
        }
        let has_changed =
            is_other_certificate || choice.flaw != self.choice.flaw || source_flaw != self.source_flaw;
        self.choice = choice;
        self.source_flaw = source_flaw;
        has_changed
    }

    fn report(&self) {
        for reason in &self.present.certificates.ignored {
            tracing::warn!(reason, "a certificate file is ignored, or a part of it");
        }
        if self.rules().validate_chain && self.rules().check_revocation {
            for reason in &self.lists().unusable {
                tracing::error!(
                    reason,
                    "a revocation list cannot be used: peers are refused until it is repaired or removed"
                );
            }
        }
        if let Some(reason) = &self.source_flaw {
            tracing::error!(
                alert = true,
                reason,
                "the earlier TLS certificates stay in use, but a restart would lose them (see docs/RECOVERY.md#a-certificate-has-a-flaw)"
            );
        }
        if let Some((thumbprint, reason)) = &self.choice.skipped {
            tracing::warn!(%thumbprint, reason, "the preferred TLS certificate is not presented");
        }
        if let Some(reason) = &self.choice.flaw {
            let thumbprint = Thumbprint::sha1(&self.choice.own.cert[0]);
            tracing::warn!(%thumbprint, reason, "the own TLS certificate has a flaw");
        }
    }
}
