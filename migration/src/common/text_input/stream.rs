//! Converts a text stream to UTF-8, for commands that answer each line as it arrives.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::Encoding;

/// Wraps `input` so that it yields UTF-8. Blocks until the first two bytes arrive, which show
/// whether it is UTF-16.
///
/// # Errors
/// When it cannot be read.
pub fn stream<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    let mut start = Vec::new();
    input.by_ref().take(2).read_to_end(&mut start)?;
    let from = match Encoding::of(&start) {
        Encoding::Utf8 => None,
        Encoding::Utf16Le => Some(UTF_16LE),
        Encoding::Utf16Be => Some(UTF_16BE),
    };
    let whole = Cursor::new(start).chain(input);
    Ok(match from {
        None => Box::new(whole),
        from => Box::new(BufReader::new(DecodeReaderBytesBuilder::new().encoding(from).build(whole))),
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::utf16;
    use super::*;

    #[test]
    fn utf16_becomes_utf8() {
        let text = "{\"name\":\"\u{A05}\u{10348}\"}\r\n{}\r\n";
        for stored in [text.as_bytes().to_vec(), utf16(text, false), utf16(text, true)] {
            let lines = stream(&stored[..]).unwrap().lines().collect::<io::Result<Vec<_>>>().unwrap();
            assert_eq!(lines, text.lines().collect::<Vec<_>>());
        }
        for short in ["", "\n", "a"] {
            assert_eq!(io::read_to_string(stream(short.as_bytes()).unwrap()).unwrap(), short);
        }
    }
}
