//! Parses hexadecimal bytes in the notations of packet captures, debuggers and people.

/// Why a text is not hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HexError {
    /// A character that is neither a hex digit nor a separator.
    #[error("{found:?} in {group:?} is no hexadecimal digit")]
    Character {
        /// The character.
        found: char,
        /// The text around it.
        group: String,
    },
    /// An odd number of digits.
    #[error("{0:?} has an odd number of digits: a byte is two")]
    Odd(String),
    /// A multi-byte number in a list, such as `0x00010002 0x...`, whose byte order is unknown.
    #[error(
        "{0} is a number of several bytes, whose order is not known: write single bytes, or one run of digits"
    )]
    Number(String),
    /// The offset column of a hex dump, which would be misread as data.
    #[error("{0:?} looks like the offset of a dump: leave the first column out")]
    Offset(String),
}

/// Whether this character separates bytes and is otherwise ignored.
fn is_separator(found: char) -> bool {
    found.is_whitespace() || matches!(found, ',' | ':' | ';' | '-' | '_' | '\u{200B}' | '\u{FEFF}')
}

/// Parses hexadecimal bytes such as `03002a`, `03 00 2A`, `03:00:2a`, `0x03, 0x00, 0x2a` or
/// `\x03\x00\x2a`. Line breaks may separate bytes.
///
/// # Errors
/// When the text is not hexadecimal, or is ambiguous.
pub fn parse_hex(text: &str) -> Result<Vec<u8>, HexError> {
    // The common case: only digits.
    if let Ok(bytes) = hex::decode(text) {
        return Ok(bytes);
    }
    reject_dump(text)?;
    let text = text.replace("\\x", " 0x");
    let groups: Vec<&str> = text.split(is_separator).filter(|group| !group.is_empty()).collect();
    let mut bytes = Vec::with_capacity(text.len() / 2);
    for group in &groups {
        let after_0x = group.strip_prefix("0x").or_else(|| group.strip_prefix("0X"));
        let is_multi_byte_number = after_0x.is_some_and(|digits| digits.len() > 2);
        if is_multi_byte_number && groups.len() > 1 {
            return Err(HexError::Number(start_of(group)));
        }
        let digits = after_0x.unwrap_or(group);
        if let Some(found) = digits.chars().find(|found| !found.is_ascii_hexdigit()) {
            // Quote from up to eight digits before the wrong character.
            let prefix_len = group.len() - digits.len();
            let start = digits.find(found).map_or(0, |position| prefix_len + position.saturating_sub(8));
            return Err(HexError::Character { found, group: start_of(&group[start..]) });
        }
        bytes.extend(hex::decode(digits).map_err(|_| HexError::Odd(start_of(group)))?);
    }
    Ok(bytes)
}

/// The start of a text, long enough to locate it from an error message.
fn start_of(text: &str) -> String {
    text.chars().take(20).collect()
}

/// Rejects a hex dump, recognised by each line starting with its byte offset.
fn reject_dump(text: &str) -> Result<(), HexError> {
    // The number of bytes in the earlier lines, which a dump would give as the offset of this line.
    let mut bytes_before = 0;
    let mut first_column = None;
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let mut groups = line.split_whitespace();
        let column = groups.next().unwrap_or_default();
        let offset = column.trim_end_matches(':');
        let digit_count: usize = groups.map(str::len).sum();
        let is_offset = offset.len() >= 4 && u64::from_str_radix(offset, 16) == Ok(bytes_before);
        let is_empty_first_line = bytes_before == 0 && digit_count == 0;
        if !is_offset || is_empty_first_line {
            return Ok(());
        }
        first_column.get_or_insert(column);
        bytes_before += digit_count as u64 / 2;
    }
    let Some(column) = first_column else { return Ok(()) };

    // On a single line, leading zeros may be data. Treat them as an offset only if a colon or single bytes
    // follow.
    let has_several_lines = text.trim().lines().count() > 1;
    let is_dump = has_several_lines || column.ends_with(':') || is_dump_line(text);
    if is_dump { Err(HexError::Offset(column.to_owned())) } else { Ok(()) }
}

/// Whether single bytes follow a long first group.
fn is_dump_line(line: &str) -> bool {
    let mut groups = line.split_whitespace().map(str::len);
    groups.next().is_some_and(|first| first >= 6) && groups.all(|length| length == 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_in_many_forms() {
        for text in [
            "03002aFF",
            "03 00 2a ff",
            "03:00:2A:FF",
            "03-00-2A-FF",
            "0x03, 0x00, 0x2a, 0xff",
            "0x03002aff",
            "0X03002AFF\r\n",
            "\\x03\\x00\\x2a\\xff",
            "\u{FEFF}0300\n2aff\n\n",
            "03\u{A0}00\u{A0}2a\u{A0}ff",
            "0300 2a ff",
            "03,00,2a,ff,",
        ] {
            assert_eq!(parse_hex(text).as_deref(), Ok(&[3, 0, 42, 255][..]), "{text:?}");
        }
        assert_eq!(parse_hex(""), Ok(Vec::new()));
        assert_eq!(
            parse_hex("00000000 0000002a"),
            Ok([0, 0, 0, 0, 0, 0, 0, 42].to_vec()),
            "fields, no offset"
        );
    }

    #[test]
    fn what_can_be_read_in_two_ways_is_refused() {
        for (text, expected) in [
            ("030", "odd number of digits"),
            ("3 0 2a", "\"3\" has an odd"),
            ("0x3, 0x0", "\"0x3\" has an odd"),
            ("0x0300 0x2aff", "0x0300 is a number"),
            ("03 0O", "'O' in \"0O\" is no hexadecimal digit"),
            ("0000  03 00 2a ff\n0004  01 02", "offset of a dump"),
            ("00000000: 0300 2aff  ", "offset of a dump"),
            ("000000 03 00 2a ff", "offset of a dump"),
            ("00000000  03 00  |..|", "'|' in \"|..|\""),
        ] {
            let error = parse_hex(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
