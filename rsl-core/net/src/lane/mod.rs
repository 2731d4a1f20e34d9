//! Lanes: a second, faster path between two replicas that are connected already, such as RDMA.
//!
//! The two replicas exchange their lane addresses in status messages on the existing connection, so legacy
//! replicas never see those addresses. The packets of the connection then take the lane. When the lane fails,
//! the connection continues without it.
//!
//! | file | job |
//! |---|---|
//! | `exchange.rs` | offers and answers |
//! | `kind.rs` | where the lanes of a replica come from |
//! | `attached.rs` | the packets of a connection on its lane |
//! | `stream.rs` | the copy of a log or checkpoint on a lane of its own |

mod attached;
mod exchange;
mod kind;
mod stream;

use std::fmt::Debug;
use std::io::{self, IoSlice};

use mio::event::Source;

pub(super) use attached::{Attached, ReceiveError};
pub(crate) use exchange::Offers;
pub(super) use kind::LaneKind;
pub(super) use stream::LaneStream;

use crate::wire::LaneAddress;

/// A factory for one kind of lane, which is a faster path beside a TCP connection. For example, the crate
/// `rsl-rdma` provides RDMA lanes.
pub trait Lanes: Debug + Send + Sync {
    /// Creates one end of a lane.
    ///
    /// # Errors
    /// When the system has no such lanes, or no resources for one.
    fn open(&self) -> io::Result<Box<dyn Lane>>;

    /// Whether these lanes may carry traffic unencrypted, even if the replica otherwise uses TLS.
    fn is_trusted(&self) -> bool;
}

/// One end of a lane: a stream of bytes in each direction.
///
/// `read` and `write` never block. After one of them has returned [`WouldBlock`](io::ErrorKind::WouldBlock),
/// the lane's event source reports an event when it is worth trying again. Any other error means that the
/// lane has failed. The packets that were not [`confirmed`](Lane::confirmed) are then sent again over TCP.
pub trait Lane: Debug + Send {
    /// Returns the address of this end, which the remote end needs in order to connect.
    fn address(&self) -> LaneAddress;

    /// Connects to the other end. Bytes can arrive from now on.
    ///
    /// # Errors
    /// When the address is of another kind, or the system refuses the connection.
    fn connect(&mut self, peer: &LaneAddress) -> io::Result<()>;

    /// The event source that reports when reading or writing is possible.
    fn source(&mut self) -> &mut dyn Source;

    /// The number of written bytes that have arrived at the other end.
    fn confirmed(&self) -> u64;

    /// Called after the lane's event source has reported an event.
    fn notified(&mut self) {}

    /// Writes bytes from the start of `buffers`, and returns the number of bytes written.
    ///
    /// # Errors
    /// See [`Lane`].
    fn write(&mut self, buffers: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Reads bytes into `buffer` and returns how many, which is at least 1.
    ///
    /// # Errors
    /// See [`Lane`].
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize>;
}
