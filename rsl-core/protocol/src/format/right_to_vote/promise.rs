//! The promise file. It stores a promised ballot outside the log, and records whether data was lost. Legacy
//! directories do not have this file.

use bytes::{BufMut, Bytes, BytesMut};

use crate::types::{Ballot, Decree, MemberId, Position, ProtocolVersion};
use crate::wire::codec::{Reader, put_ballot};
use crate::wire::{DecodeError, checksum};

/// What a replica must remember, but cannot recover from its logs and checkpoints after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Promise {
    /// The highest ballot that was promised or accepted. Checkpoints of versions 1 and 2 do not contain it
    /// [HARD-41] [HARD-370].
    pub promised: Ballot,
    /// The position of the newest accepted vote that was lost when part of the log became
    /// unreadable [HARD-374].
    pub relearn: Option<Position>,
}

/// Why a promise file is invalid. An invalid file means that a promise is lost, so the replica must not
/// start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PromiseError {
    /// The file is not a promise file.
    #[error("not a promise file")]
    Magic,
    /// A field cannot be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

const MAGIC: &[u8] = b"RSLPROM1";

impl Promise {
    /// Returns a marker value for the `relearn` field, which means that any part of the directory's data may
    /// have been lost. Every release that reads this file refuses to vote while the marker is set.
    /// `configuration` is the configuration in which the loss was detected, or 0.
    #[must_use]
    pub const fn all_lost(configuration: u32) -> Position {
        Position::new(Decree(u64::MAX), Ballot::new(configuration, MemberId::EMPTY))
    }

    /// Like [`all_lost`](Self::all_lost), but the loss happened before `configuration` began, so the member
    /// may vote from that configuration on.
    pub fn lost_before(configuration: u32) -> Position {
        Position::new(Decree(u64::MAX), Ballot::new(configuration, MemberId::from_number(1)))
    }

    /// Extracts the configuration number from a [`lost_before`](Self::lost_before) marker. Returns `None` for
    /// any other value.
    pub(crate) fn known_from(relearn: Position) -> Option<u32> {
        Promise::lost_in(relearn).filter(|number| relearn == Promise::lost_before(*number))
    }

    /// Extracts the configuration number from a data-loss marker such as [`all_lost`](Self::all_lost).
    /// Returns `None` for an ordinary position.
    #[must_use]
    pub fn lost_in(relearn: Position) -> Option<u32> {
        (relearn.decree == Decree(u64::MAX)).then_some(relearn.ballot.id)
    }

    /// Combines two promises by taking the higher value of each field.
    #[must_use]
    pub fn merge(self, other: Promise) -> Promise {
        let relearn = match (self.relearn, other.relearn) {
            (Some(own), Some(others)) => Some(merge_losses(own, others)),
            (own, others) => own.or(others),
        };
        Promise { promised: self.promised.max(other.promised), relearn }
    }

    /// Encodes the file. The fields, with their sizes in bytes, are: "RSLPROM1"; the `promised` ballot (4 +
    /// 64); a presence flag, the decree (8) and the ballot (4 + 64) of `relearn`; and a checksum of all
    /// preceding bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let put = |ballot, out: &mut BytesMut| {
            put_ballot(ballot, ProtocolVersion::V6, out).expect("version 6 can encode every id");
        };
        let relearn = self.relearn.unwrap_or_default();
        let mut out = BytesMut::new();
        out.put_slice(MAGIC);
        put(self.promised, &mut out);
        out.put_u8(self.relearn.is_some().into());
        out.put_u64_le(relearn.decree.0);
        put(relearn.ballot, &mut out);
        let sum = checksum(&out);
        out.put_u64_le(sum);
        out.freeze()
    }

    /// Decodes the contents of the file.
    ///
    /// # Errors
    /// If they are damaged.
    pub fn decode(bytes: &Bytes) -> Result<Promise, PromiseError> {
        let mut reader = Reader::new(bytes);
        if reader.take("magic", MAGIC.len() as u64)? != MAGIC {
            return Err(PromiseError::Magic);
        }
        let promised = reader.ballot(ProtocolVersion::V6)?;
        let has_relearn = reader.u8("flag")? != 0;
        let decree = Decree(reader.u64("decree")?);
        let position = Position::new(decree, reader.ballot(ProtocolVersion::V6)?);
        let expected = checksum(&bytes[..reader.offset()]);
        let found = reader.u64("checksum")?;
        if expected != found {
            return Err(DecodeError::BadChecksum { expected, found }.into());
        }
        Ok(Promise { promised, relearn: has_relearn.then_some(position) })
    }
}

/// Combines two values of `Promise::relearn`.
fn merge_losses(one: Position, other: Position) -> Position {
    match (Promise::lost_in(one), Promise::lost_in(other)) {
        // A data-loss marker is not the position of a vote, and overrides any position.
        (Some(_), None) => one,
        (None, Some(_)) => other,
        // With pipelining, a later vote may have a lower decree, so take the highest decree and the highest
        // ballot separately.
        _ => Position::new(one.decree.max(other.decree), one.ballot.max(other.ballot)),
    }
}
