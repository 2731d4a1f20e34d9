//! Recognises the reference host's application state in a checkpoint.
//!
//! The state of any other application is opaque. It is not reported, and a restart is assumed to
//! accept it.

use std::io::{self, ErrorKind, Read};

use serde_json::{Value, json};

use super::checkpoint::BodyReader;
use crate::common::host_state::{HostState, check_padding};

const MAGIC: &[u8; 8] = b"RSLORCL1";
/// The size of the fixed header: the magic, four numbers and a length.
const HEADER_LEN: usize = 44;
/// Longest `last` that the host keeps, in bytes.
const MAX_LAST_LEN: u32 = 4096;
/// Bytes of `last` that are shown.
const SHOWN_BYTES: usize = 64;

/// The state as JSON, with the field names of the golden manifests.
#[must_use]
pub fn state_json(state: &HostState) -> Value {
    json!({
        "count": state.count,
        "hash": format!("{:016x}", state.hash),
        "lastSeq": state.last_seq,
        "pad": state.pad,
        "lastLen": state.last.len(),
        "last": hex::encode(&state.last[..state.last.len().min(SHOWN_BYTES)]),
    })
}

/// The application data in a checkpoint body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// A state that the reference host loads.
    Host(HostState),
    /// A reference host state that the host would refuse to load, with the reason.
    DamagedHost(String),
    /// The state of another application.
    Foreign,
}

impl Payload {
    /// Classifies the data of a checkpoint body, ignoring block checksums.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(body: BodyReader) -> io::Result<Payload> {
        let data_len = body.data_len();
        Payload::read_data(body, data_len)
    }

    /// Like [`Payload::read`], but reads `data_len` bytes of data from `body`.
    ///
    /// # Errors
    /// When the data cannot be read.
    pub fn read_data(mut body: impl Read, data_len: u64) -> io::Result<Payload> {
        let mut header = [0; HEADER_LEN];
        let filled = read_up_to(&mut body, &mut header)?;
        let has_magic = header.starts_with(MAGIC);
        if filled < HEADER_LEN {
            return Ok(if has_magic { damaged("it ends within its numbers") } else { Payload::Foreign });
        }
        let number =
            |offset: usize| header[offset..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let last_len = header[40..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
        let pad = number(32);
        let needed = pad.checked_add(HEADER_LEN as u64 + u64::from(last_len));
        if !has_magic {
            // If the lengths match, this is a reference host state with a damaged magic.
            let fits = last_len <= MAX_LAST_LEN && needed == Some(data_len);
            return Ok(if fits { damaged("its magic is wrong") } else { Payload::Foreign });
        }
        if last_len > MAX_LAST_LEN || needed.is_none_or(|needed| needed > data_len) {
            return Ok(damaged("its lengths go beyond the data"));
        }
        let mut last = vec![0; last_len as usize];
        body.read_exact(&mut last)?;
        match check_padding(&mut body, pad) {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
                return Ok(damaged("its padding is wrong"));
            }
            Err(error) => return Err(error),
        }
        Ok(Payload::Host(HostState { count: number(8), hash: number(16), last_seq: number(24), pad, last }))
    }
}

fn damaged(reason: &str) -> Payload {
    Payload::DamagedHost(reason.into())
}

fn read_up_to(body: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match body.read(&mut buffer[filled..])? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(filled)
}
