//! Decides when the packet service needs a *turn*, one pass of its poll loop. The causes are: events of sockets and lanes, wake-ups and
//! timers.

use std::io;
use std::time::Duration;

use mio::Token;
use mio::event::Event;

use super::lane::Attached;
use super::poller::TOKENS;
use super::service::PacketService;
use crate::types::Instant;

/// The longest time for which the poll loop may skip the connections. Offers of lanes have no timer, so they rely on this regular visit.
const LONGEST_SKIP: Duration = Duration::from_millis(100);

/// The pending work for the next `turn` or `flush`. The log and the application cause more than half of a replica's calls of `turn`. With
/// many replicas in a process, visiting the connections in those calls would cost a tenth of the processor time in cache misses.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// A socket or lane is ready, or a setting has changed.
    pub(super) has_news: bool,
    /// A packet was submitted after the last write.
    pub(super) has_packets: bool,
    /// The last `turn` or `write` has left work undone, so `turn` must be called again at once.
    pub(super) unfinished: bool,
    /// The earliest timer of all connections, as of the last write. Only `turn` and submitted packets add timers, and a write follows both.
    timer: Option<Instant>,
    /// When `turn` last visited the connections.
    looked_at: Instant,
}

impl Agenda {
    /// The first call of `turn` is due at once.
    pub(super) fn new() -> Agenda {
        Agenda { unfinished: true, ..Agenda::default() }
    }
}

impl PacketService {
    /// Whether this call of `turn` has to visit the connections. If so, the flags for pending work are cleared.
    pub(super) fn begin_turn(&mut self, now: Instant) -> bool {
        let is_due = self.agenda.has_news
            || self.deadline().is_some_and(|deadline| deadline <= now)
            || now.since(self.agenda.looked_at) >= LONGEST_SKIP;
        if is_due {
            (self.agenda.unfinished, self.agenda.has_news, self.agenda.looked_at) = (false, false, now);
        }
        is_due
    }

    /// When the next [`turn`](Self::turn) is due without traffic. A past time means at once, `None` means never.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.agenda.unfinished || self.agenda.has_packets {
            Some(Instant::default())
        } else {
            self.agenda.timer
        }
    }

    /// Notes the earliest timer, after all queues were written.
    pub(super) fn written(&mut self) {
        let mut deadline = self.listener.deadline();
        let mut note = |at: Option<Instant>| deadline = deadline.into_iter().chain(at).min();
        for (address, outbound) in self.outbound.iter() {
            note(outbound.queue.deadline());
            note(self.dial_at(*address, outbound));
        }
        for inbound in self.inbound.values() {
            note(inbound.queue.deadline());
            note(inbound.deadline(self.settings.send_timeout));
        }
        note(self.inbound.report_deadline());
        (self.agenda.timer, self.agenda.has_packets) = (deadline, false);
    }

    /// Blocks until a socket is ready, a [`Waker`] is used or `timeout` has passed (`None` means no limit). The
    /// caller computes the timeout from [`deadline`](Self::deadline) and its own timers.
    ///
    /// # Errors
    /// When the system's poll fails permanently.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = if self.agenda.unfinished { Some(Duration::ZERO) } else { timeout };
        if let Some(events) = self.poller.wait(timeout)? {
            events.iter().for_each(|event| self.ready(event));
            self.poller.handled(events);
        }
        Ok(())
    }

    /// Notes that a socket is ready. The next [`turn`](Self::turn) handles it.
    pub fn ready(&mut self, event: &Event) {
        self.agenda.has_news = true;
        let token = event.token();
        if token == self.poller.listener_token() {
            return self.listener.ready();
        }
        if !token.0.is_multiple_of(TOKENS) {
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
        self.agenda.has_news = true;
        self.connection(token.0 - 1)
            .and_then(|connection| connection.lane.as_mut())
            .into_iter()
            .for_each(Attached::notified);
    }
}
