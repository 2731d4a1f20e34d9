//! The announcement, a trailer that a replica appends to its status messages and `Join` messages. It gives
//! the sender's release, process, directory, set and addresses. Legacy replicas ignore the
//! trailer [PROTO-32].

use std::net::Ipv4Addr;
use std::num::NonZeroU32;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Reader, put_ballot};
use super::parcel::Field as _;
use super::{DecodeError, EncodeError, Message, Release, Statement, Supplement, checksum, parcel};
use crate::types::{Decree, DirectoryId, ProtocolVersion, SetClaim, SetId, SetProposal};

/// The first bytes of the trailer.
const MAGIC: &[u8; 8] = b"RSLHELLO";
/// The magic bytes before the `Statement`, which describes the sender's configuration and history. The
/// `Statement` is placed after the trailer's checksum, because extra bytes inside the trailer would be read
/// as a `LaneAddress`.
const STATEMENT_MAGIC: &[u8; 8] = b"RSLSTATE";
/// The size of the fields that every announcement has.
const MIN_SIZE: u16 = 161;
/// Fills a field that no receiver uses, if further fields follow it. Release 2.0.0 may put a decree there.
const FILLER: u64 = u64::MAX;
const FILLER_SIZE: u16 = 8;
/// The size of the address of a lane (an additional, faster connection).
const LANE: u16 = 32;
/// The encoded size of the voting status, which is the last field. It is shorter than a `LaneAddress`, so the
/// size tells the two apart.
const VOTING_STATUS_SIZE: u16 = 16;
/// Encodes `VotingStatus::InDoubt`, which means that the member may not vote. The value takes the place of
/// the field `generation`.
const IN_DOUBT: u64 = u64::MAX;
/// The longest trailer to read. Later versions may add fields before the checksum.
const MAX_SIZE: u16 = 1024;
/// The position of the message length in the header.
const MESSAGE_LENGTH: std::ops::Range<usize> = 2..6;

/// What a replica announces about itself after the fields of a StatusQuery, a StatusResponse or a
/// Join [V7-1].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Announcement {
    /// The highest protocol version that the sender understands.
    pub highest_version: u16,
    /// The sender's features, one bit each, and the number of its [`Release`]. Only the lower 32 bits are
    /// used.
    pub features: u64,
    /// The maximum length of a vote that the sender accepts. It is encoded in the upper 32 bits of the
    /// features. Zero there means `None`.
    pub max_vote_len: Option<NonZeroU32>,
    /// A random number that identifies the process.
    pub incarnation: u64,
    /// The id of the sender's data directory.
    pub directory: DirectoryId,
    /// What the sender knows about the identity of its set.
    pub claim: SetClaim,
    /// The sender's configured address.
    pub ip: Ipv4Addr,
    /// The port on which the sender listens for packets.
    pub rsl_port: u16,
    /// The port on which the sender serves its log.
    pub learn_port: u16,
    /// The sender's end of a lane (an additional, faster connection) that the sender offers or accepts on
    /// this connection.
    pub lane: Option<LaneAddress>,
    /// Whether the sender may vote.
    pub voting_status: Option<VotingStatus>,
    /// The sender's configuration, and hashes of its committed history.
    pub statement: Option<Statement>,
    /// Further facts about the sender, which are sent only if `statement` is present.
    pub supplement: Option<Supplement>,
}

/// A member's report of whether it may vote. The other members check the report against what they remember of
/// that member [V7-46].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VotingStatus {
    /// The member's directory is new or may have lost data, and the member knows that.
    InDoubt,
    /// The member may vote.
    Sound {
        /// The generation of the member's directory: a counter that rises whenever the member regains its
        /// right to vote.
        generation: u64,
        /// The newest decree in the directory when this process started.
        began_with: Decree,
    },
}

/// The address of one end of a lane, which is an additional, faster connection between two replicas. The
/// other end needs the address to connect. Each kind of lane has its own format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneAddress(pub [u8; LANE as usize]);

impl Announcement {
    /// A copy of this announcement with the sender's `LaneAddress`, which varies from message to message.
    #[must_use]
    pub const fn with_lane(self, lane: Option<LaneAddress>) -> Announcement {
        Announcement { lane, ..self }
    }

    /// The feature bits that every member sends. Release 2.0.0 and its tool test them one by one, and take a
    /// member without them for a legacy one, or for too old. That release also sends the bits 64 and 128, so
    /// those can never get another meaning.
    const COMMON_FEATURES: u64 = 1 | 8 | 16 | 32 | Announcement::REQUEST_HASHES;
    /// The feature bit of replicas that accept [lanes](crate::wire::LaneAddress), which are additional,
    /// faster connections.
    pub const LANES: u64 = 2;
    /// The feature bit of replicas that accept a trunk as an additional connection (a lane) [V7-28].
    pub const TRUNKS: u64 = 4;
    /// The feature bit of replicas whose `Replicated` reads idempotency keys with the hash of a request.
    pub const REQUEST_HASHES: u64 = 256;
    /// The feature bit of a process that runs as a witness. It lies above the number of the release [V7-72].
    pub const WITNESS: u64 = 1 << 24;

    /// The announcement of a process that knows nothing about its set yet.
    #[must_use]
    pub const fn new(
        incarnation: u64,
        directory: DirectoryId,
        ip: Ipv4Addr,
        rsl_port: u16,
        learn_port: u16,
    ) -> Announcement {
        let claim = SetClaim { settled: None, proposal: None };
        let highest_version = ProtocolVersion::V6.number();
        Announcement {
            highest_version,
            features: Announcement::COMMON_FEATURES | Release::CURRENT.bits(),
            max_vote_len: None,
            incarnation,
            directory,
            claim,
            ip,
            rsl_port,
            learn_port,
            lane: None,
            voting_status: None,
            statement: None,
            supplement: None,
        }
    }

    /// Whether a message can carry an announcement. Anonymous queries carry none.
    #[must_use]
    pub fn fits(message: &Message) -> bool {
        message.traits().has_announcement && !message.header().member.is_empty()
    }

    /// The bytes of the trailer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let has_later_fields = self.lane.is_some() || self.voting_status.is_some();
        let size = MIN_SIZE
            + if has_later_fields { FILLER_SIZE } else { 0 }
            + self.lane.map_or(0, |_| LANE)
            + self.voting_status.map_or(0, |_| VOTING_STATUS_SIZE);
        let statement_size = STATEMENT_MAGIC.len() + self.statement.size() + self.supplement.size();

        let mut out = BytesMut::with_capacity(usize::from(size) + statement_size);
        out.put_slice(MAGIC);
        out.put_u16_le(size);
        out.put_u16_le(self.highest_version);
        out.put_u64_le(self.features | u64::from(self.max_vote_len.map_or(0, NonZeroU32::get)) << 32);
        out.put_u64_le(self.incarnation);
        out.put_slice(&self.directory.to_bytes());
        put_claim(&self.claim, &mut out);
        out.put_slice(&self.ip.octets());
        out.put_u16_le(self.rsl_port);
        out.put_u16_le(self.learn_port);

        if has_later_fields {
            out.put_u64_le(FILLER);
        }
        if let Some(lane) = self.lane {
            out.put_slice(&lane.0);
        }
        if let Some(voting_status) = self.voting_status {
            let (generation, began_with) = match voting_status {
                VotingStatus::InDoubt => (IN_DOUBT, Decree::ZERO),
                VotingStatus::Sound { generation, began_with } => (generation, began_with),
            };
            out.put_u64_le(generation);
            out.put_u64_le(began_with.0);
        }

        let sum = checksum(&out);
        out.put_u64_le(sum);
        assert_eq!(out.len(), usize::from(size), "size of a trailer");

        if let Some(statement) = &self.statement {
            out.put_slice(STATEMENT_MAGIC);
            statement.put(&mut out);
            if let Some(supplement) = &self.supplement {
                supplement.put(&mut out);
            }
        }
        out.freeze()
    }

    /// The trailer after the fields of `message`, which was decoded from `bytes`. `None` if the trailer is
    /// missing, damaged or unknown.
    #[must_use]
    pub fn find(message: &Message, bytes: &Bytes) -> Option<Announcement> {
        let start = usize::try_from(message.encoded_len()).ok()?;
        if !Announcement::fits(message) {
            return None;
        }
        let trailer = bytes.get(start..)?;
        let length = u16::from_le_bytes(*trailer.strip_prefix(MAGIC)?.first_chunk::<2>()?);
        if !(MIN_SIZE..=MAX_SIZE).contains(&length) {
            return None;
        }
        let (checked, after_checksum) = trailer.split_at_checked(length.into())?;
        let (fields, sum) = checked.split_last_chunk::<8>()?;
        if checksum(fields).to_le_bytes() != *sum {
            return None;
        }
        let Ok(Some(mut announcement)) = Announcement::read(&bytes.slice_ref(fields)) else { return None };

        // The `Statement` has no checksum of its own, because the packet's checksum covers it.
        if let Some(statement) = after_checksum.strip_prefix(STATEMENT_MAGIC) {
            let statement = bytes.slice_ref(statement);
            let mut reader = Reader::new(&statement);
            announcement.statement = Statement::read(&mut reader).ok();
            if announcement.statement.is_some() {
                announcement.supplement = Supplement::read(&mut reader).ok();
            }
        }
        Some(announcement)
    }

    /// Decodes the fields of an announcement. Returns `None` if they contain no directory id.
    fn read(fields: &Bytes) -> Result<Option<Announcement>, DecodeError> {
        let mut reader = Reader::new(fields);
        reader.skip("magic and length", MAGIC.len() as u64 + 2)?;
        let highest_version = reader.u16("highest version")?;
        let features = reader.u32("features")?.into();
        let max_vote_len = NonZeroU32::new(reader.u32("largest vote")?);
        let incarnation = reader.u64("incarnation")?;
        let directory = DirectoryId::from_bytes(reader.array("directory id")?);
        let claim = read_claim(&mut reader)?;
        let ip = Ipv4Addr::from(reader.array::<4>("address")?);
        let rsl_port = reader.u16("rsl port")?;
        let learn_port = reader.u16("learn port")?;
        // The shortest announcement ends before the filler.
        let _ = reader.skip("filler", FILLER_SIZE.into());
        let lane = reader.array("lane").ok().map(LaneAddress);
        let voting_status = match (reader.u64("generation"), reader.u64("decree").map(Decree)) {
            (Ok(IN_DOUBT), Ok(_)) => Some(VotingStatus::InDoubt),
            (Ok(generation), Ok(began_with)) => Some(VotingStatus::Sound { generation, began_with }),
            _ => None,
        };
        Ok(directory.map(|directory| Announcement {
            highest_version,
            features,
            max_vote_len,
            incarnation,
            directory,
            claim,
            ip,
            rsl_port,
            learn_port,
            lane,
            voting_status,
            statement: None,
            supplement: None,
        }))
    }
}

impl Message {
    /// Encodes the message as the payload of a packet. Appends `announcement` if the message can carry one.
    ///
    /// # Errors
    /// Those of [`encode`](Message::encode).
    pub fn encode_announcing(&self, announcement: Option<&Announcement>) -> Result<Bytes, EncodeError> {
        if let Some(carrier) = parcel::with_own_id(self) {
            return parcel::encode_with_own_id(carrier);
        }
        let bytes = self.encode()?;
        let Some(announcement) = announcement else { return Ok(bytes) };
        if !Announcement::fits(self) {
            return Ok(bytes);
        }
        let trailer = announcement.encode();
        let length = u32::try_from(bytes.len() + trailer.len());
        let length = length.expect("messages that carry a trailer are short");
        let mut out = BytesMut::with_capacity(bytes.len() + trailer.len());
        out.put_slice(&bytes);
        out.put_slice(&trailer);
        out[MESSAGE_LENGTH].copy_from_slice(&length.to_le_bytes());
        Ok(out.freeze())
    }
}

/// Appends 101 bytes that encode what a replica knows about the identity of its set. The file `identity.dat`
/// uses the same encoding.
pub(crate) fn put_claim(claim: &SetClaim, out: &mut BytesMut) {
    let bytes = |set: Option<SetId>| set.map_or([0; 16], SetId::to_bytes);
    out.put_slice(&bytes(claim.settled));
    out.put_slice(&bytes(claim.proposal.map(|proposal| proposal.set)));
    out.put_u8(claim.proposal.is_some_and(|proposal| proposal.accepted).into());
    let ballot = claim.proposal.map(|proposal| proposal.ballot).unwrap_or_default();
    put_ballot(ballot, ProtocolVersion::V6, out).expect("version 6 can encode every id");
}

/// Reads what [`put_claim`] wrote.
pub(crate) fn read_claim(reader: &mut Reader<'_>) -> Result<SetClaim, DecodeError> {
    let settled = SetId::from_bytes(reader.array("set identity")?);
    let set = SetId::from_bytes(reader.array("proposed identity")?);
    let accepted = reader.u8("accepted")? != 0;
    let ballot = reader.ballot(ProtocolVersion::V6)?;
    Ok(SetClaim { settled, proposal: set.map(|set| SetProposal { ballot, set, accepted }) })
}
