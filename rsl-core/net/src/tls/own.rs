//! Chooses the certificate that this process presents to its peers [TLS-11] [DEC-8].

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;

use super::files::{CertificateSource, Certificates};
use super::policy::{PeerRole, Policy, Rules};
use super::x509::{display_name, expiry, is_valid_at, parse};
use super::{Thumbprint, TlsError};

/// This process switches to its next certificate this long before the current one expires. The margin is longer than the interval between
/// certificate selections, so the switch happens in time.
const MARGIN: Duration = Duration::from_secs(10);

/// Returns this process's certificates that match `rules`, in order of preference. Thumbprint matches come before subject matches, and both
/// follow the order of the rules. Within a subject, the certificate that expires last comes first. The result is empty if thumbprints are
/// set and match no certificate [TLS-7].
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

/// The certificate that this process presents to its peers.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) own: Arc<CertifiedKey>,
    /// Why the certificate is not valid now, or why peers with the same settings refuse it.
    pub(super) flaw: Option<String>,
}

/// Selects the first certificate that the peers would accept both now and [`MARGIN`] from now, assuming that they also use `policy`. If
/// there is none, selects the least flawed candidate.
pub(super) fn choose(candidates: &[Arc<CertifiedKey>], policy: &Policy, now: UnixTime) -> Option<Choice> {
    let soon = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs()) + MARGIN);
    // Rank first by whether the peers accept a certificate, and then by whether it is within its validity period. Peers that do not
    // validate chains may accept an expired certificate, which is then a better choice than an unexpired one that they reject.
    let rank = |own: &Arc<CertifiedKey>| {
        [now, soon].map(|time| (refusal(own, policy, time).is_some(), !is_valid(own, time)))
    };
    let own = match candidates {
        [only] => only,
        _ => candidates.iter().min_by_key(|own| rank(own))?,
    };
    let flaw = if is_valid(own, now) {
        refusal(own, policy, now).map(|reason| format!("peers with the same settings refuse it: {reason}"))
    } else {
        Some("it is not valid now".to_owned())
    };
    Some(Choice { own: Arc::clone(own), flaw })
}

fn is_valid(own: &CertifiedKey, time: UnixTime) -> bool {
    parse(&own.cert[0]).is_some_and(|parsed| is_valid_at(&parsed, time))
}

fn refusal(own: &CertifiedKey, policy: &Policy, time: UnixTime) -> Option<String> {
    let refusal = |role| policy.judge(&own.cert[0], &own.cert[1..], role, time).err();
    refusal(PeerRole::Server).or_else(|| refusal(PeerRole::Client))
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
