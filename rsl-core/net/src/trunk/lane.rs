//! One end of a lane on a trunk. The lane carries the packets of one pair of replicas over the shared TCP
//! connection.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mio::event::Source;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use super::carrier::Carrier;
use super::table::{NoLane, Route};
use super::{Lane, Trunks, frame};
use crate::limits;
use crate::socket;
use crate::threads::event_loop::Place;
use crate::wire::LaneAddress;

#[derive(Debug)]
pub(super) struct TrunkLane {
    trunks: Arc<Trunks>,
    /// The replica's handle to the event loop on which it runs.
    place: Place,
    /// The id of the lane. It is random, because anyone who knows it can send on the lane.
    number: u64,
    /// The local and the remote address of the packet connection. They are set only at the end that offers
    /// the lane.
    path: Option<(IpAddr, SocketAddr)>,
}

impl TrunkLane {
    pub(super) fn new(
        trunks: Arc<Trunks>,
        place: Place,
        number: u64,
        path: Option<(IpAddr, SocketAddr)>,
    ) -> TrunkLane {
        trunks.table.lock().add_end(number);
        TrunkLane { trunks, place, number, path }
    }
}

impl Drop for TrunkLane {
    fn drop(&mut self) {
        self.trunks.table.lock().remove_end(self.number);
    }
}

impl Lane for TrunkLane {
    fn address(&self) -> LaneAddress {
        frame::address(self.trunks.id, self.number)
    }

    fn connect(&mut self, peer: &LaneAddress) -> io::Result<()> {
        let other_kind = || io::Error::new(io::ErrorKind::InvalidData, "the peer has another kind of lane");
        let (process, peer) = frame::read_address(peer).ok_or_else(other_kind)?;
        let mut table = self.trunks.table.lock();
        // The end that accepts a lane waits for the offering end to choose the trunk.
        let Some((local, remote)) = self.path else {
            table.connect(self.number, peer, None);
            return Ok(());
        };
        if process == self.trunks.id {
            return Err(NoLane::SameProcess.into());
        }
        let route = Route::new(process, local, remote.ip());
        if let Some(trunk) = table.find_trunk(route) {
            table.connect(self.number, peer, Some(trunk));
            return Ok(());
        }
        // Connect to the peer's packet port. The peer recognizes the connection as a trunk, so trunks need no
        // port of their own.
        let socket = TcpStream::from_std(limits::open_reserved(|| socket::connect(local, remote))?);
        let place = self.place.beside();
        let trunk = table.add_trunk(place.clone(), Some(route), frame::hello(peer));
        table.connect(self.number, peer, Some(trunk));
        drop(table);
        Carrier::new(Arc::clone(&self.trunks), trunk, socket, remote, &[]).start(place);
        Ok(())
    }

    fn source(&mut self) -> &mut dyn Source {
        self
    }

    fn confirmed(&self) -> u64 {
        self.trunks.table.lock().confirmed(self.number)
    }

    fn write(&mut self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        self.trunks.table.lock().write(self.number, buffers)
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.trunks.table.lock().read(self.number, buffer)
    }
}

/// Registration only records which event-loop client to notify. A `TrunkLane` has no socket of its own, so
/// its events come from the event loop, not from the operating system.
impl Source for TrunkLane {
    fn register(&mut self, _: &Registry, token: Token, _: Interest) -> io::Result<()> {
        self.trunks.table.lock().set_owner(self.number, Some((self.place.clone(), token)));
        Ok(())
    }

    fn reregister(&mut self, registry: &Registry, token: Token, interests: Interest) -> io::Result<()> {
        self.register(registry, token, interests)
    }

    fn deregister(&mut self, _: &Registry) -> io::Result<()> {
        self.trunks.table.lock().set_owner(self.number, None);
        Ok(())
    }
}
