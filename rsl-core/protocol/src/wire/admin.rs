//! The requests of operators' tools and their answers. A connection carries one of each: `RSLADMIN`, a length of four bytes, a byte
//! for the kind, and its fields.

use std::io::{self, Read};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{CookieLimit, Reader, encode_member_set, put_member_id};
use super::parcel::Field;
use super::{DecodeError, EncodeError, ServiceReport};
use crate::types::{Decree, MemberId, MemberSet, Node, ProtocolVersion, SetId};

/// The first bytes. No message of the learn port begins so.
pub const MAGIC: &[u8; 8] = b"RSLADMIN";
/// The size of the magic and the length.
pub const HEAD: usize = 12;
/// The longest answer: the description of the largest set.
pub const MAX_ANSWER: u32 = 32 << 20;
/// What the source of a [`Request::Copy`] sends while it has nothing else: before its answer, and between the pieces of a state.
pub const KEEP_ALIVE: [u8; 4] = [0xFF; 4];
/// Ids and members have the layout of this version.
const LAYOUT: ProtocolVersion = ProtocolVersion::V6;

/// What a tool asks of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Answers with a [`Description`]. It needs no permission: the learn port serves the whole state anyway.
    Describe,
    /// Changes the members. It is answered when the change is chosen.
    Change {
        /// What changes.
        edit: Edit,
        /// Also if no majority of the new set takes part.
        force: bool,
    },
    /// Begins to hand leadership to this member.
    Transfer(MemberId),
    /// Begins to save a checkpoint of this decree or a later one.
    Checkpoint(Decree),
    /// Sends the newest checkpoint, or a state on disk.
    Backup,
    /// Has a primary copy a checkpoint of this decree or a later one from another member. One that is not primary, or is the only
    /// voter, saves it.
    CopyCheckpoint(Decree),
    /// Sends a state on disk, if it has executed this decree. It needs no permission, like the copy of a checkpoint.
    State(Decree),
    /// A [`State`](Request::State) or a [`Backup`](Request::Backup) with keep-alives. It has their bytes and two more fields, which
    /// earlier releases ignore.
    Copy {
        /// The decree of a `State`. `None` for a `Backup`.
        at_least: Option<Decree>,
        /// The longest pause of the source, in milliseconds.
        pause_ms: u32,
        /// Another source is at work already. A primary refuses if it would have to stop executing.
        is_spare: bool,
    },
    /// The [`Copy`](Request::Copy) of a member whose set has an identity. A replica of another set refuses it [V7-45].
    CopyWithin {
        /// That identity, which follows the other fields.
        set: SetId,
        /// The decree of a `State`.
        at_least: Decree,
        /// As in a `Copy`.
        pause_ms: u32,
        /// As in a `Copy`.
        is_spare: bool,
    },
    /// Answers with [`Findings`]. It needs no permission, like [`Describe`](Request::Describe).
    Findings,
    /// Has the primary ask all members for a digest of their state.
    Check,
    /// Gives up the state of the application, and copies that of this member.
    TakeState(MemberId),
    /// Has the primary set the time of the set to that of a majority of the clocks.
    ResetTime,
}

/// One change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Edit {
    /// Adds a member, with or without a vote.
    Add(Node),
    /// Gives a member its vote.
    Promote(MemberId),
    /// Removes a member.
    Remove(MemberId),
    /// Takes a member's right to vote.
    Demote(MemberId),
    /// Gives a member the address of this node. Whether the member votes does not change.
    Move(Node),
}

/// What a replica answers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answer {
    /// To [`Request::Describe`].
    Description(Box<Description>),
    /// The request is done, or begun.
    Done,
    /// Nothing was done, because this replica is not the primary.
    NotPrimary,
    /// The request has failed, for this reason.
    Failed(String),
    /// So many bytes of a file follow.
    File(u64),
    /// The state after this decree follows, in pieces with a length and a checksum. It has this configuration, and these members.
    State(Decree, u32, MemberSet),
    /// To [`Request::Findings`].
    Findings(Box<Findings>),
}

/// What a replica has executed, and where it knows members to differ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// Its running checksum of the requests after some decrees, in ascending order.
    pub requests: Vec<(Decree, u64)>,
    /// The report of its application, if that is a `Replicated`.
    pub service: Option<ServiceReport>,
    /// Whether that offers a digest.
    pub has_digest: bool,
    /// The differences that it has found, a line each.
    pub differences: String,
    /// It has stopped for one of them.
    pub has_stopped: bool,
    /// It waits for an operator's repair to end.
    pub is_under_repair: bool,
}

/// A replica and its set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    /// The replica.
    pub member: MemberId,
    /// The number of the configuration that it has executed.
    pub configuration: u32,
    /// The members of that.
    pub members: MemberSet,
    /// The primary that it is or follows. Empty if there is none.
    pub primary: MemberId,
    /// Its newest accepted decree.
    pub accepted: Decree,
    /// The last decree that it knows to be chosen.
    pub passed: Decree,
    /// The decree of its newest checkpoint, 0 without one.
    pub checkpoint: Decree,
    /// Why it is not ready. Empty if it is.
    pub unready: String,
    /// Its setting `admin`. Empty if that is off.
    pub admin: String,
    /// On a primary: the members that have acknowledged a vote lately, with the decree.
    pub followers: Vec<(MemberId, Decree)>,
}

/// The size of the request or answer that begins with `head`.
///
/// # Errors
/// If it is none, or is longer than `limit`.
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
/// If it is none, is longer than `limit`, or the stream fails.
pub fn read_frame(stream: &mut dyn Read, limit: u32) -> io::Result<Bytes> {
    let mut head = [0; HEAD];
    stream.read_exact(&mut head)?;
    let mut bytes = BytesMut::from(&head[..]);
    bytes.resize(size(&head, limit).map_err(io::Error::other)?, 0);
    stream.read_exact(&mut bytes[HEAD..])?;
    Ok(bytes.freeze())
}

fn frame(
    kind: u8,
    fields: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<Bytes, EncodeError> {
    let mut out = BytesMut::from(&MAGIC[..]);
    out.put_u32_le(0);
    out.put_u8(kind);
    fields(&mut out)?;
    let length = (out.len() - HEAD) as u64;
    let length = u32::try_from(length).map_err(|_| EncodeError::TooLong { what: "answer", length })?;
    out[MAGIC.len()..HEAD].copy_from_slice(&length.to_le_bytes());
    Ok(out.freeze())
}

/// Returns the kind, and a reader of the fields.
fn open(bytes: &Bytes) -> Result<(u8, Reader<'_>), DecodeError> {
    let mut reader = Reader::new(bytes);
    reader.skip("magic and length", HEAD as u64)?;
    Ok((reader.u8("kind")?, reader))
}

fn put_text(text: &str, out: &mut BytesMut) {
    out.put_u64_le(text.len() as u64);
    out.put_slice(text.as_bytes());
}

fn text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let length = reader.u64("length of a text")?;
    Ok(String::from_utf8_lossy(&reader.take("text", length)?).into_owned())
}

/// A node travels as a set with one member.
fn put_node(node: &Node, out: &mut BytesMut) -> Result<(), EncodeError> {
    encode_member_set(
        &MemberSet { nodes: vec![node.clone()], cookie: Bytes::new() },
        LAYOUT,
        CookieLimit::Enforced,
        out,
    )
}

fn node(reader: &mut Reader<'_>) -> Result<Node, DecodeError> {
    reader.member_set(LAYOUT, CookieLimit::Enforced)?.nodes.pop().ok_or(DecodeError::BadLength(0))
}

impl Request {
    /// A [`Copy`](Request::Copy) for a receiver with this timeout. Three keep-alives in a row may be late.
    #[must_use]
    pub fn copy(at_least: Option<Decree>, receive_timeout: Duration, is_spare: bool) -> Request {
        Request::Copy {
            at_least,
            pause_ms: u32::try_from(receive_timeout.as_millis() / 4).unwrap_or(u32::MAX),
            is_spare,
        }
    }

    /// The same copy for a member of this set.
    #[must_use]
    pub fn within(self, set: Option<SetId>) -> Request {
        match (self, set) {
            (Request::Copy { at_least: Some(at_least), pause_ms, is_spare }, Some(set)) => {
                Request::CopyWithin { set, at_least, pause_ms, is_spare }
            }
            (request, _) => request,
        }
    }

    /// Its bytes.
    ///
    /// # Errors
    /// If a host name is too long.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        let change = |kind, force: bool, member: &dyn Fn(&mut BytesMut) -> Result<(), EncodeError>| {
            frame(kind, |out| {
                out.put_u8(force.into());
                member(out)
            })
        };
        match self {
            Request::Describe => frame(1, |_| Ok(())),
            Request::Change { edit: Edit::Add(node), force } => change(2, *force, &|out| put_node(node, out)),
            Request::Change { edit: Edit::Move(node), force } => {
                change(15, *force, &|out| put_node(node, out))
            }
            Request::Change { edit: Edit::Demote(id), force } => {
                change(14, *force, &|out| put_member_id(*id, LAYOUT, out))
            }
            Request::Change { edit: Edit::Promote(id), force } => {
                change(3, *force, &|out| put_member_id(*id, LAYOUT, out))
            }
            Request::Change { edit: Edit::Remove(id), force } => {
                change(4, *force, &|out| put_member_id(*id, LAYOUT, out))
            }
            Request::Transfer(id) => frame(5, |out| put_member_id(*id, LAYOUT, out)),
            Request::Checkpoint(decree) => frame(6, |out| {
                out.put_u64_le(decree.0);
                Ok(())
            }),
            Request::Backup => frame(7, |_| Ok(())),
            Request::CopyCheckpoint(decree) => frame(8, |out| {
                out.put_u64_le(decree.0);
                Ok(())
            }),
            Request::State(decree) => frame(9, |out| {
                out.put_u64_le(decree.0);
                Ok(())
            }),
            Request::Copy { at_least, pause_ms, is_spare } => {
                frame(if at_least.is_some() { 9 } else { 7 }, |out| {
                    at_least.iter().for_each(|decree| out.put_u64_le(decree.0));
                    out.put_u32_le(*pause_ms);
                    out.put_u8((*is_spare).into());
                    Ok(())
                })
            }
            Request::Findings => frame(10, |_| Ok(())),
            Request::Check => frame(11, |_| Ok(())),
            Request::TakeState(id) => frame(12, |out| put_member_id(*id, LAYOUT, out)),
            Request::ResetTime => frame(13, |_| Ok(())),
            Request::CopyWithin { set, at_least, pause_ms, is_spare } => frame(9, |out| {
                out.put_u64_le(at_least.0);
                out.put_u32_le(*pause_ms);
                out.put_u8((*is_spare).into());
                out.put_slice(&set.to_bytes());
                Ok(())
            }),
        }
    }

    /// Decodes as many bytes as [`size`] has said.
    ///
    /// # Errors
    /// If they are malformed, or of an unknown kind.
    pub fn decode(bytes: &Bytes) -> Result<Request, DecodeError> {
        let (kind, mut reader) = open(bytes)?;
        let force = matches!(kind, 2..=4 | 14 | 15) && reader.u8("force")? != 0;
        Ok(match kind {
            1 => Request::Describe,
            2 => Request::Change { edit: Edit::Add(node(&mut reader)?), force },
            14 => Request::Change { edit: Edit::Demote(reader.member_id(LAYOUT)?), force },
            15 => Request::Change { edit: Edit::Move(node(&mut reader)?), force },
            3 => Request::Change { edit: Edit::Promote(reader.member_id(LAYOUT)?), force },
            4 => Request::Change { edit: Edit::Remove(reader.member_id(LAYOUT)?), force },
            5 => Request::Transfer(reader.member_id(LAYOUT)?),
            6 => Request::Checkpoint(Decree(reader.u64("decree")?)),
            8 => Request::CopyCheckpoint(Decree(reader.u64("decree")?)),
            10 => Request::Findings,
            11 => Request::Check,
            12 => Request::TakeState(reader.member_id(LAYOUT)?),
            13 => Request::ResetTime,
            7 | 9 => {
                let at_least = (kind == 9).then(|| reader.u64("decree").map(Decree)).transpose()?;
                if bytes.len() > HEAD + 1 + at_least.map_or(0, |_| size_of::<u64>()) {
                    Request::Copy {
                        at_least,
                        pause_ms: reader.u32("pause")?,
                        is_spare: reader.u8("spare")? != 0,
                    }
                    .within(reader.array("set").ok().and_then(SetId::from_bytes))
                } else {
                    at_least.map_or(Request::Backup, Request::State)
                }
            }
            other => return Err(DecodeError::UnknownId(other.into())),
        })
    }
}

impl Answer {
    /// Reads one.
    ///
    /// # Errors
    /// If it is malformed or too long, or the stream fails.
    pub fn read(stream: &mut dyn Read) -> io::Result<Answer> {
        Answer::decode(&read_frame(stream, MAX_ANSWER)?).map_err(io::Error::other)
    }

    /// Its bytes.
    ///
    /// # Errors
    /// If a member set cannot be encoded.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        match self {
            Answer::Description(description) => frame(1, |out| description.put(out)),
            Answer::Done => frame(2, |_| Ok(())),
            Answer::NotPrimary => frame(3, |_| Ok(())),
            Answer::Failed(why) => frame(4, |out| {
                put_text(why, out);
                Ok(())
            }),
            Answer::State(decree, configuration, members) => frame(6, |out| {
                out.put_u64_le(decree.0);
                out.put_u32_le(*configuration);
                encode_member_set(members, LAYOUT, CookieLimit::OwnLog, out)
            }),
            Answer::Findings(findings) => frame(7, |out| {
                findings.put(out);
                Ok(())
            }),
            Answer::File(length) => frame(5, |out| {
                out.put_u64_le(*length);
                Ok(())
            }),
        }
    }

    /// Decodes as many bytes as [`size`] has said. Fields of later releases at the end are ignored.
    ///
    /// # Errors
    /// If they are malformed, or of an unknown kind.
    pub fn decode(bytes: &Bytes) -> Result<Answer, DecodeError> {
        let (kind, mut reader) = open(bytes)?;
        Ok(match kind {
            1 => Answer::Description(Box::new(Description::read(&mut reader)?)),
            2 => Answer::Done,
            3 => Answer::NotPrimary,
            4 => Answer::Failed(text(&mut reader)?),
            5 => Answer::File(reader.u64("length")?),
            6 => Answer::State(
                Decree(reader.u64("decree")?),
                reader.u32("configuration")?,
                reader.member_set(LAYOUT, CookieLimit::OwnLog)?,
            ),
            7 => Answer::Findings(Box::new(Findings::read(&mut reader)?)),
            other => return Err(DecodeError::UnknownId(other.into())),
        })
    }
}

impl Findings {
    fn put(&self, out: &mut BytesMut) {
        self.requests.put(out);
        put_text(&self.differences, out);
        [self.has_digest, self.has_stopped, self.is_under_repair].iter().for_each(|flag| flag.put(out));
        self.service.put(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Findings, DecodeError> {
        Ok(Findings {
            requests: Field::read(reader)?,
            differences: text(reader)?,
            has_digest: Field::read(reader)?,
            has_stopped: Field::read(reader)?,
            is_under_repair: Field::read(reader)?,
            service: Field::read(reader)?,
        })
    }
}

impl Description {
    fn put(&self, out: &mut BytesMut) -> Result<(), EncodeError> {
        put_member_id(self.member, LAYOUT, out)?;
        out.put_u32_le(self.configuration);
        encode_member_set(&self.members, LAYOUT, CookieLimit::OwnLog, out)?;
        put_member_id(self.primary, LAYOUT, out)?;
        [self.accepted, self.passed, self.checkpoint].iter().for_each(|decree| out.put_u64_le(decree.0));
        put_text(&self.unready, out);
        put_text(&self.admin, out);
        out.put_u64_le(self.followers.len() as u64);
        for (member, decree) in &self.followers {
            put_member_id(*member, LAYOUT, out)?;
            out.put_u64_le(decree.0);
        }
        Ok(())
    }

    fn read(reader: &mut Reader<'_>) -> Result<Description, DecodeError> {
        let mut description = Description {
            member: reader.member_id(LAYOUT)?,
            configuration: reader.u32("configuration")?,
            members: reader.member_set(LAYOUT, CookieLimit::OwnLog)?,
            primary: reader.member_id(LAYOUT)?,
            accepted: Decree(reader.u64("accepted decree")?),
            passed: Decree(reader.u64("passed decree")?),
            checkpoint: Decree(reader.u64("checkpoint")?),
            unready: text(reader)?,
            admin: text(reader)?,
            followers: Vec::new(),
        };
        for _ in 0..reader.u64("number of followers")? {
            description.followers.push((reader.member_id(LAYOUT)?, Decree(reader.u64("decree")?)));
        }
        Ok(description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that the bytes give the value back, and that each shorter part is an error.
    fn round_trip<T: PartialEq + std::fmt::Debug>(
        value: &T,
        bytes: &Bytes,
        decode: fn(&Bytes) -> Result<T, DecodeError>,
    ) {
        assert_eq!(size(bytes.first_chunk().unwrap(), MAX_ANSWER), Ok(bytes.len()));
        assert_eq!(&decode(bytes).unwrap(), value);
        assert!((0..bytes.len()).all(|end| decode(&bytes.slice(..end)).is_err()), "{value:?}");
    }

    /// [XFER-52]
    #[test]
    fn an_earlier_release_reads_a_copy_as_the_request_that_it_knows() {
        for (at_least, earlier) in [(Some(Decree(9)), Request::State(Decree(9))), (None, Request::Backup)] {
            let bytes = Request::copy(at_least, Duration::from_secs(5), true).encode().unwrap();
            assert_eq!(
                Request::decode(&bytes),
                Ok(Request::Copy { at_least, pause_ms: 1250, is_spare: true })
            );
            assert!(Request::decode(&bytes.slice(..bytes.len() - 1)).is_err());
            assert_eq!(bytes[HEAD..], [&earlier.encode().unwrap()[HEAD..], &[0xE2, 4, 0, 0, 1]].concat());
        }
    }

    /// [V7-45]
    #[test]
    fn the_identity_of_the_set_follows_the_fields_of_a_copy() {
        let copy = Request::copy(Some(Decree(9)), Duration::from_secs(5), true);
        let within = copy.clone().within(SetId::from_bytes([7; 16]));
        let bytes = within.encode().unwrap();
        assert_eq!(bytes[HEAD..], [&copy.encode().unwrap()[HEAD..], &[7; 16]].concat());
        assert_eq!(Request::decode(&bytes), Ok(within));
    }

    #[test]
    fn requests_and_answers_come_back_whole_or_not_at_all() {
        let id: MemberId = "a b".parse().unwrap();
        let node = Node {
            id,
            ip: [10, 0, 0, 1].into(),
            rsl_port: 1,
            learn_port: 7,
            app_port: 0,
            host_name: "h".into(),
        };
        let edits = [
            Edit::Add(node.voting(false)),
            Edit::Promote(id),
            Edit::Remove(id),
            Edit::Demote(id),
            Edit::Move(node.clone()),
        ];
        let changes = edits
            .into_iter()
            .zip([true, false, true, true, true])
            .map(|(edit, force)| Request::Change { edit, force });
        for request in changes.chain([
            Request::Describe,
            Request::Transfer(id),
            Request::Checkpoint(Decree(9)),
            Request::State(Decree(9)),
            Request::Backup,
            Request::CopyCheckpoint(Decree(9)),
            Request::Findings,
            Request::Check,
            Request::TakeState(id),
            Request::ResetTime,
        ]) {
            round_trip(&request, &request.encode().unwrap(), Request::decode);
        }
        let description = Description {
            member: id,
            configuration: 2,
            members: MemberSet { nodes: vec![node], cookie: "c".into() },
            accepted: Decree(5),
            passed: Decree(4),
            unready: "why".into(),
            admin: "tls".into(),
            followers: vec![(id, Decree(3))],
            ..Description::default()
        };
        for answer in [
            Answer::Description(Box::new(description)),
            Answer::Done,
            Answer::NotPrimary,
            Answer::Failed("é".into()),
            Answer::File(8),
        ] {
            round_trip(&answer, &answer.encode().unwrap(), Answer::decode);
        }
        let findings = Answer::Findings(Box::new(Findings {
            requests: vec![(Decree(2), 3)],
            service: Some(ServiceReport { digests: vec![(Decree(4), 5)], ..ServiceReport::default() }),
            differences: "which".into(),
            has_stopped: true,
            ..Findings::default()
        }));
        assert_eq!(Answer::decode(&findings.encode().unwrap()), Ok(findings));
        assert!(size(b"RSLADMIN\x01\x10\0\0", 4096).is_err());
        assert!(size(b"RSLADMIX\x01\0\0\0", 4096).is_err());
    }
}
