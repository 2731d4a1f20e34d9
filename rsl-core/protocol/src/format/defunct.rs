//! The file `defunct.txt`, which stores the number of the newest configuration that is known to be defunct: a
//! later configuration has begun to vote.

/// Reads `defunct.txt`: its first four bytes, or 0 if there are fewer [STOR-7].
#[must_use]
pub fn decode_defunct(bytes: &[u8]) -> u32 {
    bytes.first_chunk::<4>().map_or(0, |number| u32::from_le_bytes(*number))
}

/// The four bytes of `defunct.txt` [STOR-7].
#[must_use]
pub const fn encode_defunct(number: u32) -> [u8; 4] {
    number.to_le_bytes()
}
