//! The names, addresses and settings of the members.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rsl_core_node::NodeSettings;
use rsl_core_protocol::engine::Parameters;
use rsl_core_protocol::types::{MemberId, MemberSet, Node, ProtocolVersion};

/// The length of a lease.
pub(crate) const LEASE: Duration = Duration::from_secs(4);
/// After this time a primary sends a Chosen message, and the caller of a forwarded request gives up.
pub(crate) const MOMENT: Duration = Duration::from_millis(1);

/// The settings in which checks differ.
#[derive(Clone, Copy, Default)]
pub(crate) struct Features {
    pub(crate) pipelining: bool,
    pub(crate) fast_failover: bool,
    pub(crate) leases: bool,
}

impl Features {
    pub(crate) fn settings(self, member: u64) -> NodeSettings {
        let mut engine = settings(member);
        (engine.fast_failover, engine.read_lease) = (self.fast_failover, self.leases.then_some(LEASE));
        NodeSettings { pipelining: self.pipelining, ..engine.into() }
    }
}

pub(crate) fn id(number: u64) -> MemberId {
    MemberId::from_number(number)
}

pub(crate) fn number(member: MemberId) -> u64 {
    member.as_number().unwrap()
}

pub(crate) fn ip(member: u64) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(member).unwrap())
}

pub(crate) fn members(numbers: impl IntoIterator<Item = u64>) -> Arc<MemberSet> {
    let node = |number| Node {
        id: id(number),
        ip: ip(number),
        rsl_port: 20000,
        learn_port: 0,
        app_port: 0,
        host_name: Bytes::new(),
    };
    Arc::new(MemberSet { nodes: numbers.into_iter().map(node).collect(), cookie: Bytes::new() })
}

fn settings(member: u64) -> Parameters {
    Parameters {
        election_randomize_percent: 0,
        max_log_len: 1 << 30,
        log_len_randomize_percent: 0,
        use_global_accept_flag: true,
        ..Parameters::new(id(member), 20001, ProtocolVersion::V6)
    }
}
