//! Reports peers whose certificates are rejected, and checks the open connections again after the TLS
//! settings change.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::connection::{Closed, Connection};
use super::deliver::NetEvent;
use super::service::PacketService;
use super::tls::{Mode, Tls};
use crate::types::{Instant, LogLimit};

/// Why `Tls::set_end_refused` ends a connection.
pub(super) const NOT_ACCEPTED: &str = "the changed settings do not accept the peer";

/// The TLS settings of the packet service.
#[derive(Debug)]
pub(super) struct TlsState {
    tls: Tls,
    /// The TLS settings against which the open connections were last checked.
    checked_mode: Arc<Mode>,
    errors: LogLimit<IpAddr>,
}

impl TlsState {
    pub(super) fn new(tls: Tls) -> TlsState {
        TlsState { checked_mode: tls.mode(), tls, errors: LogLimit::default() }
    }

    pub(super) const fn tls(&self) -> &Tls {
        &self.tls
    }

    /// Reports to the operator that there is no TLS connection to a peer.
    pub(super) fn report(&mut self, now: Instant, peer: SocketAddr, error: &io::Error) {
        if let Some(left_out) = self.errors.allows(now, peer.ip()) {
            tracing::error!(%peer, %error, left_out, "no TLS connection");
        }
    }
}

impl PacketService {
    /// After the TLS settings change, closes the connections that must end for that, also idle ones and those
    /// whose packets take a lane [TLS-24] [TLS-40].
    pub(super) fn close_refused_by_tls(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        if self.tls_state.tls.has_mode(&self.tls_state.checked_mode) {
            return;
        }
        let tls = &self.tls_state.tls;
        let mode = tls.mode();
        let reason = |connection: &Connection| connection.reason_to_end(tls, &mode).map(io::Error::other);
        let inbound: Vec<_> = (self.inbound.iter())
            .filter_map(|(token, open)| Some((*token, open.connection.remote, reason(&open.connection)?)))
            .collect();
        let outbound: Vec<_> = (self.outbound.iter())
            .filter_map(|(address, open)| Some((*address, reason(open.connection.as_ref()?)?)))
            .collect();
        for (token, remote, reason) in inbound {
            self.tls_state.report(now, remote, &reason);
            self.close_inbound(token, &Closed::Tls(reason));
        }
        for (address, reason) in outbound {
            self.close_outbound(now, address, &Closed::Tls(reason), events);
        }
        self.tls_state.checked_mode = mode;
        self.look_for_renewals(now);
        self.pending_work.has_events = true;
    }
}
