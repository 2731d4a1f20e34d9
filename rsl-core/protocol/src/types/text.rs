//! Escapes text that comes from users and peers, so that it cannot forge log lines or control a terminal.

use std::fmt::{self, Display, Write};

/// Displays a value on one line: line breaks become `\n` and `\r`. Other control characters, except the tab,
/// become escapes such as `\u001b`.
///
/// Member ids, host names and paths may contain any character. Code that writes lines for people applies
/// `Escaped` to each whole line. Backslashes are not escaped, so escaping twice changes nothing, and JSON
/// keeps its meaning.
#[derive(Clone, Copy, Debug)]
pub struct Escaped<T>(pub T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escaper(f), "{}", self.0)
    }
}

struct Escaper<W>(W);

impl<W: Write> Write for Escaper<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut written = 0;
        for (at, character) in text.char_indices().filter(|(_, character)| is_unsafe(*character)) {
            self.0.write_str(&text[written..at])?;
            match character {
                '\n' => self.0.write_str("\\n")?,
                '\r' => self.0.write_str("\\r")?,
                other => write!(self.0, "\\u{:04x}", u32::from(other))?,
            }
            written = at + character.len_utf8();
        }
        self.0.write_str(&text[written..])
    }
}

/// Whether `character` must be escaped. This applies to control characters, Unicode's line and paragraph
/// separators, and the characters that reorder text.
fn is_unsafe(character: char) -> bool {
    character.is_control() && character != '\t'
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_characters_that_act_are_escaped() {
        for plain in ["", "C:\\data\\1", "\"ü\"\t<日本>"] {
            assert_eq!(Escaped(plain).to_string(), plain);
        }
        let text = "a\r\nb\x1b[2J\0\x7f\u{85}\u{9b}\u{2028}\u{202e}ü";
        let escaped = r"a\r\nb\u001b[2J\u0000\u007f\u0085\u009b\u2028\u202eü";
        assert_eq!(Escaped(text).to_string(), escaped);
        assert_eq!(Escaped(Escaped(text)).to_string(), escaped);
        let json = Escaped(serde_json::json!(text)).to_string();
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
