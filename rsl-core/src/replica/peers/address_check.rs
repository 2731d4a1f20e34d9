//! Detects a member whose actual address differs from its configured address. Both that member and its peers
//! log the mismatch [HARD-104].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::resolver::Resolver;
use crate::settings::forms::address_of;
use crate::types::{Configuration, Instant, LogLimit, MemberId, Node};

/// The advice that ends each log message about a wrong address.
const ADVICE: &str = "if its machine has several addresses, set listen there to the listed one. If it has moved, let the host name in its entry resolve to the new address, or put that into the entry with a configuration \
                      change (`rsl member move`, or ChangeConfiguration). If a majority has moved, there is no primary for that: stop all \
                      members, and run `rsl convert DIR --members LIST` with the new addresses on each directory. Behind a proxy or NAT, use TLS and set \
                      known_by_certificate (see docs/RECOVERY.md#a-member-has-moved)";

/// How long an address mismatch must last before it is logged. The delay lets name look-ups finish and peers
/// connect.
const WARNING_DELAY: Duration = Duration::from_secs(10);
/// A mismatch is forgotten if it is not seen again for this long.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// Compares the actual addresses of members with the addresses that their peers use.
#[derive(Debug, Default)]
pub(crate) struct AddressCheck {
    /// The peers whose messages came from an unexpected address.
    mismatches: BTreeMap<MemberId, Mismatch>,
    peer_warnings: LogLimit<MemberId>,
    own_warnings: LogLimit,
    /// When this replica first noticed that peers reply to it, but that no peer opens a connection to it.
    no_inbound_since: Option<Instant>,
}

/// When the first and the last message of a peer arrived from an unexpected address.
#[derive(Debug)]
struct Mismatch {
    first_seen: Instant,
    last_seen: Instant,
}

impl AddressCheck {
    /// Handles the peers in `elsewhere`, whose messages came from unexpected addresses. Asks the resolver to
    /// look up their names, and logs a warning for each peer that keeps using an unexpected address.
    pub(crate) fn check_peers(
        &mut self,
        now: Instant,
        configuration: &Configuration,
        elsewhere: BTreeMap<MemberId, IpAddr>,
        resolver: &Resolver,
    ) {
        for (member, seen) in elsewhere {
            let Some(node) = configuration.members.get(member) else { continue };
            resolver.heard_from(node.clone(), seen);

            self.mismatches.retain(|_, mismatch| now.since(mismatch.last_seen) < FORGET_AFTER);
            let mismatch =
                self.mismatches.entry(member).or_insert(Mismatch { first_seen: now, last_seen: now });
            mismatch.last_seen = now;
            if now.since(mismatch.first_seen) >= WARNING_DELAY
                && let Some(left_out) = self.peer_warnings.allows(now, member)
            {
                tracing::warn!(
                    left_out,
                    "member {member} connects from {seen}, but the configuration has it at {}: its answers are \
                     dropped, and it does not count for a majority; {ADVICE}",
                    describe_address(node)
                );
            }
        }
    }

    /// Logs a warning if the peers seem to use a wrong address for this replica. `lacks_inbound_peers` means
    /// that peers answer this replica, but none connects to it.
    pub(crate) fn check_self(
        &mut self,
        now: Instant,
        configuration: &Configuration,
        own: &Node,
        lacks_inbound_peers: bool,
    ) {
        if !lacks_inbound_peers {
            self.no_inbound_since = None;
            return;
        }
        let since = *self.no_inbound_since.get_or_insert(now);
        if now.since(since) < WARNING_DELAY {
            return;
        }
        let Some(left_out) = self.own_warnings.allows(now, ()) else { return };
        let differing_entry = configuration.members.get(own.id).filter(|known| has_other_address(known, own));
        let known = differing_entry.map_or_else(|| "another address".to_owned(), describe_address);
        tracing::warn!(
            left_out,
            "this replica runs at {}; its peers answer it, but none connects to it: their configuration seems to have \
             member {} at {known}. Its own answers are dropped, and it does not count for a majority; {ADVICE}",
            describe_address(own),
            own.id
        );
    }
}

/// Whether `known`, a peer's entry for this replica, has a different address than `own`.
fn has_other_address(known: &Node, own: &Node) -> bool {
    let other_ip = !known.ip.is_unspecified() && !own.ip.is_unspecified() && known.ip != own.ip;
    other_ip || known.rsl_port != own.rsl_port
}

/// Formats the address and port of `node` as they are written in a member list, and adds the host name if
/// there is one.
fn describe_address(node: &Node) -> String {
    let address = address_of(node);
    if node.host_name.is_empty() || node.ip.is_unspecified() {
        return address;
    }
    format!("{address} ({})", String::from_utf8_lossy(&node.host_name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::MemberSet;
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    fn node(id: &str, last: u8) -> Node {
        Node {
            id: id.parse().unwrap(),
            ip: Ipv4Addr::new(10, 0, 0, last),
            rsl_port: 5,
            learn_port: 0,
            app_port: 0,
            host_name: bytes::Bytes::new(),
        }
    }

    /// A peer whose name is resolved in time is not reported; one whose address stays different is. The same
    /// holds for this replica's own address [HARD-104].
    #[test]
    fn only_what_lasts_is_told() {
        let nodes = vec![node("1", 1), node("2", 2)];
        let members = Configuration {
            members: Arc::new(MemberSet { nodes, ..MemberSet::default() }),
            ..Configuration::empty(1)
        };
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let (mut moved, resolver) = (AddressCheck::default(), Resolver::default());
        let (peer, address) = (node("2", 2).id, IpAddr::from([10, 0, 0, 9]));
        let mut hear = |seconds| {
            moved.check_peers(at(seconds), &members, BTreeMap::from([(peer, address)]), &resolver);
            // The log limit allowed one line, so the next one is suppressed.
            moved.peer_warnings.clone().allows(at(seconds), peer).is_none()
        };
        assert!(!hear(100) && !hear(105) && hear(110) && hear(120));
        assert!(!hear(300), "that was long ago");
        let own = node("1", 7);
        let mut lonely = |seconds, lacks_inbound_peers| {
            moved.check_self(at(seconds), &members, &own, lacks_inbound_peers);
            moved.own_warnings.clone().allows(at(seconds), ()).is_none()
        };
        assert!(!lonely(100, true) && !lonely(105, false) && !lonely(110, true) && lonely(120, true));
        assert!(has_other_address(&node("1", 1), &own) && !has_other_address(&own, &own));
        assert_eq!(describe_address(&Node { host_name: "a".into(), ..own }), "10.0.0.7:5 (a)");
    }
}
