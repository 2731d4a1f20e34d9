//! The identity file: the set, member and addresses that a data directory belongs to. Legacy directories do not
//! have it.

use std::net::Ipv4Addr;

use bytes::{BufMut, Bytes, BytesMut};

use crate::types::{DirectoryId, MemberId, ProtocolVersion, SetClaim};
use crate::wire::codec::{Reader, put_member_id};
use crate::wire::{DecodeError, checksum, put_claim, read_claim};

const MAGIC: &[u8; 8] = b"RSLIDENT";
/// The layout that this version of the library writes. Later ones may add fields before the checksum.
const FORMAT: u16 = 1;
/// The size of all fields that this version of the library knows.
const SIZE: usize = 215;

/// The contents of the identity file [V7-25].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The identity of the directory.
    pub directory: DirectoryId,
    /// The member whose history the directory contains.
    pub member: MemberId,
    /// What the member knows about the identity of its set.
    pub claim: SetClaim,
    /// When the identity of the set was settled, in seconds since 1970; 0 if it is not settled.
    pub settled_at: u64,
    /// The address that this member was last started with.
    pub ip: Ipv4Addr,
    /// The packet port that this member was last started with.
    pub rsl_port: u16,
    /// The learn port that this member was last started with.
    pub learn_port: u16,
}

/// Why an identity file is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The file is not an identity file.
    #[error("not an identity file")]
    Magic,
    /// A field does not decode, or the checksum is wrong.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The file does not name a directory.
    #[error("it names no directory")]
    NoDirectory,
}

impl Identity {
    /// The same with another claim about the set.
    #[must_use]
    pub const fn claiming(self, claim: SetClaim, settled_at: u64) -> Identity {
        Identity { claim, settled_at, ..self }
    }

    /// The identity of a directory that is used for the first time.
    #[must_use]
    pub const fn new(
        directory: DirectoryId,
        member: MemberId,
        ip: Ipv4Addr,
        rsl_port: u16,
        learn_port: u16,
    ) -> Identity {
        let claim = SetClaim { settled: None, proposal: None };
        Identity { directory, member, claim, settled_at: 0, ip, rsl_port, learn_port }
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(SIZE);
        out.put_slice(MAGIC);
        out.put_u16_le(FORMAT);
        out.put_slice(&self.directory.to_bytes());
        put_member_id(self.member, ProtocolVersion::V6, &mut out).expect("version 6 can encode every id");
        put_claim(&self.claim, &mut out);
        out.put_u64_le(self.settled_at);
        out.put_slice(&self.ip.octets());
        out.put_u16_le(self.rsl_port);
        out.put_u16_le(self.learn_port);
        let sum = checksum(&out);
        out.put_u64_le(sum);
        assert_eq!(out.len(), SIZE, "size of an identity file");
        out.freeze()
    }

    /// Decodes the file. The checksum is the last field in every layout.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn decode(bytes: &Bytes) -> Result<Identity, IdentityError> {
        let mut reader = Reader::new(bytes);
        if reader.array::<8>("magic")? != *MAGIC {
            return Err(IdentityError::Magic);
        }
        reader.skip("fields", SIZE as u64 - 8)?;
        let (fields, sum) = bytes.split_at(bytes.len() - 8);
        let expected = checksum(fields);
        let found = sum.first_chunk::<8>().map_or(0, |sum| u64::from_le_bytes(*sum));
        if expected != found {
            return Err(DecodeError::BadChecksum { expected, found }.into());
        }
        let mut reader = Reader::new(bytes);
        reader.skip("magic and format", 10)?;
        let directory = DirectoryId::from_bytes(reader.array("directory id")?);
        Ok(Identity {
            directory: directory.ok_or(IdentityError::NoDirectory)?,
            member: reader.member_id(ProtocolVersion::V6)?,
            claim: read_claim(&mut reader)?,
            settled_at: reader.u64("settled at")?,
            ip: Ipv4Addr::from(reader.array::<4>("address")?),
            rsl_port: reader.u16("rsl port")?,
            learn_port: reader.u16("learn port")?,
        })
    }
}
