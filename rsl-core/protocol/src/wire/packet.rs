//! Encodes and decodes packets. A packet is a 20-byte header followed by a message. The header holds the
//! size, two zero words and the checksum.

use bytes::{Buf as _, BufMut, Bytes, BytesMut};

use super::header::CHECKSUM_FROM;
use super::{Checksum, DecodeError, EncodeError, checksum};

/// Size of the packet header [WIRE-45].
pub const PACKET_HEADER_SIZE: usize = 20;
/// The highest message limit, in MiB. Larger settings are capped at this value [HARD-2].
pub(crate) const MAX_MESSAGE_MIB: u64 = 2047;
/// From this size on, combining checksums is faster than computing the checksum of the bytes again.
const COMBINE_FROM: usize = 32 * 1024;
/// The position of the checksum in the packet header.
const CHECKSUM_AT: usize = 12;

/// Converts the configured message limit, in MiB, into the maximum size of a whole packet, in
/// bytes [WIRE-50] [HARD-2].
#[must_use]
pub const fn packet_limit(mebibytes: u64) -> u64 {
    let mebibytes = if mebibytes > MAX_MESSAGE_MIB { MAX_MESSAGE_MIB } else { mebibytes };
    mebibytes * 1_048_576 + 1024
}

/// Builds the packet header for an encoded message [WIRE-45] [WIRE-46] [WIRE-47]. `tail` is an optional
/// precomputed checksum of the bytes after the message's checksum field, which saves reading them again. Pass
/// it only if it is known to be correct, as for a vote that was verified or built locally.
///
/// # Errors
/// If the size needs more than 32 bits.
pub fn packet_header(message: &[u8], tail: Option<u64>) -> Result<[u8; PACKET_HEADER_SIZE], EncodeError> {
    let length = (PACKET_HEADER_SIZE + message.len()) as u64;
    let size = u32::try_from(length).map_err(|_| EncodeError::TooLong { what: "packet", length })?;
    let mut header = [0; PACKET_HEADER_SIZE];
    header[..4].copy_from_slice(&size.to_le_bytes());
    let mut sum = Checksum::new();
    sum.update(&header);
    match (tail, message.split_at_checked(CHECKSUM_FROM)) {
        (Some(tail), Some((head, rest))) if rest.len() >= COMBINE_FROM => {
            sum.update(head);
            sum.append(tail, rest.len() as u64);
        }
        _ => sum.update(message),
    }
    header[CHECKSUM_AT..].copy_from_slice(&sum.value().to_le_bytes());
    Ok(header)
}

/// The whole packet for an encoded message.
///
/// # Errors
/// As [`packet_header`].
pub fn encode_packet(message: &[u8]) -> Result<Bytes, EncodeError> {
    let header = packet_header(message, None)?;
    let mut out = BytesMut::with_capacity(header.len() + message.len());
    out.put_slice(&header);
    out.put_slice(message);
    Ok(out.freeze())
}

/// Splits a byte stream into packets. It allocates memory for received bytes only, not for the size that a
/// header claims [HARD-1].
#[derive(Debug)]
pub struct PacketDecoder {
    limit: u64,
    buffer: BytesMut,
    /// The error that ended the decoding. Every later call of `poll` returns this error again.
    failed: Option<DecodeError>,
}

impl PacketDecoder {
    /// A decoder for packets of at most `limit` bytes: see [`packet_limit`].
    #[must_use]
    pub fn new(limit: u64) -> PacketDecoder {
        PacketDecoder { limit, buffer: BytesMut::new(), failed: None }
    }

    /// Raises the maximum packet size to `limit` bytes. Does nothing if the current maximum is higher.
    pub fn raise_limit(&mut self, limit: u64) {
        self.limit = self.limit.max(limit);
    }

    /// Adds received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        if self.failed.is_none() {
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// The buffer of received bytes.
    #[cfg(test)]
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The number of received bytes that `poll` has not returned yet.
    #[must_use]
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// The message in the next complete packet; `None` if more bytes are needed [WIRE-20].
    ///
    /// # Errors
    /// If the header has an invalid size [WIRE-48], or a complete packet has a wrong checksum. The caller
    /// must then close the connection, because the decoder ignores all later bytes [WIRE-49].
    pub fn poll(&mut self) -> Result<Option<Bytes>, DecodeError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let result = self.next();
        if let Err(error) = &result {
            self.failed = Some(error.clone());
            self.buffer = BytesMut::new();
        }
        result
    }

    fn next(&mut self) -> Result<Option<Bytes>, DecodeError> {
        let Some(&[s0, s1, s2, s3, ..]) = self.buffer.first_chunk::<PACKET_HEADER_SIZE>() else {
            return Ok(None);
        };
        let size = u32::from_le_bytes([s0, s1, s2, s3]);
        if u64::from(size) < PACKET_HEADER_SIZE as u64 || u64::from(size) > self.limit {
            return Err(DecodeError::BadPacketSize { size, limit: self.limit });
        }
        let length = size as usize;
        if self.buffer.len() < length {
            return Ok(None);
        }
        let mut packet = self.buffer.split_to(length);
        // The checksum covers the packet with a zeroed checksum field.
        let mut found = [0; 8];
        found.swap_with_slice(&mut packet[CHECKSUM_AT..PACKET_HEADER_SIZE]);
        let found = u64::from_le_bytes(found);
        let expected = checksum(&packet);
        if expected != found {
            return Err(DecodeError::BadChecksum { expected, found });
        }
        packet.advance(PACKET_HEADER_SIZE);
        Ok(Some(packet.freeze()))
    }
}
