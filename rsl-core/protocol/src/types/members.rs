//! Nodes, member sets and configurations.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;

use super::{Decree, MemberId, ProtocolVersion};

/// Longest host name in bytes [WIRE-71].
pub const MAX_HOST_NAME: usize = 255;
/// Longest cookie of a member set in bytes [WIRE-72].
pub const MAX_MEMBER_SET_COOKIE: usize = 8192;

/// The suffix of a host name that marks a member as non-voting. Because the mark is part of the name, it
/// passes through every format and every language binding.
pub const NON_VOTING: &str = "#non-voting";

/// The suffix of a host name that marks a member as a witness. It comes before [`NON_VOTING`] [V7-72].
pub const WITNESS: &str = "#witness";

/// A member and its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its member id.
    pub id: MemberId,
    /// Its IPv4 address. 0.0.0.0 if the host name has to be resolved [WIRE-4].
    pub ip: Ipv4Addr,
    /// The packet port, which carries the consensus messages.
    pub rsl_port: u16,
    /// Port of the learn service, which serves logs and checkpoints. 0 stands for `rsl_port + 1` [WIRE-1].
    pub learn_port: u16,
    /// Port of the application. Up to version 3, messages carry it instead of the learn port [WIRE-70].
    pub app_port: u16,
    /// The host name: up to 255 arbitrary bytes, stored without a terminating NUL. It may be an IPv6 address,
    /// and may end in [`WITNESS`] and [`NON_VOTING`].
    pub host_name: Bytes,
}

impl Node {
    /// The port of the learn service: the configured one, or `rsl_port + 1`
    /// (modulo 65536) [WIRE-1] [PROTO-3].
    #[must_use]
    pub const fn effective_learn_port(&self) -> u16 {
        if self.learn_port == 0 { self.rsl_port.wrapping_add(1) } else { self.learn_port }
    }

    /// Whether the member counts for majorities and may become primary. A non-voting member still executes
    /// every entry.
    #[must_use]
    pub fn is_voting(&self) -> bool {
        !self.host_name.ends_with(NON_VOTING.as_bytes())
    }

    /// A copy of this node that is voting if `yes` is true, and non-voting otherwise.
    #[must_use]
    pub fn voting(&self, yes: bool) -> Node {
        if self.is_voting() == yes {
            // The clone must share the bytes of the host name, because the C ABI looks up a node's priority
            // by the address of those bytes.
            return self.clone();
        }
        let host_name = if yes {
            self.host_name.slice(..self.host_name.len() - NON_VOTING.len())
        } else {
            [&self.host_name, NON_VOTING.as_bytes()].concat().into()
        };
        Node { host_name, ..self.clone() }
    }

    /// Whether the member stores the log and checkpoints without running the service.
    #[must_use]
    pub fn is_witness(&self) -> bool {
        self.host_name[self.host().len()..].starts_with(WITNESS.as_bytes())
    }

    /// A copy of this node that is a witness.
    #[must_use]
    pub fn as_witness(&self) -> Node {
        let host_name = [self.host(), WITNESS.as_bytes()].concat().into();
        Node { host_name, ..self.clone() }.voting(self.is_voting())
    }

    /// The host name without the marks of a witness and of a non-voting member.
    #[must_use]
    pub fn host(&self) -> &[u8] {
        let name = self.host_name.strip_suffix(NON_VOTING.as_bytes()).unwrap_or(&self.host_name);
        name.strip_suffix(WITNESS.as_bytes()).unwrap_or(name)
    }

    /// Whether other machines may reach this address. Of names, only `localhost` counts as loopback: another
    /// name may resolve to loopback here, and to a network address on other machines.
    #[must_use]
    pub fn is_beyond_loopback(&self) -> bool {
        if !self.ip.is_unspecified() {
            return !self.ip.is_loopback();
        }
        let host = String::from_utf8_lossy(self.host());
        let is_loopback_ip = host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback());
        !is_loopback_ip && !host.eq_ignore_ascii_case("localhost")
    }
}

/// The members of a configuration, with the application's cookie [WIRE-70].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSet {
    /// The members, in the order in which the application listed them.
    pub nodes: Vec<Node>,
    /// The application's configuration cookie, at most 8192 bytes long [WIRE-72].
    pub cookie: Bytes,
}

/// Why a member set is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MemberSetError {
    /// There is no member.
    #[error("the member set is empty")]
    Empty,
    /// More members than the encoding can count [HARD-12].
    #[error("the member set has more than 65535 members")]
    TooManyMembers,
    /// An id occurs twice.
    #[error("member id {0} occurs twice")]
    DuplicateId(MemberId),
    /// An empty id.
    #[error("a member has an empty id")]
    EmptyId,
    /// The member's packet port is 0.
    #[error("member {0} has RSL port 0")]
    ZeroPort(MemberId),
    /// A member id is not a positive decimal number, so versions 1 to 3 cannot encode
    /// it [WIRE-65] [HARD-302].
    #[error(
        "member id {id} cannot be used with protocol version {version}: it is not a plain decimal number"
    )]
    IdNotNumeric {
        /// The id.
        id: MemberId,
        /// The protocol version that cannot encode the id.
        version: ProtocolVersion,
    },
    /// Host name longer than [`MAX_HOST_NAME`].
    #[error("host name of member {0} is longer than {MAX_HOST_NAME} bytes")]
    HostNameTooLong(MemberId),
    /// Cookie longer than [`MAX_MEMBER_SET_COOKIE`] [HARD-11].
    #[error("the member set's cookie is longer than {MAX_MEMBER_SET_COOKIE} bytes")]
    CookieTooLong,
    /// All members are non-voting.
    #[error("no member of the set votes")]
    NoVoter,
    /// A witness votes beside a single full member, whose loss would stop the set all the same.
    #[error(
        "a set with a witness needs two voters that run the service, so list at least two. To take one out \
         of a running set, replace it in one change, or remove the witness first (see docs/SITES.md#the-witness)"
    )]
    TooFewFullVoters,
    /// The witnesses alone are a majority.
    #[error("the witnesses would be a majority, so add voters that run the service, or remove a witness")]
    TooManyWitnesses,
    /// In this version a witness could not give up the lead.
    #[error("a set with a witness needs protocol version 5 or higher")]
    TooOldForWitness,
}

impl MemberSet {
    /// Checks a set that an application or a peer proposes [WIRE-73].
    ///
    /// # Errors
    /// If the set is invalid for `version`.
    pub fn verify(&self, version: ProtocolVersion) -> Result<(), MemberSetError> {
        self.verify_entries(version)?;
        if self.voters().next().is_none() {
            return Err(MemberSetError::NoVoter);
        }
        if self.has_witness() && !version.has_relinquish() {
            return Err(MemberSetError::TooOldForWitness);
        }
        self.verify_witnesses()
    }

    /// The part of [`verify`](Self::verify) that also holds for a part of a set.
    ///
    /// # Errors
    /// If an entry is invalid for `version`.
    pub fn verify_entries(&self, version: ProtocolVersion) -> Result<(), MemberSetError> {
        if self.nodes.is_empty() {
            return Err(MemberSetError::Empty);
        }
        if self.nodes.len() > usize::from(u16::MAX) {
            return Err(MemberSetError::TooManyMembers);
        }
        if self.cookie.len() > MAX_MEMBER_SET_COOKIE {
            return Err(MemberSetError::CookieTooLong);
        }
        let mut seen = BTreeSet::new();
        for node in &self.nodes {
            if node.id.is_empty() {
                return Err(MemberSetError::EmptyId);
            }
            if !seen.insert(node.id) {
                return Err(MemberSetError::DuplicateId(node.id));
            }
            if node.rsl_port == 0 {
                return Err(MemberSetError::ZeroPort(node.id));
            }
            if node.host_name.len() > MAX_HOST_NAME {
                return Err(MemberSetError::HostNameTooLong(node.id));
            }
            if !version.has_string_ids() && !node.id.is_canonical_number() {
                return Err(MemberSetError::IdNotNumeric { id: node.id, version });
            }
        }
        Ok(())
    }

    /// Checks that the witnesses leave two full voters, and a full one in every majority [V7-72].
    ///
    /// # Errors
    /// If they do not.
    pub fn verify_witnesses(&self) -> Result<(), MemberSetError> {
        if self.has_voting_witness() && self.full_voters().count() < 2 {
            Err(MemberSetError::TooFewFullVoters)
        } else if self.has_majority(|member| self.is_witness(member)) {
            Err(MemberSetError::TooManyWitnesses)
        } else {
            Ok(())
        }
    }

    /// The members that vote and run the service.
    pub fn full_voters(&self) -> impl Iterator<Item = &Node> {
        self.voters().filter(|node| !node.is_witness())
    }

    /// Whether `id` is a member and a witness.
    #[must_use]
    pub fn is_witness(&self, id: MemberId) -> bool {
        self.get(id).is_some_and(Node::is_witness)
    }

    /// Whether any member is a witness, with or without a vote.
    #[must_use]
    pub fn has_witness(&self) -> bool {
        self.nodes.iter().any(Node::is_witness)
    }

    /// Whether a majority can include a witness.
    #[must_use]
    pub fn has_voting_witness(&self) -> bool {
        self.voters().any(Node::is_witness)
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_voting())
    }

    /// Whether the voting members for which `count` returns true are a majority.
    pub fn has_majority(&self, count: impl Fn(MemberId) -> bool) -> bool {
        2 * self.voters().filter(|node| count(node.id)).count() > self.voters().count()
    }

    /// The node of a member.
    #[must_use]
    pub fn get(&self, id: MemberId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Whether `id` is a member.
    #[must_use]
    pub fn contains(&self, id: MemberId) -> bool {
        self.get(id).is_some()
    }
}

/// A numbered member set [PROTO-141].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// The number of the configuration: 0 if the replica was never bootstrapped, and 1 for the first
    /// configuration.
    pub number: u32,
    /// The first decree that the members of this configuration vote on.
    pub initial_decree: Decree,
    /// The members of the configuration.
    pub members: Arc<MemberSet>,
}

impl Configuration {
    /// The configuration of a replica that knows no members.
    #[must_use]
    pub fn empty(number: u32) -> Configuration {
        Configuration { number, initial_decree: Decree::ZERO, members: Arc::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: &str, port: u16) -> Node {
        Node {
            id: id.parse().unwrap(),
            ip: Ipv4Addr::LOCALHOST,
            rsl_port: port,
            learn_port: 0,
            app_port: 0,
            host_name: Bytes::new(),
        }
    }

    fn set(nodes: Vec<Node>) -> MemberSet {
        MemberSet { nodes, cookie: Bytes::new() }
    }

    /// What makes a set valid for a version [WIRE-73] [HARD-11] [HARD-12] [HARD-302] [API-22].
    #[test]
    fn proposed_sets_are_checked() {
        let v4 = ProtocolVersion::V4;
        assert_eq!(set(vec![]).verify(v4), Err(MemberSetError::Empty));
        assert!(matches!(
            set(vec![node("a", 1), node("a", 2)]).verify(v4),
            Err(MemberSetError::DuplicateId(_))
        ));
        assert!(matches!(set(vec![node("a", 0)]).verify(v4), Err(MemberSetError::ZeroPort(_))));
        assert_eq!(set(vec![node("a", 1)]).verify(v4), Ok(()));
        assert!(matches!(set(vec![node("a", 1), node("", 2)]).verify(v4), Err(MemberSetError::EmptyId)));
        for version in ProtocolVersion::ALL {
            assert_eq!(set(vec![node("1", 1), node("18446744073709551615", 1)]).verify(version), Ok(()));
        }
        assert!(matches!(
            set(vec![node("a", 1)]).verify(ProtocolVersion::V3),
            Err(MemberSetError::IdNotNumeric { .. })
        ));
        assert!(matches!(
            set(vec![node("007", 1)]).verify(ProtocolVersion::V3),
            Err(MemberSetError::IdNotNumeric { .. })
        ));
        let mut long = set(vec![node("1", 1)]);
        long.cookie = vec![0; MAX_MEMBER_SET_COOKIE + 1].into();
        assert_eq!(long.verify(v4), Err(MemberSetError::CookieTooLong));
        let many = (1..=65536).map(|id: u32| node(&id.to_string(), 1)).collect();
        assert_eq!(set(many).verify(v4), Err(MemberSetError::TooManyMembers));
    }

    /// Up to version 3, messages carry an id as a number. Only the plain decimal form is valid, so that two
    /// ids of a set never have the same number. From version 4 on, ids are texts [HARD-504] [HARD-302].
    #[test]
    fn ids_do_not_collide_numerically() {
        for other in ["08", "010", "0x8", " 8", "8 ", "+8"] {
            let both = set(vec![node("8", 1), node(other, 2)]);
            for version in ProtocolVersion::ALL {
                let expected = if version.has_string_ids() {
                    Ok(())
                } else {
                    Err(MemberSetError::IdNotNumeric { id: other.parse().unwrap(), version })
                };
                assert_eq!(both.verify(version), expected, "{other:?}");
            }
        }
    }

    /// [V7-72]
    #[test]
    fn the_marks_of_a_member_are_independent() {
        let full = Node { host_name: "db".into(), ..node("1", 1) };
        let joining = full.as_witness().voting(false);
        assert_eq!(joining.host_name, "db#witness#non-voting");
        assert_eq!(full.voting(false).as_witness(), joining);
        assert_eq!(joining.as_witness(), joining);
        assert_eq!(joining.voting(true).host_name, "db#witness");
        assert!(joining.is_witness() && !joining.is_voting() && joining.host() == b"db");
        assert!(!full.is_witness() && !full.voting(false).is_witness());
    }

    /// [V7-72]
    #[test]
    fn witnesses_leave_two_full_voters_and_one_in_every_majority() {
        let verify = |full: u32, witnesses: u32| {
            let member = |number: u32| node(&number.to_string(), 1);
            let witnesses = (1..=witnesses).map(|number| member(100 + number).as_witness());
            set((1..=full).map(member).chain(witnesses).collect()).verify(ProtocolVersion::V6)
        };
        for (full, witnesses) in [(1, 0), (2, 1), (4, 1), (2, 2), (3, 2)] {
            assert_eq!(verify(full, witnesses), Ok(()), "{full} and {witnesses}");
        }
        assert_eq!([verify(1, 1), verify(0, 1)], [Err(MemberSetError::TooFewFullVoters); 2]);
        assert_eq!(verify(2, 3), Err(MemberSetError::TooManyWitnesses));
        let three = set(vec![node("1", 1), node("2", 1), node("3", 1).as_witness()]);
        assert_eq!(three.verify(ProtocolVersion::V4), Err(MemberSetError::TooOldForWitness));
    }

    /// [WIRE-1] [PROTO-3]
    #[test]
    fn an_unset_learn_port_is_the_next_one() {
        assert_eq!(node("1", 20000).effective_learn_port(), 20001);
        assert_eq!(Node { learn_port: 7, ..node("1", 20000) }.effective_learn_port(), 7);
    }
}
