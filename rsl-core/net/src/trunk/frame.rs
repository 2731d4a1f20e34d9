//! The wire format of a trunk. The connecting side sends a hello message, and then both sides send
//! frames [V7-28].

use std::io;

use bytes::{Buf, BufMut};

use crate::wire::LaneAddress;

/// The prefix of a hello message and of a lane address. It cannot be mistaken for a packet header, because it
/// would encode a length above every limit.
const MAGIC: &[u8; 8] = b"RSLTRUNK";
/// The size of a frame without its payload.
const HEADER: usize = 20;
/// The maximum size of a frame's payload.
pub(super) const MAX_PAYLOAD: usize = 64 * 1024;
/// A frame with this value in its length field closes its lane (a stream on the trunk).
const CLOSE_MARKER: u32 = u32::MAX;

/// Encodes the hello message that opens a trunk. `lane` is the receiver's number for a lane, which is the
/// stream of one pair of replicas on the trunk.
pub(super) fn hello(lane: u64) -> Vec<u8> {
    [*MAGIC, lane.to_le_bytes()].concat()
}

/// Parses a hello message. Returns its lane number and the remaining bytes.
pub(super) fn read_hello(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (lane, following) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    Some((u64::from_le_bytes(*lane), following))
}

/// Whether the first bytes of a connection are those of a trunk.
pub(crate) fn is_hello(bytes: &[u8]) -> bool {
    read_hello(bytes).is_some()
}

/// Encodes a process id and a lane number as a `LaneAddress`.
pub(super) fn address(process: u64, lane: u64) -> LaneAddress {
    let mut address = [0; 32];
    address[..24].copy_from_slice([*MAGIC, process.to_le_bytes(), lane.to_le_bytes()].as_flattened());
    LaneAddress(address)
}

/// Decodes the process id and the lane number. `None` if the address belongs to another kind of lane.
pub(super) fn read_address(address: &LaneAddress) -> Option<(u64, u64)> {
    let mut numbers = address.0.strip_prefix(MAGIC)?;
    Some((numbers.get_u64_le(), numbers.get_u64_le()))
}

/// A chunk of data for one lane, which is the stream of one pair of replicas on a trunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    /// The number by which the receiver knows the lane.
    pub(super) lane: u64,
    /// The number of bytes that the sender has read from this lane so far.
    pub(super) read: u64,
    /// The payload, which may be empty. `None` closes the lane.
    pub(super) bytes: Option<&'a [u8]>,
}

impl<'a> Frame<'a> {
    /// Appends a frame header to `out`. The caller must then append `length` bytes of payload.
    pub(super) fn put_header(out: &mut Vec<u8>, lane: u64, read: u64, length: Option<usize>) {
        assert!(length.is_none_or(|length| length <= MAX_PAYLOAD), "the receiver refuses longer frames");
        out.put_u64_le(lane);
        out.put_u64_le(read);
        out.put_u32_le(length.and_then(|length| u32::try_from(length).ok()).unwrap_or(CLOSE_MARKER));
    }

    /// Takes the first frame off `input`, if it is complete.
    ///
    /// # Errors
    /// When the frame is too long.
    pub(super) fn take(input: &mut &'a [u8]) -> io::Result<Option<Frame<'a>>> {
        let Some((mut header, following)) = input.split_at_checked(HEADER) else { return Ok(None) };
        let lane = header.get_u64_le();
        let read = header.get_u64_le();
        let length = header.get_u32_le();
        if length == CLOSE_MARKER {
            *input = following;
            return Ok(Some(Frame { lane, read, bytes: None }));
        }
        let length = length as usize;
        if length > MAX_PAYLOAD {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame is too long"));
        }
        let Some((payload, after_frame)) = following.split_at_checked(length) else { return Ok(None) };
        *input = after_frame;
        Ok(Some(Frame { lane, read, bytes: Some(payload) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Different releases share trunks, so the format must not change [V7-28].
    #[test]
    fn the_format_is_fixed() {
        assert_eq!(hello(0x0102), b"RSLTRUNK\x02\x01\0\0\0\0\0\0");
        assert_eq!(&address(3, 4).0, b"RSLTRUNK\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
        assert_eq!(read_address(&address(3, 4)), Some((3, 4)));
        assert_eq!(read_address(&LaneAddress([7; 32])), None);
        let mut out = Vec::new();
        Frame::put_header(&mut out, 5, 6, Some(2));
        out.extend(b"ab");
        Frame::put_header(&mut out, 5, 7, None);
        let expected = ["0500000000000000", "0600000000000000", "02000000", "6162"].concat()
            + &["0500000000000000", "0700000000000000", "ffffffff"].concat();
        assert_eq!(hex::encode(&out), expected);
        let mut input = &out[..];
        assert_eq!(Frame::take(&mut input).unwrap(), Some(Frame { lane: 5, read: 6, bytes: Some(b"ab") }));
        assert_eq!(Frame::take(&mut input).unwrap(), Some(Frame { lane: 5, read: 7, bytes: None }));
        assert!(input.is_empty());
        for length in 0..HEADER + 2 {
            let mut input = &out[..length];
            assert_eq!((Frame::take(&mut input).unwrap(), input.len()), (None, length));
        }
    }

    /// Nothing is kept for a frame that is too long.
    #[test]
    fn long_frames_are_refused_by_their_header() {
        for (length, is_refused) in [(0x1_0000_u32, false), (0x1_0001, true), (CLOSE_MARKER - 1, true)] {
            let header = [&[0; 16][..], &length.to_le_bytes()].concat();
            assert_eq!(Frame::take(&mut &header[..]).is_err(), is_refused, "{length}");
        }
    }
}
