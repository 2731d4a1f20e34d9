//! Thumbprints: hashes that name certificates.

use std::fmt;
use std::str::FromStr;

use ring::digest;

/// The hash of a certificate. It is either SHA-1, which the legacy library uses, or SHA-256 [TLS-6] [TLS-33].
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Thumbprint {
    /// A SHA-1 hash, which is written as 40 hexadecimal digits.
    Sha1([u8; 20]),
    /// A SHA-256 hash, which is written as 64 hexadecimal digits.
    Sha256([u8; 32]),
}

/// Why a text is not a valid thumbprint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ThumbprintError {
    /// A character is not a hexadecimal digit [HARD-705].
    #[error(
        "thumbprint {text:?} has {what} at position {position}; only the digits 0 to 9 and a to f are allowed"
    )]
    Character {
        /// The text of the thumbprint.
        text: String,
        /// A readable description of the invalid character.
        what: String,
        /// The position of the character, counted from 1.
        position: usize,
    },
    /// The number of digits matches neither a SHA-1 nor a SHA-256 hash.
    #[error("thumbprint {text:?} has {count} digits; 40 (SHA-1) or 64 (SHA-256) are needed")]
    Length {
        /// The thumbprint.
        text: String,
        /// The number of digits.
        count: usize,
    },
}

impl Thumbprint {
    /// The SHA-1 thumbprint of a certificate in DER form.
    #[must_use]
    pub fn sha1(certificate: &[u8]) -> Thumbprint {
        Thumbprint::Sha1(hash(&digest::SHA1_FOR_LEGACY_USE_ONLY, certificate))
    }

    /// The SHA-256 thumbprint of a certificate in DER form.
    #[must_use]
    pub fn sha256(certificate: &[u8]) -> Thumbprint {
        Thumbprint::Sha256(hash(&digest::SHA256, certificate))
    }

    /// Whether this thumbprint matches the certificate.
    #[must_use]
    pub fn names(&self, certificate: &[u8]) -> bool {
        let actual = match self {
            Thumbprint::Sha1(_) => Thumbprint::sha1(certificate),
            Thumbprint::Sha256(_) => Thumbprint::sha256(certificate),
        };
        *self == actual
    }

    /// Reads a list with semicolons between the thumbprints [TLS-6].
    ///
    /// # Errors
    /// When an element is not a valid thumbprint, or the list is empty [HARD-715].
    pub fn list(text: &str) -> Result<Vec<Thumbprint>, ThumbprintError> {
        text.split(';').map(str::parse).collect()
    }

    /// Parses a thumbprint as leniently as the legacy library, which accepts any text of 40 or 41 bytes. A
    /// 41st byte, such as a line end, is dropped, and non-hexadecimal characters are read as 0. A placeholder
    /// text is therefore harmless: it matches no certificate [HARD-705].
    ///
    /// # Errors
    /// When the text is not 40 or 41 bytes long, and is not a valid thumbprint.
    #[doc(hidden)]
    pub fn from_setting(text: &str) -> Result<Thumbprint, ThumbprintError> {
        if !has_legacy_length(text) {
            return text.parse();
        }
        let digit = |byte: u8| if byte.is_ascii_hexdigit() { char::from(byte) } else { '0' };
        let thumbprint: Thumbprint = text.bytes().take(40).map(digit).collect::<String>().parse()?;
        if let Some(error) = Thumbprint::flaw(text) {
            tracing::warn!(%error, %thumbprint, "a malformed thumbprint is read as the legacy library reads it");
        }
        Ok(thumbprint)
    }

    /// Returns the defect in `text`, if any, that makes [`from_setting`](Self::from_setting) reject it or
    /// possibly misread it.
    pub(super) fn flaw(text: &str) -> Option<ThumbprintError> {
        if has_legacy_length(text) {
            // The legacy reading skips no separator, so each character must be a digit.
            let skips_nothing = |_, _| false;
            read(text, skips_nothing).err()
        } else {
            text.parse::<Thumbprint>().err()
        }
    }
}

/// Whether the legacy library accepts a thumbprint of this length.
const fn has_legacy_length(text: &str) -> bool {
    matches!(text.len(), 40 | 41)
}

const fn is_invisible(character: char) -> bool {
    matches!(character, '\u{200e}' | '\u{200f}' | '\u{200b}' | '\u{feff}')
}

fn hash<const N: usize>(algorithm: &'static digest::Algorithm, bytes: &[u8]) -> [u8; N] {
    let digest = digest::digest(algorithm, bytes);
    digest.as_ref().try_into().expect("the algorithm has this length")
}

impl FromStr for Thumbprint {
    type Err = ThumbprintError;

    /// Parses a thumbprint as tools print it. The parser ignores colons, spaces, openssl's prefix
    /// `SHA1 Fingerprint=`, and the invisible character that the Windows certificate dialog adds.
    fn from_str(text: &str) -> Result<Thumbprint, ThumbprintError> {
        let label = text
            .split_once('=')
            .filter(|(label, _)| label.to_lowercase().trim_end().ends_with("fingerprint"));
        let start = label.map_or(0, |(label, _)| label.len() + 1);
        let is_separator =
            |character: char| character == ':' || character.is_whitespace() || is_invisible(character);
        read(text, |offset, character| offset < start || is_separator(character))
    }
}

/// Parses a thumbprint from hexadecimal text. Characters for which `is_skipped(offset, character)` returns
/// true are ignored.
fn read(text: &str, is_skipped: impl Fn(usize, char) -> bool) -> Result<Thumbprint, ThumbprintError> {
    let mut digits = Vec::with_capacity(64);
    for (position, (offset, character)) in (1..).zip(text.char_indices()) {
        if is_skipped(offset, character) {
            continue;
        }
        let digit = character.to_digit(16).ok_or_else(|| ThumbprintError::Character {
            text: text.to_owned(),
            what: describe(character),
            position,
        })?;
        digits.push(u8::try_from(digit).expect("one digit"));
    }
    let bytes: Vec<u8> = digits.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect();
    let wrong = || ThumbprintError::Length { text: text.to_owned(), count: digits.len() };
    match digits.len() {
        40 => bytes.try_into().map(Thumbprint::Sha1).map_err(|_| wrong()),
        64 => bytes.try_into().map(Thumbprint::Sha256).map_err(|_| wrong()),
        _ => Err(wrong()),
    }
}

fn describe(character: char) -> String {
    match character {
        ' ' => "a space".to_owned(),
        _ if is_invisible(character) => {
            format!("the invisible character U+{:04X}", u32::from(character))
        }
        _ => format!("the character {character:?} (U+{:04X})", u32::from(character)),
    }
}

impl fmt::Display for Thumbprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes: &[u8] = match self {
            Thumbprint::Sha1(bytes) => bytes,
            Thumbprint::Sha256(bytes) => bytes,
        };
        bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Thumbprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Thumbprint({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Exactly 40 or 64 digits in any case [TLS-6] [TLS-33] [HARD-705].
    #[test]
    fn only_whole_thumbprints_are_read() {
        let text = "0123456789ABCDEFabcdef000000000000000000";
        let thumbprint: Thumbprint = text.parse().unwrap();
        assert_eq!(thumbprint.to_string(), text.to_lowercase());
        let long = "a5".repeat(32);
        assert_eq!(long.parse::<Thumbprint>().unwrap().to_string(), long);
        for (wrong, word) in [
            ("", "0 digits"),
            (&text[1..], "39 digits"),
            (&format!("{text}0"), "41 digits"),
            (&text.replacen('2', " ", 1), "39 digits"),
            (&format!("serial={text}"), "the character 's' (U+0073) at position 1"),
            (&text.replacen('0', "g", 1), "the character 'g'"),
        ] {
            let error = wrong.parse::<Thumbprint>().unwrap_err().to_string();
            assert!(error.contains(word), "{wrong:?}: {error}");
        }
    }

    /// [TLS-6]
    #[test]
    fn a_thumbprint_is_read_as_tools_print_it() {
        for length in [20, 32] {
            let (plain, bytes) = ("a5".repeat(length), vec!["A5"; length]);
            for text in [
                bytes.join(":"),
                format!("sha1 Fingerprint={}\r\n", bytes.join(":")),
                format!("\u{200e}{}", bytes.join(" ")),
                format!(" {plain} "),
            ] {
                assert_eq!(Thumbprint::from_setting(&text).unwrap().to_string(), plain, "{text:?}");
            }
        }
    }

    /// [TLS-6] [HARD-708] [HARD-715]
    #[test]
    fn a_list_has_semicolons_and_nothing_else() {
        let (a, b) = ("a0".repeat(20), "b1".repeat(20));
        assert_eq!(Thumbprint::list(&format!("{a};{b}")).unwrap().len(), 2);
        for wrong in [String::new(), format!("{a};"), format!("{a},{b}")] {
            Thumbprint::list(&wrong).unwrap_err();
        }
    }

    #[test]
    fn hashes_are_those_of_the_standard() {
        let expected = "a9993e364706816aba3e25717850c26c9cd0d89d";
        assert_eq!(Thumbprint::sha1(b"abc").to_string(), expected);
        assert!(expected.parse::<Thumbprint>().unwrap().names(b"abc"));
        assert!(Thumbprint::sha256(b"abc").to_string().starts_with("ba7816bf"));
        assert!(!Thumbprint::sha256(b"abc").names(b"abd"));
    }
}
