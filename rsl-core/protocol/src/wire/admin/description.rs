//! What a replica tells a tool about itself.

use bytes::{BufMut as _, BytesMut};

use super::{LAYOUT, put_text, read_text};
use crate::types::{Ballot, Decree, MemberId, MemberSet};
use crate::wire::codec::{CookieLimit, Reader, encode_member_set, put_ballot, put_member_id};
use crate::wire::{DecodeError, EncodeError};

/// A replica's description of itself and of its set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    /// The replica's member id.
    pub member: MemberId,
    /// The number of the newest configuration that the replica has applied.
    pub configuration: u32,
    /// The members of `configuration`.
    pub members: MemberSet,
    /// The primary that the replica follows, or the replica itself if it is primary. Empty if there is none.
    pub primary: MemberId,
    /// The newest decree that the replica has accepted.
    pub accepted: Decree,
    /// The last decree that the replica knows to be chosen.
    pub passed: Decree,
    /// The decree of the replica's newest checkpoint, or 0 if it has none.
    pub checkpoint: Decree,
    /// Why the replica is not ready. Empty if it is ready.
    pub unready: String,
    /// The replica's setting `admin`. Empty if the setting is off.
    pub admin: String,
    /// The members that have recently acknowledged a vote, each with the acknowledged decree. Only a primary
    /// fills this list.
    pub followers: Vec<(MemberId, Decree)>,
}

impl Description {
    pub(super) fn put(&self, out: &mut BytesMut) -> Result<(), EncodeError> {
        put_member_id(self.member, LAYOUT, out)?;
        out.put_u32_le(self.configuration);
        encode_member_set(&self.members, LAYOUT, CookieLimit::OwnLog, out)?;
        put_member_id(self.primary, LAYOUT, out)?;
        for decree in [self.accepted, self.passed, self.checkpoint] {
            out.put_u64_le(decree.0);
        }
        put_text(&self.unready, out);
        put_text(&self.admin, out);
        out.put_u64_le(self.followers.len() as u64);
        for (member, decree) in &self.followers {
            put_member_id(*member, LAYOUT, out)?;
            out.put_u64_le(decree.0);
        }
        Ok(())
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Description, DecodeError> {
        let mut description = Description {
            member: reader.member_id(LAYOUT)?,
            configuration: reader.u32("configuration")?,
            members: reader.member_set(LAYOUT, CookieLimit::OwnLog)?,
            primary: reader.member_id(LAYOUT)?,
            accepted: Decree(reader.u64("accepted decree")?),
            passed: Decree(reader.u64("passed decree")?),
            checkpoint: Decree(reader.u64("checkpoint")?),
            unready: read_text(reader)?,
            admin: read_text(reader)?,
            followers: Vec::new(),
        };
        for _ in 0..reader.u64("number of followers")? {
            description.followers.push((reader.member_id(LAYOUT)?, Decree(reader.u64("decree")?)));
        }
        Ok(description)
    }
}

/// Whether a replica leads, as a majority has told it after the request arrived [V7-67].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The replica's description, taken after it has asked the majority. If `ballot` is set, `passed` covers
    /// every request that the set had acknowledged before.
    pub description: Description,
    /// The ballot under which it leads. `None` if it is not primary, or no majority has confirmed that.
    pub ballot: Option<Ballot>,
    /// The last decree that it has applied. A member can take over only when that has reached `passed`.
    pub applied: Decree,
}

impl Leadership {
    pub(super) fn put(&self, out: &mut BytesMut) -> Result<(), EncodeError> {
        put_ballot(self.ballot.unwrap_or(Ballot::EMPTY), LAYOUT, out)?;
        out.put_u64_le(self.applied.0);
        self.description.put(out)
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Leadership, DecodeError> {
        let ballot = Some(reader.ballot(LAYOUT)?).filter(|ballot| *ballot != Ballot::EMPTY);
        let applied = Decree(reader.u64("applied decree")?);
        Ok(Leadership { description: Description::read(reader)?, ballot, applied })
    }
}
