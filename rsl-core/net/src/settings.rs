//! The validated settings of the packet service.

use std::net::SocketAddr;
use std::time::Duration;

use super::socket::BindRetry;
use crate::wire::packet_limit;

/// Settings of a [`PacketService`](super::PacketService).
#[derive(Clone, Debug)]
pub struct NetSettings {
    /// The replica's own address and packet port. 0.0.0.0 means to listen on all addresses and to leave
    /// outbound connections unbound [WIRE-2] [WIRE-3].
    pub address: SocketAddr,
    /// The size limit for received packets, in bytes; see [`packet_limit`]. Legacy: m_maxMessageSizeMB.
    pub packet_limit: u64,
    /// Packets larger than this many bytes are reported, but still processed [WIRE-51]. Legacy:
    /// `m_maxMessageAlertSizeMB`.
    pub alert_size: Option<u64>,
    /// How long a submitted packet may wait for the socket while its queue makes no progress [WIRE-23].
    /// Legacy: m_sendTimeoutSec.
    pub send_timeout: Duration,
    /// The maximum number of outstanding packets to a peer [WIRE-28]. Legacy: m_maxOutstandingPerReplica.
    pub max_outstanding: u32,
    /// How many times, and at what interval, the service tries to bind its listening socket [WIRE-6].
    pub bind_retry: BindRetry,
    /// The maximum number of inbound connections. At the limit, a non-member's connection is closed to make
    /// room for a member's.
    pub max_inbound: usize,
    /// The memory limit for partly received packets, across all connections. Above the limit, the connection
    /// with the largest buffer is closed. Connections of non-members are closed first [HARD-1].
    pub receive_memory: u64,
    /// Whether only the user of this process and root may be at the other end of a connection [DEC-31].
    pub refuses_other_users: bool,
}

impl NetSettings {
    /// Creates settings for `address` with the legacy library's defaults.
    #[must_use]
    pub fn new(address: SocketAddr) -> NetSettings {
        let packet_limit = packet_limit(100);
        NetSettings {
            address,
            packet_limit,
            alert_size: None,
            send_timeout: Duration::from_secs(5),
            max_outstanding: 10,
            bind_retry: BindRetry::PACKETS,
            max_inbound: 1024,
            receive_memory: 8 * packet_limit,
            refuses_other_users: false,
        }
    }
}
