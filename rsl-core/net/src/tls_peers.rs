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
pub(super) struct TlsState {
    tls: Tls,
    /// The TLS settings against which the open connections were last checked.
    checked_mode: Arc<Mode>,
    errors: LogLimit<Ipv4Addr>,
}

impl TlsState {
    pub(super) fn new(tls: Tls) -> TlsState {
        TlsState { checked_mode: tls.mode(), tls, errors: LogLimit::default() }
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
    pub(super) fn close_refused_by_tls(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        if !self.tls_state.tls.ends_refused() {
            return;
        }
        let mode = self.tls_state.tls.mode();
        if Arc::ptr_eq(&mode, &self.tls_state.checked_mode) {
            return;
        }
        let reason = || io::Error::other("the changed settings do not accept the peer");
        let is_refused = |connection: &Connection| !connection.is_accepted(&mode);
        for (token, remote) in self.inbound.select(|inbound| is_refused(&inbound.connection)) {
            self.tls_state.report(now, remote, &reason());
            self.close_inbound(token, &Closed::Tls(reason()));
        }
        for address in self.outbound.addresses(|_, out| out.connection.as_ref().is_some_and(is_refused)) {
            self.close_outbound(now, address, &Closed::Tls(reason()), events);
        }
        self.tls_state.checked_mode = mode;
        self.pending_work.has_events = true;
    }
}
