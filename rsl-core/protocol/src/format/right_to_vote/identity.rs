//! The identity file. It identifies a data directory and its history, and stores what the member knows about
//! the other members' directories. Legacy directories do not have this file.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use bytes::{BufMut, Bytes, BytesMut};

use super::Past;
use crate::types::{Decree, DirectoryId, Fork, MemberId, ProtocolVersion, SetClaim, SetId};
use crate::wire::codec::{Reader, put_member_id};
use crate::wire::{DecodeError, checksum, put_claim, read_claim};

const MAGIC: &[u8; 8] = b"RSLIDENT";
/// The versions of the file layout. Layout 1 holds only an [`Identity`], and layout 2 holds a
/// [`DirectoryRecord`]. Layout 3 adds a [`Past`], and layout 4 adds further fields. Later layouts may add
/// fields before the checksum.
const LAYOUT_IDENTITY: u16 = 1;
const LAYOUT_RECORD: u16 = 2;
const LAYOUT_PAST: u16 = 3;
const LAYOUT_AFTER_PAST: u16 = 4;
/// The size of the file in layout 1.
const IDENTITY_SIZE: usize = 215;
/// The byte range of the directory id in the file.
const DIRECTORY_FIELD: std::ops::Range<usize> = 10..26;
/// The largest size of the file. A longer file counts as damaged.
pub(super) const MAX_SIZE: usize = 4096;
/// The maximum numbers of forks and of members that the identity file stores.
const MAX_FORKS: usize = 16;
pub(super) const MAX_MEMBERS: usize = 32;

/// The set, member and addresses that a directory belongs to: the part of the file that every layout
/// has [V7-25].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The identity of the directory.
    pub directory: DirectoryId,
    /// The member whose history the directory contains.
    pub member: MemberId,
    /// What the member knows about the identity of its set.
    pub claim: SetClaim,
    /// When the members agreed on the set's identity, in seconds since 1970. It is 0 if they have not agreed
    /// yet.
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
    /// A field cannot be decoded, or the checksum is wrong.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The file contains no directory id.
    #[error("it names no directory")]
    NoDirectory,
    /// The file [breaks an invariant](DirectoryRecord::broken_invariant).
    #[error("{0}")]
    Invariant(&'static str),
}

impl Identity {
    /// A copy with new values for `claim` and `settled_at`.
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

    /// Encodes an identity file that holds only this identity.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        with_checksum(self.fields(LAYOUT_IDENTITY))
    }

    fn fields(&self, layout: u16) -> BytesMut {
        let mut out = BytesMut::with_capacity(IDENTITY_SIZE);
        out.put_slice(MAGIC);
        out.put_u16_le(layout);
        out.put_slice(&self.directory.to_bytes());
        put_member(self.member, &mut out);
        put_claim(&self.claim, &mut out);
        out.put_u64_le(self.settled_at);
        out.put_slice(&self.ip.octets());
        out.put_u16_le(self.rsl_port);
        out.put_u16_le(self.learn_port);
        assert_eq!(out.len() + 8, IDENTITY_SIZE, "size of an identity");
        out
    }

    /// Decodes the `Identity` part of an identity file. The checksum is the last field in every layout.
    ///
    /// # Errors
    /// If the file is damaged, or holds only a [`Lineage`].
    pub fn decode(bytes: &Bytes) -> Result<Identity, IdentityError> {
        let fields = verified_fields(bytes)?;
        let mut reader = Reader::new(&fields);
        reader.skip("magic and layout", DIRECTORY_FIELD.start as u64)?;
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

/// What this member has stored about the directory of another member [V7-46].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberRecord {
    /// The member that this record describes.
    pub member: MemberId,
    /// The highest [generation](DirectoryRecord::generation) that the member has announced for its directory.
    pub generation: u64,
    /// A committed decree that the member is known to have stored during `generation`.
    pub held: Decree,
    /// The random id of the process that reported `held`. If this same process reports that it started with a
    /// shorter log, no data was lost, because it received the decree after it started.
    pub incarnation: u64,
}

/// The kinds of data that the members of a set compare in order to detect divergence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The requests that the members have executed.
    Requests = 0,
    /// The results that the members' applications have returned for the requests.
    Answers = 1,
    /// The states of the members' applications.
    State = 2,
}

impl Subject {
    /// A phrase that describes the difference, for a sentence of the form "the member has ... than the
    /// others".
    #[must_use]
    pub const fn difference(self) -> &'static str {
        match self {
            Subject::Requests => "executed other requests",
            Subject::Answers => "given other answers",
            Subject::State => "another state",
        }
    }

    /// The entry of the runbook that says what to do.
    #[must_use]
    pub const fn section(self) -> &'static str {
        match self {
            Subject::Requests => "docs/RECOVERY.md#members-that-differ",
            Subject::Answers | Subject::State => "docs/RECOVERY.md#a-service-that-is-not-deterministic",
        }
    }
}

/// The contents of the whole identity file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DirectoryRecord {
    /// Whom the directory belongs to.
    pub identity: Identity,
    /// The points at which the directory's history forked from earlier histories, oldest first.
    pub forks: Vec<Fork>,
    /// A counter that rises whenever the member regains its right to vote, so that an older copy of the
    /// directory has a lower generation [V7-46].
    pub generation: u64,
    /// What this directory remembers of the other members.
    pub members: Vec<MemberRecord>,
    /// If the replica has diverged from a majority: the first and the last decree of the range in which that
    /// happened [V7-47].
    pub differs: Option<(Decree, Decree)>,
    /// What has diverged from the majority, if `differs` is set: the requests, the answers or the state.
    pub differs_in: Subject,
    /// The configuration has non-voting members.
    pub has_non_voting: bool,
    /// The member's record of its participation in the set.
    pub past: Past,
    /// For each member: the ballot number of its newest log entry at the time when it reported
    /// `MemberRecord::held`. Members that have not reported a ballot are absent [V7-46].
    pub ballots: BTreeMap<MemberId, u32>,
    /// Records which founders are [known to have started](crate::wire::Supplement::met). The first value is
    /// the [hash](crate::wire::ListHash::sum) of the member list, and the second is a bit mask over that
    /// list. Used only until this member first votes [V7-54].
    pub met: (u64, u64),
    /// Whether the set's identity is provisional. This is the case if the set has had legacy members, because
    /// the legacy library may then run on this directory again, without updating this file [V7-48].
    pub is_provisional: bool,
    /// The fingerprint of the checkpoint for which `members` and the history hashes are valid, or 0 if there
    /// is no checkpoint. Used only if `is_provisional` is set.
    pub checkpoint: u64,
}

impl From<Identity> for DirectoryRecord {
    fn from(identity: Identity) -> DirectoryRecord {
        DirectoryRecord {
            identity,
            forks: Vec::new(),
            generation: 0,
            members: Vec::new(),
            differs: None,
            differs_in: Subject::Requests,
            has_non_voting: false,
            past: Past::default(),
            ballots: BTreeMap::new(),
            met: (0, 0),
            is_provisional: false,
            checkpoint: 0,
        }
    }
}

impl DirectoryRecord {
    /// Returns the identities of the directory's set and of the sets from which it has forked. Returns `None`
    /// if the set has no identity.
    #[must_use]
    pub fn lineage(&self) -> Option<Lineage> {
        self.identity.claim.settled.map(|set| Lineage { set, forks: self.forks.clone() })
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let holds_only_identity = *self == self.identity.into();
        if holds_only_identity { self.identity.encode() } else { with_checksum(self.fields()) }
    }

    /// Encodes the file without its checksum. It uses the lowest layout from 2 on that holds all values.
    fn fields(&self) -> BytesMut {
        let members = &self.members[..self.members.len().min(MAX_MEMBERS)];
        let after_past = self.fields_after_past(members);
        let has_past = self.past != Past::default() || !after_past.is_empty();
        let layout = if !after_past.is_empty() {
            LAYOUT_AFTER_PAST
        } else if has_past {
            LAYOUT_PAST
        } else {
            LAYOUT_RECORD
        };

        let mut out = self.identity.fields(layout);
        let (differs_from, differs_to) = self.differs.unwrap_or_default();
        let forks = &self.forks[self.forks.len().saturating_sub(MAX_FORKS)..];
        for number in
            [self.generation, differs_from.0, differs_to.0, forks.len() as u64, members.len() as u64]
        {
            out.put_u64_le(number);
        }
        for fork in forks {
            out.put_slice(&fork.parent.to_bytes());
            out.put_u64_le(fork.decree.0);
        }
        for known in members {
            put_member(known.member, &mut out);
            for number in [known.generation, known.held.0, known.incarnation] {
                out.put_u64_le(number);
            }
        }

        // Bit 0 is `has_non_voting`, and bits 1 and 2 are `differs_in`.
        let flags = u8::from(self.has_non_voting) | (self.differs_in as u8) << 1;
        if flags != 0 || has_past {
            out.put_u8(flags);
        }
        if has_past {
            self.past.put(&mut out, after_past.len());
        }
        out.put_slice(&after_past);
        out
    }

    /// Encodes the fields that layout 4 of the file adds. The result is empty if their absence says the same.
    fn fields_after_past(&self, members: &[MemberRecord]) -> BytesMut {
        let mut out = BytesMut::new();
        for known in members {
            out.put_u32_le(self.ballots.get(&known.member).copied().unwrap_or(0));
        }
        out.put_u64_le(self.met.0);
        out.put_u64_le(self.met.1);
        out.put_u8(self.is_provisional.into());
        out.put_u64_le(self.checkpoint);
        // Without these fields, a reader takes a record with a legacy member for provisional.
        let may_be_left_out = out.iter().all(|byte| *byte == 0) && !self.past.has_legacy_member();
        if may_be_left_out { BytesMut::new() } else { out }
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// Like [`Identity::decode`].
    pub fn decode(bytes: &Bytes) -> Result<DirectoryRecord, IdentityError> {
        let mut record = DirectoryRecord::from(Identity::decode(bytes)?);
        if bytes.len() == IDENTITY_SIZE {
            return Ok(record);
        }
        let after_identity = bytes.slice(IDENTITY_SIZE - 8..bytes.len() - 8);
        let mut reader = Reader::new(&after_identity);
        record.generation = reader.u64("generation")?;
        let differs_from = Decree(reader.u64("decree")?);
        let differs_to = Decree(reader.u64("decree")?);
        if differs_to > Decree::ZERO {
            record.differs = Some((differs_from, differs_to));
        }

        let fork_count = reader.u64("number of forks")?;
        let member_count = reader.u64("number of members")?;
        for _ in 0..fork_count {
            let parent = SetId::from_bytes(reader.array("parent")?);
            let decree = Decree(reader.u64("fork")?);
            if let Some(parent) = parent {
                record.forks.push(Fork { parent, decree });
            }
        }
        for _ in 0..member_count {
            record.members.push(MemberRecord {
                member: reader.member_id(ProtocolVersion::V6)?,
                generation: reader.u64("generation")?,
                held: Decree(reader.u64("decree")?),
                incarnation: reader.u64("incarnation")?,
            });
        }
        record.read_optional_fields(&mut reader)?;

        // The next `encode` would drop the excess without a word.
        let Past { list, releases, .. } = &record.past;
        let most_members = record.members.len().max(list.len()).max(releases.len());
        if most_members > MAX_MEMBERS || record.forks.len() > MAX_FORKS {
            return Err(IdentityError::Invariant("it has more entries than any release writes"));
        }
        match record.broken_invariant() {
            Some(broken) => Err(IdentityError::Invariant(broken)),
            None => Ok(record),
        }
    }

    /// Reads the fields after the members. A file in an earlier layout ends somewhere among them, and its
    /// missing fields get their defaults.
    fn read_optional_fields(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let flags = reader.u8("flags").unwrap_or_default();
        self.has_non_voting = flags & 1 != 0;
        self.differs_in = match (flags >> 1) & 0b11 {
            1 => Subject::Answers,
            2 => Subject::State,
            _ => Subject::Requests,
        };
        if reader.remaining() > 0 {
            self.past = Past::read(reader)?;
        }

        for known in &self.members {
            let ballot = reader.u32("ballot").unwrap_or(0);
            if ballot > 0 {
                self.ballots.insert(known.member, ballot);
            }
        }
        self.met = (reader.u64("list").unwrap_or(0), reader.u64("founders").unwrap_or(0));
        self.is_provisional = match reader.u8("provisional") {
            Ok(flag) => flag != 0,
            // A file in an older layout ends before this flag. Derive it from whether any member was last
            // seen running the legacy library.
            Err(_) => self.past.has_legacy_member(),
        };
        self.checkpoint = reader.u64("checkpoint").unwrap_or(0);
        Ok(())
    }
}

/// The identity of a set, together with the identities of the earlier sets from which its history has forked.
/// Tools write a `Lineage` in place of the regular identity file. Such a file has no directory id, so any
/// member may start on a copy of the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// The identity of the set.
    pub set: SetId,
    /// The points at which this history forked from earlier histories, oldest first.
    pub forks: Vec<Fork>,
}

impl Lineage {
    /// The lineage of a new set with the identity `set`, whose history forks from this history after
    /// `decree`.
    #[must_use]
    pub fn fork(mut self, set: SetId, decree: Decree) -> Lineage {
        self.forks.push(Fork { parent: self.set, decree });
        // If the end of the log was lost, previously recorded fork points may be higher than `decree`. Lower
        // them to `decree`.
        for fork in &mut self.forks {
            fork.decree = fork.decree.min(decree);
        }
        Lineage { set, ..self }
    }

    /// The contents of the identity file for a directory that a tool has created with this lineage.
    #[must_use]
    pub fn record(&self, identity: Identity) -> DirectoryRecord {
        DirectoryRecord {
            past: Past { resumes_pipelining: true, ..Past::default() },
            ..self.bare_record(identity)
        }
    }

    fn bare_record(&self, identity: Identity) -> DirectoryRecord {
        let claim = SetClaim { settled: Some(self.set), proposal: None };
        DirectoryRecord { forks: self.forks.clone(), ..Identity { claim, ..identity }.into() }
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let directory = DirectoryId::from_bytes(PLACEHOLDER_DIRECTORY).expect("it is not zero");
        let nobody = Identity::new(directory, MemberId::EMPTY, Ipv4Addr::UNSPECIFIED, 0, 0);
        let mut fields = self.bare_record(nobody).fields();
        fields[DIRECTORY_FIELD].fill(0);
        with_checksum(fields)
    }

    /// Decodes a `Lineage` from an identity file in any version of the format. Returns `None` if the set has
    /// no identity yet.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn decode(bytes: &Bytes) -> Result<Option<Lineage>, IdentityError> {
        let mut fields = BytesMut::from(&verified_fields(bytes)?[..]);
        fields[DIRECTORY_FIELD].copy_from_slice(&PLACEHOLDER_DIRECTORY);
        Ok(DirectoryRecord::decode(&with_checksum(fields))?.lineage())
    }
}

/// A placeholder for the directory id. A [`Lineage`] has no directory id, but reuses the encoder and decoder
/// of `DirectoryRecord`, which need one.
const PLACEHOLDER_DIRECTORY: [u8; 16] = [1; 16];

fn put_member(member: MemberId, out: &mut BytesMut) {
    put_member_id(member, ProtocolVersion::V6, out).expect("version 6 can encode every id");
}

/// Appends the checksum.
pub(super) fn with_checksum(mut fields: BytesMut) -> Bytes {
    let sum = checksum(&fields);
    fields.put_u64_le(sum);
    fields.freeze()
}

/// Verifies the magic and the checksum of an identity file, and returns the contents without the checksum.
fn verified_fields(bytes: &Bytes) -> Result<Bytes, IdentityError> {
    let mut reader = Reader::new(bytes);
    if reader.array::<8>("magic")? != *MAGIC {
        return Err(IdentityError::Magic);
    }
    reader.skip("fields", IDENTITY_SIZE as u64 - 8)?;
    let (fields, sum) = bytes.split_at(bytes.len() - 8);
    let expected = checksum(fields);
    let found = sum.first_chunk::<8>().map_or(0, |sum| u64::from_le_bytes(*sum));
    if expected != found {
        return Err(DecodeError::BadChecksum { expected, found }.into());
    }
    Ok(bytes.slice_ref(fields))
}
