//! Any bytes as what arrives on a trunk, in pieces of any size: the pieces do not matter, what is taken is
//! written as it came, and no more than one frame waits for its end.

#![no_main]

// The library keeps this parser to itself. It takes `wire` from this module.
#[path = "../../net/src/trunk/frame.rs"]
mod frame;

use libfuzzer_sys::fuzz_target;
use rsl_core_protocol::wire::{self, LaneAddress};

use crate::frame::{Frame, MAX_PAYLOAD};

fuzz_target!(|data: &[u8]| {
    let Some((piece_size, mut stream)) = data.split_first() else { return };
    if let Some(address) = stream.first_chunk()
        && let Some((process, lane)) = frame::read_address(&LaneAddress(*address))
    {
        assert_eq!(frame::address(process, lane).0[..24], address[..24]);
    }
    if frame::is_hello(stream) {
        let (lane, frames) = frame::read_hello(stream).expect("it is a hello");
        assert_eq!([&frame::hello(lane), frames].concat(), stream);
        stream = frames;
    }
    let at_once = receive(stream, usize::MAX);
    assert!(stream.starts_with(&at_once.frames));
    assert_eq!(receive(stream, usize::from(*piece_size) + 1), at_once);
});

#[derive(Debug, PartialEq)]
struct Received {
    /// The frames that were taken, written again.
    frames: Vec<u8>,
    is_refused: bool,
}

fn receive(stream: &[u8], piece_size: usize) -> Received {
    let mut frames = Vec::new();
    let mut waiting = Vec::new();
    for piece in stream.chunks(piece_size) {
        waiting.extend(piece);
        let mut input = &waiting[..];
        loop {
            match Frame::take(&mut input) {
                Ok(Some(Frame { lane, read, bytes })) => {
                    Frame::put_header(&mut frames, lane, read, bytes.map(<[u8]>::len));
                    frames.extend(bytes.unwrap_or_default());
                }
                Ok(None) => break,
                Err(_) => return Received { frames, is_refused: true },
            }
        }
        // A header has 20 bytes, and its last four are the length.
        if let Some(length) = input.get(16..20) {
            let length = u32::from_le_bytes(length.try_into().expect("four bytes"));
            assert!(length as usize <= MAX_PAYLOAD, "nobody waits for a frame that is too long");
        }
        waiting = input.to_vec();
    }
    Received { frames, is_refused: false }
}
