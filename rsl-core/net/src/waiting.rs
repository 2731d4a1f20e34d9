//! Decides when the packet service must run a *turn*, which is one pass of its poll loop. A turn is triggered
//! by an I/O event, a wake-up or a timer.

use std::io;
use std::time::Duration;

use mio::Token;
use mio::event::Event;

use super::poller::{TOKENS_PER_CONNECTION, WAKER};
use super::service::PacketService;
use crate::types::Instant;

/// The longest interval between two scans of all connections. Offers of lanes (faster paths to peers) have no
/// timer of their own, and rely on this periodic scan.
const MAX_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Tracks pending network work, so that `PacketService::turn` and `flush` can skip the connections when there
/// is none. More than half of the calls of `turn` are triggered by the log or the application, not by the
/// network. With many replicas in a process, scanning the connections in those calls would waste a tenth of
/// the processor time on cache misses.
#[derive(Debug, Default)]
pub(super) struct PendingWork {
    /// A socket or lane is ready, or a setting has changed.
    pub(super) has_events: bool,
    /// A packet was submitted after the last write.
    pub(super) has_packets: bool,
    /// The last `turn` or `write` has left work undone, so `turn` must be called again at once.
    pub(super) is_unfinished: bool,
    /// The earliest deadline of all connections, computed after each write. It stays current because only
    /// `turn` and submitted packets add deadlines, and both are followed by a write.
    timer: Option<Instant>,
    /// When `PacketService::turn` last processed the connections.
    last_scan: Instant,
}

impl PendingWork {
    /// Begins with unfinished work, so that the first call of `PacketService::turn` is due at once.
    pub(super) fn new() -> PendingWork {
        PendingWork { is_unfinished: true, ..PendingWork::default() }
    }
}

impl PacketService {
    /// Returns whether the current pass of the poll loop has to process the connections. If so, clears the
    /// flags for pending work.
    pub(super) fn begin_turn(&mut self, now: Instant) -> bool {
        let must_scan = self.pending_work.has_events
            || self.deadline().is_some_and(|deadline| deadline <= now)
            || now.since(self.pending_work.last_scan) >= MAX_SCAN_INTERVAL;
        if must_scan {
            self.pending_work.is_unfinished = false;
            self.pending_work.has_events = false;
            self.pending_work.last_scan = now;
        }
        must_scan
    }

    /// Returns when [`turn`](Self::turn) must run next, even if no I/O event arrives. A past time means at
    /// once, and `None` means that no timer is pending.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.pending_work.is_unfinished || self.pending_work.has_packets {
            Some(Instant::default())
        } else {
            self.pending_work.timer
        }
    }

    /// Recomputes the earliest deadline. It is called after all queues have been written.
    pub(super) fn update_deadline(&mut self) {
        let mut deadline = self.listener.deadline();
        let mut include = |time: Option<Instant>| {
            if let Some(time) = time {
                deadline = Some(deadline.map_or(time, |first| first.min(time)));
            }
        };
        for (address, outbound) in self.outbound.iter() {
            include(outbound.queue.deadline());
            include(self.next_connect_time(*address, outbound));
        }
        for inbound in self.inbound.values() {
            include(inbound.queue.deadline());
            include(inbound.deadline(self.settings.send_timeout));
        }
        include(self.inbound.report_deadline());
        include(self.renewals.check_at);
        self.pending_work.timer = deadline;
        self.pending_work.has_packets = false;
    }

    /// Blocks until a socket is ready, a [`Waker`] is used or `timeout` has passed (`None` means no limit).
    /// The caller computes the timeout from [`deadline`](Self::deadline) and its own timers. Returns whether
    /// the wait has ended for another reason than the timeout.
    ///
    /// # Errors
    /// When the system's poll fails permanently.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<bool> {
        let timeout = if self.pending_work.is_unfinished { Some(Duration::ZERO) } else { timeout };
        let Some(events) = self.poller.wait(timeout)? else { return Ok(true) };
        let has_work = !events.is_empty() || self.pending_work.is_unfinished;
        for event in events.iter() {
            self.ready(event);
        }
        self.poller.return_buffer(events);
        Ok(has_work)
    }

    /// Notes that a socket is ready. The next [`turn`](Self::turn) handles it.
    pub fn ready(&mut self, event: &Event) {
        let token = event.token();
        if token == WAKER {
            return;
        }
        self.pending_work.has_events = true;
        if token == self.poller.listener_token() {
            return self.listener.ready();
        }
        // Each connection has two tokens: an even one for its socket, and the next one for its lane.
        let is_lane = !token.0.is_multiple_of(TOKENS_PER_CONNECTION);
        if is_lane {
            return self.lane_ready(token);
        }
        if let Some(connection) = self.connection(token.0) {
            connection.ending |= event.is_read_closed() || event.is_error();
            connection.readable |= event.is_readable() || connection.ending;
            connection.writable |= event.is_writable() || event.is_write_closed() || event.is_error();
        }
    }

    /// Notes that the lane with this token is ready. The next [`turn`](Self::turn) handles it.
    pub fn lane_ready(&mut self, token: Token) {
        self.pending_work.has_events = true;
        let socket_token = token.0 - 1;
        if let Some(lane) = self.connection(socket_token).and_then(|connection| connection.lane.as_mut()) {
            lane.notified();
        }
    }
}
