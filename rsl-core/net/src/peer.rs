//! The outbound traffic of a peer: outstanding packets, failures, and when to try again.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::types::{Instant, LogLimit, MemberId, Node};
use crate::wire::DecodeError;

/// The number of consecutive failures after which a peer is marked failed [WIRE-29].
const FAILURES_TO_FAIL: u32 = 3;
/// The backoff between sends to a failed peer [HARD-25] [HARD-353]. It is shorter than the engine's retry
/// interval of one second, so every retry is sent, as in the legacy library. This matters because a set
/// without a majority recovers only if a `StatusQuery` is delivered.
const BACK_OFF: Duration = Duration::from_millis(500);
/// The shortest time between two reports that a peer is unreachable.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

/// The unique id of a `Peer` value. When a `Peer` is replaced, the id keeps its old packets from being
/// counted against the replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PeerKey(pub(super) u64);

/// Why a broadcast skips a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Skip {
    /// The peer has no address yet [WIRE-4].
    Unresolved,
    /// Too many packets are outstanding [WIRE-28].
    Busy,
    /// The peer is marked failed and was tried recently [HARD-25].
    Failed,
}

/// The health of a peer, as reported to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// The peer.
    pub member: MemberId,
    /// Whether the last send succeeded and the connection has not broken since.
    pub connected: bool,
    /// The number of submitted packets that have been neither sent nor dropped yet.
    pub outstanding: u32,
    /// The number of failed sends since the last successful one.
    pub consecutive_failures: u32,
    /// When the peer was marked failed; `None` means healthy.
    pub failed_at: Option<Instant>,
    /// When the last send completed or failed.
    pub last_send: Option<Instant>,
    /// Whether the peer has no address yet.
    pub needs_resolve: bool,
}

/// The address, health and outstanding packets of one peer [PROTO-107].
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) key: PeerKey,
    pub(super) node: Node,
    /// The address in use, configured or resolved; 0.0.0.0 means unknown.
    ip: IpAddr,
    port: u16,
    learn_port: u16,
    /// The number of outstanding packets: submitted, but neither sent nor dropped yet.
    pub(super) outstanding: u32,
    pub(super) connected: bool,
    failures: u32,
    failed_at: Option<Instant>,
    pub(super) last_send: Option<Instant>,
    /// When a packet was last submitted.
    last_attempt: Option<Instant>,
    /// When the peer was last reported as unreachable.
    last_report: Option<Instant>,
    undecodable: LogLimit,
}

impl Peer {
    /// Reports a message from the peer's address that is damaged or has an unknown version. The message is
    /// ignored [HARD-391].
    pub(super) fn warn_undecodable(&mut self, now: Instant, error: &DecodeError) {
        if let Some(left_out) = self.undecodable.allows(now, ()) {
            let member = self.node.id.to_string();
            tracing::warn!(
                member,
                left_out,
                "a message from this member was dropped: {error}; the member may run a newer version than this replica"
            );
        }
    }

    pub(super) fn new(key: PeerKey, node: Node) -> Peer {
        Peer {
            key,
            ip: node.ip.into(),
            port: node.rsl_port,
            learn_port: node.effective_learn_port(),
            node,
            outstanding: 0,
            connected: false,
            failures: 0,
            failed_at: None,
            last_send: None,
            last_attempt: None,
            last_report: None,
            undecodable: LogLimit::default(),
        }
    }

    /// The peer's address and packet port; `None` means unresolved.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        (!self.ip.is_unspecified()).then(|| SocketAddr::new(self.ip, self.port))
    }

    /// The peer's IP address; 0.0.0.0 means unresolved.
    pub(super) fn ip(&self) -> IpAddr {
        self.ip
    }

    /// The peer's packet port, configured or resolved.
    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// The peer's learn port, configured or resolved [API-94].
    pub(super) fn learn_port(&self) -> u16 {
        self.learn_port
    }

    /// Sets the peer's resolved address, and returns whether the address has changed. A change resets the
    /// peer's counters and health [PROTO-158].
    pub(super) fn resolved(&mut self, key: PeerKey, address: SocketAddr, learn_port: u16) -> bool {
        let ip = address.ip();
        let port = address.port();
        if (self.ip, self.port, self.learn_port) == (ip, port, learn_port) {
            return false;
        }
        *self = Peer { ip, port, learn_port, ..Peer::new(key, self.node.clone()) };
        true
    }

    /// Whether a request may be sent to the peer at this time [WIRE-28] [PROTO-105] [PROTO-108].
    pub(super) fn may_send(&self, now: Instant, max_outstanding: u32) -> Result<SocketAddr, Skip> {
        let address = self.address().ok_or(Skip::Unresolved)?;
        if self.outstanding >= max_outstanding {
            return Err(Skip::Busy);
        }
        let was_tried_recently = self.last_attempt.is_some_and(|last| now.since(last) < BACK_OFF);
        if self.failed_at.is_some() && was_tried_recently {
            return Err(Skip::Failed);
        }
        Ok(address)
    }

    pub(super) fn submitted(&mut self, now: Instant) {
        self.outstanding += 1;
        self.last_attempt = Some(now);
    }

    /// Records that a packet was written to the socket.
    pub(super) fn sent(&mut self, now: Instant) {
        self.release_packet(now);
        self.connected = true;
        self.mark_healthy();
    }

    /// Records that a packet timed out. Returns whether this timeout caused the peer to be marked as failed.
    pub(super) fn timed_out(&mut self, now: Instant) -> bool {
        self.release_packet(now);
        self.connected = false;
        self.failures = self.failures.saturating_add(1);
        let becomes_failed = self.failures >= FAILURES_TO_FAIL && self.failed_at.is_none();
        if becomes_failed {
            self.failed_at = Some(now);
        }
        becomes_failed
    }

    /// Records that a packet is no longer outstanding, without counting a failure. For example, the packet
    /// was dropped because another packet timed out [WIRE-24].
    pub(super) fn release_packet(&mut self, now: Instant) {
        assert!(self.outstanding > 0, "every packet finishes once");
        self.outstanding -= 1;
        self.last_send = Some(now);
    }

    /// Marks the peer as healthy, after a successful send or a received message with the current
    /// configuration number [WIRE-29].
    pub(super) fn mark_healthy(&mut self) {
        self.failures = 0;
        self.failed_at = None;
    }

    /// Marks the peer as disconnected, and returns whether to report it as unreachable. Reports are limited
    /// to one per second. The loss of a connected peer that has answered (`has_answered`) is always reported,
    /// because that report can trigger a fail-over.
    pub(super) fn report_unreachable(&mut self, now: Instant, has_answered: bool) -> bool {
        let was_alive = self.connected && has_answered;
        self.connected = false;

        let was_reported_recently = self.last_report.is_some_and(|last| now.since(last) < REPORT_PAUSE);
        if was_reported_recently && !was_alive {
            return false;
        }
        self.last_report = Some(now);
        true
    }

    pub(super) fn health(&self) -> PeerHealth {
        PeerHealth {
            member: self.node.id,
            connected: self.connected,
            outstanding: self.outstanding,
            consecutive_failures: self.failures,
            failed_at: self.failed_at,
            last_send: self.last_send,
            needs_resolve: self.address().is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn peer(ip: Ipv4Addr) -> Peer {
        let node = Node {
            id: MemberId::from_number(2),
            ip,
            rsl_port: 20000,
            learn_port: 0,
            app_port: 0,
            host_name: bytes::Bytes::new(),
        };
        Peer::new(PeerKey(1), node)
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    /// Three consecutive failures mark the peer failed. Dropped packets do not count, and one success resets
    /// the count [WIRE-29] [PROTO-107].
    #[test]
    fn three_failures_in_a_row_mark_a_peer_failed() {
        let mut peer = peer(Ipv4Addr::LOCALHOST);
        for _ in 0..9 {
            peer.submitted(at(0));
        }
        assert!(!peer.timed_out(at(1)));
        assert!(!peer.timed_out(at(2)));
        peer.sent(at(3));
        assert_eq!((peer.connected, peer.failures, peer.outstanding), (true, 0, 6));
        assert!(!peer.timed_out(at(4)));
        peer.release_packet(at(5));
        assert!(!peer.timed_out(at(6)));
        assert_eq!(peer.health().consecutive_failures, 2);
        assert!(peer.timed_out(at(7)));
        assert!(!peer.timed_out(at(8)), "reported once");
        assert_eq!((peer.failed_at, peer.connected, peer.last_send), (Some(at(7)), false, Some(at(8))));
        peer.mark_healthy();
        assert_eq!(peer.health().failed_at, None);
    }

    /// Requests to a busy or unresolved peer are skipped [WIRE-28] [PROTO-105].
    #[test]
    fn busy_and_unresolved_peers_are_skipped() {
        let mut known = peer(Ipv4Addr::LOCALHOST);
        for _ in 0..10 {
            assert!(known.may_send(at(0), 10).is_ok());
            known.submitted(at(0));
        }
        assert_eq!(known.may_send(at(0), 10), Err(Skip::Busy));
        known.sent(at(0));
        assert!(known.may_send(at(0), 10).is_ok());
        let unknown = peer(Ipv4Addr::UNSPECIFIED);
        assert_eq!(unknown.may_send(at(0), 10), Err(Skip::Unresolved));
        assert!(unknown.health().needs_resolve);
    }

    /// A failed peer is tried at most twice per second, and gets everything that is sent once per
    /// second [HARD-25] [HARD-353] [PROTO-108].
    #[test]
    fn failed_peers_are_tried_less_often() {
        let mut peer = peer(Ipv4Addr::LOCALHOST);
        for _ in 0..4 {
            peer.submitted(at(100));
        }
        for _ in 0..3 {
            peer.timed_out(at(105));
        }
        let after = |millis| peer.may_send(at(100) + Duration::from_millis(millis), 10).is_ok();
        assert!(!after(499) && after(500));
    }

    /// A changed address resets the counters. The same address changes nothing [PROTO-158].
    #[test]
    fn a_changed_address_resets_the_counters() {
        let mut peer = peer(Ipv4Addr::UNSPECIFIED);
        let first = SocketAddr::new(Ipv4Addr::new(10, 0, 0, 1).into(), 20000);
        assert!(peer.resolved(PeerKey(2), first, 20001));
        peer.submitted(at(0));
        assert!(!peer.resolved(PeerKey(3), first, 20001));
        assert_eq!((peer.key, peer.outstanding), (PeerKey(2), 1));
        assert!(peer.resolved(PeerKey(4), SocketAddr::new(Ipv4Addr::new(10, 0, 0, 2).into(), 20000), 20001));
        assert_eq!((peer.key, peer.outstanding, peer.last_send), (PeerKey(4), 0, None));
    }
}
