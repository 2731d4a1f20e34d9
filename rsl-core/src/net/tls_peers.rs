//! Peers that are refused because of their certificates: reports to the operator, and open connections after a change of
//! the settings.

use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;

use super::connection::Closed;
use super::deliver::NetEvent;
use super::service::PacketService;
use crate::types::Instant;

impl PacketService {
    /// Reports to the operator that there is no TLS connection to a peer.
    pub(super) fn report_tls(&mut self, now: Instant, peer: SocketAddrV4, error: &io::Error) {
        if let Some(left_out) = self.tls_errors.allows(now, *peer.ip()) {
            tracing::error!(%peer, %error, left_out, "no TLS connection");
        }
    }

    /// Ends the open connections that changed settings would refuse, if the settings ask for it [TLS-24].
    pub(super) fn end_refused(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        if !self.tls.ends_refused() {
            return;
        }
        let mode = self.tls.mode();
        if Arc::ptr_eq(&mode, &self.compared) {
            return;
        }
        let reason = || io::Error::other("the changed settings do not accept the peer");
        let inbound = self.inbound.iter().map(|(token, inbound)| (*token, &inbound.connection));
        let inbound: Vec<(usize, SocketAddrV4)> = inbound
            .filter(|(_, connection)| !connection.is_accepted(&mode))
            .map(|(token, connection)| (token, connection.remote))
            .collect();
        for (token, remote) in inbound {
            self.report_tls(now, remote, &reason());
            self.close_inbound(token, &Closed::Tls(reason()));
        }
        let outbound = self.outbound.iter().filter_map(|(address, outbound)| {
            let connection = outbound.connection.as_ref()?;
            (!connection.is_accepted(&mode)).then_some(*address)
        });
        for address in outbound.collect::<Vec<SocketAddrV4>>() {
            self.outbound_broke(now, address, &Closed::Tls(reason()), events);
        }
        self.compared = mode;
        self.agenda.has_news = true;
    }
}
