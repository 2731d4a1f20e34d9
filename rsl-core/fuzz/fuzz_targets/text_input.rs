//! Any bytes as a text file or an argument of `rsl`: no panic, and a text reads the same in UTF-8 and in
//! UTF-16. No name is resolved.

#![no_main]

// Linking the whole tool would take much longer than compiling the one folder.
#[path = "../../tool/src/common"]
#[allow(dead_code, unused_imports, reason = "the tool uses the rest")]
mod common {
    pub mod output {
        pub fn print_error(_: std::fmt::Arguments<'_>) {}
    }
    pub mod text_input;
}

use std::io::Read as _;
use std::time::Duration;

use libfuzzer_sys::fuzz_target;

use crate::common::text_input::{self, Moment, values};

fuzz_target!(|data: &[u8]| {
    let mut streamed = Vec::new();
    text_input::stream(data).read_to_end(&mut streamed).expect("memory can be read");
    drop(text_input::decode_part(&streamed));

    let Ok(text) = text_input::decode(data) else { return };
    let utf16: Vec<u8> = format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(text_input::decode(&utf16), text_input::decode(text.as_bytes()));

    if let Ok(bytes) = text_input::parse_hex(&text) {
        assert!(2 * bytes.len() <= text.len());
    }
    if let Ok(items) = text_input::list_items(&text, &['@', ':']) {
        assert!(items.iter().map(String::len).sum::<usize>() <= text.len());
    }
    drop(text.parse::<Moment>());
    drop(values::duration(Duration::ZERO..=Duration::MAX)(&text));
    drop(values::member_id(&text));
    drop(values::address(&text));
});
