//! The providers of a replica's lanes (faster paths to its peers): the application, or the trunks of the process.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::{Lane, Lanes};
use crate::connection::Connection;
use crate::engine::Direction;
use crate::trunk::Access;
use crate::wire::Announcement;

/// A replica has lanes of one kind at most.
#[derive(Debug)]
pub(crate) enum LaneKind {
    /// Lanes that the application provides, such as RDMA.
    Given(Arc<dyn Lanes>),
    Trunks(Access),
}

impl LaneKind {
    /// The bit by which replicas announce that they accept such lanes.
    pub(crate) const fn feature(&self) -> u64 {
        match self {
            LaneKind::Given(_) => Announcement::LANES,
            LaneKind::Trunks(_) => Announcement::TRUNKS,
        }
    }

    /// Whether this replica offers lanes now. It accepts them in any case.
    pub(super) fn offers(&self) -> bool {
        match self {
            LaneKind::Given(_) => true,
            LaneKind::Trunks(access) => access.is_worthwhile(),
        }
    }

    /// Whether a lane may carry the packets of this connection. No lane is encrypted.
    pub(super) fn suits(&self, connection: &Connection) -> bool {
        !connection.has_tls() || matches!(self, LaneKind::Given(lanes) if lanes.is_trusted())
    }

    /// Creates one end of a lane for a connection of the replica with the address `local`.
    pub(super) fn open(&self, local: Ipv4Addr, connection: &Connection) -> io::Result<Box<dyn Lane>> {
        match self {
            LaneKind::Given(lanes) => lanes.open(),
            LaneKind::Trunks(access) => access
                .open((connection.direction == Direction::Outbound).then_some((local, connection.remote))),
        }
    }
}
