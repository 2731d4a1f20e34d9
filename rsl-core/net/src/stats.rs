//! Counters of the packet service.

/// The counters of the packet service since its start. All of them only grow, except the two gauges at the
/// end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetStats {
    /// Packets with correct framing and checksum.
    pub packets_received: u64,
    /// Bytes read from packet connections.
    pub bytes_received: u64,
    /// Messages passed to the engine.
    pub messages_received: u64,
    /// Malformed messages in well-formed packets, dropped [WIRE-18].
    pub malformed_messages: u64,
    /// Messages that arrived on outbound connections and were dropped because they are not answers [WIRE-10].
    pub unexpected_messages: u64,
    /// Packets that caused their connection to be closed [WIRE-17].
    pub malformed_packets: u64,
    /// Packets larger than the alert threshold [WIRE-51].
    pub alerts: u64,
    /// Packets written completely to a socket.
    pub packets_sent: u64,
    /// Packets that were not written within the send timeout [WIRE-23].
    pub packets_timed_out: u64,
    /// Packets dropped because their connection broke, or another of its packets timed out [WIRE-24].
    pub packets_aborted: u64,
    /// Answers dropped because their connection was closed or its queue was full [WIRE-8].
    pub answers_dropped: u64,
    /// Requests not submitted because the peer was busy, failed or without an address [WIRE-28].
    pub requests_skipped: u64,
    /// Connections accepted.
    pub accepted: u64,
    /// Connections refused or closed because of a limit, or because their address was already in
    /// use [WIRE-16].
    pub refused: u64,
    /// Outbound connections established.
    pub connected: u64,
    /// Attempts to connect that failed.
    pub connect_failures: u64,
    /// Open inbound connections.
    pub inbound: u64,
    /// The number of bytes that are buffered for partly received packets [HARD-1].
    pub receiving: u64,
}
