//! The providers of a replica's lanes (faster paths to its peers): the application, or the trunks of the
//! process.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Lane, Lanes};
use crate::connection::Connection;
use crate::engine::Direction;
use crate::trunk::Access;
use crate::wire::Announcement;

/// The provider of a replica's lanes (faster paths to its peers). A replica has at most one provider.
#[derive(Debug)]
pub(crate) enum LaneKind {
    /// The application provides the lanes, which are faster paths to peers, such as RDMA.
    Given(Arc<dyn Lanes>),
    /// The lanes are streams on trunks, which are TCP connections that many replicas share.
    Trunks(Access),
}

impl LaneKind {
    /// Returns the `Announcement` feature bit that advertises support for this kind of lane.
    pub(crate) const fn feature(&self) -> u64 {
        match self {
            LaneKind::Given(_) => Announcement::LANES,
            LaneKind::Trunks(_) => Announcement::TRUNKS,
        }
    }

    /// Returns whether this replica should offer lanes to its peers. It accepts offers from peers regardless
    /// of the result.
    pub(super) fn offers(&self) -> bool {
        match self {
            LaneKind::Given(_) => true,
            LaneKind::Trunks(access) => access.is_worthwhile(),
        }
    }

    /// Returns whether `connection` may use this kind of lane (a faster path beside its socket). Lanes are
    /// unencrypted, so a TLS connection may use one only if `Lanes::is_trusted` returns true.
    pub(super) fn suits(&self, connection: &Connection) -> bool {
        !connection.has_tls() || matches!(self, LaneKind::Given(lanes) if lanes.is_trusted())
    }

    /// Creates the local end of a lane for `connection`. `local` is this replica's address.
    pub(super) fn open(&self, local: IpAddr, connection: &Connection) -> io::Result<Box<dyn Lane>> {
        match self {
            LaneKind::Given(lanes) => lanes.open(),
            LaneKind::Trunks(access) if connection.direction == Direction::Outbound => {
                access.open(Some((local, connection.remote)))
            }
            LaneKind::Trunks(access) => access.open(None),
        }
    }
}
