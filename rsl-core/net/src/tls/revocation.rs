//! Checks certificates against revocation lists from files. All lists of an issuer apply, regardless of
//! version, age and order [TLS-19].

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::pki_types::CertificateDer;
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{
    OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
};
use x509_parser::prelude::{
    CertificateRevocationList, FromDer, ReasonCode, RevokedCertificate, X509Certificate,
};

use super::x509::{Name, parse};

/// One revocation list.
#[derive(Debug)]
pub(super) struct List {
    path: PathBuf,
    der: Vec<u8>,
    issuer: Name,
    /// The date and sequence number of the revocation list. A newer list compares greater.
    edition: (i64, Option<BigUint>),
    /// The issuing distribution point, which limits the revocation list to some of the issuer's certificates.
    /// `None` means that the list covers all certificates of the issuer.
    scope: Option<Vec<u8>>,
    is_delta: bool,
    /// The entries of the list, by the serial number of the certificate.
    reasons: HashMap<BigUint, ReasonCode>,
    /// The public key that has signed the list, cached after the first successful check. A long list is
    /// expensive to verify.
    signer: OnceLock<Vec<u8>>,
}

impl List {
    pub(super) fn new(path: &Path, list: &CertificateRevocationList<'_>) -> Result<List, String> {
        let names_issuer =
            |entry: &RevokedCertificate<'_>| entry.find_extension(&OID_X509_EXT_ISSUER).is_some();
        if list.iter_revoked_certificates().any(names_issuer) {
            return Err("an indirect revocation list, for the certificates of other issuers".to_owned());
        }
        let entry = |entry: &RevokedCertificate<'_>| {
            (entry.serial().clone(), entry.reason_code().map_or(ReasonCode::Unspecified, |(_, code)| code))
        };
        let extension = |id| list.tbs_cert_list.find_extension(id);
        Ok(List {
            path: path.to_owned(),
            der: list.as_raw().to_vec(),
            issuer: Name::new(list.issuer()),
            edition: (list.last_update().timestamp(), list.crl_number().cloned()),
            scope: extension(&OID_X509_EXT_ISSUER_DISTRIBUTION_POINT).map(|scope| scope.value.to_vec()),
            is_delta: extension(&OID_X509_EXT_DELTA_CRL_INDICATOR).is_some(),
            reasons: list.iter_revoked_certificates().map(entry).collect(),
            signer: OnceLock::new(),
        })
    }

    /// Returns whether `issuer` may sign revocation lists, and has signed this one.
    fn is_signed_by(&self, issuer: &X509Certificate<'_>) -> bool {
        let may_sign = issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()));
        if !may_sign {
            return false;
        }
        let key = issuer.public_key();
        // A list has only one signer. Once that is known, comparing the keys is enough.
        if self.signer.get().is_none()
            && CertificateRevocationList::from_der(&self.der)
                .is_ok_and(|(_, list)| list.verify_signature(key).is_ok())
        {
            self.signer.get_or_init(|| key.raw.to_vec());
        }
        self.signer.get().is_some_and(|signer| signer == key.raw)
    }

    /// Whether `issuer` has signed the list, with its present key or with one of `same_subject`.
    fn is_authentic(&self, issuer: &X509Certificate<'_>, same_subject: &[CertificateDer<'_>]) -> bool {
        self.is_signed_by(issuer)
            || same_subject.iter().filter_map(parse).any(|other| self.is_signed_by(&other))
    }

    /// Returns whether this revocation list lifts the temporary revocation (hold) that the list `earlier` has
    /// placed on the certificate with this `serial` number.
    fn lifts_hold(&self, earlier: &List, serial: &BigUint) -> bool {
        if self.edition <= earlier.edition {
            return false;
        }
        match self.reasons.get(serial) {
            Some(reason) => *reason == ReasonCode::RemoveFromCRL,
            // A complete list of the same scope lifts the hold by leaving the certificate out.
            None => !self.is_delta && self.scope == earlier.scope,
        }
    }
}

/// The revocation lists that were read from a `CertificateSource`.
#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    pub(super) usable: Vec<Arc<List>>,
    /// The revocation list files that cannot be read, each with the reason. An unreadable list might revoke
    /// any certificate.
    pub(super) unusable: Vec<String>,
}

impl Lists {
    /// Copies revocation lists from `earlier`, and skips duplicates. Only lists for whose file
    /// `selects_path` returns true are copied.
    pub(super) fn copy_from(&mut self, earlier: &Lists, selects_path: impl Fn(&Path) -> bool) {
        for list in earlier.usable.iter().filter(|list| selects_path(&list.path)) {
            if !self.usable.iter().any(|known| known.der == list.der) {
                self.usable.push(Arc::clone(list));
            }
        }
    }

    /// The lists that revoke the certificate. Their signatures are not checked. A list that lifts a hold must
    /// be signed by `issuer`, if that is given.
    fn all_revoking(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: Option<&X509Certificate<'_>>,
    ) -> Vec<&Arc<List>> {
        let name = Name::new(certificate.issuer());
        let serial = &certificate.serial;
        let lists = || self.usable.iter().filter(|list| list.issuer == name);
        let revokes = |list: &&Arc<List>| match list.reasons.get(serial) {
            None | Some(&ReasonCode::RemoveFromCRL) => false,
            // A hold applies until a later list of the issuer lifts it.
            Some(&ReasonCode::CertificateHold) => !lists().any(|later| {
                later.lifts_hold(list, serial) && issuer.is_none_or(|issuer| later.is_signed_by(issuer))
            }),
            // Any other revocation is final.
            Some(_) => true,
        };
        lists().filter(revokes).collect()
    }

    /// The file of a list that revokes the certificate.
    pub(super) fn revoking(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: Option<&X509Certificate<'_>>,
    ) -> Option<&Path> {
        self.all_revoking(certificate, issuer).first().map(|list| list.path.as_path())
    }

    /// Whether a list that the issuer has signed revokes the certificate. `same_subject` is as in
    /// [`check`](Self::check).
    pub(super) fn proves_revoked(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        same_subject: &[CertificateDer<'_>],
    ) -> bool {
        self.all_revoking(certificate, Some(issuer))
            .iter()
            .any(|list| list.is_authentic(issuer, same_subject))
    }

    /// Fails if a list cannot be read, because it might revoke any certificate.
    pub(super) fn check_usable(&self) -> Result<(), String> {
        self.unusable.first().map_or(Ok(()), |list| Err(format!("a revocation list cannot be used: {list}")))
    }

    /// Fails if the certificate is revoked, or if a relevant revocation list is unusable. `same_subject`
    /// holds the local certificates with the same subject as `issuer`. They are needed because an authority
    /// that has rotated its key signs lists with each key.
    pub(super) fn check(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        same_subject: &[CertificateDer<'_>],
    ) -> Result<(), String> {
        self.check_usable()?;
        if let Some(path) = self.revoking(certificate, Some(issuer)) {
            return Err(format!("{:?} is revoked by {}", certificate.subject().to_string(), path.display()));
        }
        let name = Name::new(certificate.issuer());
        for list in self.usable.iter().filter(|list| list.issuer == name) {
            let path = list.path.display();
            if !list.is_authentic(issuer, same_subject) {
                return Err(format!(
                    "a revocation list cannot be used: {path}: its issuer has not signed it, or lacks cRLSign"
                ));
            }
        }
        Ok(())
    }
}
