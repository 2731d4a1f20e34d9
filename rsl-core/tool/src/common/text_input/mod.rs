//! Decodes text that users type or save with any editor. Every command reads its text input through
//! this module.
//!
//! Text is UTF-8, or UTF-16 if a byte-order mark says so, with any line endings. Anything else is an
//! error that names the line and the fix. No encoding is guessed.
//!
//! | file | duty |
//! |---|---|
//! | `hex.rs` | bytes in hexadecimal, as tools print them |
//! | `moment.rs` | positions, decrees and times |
//! | `typed.rs` | quotes, lists and stray characters |
//! | `values.rs` | durations, addresses and ids |

mod hex;
mod moment;
mod typed;
pub mod values;

use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use encoding_rs_io::DecodeReaderBytesBuilder;

pub use hex::{HexError, parse_hex};
pub use moment::Moment;
pub use typed::{list_items, refuse_stray_characters, unquoted};

/// The byte-order mark. Concatenated files can have one in the middle, where it is ignored.
const BYTE_ORDER_MARK: char = '\u{FEFF}';
/// The end-of-file marker of CP/M and `copy con`.
const CTRL_Z: char = '\u{1A}';

/// Why bytes cannot be decoded as text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The input is damaged, is in a legacy code page, or is not text.
    #[error("line {line} is not valid text: it cannot be read after {before:?}; save the text as UTF-8")]
    Invalid {
        /// The line number, from 1.
        line: usize,
        /// The part of the line just before the invalid bytes.
        before: String,
    },
    /// The input has a zero byte.
    #[error(
        "line {line} holds a zero byte, as UTF-16 without a byte-order mark does; save the text as UTF-8"
    )]
    Zero {
        /// The line number, from 1.
        line: usize,
    },
}

/// Decodes UTF-8 or UTF-16, and normalises line endings to `\n`.
///
/// # Errors
/// When the bytes are neither UTF-8, nor UTF-16 with a byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let (text, _, is_invalid) = UTF_8.decode(bytes);
    checked(&text, is_invalid)
}

/// Converts `input` to UTF-8, for commands that answer each line as it arrives. Each line must then pass
/// [`decode_part`].
pub fn stream(input: impl Read) -> impl BufRead {
    BufReader::new(DecodeReaderBytesBuilder::new().build(input))
}

/// Like [`decode`], for a piece of the output of [`stream`].
///
/// # Errors
/// When it is not UTF-8, or holds the replacement character, which is all that the stream leaves of invalid
/// bytes.
pub fn decode_part(bytes: &[u8]) -> Result<String, TextError> {
    let text = String::from_utf8_lossy(bytes);
    checked(&text, text.contains(char::REPLACEMENT_CHARACTER))
}

/// Normalises decoded text. If it `is_invalid`, its first replacement character shows where.
fn checked(text: &str, is_invalid: bool) -> Result<String, TextError> {
    const QUOTED_BYTES: usize = 30;
    let text = text.strip_suffix(CTRL_Z).unwrap_or(text);
    let text = text.replace(BYTE_ORDER_MARK, "").replace("\r\n", "\n").replace('\r', "\n");
    let last_line = |start: &str| 1 + start.matches('\n').count();
    if let Some((start, _)) = text.split_once('\0') {
        return Err(TextError::Zero { line: last_line(start) });
    }
    if is_invalid && let Some((start, _)) = text.split_once(char::REPLACEMENT_CHARACTER) {
        let end = &start[start.floor_char_boundary(start.len().saturating_sub(QUOTED_BYTES))..];
        let before = end.rsplit('\n').next().unwrap_or_default().to_owned();
        return Err(TextError::Invalid { line: last_line(start), before });
    }
    Ok(text)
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

    /// A text in UTF-16 with a byte-order mark, little-endian and big-endian.
    fn utf16(text: &str) -> [Vec<u8>; 2] {
        let marked = format!("{BYTE_ORDER_MARK}{text}");
        [u16::to_le_bytes, u16::to_be_bytes].map(|bytes| marked.encode_utf16().flat_map(bytes).collect())
    }

    /// What the bytes give as a file, which must be what they give as a stream.
    fn read(bytes: &[u8]) -> Result<String, String> {
        let mut streamed = Vec::new();
        stream(bytes).read_to_end(&mut streamed).unwrap();
        assert_eq!(decode_part(&streamed), decode(bytes));
        decode(bytes).map_err(|error| error.to_string())
    }

    #[test]
    fn the_same_text_in_every_form() {
        let text = "title = \"Zwölf \u{A05}\u{10348}\"\n\nx = 1\n";
        for ends in ["\n", "\r\n", "\r"] {
            let stored = text.replace('\n', ends);
            for stored in [stored.clone(), format!("{BYTE_ORDER_MARK}{stored}"), format!("{stored}{CTRL_Z}")]
            {
                assert_eq!(read(stored.as_bytes()).unwrap(), text);
                for bytes in utf16(&stored) {
                    assert_eq!(read(&bytes).unwrap(), text);
                }
            }
        }
        for short in ["", "\n", "a"] {
            assert_eq!(read(short.as_bytes()).unwrap(), short);
        }
        assert_eq!(read("a\n\u{FEFF}b\n".as_bytes()).unwrap(), "a\nb\n", "joined files");
    }

    #[test]
    fn invalid_text_names_its_line() {
        let wrong = |bytes: &[u8]| read(bytes).unwrap_err();
        assert_eq!(
            wrong(b"a = 1\r\ntitle = Zw\xF6lf\r\n"),
            "line 2 is not valid text: it cannot be read after \"title = Zw\"; save the text as UTF-8"
        );
        // Half of a character at the end, and half of a surrogate pair.
        let [start, _] = utf16("a = 1\n");
        for rest in [&b"x"[..], b"\0\xD8x\0"] {
            assert!(wrong(&[&start, rest].concat()).starts_with("line 2 is not valid text"), "{rest:?}");
        }
        assert!(wrong(b"\xFF\xFE\0\0a\0\0\0").contains("zero byte"), "UTF-32");
    }

    #[test]
    fn utf16_without_a_mark_is_not_guessed() {
        for bytes in utf16("title = \"Zwölf\"\n") {
            let error = read(&bytes[2..]).unwrap_err();
            assert!(error.starts_with("line 1 holds a zero byte, as UTF-16 without a"), "{error}");
        }
    }
}
