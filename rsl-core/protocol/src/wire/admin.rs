//! The requests of operators' tools, and their answers. A connection carries one request and one answer. Each
//! consists of `RSLADMIN`, a length of four bytes, a byte for the kind, and the fields of that kind.

mod description;
mod findings;
mod kinds;

use std::io::{self, Read};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{CookieLimit, Reader, encode_member_set, put_member_id};
use super::parcel::{Field, bodies};
use super::{DecodeError, EncodeError, Obstacle};
use crate::types::{Decree, MemberId, MemberSet, Node, ProtocolVersion, SetId};
pub use description::{Description, Leadership};
pub use findings::Findings;
use kinds::{answer, request};

/// The first bytes of every request and answer. No other message of the learn port begins with them.
pub const MAGIC: &[u8; 8] = b"RSLADMIN";
/// The size of the prefix of every request and answer: the magic bytes and the length field.
pub const HEAD: usize = 12;
/// The maximum length of the member list that an operator can request.
pub const MAX_LISTED: usize = 64;
/// The longest request. It has room for `MAX_LISTED` members with the longest host names.
pub const MAX_REQUEST: u32 = 32 << 10;
/// The longest answer: the description of the largest set.
pub const MAX_ANSWER: u32 = 32 << 20;
/// The keep-alive bytes. The replica that serves a [`Request::Copy`] sends them while it has no data ready:
/// before its answer, and between the pieces of the state.
pub const KEEP_ALIVE: [u8; 4] = [0xFF; 4];
/// Member ids and member sets are encoded as in this protocol version.
const LAYOUT: ProtocolVersion = ProtocolVersion::V6;

/// What a tool asks of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Asks for a [`Description`]. The request needs no permission, because the learn port serves the whole
    /// state anyway.
    Describe,
    /// Changes the members. The reply is sent once the change is committed.
    Change {
        /// What changes.
        edit: Edit,
        /// Makes the change even if no majority of the new set participates.
        force: bool,
    },
    /// Begins to hand leadership to this member.
    Transfer(MemberId),
    /// Like `Transfer`, for a primary that is about to be restarted. It does not override the priorities.
    /// Release 2.0.0 reads it as a `Transfer`.
    TransferForRestart(MemberId),
    /// Begins to save a checkpoint of this decree or a later one.
    Checkpoint(Decree),
    /// Asks a primary to copy a checkpoint of this decree or a later one from another member. A replica that
    /// is not primary, or is the only voter, saves the checkpoint itself.
    CopyCheckpoint(Decree),
    /// Requests a copy of the application's state on disk, with keep-alives. A member needs no permission for
    /// it. A backup needs one, and gets the newest checkpoint if the state is in memory.
    Copy {
        /// The decree that the copied state must include. `None` requests a backup.
        at_least: Option<Decree>,
        /// The longest time for which the serving replica may send nothing, in milliseconds.
        pause_ms: u32,
        /// True if another member is already preparing the same copy for the requester. A primary then
        /// refuses the request rather than pause its execution.
        is_spare: bool,
    },
    /// A [`Copy`](Request::Copy) that also names the identity of the requester's set. A replica of another
    /// set refuses the request [V7-45].
    CopyWithin {
        /// The identity of the set. It is encoded after the other fields.
        set: SetId,
        /// The decree that the copied state must include.
        at_least: Decree,
        /// See the field `pause_ms` of [`Copy`](Request::Copy).
        pause_ms: u32,
        /// See the field `is_spare` of [`Copy`](Request::Copy).
        is_spare: bool,
    },
    /// Asks for the replica's [`Findings`]. Like [`Describe`](Request::Describe), the request needs no
    /// permission.
    Findings,
    /// Tells the primary to ask all members for a digest of their state.
    Check,
    /// Discards the state of the receiver's application, and copies the state of the named member.
    TakeState(MemberId),
    /// Declares the receiver's state to be the correct one. The declaration expires after a few seconds, so
    /// the tool repeats it until the other members have copied that state.
    ChooseState,
    /// Tells the primary to reset the time of the set to the time that a majority of the members' clocks
    /// show.
    ResetTime,
    /// Lets the version of the set rise to that of the receiver's build. The order expires after a few
    /// seconds, so the tool repeats it until the version has risen.
    FinishUpgrade,
    /// Requests a membership change, and may be sent to any member. The reply is [`Wanted`] once the set has
    /// stored the request or completed the change. If that takes more than a few seconds, the reply is
    /// [`Answer::Waits`], and the tool must retry.
    Wish {
        /// What changes.
        edit: Edit,
        /// True if this is a retry. The earlier attempt may already have made the change.
        is_repeated: bool,
    },
    /// Asks for the current and the requested members ([`Wanted`]). Like [`Describe`](Request::Describe), the
    /// request needs no permission.
    Wanted,
    /// Resumes a [`Copy`](Request::Copy) after the connection was reset. The value is the number of bytes of
    /// the answer to skip [XFER-55].
    Resume(u64),
    /// Requests the application's present state for a backup, whether or not it has matched a digest. The
    /// value is like the field `pause_ms` of [`Copy`](Request::Copy) [XFER-57].
    UncheckedBackup(u32),
    /// Asks how many bytes of checkpoints the replica has written since it started. Needs no permission.
    WrittenBytes,
    /// Asks for the replica's [`Leadership`]. A primary waits for a majority for at most this many
    /// milliseconds. Needs no permission. It is encoded as a `Describe` with a field.
    Leadership(u32),
    /// A member passes on an operator's order to move it, and is answered as for a `Wish`. The receiver first
    /// sends the request back to the new address, where [`Answer::Done`] confirms the order.
    OwnMove {
        /// The member that sends the request.
        sender: MemberId,
        /// The new entry of the member that has moved.
        moved: Node,
    },
}

/// One change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Edit {
    /// Adds a voting or a non-voting member.
    Add(Node),
    /// Turns a non-voting member into a voting member.
    Promote(MemberId),
    /// Removes a member.
    Remove(MemberId),
    /// Takes away a member's right to vote.
    Demote(MemberId),
    /// Changes a member's address to the address in the given `Node`. Whether the member votes does not
    /// change.
    Move(Node),
    /// Replaces the members with this list.
    Set(Vec<Node>),
    /// Ends an unfinished change, and returns to the members from before that change. Only a
    /// [`Request::Wish`] can carry this edit.
    Cancel,
}

/// A replica's answer to an administrative request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answer {
    /// The answer to [`Request::Describe`].
    Description(Box<Description>),
    /// The request has been carried out, or its work has started.
    Done,
    /// Nothing was done, because this replica is not the primary.
    NotPrimary,
    /// The request has failed, for this reason.
    Failed(String),
    /// This many bytes of a file follow.
    File(u64),
    /// The answer to [`Request::WrittenBytes`].
    WrittenBytes(u64),
    /// Announces a copy of the state as of this decree. The state follows this answer in chunks, each with a
    /// length and a checksum. The other two fields are the state's configuration number and members.
    State(Decree, u32, MemberSet),
    /// Like [`State`](Answer::State), for a store that a newer build changed before a rollback. The last
    /// field is the version of that build. It is appended to the encoding of `State`.
    RolledBackState(Decree, u32, MemberSet, u32),
    /// The answer to [`Request::Findings`].
    Findings(Box<Findings>),
    /// The answer to [`Request::Wanted`].
    Wanted(Box<Wanted>),
    /// The set has not yet stored the request to change the members. The `Obstacle` gives the reason.
    Waits(Obstacle),
    /// The request to change the members has ended without success, for this reason.
    Refused(Obstacle),
    /// The answer to [`Request::Leadership`].
    Leadership(Box<Leadership>),
}

bodies! {
    /// The current members of a set, and the members that an operator has requested.
    pub struct Wanted {
        /// The number of the newest configuration that the replica knows.
        pub configuration: u32,
        /// The members of `configuration`.
        pub members: MemberSet,
        /// The member list that an operator has requested, if the configuration holds such a pending request.
        pub wanted: Option<MemberSet>,
        /// What the requested change of the members is waiting for.
        pub obstacle: Option<Obstacle>,
        /// The member whose vote a failed handover would take back.
        pub early_voter: Option<MemberId>,
    }
}

/// The size of the request or answer that begins with `head`.
///
/// # Errors
/// If `head` does not begin a request or an answer, or the message is longer than `limit`.
pub fn size(head: &[u8; HEAD], limit: u32) -> Result<usize, DecodeError> {
    let [magic @ .., a, b, c, d] = *head;
    let length = u32::from_le_bytes([a, b, c, d]);
    if magic != *MAGIC || length > limit {
        return Err(DecodeError::BadLength(length));
    }
    usize::try_from(length).map(|length| HEAD + length).map_err(|_| DecodeError::BadLength(length))
}

/// Reads the bytes of a request or an answer.
///
/// # Errors
/// If the bytes are neither a request nor an answer, if they exceed `limit`, or if the stream fails.
pub fn read_frame(stream: &mut dyn Read, limit: u32) -> io::Result<Bytes> {
    let mut head = [0; HEAD];
    stream.read_exact(&mut head)?;
    let mut bytes = BytesMut::from(&head[..]);
    bytes.resize(size(&head, limit).map_err(io::Error::other)?, 0);
    stream.read_exact(&mut bytes[HEAD..])?;
    Ok(bytes.freeze())
}

/// Encodes a request or an answer of this `kind`. The callback `fields` appends its fields.
fn frame(
    kind: u8,
    fields: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<Bytes, EncodeError> {
    let mut out = BytesMut::from(&MAGIC[..]);
    // The length is filled in below.
    out.put_u32_le(0);
    out.put_u8(kind);
    fields(&mut out)?;
    let length = (out.len() - HEAD) as u64;
    let length = u32::try_from(length).map_err(|_| EncodeError::TooLong { what: "answer", length })?;
    out[MAGIC.len()..HEAD].copy_from_slice(&length.to_le_bytes());
    Ok(out.freeze())
}

fn empty_frame(kind: u8) -> Result<Bytes, EncodeError> {
    frame(kind, |_| Ok(()))
}

fn field_frame(kind: u8, field: &impl Field) -> Result<Bytes, EncodeError> {
    frame(kind, |out| {
        field.put(out);
        Ok(())
    })
}

/// Starts to decode a request or an answer. Returns the byte that gives its kind, and a reader of its fields.
fn open_frame(bytes: &Bytes) -> Result<(u8, Reader<'_>), DecodeError> {
    let mut reader = Reader::new(bytes);
    reader.skip("magic and length", HEAD as u64)?;
    Ok((reader.u8("kind")?, reader))
}

fn put_text(text: &str, out: &mut BytesMut) {
    out.put_u64_le(text.len() as u64);
    out.put_slice(text.as_bytes());
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let length = reader.u64("length of a text")?;
    Ok(String::from_utf8_lossy(&reader.take("text", length)?).into_owned())
}

fn read_nodes(reader: &mut Reader<'_>) -> Result<Vec<Node>, DecodeError> {
    Ok(reader.member_set(LAYOUT, CookieLimit::Enforced)?.nodes)
}

fn read_node(reader: &mut Reader<'_>) -> Result<Node, DecodeError> {
    read_nodes(reader)?.pop().ok_or(DecodeError::BadLength(0))
}

impl Edit {
    const fn kind(&self) -> u8 {
        match self {
            Edit::Add(_) => request::ADD,
            Edit::Promote(_) => request::PROMOTE,
            Edit::Remove(_) => request::REMOVE,
            Edit::Demote(_) => request::DEMOTE,
            Edit::Move(_) => request::MOVE,
            Edit::Set(_) => request::SET,
            Edit::Cancel => request::CANCEL,
        }
    }

    /// A node is encoded as a member set with one member.
    fn put(&self, out: &mut BytesMut) -> Result<(), EncodeError> {
        let nodes = match self {
            Edit::Promote(id) | Edit::Remove(id) | Edit::Demote(id) => {
                return put_member_id(*id, LAYOUT, out);
            }
            Edit::Add(node) | Edit::Move(node) => vec![node.clone()],
            Edit::Set(nodes) => nodes.clone(),
            Edit::Cancel => return Ok(()),
        };
        encode_member_set(&MemberSet { nodes, cookie: Bytes::new() }, LAYOUT, CookieLimit::Enforced, out)
    }

    fn read(kind: u8, reader: &mut Reader<'_>) -> Result<Edit, DecodeError> {
        Ok(match kind {
            request::ADD => Edit::Add(read_node(reader)?),
            request::PROMOTE => Edit::Promote(reader.member_id(LAYOUT)?),
            request::REMOVE => Edit::Remove(reader.member_id(LAYOUT)?),
            request::DEMOTE => Edit::Demote(reader.member_id(LAYOUT)?),
            request::MOVE => Edit::Move(read_node(reader)?),
            request::SET => Edit::Set(read_nodes(reader)?),
            request::CANCEL => Edit::Cancel,
            other => return Err(DecodeError::UnknownId(other.into())),
        })
    }
}

impl Request {
    /// Builds a [`Copy`](Request::Copy) that asks for a keep-alive every quarter of `receive_timeout`, so
    /// that three keep-alives in a row can be late without causing a timeout.
    #[must_use]
    pub fn copy(at_least: Option<Decree>, receive_timeout: Duration, is_spare: bool) -> Request {
        Request::Copy {
            at_least,
            pause_ms: u32::try_from(receive_timeout.as_millis() / 4).unwrap_or(u32::MAX),
            is_spare,
        }
    }

    /// Turns a request to copy a state into a `CopyWithin`, if `set` is given. Other requests are returned
    /// unchanged.
    #[must_use]
    pub fn within(self, set: Option<SetId>) -> Request {
        match (self, set) {
            (Request::Copy { at_least: Some(at_least), pause_ms, is_spare }, Some(set)) => {
                Request::CopyWithin { set, at_least, pause_ms, is_spare }
            }
            (request, _) => request,
        }
    }

    /// Encodes the request.
    ///
    /// # Errors
    /// If a host name is too long.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        match self {
            Request::Describe => empty_frame(request::DESCRIBE),
            Request::Change { edit, force } => frame(edit.kind(), |out| {
                out.put_u8((*force).into());
                edit.put(out)
            }),
            Request::Wish { edit, is_repeated } => frame(request::WISH, |out| {
                out.put_slice(&[(*is_repeated).into(), edit.kind()]);
                edit.put(out)
            }),
            Request::Leadership(limit_ms) => field_frame(request::DESCRIBE, limit_ms),
            Request::OwnMove { sender, moved } => frame(request::OWN_MOVE, |out| {
                put_member_id(*sender, LAYOUT, out)?;
                Edit::Move(moved.clone()).put(out)
            }),
            Request::Wanted => empty_frame(request::WANTED),
            Request::Resume(offset) => field_frame(request::RESUME, offset),
            Request::UncheckedBackup(pause_ms) => field_frame(request::UNCHECKED_BACKUP, pause_ms),
            Request::WrittenBytes => empty_frame(request::WRITTEN_BYTES),
            Request::Transfer(id) => frame(request::TRANSFER, |out| put_member_id(*id, LAYOUT, out)),
            Request::TransferForRestart(id) => frame(request::TRANSFER, |out| {
                put_member_id(*id, LAYOUT, out)?;
                out.put_u8(1);
                Ok(())
            }),
            Request::Checkpoint(decree) => frame(request::CHECKPOINT, |out| {
                out.put_u64_le(decree.0);
                Ok(())
            }),
            Request::CopyCheckpoint(decree) => frame(request::COPY_CHECKPOINT, |out| {
                out.put_u64_le(decree.0);
                Ok(())
            }),
            Request::Copy { at_least, pause_ms, is_spare } => {
                let kind = if at_least.is_some() { request::STATE } else { request::BACKUP };
                frame(kind, |out| {
                    if let Some(decree) = at_least {
                        out.put_u64_le(decree.0);
                    }
                    out.put_u32_le(*pause_ms);
                    out.put_u8((*is_spare).into());
                    Ok(())
                })
            }
            Request::Findings => empty_frame(request::FINDINGS),
            Request::Check => empty_frame(request::CHECK),
            Request::TakeState(id) => frame(request::TAKE_STATE, |out| put_member_id(*id, LAYOUT, out)),
            Request::ResetTime => empty_frame(request::RESET_TIME),
            Request::FinishUpgrade => empty_frame(request::FINISH_UPGRADE),
            Request::ChooseState => empty_frame(request::CHOOSE_STATE),
            Request::CopyWithin { set, at_least, pause_ms, is_spare } => frame(request::STATE, |out| {
                out.put_u64_le(at_least.0);
                out.put_u32_le(*pause_ms);
                out.put_u8((*is_spare).into());
                out.put_slice(&set.to_bytes());
                Ok(())
            }),
        }
    }

    /// Decodes a request. `bytes` has the length that [`size`] has returned.
    ///
    /// # Errors
    /// If the request is malformed, or of an unknown kind.
    pub fn decode(bytes: &Bytes) -> Result<Request, DecodeError> {
        let (kind, mut reader) = open_frame(bytes)?;
        Ok(match kind {
            request::DESCRIBE => u32::read(&mut reader).map_or(Request::Describe, Request::Leadership),
            request::OWN_MOVE => {
                Request::OwnMove { sender: reader.member_id(LAYOUT)?, moved: read_node(&mut reader)? }
            }
            request::ADD
            | request::PROMOTE
            | request::REMOVE
            | request::DEMOTE
            | request::MOVE
            | request::SET => {
                Request::Change { force: reader.u8("force")? != 0, edit: Edit::read(kind, &mut reader)? }
            }
            request::WISH => Request::Wish {
                is_repeated: reader.u8("repeated")? != 0,
                edit: Edit::read(reader.u8("kind of the edit")?, &mut reader)?,
            },
            request::WANTED => Request::Wanted,
            request::UNCHECKED_BACKUP => Request::UncheckedBackup(Field::read(&mut reader)?),
            request::WRITTEN_BYTES => Request::WrittenBytes,
            request::RESUME => Request::Resume(reader.u64("offset")?),
            request::TRANSFER => {
                let id = reader.member_id(LAYOUT)?;
                let is_for_restart = reader.u8("restart").is_ok_and(|flag| flag != 0);
                if is_for_restart { Request::TransferForRestart(id) } else { Request::Transfer(id) }
            }
            request::CHECKPOINT => Request::Checkpoint(Decree(reader.u64("decree")?)),
            request::COPY_CHECKPOINT => Request::CopyCheckpoint(Decree(reader.u64("decree")?)),
            request::FINDINGS => Request::Findings,
            request::CHECK => Request::Check,
            request::TAKE_STATE => Request::TakeState(reader.member_id(LAYOUT)?),
            request::RESET_TIME => Request::ResetTime,
            request::FINISH_UPGRADE => Request::FinishUpgrade,
            request::CHOOSE_STATE => Request::ChooseState,
            request::BACKUP => Request::read_copy(None, &mut reader)?,
            request::STATE => Request::read_copy(Some(Decree(reader.u64("decree")?)), &mut reader)?,
            other => return Err(DecodeError::UnknownId(other.into())),
        })
    }

    /// Reads the fields of a `Copy` that follow `at_least`. The identity of a set makes it a `CopyWithin`.
    fn read_copy(at_least: Option<Decree>, reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
        let pause_ms = reader.u32("pause")?;
        let is_spare = reader.u8("spare")? != 0;
        let set = reader.array("set").ok().and_then(SetId::from_bytes);
        Ok(Request::Copy { at_least, pause_ms, is_spare }.within(set))
    }
}

impl Answer {
    /// Reads one answer from `stream`.
    ///
    /// # Errors
    /// If it is malformed or too long, or the stream fails.
    pub fn read(stream: &mut dyn Read) -> io::Result<Answer> {
        Answer::decode(&read_frame(stream, MAX_ANSWER)?).map_err(io::Error::other)
    }

    /// Encodes the answer.
    ///
    /// # Errors
    /// If a member set cannot be encoded.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        match self {
            Answer::Description(description) => frame(answer::DESCRIPTION, |out| description.put(out)),
            Answer::Leadership(leadership) => frame(answer::LEADERSHIP, |out| leadership.put(out)),
            Answer::Done => empty_frame(answer::DONE),
            Answer::NotPrimary => empty_frame(answer::NOT_PRIMARY),
            Answer::Failed(why) => frame(answer::FAILED, |out| {
                put_text(why, out);
                Ok(())
            }),
            Answer::State(decree, configuration, members)
            | Answer::RolledBackState(decree, configuration, members, _) => frame(answer::STATE, |out| {
                out.put_u64_le(decree.0);
                out.put_u32_le(*configuration);
                encode_member_set(members, LAYOUT, CookieLimit::OwnLog, out)?;
                if let Answer::RolledBackState(.., version) = self {
                    out.put_u32_le(*version);
                }
                Ok(())
            }),
            Answer::Findings(findings) => frame(answer::FINDINGS, |out| {
                findings.put(out);
                Ok(())
            }),
            Answer::Wanted(wanted) => field_frame(answer::WANTED, &**wanted),
            Answer::WrittenBytes(count) => field_frame(answer::WRITTEN_BYTES, count),
            Answer::Waits(obstacle) => field_frame(answer::WAITS, obstacle),
            Answer::Refused(obstacle) => field_frame(answer::REFUSED, obstacle),
            Answer::File(length) => frame(answer::FILE, |out| {
                out.put_u64_le(*length);
                Ok(())
            }),
        }
    }

    /// Decodes an answer. `bytes` has the length that [`size`] has returned. Fields that later releases
    /// append are ignored.
    ///
    /// # Errors
    /// If the answer is malformed, or of an unknown kind.
    pub fn decode(bytes: &Bytes) -> Result<Answer, DecodeError> {
        let (kind, mut reader) = open_frame(bytes)?;
        Ok(match kind {
            answer::DESCRIPTION => Answer::Description(Box::new(Description::read(&mut reader)?)),
            answer::LEADERSHIP => Answer::Leadership(Box::new(Leadership::read(&mut reader)?)),
            answer::DONE => Answer::Done,
            answer::NOT_PRIMARY => Answer::NotPrimary,
            answer::FAILED => Answer::Failed(read_text(&mut reader)?),
            answer::FILE => Answer::File(reader.u64("length")?),
            answer::STATE => {
                let decree = Decree(reader.u64("decree")?);
                let configuration = reader.u32("configuration")?;
                let members = reader.member_set(LAYOUT, CookieLimit::OwnLog)?;
                match reader.u32("version") {
                    Ok(version) => Answer::RolledBackState(decree, configuration, members, version),
                    Err(_) => Answer::State(decree, configuration, members),
                }
            }
            answer::FINDINGS => Answer::Findings(Box::new(Findings::read(&mut reader)?)),
            answer::WANTED => Answer::Wanted(Box::new(Field::read(&mut reader)?)),
            answer::WRITTEN_BYTES => Answer::WrittenBytes(reader.u64("count")?),
            answer::WAITS => Answer::Waits(Field::read(&mut reader)?),
            answer::REFUSED => Answer::Refused(Field::read(&mut reader)?),
            other => return Err(DecodeError::UnknownId(other.into())),
        })
    }
}

#[cfg(test)]
mod tests;
