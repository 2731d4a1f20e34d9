//! Reports peers whose certificates are rejected, and checks the open connections again after the TLS
//! settings change.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use super::connection::{Closed, Connection};
use super::deliver::NetEvent;
use super::service::PacketService;
use super::tls::{Mode, Tls};
use crate::types::{Instant, LogLimit};

/// The TLS settings of the packet service.
#[derive(Debug)]
pub(super) struct Security {
    tls: Tls,
    /// The TLS settings against which the open connections were last checked.
    compared: Arc<Mode>,
    errors: LogLimit<Ipv4Addr>,
}

impl Security {
    pub(super) fn new(tls: Tls) -> Security {
        Security { compared: tls.mode(), tls, errors: LogLimit::default() }
    }

    pub(super) const fn tls(&self) -> &Tls {
        &self.tls
    }

    /// Reports to the operator that there is no TLS connection to a peer.
    pub(super) fn report(&mut self, now: Instant, peer: SocketAddrV4, error: &io::Error) {
        if let Some(left_out) = self.errors.allows(now, *peer.ip()) {
            tracing::error!(peer = %crate::address::real(peer), %error, left_out, "no TLS connection");
        }
    }
}

impl PacketService {
    /// After the TLS settings change, closes the connections whose peers are no longer accepted. It does
    /// nothing unless `Tls::set_end_refused` is enabled [TLS-24].
    pub(super) fn end_refused(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        if !self.security.tls.ends_refused() {
            return;
        }
        let mode = self.security.tls.mode();
        if Arc::ptr_eq(&mode, &self.security.compared) {
            return;
        }
        let reason = || io::Error::other("the changed settings do not accept the peer");
        let is_refused = |connection: &Connection| !connection.is_accepted(&mode);
        for (token, remote) in self.inbound.select(|inbound| is_refused(&inbound.connection)) {
            self.security.report(now, remote, &reason());
            self.close_inbound(token, &Closed::Tls(reason()));
        }
        for address in self.outbound.addresses(|_, out| out.connection.as_ref().is_some_and(is_refused)) {
            self.outbound_broke(now, address, &Closed::Tls(reason()), events);
        }
        self.security.compared = mode;
        self.agenda.has_news = true;
    }
}
