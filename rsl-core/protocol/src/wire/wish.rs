//! The member list that an operator has requested (a *wish*), and the obstacles that can delay the change to
//! that list [V7-56].
//!
//! Each intermediate configuration stores the requested list at the end of its cookie. So the wish is
//! committed, copied and replaced together with the members, and needs no record of its own.

use std::fmt;

use bytes::{Bytes, BytesMut};

use super::codec::{CookieLimit, Reader, encode_member_set, put_member_id};
use super::parcel::Field;
use super::{DecodeError, checksum};
use crate::types::{MAX_MEMBER_SET_COOKIE, MemberId, MemberSet, Node, ProtocolVersion};

const MAGIC: &[u8; 8] = b"RSLWISH1";
const LAYOUT: ProtocolVersion = ProtocolVersion::V6;
/// After the requested list, the cookie has one byte (a *mark*) for each present member, which says what the
/// change has done to it so far. A promoted member was there before the change, but had no vote.
const UNCHANGED: u8 = 0;
const ADDED: u8 = 1;
const PROMOTED: u8 = 2;

/// The parts of a cookie that holds a wish. Its bytes are `application`, `wish`, the length of `wish`,
/// `checksum` and `MAGIC`.
struct WishCookie {
    /// The application's own cookie.
    application: Bytes,
    /// The encoded list of requested members, followed by the marks.
    wish: Bytes,
    checksum: u64,
}

impl MemberSet {
    /// A copy of this member set for configuration `number`, with the list `wanted` recorded in its cookie,
    /// and with the members that the change has added or promoted so far. `before` is the member set from
    /// before the operator's request. `None` if the cookie has no room for that list.
    #[must_use]
    pub fn with_wish_from(&self, number: u32, wanted: &[Node], before: &MemberSet) -> Option<MemberSet> {
        let mark = |node: &Node| match before.get(node.id) {
            None => ADDED,
            Some(old) if node.is_voting() && !old.is_voting() => PROMOTED,
            Some(_) => UNCHANGED,
        };
        let mut marks: Vec<u8> = self.nodes.iter().map(mark).collect();
        if marks.iter().all(|mark| *mark == UNCHANGED) {
            marks.clear();
        }

        let wish = [&encoded(wanted)[..], &marks].concat();
        let sum = self.wish_checksum(number, &wish);
        let length = u32::try_from(wish.len()).ok()?;
        let cookie = [&self.cookie[..], &wish, &length.to_le_bytes(), &sum.to_le_bytes(), MAGIC].concat();
        if cookie.len() > MAX_MEMBER_SET_COOKIE {
            return None;
        }
        Some(MemberSet { nodes: self.nodes.clone(), cookie: cookie.into() })
    }

    /// A copy of this member set whose cookie no longer holds the list of requested members. `None` if the
    /// cookie holds no such list.
    #[must_use]
    pub fn without_wish(&self) -> Option<MemberSet> {
        let cookie = self.split_cookie()?.application;
        Some(MemberSet { nodes: self.nodes.clone(), cookie })
    }

    /// Returns a member set with the given `nodes`, for use by tools. The application's cookie is kept, but
    /// any pending membership change is removed from it.
    #[must_use]
    pub fn succeeded_by(&self, nodes: Vec<Node>) -> MemberSet {
        let cookie = match self.split_cookie() {
            Some(parts) => parts.application,
            None => self.cookie.clone(),
        };
        MemberSet { nodes, cookie }
    }

    /// The members that an operator wants, as recorded in the cookie. `None` unless the list was recorded for
    /// configuration `number`, so a list is ignored if a tool has copied the cookie into another
    /// configuration.
    #[must_use]
    pub fn wish(&self, number: u32) -> Option<MemberSet> {
        self.read_wish(number).map(|(wanted, _)| wanted)
    }

    /// Returns the current members, without the members and the vote that the [pending change](Self::wish)
    /// has added. Returns all members if the cookie has no marks.
    #[must_use]
    pub fn before_wish(&self, number: u32) -> Option<MemberSet> {
        let (wanted, marks) = self.read_wish(number)?;
        let earlier = self.nodes.iter().enumerate().filter_map(|(index, node)| match marks.get(index) {
            Some(&ADDED) => None,
            Some(&PROMOTED) => Some(node.voting(false)),
            _ => Some(node.clone()),
        });
        Some(MemberSet { nodes: earlier.collect(), cookie: wanted.cookie })
    }

    /// Decodes the requested members from the cookie. Also returns the marks that follow that list.
    fn read_wish(&self, number: u32) -> Option<(MemberSet, Bytes)> {
        let WishCookie { application, wish, checksum } = self.split_cookie()?;
        if checksum != self.wish_checksum(number, &wish) {
            return None;
        }
        let mut reader = Reader::new(&wish);
        let wanted = MemberSet { cookie: application, ..MemberSet::read(&mut reader).ok()? };
        Some((wanted, wish.slice(reader.offset()..)))
    }

    /// Splits the cookie into its parts. `None` if it holds no wish.
    fn split_cookie(&self) -> Option<WishCookie> {
        let (before_sum, sum) = self.cookie.strip_suffix(MAGIC)?.split_last_chunk()?;
        let (before_length, length) = before_sum.split_last_chunk()?;
        let wish_end = before_length.len();
        let wish_start = wish_end.checked_sub(u32::from_le_bytes(*length) as usize)?;
        Some(WishCookie {
            application: self.cookie.slice(..wish_start),
            wish: self.cookie.slice(wish_start..wish_end),
            checksum: u64::from_le_bytes(*sum),
        })
    }

    /// Computes a checksum that binds the requested member list to this configuration. The current members
    /// contribute only their ids, because protocol version 3 does not encode every port.
    fn wish_checksum(&self, number: u32, wish: &[u8]) -> u64 {
        let ids: Vec<&[u8]> = self.nodes.iter().map(|node| node.id.as_bytes()).collect();
        checksum(&[&number.to_le_bytes(), &ids.join(&0)[..], wish].concat())
    }
}

fn encoded(nodes: &[Node]) -> Bytes {
    let mut out = BytesMut::new();
    MemberSet { nodes: nodes.to_vec(), cookie: Bytes::new() }.put(&mut out);
    out.freeze()
}

/// Encoding cannot fail, because only verified member sets are sent.
impl Field for MemberSet {
    fn size(&self) -> usize {
        usize::try_from(super::member_set_size(self, LAYOUT)).unwrap_or_default()
    }

    fn put(&self, out: &mut BytesMut) {
        let _ = encode_member_set(self, LAYOUT, CookieLimit::OwnLog, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        from.member_set(LAYOUT, CookieLimit::OwnLog)
    }
}

impl Field for MemberId {
    fn size(&self) -> usize {
        64
    }

    fn put(&self, out: &mut BytesMut) {
        // This cannot fail, because version 6 can encode every id.
        let _ = put_member_id(*self, LAYOUT, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        from.member_id(LAYOUT)
    }
}

/// Why a requested change of the members has not been completed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// The next step of the change is under way.
    Changing,
    /// No primary has answered.
    NoPrimary,
    /// A new member needs a checkpoint to start from, and the primary has none yet.
    Checkpoint,
    /// These members are still catching up with the log.
    CatchUp(Vec<MemberId>),
    /// These members do not follow the primary, and the remaining new voters do not form a majority.
    NoMajority(Vec<MemberId>),
    /// These members run the legacy library, which does not support non-voting members.
    LegacyMembers(Vec<MemberId>),
    /// This member is the primary, and runs the legacy library, which cannot store a pending request to
    /// change the members.
    LegacyPrimary(MemberId),
    /// A later request for other members, or a forced change, has replaced this request.
    Replaced,
    /// The primary has never heard from these members, so it does not know whether they run the legacy
    /// library, which lacks non-voting members.
    UnknownRelease(Vec<MemberId>),
    /// The primary is to lose its vote, and these members have not become primary in its place.
    NoSuccessor(Vec<MemberId>),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = |ids: &[MemberId], what: &str| {
            ids.iter().map(|id| format!("member {id} {what}")).collect::<Vec<_>>().join("; ")
        };
        const LEGACY: &str = "runs the legacy library";
        match self {
            Obstacle::Changing => f.write_str("the members are being changed"),
            Obstacle::NoPrimary => f.write_str("no primary answers (see docs/RECOVERY.md#no-primary)"),
            Obstacle::Checkpoint => f.write_str(
                "a new member needs a checkpoint to start from, and the primary has none yet (see docs/RECOVERY.md#checkpoints-fail)",
            ),
            Obstacle::CatchUp(ids) => write!(
                f,
                "{} (see docs/RECOVERY.md#a-member-falls-behind)",
                each(ids, "catches up, loads its state or is down, or the primary does not reach it")
            ),
            Obstacle::NoMajority(ids) => {
                write!(f, "the new set would have no majority: {}", each(ids, "does not answer, or has acknowledged no vote lately"))
            }
            Obstacle::LegacyMembers(ids) => write!(f, "{}, which does not know non-voting members", each(ids, LEGACY)),
            Obstacle::UnknownRelease(ids) => {
                f.write_str(&each(ids, "does not answer: start or remove it first, because it may not know non-voting members"))
            }
            Obstacle::NoSuccessor(ids) => write!(
                f,
                "the primary stays, because {}. A member does not lead while it saves, or if its service declines",
                each(ids, "has not taken over")
            ),
            Obstacle::LegacyPrimary(id) => write!(f, "the primary, member {id}, {LEGACY}"),
            Obstacle::Replaced => f.write_str("another change of the members has taken the place of this one"),
        }
    }
}

/// An obstacle is encoded as the number of its variant and a list of members. The number 8 is reserved.
/// An unknown number is decoded as [`Obstacle::Changing`].
impl Field for Obstacle {
    fn size(&self) -> usize {
        self.parts().size()
    }

    fn put(&self, out: &mut BytesMut) {
        self.parts().put(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (number, ids) = <(u64, Vec<MemberId>)>::read(from)?;
        Ok(match number {
            1 => Obstacle::NoPrimary,
            2 => Obstacle::Checkpoint,
            3 => Obstacle::CatchUp(ids),
            4 => Obstacle::NoMajority(ids),
            5 => Obstacle::LegacyMembers(ids),
            6 => Obstacle::LegacyPrimary(*ids.first().ok_or(DecodeError::BadLength(0))?),
            7 => Obstacle::Replaced,
            9 => Obstacle::UnknownRelease(ids),
            10 => Obstacle::NoSuccessor(ids),
            _ => Obstacle::Changing,
        })
    }
}

impl Obstacle {
    fn parts(&self) -> (u64, Vec<MemberId>) {
        match self {
            Obstacle::Changing => (0, Vec::new()),
            Obstacle::NoPrimary => (1, Vec::new()),
            Obstacle::Checkpoint => (2, Vec::new()),
            Obstacle::CatchUp(ids) => (3, ids.clone()),
            Obstacle::NoMajority(ids) => (4, ids.clone()),
            Obstacle::LegacyMembers(ids) => (5, ids.clone()),
            Obstacle::LegacyPrimary(id) => (6, vec![*id]),
            Obstacle::Replaced => (7, Vec::new()),
            Obstacle::UnknownRelease(ids) => (9, ids.clone()),
            Obstacle::NoSuccessor(ids) => (10, ids.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[u64], cookie: &'static str) -> MemberSet {
        let node = |id: &u64| Node {
            id: MemberId::from_number(*id),
            ip: [10, 0, 0, 1].into(),
            rsl_port: 1,
            learn_port: 7,
            app_port: 0,
            host_name: "h".into(),
        };
        MemberSet { nodes: ids.iter().map(node).collect(), cookie: cookie.into() }
    }

    /// [V7-56]
    #[test]
    fn a_wish_holds_only_for_its_configuration() {
        let (present, wanted) = (set(&[1, 2, 4], "own"), set(&[1, 4], "own"));
        let recorded = present.with_wish_from(5, &wanted.nodes, &present).unwrap();
        assert_eq!((recorded.wish(5), recorded.without_wish()), (Some(wanted), Some(present.clone())));
        let noted = present.with_wish_from(5, &set(&[1, 4], "").nodes, &set(&[1, 2], "")).unwrap();
        assert_eq!((noted.wish(5), noted.before_wish(5)), (recorded.wish(5), Some(set(&[1, 2], "own"))));
        assert_eq!(recorded.before_wish(5).as_ref(), Some(&present));
        let mut standby = present.clone();
        standby.nodes[2] = standby.nodes[2].voting(false);
        let promoted = present.with_wish_from(5, &set(&[1, 4], "").nodes, &standby).unwrap();
        assert_eq!(promoted.read_wish(5).unwrap().1, [0, 0, 2][..]);
        assert_eq!((promoted.wish(5), promoted.before_wish(5)), (recorded.wish(5), Some(standby)));
        let moved = MemberSet { nodes: set(&[7], "").nodes, ..recorded.clone() };
        assert_eq!(
            [recorded.wish(6), moved.wish(5), present.wish(5), present.without_wish()],
            [const { None }; 4]
        );
        assert_eq!(moved.without_wish(), Some(set(&[7], "own")));
        assert_eq!(recorded.succeeded_by(present.nodes.clone()), present);
        let full = MemberSet { cookie: vec![0; MAX_MEMBER_SET_COOKIE - 50].into(), ..present };
        assert_eq!(full.with_wish_from(5, &full.nodes, &full), None);
    }
}
