//! Reads the names, dates and signer of an X.509 certificate.

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::asn1_rs::Tag;
use x509_parser::error::X509Error;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_PKCS1_RSASSAPSS;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};
use x509_parser::public_key::PublicKey;

use crate::types::MemberId;

/// The prefix of an alternative name that identifies a member.
const MEMBER: &str = "rsl:member:";

pub(super) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

/// An X.509 distinguished name. Comparisons ignore differences in string type, case and spacing, as in RFC
/// 5280. Each pair is an attribute's type and its normalized value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Name(Vec<(Vec<u8>, Vec<u8>)>);

impl Name {
    pub(super) fn new(name: &X509Name<'_>) -> Name {
        let folded = |text: String| text.to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ");
        let part = |attribute: &AttributeTypeAndValue<'_>| {
            let value =
                text(attribute).map_or_else(|| attribute.as_slice().into(), |text| folded(text).into());
            (attribute.attr_type().as_bytes().to_vec(), value)
        };
        Name(name.iter_attributes().map(part).collect())
    }
}

/// The value of an attribute in any of the string types of X.509.
fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        Tag::UniversalString => {
            let (units, []) = bytes.as_chunks() else { return None };
            units.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect()
        }
        // In practice, these string types contain UTF-8 or Latin-1 rather than T.61.
        Tag::T61String | Tag::VisibleString => Some(
            String::from_utf8(bytes.to_vec())
                .unwrap_or_else(|_| bytes.iter().copied().map(char::from).collect()),
        ),
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

/// Returns the certificate's simple display name, as Windows computes it. This is the first value found
/// among: common name, organizational unit, organization, e-mail address, alternative e-mail address, and any
/// other attribute.
pub(super) fn display_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let subject = certificate.subject();
    let mail = alternative_names(certificate).iter().find_map(|name| match name {
        GeneralName::RFC822Name(mail) => Some((*mail).to_owned()),
        _ => None,
    });
    let first = subject
        .iter_common_name()
        .chain(subject.iter_organizational_unit())
        .chain(subject.iter_organization())
        .chain(subject.iter_email())
        .next();
    first.and_then(text).or(mail).or_else(|| text(subject.iter_attributes().next()?))
}

fn alternative_names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.map(|names| &names.value.general_names[..]).unwrap_or_default()
}

/// The members that a certificate names, as `URI:rsl:member:ID`.
pub(super) fn named_members(certificate: &X509Certificate<'_>) -> Vec<MemberId> {
    let member = |name: &GeneralName<'_>| match name {
        GeneralName::URI(name) => name.strip_prefix(MEMBER)?.parse().ok(),
        _ => None,
    };
    alternative_names(certificate).iter().filter_map(member).collect()
}

/// Whether a certificate has the alternative name `URI:rsl:admin`.
pub(super) fn names_administrator(certificate: &X509Certificate<'_>) -> bool {
    alternative_names(certificate).contains(&GeneralName::URI("rsl:admin"))
}

/// The last second in which a certificate is valid, counted from 1970.
pub(super) fn expiry(certificate: &CertificateDer<'_>) -> Option<u64> {
    u64::try_from(parse(certificate)?.validity().not_after.timestamp()).ok()
}

pub(super) fn is_valid_at(certificate: &X509Certificate<'_>, time: UnixTime) -> bool {
    let validity = certificate.validity();
    let period = validity.not_before.timestamp()..=validity.not_after.timestamp();
    i64::try_from(time.as_secs()).is_ok_and(|time| period.contains(&time))
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    Name::new(certificate.subject()) == Name::new(certificate.issuer())
}

/// Returns whether the certificate is self-signed, and thus a root. Equal subject and issuer names do not
/// prove that: an authority that changes its key signs its new certificate with the old key, under the same
/// name.
pub(super) fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    // A failed verification is inconclusive for RSA-PSS and unusual RSA key sizes. The `ring` crate reports
    // an unsupported salt or key length with the same error as a wrong signature.
    let is_unusual = certificate.signature_algorithm.algorithm == OID_PKCS1_RSASSAPSS
        || matches!(certificate.public_key().parsed(), Ok(PublicKey::RSA(key)) if !(2048..=8192).contains(&key.key_size()));
    if !is_self_issued(certificate) {
        return false;
    }
    match certificate.verify_signature(None) {
        Ok(()) => true,
        Err(X509Error::SignatureVerificationError) if !is_unusual => false,
        // The signature cannot be checked, so rely on the key identifiers.
        Err(_) => !names_another_key(certificate),
    }
}

/// Whether the key identifiers show that the certificate was signed with a key other than its own.
fn names_another_key(certificate: &X509Certificate<'_>) -> bool {
    let mut own = None;
    let mut signer = None;
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => own = Some(id.0),
            ParsedExtension::AuthorityKeyIdentifier(id) => signer = id.key_identifier.as_ref().map(|id| id.0),
            _ => {}
        }
    }
    own.zip(signer).is_some_and(|(own, signer)| own != signer)
}

/// Whether the key of `issuer` has signed this certificate.
pub(super) fn is_signed_by(certificate: &CertificateDer<'_>, issuer: &CertificateDer<'_>) -> bool {
    let (Some(certificate), Some(issuer)) = (parse(certificate), parse(issuer)) else { return false };
    Name::new(certificate.issuer()) == Name::new(issuer.subject())
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}
