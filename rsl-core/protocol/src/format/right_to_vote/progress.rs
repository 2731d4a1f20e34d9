//! The progress file, which records a decree that the directory's log is known to have reached. Legacy
//! directories do not have this file.

use bytes::{BufMut, Bytes, BytesMut};

use crate::types::{Decree, Position, ProtocolVersion};
use crate::wire::checksum;
use crate::wire::codec::{Reader, put_ballot};

/// The name of the progress file, which records how far the log has reached. Legacy replicas do not use this
/// file.
pub const PROGRESS_FILE: &str = "progress.dat";
/// The empty file with which an operator lets a member vote although it may have lost data.
pub const VOUCH_FILE: &str = "vouched";

const MAGIC: &[u8] = b"RSLPROG1";

/// A lower bound on how far a member's log has reached. Because it is only a lower bound, a stale or missing
/// progress file is safe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The number of the configuration when this progress was recorded.
    pub configuration: u32,
    /// A committed decree that was stored in the log. If the log now ends before this decree, the log is
    /// incomplete.
    pub chosen: Decree,
    /// The decree in the name of the newest non-empty log file, if known.
    pub log: Option<Decree>,
    /// The position of the last vote in a damaged log. Set only if all damage was before that vote. Once the
    /// replica has caught up to this position, no vote is missing.
    pub newest: Option<Position>,
    /// The file was found damaged. It proves only that the directory has been in use.
    pub is_damaged: bool,
}

impl Progress {
    /// The value to use if the progress file is damaged. It shows only that the directory has been in use.
    pub const DAMAGED: Progress =
        Progress { configuration: 0, chosen: Decree::ZERO, log: None, newest: None, is_damaged: true };

    /// Returns a copy with `newest` cleared. Used when the data loss turns out to be larger than the visible
    /// damage in the log.
    #[must_use]
    pub const fn without_newest(self) -> Progress {
        Progress { newest: None, ..self }
    }

    /// The size of the file. The file is smaller than a sector, so that it can be overwritten in place.
    pub const SIZE: usize = 115;

    /// Encodes the file. The fields, with their sizes in bytes, are: "RSLPROG1"; `configuration` (4);
    /// `chosen` (8); a presence flag and `log` (1 + 8); a presence flag and the decree and ballot of `newest`
    /// (1 + 8 + 4 + 64); `is_damaged` (1); and a checksum of all preceding bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let newest = self.newest.unwrap_or_default();
        let mut out = BytesMut::with_capacity(Progress::SIZE);
        out.put_slice(MAGIC);
        out.put_u32_le(self.configuration);
        out.put_u64_le(self.chosen.0);
        out.put_u8(self.log.is_some().into());
        out.put_u64_le(self.log.unwrap_or_default().0);
        out.put_u8(self.newest.is_some().into());
        out.put_u64_le(newest.decree.0);
        put_ballot(newest.ballot, ProtocolVersion::V6, &mut out).expect("version 6 can encode every id");
        out.put_u8(self.is_damaged.into());
        let sum = checksum(&out);
        out.put_u64_le(sum);
        assert_eq!(out.len(), Progress::SIZE, "size of a progress file");
        out.freeze()
    }

    /// Decodes the file. `None` if it is damaged, as it may be after a power failure.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Progress> {
        let (fields, sum) = bytes.get(..Progress::SIZE)?.split_last_chunk::<8>()?;
        if !fields.starts_with(MAGIC) || checksum(fields).to_le_bytes() != *sum {
            return None;
        }
        let mut reader = Reader::new(bytes);
        reader.skip("magic", MAGIC.len() as u64).ok()?;
        let configuration = reader.u32("configuration").ok()?;
        let chosen = Decree(reader.u64("chosen decree").ok()?);
        let has_log = reader.u8("flag").ok()? != 0;
        let log = Decree(reader.u64("log").ok()?);
        let has_newest = reader.u8("flag").ok()? != 0;
        let decree = Decree(reader.u64("decree").ok()?);
        let newest = Position::new(decree, reader.ballot(ProtocolVersion::V6).ok()?);
        Some(Progress {
            configuration,
            chosen,
            log: has_log.then_some(log),
            newest: has_newest.then_some(newest),
            is_damaged: reader.u8("flag").ok()? != 0,
        })
    }
}
