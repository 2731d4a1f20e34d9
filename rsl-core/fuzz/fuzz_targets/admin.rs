//! Any bytes as the request of a tool, and as the answer of a replica: the size respects the limit, what
//! decodes reads as the same again, and a frame that ends early is an error. Also any bytes as the file
//! that names the pipe on Windows: it never leads a tool to anything but one of our pipes.

#![no_main]

// The library compiles this parser only for Windows.
#[path = "../../net/src/admin/pipe_note.rs"]
mod pipe_note;

use std::fmt::Debug;
use std::io::{Seek as _, Write as _};

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use rsl_core_protocol::wire::admin::{Answer, HEAD, MAGIC, MAX_ANSWER, Request, read_frame, size};
use rsl_core_protocol::wire::{DecodeError, EncodeError};

use crate::pipe_note::{PREFIX, PipeNote};

fuzz_target!(|data: &[u8]| {
    if let Some(Ok(size)) = data.first_chunk().map(|head| size(head, 4096)) {
        assert!(data.starts_with(MAGIC) && (HEAD..=HEAD + 4096).contains(&size));
    }
    let bytes = Bytes::copy_from_slice(data);
    check(&bytes, Request::decode, Request::encode);
    check(&bytes, Answer::decode, Answer::encode);
    // The parser wants a file, which is slow, so the many inputs that begin like a frame are left out.
    if !data.starts_with(MAGIC) {
        check_pipe_note(data);
    }
});

fn check<T: Debug + PartialEq>(
    bytes: &Bytes,
    decode: fn(&Bytes) -> Result<T, DecodeError>,
    encode: fn(&T) -> Result<Bytes, EncodeError>,
) {
    let Ok(value) = decode(bytes) else { return };
    let again = encode(&value).expect("what was read can be written");
    // The replacement for a byte that is no UTF-8 has three bytes.
    assert!(again.len() <= 3 * bytes.len(), "fields come from bytes that are there");
    assert_eq!(size(again.first_chunk().expect("a head"), MAX_ANSWER), Ok(again.len()));
    assert_eq!(decode(&again), Ok(value));
    // A decoder does without the fields that later releases have appended, so only the frame shows a cut.
    assert!(read_frame(&mut &again[..again.len() - 1], MAX_ANSWER).is_err());
}

fn check_pipe_note(data: &[u8]) {
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(data).expect("the disk takes it");
    file.rewind().expect("it is a file");
    match PipeNote::read(&file) {
        Ok(Some(note)) => {
            assert_eq!(note.to_string().as_bytes(), data);
            let name = note.pipe.strip_prefix(PREFIX).expect("it is one of our pipes");
            assert!(!name.contains(['.', '/', '\\']), "{name}");
        }
        Ok(None) => assert!(data.iter().all(|byte| *byte == 0)),
        Err(_) => {}
    }
}
