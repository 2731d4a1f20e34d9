//! Certificates for tests: an authority, certificates that it issues, and a directory for them.

#![expect(missing_docs, reason = "only tests use it")]

use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData,
    RevocationReason, RevokedCertParams, SignatureAlgorithm, SigningKey, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;

use super::x509::parse;
use super::{CertificateSource, Thumbprint, Tls};

/// A private directory that is removed at the end of the test.
pub struct Place(pub PathBuf, #[expect(dead_code, reason = "it removes the directory")] TempDir);

impl Place {
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Place {
        let directory = tempfile::tempdir().unwrap();
        #[cfg(unix)]
        std::fs::set_permissions(&directory, std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
        Place(directory.path().to_owned(), directory)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.0.join(name), content).unwrap();
    }

    pub fn source(&self) -> CertificateSource {
        CertificateSource::Directory(self.0.clone())
    }
}

/// A certificate with its key.
pub struct Identity {
    pub pem: String,
    pub key: String,
    pub der: Vec<u8>,
}

impl Identity {
    pub fn thumbprint(&self) -> String {
        Thumbprint::sha1(&self.der).to_string()
    }

    /// Certificate and key in one text.
    pub fn both(&self) -> String {
        self.pem.clone() + &self.key
    }
}

/// Changes to the usual certificate.
pub type Adjust = fn(&mut CertificateParams);

/// A key that retries signing until neither integer of the signature has a leading zero byte. The chain
/// engine of Wine 8 rejects shorter signatures.
struct FullLength(KeyPair);

impl PublicKeyData for FullLength {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl SigningKey for FullLength {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        // Compute the longest encoding of a signature integer. The public key consists of a tag and two
        // integers of the same size, and DER adds a sign byte if the highest bit is set.
        let longest = self.der_bytes().len() / 2 + 1;
        loop {
            // In DER: a sequence of two integers, each with its length in its second byte.
            let signature = self.0.sign(message)?;
            if usize::from(signature[3]) == longest && usize::from(signature[5 + longest]) == longest {
                return Ok(signature);
            }
        }
    }
}

pub struct Authority {
    issuer: Issuer<'static, FullLength>,
    pub der: Vec<u8>,
    pub pem: String,
}

fn parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        Authority::with(name, |_| {})
    }

    pub fn with(name: &str, adjust: Adjust) -> Authority {
        Authority::build(name, None, adjust)
    }

    /// An intermediate authority.
    pub fn delegate(&self, name: &str, adjust: Adjust) -> Authority {
        Authority::build(name, Some(self), adjust)
    }

    fn build(name: &str, parent: Option<&Authority>, adjust: Adjust) -> Authority {
        let mut parameters = parameters(name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        adjust(&mut parameters);
        let key = FullLength(KeyPair::generate().unwrap());
        let certificate = match parent {
            Some(parent) => parameters.signed_by(&key, &parent.issuer).unwrap(),
            None => parameters.self_signed(&key).unwrap(),
        };
        // Clear the key usages, because rcgen would refuse to sign a revocation list if they do not allow
        // that.
        parameters.key_usages.clear();
        Authority {
            issuer: Issuer::new(parameters, key),
            der: certificate.der().to_vec(),
            pem: certificate.pem(),
        }
    }

    pub fn thumbprint(&self) -> String {
        Thumbprint::sha1(&self.der).to_string()
    }

    /// A revocation list with this certificate, in DER form.
    pub fn revoke(&self, identity: &Identity) -> Vec<u8> {
        self.list(1, &[(&identity.der, RevocationReason::KeyCompromise)])
    }

    /// The revocation list of a day in January 2026, in DER form.
    pub fn list(&self, day: u8, entries: &[(&[u8], RevocationReason)]) -> Vec<u8> {
        let entry = |(der, reason): &(&[u8], RevocationReason)| RevokedCertParams {
            serial_number: parse(&CertificateDer::from(*der)).unwrap().raw_serial().to_vec().into(),
            revocation_time: date_time_ymd(2026, 1, 1),
            reason_code: Some(*reason),
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2026, 1, day),
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: u64::from(day).into(),
            issuing_distribution_point: None,
            revoked_certs: entries.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().der().to_vec()
    }

    pub fn issue(&self, name: &str) -> Identity {
        self.issue_with(name, |_| {})
    }

    pub fn issue_with(&self, name: &str, adjust: Adjust) -> Identity {
        let mut parameters = parameters(name);
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        adjust(&mut parameters);
        let key = KeyPair::generate().unwrap();
        let certificate = parameters.signed_by(&key, &self.issuer).unwrap();
        Identity { pem: certificate.pem(), key: key.serialize_pem(), der: certificate.der().to_vec() }
    }
}

/// Returns TLS settings that present `own`, and accept `own` and `other` by thumbprint, regardless of their
/// issuer.
pub fn pinned(own: &Identity, other: &Identity) -> (Tls, Place) {
    let place = Place::new();
    place.write("own.pem", own.both());
    let tls = Tls::plain();
    tls.set_source(place.source()).unwrap();
    tls.set_thumbprints(Some(&own.thumbprint()), Some(&other.thumbprint()), false, false).unwrap();
    (tls, place)
}

/// A secret as from `openssl rand -base64 32`.
pub const SECRET: &str = "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83v+/0WeJA=";
/// A secret as from `openssl rand -hex 20`.
pub const OTHER_SECRET: &str = "5f0c2e9ab7d3418866f1c0de72a94b35e8d10c47";

/// Returns TLS settings whose file `secret` has this content.
pub fn with_secrets(content: impl AsRef<[u8]>) -> (Tls, Place) {
    let place = Place::new();
    place.write("secret", content);
    let tls = Tls::plain();
    tls.set_secret_file(&place.0.join("secret")).unwrap();
    (tls, place)
}
