//! Any bytes as the request of a tool, and as the answer of a replica: the size respects the limit, what
//! decodes reads as the same again, and a frame that ends early is an error.

#![no_main]

use std::fmt::Debug;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use rsl_core::wire::admin::{Answer, HEAD, MAGIC, MAX_ANSWER, Request, size};
use rsl_core::wire::{DecodeError, EncodeError};

fuzz_target!(|data: &[u8]| {
    if let Some(Ok(size)) = data.first_chunk().map(|head| size(head, 4096)) {
        assert!(data.starts_with(MAGIC) && (HEAD..=HEAD + 4096).contains(&size));
    }
    let bytes = Bytes::copy_from_slice(data);
    check(&bytes, Request::decode, Request::encode);
    check(&bytes, Answer::decode, Answer::encode);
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
    assert!(decode(&again.slice(..again.len() - 1)).is_err());
}
