//! Decodes text that users type or save with any editor. Every command reads its text input through
//! this module.
//!
//! UTF-8 and UTF-16 are accepted, with or without a byte-order mark, and with any line endings.
//! Ambiguous input is an error that names the line, the value and the fix. A legacy code page is
//! never guessed.
//!
//! | file | duty |
//! |---|---|
//! | `stream.rs` | converting a stream to UTF-8 |
//! | `hex.rs` | bytes in hexadecimal, as tools print them |
//! | `moment.rs` | positions, decrees and times |
//! | `typed.rs` | characters that word processors, chat programs and shells substitute or add |
//! | `values.rs` | durations, addresses and ids |

mod hex;
mod moment;
mod stream;
mod typed;
pub mod values;

use std::path::Path;

use encoding_rs::{UTF_16BE, UTF_16LE};

pub use hex::{HexError, parse_hex};
pub use moment::Moment;
pub use stream::stream;
pub use typed::{explain, explained, list_items, unquoted};

/// A text encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

/// The byte-order mark. Concatenated files can have one in the middle, where it is ignored.
const BYTE_ORDER_MARK: char = '\u{FEFF}';
/// The end-of-file marker of CP/M and `copy con`.
const CTRL_Z: char = '\u{1A}';

/// Why bytes cannot be decoded as text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The input is in a legacy code page, or is not text.
    #[error("line {line} is not UTF-8: {text:?} has the byte 0x{byte:02X}; save the text as UTF-8")]
    NotUtf8 {
        /// The line number, from 1.
        line: usize,
        /// The text around the byte.
        text: String,
        /// The first invalid byte.
        byte: u8,
    },
    /// The input starts as UTF-16, but is not valid UTF-16.
    #[error("line {line} is not whole UTF-16; save the text as UTF-8")]
    BrokenUtf16 {
        /// The line number, from 1.
        line: usize,
    },
    /// The input has zero bytes that UTF-16 does not explain.
    #[error("line {line} holds a zero byte; save the text as UTF-8")]
    Zero {
        /// The line number, from 1.
        line: usize,
    },
}

impl Encoding {
    /// Detects the encoding from the byte-order mark, or else from the positions of zero bytes.
    /// This works because all command input starts with ASCII.
    fn of(start: &[u8]) -> Encoding {
        match start {
            [0xFF, 0xFE, ..] => return Encoding::Utf16Le,
            [0xFE, 0xFF, ..] => return Encoding::Utf16Be,
            _ => {}
        }
        let zeros_from =
            |offset: usize| start.iter().skip(offset).step_by(2).filter(|byte| **byte == 0).count();
        let zeros_at_even_offsets = zeros_from(0);
        let zeros_at_odd_offsets = zeros_from(1);
        // In UTF-16, the high byte of an ASCII character is zero.
        match zeros_at_even_offsets.cmp(&zeros_at_odd_offsets) {
            std::cmp::Ordering::Less => Encoding::Utf16Le,
            std::cmp::Ordering::Greater => Encoding::Utf16Be,
            std::cmp::Ordering::Equal => Encoding::Utf8,
        }
    }

    /// Decodes the bytes and removes byte-order marks.
    fn decode(self, bytes: &[u8]) -> Result<String, TextError> {
        let text = match self {
            Encoding::Utf8 => match std::str::from_utf8(bytes) {
                Ok(text) => text.to_owned(),
                Err(error) => return Err(not_utf8(bytes, error.valid_up_to())),
            },
            Encoding::Utf16Le | Encoding::Utf16Be => {
                let encoding = if self == Encoding::Utf16Le { UTF_16LE } else { UTF_16BE };
                let (text, has_errors) = encoding.decode_without_bom_handling(bytes);
                if has_errors {
                    let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
                    return Err(TextError::BrokenUtf16 { line: lines_in(valid) });
                }
                text.into_owned()
            }
        };
        match text.find('\0') {
            Some(position) => Err(TextError::Zero { line: lines_in(&text[..position]) }),
            None if text.contains(BYTE_ORDER_MARK) => Ok(text.replace(BYTE_ORDER_MARK, "")),
            None => Ok(text),
        }
    }
}

/// The number of the line on which `text` ends.
fn lines_in(text: &str) -> usize {
    1 + text.matches('\n').count().max(text.matches('\r').count())
}

/// The error for the invalid byte at `position`. It quotes the part of the line around that byte.
fn not_utf8(bytes: &[u8], position: usize) -> TextError {
    const QUOTED_PER_SIDE: usize = 30;
    let is_line_break = |byte: &u8| matches!(byte, b'\n' | b'\r');
    let line_start = bytes[..position].iter().rposition(is_line_break).map_or(0, |index| index + 1);
    let line_end =
        bytes[position..].iter().position(is_line_break).map_or(bytes.len(), |index| position + index);
    let start = line_start.max(position.saturating_sub(QUOTED_PER_SIDE));
    let end = line_end.min(position + QUOTED_PER_SIDE);
    TextError::NotUtf8 {
        line: lines_in(&String::from_utf8_lossy(&bytes[..position])),
        text: String::from_utf8_lossy(&bytes[start..end]).trim().to_owned(),
        byte: bytes[position],
    }
}

/// Decodes UTF-8 or UTF-16, and normalises line endings to `\n`.
///
/// # Errors
/// When the bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    decode_from(Encoding::of(bytes), bytes)
}

/// Like `decode`, for a piece of the UTF-8 output of [`stream`].
///
/// # Errors
/// When it is not UTF-8.
pub fn decode_part(bytes: &[u8]) -> Result<String, TextError> {
    decode_from(Encoding::Utf8, bytes)
}

fn decode_from(encoding: Encoding, bytes: &[u8]) -> Result<String, TextError> {
    let text = encoding.decode(bytes)?;
    let text = text.strip_suffix(CTRL_Z).unwrap_or(&text);
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text.to_owned() })
}

/// Reads a text file.
///
/// # Errors
/// A message that gives the reason but not the file name.
pub fn read_file(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    decode(&bytes).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a text as UTF-16, big-endian if `big` is set.
    pub(super) fn utf16(text: &str, big: bool) -> Vec<u8> {
        text.encode_utf16()
            .flat_map(|unit| if big { unit.to_be_bytes() } else { unit.to_le_bytes() })
            .collect()
    }

    #[test]
    fn the_same_text_in_every_form() {
        let text = "title = \"Zwölf \u{10348}\"\n\nx = 1\n";
        for ends in ["\n", "\r\n", "\r"] {
            let stored = text.replace('\n', ends);
            for stored in [stored.clone(), format!("{BYTE_ORDER_MARK}{stored}"), format!("{stored}{CTRL_Z}")]
            {
                assert_eq!(decode(stored.as_bytes()).unwrap(), text);
                assert_eq!(decode(&utf16(&stored, false)).unwrap(), text);
                assert_eq!(decode(&utf16(&stored, true)).unwrap(), text);
            }
        }
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode("a\n\u{FEFF}b\n".as_bytes()).unwrap(), "a\nb\n", "joined files");
    }

    #[test]
    fn what_is_ambiguous_is_named() {
        let wrong = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        let code_page = wrong(b"a = 1\r\ntitle = \"Zw\xF6lf\"\r\n");
        assert!(code_page.starts_with("line 2 is not UTF-8: \"title = "), "{code_page}");
        assert!(code_page.ends_with("has the byte 0xF6; save the text as UTF-8"), "{code_page}");
        assert_eq!(wrong(b"ab\0\0"), "line 1 holds a zero byte; save the text as UTF-8");
        // A file that PowerShell's `>>` and another program have both written to.
        let mut mixed = b"\xFF\xFE".to_vec();
        mixed.extend(utf16("a = 1\n", false));
        mixed.push(b'x');
        assert_eq!(wrong(&mixed), "line 2 is not whole UTF-16; save the text as UTF-8");
        assert!(wrong(b"\xFF\xFE\0\0a\0\0\0").contains("zero byte"), "UTF-32");
    }
}
