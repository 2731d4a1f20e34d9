//! Validates the chain of a peer against certificates from files and the roots of the system [TLS-36].
//!
//! The rules are those of RFC 5280, as Windows applies them for the legacy library. The crate `webpki` has
//! the stricter rules of browsers, which refuse version 1, SHA-1, critical policies and a member's
//! certificate that is also a certificate authority.

use std::collections::HashMap;
use std::path::Path;

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag};
use x509_parser::prelude::{X509Certificate, X509Extension, X509Version};

use super::files::{Certificates, MAX_CHAIN};
use super::policy::PeerRole;
use super::revocation::Lists;
use super::x509::{Name, is_self_issued, is_signed_by, is_valid_at, parse};

/// The maximum number of issuers that are tried for one peer. The limit is needed because the peer chooses
/// the certificates that it sends.
const MAX_ATTEMPTS: usize = 64;

/// Microsoft's counterpart of the extended key usage.
const APPLICATION_POLICIES: &str = "1.3.6.1.4.1.311.21.10";
/// The extensions that a certificate may mark as critical without being rejected: key identifiers, key usage,
/// alternative names, basic and name constraints, CRL distribution points, policies, and purposes. No
/// particular policy is required.
const SUPPORTED_EXTENSIONS: [&str; 13] = [
    "2.5.29.14",
    "2.5.29.35",
    "2.5.29.15",
    "2.5.29.17",
    "2.5.29.18",
    "2.5.29.19",
    "2.5.29.30",
    "2.5.29.31",
    "2.5.29.32",
    "2.5.29.33",
    "2.5.29.54",
    EXTENDED_KEY_USAGE,
    APPLICATION_POLICIES,
];
const EXTENDED_KEY_USAGE: &str = "2.5.29.37";
const ANY_PURPOSE: &str = "2.5.29.37.0";
const CLIENT_PURPOSES: &[&str] = &[ANY_PURPOSE, "1.3.6.1.5.5.7.3.2"];
/// The extended key usages that are accepted in a server's certificate. They include the two identifiers for
/// Server Gated Cryptography.
const SERVER_PURPOSES: &[&str] =
    &[ANY_PURPOSE, "1.3.6.1.5.5.7.3.1", "1.3.6.1.4.1.311.10.3.3", "2.16.840.1.113730.4.1"];

/// The certificates that are known here, and which of them are trusted.
#[derive(Debug)]
pub(super) struct Trust {
    by_subject: HashMap<Name, Vec<CertificateDer<'static>>>,
    roots: Vec<CertificateDer<'static>>,
    /// Self-signed certificates whose private keys this process has. They are trusted only as issuers.
    own_roots: Vec<CertificateDer<'static>>,
    lists: Lists,
}

/// The state of one search for a certificate chain.
struct Search<'a> {
    trust: &'a Trust,
    /// The other certificates that the peer has sent with its own.
    sent: &'a [CertificateDer<'a>],
    role: PeerRole,
    now: UnixTime,
    goal: Goal,
    attempts: usize,
    /// Whether a chain has reached a root, but has a revoked certificate. Only [`Goal::Unrevoked`] sets it.
    has_met_revocation: bool,
}

/// The kind of chain that a search looks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// One that is valid now.
    Valid { check_revocation: bool },
    /// One in which no authority has revoked a certificate, whatever the dates and the damaged lists.
    Unrevoked,
}

impl Trust {
    pub(super) fn new(certificates: &Certificates, system: Vec<CertificateDer<'static>>) -> Trust {
        let roots = [certificates.roots.clone(), system].concat();
        let mut by_subject: HashMap<Name, Vec<CertificateDer<'static>>> = HashMap::new();
        for der in roots.iter().chain(&certificates.own_roots).chain(&certificates.intermediates) {
            if let Some(parsed) = parse(der) {
                by_subject.entry(Name::new(parsed.subject())).or_default().push(der.clone());
            }
        }
        Trust {
            by_subject,
            roots,
            own_roots: certificates.own_roots.clone(),
            lists: certificates.lists.clone(),
        }
    }

    /// The local certificates whose subject is the issuer named in `certificate`.
    pub(super) fn issuers_of(&self, certificate: &X509Certificate<'_>) -> &[CertificateDer<'static>] {
        self.by_subject.get(&Name::new(certificate.issuer())).map(Vec::as_slice).unwrap_or_default()
    }

    fn is_root(&self, certificate: &CertificateDer<'_>) -> bool {
        self.roots.contains(certificate) || self.own_roots.contains(certificate)
    }

    /// Whether a list of its issuer revokes this certificate, whatever else is wrong with it.
    pub(super) fn is_revoked(&self, certificate: &CertificateDer<'_>) -> bool {
        let Some(parsed) = parse(certificate) else { return false };
        let issuers = self.issuers_of(&parsed).iter().filter(|issuer| is_signed_by(certificate, issuer));
        issuers.filter_map(parse).any(|issuer| self.lists.revoking(&parsed, Some(&issuer)).is_some())
    }

    /// The file of a list that names the certificate or one of its known issuers. This is for settings that
    /// validate no chains. They need not know any issuer, so a list counts because it is in the
    /// source [TLS-20].
    pub(super) fn list_naming(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
    ) -> Option<&Path> {
        if self.lists.usable.is_empty() {
            return None;
        }
        let mut link = certificate;
        for _ in 0..MAX_CHAIN {
            let parsed = parse(link)?;
            if let Some(path) = self.lists.revoking(&parsed, None) {
                return Some(path);
            }
            let mut issuers = self.issuers_of(&parsed).iter().chain(sent.iter().take(MAX_CHAIN));
            link = issuers.find(|issuer| *issuer != link && is_signed_by(link, issuer))?;
        }
        None
    }

    /// Checks only revocation, by [`list_naming`](Self::list_naming).
    pub(super) fn check_lists(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
    ) -> Result<(), String> {
        self.lists.check_usable()?;
        self.list_naming(certificate, sent)
            .map_or(Ok(()), |path| Err(format!("it is revoked by {}", path.display())))
    }

    /// Whether the certificate has chains to a root, and a signed list revokes a link of each [TLS-40].
    pub(super) fn is_chain_revoked(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> bool {
        if self.lists.usable.is_empty() {
            return false;
        }
        let goal = Goal::Unrevoked;
        let mut search =
            Search { trust: self, sent, role, now, goal, attempts: 0, has_met_revocation: false };
        search.extend_to_root(&[certificate]).is_err() && search.has_met_revocation
    }

    /// Checks trust, time, purpose and revocation. An issuer without a revocation list is not an
    /// error [TLS-19].
    pub(super) fn validate(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
        check_revocation: bool,
    ) -> Result<(), String> {
        let goal = Goal::Valid { check_revocation };
        let mut search =
            Search { trust: self, sent, role, now, goal, attempts: 0, has_met_revocation: false };
        let parsed = parse_or_error(certificate)?;
        search.check_validity_and_purpose(&parsed)?;
        check_critical_extensions(&parsed)?;
        // The peer presents a trusted root itself. `own_roots` do not count here.
        if is_self_issued(&parsed) && self.roots.contains(certificate) {
            return Ok(());
        }
        search.extend_to_root(&[certificate])
    }
}

impl<'a> Search<'a> {
    /// Tries every issuer of the last certificate of `path`, until one leads to a root.
    fn extend_to_root(&mut self, path: &[&'a CertificateDer<'a>]) -> Result<(), String> {
        let last = path[path.len() - 1];
        let child = parse_or_error(last)?;
        let name = Name::new(child.issuer());
        let has_name =
            |der: &&CertificateDer<'_>| parse(der).is_some_and(|der| Name::new(der.subject()) == name);
        let local_issuers = self.trust.issuers_of(&child).iter();
        let sent_issuers = self.sent.iter().filter(has_name);

        let mut first_error = None;
        for issuer in local_issuers.chain(sent_issuers) {
            self.attempts += 1;
            if self.attempts > MAX_ATTEMPTS || path.len() > MAX_CHAIN {
                break;
            }
            let would_loop = path.contains(&issuer);
            if would_loop || !is_signed_by(last, issuer) {
                continue;
            }
            let extended_path = [path, &[issuer]].concat();
            let result = self.check_issuer(issuer, path).and_then(|()| {
                if self.trust.is_root(issuer) {
                    self.check_complete_chain(&extended_path)
                } else {
                    self.extend_to_root(&extended_path)
                }
            });
            match result {
                Ok(()) => return Ok(()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| {
            format!(
                "its issuer {:?} is not trusted here, or signs with an unsupported algorithm",
                child.issuer().to_string()
            )
        }))
    }

    /// Checks the validity period and the purpose. Both checks apply to every certificate of a chain.
    fn check_validity_and_purpose(&self, certificate: &X509Certificate<'_>) -> Result<(), String> {
        let subject = certificate.subject().to_string();
        if self.goal != Goal::Unrevoked && !is_valid_at(certificate, self.now) {
            let validity = certificate.validity();
            return Err(format!(
                "{subject:?} is valid from {} to {}",
                validity.not_before, validity.not_after
            ));
        }
        let wanted = match self.role {
            PeerRole::Client => CLIENT_PURPOSES,
            PeerRole::Server => SERVER_PURPOSES,
        };
        for extension in certificate.extensions() {
            let id = extension.oid.to_id_string();
            let limits_purpose =
                id == EXTENDED_KEY_USAGE || (id == APPLICATION_POLICIES && extension.critical);
            if !limits_purpose {
                continue;
            }
            let allows_role = purposes(extension).iter().any(|purpose| wanted.contains(&purpose.as_str()));
            if !allows_role {
                return Err(format!("{subject:?} is not made for the role {:?}", self.role));
            }
        }
        Ok(())
    }

    /// Checks that the certificate `der` may act as the issuer of the chain in `path`. That chain begins with
    /// the peer's certificate.
    fn check_issuer(&self, der: &CertificateDer<'_>, path: &[&CertificateDer<'_>]) -> Result<(), String> {
        let issuer = parse_or_error(der)?;
        let is_root = self.trust.is_root(der);
        self.check_validity_and_purpose(&issuer)?;
        // Skip the check for unknown critical extensions in a root. Windows supports more extensions than
        // this library, and installing a root implies accepting its extensions.
        if !is_root {
            check_critical_extensions(&issuer)?;
        }

        // Self-issued certificates, with which an authority changes its key, do not count towards the path
        // length.
        let is_key_change =
            |der: &CertificateDer<'_>| parse(der).is_some_and(|parsed| is_self_issued(&parsed));
        let path_length = path[1..].iter().filter(|der| !is_key_change(der)).count();
        let is_authority = match issuer.basic_constraints() {
            Ok(Some(constraints)) => {
                constraints.value.ca
                    && constraints.value.path_len_constraint.is_none_or(|limit| path_length <= limit as usize)
            }
            // This issuer has no basic constraints extension. That is allowed for trusted roots, because old
            // roots lack it. However, many self-signed member certificates lack it too. So if this process
            // holds the issuer's private key, the issuer must be an X.509 version 1 root.
            Ok(None) if self.trust.roots.contains(der) => true,
            Ok(None) => self.trust.own_roots.contains(der) && issuer.version() == X509Version::V1,
            Err(_) => false,
        };
        let may_sign =
            issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        if is_authority && may_sign {
            return Ok(());
        }
        Err(format!("{:?} may not issue this certificate", issuer.subject().to_string()))
    }

    /// Checks revocation and name constraints for a complete chain. `path` ends with a root.
    fn check_complete_chain(&mut self, path: &[&CertificateDer<'_>]) -> Result<(), String> {
        let chain = path.iter().map(|der| parse_or_error(der)).collect::<Result<Vec<_>, _>>()?;
        let trust = self.trust;
        let mut links = chain.iter().zip(&chain[1..]);
        let Goal::Valid { check_revocation } = self.goal else {
            if links.any(|(child, issuer)| trust.lists.proves_revoked(child, issuer, trust.issuers_of(child)))
            {
                self.has_met_revocation = true;
                return Err("a certificate is revoked".to_owned());
            }
            return Ok(());
        };
        if check_revocation {
            for (child, issuer) in links {
                trust.lists.check(child, issuer, trust.issuers_of(child))?;
            }
        }
        let is_unconstrained = chain[1..].iter().all(|issuer| matches!(issuer.name_constraints(), Ok(None)));
        if !is_unconstrained {
            self.check_names(path).map_err(|error| format!("a chain with name constraints: {error}"))?;
        }
        Ok(())
    }

    /// Checks name constraints by running the full chain validation of `webpki`, which offers no separate
    /// check for them.
    fn check_names(&self, path: &[&CertificateDer<'_>]) -> Result<(), webpki::Error> {
        let roots = [webpki::anchor_from_trusted_cert(path[path.len() - 1])?];
        let between: Vec<CertificateDer<'_>> =
            path[1..path.len() - 1].iter().map(|der| der[..].into()).collect();
        let usage = match self.role {
            PeerRole::Client => webpki::KeyUsage::client_auth(),
            PeerRole::Server => webpki::KeyUsage::server_auth(),
        };
        webpki::EndEntityCert::try_from(path[0])?
            .verify_for_usage(webpki::ALL_VERIFICATION_ALGS, &roots, &between, self.now, usage, None, None)
            .map(drop)
    }
}

fn parse_or_error<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, String> {
    parse(certificate).ok_or_else(|| "malformed certificate".to_owned())
}

fn check_critical_extensions(certificate: &X509Certificate<'_>) -> Result<(), String> {
    for extension in certificate.extensions().iter().filter(|extension| extension.critical) {
        let id = extension.oid.to_id_string();
        if !SUPPORTED_EXTENSIONS.contains(&id.as_str()) {
            let subject = certificate.subject().to_string();
            return Err(format!("{subject:?} has the unknown critical extension {id}"));
        }
    }
    Ok(())
}

/// The purpose identifiers in an extension. In application policies, each identifier is the first item of a
/// nested sequence.
fn purposes(extension: &X509Extension<'_>) -> Vec<String> {
    let items = Vec::<Any<'_>>::from_der(extension.value).map(|(_, items)| items).unwrap_or_default();
    let identifier = |item: &Any<'_>| {
        let id = if item.tag() == Tag::Oid {
            item.as_oid().ok()
        } else {
            Oid::from_der(item.data).ok().map(|(_, id)| id)
        };
        id.map(|id| id.to_id_string())
    };
    items.iter().filter_map(identifier).collect()
}
