//! Texts for the application that stay valid after its callback. With legacy, the file, function and title of a log entry
//! or notification are string literals, so services queue the pointers.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ffi::CStr;

use parking_lot::Mutex;

use crate::fatal::c_text;

/// The bytes that are kept. The library's fixed texts need a small part of that; a few titles contain values.
const LIMIT: usize = 1 << 20;

struct Texts {
    kept: BTreeSet<&'static CStr>,
    bytes: usize,
}

impl Texts {
    fn keep(&mut self, text: &str) -> Cow<'static, CStr> {
        let text = c_text(text);
        if let Some(kept) = self.kept.get(&*text) {
            return Cow::Borrowed(*kept);
        }
        if self.bytes + text.count_bytes() > LIMIT {
            return Cow::Owned(text);
        }
        self.bytes += text.count_bytes();
        let kept = Box::leak(text.into_boxed_c_str());
        self.kept.insert(kept);
        Cow::Borrowed(kept)
    }
}

/// The text, valid as long as the process lives. After [`LIMIT`] bytes of different texts, a new one lives as long as the result.
pub(crate) fn lasting(text: &str) -> Cow<'static, CStr> {
    static TEXTS: Mutex<Texts> = Mutex::new(Texts { kept: BTreeSet::new(), bytes: 0 });
    TEXTS.lock().keep(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_text_is_kept_once_up_to_the_limit() {
        let mut texts = Texts { kept: BTreeSet::new(), bytes: LIMIT - 6 };
        let first = texts.keep("title").as_ptr();
        assert!(matches!(texts.keep("other"), Cow::Owned(text) if *text == *c"other"));
        assert!(matches!(texts.keep("title"), Cow::Borrowed(text) if text.as_ptr() == first));
    }
}
