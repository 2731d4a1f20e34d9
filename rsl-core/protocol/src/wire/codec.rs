//! The encoding of integers, ids, ballots, cookies and member sets. Messages, log records and checkpoint
//! headers share it.

use std::net::Ipv4Addr;

use bytes::{BufMut, Bytes, BytesMut};

use super::{DecodeError, EncodeError};
use crate::types::{
    Ballot, MAX_HOST_NAME, MAX_MEMBER_SET_COOKIE, MemberId, MemberSet, Node, ProtocolVersion,
};

/// Whether the cookie of a member set has a length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CookieLimit {
    /// At most 8192 bytes, for everything from a peer or an application [WIRE-72] [HARD-11].
    Enforced,
    /// No limit, for the replica's own log: legacy replicas may have written longer cookies [HARD-511].
    OwnLog,
}

/// Reads fields from received bytes. Every read checks the bounds in 64 bits before it consumes bytes or
/// allocates memory [HARD-5]. Returned byte strings point into the input buffer, so nothing is copied.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a Bytes,
    offset: usize,
    /// The end of the readable part.
    end: usize,
}

impl<'a> Reader<'a> {
    /// Reads `bytes` from the start.
    #[must_use]
    pub fn new(bytes: &'a Bytes) -> Reader<'a> {
        Reader { bytes, offset: 0, end: bytes.len() }
    }

    /// The offset of the next read.
    #[must_use]
    pub const fn offset(&self) -> usize {
        self.offset
    }

    /// The number of remaining bytes.
    #[must_use]
    pub(crate) const fn remaining(&self) -> usize {
        self.end - self.offset
    }

    /// Makes the readable part end at `end`, which must not be above its current end.
    pub(crate) fn cut(&mut self, end: usize) {
        assert!(self.offset <= end && end <= self.end, "a reader can only be shortened");
        self.end = end;
    }

    /// The remaining bytes, without reading them.
    #[must_use]
    pub fn rest(&self) -> Bytes {
        self.bytes.slice(self.offset..self.end)
    }

    #[inline]
    fn advance(&mut self, what: &'static str, needed: u64) -> Result<std::ops::Range<usize>, DecodeError> {
        let available = self.remaining();
        match usize::try_from(needed) {
            Ok(length) if length <= available => {
                let range = self.offset..self.offset + length;
                self.offset = range.end;
                Ok(range)
            }
            _ => Err(DecodeError::Truncated { what, offset: self.offset, needed, available }),
        }
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        let range = self.advance(what, N as u64)?;
        let mut array = [0; N];
        array.copy_from_slice(&self.bytes[range]);
        Ok(array)
    }

    /// Reads the next `length` bytes.
    ///
    /// # Errors
    /// If fewer remain. This applies to all other reads too.
    pub(crate) fn take(&mut self, what: &'static str, length: u64) -> Result<Bytes, DecodeError> {
        Ok(self.bytes.slice(self.advance(what, length)?))
    }

    /// Skips the next `length` bytes.
    ///
    /// # Errors
    /// If fewer remain.
    pub(crate) fn skip(&mut self, what: &'static str, length: u64) -> Result<(), DecodeError> {
        self.advance(what, length).map(drop)
    }

    /// Reads one byte. A boolean is also encoded as one byte, and any value but zero means true [WIRE-58].
    ///
    /// # Errors
    /// If no byte remains.
    #[inline]
    pub(crate) fn u8(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        Ok(u8::from_le_bytes(self.array(what)?))
    }

    /// Reads two bytes as a little-endian integer [WIRE-58].
    ///
    /// # Errors
    /// If fewer than two bytes remain.
    #[inline]
    pub(crate) fn u16(&mut self, what: &'static str) -> Result<u16, DecodeError> {
        Ok(u16::from_le_bytes(self.array(what)?))
    }

    /// Reads four bytes as a little-endian integer [WIRE-58].
    ///
    /// # Errors
    /// If fewer than four bytes remain.
    #[inline]
    pub(crate) fn u32(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        Ok(u32::from_le_bytes(self.array(what)?))
    }

    /// Reads eight bytes as a little-endian integer [WIRE-58].
    ///
    /// # Errors
    /// If fewer than eight bytes remain.
    #[inline]
    pub(crate) fn u64(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        Ok(u64::from_le_bytes(self.array(what)?))
    }

    /// Reads a member id: a number in versions 1 to 3 [WIRE-64], otherwise 64 bytes. Only the bytes before
    /// the first NUL count [WIRE-60] [WIRE-61].
    ///
    /// # Errors
    /// If the bytes end early, or a 64-byte id contains no NUL.
    pub fn member_id(&mut self, version: ProtocolVersion) -> Result<MemberId, DecodeError> {
        if !version.has_string_ids() {
            return Ok(MemberId::from_number(self.u64("member id")?));
        }
        MemberId::before_nul(&self.array("member id")?).ok_or(DecodeError::UnterminatedId)
    }

    /// Reads a ballot.
    ///
    /// # Errors
    /// If the bytes end early, or the ballot's member id is malformed.
    pub fn ballot(&mut self, version: ProtocolVersion) -> Result<Ballot, DecodeError> {
        Ok(Ballot::new(self.u32("ballot id")?, self.member_id(version)?))
    }

    /// Reads a primary cookie, which is empty in version 1 [WIRE-69]. The cookie's length is checked
    /// first [HARD-7].
    ///
    /// # Errors
    /// If the cookie is longer than the remaining bytes.
    pub(crate) fn primary_cookie(&mut self, version: ProtocolVersion) -> Result<Bytes, DecodeError> {
        if !version.has_primary_cookie() {
            return Ok(Bytes::new());
        }
        let length = self.u32("primary cookie length")?;
        self.take("primary cookie", u64::from(length))
    }

    /// Reads a member set in the layout of `version` [WIRE-70].
    ///
    /// # Errors
    /// If the bytes end inside the set, or the set exceeds a limit [WIRE-71] [WIRE-72] [HARD-10].
    pub fn member_set(
        &mut self,
        version: ProtocolVersion,
        limit: CookieLimit,
    ) -> Result<MemberSet, DecodeError> {
        let count = self.u16("number of members")?;
        // The list grows with the members that were read, not with the number that the message claims.
        let mut nodes = Vec::new();
        for _ in 0..count {
            nodes.push(self.node(version)?);
        }
        let length = self.u32("member set cookie length")?;
        if limit == CookieLimit::Enforced && u64::from(length) > MAX_MEMBER_SET_COOKIE as u64 {
            return Err(DecodeError::CookieTooLong(length));
        }
        let cookie = self.take("member set cookie", u64::from(length))?;
        Ok(MemberSet { nodes, cookie })
    }

    fn node(&mut self, version: ProtocolVersion) -> Result<Node, DecodeError> {
        let id = self.member_id(version)?;
        let ip = Ipv4Addr::from(self.array::<4>("member address")?);
        let rsl_port = self.u16("rsl port")?;
        let third = self.u16("learn or application port")?;
        let (learn_port, app_port) = if version.has_learn_ports() { (third, 0) } else { (0, third) };
        let length = self.u16("host name length")?;
        if usize::from(length) > MAX_HOST_NAME {
            return Err(DecodeError::HostNameTooLong(length));
        }
        let host_name = self.take("host name", u64::from(length))?;
        Ok(Node { id, ip, rsl_port, learn_port, app_port, host_name })
    }
}

/// Appends a member id: a number in versions 1 to 3 [WIRE-63], otherwise the text, padded with zeroes to 64
/// bytes [HARD-14].
///
/// # Errors
/// In versions 1 to 3, if the id is not a decimal number or has leading zeroes. A reader would decode a
/// different id [WIRE-65] [HARD-13].
pub fn put_member_id(id: MemberId, version: ProtocolVersion, out: &mut BytesMut) -> Result<(), EncodeError> {
    if version.has_string_ids() {
        out.extend_from_slice(id.padded());
        out.extend_from_slice(&[0]);
    } else {
        let number = if id.is_canonical_number() { id.as_number() } else { None };
        out.put_u64_le(number.ok_or(EncodeError::IdNotNumeric { id, version })?);
    }
    Ok(())
}

/// Appends a ballot.
///
/// # Errors
/// As [`put_member_id`].
pub fn put_ballot(ballot: Ballot, version: ProtocolVersion, out: &mut BytesMut) -> Result<(), EncodeError> {
    out.put_u32_le(ballot.id);
    put_member_id(ballot.member, version, out)
}

/// Appends a primary cookie. In version 1, appends nothing [WIRE-69].
///
/// # Errors
/// If the cookie's length does not fit into 32 bits.
pub(crate) fn put_primary_cookie(
    cookie: &[u8],
    version: ProtocolVersion,
    out: &mut BytesMut,
) -> Result<(), EncodeError> {
    if version.has_primary_cookie() {
        out.put_u32_le(length_u32("primary cookie", cookie.len() as u64)?);
        out.put_slice(cookie);
    }
    Ok(())
}

/// Narrows a length to the 32 bits of its field [HARD-4].
///
/// # Errors
/// If it is too large.
pub(crate) fn length_u32(what: &'static str, length: u64) -> Result<u32, EncodeError> {
    u32::try_from(length).map_err(|_| EncodeError::TooLong { what, length })
}

/// Encoded size of a member set: 6 bytes, the cookie, and 18 or 74 bytes plus the host name for each member.
#[must_use]
pub fn member_set_size(set: &MemberSet, version: ProtocolVersion) -> u64 {
    let fixed = version.member_id_size() as u64 + 10;
    let nodes: u64 = set.nodes.iter().map(|node| fixed + node.host_name.len() as u64).sum();
    6 + set.cookie.len() as u64 + nodes
}

/// Appends a member set in the layout of `version` [WIRE-70].
///
/// # Errors
/// If versions 1 to 3 cannot encode an id, or a limit is exceeded [WIRE-71] [HARD-11] [HARD-12].
pub fn encode_member_set(
    set: &MemberSet,
    version: ProtocolVersion,
    limit: CookieLimit,
    out: &mut BytesMut,
) -> Result<(), EncodeError> {
    let member_count = set.nodes.len() as u64;
    let count = u16::try_from(member_count)
        .map_err(|_| EncodeError::TooLong { what: "list of members", length: member_count })?;
    let cookie_len = length_u32("member set cookie", set.cookie.len() as u64)?;
    if limit == CookieLimit::Enforced && set.cookie.len() > MAX_MEMBER_SET_COOKIE {
        return Err(EncodeError::TooLong { what: "member set cookie", length: u64::from(cookie_len) });
    }
    let start = out.len();
    out.put_u16_le(count);
    for node in &set.nodes {
        put_node(node, version, out)?;
    }
    out.put_u32_le(cookie_len);
    out.put_slice(&set.cookie);
    assert_eq!((out.len() - start) as u64, member_set_size(set, version), "size of a member set");
    Ok(())
}

fn put_node(node: &Node, version: ProtocolVersion, out: &mut BytesMut) -> Result<(), EncodeError> {
    let length = u8::try_from(node.host_name.len())
        .map_err(|_| EncodeError::TooLong { what: "host name", length: node.host_name.len() as u64 })?;
    put_member_id(node.id, version, out)?;
    out.put_slice(&node.ip.octets());
    out.put_u16_le(node.rsl_port);
    out.put_u16_le(if version.has_learn_ports() { node.learn_port } else { node.app_port });
    out.put_u16_le(u16::from(length));
    out.put_slice(&node.host_name);
    Ok(())
}
