//! The trailer that sets up a lane (an additional, faster connection, such as RDMA) on the learn port. A
//! replica that catches up offers a lane by appending the trailer to its request. The server accepts by
//! sending a trailer of the same format before its answer.

use bytes::{BufMut, Bytes, BytesMut};

use super::{LaneAddress, Message, checksum};

const MAGIC: &[u8; 8] = b"RSLLANE1";
/// The size of the trailer: magic, address and checksum.
pub const LANE_TRAILER: usize = 48;
/// The position of the message length in the header.
const MESSAGE_LENGTH: std::ops::Range<usize> = 2..6;

/// Encodes the trailer that holds the sender's address for a lane (an additional, faster connection).
pub fn lane_trailer(lane: &LaneAddress) -> Bytes {
    let mut out = BytesMut::with_capacity(LANE_TRAILER);
    out.put_slice(MAGIC);
    out.put_slice(&lane.0);
    let sum = checksum(&out);
    out.put_u64_le(sum);
    out.freeze()
}

/// Decodes the trailer that holds the peer's address for a lane (an additional, faster connection). `None` if
/// `bytes` is not such a trailer.
pub fn read_lane_trailer(bytes: &[u8]) -> Option<LaneAddress> {
    let (fields, sum) = bytes.first_chunk::<LANE_TRAILER>()?.split_at(LANE_TRAILER - 8);
    let address = fields.strip_prefix(MAGIC)?;
    (checksum(fields).to_le_bytes() == *sum).then(|| LaneAddress(*address.first_chunk().expect("32 bytes")))
}

/// Whether `bytes` could be the start of a trailer that holds a `LaneAddress`. No ordinary answer on the
/// learn port starts in the same way.
pub fn may_be_lane_trailer(bytes: &[u8]) -> bool {
    bytes.iter().zip(MAGIC).all(|(byte, magic)| byte == magic)
}

/// Appends a trailer that offers a lane (an additional, faster connection) to an encoded request.
pub fn offer_lane(request: &Bytes, lane: &LaneAddress) -> Bytes {
    let mut out = BytesMut::from(&request[..]);
    out.put_slice(&lane_trailer(lane));
    let length = u32::try_from(out.len()).expect("requests are short");
    out[MESSAGE_LENGTH].copy_from_slice(&length.to_le_bytes());
    out.freeze()
}

/// The address of the lane (an additional, faster connection) that the request `message` offers. `bytes` is
/// the encoded request.
pub fn offered_lane(message: &Message, bytes: &[u8]) -> Option<LaneAddress> {
    read_lane_trailer(bytes.get(usize::try_from(message.encoded_len()).ok()?..)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ProtocolVersion;
    use crate::wire::tests::smallest_messages;

    /// A reader that does not know the offer finds the same request.
    #[test]
    fn offers_follow_the_fields_of_a_request() {
        let lane = LaneAddress([7; 32]);
        for version in ProtocolVersion::ALL {
            for message in smallest_messages(version) {
                if !matches!(message, Message::FetchVotes(_) | Message::FetchCheckpoint(_)) {
                    continue;
                }
                let plain = message.encode().unwrap();
                let bytes = offer_lane(&plain, &lane);
                assert_eq!(Message::decode(&bytes).as_ref(), Ok(&message));
                assert_eq!(offered_lane(&message, &bytes), Some(lane));
                assert_eq!(offered_lane(&message, &plain), None);
            }
        }
    }

    #[test]
    fn damaged_trailers_are_none() {
        let whole = lane_trailer(&LaneAddress([7; 32]));
        for at in 0..whole.len() {
            let mut damaged = whole.to_vec();
            damaged[at] ^= 1;
            assert_eq!(read_lane_trailer(&damaged), None, "byte {at}");
            assert_eq!(read_lane_trailer(&whole[..at]), None);
            assert!(may_be_lane_trailer(&whole[..at]));
        }
        assert!(!may_be_lane_trailer(b"RSLLANE2"));
    }
}
