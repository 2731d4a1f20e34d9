//! Handles the characters that word processors, chat programs, web pages and shells put into typed
//! text.

use rsl_core::settings::forms;
pub use rsl_core::settings::forms::unquoted;

/// Refuses a name with a character that is neither ASCII nor a letter. A typographic dash, an invisible space
/// or a full-width form of ASCII would make it another name than it seems to be.
///
/// # Errors
/// Names the first such character.
pub fn refuse_stray_characters(name: &str) -> Result<(), String> {
    let is_full_width = |letter: char| ('Ａ'..='ｚ').contains(&letter);
    match name.chars().find(|found| !found.is_ascii() && (!found.is_alphabetic() || is_full_width(*found))) {
        Some(found) => Err(format!("it holds {found:?} (U+{:04X}), which is not ASCII", u32::from(found))),
        None => Ok(()),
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
    fn stray_characters_are_named() {
        assert_eq!(refuse_stray_characters("r–1").unwrap_err(), "it holds '–' (U+2013), which is not ASCII");
        for name in ["“a”", "a\u{A0}b", "a\u{200B}b", "１２", "ａ"] {
            assert!(refuse_stray_characters(name).is_err(), "{name:?}");
        }
        assert_eq!(refuse_stray_characters("Zwölf-节点_1"), Ok(()));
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
