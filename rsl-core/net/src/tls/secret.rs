//! A shared secret in place of certificates [TLS-38] [TLS-39].
//!
//! Each line of the secret file gives an Ed25519 key and a certificate with fixed bytes. The usual handshake
//! proves that the peer has the key, and so knows the line. The lines themselves are not kept.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;

use super::TlsError;
use super::der::{BIT_STRING, INTEGER, OCTET_STRING, OID, SEQUENCE, value};
use super::files::{flaw_of_deleted, read_file};
use super::policy::Peers;
use super::switch::Mode;
use super::verifier::configurations;
use super::x509::{display_name, parse};

/// The fewest characters of a secret. In hexadecimal they are 128 bits.
const MIN_LENGTH: usize = 32;
const MAX_FILE: u64 = 64 * 1024;
const RECIPE: &str = "make one with `(umask 077; openssl rand -base64 32 >secret)`";

// Members of different releases must derive the same certificate, so these never change.
const SALT: &[u8] = b"rsl secret 1";
const KEY_PURPOSE: &[u8] = b"ed25519";
const SUBJECT: &str = "rsl secret";

/// The secrets in use, which follow their file.
#[derive(Debug)]
pub(super) struct Secrets {
    pub(super) path: PathBuf,
    /// From the first line.
    own: Arc<CertifiedKey>,
    /// The certificates of all lines.
    accepted: Vec<CertificateDer<'static>>,
    /// What is wrong with the file while its earlier content stays in use.
    flaw: Option<String>,
}

impl Secrets {
    pub(super) fn read(path: &Path) -> Result<Secrets, TlsError> {
        // The working directory may change before the file is read again.
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let refused = |reason: String| TlsError::Secret(format!("{}: {reason}", absolute.display()));
        let bytes = read_file(&absolute, MAX_FILE).map_err(|error| {
            if looks_like_secret(path) {
                return TlsError::Secret(format!(
                    "the file cannot be read: {error}. Its name is not shown, because it may be a secret"
                ));
            }
            refused(error.to_string())
        })?;
        let lines = lines(&bytes).map_err(refused)?;
        let keys = lines.iter().map(|line| derive(line)).collect::<Result<Vec<_>, _>>()?;
        let accepted = keys.iter().map(|key| key.cert[0].clone()).collect();
        let own = keys.into_iter().next().ok_or_else(|| refused(format!("it has no secret; {RECIPE}")))?;
        Ok(Secrets { path: absolute, own: Arc::new(own), accepted, flaw: None })
    }

    pub(super) fn mode(&self) -> Result<Mode, TlsError> {
        let peers = Peers::Secret(self.accepted.as_slice().into());
        let (client, server) = configurations(Arc::clone(&self.own), peers.clone())?;
        Ok(Mode::Tls { client, server, peers: Some(peers), expires: None, is_flawed: self.flaw.is_some() })
    }

    /// Reads the file again. Returns whether the TLS configuration must be rebuilt.
    pub(super) fn refresh(&mut self) -> bool {
        let read = match flaw_of_deleted(&self.path) {
            Some(flaw) => Err(TlsError::Secret(flaw)),
            None => Secrets::read(&self.path),
        };
        match read {
            Ok(next) if next.accepted == self.accepted && self.flaw.is_none() => false,
            Ok(next) => {
                let secrets = next.accepted.len();
                tracing::info!(path = %self.path.display(), secrets, "the secret file was read again");
                *self = next;
                true
            }
            Err(error) => {
                let reason = error.to_string();
                if self.flaw.as_ref() == Some(&reason) {
                    return false;
                }
                tracing::error!(
                    alert = true,
                    reason,
                    "the earlier secrets stay in use, because the file cannot be used (see docs/RECOVERY.md#a-certificate-has-a-flaw)"
                );
                self.flaw = Some(reason);
                true
            }
        }
    }
}

/// Writes a file with a new random secret, which only its owner can read.
pub(crate) fn write_new_secret(path: &Path) -> io::Result<()> {
    let mut bytes = [0; MIN_LENGTH];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system gives no random bytes"))?;
    let mut options = std::fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create(true).truncate(true).open(path)?;
    writeln!(file, "{}", bytes.map(|byte| format!("{byte:02x}")).concat())
}

/// Names a secret to those who hold one. It is the start of the hash of the secret's certificate, which is
/// shown to every caller anyway.
pub(super) fn fingerprint(certificate: &CertificateDer<'_>) -> u32 {
    let hash = ring::digest::digest(&ring::digest::SHA256, certificate);
    u32::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Why a peer is refused whose certificate comes from no line of the file.
pub(super) fn refusal(certificate: &CertificateDer<'_>) -> &'static str {
    if parse(certificate).and_then(|parsed| display_name(&parsed)).is_some_and(|name| name == SUBJECT) {
        "the peer has another secret: the first line of its secret_file is not in the secret_file here"
    } else {
        "the peer has a TLS certificate, but secret_file is set here"
    }
}

/// Whether somebody has given a secret in place of a path, which must then stay out of the error.
fn looks_like_secret(path: &Path) -> bool {
    let text = path.to_string_lossy();
    // A slash is a base64 character too, but random base64 has capitals, which most paths lack.
    let is_unlike_path = |word: &str| !word.contains('/') || word.contains(char::is_uppercase);
    text.split_whitespace().any(|word| word.len() >= MIN_LENGTH && is_base64(word) && is_unlike_path(word))
}

/// Hexadecimal digits are base64 characters too.
fn is_base64(text: &str) -> bool {
    let digits = text.strip_suffix("==").or_else(|| text.strip_suffix('=')).unwrap_or(text);
    digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/'))
}

/// The secrets in a file. An error names the line, but nothing of its content.
fn lines(bytes: &[u8]) -> Result<Vec<String>, String> {
    let text = text(bytes).replace("\r\n", "\n");
    let mut secrets = Vec::new();
    for (number, line) in (1_usize..).zip(text.split(['\n', '\r'])) {
        // Joined files have a byte-order mark at the start of a later line. A space within a line is an
        // error, because words would pass for base64.
        let secret = line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
        if secret.is_empty() {
            continue;
        }
        if !is_base64(secret) {
            return Err(format!(
                "line {number} has a character, such as a space, that is neither base64 nor hexadecimal; each line holds one secret and nothing else: {RECIPE}"
            ));
        }
        if secret.len() < MIN_LENGTH {
            let length = secret.len();
            return Err(format!(
                "line {number} has {length} characters, but a secret needs {MIN_LENGTH} on one line; {RECIPE}"
            ));
        }
        secrets.push(secret.to_owned());
    }
    Ok(secrets)
}

/// Decodes UTF-8, or the UTF-16 that Windows PowerShell writes.
fn text(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = bytes.as_chunks();
        let text = String::from_utf16_lossy(&pairs.iter().copied().map(unit).collect::<Vec<_>>());
        if odd.is_empty() { text } else { text + "\u{fffd}" }
    };
    match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, _, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

/// The key and the certificate of one secret.
fn derive(secret: &str) -> Result<CertifiedKey, rustls::Error> {
    let mut seed = [0; 32];
    let extracted = Salt::new(HKDF_SHA256, SALT).extract(secret.as_bytes());
    let filled = extracted.expand(&[KEY_PURPOSE], HKDF_SHA256).and_then(|output| output.fill(&mut seed));
    filled.expect("HKDF gives as many bytes as its hash has");
    let pair = Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed");
    let private_key = value(OCTET_STRING, &[&value(OCTET_STRING, &[&seed])]);
    let pkcs8 = value(SEQUENCE, &[&value(INTEGER, &[&[0]]), &ed25519(), &private_key]);
    Ok(CertifiedKey::new(vec![certificate(&pair).into()], any_eddsa_type(&pkcs8.into())?))
}

/// The identifier of the algorithm.
fn ed25519() -> Vec<u8> {
    value(SEQUENCE, &[&value(OID, &[&[0x2b, 0x65, 0x70]])])
}

/// A self-signed certificate that never expires, and that names an administrator. It is not left to a library
/// for certificates, whose next version might encode it differently.
fn certificate(pair: &Ed25519KeyPair) -> Vec<u8> {
    const SET: u8 = 0x31;
    const UTF8_STRING: u8 = 0x0c;
    const UTC_TIME: u8 = 0x17;
    const GENERALIZED_TIME: u8 = 0x18;
    const VERSION: u8 = 0xa0;
    const EXTENSIONS: u8 = 0xa3;
    const URI: u8 = 0x86;
    const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
    const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
    let sequence = |parts: &[&[u8]]| value(SEQUENCE, parts);
    let bits = |bytes: &[u8]| value(BIT_STRING, &[&[0], bytes]);

    let common_name = sequence(&[&value(OID, &[COMMON_NAME]), &value(UTF8_STRING, &[SUBJECT.as_bytes()])]);
    let name = sequence(&[&value(SET, &[&common_name])]);
    let names = value(OCTET_STRING, &[&sequence(&[&value(URI, &[b"rsl:admin"])])]);
    let version_3 = value(VERSION, &[&value(INTEGER, &[&[2]])]);
    let serial_number = value(INTEGER, &[&[1]]);
    let validity =
        sequence(&[&value(UTC_TIME, &[b"700101000000Z"]), &value(GENERALIZED_TIME, &[b"99991231235959Z"])]);
    let key = sequence(&[&ed25519(), &bits(pair.public_key().as_ref())]);
    let extensions =
        value(EXTENSIONS, &[&sequence(&[&sequence(&[&value(OID, &[ALTERNATIVE_NAMES]), &names])])]);
    let signed =
        sequence(&[&version_3, &serial_number, &ed25519(), &name, &validity, &name, &key, &extensions]);
    sequence(&[&signed, &ed25519(), &bits(pair.sign(&signed).as_ref())])
}
