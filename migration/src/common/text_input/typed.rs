//! Handles the characters that word processors, chat programs, web pages and shells put into typed
//! text.

use rsl_core::settings::forms;
pub use rsl_core::settings::forms::unquoted;

/// Look-alike characters, each group with the plain character that it replaces.
const LOOK_ALIKES: [(&str, &str); 5] = [
    ("“”„‟«»″", "\""),
    ("‘’‚‛′", "'"),
    ("–—‒―−‐‑", "-"),
    ("\u{A0}\u{202F}\u{2007}\u{3000}", "space"),
    ("\u{200B}\u{200C}\u{200D}\u{2060}\u{AD}", "nothing"),
];

/// Names the first look-alike character and what to type instead. Use this only to explain why a
/// text was rejected, because such characters can be intended in names and comments.
#[must_use]
pub fn explain(text: &str) -> Option<String> {
    text.chars().find_map(|found| {
        let code = u32::from(found);
        // The full-width forms of ASCII.
        if (0xFF01..=0xFF5E).contains(&code) {
            let plain = char::from_u32(code - 0xFEE0)?;
            return Some(format!("it holds {found} (U+{code:04X}); type {plain}"));
        }
        let (_, plain) = LOOK_ALIKES.iter().find(|(like, _)| like.contains(found))?;
        let is_invisible = found.is_whitespace() || *plain == "nothing";
        let shown = if is_invisible { String::new() } else { format!("{found} ") };
        Some(format!("it holds {shown}(U+{code:04X}); type {plain}"))
    })
}

/// Appends to `message` a hint about a look-alike character in `text`, if there is one.
#[must_use]
pub fn explained(message: &str, text: &str) -> String {
    match explain(text) {
        Some(why) => format!("{message}: {why}"),
        None => message.to_owned(),
    }
}

/// Splits a list at commas, semicolons or whitespace. Allows a trailing comma, and quotes around
/// the list or its items. Whitespace next to one of `joints` is dropped and does not split an item.
///
/// # Errors
/// When an item between two commas is empty, because something may be missing there.
pub fn list_items(text: &str, joints: &[char]) -> Result<Vec<String>, String> {
    let mut items_before = 0;
    let pieces: Vec<&str> = text.split([',', ';']).collect();
    // The last piece may be empty, after a trailing comma.
    for piece in &pieces[..pieces.len() - 1] {
        if piece.replace('\u{FEFF}', "").trim().is_empty() {
            return Err(format!("item {} of the list is empty: {}", items_before + 1, text.trim()));
        }
        items_before += forms::list_items(piece, joints, |_| true).len();
    }
    Ok(forms::list_items(text, joints, |_| true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_alikes_are_named() {
        assert_eq!(explain("a = “b”").unwrap(), "it holds “ (U+201C); type \"");
        assert_eq!(explain("–id").unwrap(), "it holds – (U+2013); type -");
        assert_eq!(explain("a\u{A0}b").unwrap(), "it holds (U+00A0); type space");
        assert_eq!(explain("１２").unwrap(), "it holds １ (U+FF11); type 1");
        assert_eq!(explain("Zwölf"), None);
    }

    #[test]
    fn lists_are_typed_in_many_ways() {
        let items = |text| list_items(text, &['@', ':']).unwrap();
        for text in [
            "a@1,b@2",
            "a@1, b@2,",
            " a@1 ; b@2 ; ",
            "a@1 b@2",
            "a@1\r\nb@2\r\n",
            "a @ 1,\n b@ 2,\n",
            "\"a@1,b@2\"",
            "'a@1','b@2'",
            "“a@1”, “b@2”",
            "\u{FEFF}a@1,\u{A0}b@2",
        ] {
            assert_eq!(items(text), ["a@1", "b@2"], "{text:?}");
        }
        assert_eq!(items(""), Vec::<String>::new());
        for text in ["a@1,,b@2", ",a@1", ","] {
            assert!(list_items(text, &['@']).unwrap_err().contains("is empty"), "{text:?}");
        }
    }
}
