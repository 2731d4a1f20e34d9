//! The certificates in use. They are updated when their source changes, and when they expire or become
//! valid [TLS-37].
//!
//! A bad update of the source must not cut a running process off from its peers. So each update is compared
//! with a *fallback*, which still has the last good certificates. If the fallback offers a better certificate
//! of this process, it stays in use and the operator gets an alert. Otherwise it is dropped.
//!
//! "Better" comes from the *self-check* in `own.rs`, which judges this process's certificate as a peer would.
//! A *flaw* is the reason why a certificate fails that check.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;

use super::files::{CertificateSource, Certificates, Content};
use super::own::{Choice, SelfCheck, candidates, no_certificate};
use super::policy::{Peers, Policy, Rules};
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
    last_good: Certificates,
    /// That content and the latest one, so that new authorities and revocation lists apply at once.
    merged: Loaded,
}

impl Fallback {
    fn choose(&self, check: SelfCheck<'_>) -> Option<Choice> {
        let Loaded { certificates, policy } = &self.merged;
        let mut candidates = candidates(&policy.rules, certificates);
        // A new certificate comes last, because it may pass only thanks to an issuer that the peers lack.
        let is_new = |own: &Arc<_>| !self.last_good.own.iter().any(|known| Arc::ptr_eq(known, own));
        candidates.sort_by_key(is_new);
        check.choose(candidates, policy)
    }
}

/// The source, the certificates and the policy behind the current TLS settings.
#[derive(Debug)]
pub(super) struct Active {
    source: CertificateSource,
    /// A hash of the content of the source, or why the source cannot be read. A change of either causes a
    /// reload.
    digest: Result<Thumbprint, String>,
    /// Set while a file of the source can be read although it was deleted.
    deleted: Option<String>,
    loaded_at: UnixTime,
    /// What the source held when it was last read.
    latest: Loaded,
    fallback: Option<Fallback>,
    /// The certificate that this process presents. It comes from `latest` or from `fallback`.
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
        let latest = Loaded::new(rules, content.decode());
        let choice =
            latest.choose(check).ok_or_else(|| no_certificate(rules, &source, &latest.certificates))?;
        let previous = previous.filter(|previous| previous.rules().thumbprints == rules.thumbprints);
        let mut active = Active {
            source,
            digest: Ok(content.digest()),
            deleted: None,
            loaded_at: check.now,
            fallback: previous.map(|previous| previous.fallback_for(&latest)),
            latest,
            choice,
            source_flaw: None,
        };
        // So far the choice considers only the latest content. Replace it if the fallback has a better one.
        if active.fallback.is_some() {
            active.select(check);
        }
        active.report();
        Ok(active)
    }

    fn rules(&self) -> &Rules {
        &self.latest.policy.rules
    }

    /// The files with a key that the rules let this process use. The source may hold others' keys too.
    pub(super) fn key_files(&self) -> impl Iterator<Item = &Path> {
        let certificates = &self.latest.certificates;
        let usable = candidates(self.rules(), certificates);
        let files = certificates.key_files.iter();
        files
            .filter(move |(_, der)| usable.iter().any(|own| own.cert[0] == *der))
            .map(|(path, _)| path.as_path())
    }

    const fn is_flawed(&self) -> bool {
        self.source_flaw.is_some() || self.choice.flaw.is_some()
    }

    pub(super) fn mode(&self) -> Result<Mode, TlsError> {
        let Choice { own, policy, .. } = &self.choice;
        let expires = expiry(&own.cert[0]).and_then(|end| UNIX_EPOCH.checked_add(Duration::from_secs(end)));
        let peers = Peers::Certified(Arc::clone(policy));
        let (client, server) = configurations(Arc::clone(own), peers.clone())?;
        Ok(Mode::Tls { client, server, peers: Some(peers), expires, is_flawed: self.is_flawed() })
    }

    /// Reloads the certificates if they have changed, and selects this process's certificate again. Returns
    /// whether the TLS configuration must be rebuilt.
    pub(super) fn refresh(&mut self, check: SelfCheck<'_>) -> bool {
        let is_reloaded = self.reload(check.now);
        // Select even without a reload, because a certificate may have expired or become valid.
        let is_choice_changed = self.select(check);
        let has_changed = is_reloaded || is_choice_changed;
        if has_changed {
            self.report();
        }
        has_changed
    }

    /// Reloads the certificates if the source has changed or a retry is due. Returns whether it tried.
    fn reload(&mut self, now: UnixTime) -> bool {
        let content = self.source.read();
        let digest = content.as_ref().map(Content::digest).map_err(ToString::to_string);
        self.deleted = content.as_ref().ok().and_then(Content::flaw_of_deleted);
        let should_retry =
            self.is_flawed() && now.as_secs().abs_diff(self.loaded_at.as_secs()) >= RETRY_SECONDS;
        if digest == self.digest && !should_retry {
            return false;
        }
        self.digest = digest;
        self.loaded_at = now;
        // If the source cannot be read, the loaded certificates stay. `select` reports the error in `digest`.
        if let Ok(content) = content {
            tracing::info!(path = %self.source.path().display(), "TLS certificates were read again");
            let mut found = content.decode();
            // A file that has become unusable keeps its revocation lists, whatever its name: a failed
            // download leaves an empty file.
            let is_unusable = |path: &Path| found.unusable_files.iter().any(|unusable| unusable == path);
            found.lists.copy_from(self.revocation_lists(), is_unusable);
            let next = Loaded::new(self.rules(), found);
            self.fallback = Some(self.fallback_for(&next));
            self.latest = next;
        }
        true
    }

    /// All known revocation lists, including those that only the fallback still has.
    fn revocation_lists(&self) -> &Lists {
        match &self.fallback {
            Some(fallback) => &fallback.merged.certificates.lists,
            None => &self.latest.certificates.lists,
        }
    }

    /// Builds the fallback for the new content `next`, by merging the last good certificates into it.
    fn fallback_for(&self, next: &Loaded) -> Fallback {
        let last_good = match &self.fallback {
            Some(fallback) => &fallback.last_good,
            None => &self.latest.certificates,
        };
        let mut merged = next.certificates.clone();
        // The last good ones come first, because the update may have lost the issuers that are sent with a
        // certificate.
        merged.own.splice(..0, last_good.own.iter().cloned());
        append_without_duplicates(&mut merged.roots, &last_good.roots);
        append_without_duplicates(&mut merged.own_roots, &last_good.own_roots);
        append_without_duplicates(&mut merged.intermediates, &last_good.intermediates);
        // The earlier authorities stay trusted, so all their revocation lists must stay too.
        merged.lists.copy_from(self.revocation_lists(), |_| true);
        Fallback { last_good: last_good.clone(), merged: Loaded::new(&next.policy.rules, merged) }
    }

    /// Chooses this process's certificate from the latest content, or from the fallback if that has a better
    /// one. Returns whether the certificate or a flaw has changed.
    fn select(&mut self, check: SelfCheck<'_>) -> bool {
        let from_fallback = self.fallback.as_ref().and_then(|fallback| fallback.choose(check));
        let from_latest = self.latest.choose(check);
        match (from_latest, from_fallback) {
            // No certificate matches the settings, so the one in use stays.
            (None, None) => false,
            // The update has removed this process's certificate.
            (None, Some(from_fallback)) => {
                let flaw = no_certificate(self.rules(), &self.source, &self.latest.certificates).to_string();
                self.set_choice(from_fallback, Some(flaw))
            }
            // The update has brought a worse certificate. A lower rank is better.
            (Some(worse), Some(from_fallback)) if from_fallback.rank < worse.rank => {
                // A certificate that has no flaw now can rank worse only because it expires soon.
                let reason = worse.flaw.as_deref().unwrap_or("it is about to expire");
                let flaw = format!("certificate {}: {reason}", Thumbprint::sha1(&worse.own.cert[0]));
                self.set_choice(from_fallback, Some(flaw))
            }
            // The latest content is at least as good, so the fallback is not needed.
            (Some(from_latest), _) => {
                // An unusable revocation list fails every certificate, so a bad update would rank no worse.
                let has_unusable_list = !self.latest.certificates.lists.unusable.is_empty();
                let is_comparison_unreliable = has_unusable_list && from_latest.flaw.is_some();
                if !is_comparison_unreliable {
                    self.fallback = None;
                }
                self.set_choice(from_latest, None)
            }
        }
    }

    /// Stores `choice`, and what is wrong with the source. Returns whether either has changed.
    fn set_choice(&mut self, choice: Choice, content_flaw: Option<String>) -> bool {
        // If the source cannot be read at all, that matters more than a flaw of what it last held.
        let read_error = self.digest.clone().err();
        let source_flaw = read_error.or(content_flaw).or_else(|| self.deleted.clone());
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

    /// Logs every problem of the certificates.
    fn report(&self) {
        for reason in &self.latest.certificates.ignored {
            tracing::warn!(reason, "a part of the certificate source is ignored");
        }
        if self.rules().check_revocation {
            for reason in &self.revocation_lists().unusable {
                tracing::error!(
                    reason,
                    "a revocation list cannot be used: peers are refused until it is repaired or removed"
                );
            }
        } else if !self.revocation_lists().usable.is_empty() {
            tracing::warn!("the revocation lists are ignored, because the check of revocation is turned off");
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

/// Puts `additional` at the end of `certificates`, and removes the copies that `certificates` had of them.
fn append_without_duplicates<T: Clone + PartialEq>(certificates: &mut Vec<T>, additional: &[T]) {
    certificates.retain(|certificate| !additional.contains(certificate));
    certificates.extend_from_slice(additional);
}
