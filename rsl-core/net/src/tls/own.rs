//! Chooses the certificate that this process presents to its peers [TLS-11] [DEC-8].
//!
//! Several certificates may match the settings, for example during a renewal. The process checks each one as
//! a peer with the same settings would, and prefers one that passes now and will not expire in a moment.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;

use super::files::{CertificateSource, Certificates};
use super::policy::{PeerRole, Policy, Rules};
use super::x509::{display_name, expiry, is_valid_at, named_members, parse};
use super::{Thumbprint, TlsError};
use crate::types::MemberId;

/// This process switches to its next certificate this long before the current one expires. The margin is
/// longer than the interval between certificate selections, so the switch happens in time.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);

/// Returns this process's certificates that match `rules`, in order of preference. Thumbprint matches come
/// before subject matches, and both follow the order of the rules. Within a subject, the certificate that
/// expires last comes first. The result is empty if thumbprints are set and match no certificate [TLS-7].
pub(super) fn candidates(rules: &Rules, certificates: &Certificates) -> Vec<Arc<CertifiedKey>> {
    let own = || certificates.own.iter().cloned();
    let named = |thumbprint: &Thumbprint| own().find(|own| thumbprint.names(&own.cert[0]));
    let mut found: Vec<Arc<CertifiedKey>> = rules.thumbprints.iter().flatten().filter_map(named).collect();
    if rules.has_thumbprints() && found.is_empty() {
        return found;
    }
    for rule in rules.subjects.iter().flatten() {
        let start = found.len();
        let has_subject = |own: &Arc<CertifiedKey>| {
            parse(&own.cert[0]).is_some_and(|parsed| display_name(&parsed).as_ref() == Some(&rule.subject))
        };
        found.extend(own().filter(has_subject));
        found[start..].sort_by_key(|own| Reverse(expiry(&own.cert[0])));
    }
    found
}

/// What is wrong with a certificate at one time. Refusal weighs more, because peers that validate no chains
/// accept an expired certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Defects {
    is_refused: bool,
    is_outside_validity: bool,
}

/// The sort key of a certificate, where less is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    now: Defects,
    /// The defects once the [`EXPIRY_MARGIN`] has passed.
    after_margin: Defects,
}

/// The certificate that this process presents to its peers.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) own: Arc<CertifiedKey>,
    /// The policy with which it was checked.
    pub(super) policy: Arc<Policy>,
    pub(super) rank: Rank,
    /// Why the certificate is not valid now, or why peers with the same settings refuse it.
    pub(super) flaw: Option<String>,
    /// The first candidate and its flaw, if that is why another one was chosen.
    pub(super) skipped: Option<(Thumbprint, String)>,
}

/// The self-check, which judges an own certificate as a peer with the same settings would.
#[derive(Clone, Copy)]
pub(super) struct SelfCheck<'a> {
    pub(super) now: UnixTime,
    /// The members that the certificate has to name.
    pub(super) members: &'a [MemberId],
}

impl SelfCheck<'_> {
    /// Selects the first of the candidates with the best [`Rank`].
    pub(super) fn choose(
        self,
        mut candidates: Vec<Arc<CertifiedKey>>,
        policy: &Arc<Policy>,
    ) -> Option<Choice> {
        let preferred = Arc::clone(candidates.first()?);
        let after_margin =
            UnixTime::since_unix_epoch(Duration::from_secs(self.now.as_secs()) + EXPIRY_MARGIN);
        // A certificate is pinned if the settings name its thumbprint, and it is not revoked.
        let is_pinned = |own: &Arc<CertifiedKey>| {
            policy.rules.thumbprints.iter().flatten().any(|thumbprint| thumbprint.names(&own.cert[0]))
                && !policy.is_revoked(&own.cert, self.now)
        };
        // A valid certificate that the settings name by thumbprint always wins over a match by subject, as in
        // the legacy library. The self-check must not overrule that, because the peers may have other
        // settings.
        let stays_valid = |own: &CertifiedKey| is_valid(own, self.now) && is_valid(own, after_margin);
        if candidates.iter().any(|own| is_pinned(own) && stays_valid(own)) {
            candidates.retain(is_pinned);
        }

        let defects = |own: &CertifiedKey, time| Defects {
            is_refused: self.refusal(own, policy, time).is_some(),
            is_outside_validity: !is_valid(own, time),
        };
        let rank = |own: &CertifiedKey| Rank {
            now: defects(own, self.now),
            after_margin: defects(own, after_margin),
        };
        let (rank, own) =
            candidates.into_iter().map(|own| (rank(&own), own)).min_by_key(|(rank, _)| *rank)?;
        let skipped = if Arc::ptr_eq(&own, &preferred) { None } else { self.flaw(&preferred, policy) };
        Some(Choice {
            flaw: self.flaw(&own, policy),
            skipped: skipped.map(|flaw| (Thumbprint::sha1(&preferred.cert[0]), flaw)),
            own,
            policy: Arc::clone(policy),
            rank,
        })
    }

    fn flaw(self, own: &CertifiedKey, policy: &Policy) -> Option<String> {
        if !is_valid(own, self.now) {
            return Some("it is not valid now".to_owned());
        }
        let reason = self.refusal(own, policy, self.now)?;
        Some(format!("peers with the same settings refuse it: {reason}"))
    }

    fn refusal(self, own: &CertifiedKey, policy: &Policy, time: UnixTime) -> Option<String> {
        let named = parse(&own.cert[0]).map(|parsed| named_members(&parsed)).unwrap_or_default();
        if let Some(member) = self.members.iter().find(|member| !named.contains(member)) {
            return Some(format!("it lacks the alternative name URI:rsl:member:{member}"));
        }
        let refusal = |role| policy.judge(&own.cert[0], &own.cert[1..], role, time).err();
        refusal(PeerRole::Server).or_else(|| refusal(PeerRole::Client))
    }
}

fn is_valid(own: &CertifiedKey, time: UnixTime) -> bool {
    parse(&own.cert[0]).is_some_and(|parsed| is_valid_at(&parsed, time))
}

pub(super) fn no_certificate(
    rules: &Rules,
    source: &CertificateSource,
    certificates: &Certificates,
) -> TlsError {
    let thumbprints: Vec<String> =
        rules.thumbprints.iter().flatten().map(|thumbprint| format!("thumbprint {thumbprint}")).collect();
    let subjects = rules.subjects.iter().flatten().map(|rule| format!("subject {:?}", rule.subject));
    let wanted = if thumbprints.is_empty() { subjects.collect() } else { thumbprints };
    let own: Vec<String> =
        certificates.own.iter().map(|own| Thumbprint::sha1(&own.cert[0]).to_string()).collect();
    let mut found = if own.is_empty() { "none".to_owned() } else { own.join(", ") };
    if !certificates.ignored.is_empty() {
        found = format!("{found}; ignored: {}", certificates.ignored.join("; "));
    }
    TlsError::NoCertificate { path: source.path().to_owned(), wanted: wanted.join(" or "), found }
}
