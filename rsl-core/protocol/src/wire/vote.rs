//! The Vote message: a value for one decree, together with its encoded bytes.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{CookieLimit, Reader, encode_member_set, length_u32, member_set_size, put_primary_cookie};
use super::header::{CHECKSUM_FIELD, LINKED, RawHeader, put_header, read_header};
use super::{DecodeError, EncodeError, Header, MessageId, PrimaryCookie, checksum, message_checksum};
use crate::types::{Ballot, Decree, MemberId, MemberSet, Node, Position, ProtocolVersion};

/// An immutable vote with its encoded form.
///
/// Invariant: `encoded` is the complete message, exactly as it was received or built, and its length is that
/// of the `length` field. So a vote is logged, forwarded and resent with the same bytes, including undefined
/// bytes after the NUL of a 64-byte id [WIRE-62] [STOR-14] [PROTO-6]. Clones share the bytes: one vote goes
/// to the peers, into the log and to the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote(Arc<Parsed>);

/// The bytes of a vote and its decoded fields.
#[derive(Debug, PartialEq, Eq)]
struct Parsed {
    header: Header,
    cookie: PrimaryCookie,
    reconfiguration: Option<Arc<MemberSet>>,
    relinquish: bool,
    link: Option<Link>,
    request_count: u32,
    /// The offset of the requests in `encoded`.
    requests_offset: usize,
    encoded: Bytes,
}

/// Ties a vote to the previous vote, in a set that uses pipelining and so has several votes in flight
/// (version 7). Replicas that know only versions 1 to 6 cannot read a vote with a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Link {
    /// This vote turns pipelining on, and is the last to be proposed with no other vote in flight. All later
    /// votes in this configuration carry the checksum of their predecessor [V7-4].
    Activation,
    /// Holds the checksum of the previous vote [V7-12]. In a vote with this link, the header's payload is the
    /// last decree that had been chosen at the time of the proposal.
    After(u64),
}

impl Link {
    /// Returns the link with which the next vote refers back to `vote`.
    #[must_use]
    pub fn to(vote: &Vote) -> Link {
        // The link must not be 0, which is the encoding of `Link::Activation`.
        Link::After(vote.header().checksum.max(1))
    }

    /// The link as it is encoded. 0 stands for [`Link::Activation`].
    #[must_use]
    pub const fn number(self) -> u64 {
        match self {
            Link::Activation => 0,
            Link::After(checksum) => checksum,
        }
    }
}

/// The contents of a new vote, except its header.
#[derive(Clone, Debug, Default)]
pub struct VoteContent {
    /// The primary cookie. Version 1 does not encode it.
    pub cookie: PrimaryCookie,
    /// The new members, if the vote changes the configuration (version 3 on). Such a vote has no requests.
    pub reconfiguration: Option<Arc<MemberSet>>,
    /// The primary gives up leadership with this vote (version 5 on).
    pub relinquish: bool,
    /// The requests, each at least one byte long.
    pub requests: Vec<Bytes>,
}

impl Vote {
    /// Builds and encodes a vote. Its checksum is computed; the one in `header` is ignored [WIRE-80].
    ///
    /// # Errors
    /// If the version of the header cannot encode an id or the contents, a request is empty, or the length
    /// needs more than 32 bits.
    pub fn new(header: Header, content: &VoteContent) -> Result<Vote, EncodeError> {
        Vote::with_link(header, content, None)
    }

    /// Like [`Vote::new`], with a link to the vote before it.
    ///
    /// # Errors
    /// Those of [`Vote::new`], and if the header is not of version 6.
    pub fn with_link(header: Header, content: &VoteContent, link: Option<Link>) -> Result<Vote, EncodeError> {
        if content.reconfiguration.is_some() && !content.requests.is_empty() {
            return Err(EncodeError::RequestsInReconfiguration);
        }
        let head = VoteHead {
            cookie: &content.cookie,
            reconfiguration: content.reconfiguration.as_ref(),
            limit: CookieLimit::Enforced,
            relinquish: content.relinquish,
            link,
        };
        head.build_with(header, content.requests.iter().map(|request| &request[..]))
    }

    /// Like [`Vote::new`], for a vote that has nothing but these requests.
    ///
    /// # Errors
    /// Those of [`Vote::new`].
    pub fn of_requests<'a>(
        header: Header,
        requests: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Result<Vote, EncodeError> {
        let head = VoteHead {
            cookie: &PrimaryCookie::new(),
            reconfiguration: None,
            limit: CookieLimit::Enforced,
            relinquish: false,
            link: None,
        };
        head.build_with(header, requests)
    }

    /// Returns a vote with the same value (requests or member set) and the same link, but with a new header.
    /// The relinquish flag is cleared, and so is the payload unless the vote is linked [WIRE-88] [PROTO-10].
    /// The result uses the higher of the two protocol versions, so that no field is
    /// lost [HARD-27] [HARD-314].
    ///
    /// # Errors
    /// Those of [`Vote::new`].
    pub fn repropose(&self, header: Header, cookie: PrimaryCookie) -> Result<Vote, EncodeError> {
        let version = header.version.max(self.version());
        let payload = if self.is_linked() { header.payload } else { 0 };
        let header = Header { version, payload, ..header };
        let head = VoteHead {
            cookie: &cookie,
            reconfiguration: self.0.reconfiguration.as_ref(),
            // The cookie's length is not limited here: this replica has already accepted the value, so it
            // must be able to accept it again.
            limit: CookieLimit::OwnLog,
            relinquish: false,
            link: self.0.link,
        };
        let requests = &self.0.encoded[self.0.requests_offset..];
        head.build(header, requests.len() as u64, |out| {
            out.put_slice(requests);
            Ok(self.0.request_count)
        })
    }

    /// Decodes a vote from the start of `bytes`; bytes beyond its `length` are ignored [WIRE-85] [WIRE-86].
    /// The vote points into `bytes`, so nothing is copied.
    ///
    /// # Errors
    /// When the vote is malformed. The checksum is not verified here: see [`Vote::checksum_is_valid`].
    pub fn decode(bytes: &Bytes) -> Result<Vote, DecodeError> {
        Vote::decode_with(bytes, CookieLimit::Enforced)
    }

    /// As [`Vote::decode`], for a record of the replica's own log: the cookie of a member set may have any
    /// length [HARD-511].
    ///
    /// # Errors
    /// As [`Vote::decode`].
    pub fn decode_own(bytes: &Bytes) -> Result<Vote, DecodeError> {
        Vote::decode_with(bytes, CookieLimit::OwnLog)
    }

    fn decode_with(bytes: &Bytes, limit: CookieLimit) -> Result<Vote, DecodeError> {
        let mut reader = Reader::new(bytes);
        let raw = read_header(&mut reader)?;
        Vote::decode_after(&raw, reader, bytes, limit)
    }

    /// Decodes the rest of the vote in `bytes`, whose header `reader` has just read.
    pub(crate) fn decode_after(
        raw: &RawHeader,
        mut reader: Reader<'_>,
        bytes: &Bytes,
        limit: CookieLimit,
    ) -> Result<Vote, DecodeError> {
        let version = raw.header.version;
        // Checked before anything of that length is read [HARD-8].
        let length = usize::try_from(raw.length).map_err(|_| DecodeError::BadLength(raw.length))?;
        if length > bytes.len() {
            return Err(DecodeError::BadLength(raw.length));
        }
        reader.cut(length);
        let cookie = reader.primary_cookie(version)?;
        let mut reconfiguration = None;
        if version.has_configuration() && reader.u8("reconfiguration flag")? != 0 {
            reconfiguration = Some(Arc::new(reader.member_set(version, limit)?));
        }
        let relinquish = version.has_relinquish() && reader.u8("relinquish flag")? != 0;
        let link = if bytes.starts_with(&LINKED.to_le_bytes()) {
            Some(match reader.u64("link")? {
                0 => Link::Activation,
                checksum => Link::After(checksum),
            })
        } else {
            None
        };
        let requests_offset = reader.offset();
        if reconfiguration.is_some() && reader.remaining() > 0 {
            return Err(DecodeError::TrailingBytes(reader.remaining()));
        }
        let request_count = count_requests(&mut reader)?;
        Ok(Vote(Arc::new(Parsed {
            header: raw.header,
            cookie,
            reconfiguration,
            relinquish,
            link,
            request_count,
            requests_offset,
            encoded: bytes.slice(..length),
        })))
    }

    /// Returns the protocol version number of the encoded message that starts with this header. The number is
    /// 7 for a vote with a [`Link`].
    #[must_use]
    pub fn version_number(encoded: &[u8], header: &Header) -> u16 {
        if encoded.starts_with(&LINKED.to_le_bytes()) { 7 } else { header.version.number() }
    }

    /// The header values.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.0.header
    }

    /// The protocol version in which the vote is encoded. A vote with a [`Link`] has the fields of version 6.
    #[must_use]
    pub fn version(&self) -> ProtocolVersion {
        self.0.header.version
    }

    /// The decree for which the vote proposes a value.
    #[must_use]
    pub fn decree(&self) -> Decree {
        self.0.header.decree
    }

    /// The ballot under which the vote is proposed.
    #[must_use]
    pub fn ballot(&self) -> Ballot {
        self.0.header.ballot
    }

    /// Decree and ballot.
    #[must_use]
    pub fn position(&self) -> Position {
        self.0.header.position()
    }

    /// The primary cookie of the member that proposed the vote.
    #[must_use]
    pub fn cookie(&self) -> &PrimaryCookie {
        &self.0.cookie
    }

    /// The new members, if the vote changes the configuration.
    #[must_use]
    pub fn reconfiguration(&self) -> Option<&Arc<MemberSet>> {
        self.0.reconfiguration.as_ref()
    }

    /// Whether the primary gives up leadership with this vote.
    #[must_use]
    pub fn relinquish(&self) -> bool {
        self.0.relinquish
    }

    /// The link that ties this vote to the previous vote when votes are pipelined. `None` in versions 1 to 6.
    #[must_use]
    pub fn link(&self) -> Option<Link> {
        self.0.link
    }

    /// Whether the vote is pipelined, which means that it may have been proposed before the previous vote was
    /// chosen.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        matches!(self.0.link, Some(Link::After(_)))
    }

    /// Whether this vote's link holds the checksum of `before`, and so names `before` as the previous vote.
    #[must_use]
    pub fn is_linked_to(&self, before: &Vote) -> bool {
        self.0.link == Some(Link::to(before))
    }

    /// Returns true if this linked (pipelined) vote may follow `last` in a log. The link need not refer to
    /// `last` itself: a replica that had already committed the previous decree may hold the same value under
    /// another ballot [V7-21].
    pub fn may_follow(&self, last: &Vote) -> bool {
        self.is_linked_to(last) || last.ballot() <= self.ballot() || self.chosen_before() == last.decree()
    }

    /// The last decree that the proposer knew to be chosen when it proposed this vote. Only a linked
    /// (pipelined) vote carries this value.
    #[must_use]
    pub fn chosen_before(&self) -> Decree {
        Decree(self.0.header.payload).min(self.decree().previous())
    }

    /// Whether the vote has neither requests nor members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.request_count == 0 && self.0.reconfiguration.is_none()
    }

    /// Number of requests.
    #[must_use]
    pub fn request_count(&self) -> u32 {
        self.0.request_count
    }

    /// The requests in the order of execution [WIRE-83]. They point into the vote's buffer, so nothing is
    /// copied.
    pub fn requests(&self) -> impl Iterator<Item = Bytes> + '_ {
        let mut remaining = self.0.encoded.slice(self.0.requests_offset..);
        std::iter::from_fn(move || {
            let length = remaining.first_chunk::<4>().map(|bytes| u32::from_le_bytes(*bytes) as usize)?;
            let request = remaining.slice(4..4 + length);
            remaining = remaining.slice(4 + length..);
            Some(request)
        })
    }

    /// The requests in order, as borrowed slices. Unlike `requests`, this does not update a reference count
    /// for each request.
    pub fn request_slices(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.request_slices_after(0, 0)
    }

    /// The requests that follow the first `count` requests. `len` must be the total size of the skipped
    /// requests, which lets the skip take constant time.
    pub fn request_slices_after(&self, count: usize, len: usize) -> impl Iterator<Item = &[u8]> + Clone {
        let mut remaining = &self.0.encoded[self.0.requests_offset + 4 * count + len..];
        std::iter::from_fn(move || {
            let (length, after) = remaining.split_first_chunk::<4>()?;
            let (request, after_request) = after.split_at(u32::from_le_bytes(*length) as usize);
            remaining = after_request;
            Some(request)
        })
    }

    /// A checksum of the requests alone, which a re-proposal does not change.
    #[must_use]
    pub fn checksum_of_requests(&self) -> u64 {
        checksum(&self.0.encoded[self.0.requests_offset..])
    }

    /// The complete encoded message, checksum included.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.0.encoded
    }

    /// Whether the stored checksum matches the bytes [WIRE-79].
    #[must_use]
    pub fn checksum_is_valid(&self) -> bool {
        message_checksum(&self.0.encoded) == self.0.header.checksum
    }

    /// Whether both votes propose the same value: the same requests in the same order, or the same member set
    /// and configuration cookie [PROTO-10].
    #[must_use]
    pub fn same_value(&self, other: &Vote) -> bool {
        match (&self.0.reconfiguration, &other.0.reconfiguration) {
            (None, None) => {
                self.0.encoded[self.0.requests_offset..] == other.0.encoded[other.0.requests_offset..]
            }
            (Some(ours), Some(theirs)) => {
                let ours = encoded_members(ours, self.version());
                let theirs = encoded_members(theirs, other.version());
                ours.eq(theirs) && self.member_set_cookie() == other.member_set_cookie()
            }
            (None, Some(_)) | (Some(_), None) => false,
        }
    }

    /// Whether both votes have the same value and the same predecessor, as a vote and its re-proposal
    /// do [V7-17].
    pub fn same_proposal(&self, other: &Vote) -> bool {
        self.link() == other.link() && self.same_value(other)
    }

    fn member_set_cookie(&self) -> &[u8] {
        self.0.reconfiguration.as_ref().map_or(&[], |set| &set.cookie)
    }
}

/// The fields of each member that every protocol version encodes. The learn port and the application port are
/// left out, because each version encodes only one of them.
fn encoded_members(
    set: &MemberSet,
    version: ProtocolVersion,
) -> impl Iterator<Item = (MemberId, [u8; 4], u16, &[u8])> + '_ {
    let id = move |node: &Node| {
        let number = if version.has_string_ids() { None } else { node.id.as_number() };
        number.map_or(node.id, MemberId::from_number)
    };
    set.nodes.iter().map(move |node| (id(node), node.ip.octets(), node.rsl_port, &node.host_name[..]))
}

/// Checks the requests up to the end of the vote and counts them [WIRE-85] [HARD-5] [HARD-6].
fn count_requests(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    let mut count = 0;
    while reader.remaining() > 0 {
        let length = reader.u32("request length")?;
        if length == 0 {
            return Err(DecodeError::EmptyRequest);
        }
        reader.skip("request", u64::from(length))?;
        count += 1;
    }
    Ok(count)
}

/// The fields of a vote that are encoded before its requests.
struct VoteHead<'a> {
    cookie: &'a PrimaryCookie,
    reconfiguration: Option<&'a Arc<MemberSet>>,
    limit: CookieLimit,
    relinquish: bool,
    link: Option<Link>,
}

impl VoteHead<'_> {
    /// Encodes the vote with these requests.
    fn build_with<'a>(
        self,
        header: Header,
        requests: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Result<Vote, EncodeError> {
        if requests.clone().any(<[u8]>::is_empty) {
            return Err(EncodeError::EmptyRequest);
        }
        let size = requests.clone().map(|request| 4 + request.len() as u64).sum();
        self.build(header, size, |out| {
            let mut count = 0;
            for request in requests {
                out.put_u32_le(length_u32("request", request.len() as u64)?);
                out.put_slice(request);
                count += 1;
            }
            length_u32("list of requests", count)
        })
    }

    /// Encodes a vote. The callback `requests` must append `size` bytes of requests and return the request
    /// count. The cookie's size is limited only by the message's length field [HARD-28].
    fn build(
        self,
        header: Header,
        size: u64,
        requests: impl FnOnce(&mut BytesMut) -> Result<u32, EncodeError>,
    ) -> Result<Vote, EncodeError> {
        let version = header.version;
        if self.reconfiguration.is_some() && !version.has_configuration() {
            return Err(EncodeError::NotInVersion { what: "reconfiguration", version });
        }
        if self.relinquish && !version.has_relinquish() {
            return Err(EncodeError::NotInVersion { what: "relinquish flag", version });
        }
        if self.link.is_some() && !version.has_payload() {
            return Err(EncodeError::NotInVersion { what: "link", version });
        }
        let cookie = if version.has_primary_cookie() { self.cookie.clone() } else { PrimaryCookie::new() };
        let length = length_u32("vote", self.size(version) + size)?;
        let mut out = BytesMut::with_capacity(length as usize);
        put_header(&header, MessageId::Vote, length, &mut out)?;
        put_primary_cookie(&cookie, version, &mut out)?;
        if version.has_configuration() {
            out.put_u8(self.reconfiguration.is_some().into());
        }
        if let Some(set) = self.reconfiguration {
            encode_member_set(set, version, self.limit, &mut out)?;
        }
        if version.has_relinquish() {
            out.put_u8(self.relinquish.into());
        }
        if let Some(link) = self.link {
            out[..2].copy_from_slice(&LINKED.to_le_bytes());
            out.put_u64_le(link.number());
        }
        let requests_offset = out.len();
        let request_count = requests(&mut out)?;
        assert_eq!(out.len(), length as usize, "size of a vote");
        let checksum = message_checksum(&out);
        out[CHECKSUM_FIELD].copy_from_slice(&checksum.to_le_bytes());
        Ok(Vote(Arc::new(Parsed {
            header: Header { checksum, ..header.as_read() },
            cookie,
            reconfiguration: self.reconfiguration.cloned(),
            relinquish: self.relinquish,
            link: self.link,
            request_count,
            requests_offset,
            encoded: out.freeze(),
        })))
    }

    fn size(&self, version: ProtocolVersion) -> u64 {
        let mut size = version.base_size() as u64;
        if version.has_primary_cookie() {
            size += 4 + self.cookie.len() as u64;
        }
        if version.has_configuration() {
            size += 1 + self.reconfiguration.map_or(0, |set| member_set_size(set, version));
        }
        size + u64::from(version.has_relinquish()) + if self.link.is_some() { 8 } else { 0 }
    }
}
