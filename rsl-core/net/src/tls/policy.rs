//! Decides whether to accept a peer: by its certificate's thumbprint, by the certificate's subject and
//! issuer, or by a shared secret [TLS-17].

use std::iter::repeat;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::Thumbprint;
use super::chain::Trust;
use super::files::Certificates;
use super::secret;
#[cfg(windows)]
use super::windows_store::SystemTrust;
use super::x509::{display_name, is_signed_by, parse};

/// The role of the peer in a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerRole {
    Client,
    Server,
}

/// The peers that are accepted.
#[derive(Clone, Debug)]
pub(crate) enum Peers {
    Certified(Arc<Policy>),
    /// The holders of a secret, by the certificates that the secrets give.
    Secret(Arc<[CertificateDer<'static>]>),
}

impl Peers {
    /// As [`Policy::judge`].
    pub(super) fn judge(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<&'static str, String> {
        match self {
            Peers::Certified(policy) => policy.judge(certificate, sent, role, now),
            Peers::Secret(accepted) if accepted.contains(certificate) => Ok("secret"),
            Peers::Secret(_) => Err(secret::refusal(certificate).to_owned()),
        }
    }

    /// Says how the peer with this chain was shut out on purpose, if it was. An expiry or a damaged list
    /// refuses all members at once, so neither counts [TLS-40].
    pub(super) fn withdrawal(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Option<String> {
        match self {
            Peers::Certified(policy) => policy
                .is_peer_revoked(certificate, sent, role, now)
                .then(|| format!("certificate {} is revoked", Thumbprint::sha1(certificate))),
            Peers::Secret(accepted) => (!accepted.contains(certificate))
                .then(|| "the peer's secret was removed from secret_file".to_owned()),
        }
    }
}

/// An accepted subject, and the issuers from which a certificate with that subject is accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SubjectRule {
    pub(super) subject: String,
    pub(super) issuers: Vec<Thumbprint>,
}

/// The rules for accepting peers. The setters of `Tls` supply two thumbprints and two subjects, called A and
/// B. `Tls::set_accepted` may supply any number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) thumbprints: Vec<Option<Thumbprint>>,
    pub(super) subjects: Vec<Option<SubjectRule>>,
    pub(super) validate_chain: bool,
    pub(super) check_revocation: bool,
    /// Whether a peer is accepted by its thumbprint alone, without matching a subject rule.
    pub(super) consider_thumbprints: bool,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            thumbprints: Vec::new(),
            subjects: Vec::new(),
            validate_chain: true,
            check_revocation: true,
            consider_thumbprints: true,
        }
    }
}

impl Rules {
    pub(super) fn is_empty(&self) -> bool {
        !self.has_thumbprints() && self.subjects.iter().all(Option::is_none)
    }

    pub(super) fn has_thumbprints(&self) -> bool {
        self.thumbprints.iter().any(Option::is_some)
    }
}

/// The rules for accepting peers, together with the certificates that are needed to apply those rules.
#[derive(Debug)]
pub(crate) struct Policy {
    pub(super) rules: Rules,
    validator: Validator,
}

/// The component that finds issuers and validates chains.
#[derive(Debug)]
enum Validator {
    Files(Trust),
    #[cfg(windows)]
    Windows(SystemTrust),
}

impl Policy {
    pub(super) fn new(rules: Rules, certificates: &Certificates) -> Policy {
        Policy::with_system_roots(rules, certificates, system_roots)
    }

    pub(super) fn with_system_roots(
        rules: Rules,
        certificates: &Certificates,
        system: impl FnOnce() -> Vec<CertificateDer<'static>>,
    ) -> Policy {
        #[cfg(windows)]
        if let Some(engine) = &certificates.engine {
            let trust = SystemTrust::new(engine.clone(), certificates.intermediates.clone());
            return Policy { rules, validator: Validator::Windows(trust) };
        }
        // Subject rules need the system roots too. The required issuer may be a root, and peers do not send
        // their root certificate.
        let needs_roots = rules.validate_chain || rules.subjects.iter().any(Option::is_some);
        let roots = if needs_roots { system() } else { Vec::new() };
        Policy { rules, validator: Validator::Files(Trust::new(certificates, roots)) }
    }

    /// Returns the name of the rule that accepts `certificate`, or the reason for rejecting it. `sent` holds
    /// the other certificates that the peer has sent [TLS-17].
    pub(super) fn judge(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<&'static str, String> {
        // Check the thumbprint and subject rules first, so that no chain is validated for an unknown peer.
        let rule = self.rule_for(certificate, sent, role, now)?;
        if self.rules.validate_chain {
            let check_revocation = self.rules.check_revocation;
            let validated = match &self.validator {
                Validator::Files(trust) => trust.validate(certificate, sent, role, now, check_revocation),
                #[cfg(windows)]
                Validator::Windows(trust) => trust.validate(certificate, sent, role, now, check_revocation),
            };
            validated.map_err(|error| {
                format!("certificate {}: its chain is not trusted: {error}", Thumbprint::sha1(certificate))
            })?;
        } else if let Some(trust) = self.lists_without_chains() {
            let checked = trust.check_lists(certificate, sent);
            checked.map_err(|error| format!("certificate {}: {error}", Thumbprint::sha1(certificate)))?;
        }
        Ok(rule)
    }

    /// What holds the lists, if the rules check revocation but no chains. Windows checks revocation only as
    /// part of a chain, as it does for the legacy library [TLS-20].
    fn lists_without_chains(&self) -> Option<&Trust> {
        match &self.validator {
            Validator::Files(trust) => {
                (self.rules.check_revocation && !self.rules.validate_chain).then_some(trust)
            }
            #[cfg(windows)]
            Validator::Windows(_) => None,
        }
    }

    /// Whether the rules check revocation, and a certificate of this process's own `chain` is revoked.
    #[cfg_attr(not(windows), expect(unused_variables, reason = "Windows builds a chain for a time"))]
    pub(super) fn is_revoked(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> bool {
        if let Some(trust) = self.lists_without_chains() {
            return trust.list_naming(&chain[0], &chain[1..]).is_some();
        }
        if !self.rules.validate_chain || !self.rules.check_revocation {
            return false;
        }
        match &self.validator {
            Validator::Files(trust) => chain.iter().any(|link| trust.is_revoked(link)),
            #[cfg(windows)]
            Validator::Windows(trust) => trust.is_revoked(&chain[0], &chain[1..], PeerRole::Server, now),
        }
    }

    /// Whether the rules check revocation, and an authority has revoked a certificate of a peer's chain.
    fn is_peer_revoked(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> bool {
        if let Some(trust) = self.lists_without_chains() {
            return trust.list_naming(certificate, sent).is_some();
        }
        if !self.rules.validate_chain || !self.rules.check_revocation {
            return false;
        }
        match &self.validator {
            Validator::Files(trust) => trust.is_chain_revoked(certificate, sent, role, now),
            #[cfg(windows)]
            Validator::Windows(trust) => trust.is_revoked(certificate, sent, role, now),
        }
    }

    #[cfg_attr(
        not(windows),
        expect(unused_variables, reason = "Windows finds an issuer for a role and a time")
    )]
    fn rule_for(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<&'static str, String> {
        if self.rules.consider_thumbprints {
            let names = ["thumbprint A", "thumbprint B"].into_iter().chain(repeat("a further thumbprint"));
            for (own, rule) in self.rules.thumbprints.iter().zip(names) {
                if own.is_some_and(|own| own.names(certificate)) {
                    return Ok(rule);
                }
            }
        }
        let Some(parsed) = parse(certificate) else { return Err("malformed certificate".to_owned()) };
        let thumbprint = Thumbprint::sha1(certificate);
        let subject = display_name(&parsed);
        let mut reason = "matches no configured thumbprint or subject";
        let names = ["subject A", "subject B"].into_iter().chain(repeat("a further subject"));
        for (rule, name) in self.rules.subjects.iter().zip(names) {
            let Some(rule) = rule.as_ref().filter(|rule| subject.as_ref() == Some(&rule.subject)) else {
                continue;
            };
            // A certificate does not count as its own issuer.
            let is_listed = |issuer: &[u8]| {
                issuer != &certificate[..] && rule.issuers.iter().any(|named| named.names(issuer))
            };
            // Verify the issuer's signature, because a certificate can claim any issuer
            // name [TLS-18] [HARD-714].
            let is_issued = match &self.validator {
                Validator::Files(trust) => (sent.iter().chain(trust.issuers_of(&parsed)))
                    .any(|issuer| is_listed(issuer) && is_signed_by(certificate, issuer)),
                #[cfg(windows)]
                Validator::Windows(trust) => {
                    trust.issuer(certificate, sent, role, now).is_some_and(|issuer| is_listed(&issuer))
                }
            };
            if is_issued {
                return Ok(name);
            }
            reason = "has a configured subject, but no listed issuer that is known here has signed it";
        }
        Err(format!("certificate {thumbprint} of {:?} {reason}", subject.unwrap_or_default()))
    }
}

fn system_roots() -> Vec<CertificateDer<'static>> {
    let system = rustls_native_certs::load_native_certs();
    for error in &system.errors {
        tracing::debug!(%error, "a trusted root of the system cannot be read");
    }
    system.certs
}
