//! Replaces the connections that were opened with a secret that is on its way out [TLS-38].
//!
//! Such a connection must end when the operator removes its secret. If all did so at once, the followers
//! would take their leader for dead. So as soon as a secret is no longer the first, a *successor* is opened
//! beside each outbound connection that used it. The successor takes over once the peer has answered on it.

use std::net::SocketAddr;
use std::time::Duration;

use super::connection::{Closed, Connection};
use super::deliver::NetEvent;
use super::queue::{Packet, SendQueue};
use super::service::PacketService;
use crate::types::Instant;

/// The pause between two attempts. The peer may read its own file some seconds later.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Successor {
    connection: Connection,
    /// Holds only the greeting.
    queue: SendQueue,
    give_up_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Renewals {
    successors: Vec<Successor>,
    /// When to look for connections to replace. It is set while there may be any, or a successor.
    pub(super) check_at: Option<Instant>,
}

impl Renewals {
    pub(super) fn connection(&mut self, token: usize) -> Option<&mut Connection> {
        let mut connections = self.successors.iter_mut().map(|successor| &mut successor.connection);
        connections.find(|connection| connection.id.0 == token as u64)
    }
}

impl PacketService {
    /// Called when a connection may have come to use an outgoing secret.
    pub(super) fn look_for_renewals(&mut self, now: Instant) {
        if self.tls().has_secret() {
            self.renewals.check_at.get_or_insert(now);
        }
    }

    #[cold]
    pub(super) fn renew_connections(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        for mut successor in std::mem::take(&mut self.renewals.successors) {
            match self.advance(now, &mut successor, events) {
                Ok(true) => self.replace_outbound(now, successor.connection),
                Ok(false) => self.renewals.successors.push(successor),
                Err(reason) => {
                    tracing::debug!(remote = %successor.connection.remote, %reason, "a connection is not renewed");
                    self.ended.push(successor.connection.id);
                }
            }
        }
        if self.renewals.check_at.is_some_and(|at| at <= now) {
            self.open_successors(now);
        }
    }

    /// How many ends of the open connection to `address` have used an outgoing secret.
    fn outgoing_secrets(&self, address: SocketAddr) -> usize {
        let connection = self.outbound.get(address).and_then(|outbound| outbound.connection.as_ref());
        connection.filter(|open| !open.connecting).map_or(0, Connection::outgoing_secrets)
    }

    fn open_successors(&mut self, now: Instant) {
        let outdated = self.outbound.addresses(|address, _| self.outgoing_secrets(address) > 0);
        for &address in &outdated {
            let has_successor = self.renewals.successors.iter().any(|next| next.connection.remote == address);
            if !has_successor && let Ok(connection) = self.connect(now, address) {
                let give_up_at = now + self.settings.send_timeout;
                self.renewals.successors.push(Successor {
                    connection,
                    queue: SendQueue::default(),
                    give_up_at,
                });
            }
        }
        let is_done = outdated.is_empty() && self.renewals.successors.is_empty();
        self.renewals.check_at = (!is_done).then_some(now + RETRY_PAUSE);
    }

    /// Returns whether the peer has answered. Only that shows that it accepts our secret.
    fn advance(
        &mut self,
        now: Instant,
        Successor { connection, queue, give_up_at }: &mut Successor,
        events: &mut Vec<NetEvent>,
    ) -> Result<bool, Closed> {
        if now >= *give_up_at {
            return Err(Closed::Unanswered);
        }
        if connection.connecting {
            if !connection.continue_connecting()? {
                return Ok(false);
            }
            let is_better = connection.outgoing_secrets() < self.outgoing_secrets(connection.remote);
            let greeting = self.greeting.as_ref().filter(|_| is_better).ok_or(Closed::NotNeeded)?;
            queue.push(Packet::new(greeting.frame.clone(), *give_up_at, None));
        }
        connection.transmit(queue, &mut Vec::new())?;
        let tls = self.tls_state.tls();
        Ok(self.reception.read(now, connection, tls, &mut self.peers, &mut self.stats, events)?.has_packet)
    }
}
