//! The state machine of every test host: chiefly a request count and a hash over all requests.
//!
//! `rsl replica` runs it, the storage tests restore it from files, and the conformance checks
//! compare hosts in other languages against it. The tests below use hashes recorded by legacy
//! hosts.

use std::io::{self, Read, Write};

use rsl_core::types::Configuration;
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{CheckpointReader, RestoreTarget, SaveAnswer};

/// FNV-1a, 64 bits.
const FNV_OFFSET: u64 = 14_695_981_039_346_656_037;
const FNV_PRIME: u64 = 1_099_511_628_211;
const MAGIC: &[u8; 8] = b"RSLORCL1";
/// The size of the fixed header: the magic, four numbers and a length.
const HEADER_LEN: usize = 44;
/// The maximum length of `last`, in bytes.
const MAX_LAST_LEN: usize = 4096;
/// The prefix of a request that sets the padding.
pub const PAD: &[u8; 4] = b"\0PAD";
/// The request that asks for a checkpoint.
pub const SAVE: &[u8; 4] = b"\0SAV";

/// The request that sets the padding.
#[must_use]
pub fn pad_request(pad: u64) -> Vec<u8> {
    [&PAD[..], &pad.to_le_bytes()].concat()
}

/// The state that every replica of a set agrees on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostState {
    /// Requests executed.
    pub count: u64,
    /// The hash of all executed requests.
    pub hash: u64,
    /// The sequence number of the last request.
    pub last_seq: u64,
    /// Bytes of padding in a checkpoint.
    pub pad: u64,
    /// The first 4096 bytes of the last request.
    pub last: Vec<u8>,
}

impl Default for HostState {
    fn default() -> HostState {
        HostState { count: 0, hash: FNV_OFFSET, last_seq: 0, pad: 0, last: Vec::new() }
    }
}

fn hash_bytes(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME))
}

const fn pad_byte(offset: u64) -> u8 {
    offset.wrapping_mul(131).wrapping_add(7).to_le_bytes()[0]
}

impl HostState {
    /// Executes a request; returns whether it asks for a checkpoint.
    pub fn apply(&mut self, seq: u64, request: &[u8]) -> bool {
        let length = u32::try_from(request.len()).unwrap_or(u32::MAX);
        self.hash = hash_bytes(hash_bytes(self.hash, &length.to_le_bytes()), request);
        self.count += 1;
        self.last_seq = seq;
        request[..request.len().min(MAX_LAST_LEN)].clone_into(&mut self.last);
        if let Some(pad) = request.strip_prefix(PAD).and_then(|rest| rest.first_chunk()) {
            self.pad = u64::from_le_bytes(*pad);
        }
        request.starts_with(SAVE)
    }

    /// Writes the checkpoint payload.
    ///
    /// # Errors
    /// If writing to `out` fails.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut header = MAGIC.to_vec();
        for number in [self.count, self.hash, self.last_seq, self.pad] {
            header.extend_from_slice(&number.to_le_bytes());
        }
        let length = u32::try_from(self.last.len()).unwrap_or(u32::MAX);
        header.extend_from_slice(&length.to_le_bytes());
        header.extend_from_slice(&self.last);
        out.write_all(&header)?;
        let mut offset = 0;
        while offset < self.pad {
            let end = self.pad.min(offset + 64 * 1024);
            let chunk: Vec<u8> = (offset..end).map(pad_byte).collect();
            out.write_all(&chunk)?;
            offset = end;
        }
        Ok(())
    }

    /// The checkpoint payload.
    #[must_use]
    pub fn payload(&self) -> Vec<u8> {
        let mut payload = Vec::new();
        // Writing into memory does not fail.
        self.write_to(&mut payload).unwrap_or_default();
        payload
    }

    /// Reads a checkpoint payload, checking the magic, every length and every padding byte. If
    /// `size` is given, the payload must have exactly that size.
    ///
    /// # Errors
    /// A short description of what is wrong with the payload.
    pub fn read_from(input: &mut dyn Read, size: Option<u64>) -> Result<HostState, &'static str> {
        let mut header = [0; HEADER_LEN];
        input.read_exact(&mut header).map_err(|_| "short header")?;
        if !header.starts_with(MAGIC) {
            return Err("bad magic");
        }
        let number =
            |offset: usize| header[offset..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let length = header[40..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes)) as usize;
        if length > MAX_LAST_LEN {
            return Err("bad last length");
        }
        let mut last = vec![0; length];
        input.read_exact(&mut last).map_err(|_| "short last")?;
        let pad = number(32);
        if size.is_some() && size != pad.checked_add((HEADER_LEN + length) as u64) {
            return Err("bad size");
        }
        check_padding(input, pad).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => "bad pad",
            _ => "short pad",
        })?;
        Ok(HostState { count: number(8), hash: number(16), last_seq: number(24), pad, last })
    }
}

impl RestoreTarget for HostState {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        *self = HostState::default();
        let Some(reader) = state else { return true };
        // Pass no size, because the legacy host accepts trailing bytes after the payload.
        match HostState::read_from(&mut io::BufReader::new(reader), None) {
            Ok(state) => {
                *self = state;
                true
            }
            Err(_) => false,
        }
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        let decree = vote.decree().0;
        let mut asks_to_save = false;
        for request in vote.requests() {
            asks_to_save |= self.apply(decree, &request);
        }
        asks_to_save
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, into: &mut dyn Write) -> SaveAnswer {
        match self.write_to(into) {
            Ok(()) => SaveAnswer::Saved,
            Err(_) => SaveAnswer::Failed,
        }
    }
}

/// Reads and checks the padding.
///
/// # Errors
/// `InvalidData` for a wrong byte, `UnexpectedEof` for missing bytes, and any error from `input`.
pub(crate) fn check_padding(input: &mut dyn Read, pad: u64) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    let mut offset = 0;
    while offset < pad {
        let wanted = usize::try_from(pad - offset).unwrap_or(usize::MAX).min(buffer.len());
        input.read_exact(&mut buffer[..wanted])?;
        for byte in &buffer[..wanted] {
            if *byte != pad_byte(offset) {
                return Err(io::ErrorKind::InvalidData.into());
            }
            offset += 1;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected hashes come from a legacy host that executed the same requests.
    #[test]
    fn the_hash_is_that_of_the_legacy_host() {
        let mut state = HostState::default();
        assert!(!state.apply(2, b"hello"));
        assert_eq!(state.hash, 0x578b_e629_69f4_2978);
        state.apply(3, &[0xa1]);
        assert_eq!(state.hash, 0xc6fd_ca55_f3ee_7ef8);
        assert_eq!((state.count, state.last_seq, &state.last[..]), (2, 3, &[0xa1][..]));
        assert!(state.apply(4, SAVE));
        assert!(!state.apply(5, b"\0PAD\x05\0\0\0\0\0\0\0"));
        assert_eq!(state.pad, 5);
        // Too short to carry a number.
        state.apply(6, b"\0PAD\x09\0\0");
        assert_eq!(state.pad, 5);
    }

    #[test]
    fn a_payload_is_checked_to_the_last_byte() {
        let mut state = HostState::default();
        state.apply(1, &[9; 5000]);
        state.apply(2, b"\0PAD\x00\x02\0\0\0\0\0\0");
        let payload = state.payload();
        let load = |payload: &[u8]| HostState::read_from(&mut &payload[..], Some(payload.len() as u64));
        assert_eq!(load(&payload), Ok(state));
        assert_eq!(load(&payload[..20]), Err("short header"));
        assert_eq!(load(&payload[..payload.len() - 1]), Err("bad size"));
        for (offset, error) in [(0, "bad magic"), (43, "bad last length"), (payload.len() - 1, "bad pad")] {
            let mut wrong = payload.clone();
            wrong[offset] ^= 0x40;
            assert_eq!(load(&wrong), Err(error), "byte {offset}");
        }
    }
}
