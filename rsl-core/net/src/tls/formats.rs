//! Decodes one file: PEM, DER, PKCS#7 or PKCS#12. The format is detected from the content, not from the file
//! name.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use data_encoding::BASE64;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SigningKey;
use x509_parser::asn1_rs::{Any, Class, FromBer as _, Tag};
use x509_parser::oid_registry::OID_PKCS7_ID_SIGNED_DATA;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::der::{self, INTEGER, OCTET_STRING, SEQUENCE};
use super::pkcs12;
use super::revocation::List;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// One object that was decoded from a TLS file, such as a certificate or a key.
pub(super) enum Item {
    Certificate(CertificateDer<'static>),
    Key(Arc<dyn SigningKey>),
    List(Box<List>),
    /// A part of the file that cannot be used, with its type and the reason.
    Unusable(Kind, String),
}

/// The type of an item that could not be decoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    List,
    /// A key or a certificate.
    Other,
    /// The type cannot be determined from the content. Only the file name can indicate it.
    Unknown,
}

/// Decodes all items in a file. An unusable item does not keep the other items from being returned.
pub(super) fn decode(path: &Path, bytes: &[u8]) -> Vec<Item> {
    let text = ascii(bytes);
    if text.contains(BEGIN) {
        let mut items: Vec<Item> =
            text.split(BEGIN).skip(1).flat_map(|part| decode_pem_section(path, part)).collect();
        // Splitting at BEGIN lines misses a revocation list whose beginning is cut off.
        if text.matches("-----END X509 CRL").count() > text.matches("-----BEGIN X509 CRL").count() {
            items.push(Item::Unusable(Kind::List, "a BEGIN line is missing".to_owned()));
        }
        return items;
    }
    // Also accept bare Base64, because key vaults export it without PEM's BEGIN and END lines.
    let der = match base64(&text) {
        Some(der) if der.first() == Some(&SEQUENCE) => Cow::Owned(der),
        _ => Cow::Borrowed(bytes),
    };
    decode_der_objects(path, &der, Kind::Unknown)
}

/// Returns whether the file may contain a revocation list. This check avoids the cost of [`decode`] for files
/// that contain none.
pub(super) fn has_list(bytes: &[u8]) -> bool {
    ascii(bytes).contains("-----BEGIN X509 CRL") || CertificateRevocationList::from_der(bytes).is_ok()
}

/// Returns whether `bytes` holds a truncated DER object.
pub(super) fn is_cut_short(bytes: &[u8]) -> bool {
    bytes.first() == Some(&SEQUENCE) && Any::from_ber(bytes).is_err()
}

/// Keeps only the nonzero ASCII bytes, because PEM is ASCII. This converts UTF-16 and removes byte-order
/// marks, even in the middle of concatenated files.
fn ascii(bytes: &[u8]) -> String {
    bytes.iter().filter(|byte| (1..0x80).contains(*byte)).copied().map(char::from).collect()
}

fn base64(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text.split_whitespace().collect::<String>().as_bytes()).ok()
}

/// Parses one PEM section, starting after `-----BEGIN `. Line ends and indentation are ignored. Other crates'
/// parsers skip a section that is truncated or starts in the middle of a line, so they could silently lose a
/// revocation list.
fn decode_pem_section(path: &Path, text: &str) -> Vec<Item> {
    let (label, after_label) = text.split_once(DASHES).unwrap_or((text, ""));
    let kind = match label {
        _ if label.contains("CRL") => Kind::List,
        _ if label.ends_with("PRIVATE KEY") || label.ends_with("CERTIFICATE") => Kind::Other,
        "PKCS7" | "PKCS12" | "CMS" => Kind::Unknown,
        // The file ends within the BEGIN line, so the label may be incomplete.
        _ if after_label.is_empty() => Kind::Unknown,
        // Other sections, such as the parameters of a key, are of no use here.
        _ => return Vec::new(),
    };
    let unusable = |reason: &str| vec![Item::Unusable(kind, reason.to_owned())];
    if label.starts_with("ENCRYPTED") || after_label.contains("Proc-Type: 4,ENCRYPTED") {
        return unusable("the private key is encrypted; store it without a password");
    }
    match after_label.split_once("-----END ").and_then(|(body, _)| base64(body)) {
        Some(der) => decode_der_objects(path, &der, kind),
        None => unusable("malformed PEM"),
    }
}

/// Decodes a sequence of concatenated DER objects.
fn decode_der_objects(path: &Path, mut bytes: &[u8], kind: Kind) -> Vec<Item> {
    let mut items = Vec::new();
    loop {
        let Some((unparsed, any)) = Any::from_ber(bytes).ok().filter(|(_, any)| any.tag() == Tag::Sequence)
        else {
            items.push(Item::Unusable(kind, "neither PEM nor complete DER".to_owned()));
            return items;
        };
        let der = &bytes[..bytes.len() - unparsed.len()];
        match pkcs7(&any) {
            Some(parts) => {
                items.extend(parts.into_iter().flat_map(|part| decode_der_object(path, part, kind)))
            }
            None => items.extend(decode_der_object(path, der, kind)),
        }
        bytes = unparsed;
        if bytes.iter().all(|byte| byte.is_ascii_whitespace() || *byte == 0) {
            return items;
        }
    }
}

fn decode_der_object(path: &Path, der: &[u8], kind: Kind) -> Vec<Item> {
    if let Ok((_, list)) = CertificateRevocationList::from_der(der) {
        let list = List::new(path, &list).map(|list| Item::List(Box::new(list)));
        return vec![list.unwrap_or_else(|reason| Item::Unusable(Kind::List, reason))];
    }
    if kind == Kind::List {
        return vec![Item::Unusable(kind, "malformed revocation list".to_owned())];
    }
    if X509Certificate::from_der(der).is_ok() {
        return vec![Item::Certificate(der.to_vec().into())];
    }
    // What remains is a private key, or a PKCS#12 archive.
    if !pkcs12::is_archive(der) {
        let unknown =
            |_| Item::Unusable(kind, "no certificate, revocation list, or key without a password".to_owned());
        return vec![PrivateKeyDer::try_from(der).map_or_else(unknown, |private| key(&private))];
    }
    // Also try the empty password, because a directory may mix files with and without a password.
    match pkcs12::read(der, &pkcs12::password()).or_else(|error| pkcs12::read(der, "").map_err(|_| error)) {
        Ok(content) => {
            let certificates = content.certificates.into_iter().map(|der| Item::Certificate(der.into()));
            content.keys.iter().map(key).chain(certificates).collect()
        }
        Err(error) => vec![Item::Unusable(Kind::Other, error.to_string())],
    }
}

fn key(key: &PrivateKeyDer<'_>) -> Item {
    let reason =
        "the private key is none of RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, and Ed25519";
    let resized = with_number_of_full_size(key);
    any_supported_type(resized.as_ref().unwrap_or(key))
        .map_or_else(|_| Item::Unusable(Kind::Other, reason.to_owned()), Item::Key)
}

/// Rewrites an EC key whose number does not have the size of its curve. GnuTLS writes the number like a
/// signed integer: with a zero in front if its first bit is set, and without other leading zeroes. `ring`
/// takes neither [TLS-41].
fn with_number_of_full_size(key: &PrivateKeyDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let fields = |der| parts(Any::from_ber(der).ok()?.1.data);
    let sec1 = match key {
        PrivateKeyDer::Sec1(key) => key.secret_sec1_der(),
        PrivateKeyDer::Pkcs8(key) => fields(key.secret_pkcs8_der())?.get(2)?.1.data,
        _ => return None,
    };
    let fields = fields(sec1)?;
    let [_version, (_, number), optional @ ..] = &fields[..] else { return None };
    // The last field is the public key: a byte each for the unused bits and the form, and two coordinates.
    let (_, public_key) = Any::from_ber(optional.last()?.1.data).ok()?;
    let size = public_key.data.len().checked_sub(2)? / 2;
    if number.tag() != Tag::OctetString || number.data.len() == size {
        return None;
    }

    let digits: Vec<u8> = number.data.iter().copied().skip_while(|byte| *byte == 0).collect();
    let number = der::value(OCTET_STRING, &[&vec![0; size.checked_sub(digits.len())?], &digits]);
    let optional: Vec<&[u8]> = optional.iter().map(|(der, _)| *der).collect();
    let resized = der::value(SEQUENCE, &[&der::value(INTEGER, &[&[1]]), &number, &optional.concat()]);
    Some(PrivateKeyDer::Sec1(resized.into()))
}

/// Extracts the certificates and revocation lists from a PKCS#7 file, the format in which Windows exports
/// chains. They are in the two tagged fields of the SignedData structure.
fn pkcs7<'a>(file: &Any<'a>) -> Option<Vec<&'a [u8]>> {
    let (after_type, content_type) = Any::from_ber(file.data).ok()?;
    if content_type.as_oid().ok()? != OID_PKCS7_ID_SIGNED_DATA {
        return None;
    }
    let (_, content) = Any::from_ber(after_type).ok()?;
    let (_, signed_data) = Any::from_ber(content.data).ok()?;

    let mut objects = Vec::new();
    for (_, field) in parts(signed_data.data)? {
        if field.class() == Class::ContextSpecific {
            objects.extend(parts(field.data)?.into_iter().map(|(der, _)| der));
        }
    }
    Some(objects)
}

/// Splits a constructed ASN.1 value into its elements. Returns the raw bytes and the parsed form of each.
fn parts(mut bytes: &[u8]) -> Option<Vec<(&[u8], Any<'_>)>> {
    let mut parts = Vec::new();
    while !bytes.is_empty() {
        let (unparsed, part) = Any::from_ber(bytes).ok()?;
        parts.push((&bytes[..bytes.len() - unparsed.len()], part));
        bytes = unparsed;
    }
    Some(parts)
}
