//! Texts that stay valid after the callback that receives them has returned. In the legacy library, the file,
//! function and title of a log entry or notification are string literals, so services keep the pointers for
//! later use.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CStr;

use parking_lot::Mutex;

use crate::fatal::c_text;
use crate::log::Entry;

/// How many bytes of distinct log entry titles are kept for one line of source code. Most lines always log
/// the same title, but some put values into the title.
const BYTES_PER_LINE: usize = 64 << 10;
/// The placeholder title for a diagnostic log entry whose source line has used up its memory for titles
/// (`BYTES_PER_LINE`).
const SUBSTITUTE: &CStr = c"see the text of this entry";

static TEXTS: Mutex<Texts> = Mutex::new(Texts::new());

struct Texts {
    kept: BTreeSet<&'static CStr>,
    /// For each source file and line: the total size of the titles that are kept for it, in bytes.
    used: BTreeMap<(&'static str, u32), usize>,
}

impl Texts {
    const fn new() -> Texts {
        Texts { kept: BTreeSet::new(), used: BTreeMap::new() }
    }

    fn keep(&mut self, text: &CStr) -> &'static CStr {
        if let Some(kept) = self.kept.get(text) {
            return kept;
        }
        let kept = Box::leak(Box::from(text));
        self.kept.insert(kept);
        kept
    }

    fn title_and_text<'a>(&mut self, entry: &'a Entry) -> (&'static CStr, Cow<'a, str>) {
        let title = c_text(&entry.title);
        let used = self.used.entry((entry.file, entry.line)).or_default();
        if !self.kept.contains(&*title) {
            if *used + title.count_bytes() > BYTES_PER_LINE {
                let text = format!("title=\"{}\" {}", entry.title.replace('"', "'"), entry.text);
                return (SUBSTITUTE, text.trim_end().to_owned().into());
            }
            *used += title.count_bytes();
        }
        (self.keep(&title), Cow::from(&entry.text))
    }
}

/// A copy of `text` that is valid as long as the process lives. The copy is never freed, so the text must
/// come from a fixed set, such as the names of source files.
pub(crate) fn lasting(text: &str) -> &'static CStr {
    TEXTS.lock().keep(&c_text(text))
}

/// Returns the entry's title as a static string, together with the entry's text. If one source line has
/// produced too many distinct titles, a placeholder title is returned, and the real title is moved into the
/// text [API-113].
pub(crate) fn title_and_text(entry: &Entry) -> (&'static CStr, Cow<'_, str>) {
    TEXTS.lock().title_and_text(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(line: u32, title: String) -> Entry {
        Entry {
            level: 0,
            log_id: 0,
            file: "a.rs",
            function: String::new(),
            line,
            title,
            text: "a=\"1\"".into(),
        }
    }

    /// [API-113]
    #[test]
    fn titles_with_values_take_bounded_memory_and_no_other_title() {
        let mut texts = Texts::new();
        let counted =
            |count: usize| entry(1, format!("{count} connections to the \"packet\" port were closed"));
        let first = texts.title_and_text(&counted(0)).0;
        for count in 1..30_000 {
            texts.title_and_text(&counted(count));
        }
        assert!(texts.kept.iter().map(|kept| kept.count_bytes()).sum::<usize>() <= BYTES_PER_LINE);
        let moved = "title=\"30000 connections to the 'packet' port were closed\" a=\"1\"";
        assert_eq!(texts.title_and_text(&counted(30_000)), (SUBSTITUTE, moved.into()));
        assert_eq!(texts.title_and_text(&counted(0)).0.as_ptr(), first.as_ptr());
        assert_eq!(texts.title_and_text(&entry(2, "role".into())), (c"role", "a=\"1\"".into()));
    }
}
